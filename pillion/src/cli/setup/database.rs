//! The sections of a project that use one database with one login, and the checks that only a project has.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use pillion_cdc::admin::skipped_rows::skipped_rows;
use pillion_cdc::setup::schemas::{is_managed_schema, is_service_schema};
use pillion_cdc::setup::{Object, Setup, Step, foreign_object};
use pillion_cdc::{ConnectorConfig, PostgresUrl, former_connector, setup};

pub(super) use crate::cli::configured::UNSET_HOST;
use crate::cli::setup_target::{Applied, Target, refuse};

/// The default of `--worker-role`.
pub(super) const OWNER_ROLE: &str = "pg_database_owner";

#[derive(Clone)]
pub(super) struct Database {
    /// If the variable of its URL is not set, the host is [`UNSET_HOST`] and the user is the name of that variable.
    pub(super) target: Target,
    /// The sections that use it.
    pub(super) names: Vec<String>,
    /// The name of each connector that has a section, by its slot.
    pub(super) connector_names: BTreeMap<String, String>,
}

/// A connector or a subscription of the database.
struct Section<'a> {
    kind: &'static str,
    name: &'a str,
    /// The service's own schema, if several services have one in this database.
    schema: Option<&'a str>,
}

impl Database {
    /// Finds or adds the database of the section `name`.
    pub(super) fn among<'a>(all: &'a mut Vec<Self>, url: &PostgresUrl, name: &str) -> &'a mut Self {
        let place = |url: &PostgresUrl| (url.host(), url.port(), url.database().to_owned(), url.user().to_owned());
        let index = all.iter().position(|known| place(&known.target.url) == place(url)).unwrap_or(all.len());
        if index == all.len() {
            all.push(Self { target: Target::new(url), names: Vec::new(), connector_names: BTreeMap::new() });
        }
        if !all[index].names.iter().any(|known| known == name) {
            all[index].names.push(name.to_owned());
        }
        &mut all[index]
    }

    /// The database without the sections of the other services that share it. `None` if no name belongs to it.
    pub(super) fn only(&self, names: &[String]) -> Option<Self> {
        let sections = self.sections();
        let is_named = |section: &Section<'_>| names.iter().any(|name| name == section.name);
        // A service may have given different names to its connector and its subscription.
        let is_another_service = |section: &Section<'_>| {
            let repeats_a_kind = sections.iter().any(|named| is_named(named) && named.kind == section.kind);
            !is_named(section) && (repeats_a_kind || section.schema.is_some())
        };
        let others = Vec::from_iter(sections.iter().filter(|it| is_another_service(it)).map(|section| section.name));

        let mut kept = self.clone();
        kept.names.retain(|name| !others.contains(&name.as_str()));
        kept.target.connectors.retain(|config| !others.contains(&self.name_of(config)));
        kept.target.subscriptions.retain(|config| !others.contains(&config.name.as_str()));
        self.names.iter().any(|name| names.contains(name)).then_some(kept)
    }

    /// The services that have a schema of their own in this database.
    pub(super) fn sharing_services(&self) -> BTreeSet<&str> {
        self.sections().iter().filter(|section| section.schema.is_some()).map(|section| section.name).collect()
    }

    /// The connectors with their names.
    pub(super) fn named_connectors(&self) -> impl Iterator<Item = (&str, &ConnectorConfig)> {
        self.target.connectors.iter().map(|config| (self.name_of(config), config))
    }

    fn name_of(&self, config: &ConnectorConfig) -> &str {
        self.connector_names.get(&config.slot).map_or("default", String::as_str)
    }

    fn sections(&self) -> Vec<Section<'_>> {
        let connectors = self.named_connectors().map(|(name, config)| Section {
            kind: if config.capture.is_enabled() { "tables" } else { "outbox" },
            name,
            schema: config.tables.first().map(|table| table.schema.as_str()),
        });
        let subscriptions = self.target.subscriptions.iter().map(|config| Section {
            kind: "subscription",
            name: &config.name,
            schema: Some(&config.table.schema),
        });
        let mut sections = Vec::from_iter(connectors.chain(subscriptions));
        // A project's first service keeps the schema `pillion` when others join its database.
        let is_shared = sections.iter().any(|section| section.schema.is_some_and(is_service_schema));
        for section in &mut sections {
            section.schema = section.schema.filter(|schema| is_shared && is_managed_schema(schema));
        }
        sections
    }

    pub(super) fn title(&self) -> String {
        self.names.join(" and ")
    }

    /// Fails if applying would fail halfway, skip events, or take a table from the service's migrations.
    pub(super) async fn check(&self, setup: &Setup) -> Result<()> {
        self.require_url()?;
        let timers = self.target.connectors.iter().filter_map(|it| it.schedule.table.as_ref());
        let has_managed_schema =
            timers.chain(self.target.subscriptions.iter().map(|it| &it.table)).any(|it| is_managed_schema(&it.schema));
        for config in &self.target.connectors {
            let found = setup::inspect(config, setup).await?;
            let mut refusals = found.refusals;
            match former_connector(config).await? {
                Some(refusal) => refusals.push(refusal),
                None => refusals.extend(skipped_rows(config).await?),
            }
            for table in &config.tables {
                let is_migrated = config.debezium.is_some() || has_managed_schema && !is_managed_schema(&table.schema);
                if is_migrated && found.objects.contains(&(Object::Table(table.clone()), false)) {
                    refusals.push(format!("{table} does not exist. Run the service's migration that creates it first"));
                }
            }
            refuse(&refusals, config)?;
        }
        self.target.check(setup).await.map(drop)
    }

    pub(super) async fn printed_steps(&self, setup: &Setup) -> Result<Vec<Step>> {
        if self.target.connectors.iter().any(|config| config.capture.is_enabled()) {
            self.require_url()?;
        }
        self.target.printed_steps(setup).await
    }

    pub(super) async fn apply(&self, setup: &Setup) -> Result<Applied> {
        let mut applied = self.target.apply(setup).await?;
        applied.lines.extend(applied.slot_advice());
        let has_own_login = self.sharing_services().len() == 1 && setup.role.is_none();
        if !has_own_login && let Some(object) = foreign_object(&self.target.url, &applied.steps).await? {
            applied.lines.push(format!(
                "note    the database's owner does not own {object}, so it needs --no-owner to restore a dump, and an administrator for --clean"
            ));
        }
        if self.sharing_services().len() > 1 && setup.worker_role.as_deref() == Some(OWNER_ROLE) {
            applied.lines.push(
                "note    these services share one login, so each can use the others' tables. docs/services.md shows how to \
                 give each its own"
                    .to_owned(),
            );
        }
        Ok(applied)
    }

    fn require_url(&self) -> Result<()> {
        ensure!(
            self.target.url.host() != UNSET_HOST,
            "the environment variable {} is not set; set it",
            self.target.url.user()
        );
        Ok(())
    }
}
