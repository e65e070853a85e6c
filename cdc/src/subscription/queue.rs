//! The table of events as an operator sees it. The command line and the console share these operations.

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::handlers::Holder;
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
    /// Whether `subscription init` would install newer functions.
    #[serde(default)]
    pub is_outdated: bool,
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
    Queue::read(&Database::open(config, false).await?, limit).await
}

/// The topics of the selected events.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn topics_of(config: &SubscriptionConfig, selection: &Selection) -> Result<Vec<String>> {
    let topics = format!("SELECT DISTINCT topic FROM {} WHERE {}", config.table.quoted(), condition(config, selection));
    Database::open(config, false).await?.value(&format!("SELECT to_json(ARRAY({topics}))")).await
}

/// Ends the backoff of events, wakes the workers, and lists at most `limit` of the events. It skips those that a
/// handler has taken.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn retry(config: &SubscriptionConfig, selection: &Selection, limit: u32) -> Result<Affected> {
    let table = config.table.quoted();
    let free = format!("SELECT seq FROM {table} WHERE {} FOR UPDATE SKIP LOCKED", condition(config, selection));
    change(config, selection, &format!("UPDATE {table} e SET retry_at = now() WHERE seq IN ({free})"), limit).await
}

/// Deletes events, which releases their keys, and lists at most `limit` of them. Their records stay in the topic.
///
/// # Errors
/// As [`retry`], or if a handler holds one of the events for ten seconds.
pub async fn discard(config: &SubscriptionConfig, selection: &Selection, limit: u32) -> Result<Affected> {
    change(
        config,
        selection,
        &format!("DELETE FROM {} e WHERE {}", config.table.quoted(), condition(config, selection)),
        limit,
    )
    .await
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
        let query = format!(
            "WITH lanes AS (
                SELECT min(seq) AS seq, count(*) - 1 AS backlog, bool_or(attempts > 0) AS is_failing FROM {table}
                GROUP BY coalesce(lane, seq))
             SELECT json_build_object('pending', coalesce(sum(backlog + 1), 0), 'failing', count(*) FILTER (WHERE is_failing),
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
        Ok(Self { holder, is_outdated: database.is_outdated().await?, ..queue })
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

async fn change(config: &SubscriptionConfig, selection: &Selection, statement: &str, limit: u32) -> Result<Affected> {
    let statements = format!(
        "SELECT pg_notify({}, '');
         WITH changed AS ({statement} RETURNING {FIELDS})
         SELECT json_build_object('count', (SELECT count(*) FROM changed),
            'events', ARRAY(SELECT to_json(c) FROM changed c ORDER BY seq LIMIT {limit}))",
        literal(&config.table.name)
    );
    let database = Database::open(config, false).await?;
    let changed = database.value(&statements).await;
    match (changed, Holder::find(&database, &condition(config, selection)).await.unwrap_or_default()) {
        (Err(error), Some(holder)) => Err(SubscriptionError::Unavailable(format!("{error}: {holder}"))),
        (changed, holder) => Ok(Affected { holder, ..changed? }),
    }
}
