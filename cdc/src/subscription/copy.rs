//! Prepares a subscription that was restored from another deployment's dump for topics that are rebuilt from the outboxes.
//!
//! It reads those topics from their starts, and its remembered ids filter the events that the original had delivered. An
//! outbox can also have rows from before the oldest of those ids. Their events are added to the ids here.

use std::collections::BTreeMap;
use std::time::Duration;

use pillion_client::{Assignment, Client, ConsumedRecord, Offset};
use serde::Deserialize;
use tokio::time::Instant;

use super::batch::Identity;
use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::position::Log;
use super::reader::Reader;
use super::repeats::FORMER_ID_RETENTION;
use super::store::{IDS_LOST, Positions};
use super::topics::{self, Topics};
use crate::admin::copy::OldRows;
use crate::config::ConnectorConfig;

const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which an event may be on its way to a running subscription.
const TRANSIT_TIME: Duration = Duration::from_secs(60);

/// A subscription that has forgotten the positions of its original.
pub struct CopiedSubscription<'a> {
    database: Database<'a>,
    /// See [`Memory::begins_ms`].
    begins_ms: Option<i64>,
    /// The offset of each partition up to which the records are those of earlier senders.
    examined: BTreeMap<(String, i32), i64>,
}

/// The facts that show how far back the remembered ids reach. Times are in milliseconds since 1970.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
struct Memory {
    /// The time at which the subscription was last known to run.
    seen_ms: Option<i64>,
    oldest_id_ms: Option<i64>,
    has_lost_ids: bool,
}

impl<'a> CopiedSubscription<'a> {
    /// Deletes the positions and the original's reports. The waiting events and the remembered ids stay.
    ///
    /// # Errors
    /// If the database or its tables cannot be used.
    pub async fn forget_positions(config: &'a SubscriptionConfig) -> Result<Self> {
        let database = Database::open(config).await?;
        let statements = format!(
            "UPDATE {{table_owner}} SET token = ~token, error = NULL, cluster_id = NULL, database_id = NULL,
                database_address = NULL, database_name = NULL;
             DELETE FROM {{table_checkpoints}};
             DELETE FROM {{table_offsets}};
             DELETE FROM {{table_undone}} WHERE state <> 'held';
             SELECT json_build_object(
                'seen_ms', (SELECT (1000 * extract(epoch FROM seen_at))::bigint FROM {{table_owner}}),
                'oldest_id_ms', (SELECT (1000 * extract(epoch FROM min(stored_at)))::bigint FROM {{table_ids}}),
                'has_lost_ids', EXISTS (SELECT FROM {{table_ids}} WHERE hash = '{IDS_LOST}'))"
        );
        let memory: Memory = database.value(&database.sql(&statements)).await?;
        let begins_ms = match config.id_header {
            Some(_) => memory.begins_ms(config.id_retention, config.starts_at_end),
            // Without ids, no event is recognized in a rebuilt topic.
            None => Some(i64::from(u32::MAX) * 1000),
        };
        Ok(Self { database, begins_ms, examined: BTreeMap::new() })
    }

    /// Remembers the sender's events that are older than the subscription's memory. Call it as soon as that sender has
    /// published its outbox, because the records since the last call count as its own.
    ///
    /// # Errors
    /// If a database or the cluster cannot be used.
    pub async fn remember_old_events(&mut self, sender: &ConnectorConfig) -> Result<()> {
        let (Some(begins_ms), config) = (self.begins_ms, self.database.config) else { return Ok(()) };
        let old_rows = OldRows::find(sender, begins_ms).await?;
        let client = topics::connect(config).await?;
        let admin = client.admin();
        for log in Topics::list(&admin, config, &Positions::new()).await?.logs(&admin).await? {
            let start = self.examined.insert((log.topic.clone(), log.partition), log.end).unwrap_or(log.start);
            if let Some(old_rows) = &old_rows {
                self.remember_in(&client, &log, start, old_rows).await?;
            }
        }
        client.shutdown().await;
        Ok(())
    }

