//! Creates the table of scheduled events from the columns of its outbox.

use thiserror::Error;

use super::step::{Object, Step};
use super::{Setup, ownership, statements};
use crate::catalog::{Catalog, is_named};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::{do_block, identifier, literal};
use crate::postgres::{Client, ControlError, TableName};

/// The table's comment.
pub(crate) const MARKER: &str = "pillion: scheduled events, format 1";
/// The comment of `deliver_at` is this text and the name of the outbox, so no connector releases into another one.
pub(crate) const DESTINATION: &str = "pillion: released into ";
/// The columns that are not part of the event.
pub(crate) const OWN_COLUMNS: [&str; 4] = ["deliver_at", "scheduled_at", "seq", "error"];
/// An outbox column with one of those names has this prefix in the table.
pub(crate) const RENAMED_PREFIX: &str = "outbox_";
pub(crate) const DUE_INDEX: &str = "(deliver_at, seq) WHERE (error IS NULL)";
pub(crate) const FAILED_INDEX: &str = "(seq) WHERE (error IS NOT NULL)";

/// The reason why scheduled events cannot be set up or released.
#[derive(Debug, Error)]
pub enum ScheduleError {
    /// The database cannot be reached, or rejects a statement.
    #[error(transparent)]
    Postgres(#[from] ControlError),
    /// A problem with the tables or the settings, and its fix.
    #[error("{0}")]
    NotReady(String),
}

impl From<tokio_postgres::Error> for ScheduleError {
    fn from(error: tokio_postgres::Error) -> ScheduleError {
        ScheduleError::Postgres(error.into())
    }
}

/// The outbox among the connector's that `table` releases into, and whether `table` exists.
pub(crate) async fn destination(
    client: &Client,
    config: &ConnectorConfig,
    table: &TableName,
    catalog: &Catalog,
) -> Result<(TableName, bool), ScheduleError> {
    destination_among(client, config, table, &outboxes(catalog)).await
}

/// The names of the catalog's tables, followed by its entries that select none.
pub(crate) fn outboxes(catalog: &Catalog) -> Vec<TableName> {
    catalog.tables.iter().map(|outbox| outbox.name()).chain(&catalog.unmatched).cloned().collect()
}

pub(crate) async fn destination_among(
    client: &Client,
    config: &ConnectorConfig,
    table: &TableName,
    outboxes: &[TableName],
) -> Result<(TableName, bool), ScheduleError> {
    let query = "select obj_description(c.oid, 'pg_class'),
            (select col_description(c.oid, attnum) from pg_attribute where attrelid = c.oid and attname = 'deliver_at')
        from pg_class c join pg_namespace n on n.oid = c.relnamespace where n.nspname = $1 and c.relname = $2";
    let Some(row) = client.query_opt(query, &[&table.schema, &table.name]).await? else {
        return Ok((chosen_outbox(config, outboxes)?, false));
    };
    let quoted = table.quoted();
    if row.try_get::<_, Option<&str>>(0)? != Some(MARKER) {
        return Err(ScheduleError::NotReady(format!(
            "table {table} is not marked as a table of scheduled events. Name another one in schedule.table or, if it has lost its comment, run `COMMENT ON TABLE {quoted} IS '{MARKER}'`"
        )));
    }
    let recorded = row.try_get::<_, Option<&str>>(1)?.and_then(|comment| comment.strip_prefix(DESTINATION));
    let is_allowed = |outbox: &&TableName| config.schedule.outbox.as_ref().is_none_or(|set| set == *outbox);
    if let Some(outbox) = outboxes.iter().filter(is_allowed).find(|outbox| Some(&*outbox.to_string()) == recorded) {
        return Ok((outbox.clone(), true));
    }
    let own = chosen_outbox(config, outboxes)?;
    // The recorded outbox was renamed, and the settings name its successor. A view may have taken the old name.
    let query = "select from pg_class c join pg_namespace n on n.oid = c.relnamespace
        where relkind in ('r', 'p') and nspname || '.' || relname = $1";
    let is_named = config.schedule.outbox.is_some() || is_named(&config.tables, &own);
    if is_named && recorded.is_some() && client.query(query, &[&recorded]).await?.is_empty() {
        return Ok((own, true));
    }
    Err(ScheduleError::NotReady(format!(
        "table {table} holds events for {}, but this connector would release them into {own}. Give the connector its own schedule.table or, to redirect the events, run `{}`",
        recorded.unwrap_or("an unknown outbox"),
        record_destination(table, &own)
    )))
}

/// An SQL condition on the outbox's `pg_attribute` row `a`: whether the outbox assigns the column at the release. Prune,
/// audit and polling must see a new row.
pub(crate) fn is_assigned(config: &ConnectorConfig) -> String {
    format!(
        "a.attidentity <> '' OR a.attgenerated <> '' OR (a.atthasdef AND a.attname IN ({}))
        OR a.attname = '{}'
        OR EXISTS (SELECT FROM pg_attrdef WHERE adrelid = a.attrelid AND adnum = a.attnum
                   AND starts_with(pg_get_expr(adbin, adrelid), 'nextval('))",
        time_columns(config),
        super::original_xmin::COLUMN
    )
}

/// An SQL expression on the same row: the expression with which the release fills a time that has no default, or NULL.
/// With the time of scheduling, prune or retention could delete a long timer as soon as it is released.
pub(crate) fn release_value(config: &ConnectorConfig) -> String {
    format!(
        "(SELECT CASE coalesce(nullif(typbasetype, 0), oid)::regtype
            WHEN 'timestamptz'::regtype THEN 'now()' WHEN 'timestamp'::regtype THEN 'timezone(''UTC'', now())'
            WHEN 'date'::regtype THEN 'current_date' WHEN 'xid8'::regtype THEN 'pg_current_xact_id()'
            WHEN 'bigint'::regtype THEN CASE a.attname WHEN {} THEN 'extract(epoch FROM now()) * 1000' END
          END FROM pg_type WHERE oid = a.atttypid AND a.attname IN ({}))",
        literal(config.router.event_timestamp.as_deref().unwrap_or_default()),
        time_columns(config)
    )
}

