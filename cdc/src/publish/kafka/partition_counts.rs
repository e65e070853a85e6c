//! How many partitions each topic had when the connector placed keys in it (`on.partitions.changed`). Pure.
//!
//! The counts outlast a producer, and as headers of the progress record the process: a supervisor that starts a stopped
//! connector again must not move keys by that.
//!
//! ```text
//! header: key "partitions:" and the topic's name, value the number in decimal digits
//! header: key "topic-ids", value four bytes for each of those headers: a hash of the topic's id, or zero
//! ```

use std::collections::BTreeMap;

use pillion_client::Header;
use thiserror::Error;

use crate::config::OnPartitionsChanged;

pub(super) const HEADER_PREFIX: &str = "partitions:";
const IDS_HEADER: &str = "topic-ids";
/// Topics that are remembered.
const TOPICS_MAX: usize = 10_000;
/// Those of them that every progress record names: the first that were seen.
const HEADERS_MAX: usize = 128;

/// A topic in which keys would move.
#[derive(Debug, PartialEq, Eq, Error)]
#[error(
    "topic {topic} has {now} partitions but had {before}, so keys would move to other partitions. Let its consumers \
     read the existing records, then run with on.partitions.changed=allow until a row has been published to it"
)]
pub(super) struct PartitionsChanged {
    pub(super) topic: String,
    pub(super) before: usize,
    pub(super) now: usize,
}

#[derive(Debug, Default)]
pub(super) struct PartitionCounts {
    by_topic: BTreeMap<String, usize>,
    headers: Vec<Header>,
    /// The hash of each topic's id. A recreated topic has another one, and none of the keys that were placed.
    ids: BTreeMap<String, u32>,
}

impl PartitionCounts {
    /// Takes the counts of a progress record's headers in place of its own. Other headers are ignored.
    pub(super) fn resume(&mut self, headers: &[Header]) {
        (self.by_topic, self.headers) = Default::default();
        let ids = headers.iter().find(|header| &*header.key == IDS_HEADER).and_then(|header| header.value.as_deref());
        let mut ids = ids.unwrap_or_default().as_chunks().0.iter().copied().map(u32::from_be_bytes);
        for Header { key, value } in headers {
            let count = value.as_deref().and_then(|value| str::from_utf8(value).ok()?.parse().ok());
            if let Some((topic, count)) = key.strip_prefix(HEADER_PREFIX).zip(count) {
                self.remember(topic, count);
                self.ids.extend(ids.next().filter(|id| *id != 0).map(|id| (topic.to_owned(), id)));
            }
        }
    }

    /// Whether the topic had this id when it was last seen; `None` if either id is unknown.
    pub(super) fn has_id(&self, topic: &str, id: u128) -> Option<bool> {
        self.ids.get(topic).filter(|_| id != 0).map(|known| *known == hash(id))
    }

    pub(super) fn set_id(&mut self, topic: &str, id: u128) {
        if id != 0 && (self.ids.len() < TOPICS_MAX || self.ids.contains_key(topic)) {
            self.ids.insert(topic.to_owned(), hash(id));
        }
    }

    /// The topics whose ids are known.
    pub(super) fn identified(&self) -> Vec<String> {
        self.ids.keys().cloned().collect()
    }

    /// Forgets a topic that was deleted. Returns whether it was known.
    pub(super) fn forget(&mut self, topic: &str) -> bool {
        self.headers.retain(|header| header.key.strip_prefix(HEADER_PREFIX) != Some(topic));
        self.by_topic.remove(topic).is_some() | self.ids.remove(topic).is_some()
    }

    /// The number of partitions by which the topic's keys were last placed.
    pub(super) fn count(&self, topic: &str) -> Option<usize> {
        self.by_topic.get(topic).copied()
    }

    /// Remembers what a topic has `now`, unless it had another number and that is to stop the connector.
    pub(super) fn check(
        &mut self,
        topic: &str,
        now: usize,
        on_change: OnPartitionsChanged,
    ) -> Result<(), PartitionsChanged> {
        match self.by_topic.get(topic) {
            Some(&before) if before != now && on_change == OnPartitionsChanged::Stop => {
                Err(PartitionsChanged { topic: topic.to_owned(), before, now })
            }
            _ => {
                self.remember(topic, now);
                Ok(())
            }
        }
    }

    /// For the next progress record.
    pub(super) fn headers(&self) -> Vec<Header> {
        let id = |header: &Header| self.ids.get(&header.key[HEADER_PREFIX.len()..]).copied().unwrap_or(0);
        let ids: Vec<u8> = self.headers.iter().map(id).flat_map(u32::to_be_bytes).collect();
        let ids = (!ids.is_empty()).then(|| Header { key: IDS_HEADER.into(), value: Some(ids.into()) });
        self.headers.iter().cloned().chain(ids).collect()
    }

    fn remember(&mut self, topic: &str, count: usize) {
        if self.by_topic.len() < TOPICS_MAX || self.by_topic.contains_key(topic) {
            self.by_topic.insert(topic.to_owned(), count);
        }
        let key = format!("{HEADER_PREFIX}{topic}").into();
        self.headers.retain(|header| header.key != key);
        if self.headers.len() < HEADERS_MAX {
            self.headers.push(Header { key, value: Some(count.to_string().into()) });
        }
    }
}

/// Never zero.
fn hash(id: u128) -> u32 {
    ((id ^ id >> 32 ^ id >> 64 ^ id >> 96) as u32).max(1)
}
