//! The steps that set up an outbox connector, and the selections of them that a starting connector applies.

use pillion_trace_context::causes;

use super::scheduled::{self, ScheduleError};
use super::schemas::is_managed_schema;
use super::step::{Object, Step, apply_on, merge};
use super::{
    Setup, constraints, original_xmin, own_schema, ownership, partitions, publication, roles, sending, slot, statements,
};
use crate::catalog::{Catalog, OutboxTable};
use crate::config::{Autocreate, ConnectorConfig, SnapshotMode, SourceMode};
use crate::postgres::quoting::{array, identifier};
use crate::postgres::{Control, ControlError, TableName};
use crate::preflight;

/// The facts of a database on which the steps depend.
struct Found {
    /// The outbox tables, which are created unless they exist.
    tables: Vec<TableName>,
    /// Those that the publication has already, perhaps through a schema or a parent.
    published: Vec<TableName>,
    /// The outbox that receives the scheduled events.
    scheduled_outbox: Option<TableName>,
    has_slot: bool,
    /// Whether the slot was created ahead of the outbox, and has never been read.
    has_early_slot: bool,
    /// Whether the login can set up the table of notes, or another login is expected to run the steps.
    can_have_notes: bool,
    /// Whether the database was queried at all.
    is_known: bool,
}

impl Found {
    /// The facts that can be assumed without a database.
    fn assume(config: &ConnectorConfig) -> Result<Self, ScheduleError> {
        Ok(Self {
            tables: config.tables.iter().filter(|table| !table.is_pattern()).cloned().collect(),
            published: Vec::new(),
            scheduled_outbox: config
                .schedule
                .table
                .as_ref()
                .map(|_| scheduled::chosen_outbox(config, &config.tables))
                .transpose()?,
            has_slot: false,
            has_early_slot: false,
            can_have_notes: true,
            is_known: false,
        })
    }

    /// The facts of the database, but for those of the scheduled events.
    async fn read(control: &Control, config: &ConnectorConfig, catalog: &Catalog) -> Result<Self, ControlError> {
        let is_published = |table: &&OutboxTable| table.members.iter().any(|member| member.published.is_some());
        let has_slot = uses_slot(config) && preflight::slot_state(control, &config.slot).await?.is_some();
        Ok(Self {
            tables: scheduled::outboxes(catalog).into_iter().filter(|table| !table.is_pattern()).collect(),
            published: catalog.tables.iter().filter(is_published).map(|table| table.name().clone()).collect(),
            scheduled_outbox: None,
            has_slot,
            has_early_slot: has_slot && catalog.tables.is_empty() && slot::is_unused(control, &config.slot).await?,
            can_have_notes: own_schema::can_install(control, config).await?,
            is_known: true,
        })
    }

    async fn add_schedule(
        &mut self,
        control: &Control,
        config: &ConnectorConfig,
        catalog: &Catalog,
    ) -> Result<(), ScheduleError> {
        if let Some(table) = &config.schedule.table {
            self.scheduled_outbox = Some(scheduled::destination(control.client(), config, table, catalog).await?.0);
        }
        Ok(())
    }
}

/// The steps for any database, for SQL that is printed without a connection.
///
/// # Errors
/// When the settings do not identify the outbox of the scheduled events.
pub fn outbox_steps(config: &ConnectorConfig, setup: &Setup) -> Result<Vec<Step>, ScheduleError> {
    Ok(steps(config, setup, &Found::assume(config)?))
}

/// The steps for the connector's database, which also cover the tables that a pattern selects there.
///
/// # Errors
/// As [`outbox_steps`], or when the database cannot be queried.
pub async fn outbox_steps_in_database(config: &ConnectorConfig, setup: &Setup) -> Result<Vec<Step>, ScheduleError> {
    let control = Control::connect(&config.postgres).await?;
    let catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
    let mut found = Found::read(&control, config, &catalog).await?;
    found.add_schedule(&control, config, &catalog).await?;
    Ok(steps(config, setup, &found))
}

fn uses_slot(config: &ConnectorConfig) -> bool {
    config.source_options.mode != SourceMode::Polling
}

