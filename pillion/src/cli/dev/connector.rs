//! Restarts an outbox connector of `pillion dev` after a reset, with the permissions that an operator would give it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pillion_cdc::checks::{self, Check, Verdict};
use pillion_cdc::internal::clear_pause;
use pillion_cdc::outbox::{self, AuditOptions};
use pillion_cdc::{Connector, ConnectorConfig, ConnectorError, Delivery, OnError, OnFailure, SourceMode, State};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::database::Database;
use crate::sidecar::Sidecar;

/// Parts of the errors about changes in the slot from a time when the outbox lacked a column or its publication. They
/// recur after the cause is fixed.
const UNREADABLE: [&str; 2] = ["has no column", "SQLSTATE 42704"];

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// The sidecar runs it until its first failure. From then on it runs here, with the same status.
pub(super) struct DevConnector {
    pub(super) config: ConnectorConfig,
    uses_own_broker: bool,
    /// Whether the developer has set `on.failure=stop`.
    ends_process: bool,
    is_taken_over: bool,
    running: Option<(CancellationToken, JoinHandle<Result<(), ConnectorError>>)>,
    /// The schema's version and the number of failures at the last check.
    checked: (i64, u64),
    /// The schema's version and the error at the last restart, which is not repeated for them.
    restarted: (i64, String),
}

impl DevConnector {
    pub(super) fn new(config: ConnectorConfig, uses_own_broker: bool, ends_process: bool) -> Self {
        Self {
            config,
            uses_own_broker,
            ends_process,
            is_taken_over: false,
            running: None,
            checked: (0, 0),
            restarted: (0, String::new()),
        }
    }

    /// Whether it has created its tables and slot, or cannot.
    pub(super) fn has_started(&self) -> bool {
        let now = self.config.status.snapshot();
        now.state == State::Streaming || now.last_error.is_some()
    }

    /// Returns whether the connector had ended in the sidecar.
    pub(super) fn take_over(&mut self, sidecar: &Sidecar) -> bool {
        let (config, now) = (&self.config, self.config.status.snapshot());
        let is_suspended = config.status.suspended_since_ms().is_some();
        if self.ends_process || config.on_failure == OnFailure::Pause || now.state != State::Stopped || is_suspended {
            return false;
        }
        let config = &mut self.config;
        if let Some(broker) = sidecar.parts().0.filter(|_| self.uses_own_broker) {
            crate::own_broker::direct_to(broker, &mut config.bootstrap_servers, &mut config.security);
        }
        // A missing outbox may be one that a migration is about to create.
        (config.on_failure, config.auto_init) = (OnFailure::Pause, now.sessions == 0);
        self.is_taken_over = true;
        self.start(self.config.clone());
        true
    }

    /// Restarts a paused connector once its outbox is usable again, without waiting for its backoff.
    pub(super) async fn restart_if_fixed(&mut self, database: &Database, version: i64) -> Result<()> {
        let (mut config, status) = (self.config.clone(), self.config.status.clone());
        let Some(pause) = status.pause().filter(|_| self.is_taken_over) else { return Ok(()) };
        let (check, cause) = ((version, status.failures()), (version, pause.reason));
        if std::mem::replace(&mut self.checked, check) == check || self.restarted == cause {
            return Ok(());
        }
        let findings = checks::examine_database(&config).await;
        let mut failed = findings.iter().filter(|finding| finding.verdict == Verdict::Failed);
        if failed.any(|finding| matches!(finding.check, Check::Columns | Check::Publication)) {
            return Ok(());
        }
        self.stop().await;
        if config.source_options.mode == SourceMode::Polling {
            config.accept_timeline = true;
        } else if UNREADABLE.iter().any(|part| cause.1.contains(part)) {
            // After a failure the connector stays paused, and the next check tries again.
            self.checked = (0, 0);
            let publishing = tokio::time::timeout(CATCH_UP_TIMEOUT, Box::pin(publish_from_table(&config, database)));
            publishing.await?.context("the rows of an unreadable slot cannot be published")?;
            config.adopt_slot = true;
        }
        tracing::warn!(slot = config.slot, "the connector is resumed after the change of the schema");
        clear_pause(&status);
        self.start(config);
        self.restarted = cause;
        Ok(())
    }

    pub(super) async fn stop(&mut self) {
        if let Some((stop, task)) = self.running.take() {
            stop.cancel();
            if let Ok(Err(error)) = task.await {
                tracing::warn!(%error, "the connector did not stop cleanly");
            }
        }
    }

    fn start(&mut self, config: ConnectorConfig) {
        let stop = CancellationToken::new();
        self.running = Some((stop.clone(), tokio::spawn(Connector::run_on_thread(config, stop))));
    }
}

/// Moves the slot to the present, and publishes the outbox's rows that their topics lack. It can be repeated.
async fn publish_from_table(config: &ConnectorConfig, database: &Database) -> Result<()> {
    let _locked = database.lock_tables(&config.publication).await?;
    database.advance_slot(&config.slot).await?;
    // With these, the audit follows the slot instead of the progress record, and excuses no row as skipped.
    let config = ConnectorConfig { delivery: Delivery::AtLeastOnce, on_error: OnError::DeadLetter, ..config.clone() };
    let mut options = AuditOptions::default();
    (options.since_ms, options.repair) = (Some(0), true);
    let audit = outbox::audit(&config, &options, &|_, _, _| {}).await?;
    ensure!(audit.pending == 0, "an older transaction is still open; end it");
    tracing::warn!(
        slot = config.slot,
        rows = audit.repaired,
        "the slot was unreadable, so its rows were published from the table"
    );
    let doubts = audit.unverifiable.iter().map(|(reason, rows)| format!("{rows} rows: {reason}"));
    for reason in doubts.chain(audit.repair_failures) {
        tracing::error!(reason, "some rows were not published from the table; see `pillion outbox audit`");
    }
    Ok(())
}
