//! Gives the first handler of a type the events that were set aside, by reading them from the topics again.
//!
//! The database stores a record only if it has the fingerprint of such an event, and deletes that in the same transaction.
//! So nothing is delivered twice, and a new session can simply read from the start again. The writes replace the token like
//! any delivery, so a failover that loses one of them ends the session. Newer events of the type wait in the table until
//! the end, and hold up their keys.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pillion_client::{Assignment, Client, ClientError, ConsumedRecord, Offset};
use serde::Deserialize;
use tokio::time::sleep;

use super::batch::{Batch, record_bytes, type_name};
use super::database::Database;
use super::delivery::Counts;
use super::error::{Result, SubscriptionError};
use super::findings::Findings;
use super::maintenance::SETTLING_TIME;
use super::reader::Reader;
use super::room::Room;
use super::schema::TYPE_NAME;
use super::status::SubscriptionStatus;
use super::store::Store;
use crate::postgres::quoting::text_array;
use crate::readback::is_unknown;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A republished record has the time at which its row was inserted, which is earlier than its transaction's commit.
const TIME_MARGIN_MS: i64 = 86_400_000;
/// Another producer may send duplicates all the time.
const REPUBLISHING_TIME_MAX: Duration = Duration::from_mins(15);
/// The delay after a write that a handler has blocked. The delivery writes meanwhile.
const BUSY_DELAY: Duration = Duration::from_millis(100);

/// The catch-ups of one session. They run one after another.
pub(super) struct CatchUp<'a> {
    pub(super) database: &'a Database<'a>,
    pub(super) client: &'a Client,
    pub(super) store: &'a Store<'a>,
    pub(super) findings: &'a Findings,
    pub(super) status: &'a SubscriptionStatus,
    /// The writes that the delivery has yet to subtract from the table's room.
    pub(super) written: &'a Mutex<Counts>,
}

/// The types that a worker has first requested together.
#[derive(Deserialize)]
struct Plan {
    names: Vec<String>,
    topics: Vec<String>,
    /// The timestamp of the oldest record that was set aside.
    since_ms: i64,
}

/// The wait for missing events. After a restore of the broker, the connectors publish them again, and the delivery counts
/// them as duplicates.
struct Settling {
    publishing_since: Instant,
    quiet_since: Instant,
    duplicates: u64,
}

impl Settling {
    fn has_ended(&mut self, now: Instant, duplicates: u64, are_publishing: bool) -> bool {
        if !are_publishing {
            self.publishing_since = now;
        }
        if std::mem::replace(&mut self.duplicates, duplicates) != duplicates || !are_publishing {
            self.quiet_since = now;
        }
        now - self.quiet_since >= SETTLING_TIME || now - self.publishing_since >= REPUBLISHING_TIME_MAX
    }
}

