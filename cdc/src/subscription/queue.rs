//! The table of events as an operator sees it. The command line and the console share these operations.

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::filling::Filling;
use super::handlers::Holder;
use super::undone_events::{self, UndoneEvents};
use crate::postgres::quoting::literal;

/// The fields of a [`QueuedEvent`] but `backlog`, for a row `e`.
pub(super) const FIELDS: &str = r#"e.seq, left(e.id, 200) AS id, left(e.type, 200) AS type, left(e.key, 200) AS key, e.topic,
    e.partition, e.record_offset AS offset, e.attempts, left(e.error, 2000) AS error,
    greatest(extract(epoch FROM now() - e.received_at) * 1000, 0)::bigint AS "ageMs",
    greatest(extract(epoch FROM now() - least(e.record_time, e.received_at)) * 1000, 0)::bigint AS "sentAgeMs",
    (extract(epoch FROM least(greatest(e.retry_at, now()), now() + '100 years') - now()) * 1000)::bigint AS "retryInMs""#;

/// A condition that an index serves.
const IS_FAILING: &str = "retry_at IS NOT NULL AND attempts > 0";

/// The events that wait for a handler.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Queue {
    /// The number of events, including the failing ones.
    pub pending: u64,
    /// The number of events whose handler has failed.
    pub failing: u64,
    /// The oldest event.
    pub oldest: Option<QueuedEvent>,
    /// The failing events with the longest backlogs.
    pub failing_events: Vec<QueuedEvent>,
    /// The session that has held an event for longest.
    pub holder: Option<Holder>,
    /// The keys that fill the table, if it is full.
    pub filling: Option<Filling>,
    /// The events that are held because a restore has removed them from their topics.
    pub held: Option<UndoneEvents>,
    /// The events that were handled although their sender has lost them.
    pub handled_undone: Option<UndoneEvents>,
}

/// An event without its payload. Its texts are users' data, and are shortened.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueuedEvent {
    /// The primary key.
    pub seq: i64,
    /// The event's id.
    pub id: Option<String>,
    /// The event's type.
    #[serde(rename = "type")]
    pub event_type: Option<String>,
    /// The record's key.
    pub key: Option<String>,
    /// The record's topic.
    pub topic: String,
    /// The record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The number of recorded failures.
    pub attempts: i32,
    /// The handler's last error.
    pub error: Option<String>,
    /// The time since its delivery.
    pub age_ms: u64,
    /// The time since it was sent, which includes its wait in the topic.
    pub sent_age_ms: u64,
    /// The time until it can be taken again.
    pub retry_in_ms: u64,
    /// The number of later events with its key; 0 in the result of a retry or discard.
    #[serde(default)]
    pub backlog: u64,
}

/// The events to retry or discard.
#[derive(Debug, Clone)]
pub enum Selection {
    /// The events with these values of `seq`, even if they have not failed.
    Events(Vec<i64>),
    /// The failing events with this key.
    Key(String),
    /// The failing events with this key, and the events that wait for them.
    KeyWithBacklog(String),
    /// All failing events.
    Failing,
}

/// The result of a retry or discard.
#[derive(Debug, Clone, Deserialize, Serialize)]
pub struct Affected {
    /// The number of events.
    pub count: u64,
    /// The first of them.
    pub events: Vec<QueuedEvent>,
    /// A session that holds a selected event, which was skipped.
    #[serde(skip)]
    pub holder: Option<Holder>,
}

/// Reads the queue, with at most `limit` failing events.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn queue(config: &SubscriptionConfig, limit: u32) -> Result<Queue> {
    let database = Database::open(config).await?;
    let mut queue = Queue::read(&database, limit).await?;
    if queue.pending >= config.pending_max {
        queue.filling = Filling::read(&database, queue.pending).await?;
    }
    Ok(queue)
}

/// The topics of the selected events.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn topics_of(config: &SubscriptionConfig, selection: &Selection) -> Result<Vec<String>> {
    let database = Database::open(config).await?;
    let condition = condition(config, selection);
    database
        .value(&format!("SELECT to_json(ARRAY(SELECT DISTINCT topic FROM {} WHERE {condition}))", database.name("")))
        .await
}

/// Puts events at the front of the retries, wakes the workers, and lists at most `limit` of the events. It skips those that a
/// handler has taken.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn retry(config: &SubscriptionConfig, selection: &Selection, limit: u32) -> Result<Affected> {
    let database = Database::open(config).await?;
    let (table, condition, never) = (config.table.quoted(), condition(config, selection), database.sql("{never}"));
    let free = format!(
        "SELECT seq FROM {table} WHERE {condition} AND retry_at IS DISTINCT FROM {never} FOR UPDATE SKIP LOCKED"
    );
    let update = format!(
        "WITH changed AS (UPDATE {table} e SET retry_at = 'epoch' WHERE seq = ANY (ARRAY({free})) RETURNING {FIELDS})"
    );
    change(&database, selection, &update, limit).await
}

