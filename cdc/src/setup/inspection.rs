//! Checks, before a setup changes anything, that the server and the role allow every step.

use super::scheduled::{self, ScheduleError};
use super::{Object, Plan, Setup, Step, capture, publication};
use crate::catalog::{Catalog, TableSet};
use crate::config::{ConnectorConfig, SnapshotMode, SourceMode};
use crate::postgres::quoting::identifier;
use crate::postgres::{Client, Control, ControlError};
use crate::preflight::{self, Check, CheckFailure, captured, columns, server, slot_state};

/// What [`apply`](super::apply) would find in a database.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SetupInspection {
    /// The objects that it sets up, and whether each exists already.
    pub objects: Vec<(Object, bool)>,
    /// The reasons why it would fail, each with its fix.
    pub problems: Vec<String>,
    /// The reasons why the tables must not be published as they are, each with its fix.
    pub refusals: Vec<String>,
    /// With `capture=tables`: the steps that create what is missing. There are none if a table is refused.
    pub steps: Vec<Step>,
    /// With `capture=tables`: the steps for the tables that only another role can publish. They are printed, but not applied.
    pub unowned_steps: Vec<Step>,
    /// The problems that refuse nothing, such as tables that are left out, each with its fix.
    pub warnings: Vec<String>,
}

/// Checks `wal_level`, free slots and the privileges for the objects that are missing. Changes nothing.
///
/// # Errors
/// [`ControlError`] when the database cannot be queried.
pub async fn inspect(config: &ConnectorConfig, setup: &Setup) -> Result<SetupInspection, ControlError> {
    let control = Control::connect(&config.postgres).await?;
    let client = control.client();
    let mut inspector = Inspector::new(client).await?;
    let uses_slot = config.source_options.mode != SourceMode::Polling;
    if uses_slot {
        // The setup itself lets the replication login connect.
        if let Err(error) = control.slots().await
            && !error.is_denied()
        {
            return Err(error);
        }
        let mut failures = server::check(&control).await?;
        // Setting up takes no snapshot, and so needs no temporary slot for one.
        let mut without_snapshot = config.clone();
        without_snapshot.source_options.snapshot = SnapshotMode::Never;
        server::capacity(client, &without_snapshot, &mut failures).await?;
        // Setting up needs no replication connection.
        failures.retain(|failure| !matches!(failure, CheckFailure::NoFreeSender { .. }));
        inspector.found.problems.extend(failures.iter().map(ToString::to_string));
    }
    if config.capture.is_enabled() {
        let tables = captured::load(client, config).await?;
        let plan = Plan::new(&control, config, &tables).await?;
        let found = inspect_capture(&control, config, &tables, &plan, setup).await?;
        return Ok(SetupInspection { problems: [inspector.found.problems, found.problems].concat(), ..found });
    }
    let catalog = Catalog::of(client, &config.tables, &config.publication).await?;
    inspector.found.objects.extend(catalog.tables.iter().map(|table| (Object::Table(table.name().clone()), true)));
    for table in catalog.unmatched.iter().filter(|entry| !entry.is_pattern()) {
        inspector.new_table(Object::Table(table.clone()), &table.schema).await?;
    }
    if let Some(table) = &config.schedule.table {
        match scheduled::destination(client, config, table, &catalog).await {
            Ok((_, true)) => inspector.found.objects.push((Object::Schedule(table.clone()), true)),
            Ok((_, false)) => inspector.new_table(Object::Schedule(table.clone()), &table.schema).await?,
            Err(ScheduleError::NotReady(problem)) => inspector.found.problems.push(problem),
            Err(ScheduleError::Postgres(error)) => return Err(error),
        }
    }
    if uses_slot {
        inspector.found.refusals.extend(publication::refusal(client, config, &catalog).await?);
        inspector.publication(&catalog, &config.publication).await?;
        if let Some(prefix) = config.published_message_prefix() {
            inspector.found.warnings.extend(preflight::messages::exposure(client, &catalog, prefix).await?);
        }
        let has_slot = slot_state(&control, &config.slot).await?.is_some();
        if has_slot || config.source_options.snapshot == SnapshotMode::Never {
            inspector.found.objects.push((Object::Slot(config.source()), has_slot));
        }
    }
    if let Some(role) = &setup.role {
        inspector.role(role).await?;
    }
    Ok(inspector.found)
}

/// The state of a database after its outbox has been set up.
#[derive(Debug)]
pub struct Readiness {
    /// The reasons why a start would fail.
    pub failures: Vec<CheckFailure>,
    /// Whether the slot was not set up for this connector, so that a start depends on the progress in the cluster.
    pub needs_progress: bool,
}

/// Runs the database's checks of a connector that replicates.
///
/// # Errors
/// [`ControlError`] when the database cannot be queried.
pub async fn readiness(config: &ConnectorConfig) -> Result<Readiness, ControlError> {
    let control = Control::connect(&config.postgres).await?;
    let catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
    let takes_snapshot = config.source_options.snapshot == SnapshotMode::Initial;
    let mut failures = preflight::server(&control).await?;
    failures.extend(preflight::replicated(control.client(), config, &catalog).await?);
    failures
        .retain(|it| it.check() != Check::Columns && !(takes_snapshot && matches!(it, CheckFailure::NoSlot { .. })));
    failures.extend(columns::at_start(&control, &catalog, config).await?);
    let needs_progress = preflight::slot_state(&control, &config.slot).await?.is_some()
        && (takes_snapshot || preflight::slot_made_at(&control, &config.source()).await?.is_none());
    Ok(Readiness { failures, needs_progress })
}

