//! A Kubernetes sidecar that runs nothing, but answers probes, because its service starts only after `/readyz?part=service` has passed.

use std::time::Duration;

use pillion_console::Watched;
use pillion_console::internal::show_idle;
use pillion_trace_context::redact;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The kubelet probes and starts the service within this time. The exit then makes it report the failure and retry.
const EXIT_DELAY: Duration = Duration::from_secs(30);

/// Waits for the stop. A second broker would compete for the first one's replication slots and backups.
pub(super) async fn as_further_replica(watched: &Watched, stop: &CancellationToken) {
    let reason = "only the sidecar of pod 0 runs a broker and connectors (sidecar.ordinal). It publishes this pod's events too, \
        but Kafka clients in this pod have no broker. Keep one replica, or use a shared broker";
    tracing::warn!("{reason}");
    show_idle(watched, reason.to_owned());
    stop.cancelled().await;
}

/// Delays the exit, so that the service can start if PostgreSQL keeps its events.
pub(super) async fn after_failed_start(watched: &Watched, error: &anyhow::Error, stop: &CancellationToken) {
    let reason = redact::text(&format!("the start failed: {error:#}"));
    tracing::error!(exit_in_seconds = EXIT_DELAY.as_secs(), "{reason}");
    show_idle(watched, reason);
    let _ = timeout(EXIT_DELAY, stop.cancelled()).await;
}
