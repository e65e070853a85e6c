//! The part of a stopped group's backlog that its lag omits.

use std::sync::Arc;

use pillion_broker::{BrokerObserver, GroupSnapshot, Position};

/// For a group without members: the offsets in partitions where it has committed nothing, for those of its first
/// `topics_max` topics that have any. It may block.
pub(crate) fn uncommitted(broker: &BrokerObserver, group: &GroupSnapshot, topics_max: usize) -> Vec<(Arc<str>, i64)> {
    if group.members > 0 {
        return Vec::new();
    }
    let of_topic = |(topic, committed): (Arc<str>, Vec<Position>)| {
        let others = (0..)
            .zip(broker.log_ranges(&topic))
            .filter(|(index, _)| committed.binary_search_by_key(index, |one| one.partition).is_err());
        let offsets: i64 = others.map(|(_, log)| log.end - log.start).sum();
        (offsets > 0).then_some((topic, offsets))
    };
    broker.positions(&group.name, topics_max).into_iter().filter_map(of_topic).collect()
}

/// The sum of [`uncommitted`].
pub(crate) fn uncommitted_total(broker: &BrokerObserver, group: &GroupSnapshot, topics_max: usize) -> i64 {
    uncommitted(broker, group, topics_max).iter().map(|(_, offsets)| offsets).sum()
}
