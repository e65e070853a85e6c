//! The configuration that `pillion dev` runs, and the preparation of each of its databases.

use std::collections::BTreeSet;

use anyhow::Result;
use pillion_cdc::setup::schemas::is_managed_schema;
use pillion_cdc::{ConnectorConfig, OnFailure, PostgresUrl, TableName, former_connector};

use super::connector::DevConnector;
use super::database::{Database, TableState};
use super::isolation::Isolation;
use super::repair::Repair;
use super::{PARTS, is_plain, subscription};
use crate::config::{self, Configuration, Connector, Layers};
use crate::embedded_postgres::EmbeddedPostgres;
use crate::sidecar::Name;

pub(super) struct Plan {
    pub(super) configuration: Configuration,
    pub(super) isolation: Isolation,
    /// The embedded server's URL without a database.
    pub(super) server: String,
    pub(super) port: u16,
    /// The databases on that server.
    pub(super) databases: Vec<String>,
    /// The addresses of the other databases.
    pub(super) outside: BTreeSet<String>,
    /// The parts that must not start yet.
    pub(super) held: Vec<Name>,
    /// Whether the subscription `dev` was added.
    is_implicit: bool,
    /// The top-level `schedule.table`, and whether `schedule.outbox.table` is set there.
    schedule: Option<String>,
    has_schedule_outbox: bool,
}

impl Plan {
    pub(super) fn new(mut layers: Layers, isolation: Isolation, server: &str, may_subscribe: bool) -> Result<Self> {
        let default = EmbeddedPostgres::connector_url(&format!("{server}postgres"));
        let port = default.parse::<PostgresUrl>()?.port();
        // A file whose sections all have a database, some from a variable, gets no top-level connector.
        let has_default = isolation.variables.is_empty()
            || layers.has(config::POSTGRES_URL)
            || layers.sections().skip(1).any(|(_, own)| !own.keys().any(|key| config::is_address(key)));
        if has_default {
            layers.sections().take(1).for_each(|(_, top)| top.retain(|key, _| !config::is_address(key)));
            layers.add_flag("pillion dev", config::POSTGRES_URL, default);
            layers.add_flag("pillion dev", config::REPLICATION_URL, String::new());
        }
        let schedule = layers.value(config::SCHEDULE_TABLE).map(str::to_owned);
        let has_schedule_outbox = layers.has(config::SCHEDULE_OUTBOX_TABLE);
        let has_outbox = layers.value(config::CAPTURE).is_none_or(|kind| !kind.trim().eq_ignore_ascii_case("tables"));
        let is_implicit = has_default && has_outbox && may_subscribe && !layers.has_subscriptions();
        if is_implicit {
            layers.add_flag("pillion dev", "subscription.dev.topics.pattern", r"outbox\.event\..*".to_owned());
        }
        let mut configuration = Configuration::read(layers, PARTS)?;
        let Configuration { connectors, subscriptions, .. } = &mut configuration;
        subscriptions
            .retain(|it| !is_implicit || !connectors.iter().any(|one| one.config.tables.contains(&it.config.table)));
        // A failure would take the developer's database with it, so only an outbox's `on.failure=stop` ends the process.
        for connector in connectors.iter_mut().filter(|it| it.config.capture.is_enabled()) {
            connector.config.on_failure = OnFailure::Pause;
        }
        for config in subscriptions.iter_mut().map(|it| &mut it.config) {
            (config.is_implicit, config.is_disposable) = (is_implicit, is_embedded(&config.postgres, port));
            config.set("on.failure", "pause").map_err(anyhow::Error::msg)?;
        }
        let (mut databases, mut outside) = (Vec::new(), BTreeSet::new());
        let urls = connectors.iter().map(|it| &it.config.postgres);
        for url in urls.chain(subscriptions.iter().map(|it| &it.config.postgres)) {
            if !is_embedded(url, port) {
                outside.insert(url.to_string());
            } else if !databases.iter().any(|known| known == url.database()) {
                databases.push(url.database().to_owned());
            }
        }
        let (server, held) = (server.to_owned(), Vec::new());
        Ok(Self {
            configuration,
            isolation,
            server,
            port,
            databases,
            outside,
            held,
            is_implicit,
            schedule,
            has_schedule_outbox,
        })
    }

