//! Watches for the results of replayed rows: the event's record in its topic, or a new dead letter.
//!
//! A replay only writes a row, and the connector decides about it later. A result is always a committed record that has
//! the event's id and follows the write. Nothing is concluded from the lack of one.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use pillion_client::{AclOperation, Client, ConsumedRecord};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Letter, LetterError, LetterId, access, extent_of};
use crate::readback::TopicReader;

/// The time for which the next result is awaited.
const RESULT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of a replay that has written its row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum ReplayResult {
    /// The event is in its topic.
    Published {
        /// The topic.
        topic: String,
    },
    /// The event has become a dead letter again.
    FailedAgain {
        /// The new letter's partition.
        partition: i32,
        /// The new letter's offset.
        offset: i64,
        /// The new letter's reason.
        reason: String,
    },
    /// Neither was seen in time, or the topics cannot be read.
    Unconfirmed,
}

/// The replays whose results are awaited, and the positions from which those can appear.
pub(super) struct ResultWatch<'a> {
    client: &'a Client,
    letter_topic: &'a str,
    memory_bytes: usize,
    /// The next offset to read in each partition of each topic. A partition without one is new.
    positions: BTreeMap<String, BTreeMap<i32, i64>>,
    /// The letters that await a result, by the id of their event.
    awaited: HashMap<String, LetterId>,
    results: HashMap<LetterId, ReplayResult>,
}

impl<'a> ResultWatch<'a> {
    pub(super) fn new(client: &'a Client, letter_topic: &'a str, memory_bytes: usize) -> Self {
        Self {
            client,
            letter_topic,
            memory_bytes,
            positions: BTreeMap::new(),
            awaited: HashMap::new(),
            results: HashMap::new(),
        }
    }

    /// Notes the ends of the topics in which a result can appear. Call it before the row is written.
    pub(super) async fn prepare(&mut self, destination: Option<&str>) {
        for topic in destination.into_iter().chain([self.letter_topic]) {
            // A topic that cannot be watched leaves the result unconfirmed, and must not prevent the replay.
            if !self.positions.contains_key(topic)
                && let Ok(ends) = self.ends(topic).await
            {
                self.positions.insert(topic.to_owned(), ends);
            }
        }
    }

    /// Awaits the result of a letter whose row has been written.
    pub(super) fn add(&mut self, letter: LetterId, event_id: Option<&str>) {
        self.results.insert(letter, ReplayResult::Unconfirmed);
        self.awaited.extend(event_id.map(|id| (id.to_owned(), letter)));
    }

    /// Returns a result for each added letter, and forgets them.
    pub(super) async fn finish(&mut self) -> HashMap<LetterId, ReplayResult> {
        let mut deadline = Instant::now() + RESULT_TIMEOUT;
        while !self.awaited.is_empty() && Instant::now() < deadline {
            let awaited_before = self.awaited.len();
            for topic in Vec::from_iter(self.positions.keys().cloned()) {
                if !matches!(timeout_at(deadline, self.read(&topic)).await, Ok(Ok(()))) {
                    self.positions.remove(&topic);
                }
            }
            if self.awaited.len() < awaited_before {
                deadline = Instant::now() + RESULT_TIMEOUT;
            } else {
                sleep(POLL_INTERVAL).await;
            }
        }
        self.positions.clear();
        self.awaited.clear();
        std::mem::take(&mut self.results)
    }

    async fn ends(&self, topic: &str) -> Result<BTreeMap<i32, i64>, LetterError> {
        if !self.is_readable(topic).await? {
            return Ok(BTreeMap::new());
        }
        let extent = extent_of(self.client, topic).await?;
        Ok(extent.0.into_iter().map(|(partition, range)| (partition, range.end)).collect())
    }

    /// The cluster would log a request for a topic that the ACLs deny.
    async fn is_readable(&self, topic: &str) -> Result<bool, LetterError> {
        Ok(access::is_visible(self.client, topic).await?
            && access::permits(self.client, topic, &[AclOperation::Read]).await? == Some(true))
    }

    /// Reads the records that a topic has received since the last call.
    async fn read(&mut self, topic: &str) -> Result<(), LetterError> {
        let is_known = self.positions.get(topic).is_some_and(|positions| !positions.is_empty());
        if !is_known && !self.is_readable(topic).await? {
            return Ok(());
        }
        let mut extent = extent_of(self.client, topic).await?;
        let positions = self.positions.entry(topic.to_owned()).or_default();
        for (partition, range) in &mut extent.0 {
            range.start = range.start.max(positions.insert(*partition, range.end).unwrap_or(0));
        }
        let mut reader = TopicReader::new(self.client, topic, &extent).within(self.memory_bytes);
        while !self.awaited.is_empty()
            && let Some(records) = reader.next().await?
        {
            records.iter().for_each(|record| self.observe(topic, record));
        }
        Ok(())
    }

    fn observe(&mut self, topic: &str, record: &ConsumedRecord) {
        let letter = Letter(record);
        let Some(event_id) = letter.event_id() else { return };
        let Some(&replayed) = self.awaited.get(event_id) else { return };
        let result = if topic != self.letter_topic {
            ReplayResult::Published { topic: topic.to_owned() }
        } else if let Some(reason) = letter.reason().filter(|_| letter.id() != replayed) {
            ReplayResult::FailedAgain { partition: record.partition, offset: record.offset, reason: reason.to_owned() }
        } else {
            // At-least-once delivery can repeat the replayed letter itself.
            return;
        };
        self.awaited.remove(event_id);
        self.results.insert(replayed, result);
    }
}