fn steps(config: &ConnectorConfig, setup: &Setup, found: &Found) -> Vec<Step> {
    let (owner, mut steps) = (setup.owner.as_deref(), roles::steps(config, setup));
    if uses_slot(config) {
        steps.push(publication::step(config, owner, found.is_known));
    }
    if found.has_early_slot {
        steps.push(slot::position_step(&config.source()));
    }
    for table in &found.tables {
        steps.extend(schema_step(table));
        steps.push(table_step(table, setup));
        if uses_slot(config) && !found.published.contains(table) {
            let sql = statements::add_to_publication(&config.publication, table);
            steps.push(Step::new(Object::PublicationEntry(table.clone()), [sql]));
        }
        steps.push(ownership::of_outbox(table, owner));
        if let Some(role) = &setup.role {
            let sql = [
                statements::grant_schema(&table.schema, role),
                statements::grant_table(table, role, setup.partitions.is_some()),
            ];
            steps.push(Step::new(Object::Privileges(role.clone()), sql));
        }
    }
    if let Some((table, outbox)) = config.schedule.table.as_ref().zip(found.scheduled_outbox.as_ref()) {
        steps.extend(schema_step(table));
        steps.extend(scheduled::steps(config, (table, outbox), setup));
    }
    steps.extend(constraints::steps(config, &found.tables));
    // Any other outbox can be published without notes. A poller needs them only for a replay, which creates their table.
    let is_managed = found.tables.iter().any(|table| is_managed_schema(&table.schema));
    if is_managed || found.can_have_notes && (uses_slot(config) || setup.role.is_some()) {
        steps.extend([own_schema::step(config, setup.role.as_deref()), ownership::of_own_schema(config, owner)]);
    }
    steps.extend(setup.worker_role.as_deref().map(|role| sender_privileges(config, found, role)));
    // The connector creates the slot of an initial snapshot together with that snapshot.
    if uses_slot(config) && (found.has_slot || config.source_options.snapshot == SnapshotMode::Never) {
        steps.push(slot::step(config.source()));
    }
    merge(steps)
}

pub(crate) fn schema_step(table: &TableName) -> Option<Step> {
    let schema = &table.schema;
    (schema != "public").then(|| Step::new(Object::Schema(schema.clone()), [statements::create_schema(schema)]))
}

fn table_step(table: &TableName, setup: &Setup) -> Step {
    let sql = match setup.partitions {
        None => vec![statements::create_table(table)],
        Some(interval) => vec![partitions::create_table(table), partitions::create_ahead(table, interval)],
    };
    Step::new(Object::Table(table.clone()), sql.into_iter().chain(original_xmin::statement(table)))
}

/// Lets a service send events, and schedule, move and cancel them. ORMs need `SELECT` for `INSERT … RETURNING`.
fn sender_privileges(config: &ConnectorConfig, found: &Found, role: &str) -> Step {
    let outboxes = found.tables.iter().filter(|table| config.tables.contains(table));
    let timers = config.schedule.table.iter().map(|table| (table, "SELECT, INSERT, UPDATE, DELETE"));
    let functions = outboxes.clone().filter_map(|outbox| sending::grant(outbox, role));
    let grants = outboxes.map(|table| (table, "SELECT, INSERT")).chain(timers).map(|(table, privileges)| {
        let (schema, table, role) = (identifier(&table.schema), table.quoted(), identifier(role));
        format!("GRANT USAGE ON SCHEMA {schema} TO {role};\nGRANT {privileges} ON {table} TO {role};")
    });
    Step::new(Object::Privileges(role.to_owned()), grants.chain(functions))
}

