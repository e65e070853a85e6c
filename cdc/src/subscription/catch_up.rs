//! Gives the first handler of a type the events that were set aside, by reading them from the topics again.
//!
//! The database stores a record only if it has the fingerprint of such an event, and deletes that in the same transaction.
//! So nothing is delivered twice, and a new session can simply read from the start again. The writes replace the token like
//! any delivery, so a failover that loses one of them ends the session. Newer events of the type wait in the table until
//! the end, and hold up their keys.

use std::collections::BTreeMap;
use std::time::Duration;

use pillion_client::{Assignment, Client, ClientError, ConsumedRecord, Offset};
use serde::Deserialize;
use tokio::time::sleep;

use super::batch::{Batch, record_bytes, type_name};
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::findings::Findings;
use super::reader::Reader;
use super::room::Room;
use super::schema::TYPE_NAME;
use super::status::SubscriptionStatus;
use super::store::Store;
use crate::postgres::quoting::text_array;
use crate::readback::is_unknown;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The delay after a write that a handler has blocked. The delivery writes meanwhile.
const BUSY_DELAY: Duration = Duration::from_millis(100);

/// The types that a worker has first requested together. Later ones follow, so that no type waits for another's room.
#[derive(Deserialize)]
struct Plan {
    names: Vec<String>,
    topics: Vec<String>,
    /// The timestamp of the oldest record that was set aside.
    since_ms: i64,
}

struct CatchUp<'a> {
    database: &'a Database<'a>,
    store: &'a Store<'a>,
    reader: Reader,
    room: Room,
    delivered: u64,
}

/// Runs each catch-up that the status shows, until one fails.
pub(super) async fn run(
    database: &Database<'_>,
    client: &Client,
    store: &Store<'_>,
    findings: &Findings,
    status: &SubscriptionStatus,
) -> Result<!> {
    loop {
        sleep(CHECK_INTERVAL).await;
        if status.event_types().is_catching_up()
            && let Some(plan) = Plan::read(database).await?
        {
            let delivered = Box::pin(deliver(database, client, store, findings, &plan)).await?;
            store.end_catch_up(&plan.names).await?;
            tracing::info!(
                types = plan.names.len(),
                events = delivered,
                "a new handler has got the events that were set aside"
            );
        }
    }
}

impl Plan {
    async fn read(database: &Database<'_>) -> Result<Option<Self>> {
        let query = "SELECT json_build_object('names', array_agg(DISTINCT name), 'topics', array_remove(array_agg(DISTINCT topic), NULL),
                'since_ms', coalesce(floor(1000 * extract(epoch FROM min(oldest_record_time)))::bigint, 0))
            FROM {table_types} LEFT JOIN unnest(topics) topic ON true WHERE catching_up_since IS NOT NULL
            GROUP BY catching_up_since ORDER BY catching_up_since LIMIT 1";
        database.value(&database.sql(query)).await
    }

    /// The offsets to read in each partition. They end with the log, because a restore can move events past the stored position.
    async fn ranges(
        &self,
        client: &Client,
        is_subscribed: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<(String, i32), (i64, i64)>> {
        let (admin, mut ranges) = (client.admin(), BTreeMap::new());
        // A record without a timestamp has the time 0, and no search finds it.
        let start = if self.since_ms > 0 { Offset::Timestamp(self.since_ms) } else { Offset::Earliest };
        for topic in self.topics.iter().filter(|topic| is_subscribed(topic)) {
            match admin.describe_topics(std::slice::from_ref(topic)).await {
                Err(error) if is_unknown(&error) => continue,
                described => described?,
            };
            let ends = admin.list_stable_offsets(topic).await?;
            for (start, end) in admin.list_offsets(topic, start).await?.iter().zip(&ends) {
                let range = start.offset.zip(end.offset).filter(|(start, end)| start < end);
                ranges.extend(range.map(|range| ((topic.clone(), end.partition), range)));
            }
        }
        Ok(ranges)
    }
}

/// Reads the plan's records in the order of their times, and returns the number of events that it has stored.
async fn deliver(
    database: &Database<'_>,
    client: &Client,
    store: &Store<'_>,
    findings: &Findings,
    plan: &Plan,
) -> Result<u64> {
    let config = database.config;
    let ranges = plan.ranges(client, config.topic_filter()).await?;
    let own_rows = format!(
        "{TYPE_NAME} = ANY ({}) AND e.retry_at IS DISTINCT FROM {}",
        text_array(&plan.names),
        database.sql("{never}")
    );
    let mut catch_up = CatchUp {
        database,
        store,
        reader: Reader::new(config, client),
        room: Room::of_half(config, own_rows),
        delivered: 0,
    };
    let assignments = ranges.iter().map(|((topic, partition), (start, _))| Assignment {
        topic: topic.clone(),
        partition: *partition,
        start: Offset::At(*start),
    });
    catch_up.reader.consumer.merge_by_time();
    catch_up.reader.consumer.assign(assignments.collect()).await?;

    let is_chosen = |record: &ConsumedRecord| {
        plan.names.iter().any(|name| name.as_bytes() == type_name(record))
            && record_bytes(record) <= config.record_bytes_max
            && !findings.is_undone(record)
    };
    while ranges
        .iter()
        .any(|((topic, partition), (_, end))| catch_up.reader.consumer.position(topic, *partition) < Some(*end))
    {
        let mut records = catch_up.poll().await?;
        records.retain(is_chosen);
        catch_up.write(&records).await?;
    }
    Ok(catch_up.delivered)
}

impl CatchUp<'_> {
    async fn poll(&mut self) -> Result<Vec<ConsumedRecord>> {
        let polled = self.reader.poll().await;
        if self.reader.consumer.has_changed_source() {
            return Err(SubscriptionError::Changed);
        }
        match polled {
            // The delivery has not passed such a record either, unless a person has skipped it.
            Err(ClientError::Records { topic, partition, offset, .. }) => {
                let next = offset.max(self.reader.consumer.position(&topic, partition).unwrap_or(0)) + 1;
                self.reader.consumer.seek(&topic, partition, Offset::At(next))?;
                Ok(Vec::new())
            }
            polled => Ok(polled?),
        }
    }

    /// Writes the records as the room allows.
    async fn write(&mut self, mut records: &[ConsumedRecord]) -> Result<()> {
        let config = self.database.config;
        while !records.is_empty() {
            if self.room.is_used_up() {
                self.reader.end_turn();
                self.room.measure(self.database).await?;
            }
            if self.room.is_used_up() {
                self.reader.end_fetch_turn();
                self.room.wait().await;
                continue;
            }

            let (chunk, rest) = records.split_at(records.len().min(self.room.events_left() as usize));
            let bytes = chunk.iter().map(record_bytes).sum();
            let temporary = self.reader.prepare_write(config, bytes).await?;
            let mut batch = Batch::default();
            chunk.iter().for_each(|record| batch.push(record, config, None));
            match self.store.catch_up(&batch, temporary.as_ref()).await? {
                Some(events) => {
                    self.room.occupy(events, if events > 0 { bytes as u64 } else { 0 });
                    self.delivered += events;
                    records = rest;
                }
                None => {
                    self.reader.end_turn();
                    self.reader.end_fetch_turn();
                    sleep(BUSY_DELAY).await;
                }
            }
        }
        Ok(())
    }
}
