//! Checks, prints and applies the setup of one database.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use pillion_cdc::admin::grants;
use pillion_cdc::admin::skipped_rows::{joining_tables_with_rows, skipped_rows};
use pillion_cdc::backup::uses_slot;
use pillion_cdc::ownership::{Objects, publication_statements};
use pillion_cdc::setup::notes::{has_notes, notes_statements};
use pillion_cdc::setup::scheduled::schedule_statements;
use pillion_cdc::setup::service::{is_managed_schema, is_service_schema, outbox_statements};
use pillion_cdc::setup::{Setup, split_at_slot};
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_cdc::{ConnectorConfig, PostgresUrl, former_connector, setup, subscription};
use pillion_console::problems::DatabaseUsers;

pub(super) use crate::cli::configured::UNSET_HOST;
use crate::cli::exposure::warn_of_exposure;
use crate::cli::outbox::{capture_init, init};

/// The default of `--worker-role`.
pub(super) const OWNER_ROLE: &str = "pg_database_owner";

#[derive(Clone)]
pub(super) struct Database {
    /// If its variable is not set, the host is [`UNSET_HOST`] and the user is the name of that variable.
    pub(super) url: PostgresUrl,
    /// The sections that use it.
    pub(super) names: Vec<String>,
    pub(super) connectors: Vec<ConnectorConfig>,
    /// The name of each connector that has a section, by its slot.
    pub(super) connector_names: BTreeMap<String, String>,
    pub(super) subscriptions: Vec<SubscriptionConfig>,
    /// Whether it has a replica set's membership record.
    pub(super) is_arbiter: bool,
}

/// A connector or a subscription of the database.
struct Section<'a> {
    kind: &'static str,
    name: &'a str,
    /// The service's own schema, if several services have one in this database.
    schema: Option<&'a str>,
}

#[derive(Clone, Copy)]
pub(super) struct Roles<'a> {
    pub(super) pillion: Option<&'a str>,
    pub(super) worker: &'a str,
}

impl Roles<'_> {
    fn setup(self, config: &ConnectorConfig) -> Setup {
        Setup { role: self.pillion.map(str::to_owned), partitions: None, is_polled: !uses_slot(config) }
    }
}

