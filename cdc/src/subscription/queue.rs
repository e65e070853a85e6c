//! The table of events as an operator sees it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use super::filling::Filling;
use super::handlers::Holder;
use super::undone_events::{self, UndoneEvents};
use crate::shortened;

/// The fields of a [`QueuedEvent`] but `backlog`, for a row `e`. It has placeholders.
pub(super) const FIELDS: &str = r#"e.seq, left(e.id, 201) AS id, left(e.type, 201) AS type, left(e.key, 201) AS key, e.topic,
    e.partition, e.record_offset AS offset, e.attempts, left(nullif(e.error, ''), 2000) AS error, {is_failing} AS "isFailing",
    greatest(extract(epoch FROM now() - e.received_at) * 1000, 0)::bigint AS "ageMs",
    greatest(extract(epoch FROM now() - least(e.record_time, e.received_at)) * 1000, 0)::bigint AS "sentAgeMs",
    (extract(epoch FROM least(greatest(e.retry_at, now()), now() + '100 years') - now()) * 1000)::bigint AS "retryInMs",
    (extract(epoch FROM {resume_time} - now()) * 1000)::bigint AS "postponedForMs""#;

/// The field `backlog` of a [`QueuedEvent`], for a row `e` that is the first of its key. It has placeholders.
pub(super) const KEY_BACKLOG: &str =
    "(SELECT count(*) FROM {table} later WHERE later.lane = e.lane) - (e.lane IS NOT NULL)::int AS backlog";

/// A query for the number of the event that has waited longest since any delay. It compares the oldest failing event with
/// the first event of each queue, so it never reads the events that wait for a postponed one.
const FIRST_DUE: &str = "
    SELECT seq FROM {table} e, LATERAL (SELECT greatest(e.received_at, {resume_time})) waiting (since)
    WHERE since <= now() AND seq = ANY ((SELECT min(seq) FROM failing) || ARRAY(
        SELECT (SELECT e.seq FROM {table} e
            WHERE e.ready_at IS NOT NULL AND {indexed_type} = name COLLATE \"C\"
                AND CASE WHEN e.retry_at IS NULL THEN 0 WHEN e.attempts <= 1 THEN 1 ELSE 2 END = queue
                AND {table_previous}(e.lane, e.earlier_from, e.seq) IS NULL
            ORDER BY {due_time} LIMIT 1)
        FROM unnest({table_ready_types}()) name, generate_series(0, 2) queue))
    ORDER BY since, seq LIMIT 1";

/// The events that wait for a handler.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Queue {
    /// The number of events, including the failing and postponed ones.
    pub pending: u64,
    /// The number of events whose handler has failed.
    pub failing: u64,
    /// The number of events that their handler has postponed, without those that only wait for a paused type.
    #[serde(default)]
    pub postponed: u64,
    /// The number of discarded events that the subscription remembers. They are no longer in the table.
    #[serde(default)]
    pub discarded: u64,
    /// The oldest event.
    pub oldest: Option<QueuedEvent>,
    /// The longest waiting of the events that are due. It is read only if a handler has delayed the oldest one.
    #[serde(skip_serializing)]
    pub first_due: Option<QueuedEvent>,
    /// The failing events with the longest backlogs.
    pub failing_events: Vec<QueuedEvent>,
    /// The oldest postponed events.
    #[serde(default)]
    pub postponed_events: Vec<QueuedEvent>,
    /// The session that has held an event for longest.
    pub holder: Option<Holder>,
    /// The keys that fill the table, if it is full.
    pub filling: Option<Filling>,
    /// The events that are held because a restore has removed them from their topics.
    pub held: Option<UndoneEvents>,
    /// The events that were handled although their sender has lost them.
    pub handled_undone: Option<UndoneEvents>,
}

/// An event without its payload. Its texts are users' data, and end with an ellipsis if they are shortened.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueuedEvent {
    /// The primary key.
    pub seq: i64,
    /// The event's id.
    #[serde(default, deserialize_with = "shortened::name")]
    pub id: Option<String>,
    /// The event's type.
    #[serde(rename = "type", default, deserialize_with = "shortened::name")]
    pub event_type: Option<String>,
    /// The record's key.
    #[serde(default, deserialize_with = "shortened::name")]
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
    #[serde(default, deserialize_with = "shortened::message")]
    pub error: Option<String>,
    /// Whether its last attempt has failed. A postponement ends that, and keeps `attempts`.
    #[serde(default)]
    pub is_failing: bool,
    /// The time since its delivery.
    pub age_ms: u64,
    /// The time since it was sent, which includes its wait in the topic.
    pub sent_age_ms: u64,
    /// The time until it can be taken again, unless its type is paused.
    pub retry_in_ms: u64,
    /// The time until the end of the last delay that a handler has asked for, for it or its type. It is negative afterwards.
    pub postponed_for_ms: Option<i64>,
    /// The number of later events with its key; 0 in the result of a retry or discard.
    #[serde(default)]
    pub backlog: u64,
}

/// Reads the queue, with at most `limit` failing and `limit` postponed events.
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

impl QueuedEvent {
    /// The rest of the delay that a handler has asked for, for this event or for its type.
    pub fn postponement(&self) -> Option<Duration> {
        self.postponed_for_ms.filter(|ms| *ms > 0).map(|ms| Duration::from_millis(ms.unsigned_abs()))
    }

