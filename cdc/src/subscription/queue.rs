//! The table of events as an operator sees it. The command line and the console share these operations.

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::handlers::Holder;
use super::undone_events::{self, UndoneEvents};
use super::{schema, staging};
use crate::postgres::quoting::literal;

/// The fields of a [`QueuedEvent`] but `backlog`, for a row `e`.
pub(super) const FIELDS: &str = r#"e.seq, left(e.id, 200) AS id, left(e.type, 200) AS type, left(e.key, 200) AS key, e.topic,
    e.partition, e.record_offset AS offset, e.attempts, left(e.error, 2000) AS error,
    greatest(extract(epoch FROM now() - e.received_at) * 1000, 0)::bigint AS "ageMs",
    (extract(epoch FROM least(greatest(e.retry_at, now()), now() + '100 years') - now()) * 1000)::bigint AS "retryInMs""#;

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
    Queue::read(&Database::open(config).await?, limit).await
}

/// The topics of the selected events.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn topics_of(config: &SubscriptionConfig, selection: &Selection) -> Result<Vec<String>> {
    let database = Database::open(config).await?;
    let condition = condition(config, selection);
    let tables = selected_tables(&database, selection);
    let topics =
        Vec::from_iter(tables.iter().map(|table| format!("SELECT DISTINCT topic FROM {table} WHERE {condition}")));
    database.value(&format!("SELECT to_json(ARRAY({}))", topics.join(" UNION "))).await
}

/// Ends the backoff of events, wakes the workers, and lists at most `limit` of the events. It skips those that a
/// handler has taken.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn retry(config: &SubscriptionConfig, selection: &Selection, limit: u32) -> Result<Affected> {
    let table = config.table.quoted();
    let free = format!("SELECT seq FROM {table} WHERE {} FOR UPDATE SKIP LOCKED", condition(config, selection));
    let update =
        format!("WITH changed AS (UPDATE {table} e SET retry_at = now() WHERE seq IN ({free}) RETURNING {FIELDS})");
    change(&Database::open(config).await?, selection, &update, limit).await
}

/// Deletes events, which releases their keys, and lists at most `limit` of them. Their records stay in the topic.
/// An event that is set aside can be selected only by its `seq`.
///
/// # Errors
/// As [`retry`], or if a handler holds one of the events for ten seconds.
pub async fn discard(config: &SubscriptionConfig, selection: &Selection, limit: u32) -> Result<Affected> {
    let database = Database::open(config).await?;
    let (table, condition) = (config.table.quoted(), condition(config, selection));

    let [aside, skipped, types, fingerprint] =
        ["_aside", "_skipped", "_types", "_fingerprint"].map(|it| database.name(it));
    let aside_condition = if matches!(selection, Selection::Events(_)) { &condition } else { "false" };
    let columns = "seq, id, type, key, topic, partition, record_offset, attempts, error, received_at, retry_at, lane";
    // Deliveries wait for the lock, so it is not held without need while the deletion waits for a handler.
    let delete = format!(
        "SELECT {} WHERE EXISTS (SELECT FROM {aside} WHERE {aside_condition});
         WITH waiting AS (DELETE FROM {table} WHERE {condition} RETURNING {columns}),
         aside AS (DELETE FROM {aside} WHERE {aside_condition} RETURNING {columns}, name),
         counted AS (UPDATE {types} t SET set_aside = greatest(set_aside - a.events, 0)
            FROM (SELECT name, count(*) AS events FROM aside GROUP BY name) a WHERE t.name = a.name),
         discarded AS (TABLE waiting UNION ALL SELECT {columns} FROM aside),
         noted AS (INSERT INTO {skipped} (fingerprint, lane, name, is_discarded)
            SELECT {fingerprint}(topic, partition, record_offset, id, type), coalesce(lane, 0), '', true FROM discarded
            ON CONFLICT DO NOTHING),
         changed AS (SELECT {FIELDS} FROM discarded e)",
        schema::lock(&config.table)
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
        let [held, handled] = ["held", "handled"].map(|state| undone_events::summary(database, state));
        let query = format!(
            "WITH lanes AS (
                SELECT min(seq) AS seq, count(*) - 1 AS backlog, bool_or(attempts > 0) AS is_failing FROM {table}
                GROUP BY coalesce(lane, seq))
             SELECT json_build_object('pending', coalesce(sum(backlog + 1), 0), 'failing', count(*) FILTER (WHERE is_failing),
                'held', {held}, 'handledUndone', {handled},
                'oldest', (SELECT r FROM (
                    SELECT {FIELDS}, backlog FROM (SELECT * FROM lanes ORDER BY seq LIMIT 1) l JOIN {table} e USING (seq)) r),
                'failingEvents', ARRAY(SELECT to_json(r) FROM (
                    SELECT {FIELDS}, backlog FROM (SELECT * FROM lanes WHERE is_failing ORDER BY backlog DESC, seq LIMIT {limit}) l
                    JOIN {table} e USING (seq)) r ORDER BY backlog DESC, seq))
             FROM lanes"
        );
        let queue: Self = database.value(&query).await?;
        // A taken event counts as pending until its handler commits.
        let holder = if queue.pending > 0 { Holder::find(database, "true").await? } else { None };
        Ok(Self { holder, ..queue })
    }
}

fn condition(config: &SubscriptionConfig, selection: &Selection) -> String {
    let failing = |key: &str| format!("attempts > 0 AND key = {}", literal(key));
    match selection {
        Selection::Events(numbers) => format!("seq = ANY (ARRAY{numbers:?}::bigint[])"),
        Selection::Key(key) => failing(key),
        Selection::KeyWithBacklog(key) => {
            format!("lane IN (SELECT lane FROM {} WHERE {})", config.table.quoted(), failing(key))
        }
        Selection::Failing => "attempts > 0".to_owned(),
    }
}

fn selected_tables(database: &Database<'_>, selection: &Selection) -> Vec<String> {
    match selection {
        Selection::Events(_) => staging::waiting_tables(database),
        _ => vec![database.name("")],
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
    let changed = database.value(&statements).await;
    match (changed, Holder::find(database, &condition(config, selection)).await.unwrap_or_default()) {
        (Err(error), Some(holder)) => Err(SubscriptionError::Unavailable(format!("{error}: {holder}"))),
        (changed, holder) => Ok(Affected { holder, ..changed? }),
    }
}