/// An SQL list of the columns from which pillion reads when a row was written.
fn time_columns(config: &ConnectorConfig) -> String {
    let source = &config.source_options;
    let named = [&config.router.event_timestamp, &source.polling_column, &source.polling_transaction_column];
    named.into_iter().flatten().map(String::as_str).chain(["created_at"]).map(literal).collect::<Vec<_>>().join(", ")
}

/// A query for the sequences that the defaults of `outbox` use. An insert needs a privilege on each.
pub(crate) fn sequences(outbox: &TableName) -> String {
    format!(
        "SELECT seqrelid::regclass FROM pg_attrdef a JOIN pg_depend ON classid = a.tableoid AND objid = a.oid
      JOIN pg_sequence ON seqrelid = refobjid WHERE adrelid = {}::regclass",
        literal(&outbox.quoted())
    )
}

pub(super) fn chosen_outbox(config: &ConnectorConfig, outboxes: &[TableName]) -> Result<TableName, ScheduleError> {
    let problem = match (&config.schedule.outbox, outboxes) {
        (Some(set), _) if outboxes.iter().any(|outbox| outbox == set || outbox.is_pattern()) => return Ok(set.clone()),
        (Some(set), _) => format!("schedule.outbox.table is {set}, which table.include.list does not select. Correct one of them"),
        (None, [only]) if !only.is_pattern() => return Ok(only.clone()),
        (None, _) => "table.include.list does not name exactly one outbox. Set schedule.outbox.table to the one that receives the scheduled events".to_owned(),
    };
    Err(ScheduleError::NotReady(problem))
}

fn record_destination(table: &TableName, outbox: &TableName) -> String {
    format!("COMMENT ON COLUMN {}.deliver_at IS {}", table.quoted(), literal(&format!("{DESTINATION}{outbox}")))
}

/// The steps for the table of scheduled events and its outbox.
pub(super) fn steps(config: &ConnectorConfig, (table, outbox): (&TableName, &TableName), setup: &Setup) -> Vec<Step> {
    let mut steps = vec![Step::new(Object::Schedule(table.clone()), [create_table(config, table, outbox)])];
    if let Some(role) = &setup.role {
        let sql = [statements::grant_schema(&table.schema, role), grant(table, outbox, role)];
        steps.push(Step::new(Object::Privileges(role.clone()), sql));
    }
    steps.push(ownership::of_tables(vec![table.clone()], &[], setup.owner.as_deref()));
    steps
}

