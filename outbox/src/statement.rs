//! The statements, the same for every driver.

use crate::event::{Event, Payload};
use crate::{Due, Isolation, Selector, Table};

/// Rows of one INSERT: six parameters each, of the 65,535 that Postgres allows.
pub(crate) const ROWS_MAX: usize = 1000;

/// The default tables.
pub(crate) const OUTBOX: &str = "\"outbox\"";
pub(crate) const INBOX: &str = "\"inbox\"";

/// The default tables, as names for [`Table::new`].
pub(crate) const RECEIVED: &str = "received_events";
pub(crate) const SCHEDULED: &str = "scheduled_events";

/// A received event's time of sending, in seconds since 1970.
const SENT_AT: &str = "date_part('epoch', coalesce(record_time, received_at)) AS sent_at";

const EVENT_COLUMNS: &str = "id, aggregatetype, aggregateid, type, payload, tracingspancontext";

/// Makes the table `inbox`. Give each consumer that shares a database a table of its own, for two of them may each act
/// upon one event.
///
/// Ids may go once their events can come no more: after the topic's `retention.ms`, and no earlier than anyone might set
/// the group's offsets back. `DELETE FROM inbox WHERE processed_at < now() - interval '30 days'`, by a job of its own.
pub const INBOX_TABLE: &str = "CREATE TABLE IF NOT EXISTS inbox (
    event_id     uuid        PRIMARY KEY,
    processed_at timestamptz NOT NULL DEFAULT now()
)";

/// An INSERT of these events in their order. Parameters are numbered from 1: id, aggregate type, aggregate id, type,
/// payload, trace context; a NULL payload has none, for its column's type is not known.
pub(crate) fn insert(table: &str, events: &[Event]) -> String {
    let mut number = 0;
    let rows: Vec<String> = events.iter().map(|event| format!("({})", placeholders(event, &mut number))).collect();
    format!("INSERT INTO {table} ({EVENT_COLUMNS}) VALUES {}", rows.join(", "))
}

/// Inserts an event's id, parameter 1, unless it is there. Waits for another transaction that is inserting it.
pub(crate) fn remember(table: &str) -> String {
    format!("INSERT INTO {table} (event_id) VALUES ($1) ON CONFLICT DO NOTHING")
}

/// Takes as many events as parameter 1 allows, and decodes their keys and payloads.
pub(crate) fn take(table: &Table) -> String {
    decoded(&format!("{}($1)", table.function("take")), SENT_AT)
}

/// As [`take`], but parameter 1 has the event types, and parameter 2 the number.
pub(crate) fn take_types(table: &Table) -> String {
    decoded(&format!("{}($1, $2)", table.function("take_types")), SENT_AT)
}

/// Requests the event types in parameter 1, and returns messages for the log.
pub(crate) fn request(table: &Table) -> String {
    format!("SELECT {}($1)", table.function("request"))
}

/// Begins a transaction at this level, or else at the connection's default.
pub(crate) fn begin(isolation: Option<Isolation>) -> &'static str {
    match isolation {
        None => "BEGIN",
        Some(Isolation::ReadCommitted) => "BEGIN ISOLATION LEVEL READ COMMITTED",
        Some(Isolation::RepeatableRead) => "BEGIN ISOLATION LEVEL REPEATABLE READ",
        Some(Isolation::Serializable) => "BEGIN ISOLATION LEVEL SERIALIZABLE",
    }
}

/// Requests the types in parameter 1, gives up those in parameter 2, and returns messages for the log.
pub(crate) fn heartbeat(table: &Table) -> String {
    format!("SELECT {}($1, given_up => $2)", table.function("heartbeat"))
}

/// Returns the statements that end an attempt. The parameters are those of [`next`], and the number of sessions.
pub(crate) fn session(table: &Table) -> String {
    format!("SELECT commit_sql, rollback_sql FROM {}($1, $2, $3, $4)", table.function("session"))
}

/// Begins an attempt. The parameters are the types, their batch sizes, and the time limit in seconds.
pub(crate) fn next(table: &Table) -> String {
    decoded(&format!("{}($1, $2, $3)", table.function("next")), "sent_at, attempt")
}

/// Records an outcome. The parameters are the events' `seq`, the attempt's id, the outcome, the reason and the delay.
pub(crate) fn report(table: &Table) -> String {
    format!("SELECT {}($1, $2, $3, $4, $5)", table.function("report"))
}

fn decoded(call: &str, further_columns: &str) -> String {
    let [key, payload] = ["key", "payload"].map(|column| {
        format!("CASE encoding WHEN 'base64' THEN decode({column}, 'base64') ELSE convert_to({column}, 'UTF8') END")
    });
    let columns = "seq, id, type, headers, topic, attempts, tracingspancontext";
    format!("SELECT {columns}, {further_columns}, {key} AS key, {payload} AS payload FROM {call}")
}

/// Records a failure. The parameters are the event's `seq` and the reason.
pub(crate) fn fail(table: &Table) -> String {
    format!("SELECT {}($1, $2)", table.function("fail"))
}

/// A failure's reason may quote a binary payload, and PostgreSQL rejects NUL in text.
pub(crate) fn without_nul(reason: &str) -> String {
    reason.replace('\0', "\\0")
}

/// Inserts a scheduled event. Parameter 1 is the due time, and those of [`insert`] follow.
pub(crate) fn schedule(table: &Table, event: &Event, due: Due) -> String {
    let (due, values) = (due.expression(1), placeholders(event, &mut 1));
    format!("INSERT INTO {} (deliver_at, {EVENT_COLUMNS}) VALUES ({due}, {values})", table.quoted())
}

/// Moves scheduled events. The due time follows the selector's parameters.
pub(crate) fn reschedule(table: &Table, events: &Selector, due: Due) -> String {
    let due = due.expression(events.values.len() + 1);
    format!("UPDATE {} SET deliver_at = {due}, error = NULL WHERE {}", table.quoted(), events.condition)
}

/// Deletes scheduled events.
pub(crate) fn cancel(table: &Table, events: &Selector) -> String {
    format!("DELETE FROM {} WHERE {}", table.quoted(), events.condition)
}

/// The values of [`EVENT_COLUMNS`]. `number` is that of the last parameter in use.
fn placeholders(event: &Event, number: &mut usize) -> String {
    let mut next = || {
        *number += 1;
        format!("${number}")
    };
    let [id, aggregate_type, aggregate_id, event_type] = [next(), next(), next(), next()];
    let payload = if event.payload == Payload::Null { "NULL".to_owned() } else { next() };
    format!("{id}, {aggregate_type}, {aggregate_id}, {event_type}, {payload}, {}", next())
}