/// The part of [`inspect`] that is about the tables of a connector with `capture=tables`.
pub(crate) async fn inspect_capture(
    control: &Control,
    config: &ConnectorConfig,
    tables: &TableSet,
    plan: &Plan<'_>,
    setup: &Setup,
) -> Result<SetupInspection, ControlError> {
    let mut inspector = Inspector::new(control.client()).await?;
    let chosen = plan.tables.iter().copied().cloned().collect();
    let catalog = Catalog { tables: chosen, unmatched: Vec::new(), publication: None };
    inspector.publication(&catalog, &config.publication).await?;
    let entries =
        plan.tables.iter().map(|table| (Object::PublicationEntry(table.name().clone()), table.is_published()));
    inspector.found.objects.extend(entries);
    let has_slot = slot_state(control, &config.slot).await?.is_some();
    inspector.found.objects.push((Object::Slot(config.source()), has_slot));
    if let Some(role) = &setup.role {
        inspector.role(role).await?;
    }
    let mut steps = Vec::new();
    if plan.refusals.is_empty() {
        steps = capture::steps(config, tables, &plan.tables, setup);
    }
    let unowned_steps = plan
        .unowned
        .iter()
        .filter(|_| plan.refusals.is_empty())
        .flat_map(|table| capture::table_steps(config, table, setup));
    let (refusals, warnings) = (plan.refusals.clone(), plan.warnings.clone());
    Ok(SetupInspection { refusals, warnings, steps, unowned_steps: unowned_steps.collect(), ..inspector.found })
}

struct Inspector<'a> {
    client: &'a Client,
    user: String,
    database: String,
    found: SetupInspection,
}

impl<'a> Inspector<'a> {
    async fn new(client: &'a Client) -> Result<Self, ControlError> {
        let row = client.query_one("select current_user::text, current_database()::text", &[]).await?;
        Ok(Self { client, user: row.try_get(0)?, database: row.try_get(1)?, found: SetupInspection::default() })
    }

    /// The result of a query about one name; `None` if it returns no row.
    async fn holds(&self, query: &str, name: &str) -> Result<Option<bool>, ControlError> {
        Ok(self.client.query_opt(query, &[&name]).await?.map(|row| row.try_get(0)).transpose()?)
    }

    fn lacks(&mut self, action: &str, fix: &str) {
        let problem = format!("role {} cannot {action}. As a superuser or the owner, run `{fix}`", self.user);
        if !self.found.problems.contains(&problem) {
            self.found.problems.push(problem);
        }
    }

    async fn needs_create_on_database(&mut self, object: &str) -> Result<(), ControlError> {
        if self.holds("select has_database_privilege($1, 'CREATE')", &self.database).await? == Some(false) {
            let fix = format!("GRANT CREATE ON DATABASE {} TO {}", identifier(&self.database), identifier(&self.user));
            self.lacks(&format!("create {object}"), &fix);
        }
        Ok(())
    }

    async fn new_table(&mut self, table: Object, schema: &str) -> Result<(), ControlError> {
        self.found.objects.push((table, false));
        let query = "select has_schema_privilege(oid, 'CREATE') and has_schema_privilege(oid, 'USAGE')
            from pg_namespace where nspname = $1";
        match self.holds(query, schema).await? {
            Some(true) => {}
            Some(false) => {
                let fix = format!("GRANT USAGE, CREATE ON SCHEMA {} TO {}", identifier(schema), identifier(&self.user));
                self.lacks(&format!("create tables in schema {schema}"), &fix);
            }
            None => self.needs_create_on_database(&format!("schema {schema}")).await?,
        }
        Ok(())
    }

    async fn publication(&mut self, catalog: &Catalog, name: &str) -> Result<(), ControlError> {
        let query = "select puballtables or pg_has_role(pubowner, 'USAGE') from pg_publication where pubname = $1";
        let may_add = self.holds(query, name).await?;
        self.found.objects.push((Object::Publication(name.to_owned()), may_add.is_some()));
        let unpublished = catalog.tables.iter().filter(|table| table.members.iter().all(|one| one.published.is_none()));
        let unpublished: Vec<_> = unpublished.collect();
        let adds_tables = !unpublished.is_empty() || catalog.unmatched.iter().any(|entry| !entry.is_pattern());
        match may_add {
            None => self.needs_create_on_database(&format!("publication {name}")).await?,
            Some(false) if adds_tables => {
                let fix = format!("ALTER PUBLICATION {} OWNER TO {}", identifier(name), identifier(&self.user));
                self.lacks(&format!("add tables to publication {name}, which it does not own"), &fix);
            }
            Some(_) => {}
        }
        for table in unpublished {
            let query = "select pg_has_role(relowner, 'USAGE') from pg_class where oid = $1::oid";
            if self.holds(query, &table.root().oid.to_string()).await? == Some(false) {
                let fix = format!("ALTER TABLE {} OWNER TO {}", table.name().quoted(), identifier(&self.user));
                self.lacks(&format!("publish table {}, which it does not own", table.name()), &fix);
            }
        }
        Ok(())
    }

    async fn role(&mut self, role: &str) -> Result<(), ControlError> {
        let exists = self.holds("select true from pg_roles where rolname = $1", role).await?.is_some();
        self.found.objects.push((Object::Role(role.to_owned()), exists));
        let query = "select rolsuper or rolcreaterole from pg_roles where rolname = $1";
        if !exists && self.holds(query, &self.user).await? == Some(false) {
            self.lacks(&format!("create role {role}"), &format!("ALTER ROLE {} CREATEROLE", identifier(&self.user)));
        }
        Ok(())
    }
}
