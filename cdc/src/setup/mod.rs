//! Creates what a database needs for its outbox: tables, publication, slot and role. `pillion outbox init` and the
//! connector's `auto.init` both use it.
//!
//! [`init_sql`] is what [`apply`] runs: what is printed is what happens. Each statement may be run again, and leaves
//! alone what exists. [`statements`] has the text.

mod capture;
mod inspection;
pub mod notes;
pub(crate) mod partitions;
pub(crate) mod publication;
pub mod scheduled;
pub mod sending;
pub mod service;
mod slot;
mod statements;

use crate::catalog::{Catalog, OutboxTable, Source};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::array;
use crate::postgres::{Control, ControlError, NO_TRANSACTION_TIMEOUT, PostgresUrl, TableName};

pub use capture::apply_capture;
pub(crate) use capture::{Plan, create as create_capture, may_extend, publish as publish_table};
pub(crate) use inspection::inspect_capture;
pub use inspection::{SetupInspection, inspect};
pub use partitions::Interval;
pub(crate) use slot::{disable_two_phase, enable_failover};

#[cfg(test)]
mod tests;

/// How tables are made and for whom; the default is plain tables and no role.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Setup {
    /// A login role to make for the connector and the commands around it.
    pub role: Option<String>,
    /// Tables of partitions by time, each this long, so that old rows go by dropping a partition.
    pub partitions: Option<Interval>,
    /// For `source.mode=polling`: no publication, no slot, and no right to replicate.
    pub is_polled: bool,
}

/// Statements that make what is missing of `source`, in order, each with a comment above it. Each must be run by
/// itself, for Postgres makes no slot in a transaction that has written, and all in one session. Wherever they are broken
/// off, they may be run again from the start.
pub fn init_statements(source: &Source, setup: &Setup) -> Vec<String> {
    let mut made = statements_before_slot(source, setup, &[]);
    if !setup.is_polled {
        made.extend(statements::create_slot(source));
    }
    made
}

/// Splits setup statements into those that can share one transaction, and those that create the slot.
pub fn split_at_slot(statements: Vec<String>) -> (Vec<String>, Vec<String>) {
    let mut before = statements;
    let start = before.iter().position(|statement| statement.starts_with(statements::SLOT_HEADING));
    let slot = before.split_off(start.unwrap_or(before.len()));
    (before, slot)
}

/// `existing` are the tables that `source` is known to select.
fn statements_before_slot(source: &Source, setup: &Setup, existing: &[OutboxTable]) -> Vec<String> {
    let mut made = Vec::new();
    let (patterns, names): (Vec<&TableName>, Vec<_>) = source.tables.iter().partition(|entry| entry.is_pattern());
    made.extend(patterns.first().map(|_| statements::PATTERN_NOTE.to_owned()));
    let tables: Vec<&TableName> = existing.iter().map(OutboxTable::name).chain(names).collect();
    let mut schemas: Vec<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
    schemas.sort_unstable();
    schemas.dedup();
    made.extend(schemas.iter().filter(|schema| **schema != "public").map(|schema| statements::create_schema(schema)));
    for table in &tables {
        match setup.partitions {
            None => made.push(statements::create_table(table)),
            Some(interval) => {
                made.push(partitions::create_table(table));
                made.push(partitions::create_ahead(table, interval));
            }
        }
        made.extend(sending::create(table));
    }
    if !setup.is_polled {
        made.push(statements::create_publication(&source.publication));
        let is_published = |table: &&OutboxTable| table.members.iter().any(|member| member.published.is_some());
        let published: Vec<&TableName> = existing.iter().filter(is_published).map(OutboxTable::name).collect();
        let unpublished = tables.iter().filter(|table| !published.contains(table));
        made.extend(unpublished.map(|table| statements::add_to_publication(&source.publication, table)));
    }
    if let Some(role) = &setup.role {
        made.push(match setup.is_polled {
            true => statements::create_reader(role),
            false => statements::create_role(role, "The connector streams with the replication privilege."),
        });
        made.extend(schemas.iter().map(|schema| statements::grant_schema(schema, role)));
        made.extend(tables.iter().map(|table| statements::grant_table(table, role, setup.partitions.is_some())));
    }
    made
}

/// Makes plain tables where they are missing, and their schemas; all that polling needs.
pub(crate) async fn create_tables(control: &Control, source: &Source) -> Result<(), ControlError> {
    apply_with(control, source, &Setup { is_polled: true, ..Setup::default() }).await
}

/// The statements of [`init_statements`] as one script for `psql`, without `--single-transaction`.
pub fn init_sql(source: &Source, setup: &Setup) -> String {
    init_statements(source, setup).join("\n\n") + "\n"
}

