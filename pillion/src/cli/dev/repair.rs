//! Keeps the connectors and subscriptions of `pillion dev` working while the developer resets their database.

use std::time::Duration;

use anyhow::Result;
use pillion_cdc::ConnectorConfig;
use pillion_cdc::internal::{apply_schedule, schedule_statements, schedule_status};
use pillion_cdc::outbox::{self, Setup, Source};
use tokio::time::{Instant, timeout};

use super::connector::DevConnector;
use super::database::{Database, TableState};
use super::subscription::DevSubscription;
use crate::sidecar::Sidecar;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The time without a change of the schema after which a migration counts as finished.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The connectors and subscriptions that use the embedded database.
pub(super) struct Repair {
    database: Database,
    connectors: Vec<DevConnector>,
    subscriptions: Vec<DevSubscription>,
    /// The schema's version, and the time at which it was first seen.
    schema: (Option<i64>, Instant),
    /// The version for which the tables were last recreated, and the indexes of the connectors that may be restarted.
    repaired: (Option<i64>, Vec<usize>),
    /// The copies of replaced tables that have been logged.
    replaced: Vec<String>,
    /// Whether the database was recreated, and some connector is not prepared for that yet.
    lacks_slots: bool,
}

impl Repair {
    pub(super) fn new(database: Database, connectors: Vec<DevConnector>, subscriptions: Vec<DevSubscription>) -> Self {
        Self {
            database,
            connectors,
            subscriptions,
            schema: (None, Instant::now()),
            repaired: (None, Vec::new()),
            replaced: Vec::new(),
            lacks_slots: false,
        }
    }

    pub(super) fn first_connector(&self) -> Option<&ConnectorConfig> {
        self.connectors.first().map(|connector| &connector.config)
    }

    pub(super) fn has_started(&self) -> bool {
        self.connectors.iter().all(DevConnector::has_started)
            && !self.subscriptions.iter().any(DevSubscription::is_starting)
    }

    /// Runs until a part of the sidecar fails that cannot be restarted.
    pub(super) async fn run(&mut self, sidecar: &mut Sidecar) -> Result<()> {
        let mut logged = None;
        loop {
            let waiting = async {
                tokio::select! {
                    ended = sidecar.ended() => return ended,
                    () = self.database.closed() => self.subscriptions.iter().for_each(DevSubscription::stand_by),
                }
                sidecar.ended().await
            };
            if let Ok(ended) = timeout(CHECK_INTERVAL, waiting).await
                && !self.connectors.iter_mut().any(|connector| connector.take_over(sidecar))
            {
                return ended;
            }
            let reason = self.check().await.err().map(|error| format!("{error:#}"));
            if reason.is_some() && reason != logged {
                tracing::warn!(reason, "the tables of `pillion dev` cannot be checked or recreated");
            }
            logged = reason;
        }
    }

    pub(super) async fn stop(mut self) {
        for connector in &mut self.connectors {
            connector.stop().await;
        }
    }

    async fn check(&mut self) -> Result<()> {
        if self.database.reconnect().await? {
            tracing::warn!("the database was recreated, and is set up again");
            self.lacks_slots = true;
        }
        for connector in self.connectors.iter_mut().filter(|_| self.lacks_slots) {
            connector.adopt_if_recreated(&self.database).await?;
        }
        self.lacks_slots = false;
        self.database.settle().await?;
        let current = self.database.schema_version().await?;
        if current != self.schema.0 {
            self.schema = (current, Instant::now());
        }
        let settled = current.filter(|_| self.schema.1.elapsed() >= SETTLE_TIME);
        for subscription in &self.subscriptions {
            subscription.check(&self.database, settled.is_some()).await?;
        }
        let Some(version) = settled else { return Ok(()) };
        if self.repaired.0 != settled {
            let replaced = self.database.replaced_tables().await?;
            for copy in replaced.iter().filter(|copy| !self.replaced.contains(copy)) {
                tracing::warn!(copy, "a table of `pillion dev` gave way to your migration; its rows were copied");
            }
            self.replaced = replaced;
            let mut complete = Vec::new();
            for (index, connector) in self.connectors.iter().enumerate() {
                complete.extend(recreate_tables(&mut self.database, &connector.config).await?.then_some(index));
            }
            self.repaired = (settled, complete);
        }
        for index in &self.repaired.1 {
            self.connectors[*index].restart_if_fixed(version).await;
        }
        Ok(())
    }
}

/// A table that the developer's migration will create must not exist, so only pillion's own are recreated.
/// Returns whether a restart can help: the connector's outboxes exist, or a table connector may have lost its slot.
async fn recreate_tables(database: &mut Database, connector: &ConnectorConfig) -> Result<bool> {
    if connector.capture.is_enabled() {
        return Ok(database.is_recreated());
    }
    let mut missing = Source { tables: Vec::new(), ..connector.source() };
    let mut is_complete = true;
    for table in connector.tables.iter().filter(|table| super::is_plain(table)) {
        match database.state_of(table).await? {
            TableState::Missing => missing.tables.push(table.clone()),
            TableState::Dropped | TableState::Awaited => {
                is_complete = false;
                tracing::warn!(%table, "waiting for your migration to create the outbox or its schema");
            }
            TableState::Marked | TableState::Unmarked => {}
        }
    }
    if !missing.tables.is_empty() {
        // This creates only tables. The event trigger publishes them.
        outbox::apply(&connector.postgres, &missing, &Setup { is_polled: true, ..Setup::default() }).await?;
    }
    let Some(schedule) = schedule_status(&connector.status).filter(|_| is_complete) else { return Ok(is_complete) };
    if matches!(database.state_of(&schedule.table).await?, TableState::Missing | TableState::Dropped) {
        apply_schedule(connector, None).await?;
    } else if let Some(outbox) = database.outbox_of(&schedule.table, &connector.tables).await?
        && let Ok(create) = schedule_statements(connector, None)
    {
        database.replace_if_outdated(&schedule.table, outbox, &create.join("\n")).await?;
    }
    Ok(true)
}