impl CatchUp<'_> {
    /// Runs each catch-up that the status shows, until one fails.
    pub(super) async fn run(&self) -> Result<!> {
        loop {
            sleep(CHECK_INTERVAL).await;
            if self.status.event_types().is_catching_up()
                && let Some(plan) = self.next_plan().await?
            {
                Box::pin(self.deliver(&plan)).await?;
                let truncated = self.truncated_topics(&plan).await?;
                match self.store.end_catch_up(&plan.names).await? {
                    0 => tracing::info!("a new handler has got the events that were set aside"),
                    events => {
                        tracing::warn!(events, "a new handler has missed events that their topics no longer have");
                        self.status.update(|it| it.missed_topics.extend(truncated));
                    }
                }
            }
        }
    }

    async fn next_plan(&self) -> Result<Option<Plan>> {
        let query = "SELECT json_build_object('names', array_agg(DISTINCT name), 'topics', array_remove(array_agg(DISTINCT topic), NULL),
                'since_ms', coalesce(floor(1000 * extract(epoch FROM min(oldest_record_time)))::bigint, 0))
            FROM {table_types} LEFT JOIN unnest(topics) topic ON true WHERE catching_up_since IS NOT NULL
            GROUP BY catching_up_since ORDER BY catching_up_since LIMIT 1";
        self.database.value(&self.database.sql(query)).await
    }

    /// The offsets to read in each partition. They end with the log, because a restore can move events past the stored position.
    async fn ranges(&self, plan: &Plan) -> Result<BTreeMap<(String, i32), Range<i64>>> {
        let (admin, is_subscribed) = (self.client.admin(), self.database.config.topic_filter());
        // A record without a timestamp has the time 0, and no search finds it.
        let start = if plan.since_ms > TIME_MARGIN_MS {
            Offset::Timestamp(plan.since_ms - TIME_MARGIN_MS)
        } else {
            Offset::Earliest
        };
        let mut ranges = BTreeMap::new();
        for topic in plan.topics.iter().filter(|topic| is_subscribed(topic)) {
            match admin.describe_topics(std::slice::from_ref(topic)).await {
                Err(error) if is_unknown(&error) => continue,
                described => described?,
            };
            let ends = admin.list_stable_offsets(topic).await?;
            for (start, end) in admin.list_offsets(topic, start).await?.iter().zip(&ends) {
                let range = end.offset.map(|end| start.offset.unwrap_or(end).min(end)..end);
                ranges.extend(range.map(|range| ((topic.clone(), end.partition), range)));
            }
        }
        Ok(ranges)
    }

    /// The plan's topics that have deleted records, or have been deleted. The table does not record a missing event's topic.
    async fn truncated_topics(&self, plan: &Plan) -> Result<Vec<String>> {
        let (admin, is_subscribed) = (self.client.admin(), self.database.config.topic_filter());
        let mut truncated = Vec::new();
        for topic in plan.topics.iter().filter(|topic| is_subscribed(topic)) {
            let is_truncated = match admin.describe_topics(std::slice::from_ref(topic)).await {
                Err(error) if is_unknown(&error) => true,
                described => {
                    described?;
                    admin.list_offsets(topic, Offset::Earliest).await?.iter().any(|start| start.offset > Some(0))
                }
            };
            truncated.extend(is_truncated.then(|| topic.clone()));
        }
        Ok(truncated)
    }

    /// Reads the plan's records in the order of their times, and stores them. If events are missing at the end of the logs,
    /// it keeps reading until nothing has been published again for a while.
    async fn deliver(&self, plan: &Plan) -> Result<()> {
        let (config, ranges) = (self.database.config, self.ranges(plan).await?);
        let assignments = ranges.iter().map(|((topic, partition), range)| Assignment {
            topic: topic.clone(),
            partition: *partition,
            start: Offset::At(range.start),
        });
        let mut reader = Reader::new(config, self.client);
        reader.consumer.merge_by_time();
        reader.consumer.assign(assignments.collect()).await?;

        let (names, never) = (text_array(&plan.names), self.database.sql("{never}"));
        let mut room =
            Room::of_half(config, format!("{TYPE_NAME} = ANY ({names}) AND e.retry_at IS DISTINCT FROM {never}"));
        let is_chosen = |record: &ConsumedRecord| {
            plan.names.iter().any(|name| name.as_bytes() == type_name(record))
                && record_bytes(record) <= config.record_bytes_max
                && !self.findings.is_undone(record)
        };
        let is_unread = |reader: &Reader| {
            ranges
                .iter()
                .any(|((topic, partition), range)| reader.consumer.position(topic, *partition) < Some(range.end))
        };
        let (mut settling, mut next_check) = (None, Instant::now());
        loop {
            let mut records = poll(&mut reader).await?;
            records.retain(is_chosen);
            self.write(&records, &mut reader, &mut room).await?;
            if is_unread(&reader) || Instant::now() < next_check {
                continue;
            }
            let (now, duplicates) = (Instant::now(), self.status.update(|it| it.duplicates));
            let settling = settling.get_or_insert(Settling { publishing_since: now, quiet_since: now, duplicates });
            if settling.has_ended(now, duplicates, config.senders.are_publishing())
                || self.missing_events(plan).await? == 0
            {
                return Ok(());
            }
            next_check = Instant::now() + CHECK_INTERVAL;
        }
    }

    async fn missing_events(&self, plan: &Plan) -> Result<u64> {
        let (types, names) = (self.database.name("_types"), text_array(&plan.names));
        let query = format!(
            "SELECT greatest(sum(skipped), 0) FROM {types} WHERE name = ANY ({names}) AND catching_up_since IS NOT NULL"
        );
        self.database.value(&query).await
    }

    /// Writes the records as the room allows.
    async fn write(&self, mut records: &[ConsumedRecord], reader: &mut Reader, room: &mut Room) -> Result<()> {
        let config = self.database.config;
        while !records.is_empty() {
            if room.is_used_up() {
                reader.end_turn();
                room.measure(self.database).await?;
            }
            if room.is_used_up() {
                self.status.update(|it| it.full_at = Some(Instant::now()));
                reader.end_fetch_turn();
                room.wait().await;
                continue;
            }

            let (chunk, rest) = records.split_at(records.len().min(room.events_left() as usize));
            let chunk_bytes = chunk.iter().map(record_bytes).sum();
            let temporary = reader.prepare_write(config, chunk_bytes).await?;
            let mut batch = Batch::default();
            chunk.iter().for_each(|record| batch.push(record, config, None));
            let (events, is_blocked) = self.store.catch_up(&batch, temporary.as_ref()).await?;
            let bytes = chunk_bytes as u64 * events / chunk.len() as u64;
            room.occupy(events, bytes);
            self.note_write(events, bytes);

            // A key's later events must not be stored before these, so the whole chunk is sent again.
            if is_blocked {
                reader.end_turn();
                reader.end_fetch_turn();
                sleep(BUSY_DELAY).await;
            } else {
                records = rest;
            }
        }
        Ok(())
    }

    fn note_write(&self, events: u64, bytes: u64) {
        let mut written = self.written.lock();
        written.delivered += events;
        written.bytes += bytes;
    }
}

async fn poll(reader: &mut Reader) -> Result<Vec<ConsumedRecord>> {
    let polled = reader.poll().await;
    if reader.consumer.has_changed_source() {
        return Err(SubscriptionError::Changed);
    }
    match polled {
        // The delivery has not passed such a record either, unless a person has skipped it.
        Err(ClientError::Records { topic, partition, offset, .. }) => {
            let next = offset.max(reader.consumer.position(&topic, partition).unwrap_or(0)) + 1;
            reader.consumer.seek(&topic, partition, Offset::At(next))?;
            Ok(Vec::new())
        }
        polled => Ok(polled?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which the wait ends. `seen` gives each second's duplicates, and whether the connectors are publishing.
    fn end(seen: fn(u64) -> (u64, bool)) -> Option<u64> {
        let start = Instant::now();
        let mut settling = Settling { publishing_since: start, quiet_since: start, duplicates: 0 };
        (0..3600).find(|second| {
            let (duplicates, are_publishing) = seen(*second);
            settling.has_ended(start + Duration::from_secs(*second), duplicates, are_publishing)
        })
    }

    #[test]
    fn the_wait_outlasts_a_recovery_and_its_duplicates_but_not_endless_ones() {
        assert_eq!(end(|_| (0, true)), Some(30));
        assert_eq!(end(|second| (0, second > 1000)), Some(1030));
        assert_eq!(end(|second| (second.min(100), true)), Some(130));
        assert_eq!(end(|second| (second, true)), Some(900));
    }
}