    /// Creates the database `name`, and what its connectors and subscriptions do not create themselves.
    pub(super) async fn prepare(&mut self, name: &str) -> Result<Repair> {
        let is_here = |url: &PostgresUrl| is_embedded(url, self.port) && url.database() == name;
        let Configuration { connectors, subscriptions, .. } = &mut self.configuration;
        let mut connectors = Vec::from_iter(connectors.iter_mut().filter(|it| is_here(&it.config.postgres)));
        let subscriptions =
            Vec::from_iter(subscriptions.iter().map(|it| &it.config).filter(|it| is_here(&it.postgres)));
        let mut helpers = Vec::from_iter(subscriptions.iter().map(|it| it.table.clone()));
        helpers.extend(connectors.iter().filter_map(|it| it.config.schedule.table.as_ref()).cloned());
        let outboxes = connectors.iter().map(|it| &it.config).filter(|config| !config.capture.is_enabled());
        let outboxes = Vec::from_iter(outboxes.map(ConnectorConfig::source));
        let outboxes = outboxes.iter().flat_map(|it| it.tables.iter().map(|table| (table, Some(&*it.publication))));
        let has_variable = self.isolation.variables.values().any(|database| database == name);
        let has_managed_schema = helpers.iter().all(|table| is_managed_schema(&table.schema))
            && (has_variable
                || !helpers.is_empty() && outboxes.clone().all(|(table, _)| is_managed_schema(&table.schema)))
            && (self.schedule.is_some() || connectors.iter().all(|it| it.section.is_some()));
        let mut database = Database::open(&self.server, name, has_managed_schema).await?;
        if let Some(Connector { section: None, config, .. }) = connectors.first_mut()
            && !config.capture.is_enabled()
        {
            let timers = add_schedule(&database, config, self.schedule.as_deref(), self.has_schedule_outbox).await?;
            helpers.extend(timers.filter(|table| !helpers.contains(table)));
        }
        database.watch(&Vec::from_iter(outboxes.chain(helpers.iter().map(|table| (table, None))))).await?;
        let mut supervised = Vec::new();
        for connector in connectors {
            if connector.config.on_failure == OnFailure::Pause {
                connector.config.tolerates_missing_columns = true;
                connector.config.schedule.is_optional = self.schedule.is_none() && connector.section.is_none();
            }
            let mut dev = DevConnector::new(connector);
            // A renamed connector fails as it would in production.
            if former_connector(&dev.config).await?.is_none()
                && let Err(error) = dev.adopt_if_recreated(&database).await
            {
                // The developer could not fix the cause without a running PostgreSQL.
                let reason = format!("{error:#}");
                tracing::warn!(
                    reason,
                    "the outbox's existing rows are not published; use `pillion outbox republish --from TIME`"
                );
            }
            connector.config = dev.config.clone();
            if database.has_managed_schema && !dev.config.capture.is_enabled() {
                for table in dev.config.tables.iter().filter(|table| is_plain(table)) {
                    dev.is_waiting |= database.state_of(table).await? == TableState::Awaited;
                }
            }
            self.held.extend(dev.is_waiting.then(|| dev.name.clone()));
            supervised.push(dev);
        }
        for config in &subscriptions {
            database.hand_over(config).await?;
            if self.is_implicit && subscription::yields(config, &database).await? {
                self.held.push(Name::of_subscription(config));
            }
        }
        let names = subscriptions.into_iter().map(Name::of_subscription).collect();
        Ok(Repair::new(database, supervised, names, self.is_implicit))
    }
}

pub(super) fn is_embedded(url: &PostgresUrl, port: u16) -> bool {
    url.port() == port && ["127.0.0.1", "localhost"].contains(&&*url.host())
}

/// Defaults to the table `scheduled_events` if that name is free, and to the outbox that it was created for or the first.
/// Returns the table.
async fn add_schedule(
    database: &Database,
    connector: &mut ConnectorConfig,
    given: Option<&str>,
    has_outbox: bool,
) -> Result<Option<TableName>> {
    let table: TableName = given.unwrap_or("scheduled_events").trim().parse()?;
    let first = connector.tables.iter().find(|table| is_plain(table));
    let Some(outbox) = database.outbox_of(&table, &connector.tables).await?.or(first).cloned() else { return Ok(None) };
    if given.is_none() {
        if connector.tables.contains(&table) || database.state_of(&table).await? == TableState::Unmarked {
            tracing::warn!(%table, "scheduled events are off, because this table is yours; name another in schedule.table");
            return Ok(None);
        }
        connector.set(config::SCHEDULE_TABLE, &table.to_string())?;
    }
    if !has_outbox {
        connector.set(config::SCHEDULE_OUTBOX_TABLE, &outbox.to_string())?;
    }
    Ok(Some(table))
}
