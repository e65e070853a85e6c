//! Keeps the connectors and subscriptions of `pillion dev` working while the developer resets their database.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::{join_all, select_all};
use pillion_cdc::setup::schemas::is_managed_schema;
use pillion_cdc::setup::{Object, Setup, Step};
use pillion_cdc::{Backoff, Connector, ConnectorConfig, setup};
use tokio::time::{Instant, timeout_at};

use super::connector::DevConnector;
use super::database::{Database, TableState};
use super::subscription;
use crate::sidecar::{Name, Part, Parts, Sidecar};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The time without a change of the schema after which a migration counts as finished.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The connectors and subscriptions that use one embedded database.
pub(super) struct Repair {
    database: Database,
    connectors: Vec<DevConnector>,
    subscriptions: Vec<Name>,
    /// Whether the developer has not asked for the subscription, so that it yields to their own table.
    is_implicit: bool,
    /// The schema's version, and the time at which it was first seen.
    schema: (Option<i64>, Instant),
    /// The version for which the tables were last recreated, and the indexes of the connectors that may be restarted.
    repaired: (Option<i64>, Vec<usize>),
    /// The copies of replaced tables that have been logged.
    replaced: Vec<String>,
    /// Whether the database was recreated, and some connector is not prepared for that yet.
    lacks_slots: bool,
    backoff: Backoff,
}

impl Repair {
    pub(super) fn new(
        database: Database,
        connectors: Vec<DevConnector>,
        subscriptions: Vec<Name>,
        is_implicit: bool,
    ) -> Self {
        Self {
            database,
            connectors,
            subscriptions,
            is_implicit,
            schema: (None, Instant::now()),
            repaired: (None, Vec::new()),
            replaced: Vec::new(),
            lacks_slots: false,
            backoff: Backoff::default(),
        }
    }

    pub(super) fn first_connector(&self) -> Option<&ConnectorConfig> {
        self.connectors.first().map(|connector| &connector.config)
    }

    pub(super) fn has_started(&self, parts: &mut Parts) -> bool {
        self.connectors.iter().all(DevConnector::has_started)
            && !parts.named(&self.subscriptions).any(|part| subscription::is_starting(part))
    }

    /// Runs until a part of the sidecar fails that cannot be restarted. `watched` has the names of the databases.
    pub(super) async fn run(all: &mut [Self], watched: &[String], sidecar: &mut Sidecar) -> Result<()> {
        let mut known = Vec::new();
        while !all.is_empty() {
            let check_at = Instant::now() + CHECK_INTERVAL;
            let closed = select_all(all.iter().map(|it| Box::pin(it.database.closed())));
            if let Ok(index) = timeout_at(check_at, closed).await.map(|(_, index, _)| index) {
                // In a recreated database, they would start without their offsets before the next check.
                let running = sidecar.parts.named(&all[index].subscriptions).filter(|part| part.is_running());
                join_all(running.map(Part::hold)).await;
            }
            if let Ok(ended) = timeout_at(check_at, sidecar.ended()).await {
                return ended;
            }
            for repair in &mut *all {
                match repair.check(&mut sidecar.parts).await {
                    Ok(()) => repair.backoff = Backoff::default(),
                    Err(error) => repair.report(&format!("{error:#}"), &mut sidecar.parts).await,
                }
            }
            let Ok(databases) = all[0].database.databases().await else { continue };
            for database in databases.iter().filter(|name| !watched.contains(name) && !known.contains(*name)) {
                let fix = format!("Let your tests use {} (see docs/testing.md)", watched.join(" or "));
                tracing::warn!(database, "this database is not configured, so it sends and receives no events. {fix}");
            }
            known = databases;
        }
        sidecar.ended().await
    }

    async fn report(&mut self, reason: &str, parts: &mut Parts) {
        if self.backoff.should_log(reason) {
            tracing::warn!(reason, "the tables of `pillion dev` cannot be checked or recreated");
        }
        for part in parts.named(&self.subscriptions) {
            subscription::report_failed_check(part, reason).await;
        }
    }

    async fn check(&mut self, parts: &mut Parts) -> Result<()> {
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
        for part in parts.named(&self.subscriptions) {
            subscription::check(part, &self.database, self.is_implicit, settled.is_some()).await?;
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
                complete.extend(
                    recreate_tables(
                        &mut self.database,
                        &Connector::with_status(connector.config.clone(), connector.status.clone()),
                    )
                    .await?
                    .then_some(index),
                );
            }
            self.repaired = (settled, complete);
        }
        for index in &self.repaired.1 {
            self.connectors[*index].restart_if_fixed(version, parts).await;
        }
        Ok(())
    }
}

/// A table that the developer's migration will create must not exist, so only pillion's own are recreated.
/// Returns whether a restart can help: the connector's outboxes exist, or a table connector may have lost its slot.
async fn recreate_tables(database: &mut Database, connector: &Connector) -> Result<bool> {
    if connector.capture.is_enabled() {
        return Ok(database.is_recreated());
    }
    let mut missing = Vec::new();
    let mut is_complete = true;
    for table in connector.tables.iter().filter(|table| super::is_plain(table)) {
        match database.state_of(table).await? {
            TableState::Missing => missing.push(table.clone()),
            TableState::Dropped | TableState::Awaited => {
                is_complete = false;
                tracing::warn!(%table, "waiting for your migration to create the outbox or its schema");
            }
            TableState::Marked | TableState::Unmarked => {}
        }
    }
    if !missing.is_empty() {
        // This creates only tables. The event trigger or a publication of all tables publishes them.
        let mut config = ConnectorConfig { tables: missing, ..connector.config.clone() };
        config.schedule.table = None;
        let mut steps = setup::outbox_steps(&config, &Setup::default())?;
        // Notes beside the developer's own outbox are created when they are needed.
        let is_managed = config.tables.iter().any(|table| is_managed_schema(&table.schema));
        steps.retain(|step| {
            step.object.is_for_sending() && (is_managed || !matches!(step.object, Object::OwnSchema(_)))
        });
        setup::apply(&connector.postgres, &steps).await?;
    }
    let Some(schedule) = connector.status.schedule_status().filter(|_| is_complete) else { return Ok(is_complete) };
    if matches!(database.state_of(&schedule.table).await?, TableState::Missing | TableState::Dropped) {
        let steps = setup::outbox_steps_in_database(connector, &Setup::default()).await?;
        setup::apply(&connector.postgres, &schedule_steps(connector, steps)).await?;
    } else if !database.has_managed_schema
        && let Some(outbox) = database.outbox_of(&schedule.table, &connector.tables).await?
        && let Ok(steps) = setup::outbox_steps(connector, &Setup::default())
    {
        database
            .replace_if_outdated(&schedule.table, outbox, &setup::script(&schedule_steps(connector, steps)))
            .await?;
    }
    Ok(true)
}

/// The steps that create the table of scheduled events, and its schema.
fn schedule_steps(connector: &Connector, mut steps: Vec<Step>) -> Vec<Step> {
    let schema = connector.schedule.table.as_ref().map(|table| Object::Schema(table.schema.clone()));
    steps.retain(|step| matches!(step.object, Object::Schedule(_)) || Some(&step.object) == schema.as_ref());
    steps
}