fn create_table(config: &ConnectorConfig, table: &TableName, outbox: &TableName) -> String {
    let (name, quoted) = (literal(&table.quoted()), table.quoted());
    let has = |column| {
        format!(
            "EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass({name}) AND attname = {})",
            literal(column)
        )
    };
    let (id, key) = (&config.router.event_id, &config.router.event_key);
    let body = format!(
        "DECLARE
  assigned name;
  taken name;
BEGIN
  IF to_regclass({name}) IS NULL THEN
    CREATE TABLE {quoted} (LIKE {outbox} INCLUDING DEFAULTS)
      WITH (autovacuum_vacuum_scale_factor = 0.05, vacuum_index_cleanup = on);
    -- The outbox assigns times and serial numbers when the event is released.
    FOR assigned IN SELECT attname FROM pg_attribute a
      WHERE attrelid = {outbox_name}::regclass AND NOT attisdropped AND (
        (atthasdef AND atttypid = ANY ('{{timestamptz,timestamp,date,xid8}}'::regtype[]))
        OR {is_assigned}
        OR {release_value} IS NOT NULL)
    LOOP
      EXECUTE 'ALTER TABLE ' || {name} || ' DROP COLUMN ' || quote_ident(assigned);
    END LOOP;
    FOR taken IN SELECT attname FROM pg_attribute WHERE attrelid = to_regclass({name}) AND attname IN ({own})
    LOOP
      EXECUTE 'ALTER TABLE ' || {name} || ' RENAME ' || taken || ' TO {RENAMED_PREFIX}' || taken;
    END LOOP;
    ALTER TABLE {quoted}
      ADD deliver_at   timestamptz NOT NULL CHECK (isfinite(deliver_at)),
      ADD scheduled_at timestamptz NOT NULL DEFAULT now(),
      ADD seq          bigint      GENERATED ALWAYS AS IDENTITY,  -- orders events with the same deliver_at
      ADD error        text;                                      -- the outbox's rejection; clear it to retry
    IF {has_id} THEN
      ALTER TABLE {quoted} ADD PRIMARY KEY ({id});
    ELSE
      ALTER TABLE {quoted} ADD PRIMARY KEY (seq);
    END IF;
    IF {has_key} THEN
      CREATE INDEX ON {quoted} ({key});
    END IF;
    CREATE INDEX ON {quoted} {DUE_INDEX};
    CREATE INDEX ON {quoted} {FAILED_INDEX};
    -- Pillion reads these two comments.
    COMMENT ON TABLE {quoted} IS '{MARKER}';
    {destination};
  END IF;
  {require_marker}
END",
        destination = record_destination(table, outbox),
        outbox_name = literal(&outbox.quoted()),
        outbox = outbox.quoted(),
        own = OWN_COLUMNS.map(literal).join(", "),
        is_assigned = is_assigned(config),
        release_value = release_value(config),
        require_marker = require_marker(table),
        has_id = has(id),
        has_key = has(key),
        id = identifier(id),
        key = identifier(key),
    );
    format!("-- Scheduled events. The connector moves each row into the outbox at its deliver_at.\n{}", do_block(&body))
}

/// Each block has this check, because psql continues after an error.
fn require_marker(table: &TableName) -> String {
    format!(
        "IF obj_description(to_regclass({name}), 'pg_class') IS DISTINCT FROM '{MARKER}' THEN
    RAISE 'table % is not marked as a table of scheduled events', {name}
      USING HINT = 'Choose another name with --scheduled=TABLE.';
  END IF;",
        name = literal(&table.quoted())
    )
}

fn grant(table: &TableName, outbox: &TableName, role: &str) -> String {
    let body = format!(
        "DECLARE
  used regclass;
BEGIN
  {require_marker}
  GRANT SELECT, INSERT, UPDATE, DELETE ON {} TO {grantee};
  GRANT INSERT ON {} TO {grantee};
  FOR used IN {}
  LOOP
    EXECUTE 'GRANT USAGE ON SEQUENCE ' || used || ' TO ' || quote_ident({});
  END LOOP;
END",
        table.quoted(),
        outbox.quoted(),
        sequences(outbox),
        literal(role),
        require_marker = require_marker(table),
        grantee = identifier(role)
    );
    format!(
        "-- The privileges to schedule recurring events, and to move scheduled events into the outbox.\n{}",
        do_block(&body)
    )
}
