//! The number of partitions in which each topic's keys are placed. It stays when partitions are added, so no key moves. Pure.
//!
//! The counts outlast a producer, and as headers of the progress record they outlast the process. Every commit writes them, so
//! only the first topics are stored with their names.
//!
//! ```text
//! header: key "partitions:" and the topic's name, value the number in decimal digits
//! header: key "topic-ids", value four bytes for each of those headers: a hash of the topic's id, or zero
//! header: key "more-partitions", value eight bytes for each further topic: 44 bits of a hash of its name and id, and 20 bits
//!         of the number
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use pillion_client::{Header, murmur2};

pub(super) const HEADER_PREFIX: &str = "partitions:";
const IDS_HEADER: &str = "topic-ids";
const UNNAMED_HEADER: &str = "more-partitions";
/// The topics whose ids are remembered.
const IDS_MAX: usize = 10_000;
/// The topics that every progress record names: the first that were seen.
const NAMED_MAX: usize = 128;
/// The further topics, which fill less than half of the largest record that a broker accepts by default.
const UNNAMED_MAX: usize = 60_000;
const COUNT_BITS: u32 = 20;
const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;

#[derive(Debug, Default)]
pub(super) struct PartitionCounts {
    named: BTreeMap<String, usize>,
    /// The counts by [`fingerprint`].
    unnamed: BTreeMap<u64, u64>,
    /// The hash of each topic's id. A recreated topic has another one, and none of the keys that were placed.
    ids: BTreeMap<String, u32>,
    /// The encoded headers, until something changes.
    headers: Option<Vec<Header>>,
}

impl PartitionCounts {
    /// Takes the counts of a progress record's headers in place of its own. Other headers are ignored.
    pub(super) fn resume(&mut self, headers: &[Header]) {
        let value = |name: &str| headers.iter().find(|header| &*header.key == name)?.value.as_deref();
        let entries = value(UNNAMED_HEADER).unwrap_or_default().as_chunks().0.iter().copied().map(u64::from_be_bytes);
        self.unnamed = entries.map(|entry| (entry >> COUNT_BITS, entry & COUNT_MASK)).collect();
        self.named.clear();
        self.headers = None;

        let mut ids = value(IDS_HEADER).unwrap_or_default().as_chunks().0.iter().copied().map(u32::from_be_bytes);
        for Header { key, value } in headers {
            let count = value.as_deref().and_then(|value| str::from_utf8(value).ok()?.parse().ok());
            if let Some((topic, count)) = key.strip_prefix(HEADER_PREFIX).zip(count) {
                self.named.insert(topic.to_owned(), count);
                self.ids.extend(ids.next().filter(|id| *id != 0).map(|id| (topic.to_owned(), id)));
            }
        }
    }

    /// Whether the topic had this id when it was last seen; `None` if either id is unknown.
    pub(super) fn has_id(&self, topic: &str, id: u128) -> Option<bool> {
        self.ids.get(topic).filter(|_| id != 0).map(|known| *known == hash(id))
    }

    pub(super) fn set_id(&mut self, topic: &str, id: u128) {
        let has_room = self.ids.len() < IDS_MAX || self.ids.contains_key(topic);
        if id != 0 && has_room && self.ids.insert(topic.to_owned(), hash(id)) != Some(hash(id)) {
            self.headers = None;
        }
    }

    /// The topics whose ids are known.
    pub(super) fn identified(&self) -> Vec<String> {
        self.ids.keys().cloned().collect()
    }

    /// Forgets a topic that was deleted. Returns whether it was known.
    pub(super) fn forget(&mut self, topic: &str) -> bool {
        self.headers = None;
        self.named.remove(topic).is_some() | self.ids.remove(topic).is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.named.is_empty() && self.unnamed.is_empty()
    }

    /// The number of partitions in which the keys of the topic with this id are placed.
    pub(super) fn count(&self, topic: &str, id: u128) -> Option<usize> {
        let named = self.named.get(topic).filter(|_| self.has_id(topic, id) != Some(false));
        named.copied().or_else(|| self.unnamed.get(&fingerprint(topic, id)).map(|count| *count as usize))
    }

    pub(super) fn set_count(&mut self, topic: &str, id: u128, count: usize) {
        self.headers = None;
        let fingerprint = fingerprint(topic, id);
        if self.named.len() < NAMED_MAX || self.named.contains_key(topic) {
            self.unnamed.remove(&fingerprint);
            self.named.insert(topic.to_owned(), count);
            self.set_id(topic, id);
        } else if self.unnamed.len() < UNNAMED_MAX || self.unnamed.contains_key(&fingerprint) {
            self.unnamed.insert(fingerprint, count as u64 & COUNT_MASK);
        }
    }

    /// The headers for the next progress record.
    pub(super) fn headers(&mut self) -> Vec<Header> {
        let Self { named, unnamed, ids, headers } = self;
        let encode = || {
            let header = |key: &str, value: Bytes| Header { key: key.into(), value: Some(value) };
            let counts =
                named.iter().map(|(topic, count)| header(&format!("{HEADER_PREFIX}{topic}"), count.to_string().into()));
            let ids = named.keys().flat_map(|topic| ids.get(topic).copied().unwrap_or(0).to_be_bytes());
            let further =
                unnamed.iter().flat_map(|(fingerprint, count)| (fingerprint << COUNT_BITS | count).to_be_bytes());
            let lists = [(IDS_HEADER, Bytes::from_iter(ids)), (UNNAMED_HEADER, Bytes::from_iter(further))];
            let lists = lists.into_iter().filter(|(_, value)| !value.is_empty());
            counts.chain(lists.map(|(key, value)| header(key, value))).collect()
        };
        headers.get_or_insert_with(encode).clone()
    }
}

/// Never zero.
fn hash(id: u128) -> u32 {
    ((id ^ id >> 32 ^ id >> 64 ^ id >> 96) as u32).max(1)
}

/// Identifies a topic in 44 bits. A cluster without topic ids has zero for `id`.
fn fingerprint(topic: &str, id: u128) -> u64 {
    (u64::from(murmur2(topic.as_bytes()) as u32) ^ id as u64 ^ (id >> 64) as u64) & (u64::MAX >> COUNT_BITS)
}
