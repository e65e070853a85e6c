//! A Kubernetes sidecar that runs nothing. It responds to probes, because its service starts only after `/readyz?part=service` has passed.

use std::path::Path;
use std::time::Duration;

use pillion_console::{Idle, Watched};
use pillion_trace_context::redact;
use tokio::time::sleep;

use crate::backups::empty::{LOCK_TIMEOUT, until_unlocked};

/// The kubelet probes and starts the service within this time. The exit then makes it report the failure and retry.
const EXIT_DELAY: Duration = Duration::from_secs(30);

/// A second broker would compete for the first one's replication slots and backups.
pub(super) fn report_further_replica(watched: &Watched) {
    tracing::warn!("{}", Idle::FurtherReplica.reason());
    watched.show_idle(Idle::FurtherReplica);
}

/// Delays the exit, so that the service can start if PostgreSQL keeps its events.
pub(super) async fn after_failed_start(watched: &Watched, error: &anyhow::Error, data_directory: Option<&Path>) {
    let idle = Idle::FailedStart(redact::text(&format!("{error:#}")));
    tracing::error!(exit_in_seconds = EXIT_DELAY.as_secs(), "{}", idle.reason());
    watched.show_idle(idle);
    sleep(EXIT_DELAY).await;
    // The container's exit would end a restore that runs under `kubectl exec`.
    if let Some(directory) = data_directory {
        let _ = until_unlocked(directory, LOCK_TIMEOUT).await;
    }
}
