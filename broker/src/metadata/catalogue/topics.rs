//! The topics in service, as every request sees them: one immutable snapshot, replaced as a whole.
//!
//! Snapshots share their structure, so a change copies one path of each tree and not every topic.

use std::ops::{Add, Bound};
use std::sync::Arc;

use parking_lot::RwLock;
use rpds::RedBlackTreeMapSync;
use uuid::Uuid;

use crate::config::PARTITION_BYTES;
use crate::config::topic::TopicConfig;
use crate::partition::Partition;
use crate::storage::names::{SHARE_STATE_TOPIC, is_internal};

/// The memory of a topic without its partitions, including its entry in the catalogue.
const TOPIC_BYTES: usize = 1_536;
/// The memory of one topic setting without its value.
const SETTING_BYTES: usize = 256;
/// Copies of a topic's name and of its settings' values, at the peak during a start.
const TEXT_COPIES: usize = 4;

/// The partitions and the memory that topics count against the broker's limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TopicUsage {
    pub(crate) partitions: usize,
    pub(crate) bytes: usize,
}

impl TopicUsage {
    /// The usage of one topic. Internal topics count nothing, so they can always be created.
    pub(crate) fn of(name: &str, partitions: usize, config: &TopicConfig) -> Self {
        if is_internal(name) {
            return Self::default();
        }
        let settings: usize = config.entries().values().map(|value| SETTING_BYTES + TEXT_COPIES * value.len()).sum();
        // Each partition has the name in the path of its directory.
        let of_partitions = partitions * (PARTITION_BYTES + name.len());
        Self { partitions, bytes: TOPIC_BYTES + TEXT_COPIES * name.len() + settings + of_partitions }
    }

    /// The amount by which this exceeds `other`.
    pub(crate) fn beyond(self, other: Self) -> Self {
        Self {
            partitions: self.partitions.saturating_sub(other.partitions),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

impl Add for TopicUsage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { partitions: self.partitions + other.partitions, bytes: self.bytes + other.bytes }
    }
}

/// A topic in service.
pub(crate) struct Topic {
    /// Its name.
    pub(crate) name: Arc<str>,
    /// Its id.
    pub(crate) id: Uuid,
    /// Its partitions, by number.
    pub(crate) partitions: Vec<Arc<Partition>>,
    /// Its settings.
    pub(crate) config: TopicConfig,
}

impl Topic {
    /// A partition by number.
    pub(crate) fn partition(&self, index: i32) -> Option<&Arc<Partition>> {
        self.partitions.get(usize::try_from(index).ok()?)
    }

    /// Whether it is one of the broker's own. A `__share_group_state` that a user created stays that user's topic.
    pub(crate) fn is_internal(&self) -> bool {
        is_internal(&self.name) && (&*self.name != SHARE_STATE_TOPIC || self.config.is_for_share_state())
    }

    /// Its share of the broker's limits.
    pub(crate) fn usage(&self) -> TopicUsage {
        TopicUsage::of(&self.name, self.partitions.len(), &self.config)
    }
}

/// All topics, by name and by id.
#[derive(Default, Clone)]
pub(crate) struct TopicsSnapshot {
    by_name: RedBlackTreeMapSync<Arc<str>, Arc<Topic>>,
    by_id: RedBlackTreeMapSync<Uuid, Arc<Topic>>,
    /// The names that have dots, by their spelling with underscores.
    dotted: RedBlackTreeMapSync<String, Arc<str>>,
    usage: TopicUsage,
    version: u64,
}

impl TopicsSnapshot {
    /// A number that grows with every change of the topics.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// A topic by name.
    pub(crate) fn by_name(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(name)
    }

    /// A topic by id.
    pub(crate) fn by_id(&self, id: &Uuid) -> Option<&Arc<Topic>> {
        self.by_id.get(id)
    }

    /// The name of the topic that is spelled `metric_name` when its dots are replaced with underscores.
    pub(crate) fn by_metric_name(&self, metric_name: &str) -> Option<&Arc<str>> {
        self.by_name(metric_name).map(|topic| &topic.name).or_else(|| self.dotted.get(metric_name))
    }

    /// All topics, in the order of their names.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.by_name.values()
    }

