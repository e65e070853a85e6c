//! Restarts a connector of `pillion dev` after a reset.

use anyhow::Result;
use pillion_cdc::admin::doctor;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::preflight::Check;
use pillion_cdc::{ConnectorConfig, SnapshotMode, SourceMode, State, Status};

use super::database::Database;
use crate::config::Connector;
use crate::sidecar::{Name, Part, Parts, Work};

pub(super) struct DevConnector {
    pub(super) name: Name,
    /// Whether it has not been started, because a migration has yet to create its outbox.
    pub(super) is_waiting: bool,
    /// The settings for its next restart.
    pub(super) config: ConnectorConfig,
    pub(super) status: Status,
    /// The schema's version and the number of failures at the last check.
    checked: (i64, u64),
    /// The schema's version and the error at the last restart, which is not repeated for them.
    restarted: (i64, String),
}

impl DevConnector {
    pub(super) fn new(connector: &Connector) -> Self {
        let (name, config) = (Name::of_connector(connector), connector.config.clone());
        Self {
            name,
            is_waiting: false,
            config,
            status: connector.status.clone(),
            checked: (0, 0),
            restarted: (0, String::new()),
        }
    }

    /// Whether it has created its tables and slot, or cannot.
    pub(super) fn has_started(&self) -> bool {
        let now = self.status.snapshot();
        self.is_waiting || now.state == State::Streaming || now.last_error.is_some()
    }

    /// Lets its next start continue in a database that was dropped and created again, with the rows that are there.
    pub(super) async fn adopt_if_recreated(&mut self, database: &Database) -> Result<()> {
        let config = &mut self.config;
        if !database.is_recreated() && !database.has_managed_schema {
            return Ok(());
        }
        if config.source_options.mode == SourceMode::Polling {
            (config.accept_timeline, config.source_options.snapshot) = (true, SnapshotMode::Initial);
            return Ok(());
        }
        config.adopt_slot = true;
        // The new slot has the existing rows, so a recovery would repeat them.
        config.set("on.gap", "stop")?;
        database.drop_slot_if_elsewhere(&config.slot).await?;
        // A table connector creates its own slot, and then reads its tables again.
        if config.capture.is_enabled() { Ok(()) } else { database.create_slot(config).await }
    }

    /// Restarts a failed connector once its outbox is usable again, without waiting for its backoff.
    pub(super) async fn restart_if_fixed(&mut self, version: i64, parts: &mut Parts) {
        if std::mem::take(&mut self.is_waiting) {
            parts.named(std::slice::from_ref(&self.name)).for_each(Part::start);
        }
        let (mut config, status) = (self.config.clone(), self.status.clone());
        let Some((pause, part)) = status.pause().zip(parts.named(std::slice::from_ref(&self.name)).next()) else {
            return;
        };
        let (check, cause) = ((version, status.failures()), (version, pause.reason));
        if std::mem::replace(&mut self.checked, check) == check || self.restarted == cause {
            return;
        }
        // A missing outbox may be one that a migration is about to create.
        config.auto_init = status.snapshot().sessions == 0 || config.capture.is_enabled();
        let findings = if config.capture.is_enabled() { Vec::new() } else { doctor::examine_database(&config).await };
        let mut failed = findings.iter().filter(|finding| finding.verdict == Verdict::Failed);
        if failed.any(|finding| matches!(finding.check, Check::Columns | Check::Publication)) {
            return;
        }
        config.accept_timeline |= config.source_options.mode == SourceMode::Polling;
        tracing::warn!(slot = config.slot, "the connector is restarted after the change of the schema");
        if let Work::Connector(running) = &mut part.work {
            config.bootstrap_servers.clone_from(&running.config.bootstrap_servers);
            config.security.clone_from(&running.config.security);
            running.config = config;
        }
        part.restart().await;
        self.restarted = cause;
    }
}
