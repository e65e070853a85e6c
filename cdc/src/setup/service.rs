//! Setup that leaves a step to others: the table to the service's migrations, and a snapshot's slot to the connector.

use super::scheduled::{ScheduleError, schedule_statements};
use super::{Setup, apply_to, publication, run_each, slot, statements};
use crate::catalog::Catalog;
use crate::config::{Autocreate, ConnectorConfig, SnapshotMode};
use crate::postgres::quoting::array;
use crate::postgres::{Control, ControlError};
use crate::preflight::{self, Check, CheckFailure, columns};

/// The schema whose tables pillion creates and owns. A table outside it belongs to the service's migrations.
pub const MANAGED_SCHEMA: &str = "pillion";

/// The schema that takes the place of [`MANAGED_SCHEMA`] for a service that shares its database with others.
pub fn service_schema(service: &str) -> String {
    format!("{MANAGED_SCHEMA}_{service}")
}

/// Whether [`service_schema`] can return this name. Such a name needs no quotes in SQL.
pub fn is_service_schema(schema: &str) -> bool {
    let is_plain = schema.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    is_plain && schema.starts_with(&service_schema(""))
}

/// Whether pillion creates and owns the schema's tables.
pub fn is_managed_schema(schema: &str) -> bool {
    schema == MANAGED_SCHEMA || is_service_schema(schema)
}

/// The statements that create the tables and functions with which a service sends events, and nothing that publishes them.
///
/// # Errors
/// When the settings do not identify one outbox.
pub fn sending_statements(config: &ConnectorConfig) -> Result<Vec<String>, ScheduleError> {
    let mut sql = super::init_statements(&config.source(), &Setup { is_polled: true, ..Setup::default() });
    let timers = schedule_statements(config, None)?;
    sql.extend(Vec::from_iter(timers.into_iter().filter(|statement| !sql.contains(statement))));
    Ok(sql)
}

/// The state of a database after [`apply_outbox`].
#[derive(Debug)]
pub struct Readiness {
    /// The reasons why a start would fail.
    pub failures: Vec<CheckFailure>,
    /// Whether the slot was not set up for this connector, so that a start depends on the progress in the cluster.
    pub needs_progress: bool,
}

/// The statements of [`apply_outbox`].
pub fn outbox_statements(config: &ConnectorConfig, setup: &Setup) -> Vec<String> {
    let mut sql = match config.source_options.snapshot {
        SnapshotMode::Never => super::init_statements(&config.source(), setup),
        SnapshotMode::Initial => super::statements_before_slot(&config.source(), setup, &[]),
    };
    let usual = statements::create_publication(&config.publication);
    if let Some(statement) = sql.iter_mut().find(|statement| **statement == usual) {
        if let Some(shared) = publication::shared_statement(config) {
            *statement = shared;
        } else if config.debezium.is_some() {
            *statement = statements::create_publication_before_slot(&config.source());
        }
    }
    sql
}

/// As [`apply`](super::apply), but without the slot if the connector creates that together with its snapshot.
///
/// # Errors
/// As `apply`.
pub async fn apply_outbox(config: &ConnectorConfig, setup: &Setup) -> Result<(), ControlError> {
    let control = Control::connect(&config.postgres).await?;
    let catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
    let with_slot = config.source_options.snapshot == SnapshotMode::Never
        || preflight::slot_state(&control, &config.slot).await?.is_some();
    if !setup.is_polled {
        publication::create_if_shared(&control, config).await?;
    }
    apply_to(&control, &config.source(), setup, catalog, with_slot && !setup.is_polled).await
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
    failures.extend(columns::at_start(control.client(), &catalog, config).await?);
    let needs_progress = preflight::slot_state(&control, &config.slot).await?.is_some()
        && (takes_snapshot || preflight::slot_made_at(&control, &config.source()).await?.is_none());
    Ok(Readiness { failures, needs_progress })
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
    run_each(control, sql).await?;
    let query = "select from unnest($1::oid[]) t where pg_relation_size(t) > 0 limit 1";
    Ok(control.client().query_opt(query, &[&array(added)]).await?.is_some())
}

pub(crate) async fn create_slot(control: &Control, config: &ConnectorConfig) -> Result<(), ControlError> {
    slot::create(control, &config.source()).await
}

/// The statement that creates the connector's publication without naming any table, unless it exists.
pub(crate) fn empty_publication(config: &ConnectorConfig) -> String {
    if let Some(shared) = publication::shared_statement(config) {
        return shared;
    }
    match config.capture.is_enabled() {
        true => statements::create_capture_publication(&config.publication),
        false => statements::create_publication(&config.publication),
    }
}
