//! How many partitions each topic had when the connector placed keys in it (`on.partitions.changed`). Pure.
//!
//! The counts outlast a producer, and as headers of the progress record the process: a supervisor that starts a stopped
//! connector again must not move keys by that.
//!
//! ```text
//! header: key "partitions:" and the topic's name, value the number in decimal digits
//! ```

use std::collections::BTreeMap;

use pillion_client::Header;
use thiserror::Error;

use crate::config::OnPartitionsChanged;

const HEADER_PREFIX: &str = "partitions:";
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
}

impl PartitionCounts {
    /// What a progress record's headers say; others among them are passed over.
    pub(super) fn of(headers: &[Header]) -> PartitionCounts {
        let mut counts = PartitionCounts::default();
        for Header { key, value } in headers {
            let count = value.as_deref().and_then(|value| str::from_utf8(value).ok()?.parse().ok());
            if let Some((topic, count)) = key.strip_prefix(HEADER_PREFIX).zip(count) {
                counts.remember(topic, count);
            }
        }
        counts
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
        self.headers.clone()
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
