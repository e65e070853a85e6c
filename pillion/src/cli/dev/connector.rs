//! Restarts a connector of `pillion dev` after a reset.

use anyhow::Result;
use pillion_cdc::checks::{self, Check, Verdict};
use pillion_cdc::internal::clear_pause;
use pillion_cdc::{Connector, ConnectorConfig, ConnectorError, OnFailure, SnapshotMode, SourceMode, State};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::database::Database;
use crate::sidecar::Sidecar;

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

    /// Lets its next start continue in a database that was dropped and created again, with the rows that are there.
    pub(super) async fn adopt_if_recreated(&mut self, database: &Database) -> Result<()> {
        let config = &mut self.config;
        if !database.is_recreated() {
            return Ok(());
        }
        if config.source_options.mode == SourceMode::Polling {
            (config.accept_timeline, config.source_options.snapshot) = (true, SnapshotMode::Initial);
            return Ok(());
        }
        config.adopt_slot = true;
        database.drop_slot_if_elsewhere(&config.slot).await?;
        // A table connector creates its own slot, and then reads its tables again.
        if config.capture.is_enabled() { Ok(()) } else { database.create_slot(&config.slot, &config.publication).await }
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

    /// Restarts a failed connector once its outbox is usable again, without waiting for its backoff.
    pub(super) async fn restart_if_fixed(&mut self, version: i64) {
        let (mut config, status) = (self.config.clone(), self.config.status.clone());
        let Some(pause) = status.pause().filter(|_| self.is_taken_over) else { return };
        let (check, cause) = ((version, status.failures()), (version, pause.reason));
        if std::mem::replace(&mut self.checked, check) == check || self.restarted == cause {
            return;
        }
        config.auto_init |= config.capture.is_enabled();
        let findings = if config.capture.is_enabled() { Vec::new() } else { checks::examine_database(&config).await };
        let mut failed = findings.iter().filter(|finding| finding.verdict == Verdict::Failed);
        if failed.any(|finding| matches!(finding.check, Check::Columns | Check::Publication)) {
            return;
        }
        self.stop().await;
        config.accept_timeline |= config.source_options.mode == SourceMode::Polling;
        tracing::warn!(slot = config.slot, "the connector is restarted after the change of the schema");
        clear_pause(&status);
        self.start(config);
        self.restarted = cause;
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
