//! The constraints with which pillion's own tables refuse an event that could not be published.
//!
//! A constraint's name states its limit, because that is all that PostgreSQL shows the sender. The name also identifies the
//! constraint's definition, so another limit replaces it. Existing rows are not checked.

use super::schemas::is_managed_schema;
use super::step::{Object, Step, run_once};
use crate::config::{ConnectorConfig, OnError};
use crate::postgres::profile::ALTER_TABLE;
use crate::postgres::quoting::{do_block, identifier, literal};
use crate::postgres::{Control, ControlError, TableName};
use crate::router::RouterOptions;
use crate::router::context::column_names;

const NAME_PREFIX: &str = "pillion: ";

struct Constraint {
    name: String,
    /// The column that a table must have.
    column: String,
    /// An SQL expression for the text of the condition.
    condition: String,
}

/// The steps for those of `outboxes` that are pillion's own, and for the table of scheduled events.
pub(super) fn steps(config: &ConnectorConfig, outboxes: &[TableName]) -> Vec<Step> {
    let step = |table: &TableName| Step::new(Object::Constraints(table.clone()), [statement(config, table)]);
    own_tables(config, outboxes).map(step).collect()
}

/// Brings a table's constraints in line with the settings.
pub(super) async fn update(control: &Control, config: &ConnectorConfig, table: &TableName) -> Result<(), ControlError> {
    let query =
        "SELECT ARRAY(SELECT conname::text FROM pg_constraint WHERE conrelid = c.oid AND starts_with(conname, $3))
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = $1 AND relname = $2";
    let Some(row) = control.client().query_opt(query, &[&table.schema, &table.name, &NAME_PREFIX]).await? else {
        return Ok(());
    };
    let (installed, wanted): (Vec<String>, _) = (row.try_get(0)?, wanted(config, table));
    if installed.len() == wanted.len() && wanted.iter().all(|constraint| installed.contains(&constraint.name)) {
        return Ok(());
    }
    run_once(control, &ALTER_TABLE, &statement(config, table)).await
}

pub(super) fn own_tables<'a>(
    config: &'a ConnectorConfig,
    outboxes: &'a [TableName],
) -> impl Iterator<Item = &'a TableName> {
    let outboxes = outboxes.iter().filter(|table| is_managed_schema(&table.schema) && !table.is_pattern());
    outboxes.chain(&config.schedule.table)
}

/// A file that asks for such events to be skipped or to become dead letters gets no constraint.
fn wanted(config: &ConnectorConfig, table: &TableName) -> Vec<Constraint> {
    if matches!(config.on_error, OnError::Skip | OnError::DeadLetter) {
        return Vec::new();
    }
    [Some(size_constraint(config, table)), topic_constraint(&config.router)].into_iter().flatten().collect()
}

fn size_constraint(config: &ConnectorConfig, table: &TableName) -> Constraint {
    let (router, limit) = (&config.router, config.event_bytes_max);
    let parts = [&router.event_payload, &router.event_key, &router.event_type].map(String::as_str);
    let columns = Vec::from_iter(parts.into_iter().chain(column_names(&router.span_context)).map(literal)).join(", ");
    Constraint {
        name: format!("{NAME_PREFIX}an event has up to {limit} bytes (max.event.bytes)"),
        column: router.event_payload.clone(),
        condition: format!(
            "(SELECT string_agg(format('coalesce(octet_length(%I::%s), 0)', attname,
           CASE atttypid WHEN 'bytea'::regtype THEN 'bytea' ELSE 'text' END), ' + ' ORDER BY attnum) || ' <= {limit}'
         FROM pg_attribute WHERE attrelid = to_regclass({}) AND attname IN ({columns}))",
            literal(&table.quoted())
        ),
    }
}

fn topic_constraint(router: &RouterOptions) -> Option<Constraint> {
    let (length, column) = (router.route_value_length_max()?, identifier(&router.route_by));
    Some(Constraint {
        name: format!("{NAME_PREFIX}a topic takes up to {length} of a-z A-Z 0-9 . _ -"),
        column: router.route_by.clone(),
        condition: literal(&format!("length({column}::text) <= {length} AND {column}::text !~ '[^a-zA-Z0-9._-]'")),
    })
}

fn statement(config: &ConnectorConfig, table: &TableName) -> String {
    let (name, quoted, wanted) = (literal(&table.quoted()), table.quoted(), wanted(config, table));
    // The release records its error in a row that was scheduled before the constraint, so such a row must stay writable.
    let exemption = if config.schedule.table.as_ref() == Some(table) {
        format!("concat((SELECT format('scheduled_at < %L OR ', clock_timestamp()) FROM {quoted} LIMIT 1)) || ")
    } else {
        String::new()
    };
    let add = |constraint: &Constraint| {
        format!(
            "
  IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass({name}) AND attname = {column})
    AND NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = to_regclass({name}) AND conname = {constraint})
  THEN
    LOCK TABLE {quoted};
    EXECUTE format('ALTER TABLE %s ADD CONSTRAINT %I CHECK (%s) NOT VALID', {name}, {constraint},
      {exemption}{condition});
  END IF;",
            column = literal(&constraint.column),
            constraint = literal(&constraint.name),
            condition = constraint.condition,
        )
    };
    let body = format!(
        "DECLARE
  outdated name;
BEGIN
  FOR outdated IN SELECT conname FROM pg_constraint
    WHERE conrelid = to_regclass({name}) AND starts_with(conname, '{NAME_PREFIX}')
      AND conname <> ALL (ARRAY[{names}]::name[])
  LOOP
    EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', {name}, outdated);
  END LOOP;{additions}
END",
        names = Vec::from_iter(wanted.iter().map(|constraint| literal(&constraint.name))).join(", "),
        additions = String::from_iter(wanted.iter().map(add)),
    );
    format!(
        "-- The limits on events. The sender's transaction fails if an event could not be published.\n{}",
        do_block(&body)
    )
}
