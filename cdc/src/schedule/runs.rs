//! The stored state of recurring events, and the statement that turns a run into a scheduled event.
//!
//! Each event has a note with the planned time of its last run, or at first with the time at which it was configured. One
//! statement advances the note by compare-and-swap and inserts the run, so no crash, second process or change of the clock
//! can repeat or lose it. The release then moves the row into the outbox, with all of its checks.
//!
//! The note's name includes the expression and the zone, so a changed timetable starts again and has no runs in the past.

use std::collections::BTreeMap;

use serde_json::Value;

use super::plan::Plan;
use super::release::DEFERRED;
use crate::config::{ConnectorConfig, RecurringEvent};
use crate::postgres::profile::TIMERS;
use crate::postgres::quoting::{identifier, literal, text_array};
use crate::postgres::{Client, Control, ControlError, ask};
use crate::router::context::column_names;
use crate::setup::notes::{can_use_notes, recurring_prefix};
use crate::setup::own_schema::prepare_notes;
use crate::setup::scheduled::ScheduleError;
use crate::setup::{notes_table, setup_advice};

const NOW_MS: &str = "floor(1000 * extract(epoch FROM now()))::int8";
/// The time in the note of an event that is no longer configured. A login may lack the privilege to delete a note.
const RETIRED: i64 = 0;

/// The state of one event, in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub(super) struct Times {
    /// All runs up to this time are done.
    pub(super) last_ms: i64,
    /// PostgreSQL's clock.
    pub(super) now_ms: i64,
}

/// Retires the notes of the events that are not configured, so that a section which returns has no missed runs.
pub(super) async fn retire_others(client: &Client, config: &ConnectorConfig) -> Result<(), ControlError> {
    let notes = notes_table(config);
    if can_use_notes(client, &notes, &["SELECT", "UPDATE"]).await? {
        let update = format!(
            "{TIMERS} UPDATE {notes} SET time_ms = {RETIRED}
            WHERE starts_with(name, {}) AND name <> ALL ({}) AND time_ms <> {RETIRED}",
            literal(&recurring_prefix(&config.slot)),
            note_names(config)
        );
        client.batch_execute(&update).await?;
    }
    Ok(())
}

/// The times of the connector's events, in their order. An event that has no note starts now.
pub(super) async fn load(control: &Control, config: &ConnectorConfig) -> Result<Vec<Times>, ScheduleError> {
    // If the table is missing or denied, the next step creates it or names the fix.
    if let Ok(Some(times)) = read(control.client(), config).await {
        return Ok(times);
    }
    let notes = notes_table(config);
    if !prepare_notes(control, config).await? {
        return Err(ScheduleError::NotReady(format!(
            "pillion cannot write to table {notes}. {}",
            setup_advice(config)
        )));
    }
    let start = format!(
        "{TIMERS} INSERT INTO {notes} AS note (name, time_ms) SELECT unnest({}), {NOW_MS}
        ON CONFLICT (name) DO UPDATE SET time_ms = excluded.time_ms WHERE note.time_ms = {RETIRED}",
        note_names(config)
    );
    control.client().batch_execute(&start).await?;
    let vanished = || ScheduleError::NotReady(format!("table {notes} does not keep its rows. Check its triggers"));
    read(control.client(), config).await?.ok_or_else(vanished)
}

/// Schedules the run that was planned for `planned_ms`, and returns whether it did. It does nothing if the note is no longer
/// at `last_ms`, or while that run still waits for its release: the runs that an obstacle delays become one.
pub(super) async fn schedule(
    client: &Client,
    config: &ConnectorConfig,
    plan: &Plan,
    event: &RecurringEvent,
    (last_ms, planned_ms): (i64, i64),
) -> Result<bool, ControlError> {
    let (router, table) = (&config.router, plan.table.quoted());
    let quoted = |text: &str| Value::from(text).to_string();
    let identity = [
        (&router.route_by, &event.aggregate),
        (&router.event_key, &event.key),
        (&router.event_type, &event.event_type),
    ];
    let identity = identity.iter().filter(|(column, _)| plan.copies(column));
    // The values are JSON, which PostgreSQL converts to the type of each column.
    let mut row = BTreeMap::from_iter(identity.clone().map(|(column, value)| (column.as_str(), quoted(value))));
    row.insert(&router.event_id, quoted(&event.id(planned_ms).to_string()));
    row.insert(&router.event_payload, event.payload(planned_ms));
    // An empty context starts a new trace.
    row.extend(column_names(&router.span_context).map(|column| (column, quoted(""))));
    row.retain(|column, _| plan.copies(column));
    let members = Vec::from_iter(row.iter().map(|(column, json)| format!("{}: {json}", quoted(column))));
    let statement = format!(
        "{TIMERS} WITH advanced AS (
            UPDATE {notes} SET time_ms = {planned_ms} WHERE name = {name} AND time_ms = {last_ms} AND NOT EXISTS (
                SELECT FROM {table} WHERE deliver_at = to_timestamp({last_ms} / 1000.0) {is_same_event}
                    AND (error IS NULL OR starts_with(error, '{DEFERRED}')))
            RETURNING 1)
        INSERT INTO {table} ({columns}, deliver_at)
        SELECT {columns}, least(to_timestamp({planned_ms} / 1000.0), now())
        FROM advanced, json_populate_record(NULL::{table}, {json}) RETURNING 1",
        notes = notes_table(config),
        name = literal(&note_name(config, event)),
        is_same_event = String::from_iter(identity.map(|(column, value)| format!(
            " AND {}::text = {}",
            identifier(column),
            literal(value)
        ))),
        columns = Vec::from_iter(row.keys().map(|column| identifier(column))).join(", "),
        json = literal(&format!("{{{}}}", members.join(", "))),
    );
    Ok(!ask(client, &statement).await?.is_empty())
}

/// The statement with which an operator makes an event start again from the present.
pub(super) fn restart_statement(config: &ConnectorConfig, event: &RecurringEvent) -> String {
    let (notes, name) = (notes_table(config), literal(&note_name(config, event)));
    format!("UPDATE {notes} SET time_ms = {RETIRED} WHERE name = {name}")
}

/// `None` unless every event has a note.
async fn read(client: &Client, config: &ConnectorConfig) -> Result<Option<Vec<Times>>, ControlError> {
    let query = format!(
        "{TIMERS} SELECT (SELECT nullif(time_ms, {RETIRED}) FROM {} WHERE name = wanted), {NOW_MS} FROM unnest({}) wanted",
        notes_table(config),
        note_names(config)
    );
    let rows = ask(client, &query).await?;
    let times =
        rows.iter().map(|row| Some(Times { last_ms: row.get(0)?.parse().ok()?, now_ms: row.get(1)?.parse().ok()? }));
    Ok(times.collect())
}

fn note_names(config: &ConnectorConfig) -> String {
    text_array(config.schedule.recurring.iter().map(|event| note_name(config, event)))
}

fn note_name(config: &ConnectorConfig, RecurringEvent { name, timetable, .. }: &RecurringEvent) -> String {
    format!("{}{name} {} {}", recurring_prefix(&config.slot), timetable.zone_name(), timetable.expression())
}