/// `auto.init`. It does nothing if that could hide rows which the slot has missed; the checks then name the problem.
pub(crate) async fn auto_init(
    control: &Control,
    config: &ConnectorConfig,
    with_slot: bool,
) -> Result<(), ControlError> {
    let catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
    if uses_slot(config) && could_hide_rows(control, config, &catalog).await? {
        return Ok(());
    }
    let mut found = Found::read(control, config, &catalog).await?;
    found.has_early_slot &= with_slot;
    match found.add_schedule(control, config, &catalog).await {
        Err(ScheduleError::Postgres(error)) => return Err(error),
        Err(error) => tracing::warn!(reason = causes::text(&error), "the table of scheduled events was not created"),
        Ok(()) => {}
    }
    let mut selected = steps(config, &Setup::default(), &found);
    selected.retain(|step| !matches!(step.object, Object::Slot(_)));
    selected.extend(with_slot.then(|| slot::step(config.source())));
    for step in selected.chunks(1) {
        // The outbox can be published without these, and the parts that need them report that they are missing.
        let is_optional = matches!(
            step[0].object,
            Object::Schedule(_) | Object::Constraints(_) | Object::OwnSchema(_) | Object::Ownership(_)
        );
        match apply_on(control, step).await {
            Err(error) if is_optional && !error.cause.is_retryable() => tracing::warn!("{error}"),
            outcome => outcome?,
        }
    }
    Ok(())
}

async fn could_hide_rows(control: &Control, config: &ConnectorConfig, catalog: &Catalog) -> Result<bool, ControlError> {
    // The first part finds rows in a table that is not published. The second finds a table that may be the missing one
    // under a new name: renaming or moving a table updates its row type.
    let query = "select exists (select from pg_replication_slots where slot_name = $1) and (
        exists (select from unnest($2::oid[]) t where pg_relation_size(t) > 0)
        or $3::boolean and exists (select from pg_class c join pg_type t on t.oid = c.reltype
            join pg_attribute created on created.attrelid = c.oid and created.attnum = -1
            where c.relkind in ('r', 'p') and c.oid <> all($4::oid[]) and not t.xmin = created.xmin
              and (select count(*) = 2 from pg_attribute where attrelid = c.oid and attname in ($5, $6))))";
    let unpublished = array(catalog.members().filter(|member| member.published.is_none()).map(|member| member.oid));
    let is_missing = (!catalog.unmatched.is_empty()).to_string();
    let own = array(catalog.members().map(|member| member.oid));
    let (route, payload) = (&config.router.route_by, &config.router.event_payload);
    let row =
        control.client().query_one(query, &[&config.slot, &unpublished, &is_missing, &own, route, payload]).await?;
    Ok(row.try_get(0)? || publication::refusal(control.client(), config, catalog).await?.is_some())
}

/// Creates the publication and adds the outbox to it, as far as `publication.autocreate.mode` allows. Returns whether a
/// table that it added had been written to.
pub(crate) async fn publish(
    control: &Control,
    config: &ConnectorConfig,
    catalog: &Catalog,
    has_slot: bool,
) -> Result<bool, ControlError> {
    let (mode, name) = (config.autocreate().unwrap_or(Autocreate::Disabled), &config.publication);
    let mut sql = Vec::new();
    match &catalog.publication {
        _ if mode == Autocreate::Disabled => return Ok(false),
        // A slot cannot decode the changes that precede its publication.
        None if has_slot => return Ok(false),
        None if let Some(shared) = publication::shared_statement(config) => sql.push(shared),
        None if mode == Autocreate::AllTables => sql.push(statements::create_publication_for_all(name)),
        None => sql.push(statements::create_publication(name)),
        Some(_) if mode == Autocreate::Filtered || config.deployment.shared_outboxes.is_some() => {}
        // Debezium does not extend another program's publication either.
        Some(other) if other.publishes_updates || other.publishes_deletes => return Ok(false),
        Some(_) => {}
    }
    let mut added = Vec::new();
    for table in &catalog.tables {
        if mode != Autocreate::NoTables && table.members.iter().all(|member| member.published.is_none()) {
            sql.push(statements::add_to_publication(name, table.name()));
            added.extend(table.members.iter().map(|member| member.oid));
        }
    }
    apply_on(control, &[Step::new(Object::Publication(name.clone()), sql)]).await?;
    let query = "select from unnest($1::oid[]) t where pg_relation_size(t) > 0 limit 1";
    Ok(control.client().query_opt(query, &[&array(added)]).await?.is_some())
}

pub(crate) async fn create_slot(control: &Control, config: &ConnectorConfig) -> Result<(), ControlError> {
    Ok(apply_on(control, &[slot::step(config.source())]).await?)
}
