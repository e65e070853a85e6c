//! The groups that have yet to read a partition's records, for which retention and compaction wait.
//!
//! A *permanent* reader has the group setting `retained.topics.pattern`. A subscription sets it itself, and the console sets
//! it for the group of a long-running service. Such a group holds the matching topics until it is deleted. Any other group
//! holds the topics of its members and of its offsets, until those offsets expire or the disk gets low.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pillion_wire::ErrorCode;

use super::BrokerState;
use crate::config::group::{GroupConfig, RETAINED_TOPICS};
use crate::config::topic::ConfigChange;
use crate::coordinator::groups::coordinator::{HostedShard, OFFSETS_TOPIC};
use crate::coordinator::groups::description::GroupType;
use crate::metadata::catalogue::GroupConfigChangeError;
use crate::partition::Partition;
use crate::partition::scan::has_records;
use crate::storage::losses::SUBSCRIPTION;

/// A group, with its positions in the topics that it reads.
pub(crate) struct Reader {
    pub(crate) group: Arc<str>,
    pub(crate) has_members: bool,
    /// The topics that it holds until it is deleted.
    retained: Option<regex_lite::Regex>,
    /// The topics that its members subscribe to, if those are known.
    subscribed: Option<BTreeSet<String>>,
    /// The first unfinished offset, by topic and partition.
    offsets: BTreeMap<Arc<str>, BTreeMap<i32, i64>>,
    /// Whether it reads all partitions of its topics, and does not assign some of them to itself.
    reads_whole_topics: bool,
}

impl Reader {
    pub(crate) fn is_permanent(&self) -> bool {
        self.retained.is_some()
    }

    /// The group's position, if the partition has a record below `end` that it has yet to read. Blocks.
    pub(crate) fn first_unread(&self, partition: &Partition, end: i64) -> Option<i64> {
        let start = self.position(partition.topic(), partition.index())?.max(partition.offsets().log_start_offset);
        has_records(partition, start..end).then_some(start)
    }

    /// The offset from which the group needs a partition; `None` if it does not read that partition.
    fn position(&self, topic: &str, partition: i32) -> Option<i64> {
        let offsets = self.offsets.get(topic);
        let is_subscribed = self.subscribed.as_ref().map(|topics| topics.contains(topic));
        let is_retained = self.retained.as_ref().map(|pattern| pattern.is_match(topic));
        let reads_topic = match (is_subscribed, is_retained) {
            (Some(true), _) | (_, Some(true)) => true,
            // A subscription's pattern names all of its topics.
            (_, Some(false)) if self.group.starts_with(SUBSCRIPTION) => false,
            // The member that reads this topic may have stopped before the others.
            _ => offsets.is_some(),
        };
        if !reads_topic || topic.starts_with("__") {
            return None;
        }
        if let Some(offset) = offsets.and_then(|offsets| offsets.get(&partition)) {
            return Some(*offset);
        }
        // Members that have never committed keep their offsets elsewhere, and would hold every record for ever.
        let never_commits = self.has_members && self.offsets.is_empty();
        ((self.reads_whole_topics || self.is_permanent()) && !never_commits).then_some(0)
    }
}

