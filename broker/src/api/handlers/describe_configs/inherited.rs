//! What a topic's settings come to where the topic says nothing: the same for all topics of a request.

use pillion_wire::messages::describe_configs::DescribeConfigsSynonym;

use super::broker_settings::BrokerSettings;
use super::source;
use crate::api::replica_set::min_in_sync;
use crate::config::Layer;
use crate::config::topic::{ConfigKind, TOPIC_CONFIG_KEYS, TopicConfigKey};
use crate::state::BrokerState;

/// A setting as a topic inherits it.
pub(crate) struct Inherited {
    pub(crate) key: &'static TopicConfigKey,
    value: String,
    /// For `min.insync.replicas` in a replica set: the effective value for a configured one of 1, 2 and so on.
    effective: Vec<usize>,
    /// What it falls back to, nearest first.
    pub(super) synonyms: Vec<DescribeConfigsSynonym>,
}

impl Inherited {
    /// Every setting of a topic, in the table's order.
    pub(crate) fn all(broker: &BrokerState) -> Vec<Self> {
        let (defaults, settings) = (broker.topic_defaults(), BrokerSettings::of(broker));
        let inherited = |key: &'static TopicConfigKey| {
            let synonyms = settings.synonyms_of(key);
            // A list is told in the order it was given in.
            let given = synonyms.first().filter(|_| key.kind == ConfigKind::List).and_then(|first| first.value.clone());
            let view = broker.cluster.as_ref().filter(|_| key.name == "min.insync.replicas").map(|set| set.view());
            let effective = view.map_or_else(Vec::new, |view| {
                let highest = view.members.len().max(broker.config.floor() + 1);
                (1..=highest).map(|configured| min_in_sync(broker, &view, configured)).collect()
            });
            Self { key, value: given.unwrap_or_else(|| (key.show)(&defaults)), effective, synonyms }
        };
        TOPIC_CONFIG_KEYS.iter().map(inherited).collect()
    }

    /// The effective value for a topic whose own value is `set`.
    pub(crate) fn effective(&self, set: Option<&String>) -> String {
        let value = set.unwrap_or(&self.value);
        let limited = |configured: usize| self.effective.iter().take(configured).next_back();
        value.trim().parse().ok().and_then(limited).map_or_else(|| value.clone(), ToString::to_string)
    }

    /// Who said the value. kafka-topics shows everything that is not a default as the topic's own.
    pub(crate) fn source(&self) -> i8 {
        self.synonyms.first().map_or(source(Layer::BuiltIn), |first| first.source)
    }
}
