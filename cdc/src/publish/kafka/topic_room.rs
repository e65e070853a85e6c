//! Decides whether an outbox row may create its topic.
//!
//! A row names its topic, so a bad deploy can name thousands. They would use up the broker's partitions, and exceed the number
//! that a subscription reads. Such a row is handled like any other that cannot be published, so by default the connector waits
//! at it. The stream has its original values, and those create the wrong topic as soon as there is room for it.

use std::time::{Duration, Instant};

use pillion_client::{AdminError, ErrorCode, TopicListing};

use crate::config::ConnectorConfig;
use crate::publish::{NoRoom, PublishError};

/// The partitions in the cluster from which the dead-letter topic is created in advance, while there is still room for it.
const CROWDED_PARTITIONS: usize = 16;
/// The time for which a refusal also applies to other new topics, so that a flood of bad rows needs few requests.
const REFUSAL_TIME: Duration = Duration::from_secs(1);
const FIX: &str = "If rows have named topics by mistake, first correct those rows, and run `pillion topic delete TOPIC` only once the connector has passed them";

pub(super) struct TopicRoom {
    /// The fixed start and end of the names that the router produces.
    prefix: String,
    suffix: String,
    /// `max.routed.partitions`.
    partitions_max: Option<usize>,
    has_dead_letters: bool,
    refusal: Option<(Instant, String)>,
}

/// The state of the cluster before a topic is created.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Room {
    /// The reason why no further topic may be created.
    pub(super) refusal: Option<String>,
    pub(super) needs_dead_letter_topic: bool,
}

impl TopicRoom {
    /// `None` if the connector creates topics without a check.
    pub(super) fn of(config: &ConnectorConfig) -> Option<Self> {
        let (partitions_max, has_dead_letters) =
            (config.kafka.routed_partitions_max, config.on_error.writes_dead_letters());
        let (prefix, suffix) = fixed_ends(&config.router.topic_replacement);
        let is_checked = !config.capture.is_enabled() && (has_dead_letters || partitions_max.is_some());
        is_checked.then_some(Self { prefix, suffix, partitions_max, has_dead_letters, refusal: None })
    }

    pub(super) fn judge(&self, topics: &[TopicListing]) -> Room {
        let partitions = |prefix: &str, suffix: &str| -> usize {
            let is_counted = |name: &str| name.starts_with(prefix) && name.ends_with(suffix) && !name.starts_with("__");
            let counted = topics.iter().filter(|topic| is_counted(&topic.name));
            counted.map(|topic| usize::try_from(topic.partitions).unwrap_or(0)).sum()
        };
        let Self { prefix, suffix, .. } = self;
        let routed = partitions(prefix, suffix);
        let refusal = self.partitions_max.filter(|limit| routed >= *limit).map(|limit| {
            format!("the topics named {prefix}*{suffix} have {routed} partitions, and max.routed.partitions is {limit}. {FIX}. Otherwise raise that setting, or create this topic with `pillion topic create TOPIC`")
        });
        Room { refusal, needs_dead_letter_topic: self.has_dead_letters && partitions("", "") >= CROWDED_PARTITIONS }
    }

    /// The error for `topic`, if another topic has just been refused.
    pub(super) fn recent_refusal(&self, topic: &str) -> Option<PublishError> {
        let (_, reason) = self.refusal.as_ref().filter(|(time, _)| time.elapsed() < REFUSAL_TIME)?;
        Some(self.error(topic, reason))
    }

    pub(super) fn refuse(&mut self, topic: &str, reason: String) -> PublishError {
        let error = self.error(topic, &reason);
        self.refusal = Some((Instant::now(), reason));
        error
    }

    /// A valid event may meet a full cluster too, so `on.error=skip` must not drop it.
    fn error(&self, topic: &str, reason: &str) -> PublishError {
        let message = NoRoom { topic: topic.to_owned(), reason: reason.to_owned() }.into();
        if self.has_dead_letters { PublishError::RecordRefused(message) } else { PublishError::Refused(message) }
    }
}

/// The text before the first group of a template for topic names, and after its last group.
fn fixed_ends(template: &str) -> (String, String) {
    let prefix = template.split(['$', '\\']).next().unwrap_or_default();
    let last_group = template.rsplit_once('$').map_or("", |(_, group)| group);
    let suffix = match last_group.split_once('}') {
        Some((_, end)) => end,
        None => last_group.trim_start_matches(|character: char| character.is_ascii_digit()),
    };
    (prefix.to_owned(), if template.contains('\\') { String::new() } else { suffix.to_owned() })
}

/// The cause and the fix, if the cluster has refused a topic for its number of partitions. Other policies have the same code,
/// and concern the connector's settings instead of a row.
pub(super) fn partition_limit(error: &PublishError) -> Option<String> {
    let PublishError::Refused(cause) = error else { return None };
    match cause.downcast_ref()? {
        AdminError::Refused { code: ErrorCode::PolicyViolation, message: Some(message), .. }
            if message.contains("partitions") =>
        {
            Some(format!("{} (POLICY_VIOLATION). {FIX}", message.trim_end_matches('.')))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room(partitions_max: Option<usize>, topics: &[(&str, i32)]) -> Room {
        room_of("outbox.event.${routedByValue}", partitions_max, topics)
    }

    fn room_of(template: &str, partitions_max: Option<usize>, topics: &[(&str, i32)]) -> Room {
        let listing = |&(name, partitions): &(&str, i32)| TopicListing {
            name: name.to_owned(),
            topic_id: uuid::Uuid::nil(),
            is_internal: false,
            partitions,
        };
        let (prefix, suffix) = fixed_ends(template);
        let room = TopicRoom { prefix, suffix, partitions_max, has_dead_letters: true, refusal: None };
        room.judge(&Vec::from_iter(topics.iter().map(listing)))
    }

    #[test]
    fn only_routed_topics_count_towards_the_limit() {
        let topics = [("outbox.event.a", 3), ("outbox.event.b", 3), ("other", 5), ("__consumer_offsets", 50)];
        assert_eq!(room(Some(7), &topics), Room { refusal: None, needs_dead_letter_topic: false });
        assert!(room(Some(6), &topics).refusal.unwrap().contains("have 6 partitions, and max.routed.partitions is 6"));
    }

    #[test]
    fn a_template_with_a_fixed_end_does_not_count_other_teams_topics() {
        let topics = [("order.events", 3), ("clicks", 900)];
        assert_eq!(room_of("${routedByValue}.events", Some(800), &topics).refusal, None);
        assert!(room_of("${routedByValue}.events", Some(3), &topics).refusal.unwrap().contains("*.events have 3"));
        assert_eq!(fixed_ends("a.${one}.$2"), ("a.".to_owned(), String::new()));
        assert_eq!(fixed_ends("$1.events"), (String::new(), ".events".to_owned()));
    }

    #[test]
    fn a_crowded_cluster_gets_the_dead_letter_topic_in_advance() {
        assert_eq!(room(None, &[("other", 16)]), Room { refusal: None, needs_dead_letter_topic: true });
    }
}