impl BrokerState {
    /// Visits every group, one at a time. Blocks.
    ///
    /// # Errors
    /// The reason why a coordinator does not serve. Some groups have not been visited then.
    pub(crate) fn visit_readers(&self, visit: &mut dyn FnMut(&Reader)) -> Result<(), ErrorCode> {
        if self.groups.shards().next().is_none() && self.topics.by_name(OFFSETS_TOPIC).is_some() {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        // A subscription has its setting before its first commit creates the group.
        let mut unvisited = BTreeSet::from_iter(self.group_configs.permanent_readers());
        for shard in self.groups.shards() {
            for listed in shard.ask(|core, _| core.list())? {
                unvisited.remove(&*listed.group_id);
                visit(&self.reader(shard, listed.group_id, listed.group_type)?);
            }
        }
        for group in unvisited {
            visit(&Reader {
                retained: self.group_configs.get(&group).retained_topics(),
                group: group.into(),
                has_members: false,
                subscribed: None,
                offsets: BTreeMap::new(),
                reads_whole_topics: true,
            });
        }
        Ok(())
    }

    fn reader(&self, shard: &HostedShard, group: Arc<str>, group_type: GroupType) -> Result<Reader, ErrorCode> {
        let (members, subscribed) = shard.ask(|core, _| (core.member_count(&group), core.member_topics(&group)))?;
        let (offsets, reads_whole_topics) = match group_type {
            GroupType::Share => {
                let topic_ids = shard.ask(|core, _| core.share_topic_ids(&group))?;
                let readings = self.shares.readings(&group, &topic_ids)?;
                (readings.into_iter().map(|(topic, reading)| (topic, reading.offsets)).collect(), true)
            }
            GroupType::Classic | GroupType::Consumer => shard.ask(|core, _| {
                let committed = core.committed_by_topic(&group).into_iter();
                let offsets = committed.map(|(topic, offsets)| (topic, BTreeMap::from_iter(offsets))).collect();
                (offsets, core.has_had_members(&group))
            })?,
        };
        let retained = self.group_configs.get(&group).retained_topics();
        Ok(Reader { group, has_members: members > 0, retained, subscribed, offsets, reads_whole_topics })
    }

    /// Makes a group the permanent reader of the topics that match `pattern`, or an ordinary reader again. Blocks.
    ///
    /// # Errors
    /// [`GroupConfigChangeError`]. A pattern that is too long leaves the group as it is.
    pub(crate) fn set_retained_topics(
        &self,
        group: &str,
        pattern: Option<String>,
    ) -> Result<(), GroupConfigChangeError<!>> {
        let settings = self.settings.in_force();
        let change = [(RETAINED_TOPICS, pattern.map_or(ConfigChange::Delete, ConfigChange::Set))];
        let changed = |old: &GroupConfig| Ok(old.changed(change, settings.config()).unwrap_or_else(|_| old.clone()));
        self.group_configs.alter(&self.catalogue, group, false, changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A group without members that has committed offset 7 in partition 0 of `orders`.
    fn stopped() -> Reader {
        Reader {
            group: "billing".into(),
            has_members: false,
            retained: None,
            subscribed: None,
            offsets: BTreeMap::from([("orders".into(), BTreeMap::from([(0, 7)]))]),
            reads_whole_topics: true,
        }
    }

    fn positions(reader: &Reader) -> [Option<i64>; 3] {
        [("orders", 0), ("orders", 1), ("refunds", 0)].map(|(topic, partition)| reader.position(topic, partition))
    }

    #[test]
    fn a_stopped_group_needs_the_topics_of_its_offsets() {
        assert_eq!(positions(&stopped()), [Some(7), Some(0), None]);
        assert_eq!(positions(&Reader { reads_whole_topics: false, ..stopped() }), [Some(7), None, None]);
    }

    #[test]
    fn members_also_need_the_topics_that_they_subscribe_to() {
        let running = Reader { has_members: true, subscribed: Some(["refunds".to_owned()].into()), ..stopped() };
        assert_eq!(positions(&running), [Some(7), Some(0), Some(0)]);
        assert_eq!(positions(&Reader { offsets: BTreeMap::new(), ..running }), [None; 3]);
    }

    #[test]
    fn a_permanent_reader_needs_the_matching_topics_but_no_internal_one() {
        let permanent = |pattern| Reader {
            group: format!("{SUBSCRIPTION}billing").into(),
            retained: regex_lite::Regex::new(pattern).ok(),
            reads_whole_topics: false,
            ..stopped()
        };
        assert_eq!(positions(&permanent("^refunds$")), [None, None, Some(0)]);
        assert_eq!(positions(&permanent(".*")), [Some(7), Some(0), Some(0)]);
        assert_eq!(permanent(".*").position("__consumer_offsets", 0), None);
    }
}
