//! The transaction that moves due events into the outbox.
//!
//! It is one round trip, so it works through a pooler, and a frozen connector holds no row lock.

use std::time::Duration;

use super::plan::Plan;
use crate::config::{ConnectorConfig, SourceMode};
use crate::postgres::profile::TIMERS;
use crate::postgres::quoting::{array, do_block, identifier, literal};
use crate::postgres::{Client, ControlError, ask};

/// Each attempt is a subtransaction, and more than 64 of them slow down every snapshot on the server.
const ATTEMPTS_MAX: u32 = 48;
/// The SQLSTATE classes that are never the fault of a row: a read-only server, its resources, or a shutdown.
const GENERAL_ERRORS: &str = "^(25|53|57|58)";
/// The classes that can end without a change of the row, such as locks, privileges and a trigger's missing table.
const TEMPORARY_ERRORS: &str = "^(08|0A|3F|40|42|55|XX)";
/// The start of the `error` of a deferred row, which is retried automatically.
pub(super) const DEFERRED: &str = "will be retried: ";

/// The rows that a release takes.
#[derive(Clone, Copy)]
pub(super) enum Rows {
    Waiting,
    /// The deferred rows with a higher `seq`.
    DeferredAfter(i64),
}

#[derive(Default)]
pub(super) struct Released {
    pub(super) events: u64,
    /// Whether more events may be due already.
    pub(super) has_more: bool,
    /// The time until the next event that was not due yet. Overdue rows that are locked do not count.
    pub(super) next_in: Option<Duration>,
    /// The `seq` of the last row that failed.
    pub(super) last_failed: Option<i64>,
    /// Whether no transaction was writing at the start. A commit reaches the WAL before its rows are visible.
    pub(super) is_settled: bool,
}

/// Releases up to `limit` events. Fails, and releases none, if the plan is outdated.
pub(super) async fn run(
    client: &Client,
    config: &ConnectorConfig,
    plan: &Plan,
    rows: Rows,
    limit: u32,
) -> Result<Released, ControlError> {
    let statements = format!(
        "{TIMERS} SET CONSTRAINTS ALL IMMEDIATE; SELECT age(pg_snapshot_xmin(pg_current_snapshot())::xid) = 0; {}
        SELECT current_setting('pillion.released'), current_setting('pillion.has_more'),
          (SELECT extract(epoch FROM greatest(deliver_at - clock_timestamp(), '0')) FROM {}
           WHERE error IS NULL AND deliver_at > now() AND deliver_at < now() + '1 hour' ORDER BY deliver_at LIMIT 1),
          current_setting('pillion.last_failed')",
        do_block(&block(config, plan, rows, limit)),
        plan.table.quoted()
    );
    let rows = ask(client, &statements).await?;
    let value = |index: usize| rows.get(1)?.get(index);
    Ok(Released {
        is_settled: rows.first().and_then(|row| row.get(0)) == Some("t"),
        events: value(0).and_then(|text| text.parse().ok()).unwrap_or(0),
        has_more: value(1) == Some("true"),
        next_in: value(2).and_then(|text| Duration::try_from_secs_f64(text.parse().ok()?).ok()),
        last_failed: value(3).and_then(|text| text.parse().ok()),
    })
}

/// The result that a release would have if no event is due, or `None` if one is. It costs a fraction of a release, because
/// it checks no catalog.
pub(super) async fn probe(client: &Client, plan: &Plan) -> Result<Option<Released>, ControlError> {
    let statements = format!(
        "{TIMERS} SELECT age(pg_snapshot_xmin(pg_current_snapshot())::xid) = 0,
          (SELECT extract(epoch FROM greatest(deliver_at, now()) - now()) FROM {}
           WHERE error IS NULL AND deliver_at < now() + '1 hour' ORDER BY deliver_at LIMIT 1)",
        plan.table.quoted()
    );
    let rows = ask(client, &statements).await?;
    let value = |index: usize| rows.first()?.get(index);
    let next_in = value(1).map(|text| {
        text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()).unwrap_or_default()
    });
    let released = Released { is_settled: value(0) == Some("t"), next_in, ..Released::default() };
    Ok((next_in != Some(Duration::ZERO)).then_some(released))
}

/// Has PostgreSQL check the types of the columns. Changes nothing.
pub(super) async fn explain(client: &Client, plan: &Plan) -> Result<(), ControlError> {
    Ok(client.batch_execute(&format!("{TIMERS} EXPLAIN {}", move_rows(plan, "'{}'"))).await?)
}