    /// The time for which it has waited in the table, since the end of any delay that a handler has asked for.
    pub fn waiting_time(&self) -> Duration {
        self.since_delay(self.age_ms)
    }

    /// Shortens an age to the time since that end.
    pub(super) fn since_delay(&self, age_ms: u64) -> Duration {
        Duration::from_millis(self.postponed_for_ms.map_or(age_ms, |ms| age_ms.min(ms.min(0).unsigned_abs())))
    }
}

impl Queue {
    /// The event that has waited longest for a worker, apart from the delays that handlers have asked for. An event that
    /// is postponed again and again therefore hides no other.
    pub fn longest_waiting(&self) -> Option<&QueuedEvent> {
        let events = self.oldest.iter().chain(&self.first_due).filter(|event| event.postponement().is_none());
        events.min_by_key(|event| (std::cmp::Reverse(event.waiting_time()), event.seq))
    }

    /// A sentence that names the key which holds up the most events, or else that of the longest waiting event.
    pub fn blocker(&self) -> Option<String> {
        let event = self.failing_events.first().or(self.longest_waiting())?;
        let QueuedEvent { seq, topic, attempts, backlog, .. } = event;
        let key = event.key.as_ref().map_or("no key".to_owned(), |key| format!("key {key:?}"));
        Some(match event.is_failing {
            true => format!(
                "event {seq} ({key}, topic {topic}) is failing (attempts: {attempts}) and holds up {backlog} more"
            ),
            false => {
                let seconds = event.waiting_time().as_secs();
                format!("the oldest event (seq {seq}, {key}, topic {topic}) has waited for {seconds} s")
            }
        })
    }

    pub(super) async fn read(database: &Database<'_>, limit: u32) -> Result<Self> {
        // The counts read only the indexes.
        let lists = database.sql(&format!(
            r#"WITH failing AS MATERIALIZED (SELECT seq, {KEY_BACKLOG} FROM {{table}} e WHERE {{is_failing}}),
                postponed AS MATERIALIZED (SELECT seq FROM {{table}} e WHERE {{is_postponed}}),
                oldest AS MATERIALIZED (SELECT {FIELDS}, {KEY_BACKLOG} FROM {{table}} e ORDER BY seq LIMIT 1)
             SELECT json_build_object('pending', (SELECT count(*) FROM {{table}}), 'failing', (SELECT count(*) FROM failing),
                'postponed', (SELECT count(*) FROM postponed), 'oldest', (SELECT r FROM oldest r),
                'discarded', (SELECT count(*) FROM {{table_skipped}} WHERE discard IS NOT NULL),
                'firstDue', (SELECT (SELECT r FROM (SELECT {FIELDS}, {KEY_BACKLOG} FROM {{table}} e WHERE seq = ({FIRST_DUE})) r)
                    FROM oldest WHERE "postponedForMs" > -"ageMs"),
                'failingEvents', ARRAY(SELECT to_json(r) FROM (
                    SELECT {FIELDS}, backlog FROM (SELECT * FROM failing ORDER BY backlog DESC, seq LIMIT {limit}) f
                    JOIN {{table}} e USING (seq)) r ORDER BY backlog DESC, seq),
                'postponedEvents', ARRAY(SELECT to_json(r) FROM (
                    SELECT {FIELDS}, {KEY_BACKLOG} FROM (SELECT * FROM postponed ORDER BY seq LIMIT {limit}) p
                    JOIN {{table}} e USING (seq)) r ORDER BY seq)"#
        ));
        let [held, handled] = ["held", "handled"].map(|state| undone_events::summary(database, state));
        let query = format!(
            "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off;
             {lists}, 'held', {held}, 'handledUndone', {handled})"
        );
        let queue: Self = database.value(&query).await?;
        // A taken event counts as pending until its handler commits.
        let holder = if queue.pending > 0 { Holder::find(database, None).await? } else { None };
        Ok(Self { holder, ..queue })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event(seq: i64, age_ms: u64, postponed_for_ms: Option<i64>) -> Option<QueuedEvent> {
        let event = json!({
            "seq": seq, "topic": "t", "partition": 0, "offset": 0, "attempts": 0, "ageMs": age_ms, "sentAgeMs": age_ms,
            "retryInMs": 0, "postponedForMs": postponed_for_ms,
        });
        serde_json::from_value(event).unwrap()
    }

    #[test]
    fn an_event_waits_only_from_the_end_of_its_delay() {
        let longest = |oldest, first_due| {
            let queue = Queue { oldest, first_due, ..Queue::default() };
            queue.longest_waiting().map(|event| (event.seq, event.waiting_time().as_millis()))
        };
        assert_eq!(longest(event(1, 900, None), None), Some((1, 900)));
        assert_eq!(longest(event(1, 900, Some(50)), None), None);
        assert_eq!(longest(event(1, 900, Some(-50)), None), Some((1, 50)));
        assert_eq!(longest(event(1, 900, Some(-5000)), None), Some((1, 900)));
        for postponed_for_ms in [50, -50] {
            assert_eq!(longest(event(1, 900, Some(postponed_for_ms)), event(2, 700, None)), Some((2, 700)));
        }
    }
}
