//! The broker's topics and group configs, as groups read them.

use std::sync::Arc;

use regex_lite::Regex;
use uuid::Uuid;

use super::super::modern::cluster::{Cluster, Timing, TopicShape};
use super::super::modern::record::Kind;
use crate::metadata::catalogue::{GroupConfigs, Topics};

/// The default has no topics.
#[derive(Default)]
pub(crate) struct BrokerCluster {
    pub(crate) topics: Arc<Topics>,
    pub(crate) group_configs: Arc<GroupConfigs>,
    /// `log.retention.readers=wait`.
    pub(crate) waits_for_readers: bool,
}

impl std::fmt::Debug for BrokerCluster {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("BrokerCluster").finish_non_exhaustive()
    }
}

impl Cluster for BrokerCluster {
    fn topics_version(&self) -> u64 {
        self.topics.snapshot().version()
    }

    fn topic(&self, name: &str) -> Option<TopicShape> {
        self.topics.by_name(name).map(|topic| TopicShape { id: topic.id, partitions: topic.partitions.len() })
    }

    fn topic_name(&self, id: Uuid) -> Option<Arc<str>> {
        self.topics.snapshot().by_id(&id).map(|topic| Arc::clone(&topic.name))
    }

    fn retained_topics(&self, group_id: &str) -> Option<Regex> {
        self.waits_for_readers.then(|| self.group_configs.get(group_id).retained_topics())?
    }

    fn timing(&self, group_id: &str, kind: Kind, defaults: Timing) -> Timing {
        let config = self.group_configs.get(group_id);
        let (session_timeout, heartbeat_interval, assignment_interval) = match kind {
            Kind::Consumer => (
                config.consumer_session_timeout,
                config.consumer_heartbeat_interval,
                config.consumer_assignment_interval,
            ),
            Kind::Share => {
                (config.share_session_timeout, config.share_heartbeat_interval, config.share_assignment_interval)
            }
        };
        Timing {
            session_timeout: session_timeout.unwrap_or(defaults.session_timeout),
            heartbeat_interval: heartbeat_interval.unwrap_or(defaults.heartbeat_interval),
            assignment_interval: assignment_interval.unwrap_or(defaults.assignment_interval),
        }
    }
}