/// Deletes events, which releases their keys, and lists at most `limit` of them. Their records stay in the topic.
///
/// # Errors
/// As [`retry`], or if a handler holds one of the events for ten seconds.
pub async fn discard(config: &SubscriptionConfig, selection: &Selection, limit: u32) -> Result<Affected> {
    let database = Database::open(config).await?;
    let (table, condition) = (config.table.quoted(), condition(config, selection));
    let [skipped, identity] =
        ["{table_skipped}", "{fingerprint} AS fingerprint, {variant} AS variant"].map(|it| database.sql(it));
    // A take locks a key's events in this order too.
    let delete = format!(
        "WITH discarded AS (
            DELETE FROM {table} e WHERE seq = ANY (ARRAY(SELECT seq FROM {table} WHERE {condition} ORDER BY seq FOR UPDATE))
            RETURNING {FIELDS}, {identity}),
         noted AS (INSERT INTO {skipped} (fingerprint, variant, name, is_discarded)
            SELECT fingerprint, variant, '', true FROM discarded ON CONFLICT DO NOTHING),
         changed AS (TABLE discarded)"
    );
    change(&database, selection, &delete, limit).await
}

impl Queue {
    /// A sentence that names the key which holds up the most events, or else the oldest event's.
    pub fn blocker(&self) -> Option<String> {
        let event = self.failing_events.first().or(self.oldest.as_ref())?;
        let QueuedEvent { seq, topic, attempts, backlog, .. } = event;
        let key = event.key.as_ref().map_or("no key".to_owned(), |key| format!("key {key:?}"));
        Some(match attempts {
            0 => format!("the oldest event (seq {seq}, {key}, topic {topic}) has waited for {} s", event.age_ms / 1000),
            _ => format!(
                "event {seq} ({key}, topic {topic}) is failing (attempts: {attempts}) and holds up {backlog} more"
            ),
        })
    }

    pub(super) async fn read(database: &Database<'_>, limit: u32) -> Result<Self> {
        let table = database.name("");
        // The counts read only the indexes.
        let backlog = format!(
            "(SELECT count(*) FROM {table} later WHERE later.lane = e.lane) - (e.lane IS NOT NULL)::int AS backlog"
        );
        let [held, handled] = ["held", "handled"].map(|state| undone_events::summary(database, state));
        let query = format!(
            "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off;
             WITH failing AS MATERIALIZED (SELECT seq, {backlog} FROM {table} e WHERE {IS_FAILING})
             SELECT json_build_object('pending', (SELECT count(*) FROM {table}), 'failing', (SELECT count(*) FROM failing),
                'held', {held}, 'handledUndone', {handled},
                'oldest', (SELECT r FROM (SELECT {FIELDS}, {backlog} FROM {table} e ORDER BY seq LIMIT 1) r),
                'failingEvents', ARRAY(SELECT to_json(r) FROM (
                    SELECT {FIELDS}, backlog FROM (SELECT * FROM failing ORDER BY backlog DESC, seq LIMIT {limit}) f
                    JOIN {table} e USING (seq)) r ORDER BY backlog DESC, seq))"
        );
        let queue: Self = database.value(&query).await?;
        // A taken event counts as pending until its handler commits.
        let holder = if queue.pending > 0 { Holder::find(database, None).await? } else { None };
        Ok(Self { holder, ..queue })
    }
}

fn condition(config: &SubscriptionConfig, selection: &Selection) -> String {
    let failing = |key: &str| format!("{IS_FAILING} AND key = {}", literal(key));
    match selection {
        Selection::Events(numbers) => format!("seq = ANY (ARRAY{numbers:?}::bigint[])"),
        Selection::Key(key) => failing(key),
        Selection::KeyWithBacklog(key) => {
            format!("lane IN (SELECT lane FROM {} WHERE {})", config.table.quoted(), failing(key))
        }
        Selection::Failing => IS_FAILING.to_owned(),
    }
}

/// `statements` end with a WITH clause, in which `changed` has the [`FIELDS`] of the affected events.
async fn change(database: &Database<'_>, selection: &Selection, statements: &str, limit: u32) -> Result<Affected> {
    let config = database.config;
    let statements = format!(
        "SELECT pg_notify({}, '');
         {statements}
         SELECT json_build_object('count', (SELECT count(*) FROM changed),
            'events', ARRAY(SELECT to_json(c) FROM changed c ORDER BY seq LIMIT {limit}))",
        literal(&config.table.name)
    );
    let changed = database.bulk_value(&statements).await;
    match (changed, Holder::find(database, Some(&condition(config, selection))).await.unwrap_or_default()) {
        (Err(error), Some(holder)) => Err(SubscriptionError::Unavailable(format!("{error}: {holder}"))),
        (changed, holder) => Ok(Affected { holder, ..changed? }),
    }
}
