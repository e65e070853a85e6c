//! What a topic's settings say it will refuse. Pure.
//!
//! Invariant: only what every broker refuses is foreseen; in doubt the record is sent, and the broker decides.

use pillion_client::ConfigEntry;

use crate::router::{OutboxEvent, SIZE_LIMITS};

/// The default foresees nothing.
#[derive(Debug, Default)]
pub(super) struct TopicRules {
    batch_bytes_max: Option<usize>,
    is_compacted: bool,
}

impl TopicRules {
    pub(super) fn of(configs: &[ConfigEntry]) -> TopicRules {
        let value = |name: &str| configs.iter().find(|entry| entry.name == name)?.value.as_deref();
        TopicRules {
            batch_bytes_max: value("max.message.bytes").and_then(|bytes| bytes.parse().ok()),
            is_compacted: value("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
        }
    }

    /// Why the topic will not take this event, if that is sure.
    pub(super) fn refusal(&self, event: &OutboxEvent) -> Option<String> {
        let topic = &event.topic;
        if self.is_compacted && event.key.is_none() {
            return Some(format!("the record has no key, but the compacted topic {topic} requires one"));
        }
        // Compression is not counted, so the limit does not depend on the content.
        let parts = [&event.key, &event.value].into_iter().chain(event.headers.iter().map(|header| &header.value));
        let bytes: usize = parts.flatten().map(bytes::Bytes::len).sum();
        let limit = self.batch_bytes_max.filter(|limit| bytes > *limit)?;
        Some(format!(
            "a record of {bytes} bytes is too large for {topic}; raise its max.message.bytes, which is {limit}. {SIZE_LIMITS}"
        ))
    }
}