/// The statements that make a consumer's inbox, in the consumer's database: it remembers which events were processed,
/// in the transaction that processed them, so that an event which comes again is recognised.
pub fn inbox_statements(table: &TableName) -> Vec<String> {
    let schema = (table.schema != "public").then(|| statements::create_schema(&table.schema));
    schema.into_iter().chain([statements::create_inbox(table)]).collect()
}

/// Runs [`init_statements`] in the database, for the tables that `source` selects there. From PostgreSQL 17, it also turns
/// an existing slot that is not in use into a failover slot.
///
/// # Errors
/// [`ControlError`] when the database cannot be reached or refuses a statement; those before it stay.
pub async fn apply(url: &PostgresUrl, source: &Source, setup: &Setup) -> Result<(), ControlError> {
    let control = Control::connect(url).await?;
    apply_with(&control, source, setup).await
}

/// Runs [`inbox_statements`] in the database.
///
/// # Errors
/// As [`apply`].
pub async fn apply_inbox(url: &PostgresUrl, table: &TableName) -> Result<(), ControlError> {
    run_each(&Control::connect(url).await?, inbox_statements(table)).await
}

pub(crate) async fn apply_with(control: &Control, source: &Source, setup: &Setup) -> Result<(), ControlError> {
    let catalog = Catalog::of(control.client(), &source.tables, &source.publication).await?;
    apply_to(control, source, setup, catalog, !setup.is_polled).await
}

async fn apply_to(
    control: &Control,
    source: &Source,
    setup: &Setup,
    catalog: Catalog,
    with_slot: bool,
) -> Result<(), ControlError> {
    if with_slot && catalog.tables.is_empty() {
        slot::adopt_unused(control, source).await?;
    }
    let missing = Source { tables: catalog.unmatched, ..source.clone() };
    run_each(control, statements_before_slot(&missing, setup, &catalog.tables)).await?;
    if with_slot {
        slot::create(control, source).await?;
    }
    if let Some(role) = &setup.role
        && !setup.is_polled
    {
        control.client().batch_execute(&statements::verify_role(role)).await?;
    }
    Ok(())
}

/// `auto.init`. It does nothing if that could hide rows which the slot has missed; the checks then name the problem.
pub(crate) async fn auto_init(
    control: &Control,
    config: &ConnectorConfig,
    with_slot: bool,
) -> Result<(), ControlError> {
    let catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
    // The first part finds rows in a table that is not published. The second finds a table that may be the missing one
    // under a new name: renaming or moving a table updates its row type.
    let query = "select exists (select from pg_replication_slots where slot_name = $1) and (
        exists (select from unnest($2::oid[]) t where pg_relation_size(t) > 0)
        or $3::boolean and exists (select from pg_class c join pg_type t on t.oid = c.reltype
            join pg_attribute created on created.attrelid = c.oid and created.attnum = -1
            where c.relkind in ('r', 'p') and c.oid <> all($4::oid[]) and not t.xmin = created.xmin
              and (select count(*) = 2 from pg_attribute where attrelid = c.oid and attname in ($5, $6))))";
    let unpublished = array(catalog.members().filter(|member| member.published.is_none()).map(|member| member.oid));
    let (is_missing, own) =
        ((!catalog.unmatched.is_empty()).to_string(), array(catalog.members().map(|member| member.oid)));
    let (route, payload) = (&config.router.route_by, &config.router.event_payload);
    let row =
        control.client().query_one(query, &[&config.slot, &unpublished, &is_missing, &own, route, payload]).await?;
    if row.try_get(0)? || publication::refusal(control.client(), config, &catalog).await?.is_some() {
        Ok(())
    } else {
        publication::create_if_shared(control, config).await?;
        apply_to(control, &config.source(), &Setup::default(), catalog, with_slot).await?;
        scheduled::auto_init(config).await
    }
}

/// The key of an advisory lock that is held while a database is set up: `pillion` in hexadecimal.
pub(crate) const LOCK: &str = "x'70696c6c696f6e'::bigint";

/// One after another, and no two connectors at once: `CREATE … IF NOT EXISTS` fails beside itself. The lock ends with
/// each statement's transaction, so none is left behind in a pooler's connection.
async fn run_each(control: &Control, statements: Vec<String>) -> Result<(), ControlError> {
    for statement in statements {
        control.client().batch_execute(&locked(&statement)).await?;
    }
    Ok(())
}

fn locked(statement: &str) -> String {
    format!("{NO_TRANSACTION_TIMEOUT} SELECT pg_advisory_xact_lock({LOCK});\n{statement}")
}
