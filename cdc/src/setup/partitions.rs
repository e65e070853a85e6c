//! An outbox of partitions by time: made here, and the coming ones made ahead.
//!
//! What it costs: a partitioned table's primary key must contain the column it is partitioned by, so it is
//! `(id, created_at)` and the database no longer refuses an id that comes twice at different times. Ids are random,
//! and consumers drop repeated events by them anyway.
//!
//! Rows for which there is no partition go to the default one, for an insert that fails would take the service's own
//! transaction along.

use crate::postgres::TableName;
use crate::postgres::quoting::{IDENTIFIER_LENGTH_MAX, do_block, literal};

/// How much time one partition holds. Bounds are in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interval {
    /// A day; seven are made ahead.
    Day,
    /// A week, from Monday; four are made ahead.
    Week,
    /// A month; three are made ahead.
    Month,
}

impl Interval {
    /// As `date_trunc` and `interval` name it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Interval::Day => "day",
            Interval::Week => "week",
            Interval::Month => "month",
        }
    }

    /// How many are made ahead.
    pub(crate) fn ahead(self) -> u8 {
        match self {
            Interval::Day => 7,
            Interval::Week => 4,
            Interval::Month => 3,
        }
    }

    /// The interval of a partition that holds so many days; None for one that is none of ours.
    pub(crate) fn of_days(days: i32) -> Option<Interval> {
        match days {
            1 => Some(Interval::Day),
            7 => Some(Interval::Week),
            28..=31 => Some(Interval::Month),
            _ => None,
        }
    }
}

/// The partition for what fits no other.
pub(crate) fn default_partition(table: &TableName) -> TableName {
    partition(table, "default")
}

/// `outbox_SUFFIX`, cut where Postgres would cut it.
fn partition(table: &TableName, suffix: &str) -> TableName {
    let mut end = table.name.len().min(IDENTIFIER_LENGTH_MAX - suffix.len() - 1);
    while !table.name.is_char_boundary(end) {
        end -= 1;
    }
    TableName { schema: table.schema.clone(), name: format!("{}_{suffix}", &table.name[..end]) }
}

/// The partitioned table and its default partition.
pub(super) fn create_table(table: &TableName) -> String {
    let body = format!(
        "BEGIN
  IF to_regclass({name}) IS NULL THEN
    CREATE TABLE {table} (
      id                 uuid         NOT NULL DEFAULT gen_random_uuid(),
      aggregatetype      varchar(255) NOT NULL,  -- selects the topic: outbox.event.<aggregatetype>
      aggregateid        varchar(255) NOT NULL,  -- the record key: events with the same key stay in order
      type               varchar(255) NOT NULL,  -- sent as the header `type`
      payload            jsonb,                  -- the record value; NULL is a tombstone
      tracingspancontext text,                   -- `traceparent` and `tracestate`, to continue the trace in consumers
      created_at         timestamptz  NOT NULL DEFAULT clock_timestamp(),
      seq                bigint       GENERATED ALWAYS AS IDENTITY,  -- the order in which a recovery publishes the rows
      PRIMARY KEY (id, created_at)
    ) PARTITION BY RANGE (created_at);
    CREATE TABLE {rest} PARTITION OF {table} DEFAULT;{trace_default}
  END IF;
END",
        trace_default = crate::trace_default::after_creation(table),
        name = literal(&table.quoted()),
        table = table.quoted(),
        rest = default_partition(table).quoted()
    );
    format!(
        "-- The outbox table, partitioned by time. Old events are removed by dropping a partition, which needs no vacuum.
-- The primary key must include the time, so an id is unique only in combination with created_at.\n{}",
        do_block(&body)
    )
}

/// The partitions for now and the coming time that are missing. A time of which the default partition has rows already
/// is passed over with a warning; the rest of it goes there too.
pub(crate) fn create_ahead(table: &TableName, interval: Interval) -> String {
    let prefix = partition(table, "pYYYYMMDD");
    let prefix = prefix.name.strip_suffix("YYYYMMDD").unwrap_or(&prefix.name);
    let unit = interval.name();
    let ahead = interval.ahead();
    let body = format!(
        "DECLARE
  first timestamp := date_trunc('{unit}', now() AT TIME ZONE 'UTC');
  lower timestamp;
  name text;
BEGIN
  FOR n IN 0..{ahead} LOOP
    lower := first + n * interval '1 {unit}';
    name := format('%I.%I', {schema}, {prefix} || to_char(lower, 'YYYYMMDD'));
    CONTINUE WHEN to_regclass(name) IS NOT NULL;
    BEGIN
      EXECUTE format('CREATE TABLE %s (LIKE %s INCLUDING ALL EXCLUDING IDENTITY)', name, {table});
      EXECUTE format('ALTER TABLE %s ATTACH PARTITION %s FOR VALUES FROM (%L) TO (%L)',
                     {table}, name, lower AT TIME ZONE 'UTC', (lower + interval '1 {unit}') AT TIME ZONE 'UTC');
    EXCEPTION WHEN check_violation OR invalid_object_definition OR lock_not_available THEN
      RAISE WARNING '%', SQLERRM;
    END;
  END LOOP;
END",
        table = literal(&table.quoted()),
        schema = literal(&table.schema),
        prefix = literal(prefix),
    );
    format!(
        "-- Partitions for this {unit} and the next {ahead}. Run this again before they run out; pruning the outbox does so.
-- They are attached because CREATE TABLE … PARTITION OF would wait for every transaction that uses the table.
-- To drop a fully published partition manually: DROP TABLE \"schema\".\"partition\".\n{}",
        do_block(&body)
    )
}
