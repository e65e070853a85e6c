//! The facts that a dead letter's headers give, and its identity.

use pillion_client::{ConsumedRecord, Header};
use ring::digest::{Context, SHA256};

pub(super) const SHARE_PREFIX: &str = "__dlq.errors.";
const CONNECTOR_PREFIX: &str = "pillion.dead-letter.";

/// A record of a dead-letter topic.
#[derive(Debug, Clone, Copy)]
pub struct Letter<'a>(pub &'a ConsumedRecord);

/// The key of a letter's state. A position alone would not do, because a recreated topic reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LetterId(pub(super) uuid::Uuid);

impl<'a> Letter<'a> {
    /// The header that marks a share group's replayed record. Its value is the group.
    pub const REPLAY_HEADER: &'static str = "pillion.replayed-for";

    /// Its identity.
    pub fn id(self) -> LetterId {
        LetterId::new(&self.0.headers, self.0.partition, self.0.offset, self.0.timestamp_ms)
    }

    /// The id of its event.
    pub fn event_id(self) -> Option<&'a str> {
        header(&self.0.headers, "", "id")
    }

    /// The reason for it; `None` if the record is not a dead letter.
    pub fn reason(self) -> Option<&'a str> {
        self.share("message").or_else(|| self.connector("reason"))
    }

    /// The share group that gave up on the record.
    pub fn group(self) -> Option<&'a str> {
        self.share("group")
    }

    /// The topic of a share group's record, or the table of a connector's row.
    pub fn origin(self) -> Option<&'a str> {
        self.share("topic").or_else(|| self.connector("table"))
    }

    /// The connector that wrote it.
    pub fn source(self) -> Option<&'a str> {
        self.connector("source")
    }

    /// A `__dlq.errors.*` header.
    pub fn share(self, name: &str) -> Option<&'a str> {
        header(&self.0.headers, SHARE_PREFIX, name)
    }

    fn connector(self, name: &str) -> Option<&'a str> {
        header(&self.0.headers, CONNECTOR_PREFIX, name)
    }
}

impl LetterId {
    /// A letter is identified by its origin, so the copies from a crash or from at-least-once delivery share a state.
    /// One whose headers do not identify that, such as a letter of Kafka's share groups, is identified by its position.
    pub fn new(headers: &[Header], partition: i32, offset: i64, timestamp_ms: i64) -> LetterId {
        let origin = match header(headers, SHARE_PREFIX, "group") {
            Some(_) => ["group", "topic.id", "partition", "offset"].map(|name| header(headers, SHARE_PREFIX, name)),
            None => ["source", "table", "lsn", "ordinal"].map(|name| header(headers, CONNECTOR_PREFIX, name)),
        };
        let mut digest = Context::new(&SHA256);
        if origin.contains(&None) {
            digest.update(format!("{partition}:{offset}:{timestamp_ms}").as_bytes());
        } else {
            for part in origin.into_iter().chain([header(headers, "", "id")]).flatten() {
                digest.update(part.as_bytes());
                digest.update(&[0]);
            }
        }
        LetterId(uuid::Uuid::from_slice(&digest.finish().as_ref()[..16]).unwrap_or_default())
    }
}

impl std::fmt::Display for LetterId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.simple().fmt(f)
    }
}

fn header<'a>(headers: &'a [Header], prefix: &str, name: &str) -> Option<&'a str> {
    let header = headers.iter().rfind(|header| header.key.strip_prefix(prefix) == Some(name))?;
    str::from_utf8(header.value.as_deref()?).ok()
}
