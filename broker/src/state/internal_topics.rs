//! The broker's own topics: made with the first request that needs them, and taken over by their coordinators.

use pillion_wire::ErrorCode;

use crate::config::topic::{SHARE_STATE_SETTINGS, TopicConfig};
use crate::coordinator::groups::coordinator::OFFSETS_TOPIC;
use crate::coordinator::share::coordinator::SHARE_STATE_TOPIC;
use crate::coordinator::transactions::coordinator::TRANSACTIONS_TOPIC;
use crate::metadata::catalogue::Topic;
use crate::state::cluster::Phase;
use crate::state::{BrokerState, TopicChangeError, TopicRefusal, TopicSpec};

/// Pruning frees whole segments, so small ones keep the state topic small.
const SHARE_SEGMENT_BYTES: u32 = 4 << 20;

impl BrokerState {
    /// Becomes the coordinator of consumer groups. Blocks; must be called within the runtime.
    ///
    /// # Errors
    /// COORDINATOR_NOT_AVAILABLE when the topic cannot be made; the log says why. NOT_COORDINATOR on a member
    /// of a replica set that does not serve as the leader.
    pub(crate) fn lead_groups(&self) -> Result<(), ErrorCode> {
        let topic = self.internal_topic(OFFSETS_TOPIC, self.config.offsets_partitions)?;
        self.groups.lead(&topic.partitions);
        Ok(())
    }

    /// Becomes the coordinator of transactions; as [`BrokerState::lead_groups`].
    ///
    /// # Errors
    /// As there.
    pub(crate) fn lead_transactions(&self) -> Result<(), ErrorCode> {
        let topic = self.internal_topic(TRANSACTIONS_TOPIC, self.config.transactions_partitions)?;
        self.transactions.lead(&topic.partitions);
        Ok(())
    }

    /// Becomes the coordinator of share partitions; as [`BrokerState::lead_groups`].
    ///
    /// # Errors
    /// As there, and if a user's topic has the name of the state topic.
    pub(crate) fn lead_shares(&self) -> Result<(), ErrorCode> {
        let topic = self.internal_topic(SHARE_STATE_TOPIC, self.config.share_groups.state_partitions)?;
        if !topic.is_internal() {
            if self.topic_refusals.is_due() {
                tracing::error!(
                    "share groups are unavailable, because a user's topic is named {SHARE_STATE_TOPIC}. Copy its records to another topic and delete it"
                );
            }
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        self.shares.lead(&topic.partitions);
        Ok(())
    }

    fn internal_topic(&self, name: &str, partitions: i32) -> Result<std::sync::Arc<Topic>, ErrorCode> {
        if self.cluster.as_ref().is_some_and(|cluster| cluster.phase() != Phase::Serving) {
            return Err(ErrorCode::NotCoordinator);
        }
        if let Some(topic) = self.topics.by_name(name) {
            return Ok(topic);
        }
        // The write would time out, which ends the term.
        if self.cluster.as_ref().is_some_and(|cluster| cluster.view().commits_blocked()) {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        // Kafka's 100 MiB, or less on a small volume: an active segment is never compacted.
        let segment_bytes = self.topic_defaults().volume.internal_segment_bytes();
        let (segment_bytes, policy): (_, &[_]) = match name {
            SHARE_STATE_TOPIC => (segment_bytes.min(SHARE_SEGMENT_BYTES.into()).to_string(), &SHARE_STATE_SETTINGS),
            _ => (segment_bytes.to_string(), &[("cleanup.policy", "compact")]),
        };
        let entries = policy.iter().copied().chain([("segment.bytes", segment_bytes.as_str())]);
        let config = TopicConfig::new(entries, &self.topic_defaults()).map_err(|error| {
            tracing::error!(%error, "a setting of the internal topic {name} is invalid");
            ErrorCode::CoordinatorNotAvailable
        })?;
        match self.create_topics(vec![TopicSpec { name: name.to_owned(), partitions, config }]).pop() {
            Some(Ok(topic)) => Ok(topic),
            // Another connection was quicker.
            Some(Err(TopicRefusal::Change(TopicChangeError::Exists(_)))) => {
                self.topics.by_name(name).ok_or(ErrorCode::CoordinatorNotAvailable)
            }
            Some(Err(error)) => {
                tracing::error!(%error, "cannot create the internal topic {name}; its coordinator is unavailable until it is created");
                Err(ErrorCode::CoordinatorNotAvailable)
            }
            None => Err(ErrorCode::CoordinatorNotAvailable),
        }
    }
}