    async fn remember_in(&self, client: &Client, log: &Log, start: i64, old_rows: &OldRows) -> Result<()> {
        let (config, Log { topic, partition, .. }) = (self.database.config, log);
        let mut reader = Reader::new(config, client);
        let assignment = Assignment { topic: topic.clone(), partition: *partition, start: Offset::At(start) };
        reader.consumer.assign(vec![assignment]).await?;
        let mut deadline = Instant::now() + READ_TIMEOUT;
        while reader.consumer.position(topic, *partition) < Some(log.end) {
            if Instant::now() > deadline {
                return Err(SubscriptionError::Unavailable(format!("{topic}-{partition} cannot be fetched")));
            }
            let records = reader.poll().await?;
            if records.is_empty() {
                continue;
            }
            let old_ids = old_rows.among(records.iter().filter_map(row_id)).await?;
            let old_records = records.iter().filter(|record| row_id(record).is_some_and(|id| old_ids.contains(id)));
            let hashes = Vec::from_iter(old_records.map(|record| Identity::of(record, config).hash.to_string()));
            // This time keeps the beginning of the memory where it is, in case the command is repeated.
            let statement = format!(
                "INSERT INTO {} (hash, stored_at) SELECT unnest('{{{}}}'::uuid[]), least(to_timestamp({} / 1000.0), now())
                 ON CONFLICT DO NOTHING",
                self.database.name("_ids"),
                hashes.join(","),
                old_rows.before_ms
            );
            self.database.value::<()>(&statement).await?;
            deadline = Instant::now() + READ_TIMEOUT;
        }
        Ok(())
    }
}

impl Memory {
    /// The time before which a sent event may have been delivered and forgotten, or have preceded the subscription.
    /// Returns `None` if the subscription has never run.
    ///
    /// The oldest id alone is not enough, because a new subscription has no id yet of the events in its backlog.
    fn begins_ms(self, id_retention: Option<Duration>, starts_at_end: bool) -> Option<i64> {
        let shortest_reach = match id_retention {
            _ if starts_at_end || self.has_lost_ids => TRANSIT_TIME,
            // The retention may have been shorter before.
            retention => retention.unwrap_or(Duration::MAX).min(FORMER_ID_RETENTION),
        };
        let reached_ms = self.seen_ms? - shortest_reach.as_millis() as i64;
        Some(self.oldest_id_ms.map_or(reached_ms, |oldest_ms| oldest_ms.min(reached_ms)))
    }
}

fn row_id(record: &ConsumedRecord) -> Option<&str> {
    let header = record.headers.iter().rfind(|header| *header.key == *"id")?;
    str::from_utf8(header.value.as_deref()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 24 * 3600 * 1000;

    #[test]
    fn the_memory_begins_at_the_oldest_id_unless_a_backlog_may_precede_that() {
        let days = |count: u64| Some(Duration::from_hours(24 * count));
        let memory = |oldest_day: Option<i64>| Memory {
            seen_ms: Some(100 * DAY_MS),
            oldest_id_ms: oldest_day.map(|day| day * DAY_MS),
            has_lost_ids: false,
        };
        let forgetful = Memory { has_lost_ids: true, ..memory(Some(99)) };
        for (name, memory, retention, starts_at_end, expected) in [
            ("expired ids", memory(Some(79)), days(21), false, Some(79 * DAY_MS)),
            ("all ids expired", memory(None), days(21), false, Some(93 * DAY_MS)),
            ("new with a backlog", memory(Some(99)), None, false, Some(93 * DAY_MS)),
            ("short retention", memory(Some(99)), days(1), false, Some(99 * DAY_MS)),
            ("started at the end", memory(Some(99)), days(21), true, Some(99 * DAY_MS)),
            ("nothing since the end", memory(None), days(21), true, Some(100 * DAY_MS - 60_000)),
            ("lost ids", forgetful, days(21), false, Some(99 * DAY_MS)),
            ("never started", Memory::default(), days(21), false, None),
        ] {
            assert_eq!(memory.begins_ms(retention, starts_at_end), expected, "{name}");
        }
    }
}
