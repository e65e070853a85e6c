//! Sets a database up for a table connector: publication, slot and role. It never creates or alters a table, and changes
//! an existing publication only by adding tables.

use super::{Setup, run_each, slot, statements};
use crate::catalog::{OutboxTable, Source, TableSet};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::identifier;
use crate::postgres::{Control, ControlError};
use crate::preflight::captured;

/// The statements that create what is missing, up to the slot's. The tables must have passed the checks.
pub(super) fn statements_before_slot(config: &ConnectorConfig, tables: &TableSet, role: Option<&str>) -> Vec<String> {
    let (catalog, mut sql) = (&tables.catalog, Vec::new());
    if catalog.publication.is_none() {
        sql.push(statements::create_capture_publication(&config.publication));
    }
    let unpublished = catalog.tables.iter().filter(|table| !table.is_published());
    sql.extend(unpublished.map(|table| statements::add_only(&config.publication, table.name())));
    if let Some(role) = role {
        sql.push(statements::create_role(role, "The connector replicates, and reads the tables for snapshots."));
        let mut schemas: Vec<&str> = catalog.tables.iter().map(|table| table.name().schema.as_str()).collect();
        schemas.dedup();
        sql.extend(schemas.iter().map(|schema| statements::grant_schema(schema, role)));
        let grant = |table: &OutboxTable| format!("GRANT SELECT ON {} TO {};", table.name().quoted(), identifier(role));
        sql.extend(catalog.tables.iter().map(grant));
    }
    sql
}

/// Whether `auto.init` may add tables to the publication: it is missing, or has the options that setup gives it. Any
/// other publication was created by another program, which may still read it.
pub(crate) fn may_extend(tables: &TableSet) -> bool {
    tables.catalog.publication.as_ref().is_none_or(|publication| {
        let sends_rows =
            publication.publishes_inserts && publication.publishes_updates && publication.publishes_deletes;
        sends_rows && publication.publishes_truncates && publication.is_via_root
    })
}

/// The source for the slot's statements, which record its creation in the comment of our own publication only.
pub(super) fn slot_source(config: &ConnectorConfig, tables: &TableSet) -> Source {
    let publication = if may_extend(tables) { config.publication.clone() } else { String::new() };
    Source { publication, ..config.source() }
}

/// Creates what is missing for `tables`, which must have passed the checks.
pub(crate) async fn create(
    control: &Control,
    config: &ConnectorConfig,
    tables: &TableSet,
    role: Option<&str>,
) -> Result<(), ControlError> {
    run_each(control, statements_before_slot(config, tables, role)).await?;
    slot::create(control, &slot_source(config, tables)).await?;
    match role {
        Some(role) => Ok(control.client().batch_execute(&statements::verify_role(role)).await?),
        None => Ok(()),
    }
}

/// Adds one table to the publication of a running connector. It waits only briefly for a lock.
pub(crate) async fn publish(control: &Control, publication: &str, table: &OutboxTable) -> Result<(), ControlError> {
    let statement = statements::add_only(publication, table.name());
    Ok(control
        .client()
        .batch_execute(&format!("SET LOCAL lock_timeout = '200ms'; {}", super::locked(&statement)))
        .await?)
}

/// Sets the database up for a connector with `capture=tables`, by running
/// [`SetupInspection::statements`](super::SetupInspection::statements).
///
/// Returns the reasons why the tables cannot be captured, each with its fix. If there are any, nothing was changed.
///
/// # Errors
/// [`ControlError`] when the database cannot be reached or rejects a statement; the earlier ones stay in effect.
pub async fn apply_capture(config: &ConnectorConfig, setup: &Setup) -> Result<Vec<String>, ControlError> {
    let control = Control::connect(&config.postgres).await?;
    let tables = captured::load(control.client(), config).await?;
    let refusals = refusals(&control, config, &tables).await?;
    if refusals.is_empty() {
        create(&control, config, &tables, setup.role.as_deref()).await?;
    }
    Ok(refusals)
}

/// The problems that setup does not fix.
pub(super) async fn refusals(
    control: &Control,
    config: &ConnectorConfig,
    tables: &TableSet,
) -> Result<Vec<String>, ControlError> {
    let mut problems = captured::check(control.client(), config, tables).await?;
    problems.extend(captured::slot(control.client(), &config.slot).await?.map(|(_, problem)| problem));
    problems.retain(|problem| problem.scope != captured::Scope::UnusedEntry);
    Ok(problems.into_iter().filter(|problem| !problem.is_fixed_by_setup()).map(|problem| problem.message).collect())
}
