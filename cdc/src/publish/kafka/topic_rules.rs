//! What a topic's settings say it will refuse. Pure.
//!
//! Invariant: only what every broker refuses is foreseen; in doubt the record is sent, and the broker decides.

use pillion_client::ConfigEntry;

use crate::config::EVENT_OVERHEAD;
use crate::router::{OutboxEvent, SIZE_LIMITS};

/// The default foresees nothing.
#[derive(Debug, Default)]
pub(crate) struct TopicRules {
    batch_bytes_max: Option<usize>,
    is_compacted: bool,
}

impl TopicRules {
    pub(crate) fn of(configs: &[ConfigEntry]) -> TopicRules {
        Self::of_values(|name| configs.iter().find(|entry| entry.name == name)?.value.as_deref())
    }

    /// The rules of a topic that is created with these settings. The cluster's defaults are unknown.
    pub(crate) fn of_new_topic(configs: &[(String, String)]) -> TopicRules {
        Self::of_values(|name| configs.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str()))
    }

    fn of_values<'a>(value: impl Fn(&str) -> Option<&'a str>) -> TopicRules {
        TopicRules {
            batch_bytes_max: value("max.message.bytes").and_then(|bytes| bytes.parse().ok()),
            is_compacted: value("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
        }
    }

    /// Whether the topic's size limit may be too low for this event, and is below `wanted_bytes`, which suffices.
    pub(crate) fn needs_raising(&self, event: &OutboxEvent, wanted_bytes: usize) -> bool {
        let bytes = content_bytes(event);
        let is_too_low = |limit: usize| limit < wanted_bytes && limit < bytes + EVENT_OVERHEAD;
        bytes <= wanted_bytes && self.batch_bytes_max.is_some_and(is_too_low)
    }

    /// Assumes that the topic's size limit has been raised.
    pub(crate) fn raise_size_limit(&mut self, bytes: usize) {
        self.batch_bytes_max = Some(bytes);
    }

    /// Why the topic will not take this event, if that is sure.
    pub(crate) fn refusal(&self, event: &OutboxEvent) -> Option<String> {
        let topic = &event.topic;
        if self.is_compacted && event.key.is_none() {
            return Some(format!("the record has no key, but the compacted topic {topic} requires one"));
        }
        let bytes = content_bytes(event);
        let limit = self.batch_bytes_max.filter(|limit| bytes > *limit)?;
        Some(format!(
            "a record of {bytes} bytes is too large for {topic}, whose max.message.bytes is {limit}. {SIZE_LIMITS}"
        ))
    }
}

/// The reason why the producer will not send this event, if its value alone exceeds `max.request.size`.
pub(crate) fn request_refusal(event: &OutboxEvent, max_request_size: Option<usize>) -> Option<String> {
    let bytes = event.value.as_ref().map_or(0, bytes::Bytes::len);
    let limit = max_request_size.filter(|limit| bytes > *limit)?;
    Some(format!("a record of {bytes} bytes is larger than max.request.size, which is {limit}. {SIZE_LIMITS}"))
}

/// Compression is not counted, so a limit does not depend on the content.
fn content_bytes(event: &OutboxEvent) -> usize {
    let parts = [&event.key, &event.value].into_iter().chain(event.headers.iter().map(|header| &header.value));
    parts.flatten().map(bytes::Bytes::len).sum()
}
