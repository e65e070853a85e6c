//! The assignors: `uniform` and `range` for consumer groups, and `simple` for share groups.
//!
//! Each returns the sorted partitions of every member, in the order of the input's members.

mod simple;
#[cfg(test)]
mod tests;
mod uniform;

pub(super) use simple::simple;
pub(super) use uniform::uniform;

use super::cluster::TopicShape;
use super::record::Partition;

/// A group as an assignor sees it.
#[derive(Debug)]
pub(super) struct Input<'a> {
    /// Sorted by id.
    pub(super) topics: Vec<TopicShape>,
    /// The distinct subscriptions, as sorted indexes into `topics`.
    pub(super) subscriptions: Vec<Vec<usize>>,
    /// Sorted by member id.
    pub(super) members: Vec<Candidate<'a>>,
}

#[derive(Debug)]
pub(super) struct Candidate<'a> {
    pub(super) instance_id: Option<&'a str>,
    /// An index into the input's subscriptions.
    pub(super) subscription: usize,
    /// The member's last target, sorted.
    pub(super) previous: &'a [Partition],
}

impl Input<'_> {
    /// The partitions of a member's last target that exist and that it still subscribes to, as topic index and partition.
    fn still_valid(&self, member: &Candidate<'_>) -> impl Iterator<Item = (usize, usize)> {
        let subscription = &self.subscriptions[member.subscription];
        member.previous.iter().filter_map(move |(id, index)| {
            let topic = self.topics.binary_search_by_key(id, |topic| topic.id).ok()?;
            let index = usize::try_from(*index).ok().filter(|index| *index < self.topics[topic].partitions)?;
            subscription.binary_search(&topic).is_ok().then_some((topic, index))
        })
    }

    fn partition(&self, topic: usize, index: usize) -> Partition {
        (self.topics[topic].id, i32::try_from(index).unwrap_or(i32::MAX))
    }

    /// The number of members that subscribe to each topic.
    fn subscriber_counts(&self) -> Vec<usize> {
        let mut counts = vec![0; self.topics.len()];
        for member in &self.members {
            self.subscriptions[member.subscription].iter().for_each(|topic| counts[*topic] += 1);
        }
        counts
    }
}

/// Gives each subscriber of a topic a contiguous range of its partitions. Members with the same subscription get the same
/// partition numbers of topics with equally many partitions. Static members are ordered by instance id, so that a restart
/// does not move their ranges.
pub(super) fn range(input: &Input<'_>) -> Vec<Vec<Partition>> {
    let mut order: Vec<usize> = (0..input.members.len()).collect();
    order.sort_by_key(|member| (input.members[*member].instance_id.is_none(), input.members[*member].instance_id));
    let subscribers = input.subscriber_counts();
    let mut served = vec![0; input.topics.len()];
    let mut targets = vec![Vec::new(); input.members.len()];
    for member in order {
        for &topic in &input.subscriptions[input.members[member].subscription] {
            let partitions = input.topics[topic].partitions;
            let (each, extra) = (partitions / subscribers[topic], partitions % subscribers[topic]);
            let start = |rank: usize| rank * each + rank.min(extra);
            let indexes = start(served[topic])..start(served[topic] + 1);
            targets[member].extend(indexes.map(|index| input.partition(topic, index)));
            served[topic] += 1;
        }
    }
    targets
}