    /// The names from `first` on, in order.
    pub(crate) fn names_from<'a>(&'a self, first: &'a str) -> impl Iterator<Item = &'a str> {
        self.by_name.range::<str, _>((Bound::Included(first), Bound::Unbounded)).map(|(name, _)| &**name)
    }

    /// All topics, in the order of their names.
    pub(crate) fn sorted(&self) -> Vec<Arc<Topic>> {
        self.all().cloned().collect()
    }

    /// The usage of all topics together.
    pub(crate) fn usage(&self) -> TopicUsage {
        self.usage
    }

    fn insert(&mut self, topic: Arc<Topic>) {
        self.remove(&topic.name);
        self.usage = self.usage + topic.usage();
        if topic.name.contains('.') {
            self.dotted.insert_mut(topic.name.replace('.', "_"), Arc::clone(&topic.name));
        }
        self.by_id.insert_mut(topic.id, Arc::clone(&topic));
        self.by_name.insert_mut(Arc::clone(&topic.name), topic);
    }

    fn remove(&mut self, name: &str) {
        let Some(topic) = self.by_name(name).cloned() else { return };
        self.usage = self.usage.beyond(topic.usage());
        if name.contains('.') {
            self.dotted.remove_mut(&name.replace('.', "_"));
        }
        self.by_id.remove_mut(&topic.id);
        self.by_name.remove_mut(name);
    }
}

/// The snapshot in force.
#[derive(Default)]
pub(crate) struct Topics {
    current: RwLock<Arc<TopicsSnapshot>>,
}

impl Topics {
    /// The snapshot in force.
    pub(crate) fn snapshot(&self) -> Arc<TopicsSnapshot> {
        Arc::clone(&self.current.read())
    }

    /// A topic by name.
    pub(crate) fn by_name(&self, name: &str) -> Option<Arc<Topic>> {
        self.current.read().by_name(name).cloned()
    }

    /// Adds topics, replacing those of the same name.
    pub(crate) fn add(&self, topics: impl IntoIterator<Item = Arc<Topic>>) {
        self.change(|snapshot| topics.into_iter().for_each(|topic| snapshot.insert(topic)));
    }

    /// Takes topics out of service.
    pub(crate) fn remove(&self, names: &[&str]) {
        self.change(|snapshot| names.iter().for_each(|name| snapshot.remove(name)));
    }

    fn change(&self, change: impl FnOnce(&mut TopicsSnapshot)) {
        let mut current = self.current.write();
        let snapshot = Arc::make_mut(&mut current);
        snapshot.version += 1;
        change(snapshot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BrokerConfig;

    fn topic(name: &str) -> Arc<Topic> {
        let config = TopicConfig::inherited(&BrokerConfig::new("", "").topic_defaults());
        Arc::new(Topic { name: name.into(), id: Uuid::new_v4(), partitions: Vec::new(), config })
    }

    /// The bytes allocated to add and remove one topic while requests hold the earlier snapshots.
    fn bytes_for_one_more(count: usize) -> u64 {
        let topics = Topics::default();
        topics.add((0..count).map(|number| topic(&format!("orders.{number}"))));
        let added = topic("orders.new");
        let allocated = allocation_counter::measure(|| {
            let _before = topics.snapshot();
            topics.add([added]);
            let _between = topics.snapshot();
            topics.remove(&["orders.new"]);
        });
        allocated.bytes_total
    }

    #[test]
    fn a_change_does_not_copy_the_other_topics() {
        let (few, many) = (bytes_for_one_more(100), bytes_for_one_more(10_000));
        assert!(many < 4 * few, "{few} bytes with 100 topics, {many} with 10,000");
    }

    #[test]
    fn a_snapshot_keeps_what_it_had_and_a_removal_frees_name_and_usage() {
        let topics = Topics::default();
        topics.add([topic("a.b"), topic("a.b"), topic("__consumer_offsets")]);
        let before = topics.snapshot();
        topics.remove(&["a.b"]);
        assert_eq!(before.by_metric_name("a_b").map(|name| &**name), Some("a.b"));
        assert_eq!(before.usage(), topic("a.b").usage());
        assert_eq!(topics.snapshot().by_metric_name("a_b"), None);
        assert_eq!(topics.snapshot().usage(), TopicUsage::default());
    }
}
