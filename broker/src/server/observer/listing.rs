//! Lists topics and groups one at a time, for callers that cannot hold a snapshot of all of them.

use std::ops::ControlFlow;

use super::{BrokerObserver, group_snapshot, sorted_groups, topic_snapshot};
use crate::metrics::{GroupSnapshot, TopicSnapshot};

impl BrokerObserver {
    /// A snapshot of one topic; `None` if it does not exist or the broker has stopped.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<TopicSnapshot> {
        let (state, earlier) = self.observed.counted()?;
        let topic = state.topics.by_name(name).filter(|_| self.visibility.shows_topic(name))?;
        Some(topic_snapshot(&topic, &earlier))
    }

    /// Visits the topics that `is_wanted` accepts in the order of their names, without the first `skip`, until `visit`
    /// breaks. Returns the number of wanted topics, or `None` once the broker has stopped. It may block.
    pub fn visit_topics(
        &self,
        is_wanted: &dyn Fn(&str) -> bool,
        skip: usize,
        visit: &mut dyn FnMut(TopicSnapshot) -> ControlFlow<()>,
    ) -> Option<usize> {
        let (state, earlier) = self.observed.counted()?;
        let mut topics = state.topics.snapshot().sorted();
        topics.retain(|topic| is_wanted(&topic.name) && self.visibility.shows_topic(&topic.name));
        let _ = topics.iter().skip(skip).try_for_each(|topic| visit(topic_snapshot(topic, &earlier)));
        Some(topics.len())
    }

    /// Visits groups as [`BrokerObserver::visit_topics`] visits topics. Each comes with its protocol type.
    pub fn visit_groups(
        &self,
        is_wanted: &dyn Fn(&str) -> bool,
        skip: usize,
        visit: &mut dyn FnMut(GroupSnapshot, &str) -> ControlFlow<()>,
    ) -> Option<usize> {
        self.visit_typed_groups(is_wanted, skip, &mut |group, protocol_type, _| visit(group, protocol_type))
    }

    /// As [`BrokerObserver::visit_groups`], with the group's type as a third argument: `classic`, `consumer` or `share`.
    pub fn visit_typed_groups(
        &self,
        is_wanted: &dyn Fn(&str) -> bool,
        skip: usize,
        visit: &mut dyn FnMut(GroupSnapshot, &str, &'static str) -> ControlFlow<()>,
    ) -> Option<usize> {
        let state = self.observed.state.upgrade()?;
        let (mut groups, topics) = (sorted_groups(&state), state.topics.snapshot());
        groups.retain(|(_, group)| is_wanted(&group.group_id) && self.visibility.shows_group(&group.group_id));
        let _ = groups.iter().skip(skip).try_for_each(|(shard, group)| {
            let seen = group_snapshot(&state, shard, group, &topics);
            seen.map_or(ControlFlow::Continue(()), |mut seen| {
                self.visibility.hide_topics_of(&mut seen);
                visit(seen, &group.protocol_type, group.group_type.name())
            })
        });
        Some(groups.len())
    }
}