/// Returns the deferred rows to their place in the order, because a new partition or column may have fixed them all.
pub(super) async fn requeue_deferred(client: &Client, plan: &Plan) -> Result<(), ControlError> {
    let table = plan.table.quoted();
    let statements = format!(
        "{TIMERS} UPDATE {table} SET error = NULL WHERE ctid = ANY (ARRAY(SELECT ctid FROM {table}
         WHERE error IS NOT NULL AND starts_with(error, '{DEFERRED}') LIMIT 100000 FOR UPDATE SKIP LOCKED))"
    );
    Ok(client.batch_execute(&statements).await?)
}

/// Moves the locked rows at `positions`. Returns the numbers of rows that were inserted, and that pass the row filter.
fn move_rows(plan: &Plan, positions: &str) -> String {
    let columns = plan.columns.iter().map(|column| identifier(column)).collect::<Vec<_>>().join(", ");
    let values = plan.values.join(", ");
    format!(
        "WITH due AS (DELETE FROM {} WHERE ctid = ANY ({positions}) RETURNING *),
        moved (passes) AS (INSERT INTO {} ({columns}) SELECT {values} FROM due ORDER BY deliver_at, seq RETURNING {})
      SELECT count(*), count(*) FILTER (WHERE passes) FROM moved",
        plan.table.quoted(),
        plan.outbox.name().quoted(),
        plan.outbox.row_filter()
    )
}

/// A rejected batch is halved until the row is found. Before that, EXPLAIN raises any error of the tables themselves.
/// Rows are locked in the subtransaction that deletes them, because a lock of its parent would cost a multixact. The
/// catalogs are checked last, with a snapshot from after the inserts.
///
/// The advisory lock keeps two connectors in order, and keeps retries from piling up behind a commit that hangs.
fn block(config: &ConnectorConfig, plan: &Plan, rows: Rows, limit: u32) -> String {
    let (table, name) = (plan.table.quoted(), literal(&plan.table.to_string()));
    format!(
        "#variable_conflict use_column
<<pillion>> DECLARE
  size int := {limit}; released int := 0; has_more boolean; batch tid[]; inserted int; published int; last_failed bigint;
  of_column text; of_constraint text; of_table text; message text; usual_timeout text := current_setting('lock_timeout');
BEGIN
  IF NOT pg_try_advisory_xact_lock(hashtextextended('pillion schedule ' || {name}, 0)) THEN
    RAISE 'another release has not ended yet' USING HINT = 'If this persists, look for it in pg_stat_activity';
  END IF;
  {require_slot}
  FOR attempt IN 1..{ATTEMPTS_MAX} LOOP
    BEGIN
      batch := NULL;
      batch := ARRAY(SELECT ctid FROM {table} WHERE deliver_at <= now() AND {selection}
                     LIMIT pillion.size FOR UPDATE SKIP LOCKED);
      has_more := cardinality(batch) = size;
      EXIT WHEN cardinality(batch) = 0;
      PERFORM set_config('lock_timeout', CASE WHEN attempt = 1 THEN usual_timeout ELSE '2ms' END, true);
      {move_rows} INTO inserted, published;
      PERFORM set_config('lock_timeout', usual_timeout, true);
      IF inserted <> cardinality(batch) THEN
        RAISE 'a trigger discarded the row';
      ELSIF published <> inserted THEN
        RAISE 'the row filter of the publication excludes the row';
      END IF;
      released := released + inserted;
      EXIT WHEN attempt = 1 OR NOT has_more;
    EXCEPTION WHEN OTHERS OR assert_failure THEN
      has_more := true;
      IF batch IS NULL OR SQLSTATE ~ '{GENERAL_ERRORS}' THEN
        RAISE;
      ELSIF attempt = 1 THEN
        {lock_outbox}
        EXECUTE 'EXPLAIN ' || {move_no_rows};
      ELSIF cardinality(batch) > 1 THEN
        size := (cardinality(batch) + 1) / 2;
      ELSE
        {record_error}
      END IF;
    END;
  END LOOP;
  {lock_publication}
  IF ({is_current}) IS NOT TRUE THEN
    RAISE 'the outbox or its publication changed during the release';
  END IF;
  PERFORM set_config('pillion.released', released::text, true), set_config('pillion.has_more', has_more::text, true),
    set_config('pillion.last_failed', concat(last_failed), true);
END",
        require_slot = require_slot(config),
        selection = match rows {
            Rows::Waiting => "error IS NULL ORDER BY deliver_at, seq".to_owned(),
            Rows::DeferredAfter(seq) => format!(
                "error IS NOT NULL AND starts_with(error, '{DEFERRED}')
                 AND seq > coalesce(pillion.last_failed, {seq}) ORDER BY seq"
            ),
        },
        lock_outbox = lock_outbox(plan),
        move_rows = move_rows(plan, "pillion.batch"),
        move_no_rows = literal(&move_rows(plan, "'{}'")),
        record_error = record_error(plan),
        lock_publication = lock_publication(config, plan),
        is_current = plan.is_current,
    )
}

