//! The transaction that moves due events into the outbox.
//!
//! It is one round trip, so it works through a pooler, and a frozen connector holds no row lock.

use std::time::Duration;

use super::SETTINGS;
use super::plan::Plan;
use crate::config::{ConnectorConfig, SourceMode};
use crate::postgres::quoting::{array, do_block, identifier, literal};
use crate::postgres::{Client, ControlError, ask};

/// Each attempt is a subtransaction, and more than 64 of them slow down every snapshot on the server.
const ATTEMPTS_MAX: u32 = 48;
/// The SQLSTATE classes that are not the fault of a row, such as locks, privileges and resources.
const GENERAL_ERRORS: &str = "^(08|0A|25|3F|40|42|53|55|57|58|XX)";
/// The start of the `error` of a row that is retried when the outbox changes.
const NO_PARTITION: &str = "waiting for a partition: ";

pub(super) struct Released {
    pub(super) events: u64,
    /// Whether more events may be due already.
    pub(super) has_more: bool,
    /// The time until the next event that was not due yet. Overdue rows that are locked do not count.
    pub(super) next_in: Option<Duration>,
}

/// Releases up to `limit` events. Fails, and releases none, if the plan is outdated.
pub(super) async fn run(
    client: &Client,
    config: &ConnectorConfig,
    plan: &Plan,
    limit: u32,
) -> Result<Released, ControlError> {
    let statements = format!(
        "{SETTINGS} SET CONSTRAINTS ALL IMMEDIATE; {}
        SELECT current_setting('pillion.released'), current_setting('pillion.has_more'),
          (SELECT extract(epoch FROM greatest(deliver_at - clock_timestamp(), '0')) FROM {}
           WHERE error IS NULL AND deliver_at > now() AND deliver_at < now() + '1 hour' ORDER BY deliver_at LIMIT 1)",
        do_block(&block(config, plan, limit)),
        plan.table.quoted()
    );
    let rows = ask(client, &statements).await?;
    let value = |index: usize| rows.first()?.get(index);
    Ok(Released {
        events: value(0).and_then(|text| text.parse().ok()).unwrap_or(0),
        has_more: value(1) == Some("true"),
        next_in: value(2).and_then(|text| Duration::try_from_secs_f64(text.parse().ok()?).ok()),
    })
}

/// Has PostgreSQL check the types of the columns. Changes nothing.
pub(super) async fn explain(client: &Client, plan: &Plan) -> Result<(), ControlError> {
    Ok(client.batch_execute(&format!("{SETTINGS} EXPLAIN {}", move_rows(plan, "'{}'"))).await?)
}

/// Clears the errors that a new partition may have fixed.
pub(super) async fn retry_unpartitioned(client: &Client, plan: &Plan) -> Result<(), ControlError> {
    let table = plan.table.quoted();
    let statements = format!(
        "{SETTINGS} UPDATE {table} SET error = NULL WHERE ctid = ANY (ARRAY(SELECT ctid FROM {table}
         WHERE error IS NOT NULL AND starts_with(error, '{NO_PARTITION}') LIMIT 100000 FOR UPDATE SKIP LOCKED))"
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

/// A rejected batch is halved until the row is found. Rows are locked in the subtransaction that deletes them, because
/// a lock of its parent would cost a multixact. The catalogs are checked last, with a snapshot from after the inserts.
///
/// The advisory lock keeps two connectors in order, and keeps retries from piling up behind a commit that hangs.
fn block(config: &ConnectorConfig, plan: &Plan, limit: u32) -> String {
    let (table, name) = (plan.table.quoted(), literal(&plan.table.to_string()));
    format!(
        "#variable_conflict use_column
<<pillion>> DECLARE
  size int := {limit}; released int := 0; has_more boolean; batch tid[]; inserted int; published int;
  of_column text; of_constraint text; of_table text; lacks_partition boolean;
BEGIN
  IF NOT pg_try_advisory_xact_lock(hashtextextended('pillion schedule ' || {name}, 0)) THEN
    RAISE 'another release has not ended yet' USING HINT = 'If this persists, look for it in pg_stat_activity';
  END IF;
  {require_slot}
  FOR attempt IN 1..{ATTEMPTS_MAX} LOOP
    BEGIN
      batch := ARRAY(SELECT ctid FROM {table} WHERE error IS NULL AND deliver_at <= now()
                     ORDER BY deliver_at, seq LIMIT pillion.size FOR UPDATE SKIP LOCKED);
      has_more := cardinality(batch) = size;
      EXIT WHEN cardinality(batch) = 0;
      {move_rows} INTO inserted, published;
      IF inserted <> cardinality(batch) THEN
        RAISE 'a trigger discarded the row';
      ELSIF published <> inserted THEN
        RAISE 'the row filter of the publication excludes the row';
      END IF;
      released := released + inserted;
      EXIT WHEN attempt = 1 OR NOT has_more;
    EXCEPTION WHEN OTHERS OR assert_failure THEN
      GET STACKED DIAGNOSTICS of_column = COLUMN_NAME, of_constraint = CONSTRAINT_NAME, of_table = TABLE_NAME;
      lacks_partition := SQLSTATE = '23514' AND of_constraint = '' AND of_table <> '';
      has_more := true;
      IF SQLSTATE ~ '{GENERAL_ERRORS}' THEN
        RAISE;
      ELSIF lacks_partition AND NOT {selects_partition} THEN
        RAISE '%', SQLERRM USING HINT = 'Create the partition';
      ELSIF SQLSTATE = '23502' AND of_table = ANY (SELECT relname FROM pg_class WHERE oid = ANY ('{members}'))
            AND of_column NOT IN (''{columns}) THEN
        RAISE '%', SQLERRM USING HINT = 'Give the column a default, or add it to ' || {name};
      ELSIF cardinality(batch) > 1 THEN
        size := (cardinality(batch) + 1) / 2;
      ELSE
        UPDATE {table} SET error = concat(CASE WHEN lacks_partition THEN '{NO_PARTITION}' END, left(SQLERRM, 500))
        WHERE ctid = ANY (pillion.batch);
      END IF;
    END;
  END LOOP;
  IF ({is_current}) IS NOT TRUE THEN
    RAISE 'the outbox or its publication changed during the release';
  END IF;
  PERFORM set_config('pillion.released', released::text, true), set_config('pillion.has_more', has_more::text, true);
END",
        require_slot = require_slot(config),
        move_rows = move_rows(plan, "pillion.batch"),
        selects_partition = plan.selects_partition,
        members = array(plan.outbox.leaves().map(|member| member.oid)),
        columns = plan.columns.iter().map(|column| format!(", {}", literal(column))).collect::<String>(),
        is_current = plan.is_current,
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