impl Database {
    /// Finds or adds the database of the section `name`.
    pub(super) fn among<'a>(all: &'a mut Vec<Self>, url: &PostgresUrl, name: &str) -> &'a mut Self {
        let place = |url: &PostgresUrl| (url.host(), url.port(), url.database().to_owned());
        let index = all.iter().position(|known| place(&known.url) == place(url)).unwrap_or(all.len());
        if index == all.len() {
            let (names, connectors, connector_names, subscriptions, is_arbiter) = Default::default();
            all.push(Self { url: url.clone(), names, connectors, connector_names, subscriptions, is_arbiter });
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
        kept.connectors.retain(|config| !others.contains(&self.name_of(config)));
        kept.subscriptions.retain(|config| !others.contains(&config.name.as_str()));
        self.names.iter().any(|name| names.contains(name)).then_some(kept)
    }

    /// The services that have a schema of their own in this database.
    pub(super) fn sharing_services(&self) -> BTreeSet<&str> {
        self.sections().iter().filter(|section| section.schema.is_some()).map(|section| section.name).collect()
    }

    /// The connectors with their names.
    pub(super) fn named_connectors(&self) -> impl Iterator<Item = (&str, &ConnectorConfig)> {
        self.connectors.iter().map(|config| (self.name_of(config), config))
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
        let subscriptions = self.subscriptions.iter().map(|config| Section {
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
    pub(super) async fn check(&self, roles: Roles<'_>) -> Result<()> {
        self.require_url()?;
        ensure!(grants::has_role(&self.url, roles.worker).await?, "--worker-role names no existing role; create it");
        let timers = self.connectors.iter().filter_map(|it| it.schedule.table.as_ref());
        let has_managed_schema =
            timers.chain(self.subscriptions.iter().map(|it| &it.table)).any(|it| is_managed_schema(&it.schema));
        for config in &self.connectors {
            let found = setup::inspect(config, &roles.setup(config)).await?;
            let mut refusals = found.refusals;
            match former_connector(config).await? {
                Some(refusal) => refusals.push(refusal),
                None => refusals.extend(skipped_rows(config).await?),
            }
            for table in config
                .tables
                .iter()
                .filter(|table| config.debezium.is_some() || has_managed_schema && !is_managed_schema(&table.schema))
            {
                if found.objects.contains(&(format!("table {table}"), false)) {
                    refusals.push(format!("{table} does not exist. Run the service's migration that creates it first"));
                }
            }
            capture_init::refuse(&refusals, config)?;
            init::require_none(&found.problems, config)?;
        }
        Ok(())
    }

    /// The statements that can share a transaction, and those that create the slots.
    pub(super) async fn statements(&self, roles: Roles<'_>) -> Result<(Vec<String>, Vec<String>)> {
        let (mut migration, mut slots) = (Vec::new(), Vec::new());
        for config in &self.connectors {
            let (mut before, slot) = split_at_slot(if config.capture.is_enabled() {
                self.require_url()?;
                let found = setup::inspect(config, &roles.setup(config)).await?;
                capture_init::refuse(&found.refusals, config)?;
                found.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
                found.statements
            } else {
                outbox_statements(config, &roles.setup(config))
            });
            let publication = publication_statements(config);
            before.retain(|statement| !publication.contains(statement));
            migration.extend([publication, before, schedule_statements(config, roles.pillion)?].concat());
            slots.extend(slot);
        }
        migration.extend(self.grants(roles));
        let notes = notes_statements(&self.connectors, roles.pillion);
        let objects = self.objects(!notes.is_empty());
        migration.extend(notes);
        migration.extend(self.subscriptions.iter().map(|config| subscription_sql(config, roles)));
        migration.extend(objects.statements());
        Ok((migration, slots))
    }

    /// Returns the lines of a summary.
    pub(super) async fn apply(&self, roles: Roles<'_>) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        for config in &self.connectors {
            let setup = roles.setup(config);
            for (object, exists) in setup::inspect(config, &setup).await?.objects {
                lines.push(format!("{} {object}", if exists { "found  " } else { "created" }));
            }
            for table in joining_tables_with_rows(config).await? {
                let name = self.connector_names.get(&config.slot);
                let flag = name.map_or_else(String::new, |name| format!(" --connector {name}"));
                tracing::warn!(
                    "{table} already has rows, which the connector will not publish. If they have not been sent yet, \
                     restart pillion and run `pillion outbox audit --repair --since all{flag}`. That command may leave \
                     out old rows as unverifiable. Publish each of those with `pillion outbox republish --id ID{flag}`"
                );
            }
            grants::apply(&config.postgres, &publication_statements(config)).await?;
            if config.capture.is_enabled() {
                capture_init::refuse(&setup::apply_capture(config, &setup).await?, config)?;
            } else {
                lines.extend(init::apply(config, &setup).await?.pop().filter(|last| last == init::CHECK_SLOT));
            }
        }
        grants::apply(&self.url, &self.grants(roles)).await?;
        let has_notes = self.apply_notes(roles, &mut lines).await?;
        for config in &self.subscriptions {
            subscription::apply(config, &subscription_sql(config, roles)).await?;
            warn_of_exposure(DatabaseUsers { subscriptions: vec![config], ..DatabaseUsers::default() }).await?;
            lines.push(format!("set up  table {} and its functions", config.table));
        }
        if let Some(object) = self.objects(has_notes).apply(&self.url).await?.first() {
            lines.push(format!(
                "note    the database's owner does not own {object}, so it needs --no-owner to restore a dump, and an administrator for --clean"
            ));
        }
        if !self.sharing_services().is_empty() && roles.worker == OWNER_ROLE {
            let name = self.sharing_services().first().copied().unwrap_or_default();
            lines.push(format!(
                "note    the database's owner can use all of these tables. To give a service's own role only its tables, \
                 run `pillion setup {name} --worker-role ROLE --apply` for each service"
            ));
        }
        Ok(lines)
    }

    /// Returns whether the table of notes is set up, and adds a line to the summary if it should be but is not.
    async fn apply_notes(&self, roles: Roles<'_>, lines: &mut Vec<String>) -> Result<bool> {
        let statements = notes_statements(&self.connectors, roles.pillion);
        if statements.is_empty() {
            return Ok(false);
        }
        grants::apply(&self.url, &statements).await?;
        let is_set_up = has_notes(&self.url).await?;
        if !is_set_up {
            lines.push(
                "note    this role cannot set up the table pillion.notes, so a recovery creates a large object instead. \
                 Run the setup as an administrator"
                    .to_owned(),
            );
        }
        Ok(is_set_up)
    }

    fn objects(&self, has_notes: bool) -> Objects {
        let objects = Objects::of(&self.connectors, &self.subscriptions, self.is_arbiter);
        if has_notes { objects.with_notes() } else { objects }
    }

    fn grants(&self, roles: Roles<'_>) -> Vec<String> {
        let of_pillion = roles.pillion.into_iter().flat_map(|role| grants::of_pillion(role, self.is_arbiter));
        let of_services = self.connectors.iter().flat_map(|config| grants::of_service(config, roles.worker));
        of_pillion.chain(of_services).collect()
    }

    fn require_url(&self) -> Result<()> {
        ensure!(self.url.host() != UNSET_HOST, "the environment variable {} is not set; set it", self.url.user());
        Ok(())
    }
}

fn subscription_sql(config: &SubscriptionConfig, roles: Roles<'_>) -> String {
    subscription::init_sql(&config.table, roles.pillion, Some(roles.worker))
}