/// A locked partition is not a row's fault, so all events wait for it and keep their order. EXPLAIN locks no partition.
fn lock_outbox(plan: &Plan) -> String {
    let outbox = plan.outbox.name().quoted();
    format!(
        "IF SQLSTATE = '55P03' AND has_table_privilege({}, 'INSERT') THEN LOCK {outbox} IN ROW EXCLUSIVE MODE; END IF;",
        literal(&outbox)
    )
}

/// Stores the current exception in the batch's only row. Its lock is gone, so a cancellation may have taken it.
fn record_error(plan: &Plan) -> String {
    let (table, name) = (plan.table.quoted(), literal(&plan.table.to_string()));
    format!(
        "GET STACKED DIAGNOSTICS of_column = COLUMN_NAME, of_constraint = CONSTRAINT_NAME, of_table = TABLE_NAME;
        message := left(SQLERRM, 400);
        message := CASE
          WHEN SQLSTATE = '55P03' THEN '{DEFERRED}its insert waits for a lock. Look for an open transaction in pg_stat_activity'
          WHEN SQLSTATE ~ '{TEMPORARY_ERRORS}' THEN '{DEFERRED}' || message
          WHEN SQLSTATE = '23514' AND of_constraint = '' AND of_table <> '' THEN '{DEFERRED}' || message || '. Create the partition'
          WHEN SQLSTATE = '23502' AND of_table = ANY (SELECT relname FROM pg_class WHERE oid = ANY ('{members}'))
            AND of_column NOT IN (''{columns}) THEN '{DEFERRED}' || message || '. Give the column a default, or add it to ' || {name}
          ELSE message END;
        UPDATE {table} SET error = pillion.message WHERE ctid = ANY (ARRAY(SELECT ctid FROM {table}
          WHERE ctid = ANY (pillion.batch) AND error IS DISTINCT FROM pillion.message FOR UPDATE SKIP LOCKED));
        last_failed := coalesce((SELECT seq FROM {table} WHERE ctid = ANY (pillion.batch)), last_failed);",
        members = array(plan.outbox.leaves().map(|member| member.oid)),
        columns = plan.columns.iter().map(|column| format!(", {}", literal(column))).collect::<String>(),
    )
}

/// Keeps the outbox in the publication until the commit. `pg_get_object_address` takes a shared lock on the object, and
/// needs no privilege. PostgreSQL 14 removes a table without locking the publication, so its entries are locked too.
fn lock_publication(config: &ConnectorConfig, plan: &Plan) -> String {
    if config.source_options.mode == SourceMode::Polling {
        return String::new();
    }
    format!(
        "IF released > 0 THEN
    PERFORM pg_get_object_address('publication', ARRAY[{publication}], '{{}}');
    IF current_setting('server_version_num')::int < 150000 THEN
      PERFORM pg_get_object_address(type, object_names, object_args)
      FROM pg_publication_rel r, pg_identify_object_as_address(r.tableoid, r.oid, 0)
      WHERE prrelid = ANY ('{related}') AND object_args[1] = {publication} AND has_schema_privilege(object_names[1], 'USAGE');
    END IF;
  END IF;",
        publication = literal(&config.publication),
        related = array(plan.outbox.related()),
    )
}

/// After a failover, this connection can reach a server without the slot before the connector notices.
fn require_slot(config: &ConnectorConfig) -> String {
    if config.source_options.mode == SourceMode::Polling {
        return String::new();
    }
    format!(
        "IF NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {slot} AND active) THEN
    RAISE 'replication slot % is not being streamed on this server', {slot} USING HINT = 'If this persists, run `pillion doctor`';
  END IF;",
        slot = literal(&config.slot)
    )
}
