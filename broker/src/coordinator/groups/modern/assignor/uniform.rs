//! The `uniform` assignor: as balanced as the subscriptions allow, and moving as few partitions as it can.
//!
//! Members keep what they may keep. Free partitions go to their least loaded subscriber. Then partitions move from the
//! most loaded members for as long as a subscriber has at least two fewer.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::super::record::Partition;
use super::Input;

/// Balancing stops after this many lookups, so that thousands of distinct subscriptions cannot hold up the shard. The
/// assignment is valid at every step, and the next one continues from it.
const BALANCING_STEPS_MAX: usize = 2_000_000;

struct Loads<'a> {
    input: &'a Input<'a>,
    /// The partitions of each member, by topic. No list is empty.
    held: Vec<BTreeMap<usize, Vec<usize>>>,
    counts: Vec<usize>,
    /// The members of each subscription, as partition count and member.
    by_subscription: Vec<BTreeSet<(usize, usize)>>,
    /// The subscriptions that include each topic.
    by_topic: Vec<Vec<usize>>,
    steps: usize,
}

pub(in super::super) fn uniform(input: &Input<'_>) -> Vec<Vec<Partition>> {
    let mut loads = Loads::new(input);
    let mut is_taken: Vec<Vec<bool>> = input.topics.iter().map(|topic| vec![false; topic.partitions]).collect();
    for (member, candidate) in input.members.iter().enumerate() {
        for (topic, index) in input.still_valid(candidate) {
            if !std::mem::replace(&mut is_taken[topic][index], true) {
                loads.give(member, topic, index);
            }
        }
    }
    // Topics with few subscribers come first, because they leave the least choice.
    let mut topics: Vec<usize> = (0..input.topics.len()).collect();
    let subscribers = input.subscriber_counts();
    topics.sort_by_key(|topic| subscribers[*topic]);
    for topic in topics {
        for index in (0..input.topics[topic].partitions).filter(|index| !is_taken[topic][*index]) {
            if let Some((_, member)) = loads.least_loaded(topic) {
                loads.give(member, topic, index);
            }
        }
    }
    loads.steps = 0;
    while loads.balance() {}
    let target = |held: BTreeMap<usize, Vec<usize>>| {
        let partitions =
            held.into_iter().flat_map(|(topic, indexes)| indexes.into_iter().map(move |index| (topic, index)));
        super::super::record::sorted(partitions.map(|(topic, index)| input.partition(topic, index)))
    };
    loads.held.into_iter().map(target).collect()
}

impl<'a> Loads<'a> {
    fn new(input: &'a Input<'a>) -> Self {
        let mut by_subscription = vec![BTreeSet::new(); input.subscriptions.len()];
        for (member, candidate) in input.members.iter().enumerate() {
            by_subscription[candidate.subscription].insert((0, member));
        }
        let mut by_topic = vec![Vec::new(); input.topics.len()];
        for (subscription, topics) in input.subscriptions.iter().enumerate() {
            topics.iter().for_each(|topic| by_topic[*topic].push(subscription));
        }
        let members = input.members.len();
        Self {
            input,
            held: vec![BTreeMap::new(); members],
            counts: vec![0; members],
            by_subscription,
            by_topic,
            steps: 0,
        }
    }

    /// The partition count and index of the subscriber with the fewest partitions.
    fn least_loaded(&self, topic: usize) -> Option<(usize, usize)> {
        self.by_topic[topic]
            .iter()
            .filter_map(|subscription| self.by_subscription[*subscription].first())
            .min()
            .copied()
    }

    fn set_count(&mut self, member: usize, count: usize) {
        let peers = &mut self.by_subscription[self.input.members[member].subscription];
        peers.remove(&(self.counts[member], member));
        peers.insert((count, member));
        self.counts[member] = count;
    }

    fn give(&mut self, member: usize, topic: usize, index: usize) {
        self.held[member].entry(topic).or_default().push(index);
        self.set_count(member, self.counts[member] + 1);
    }

    fn take(&mut self, member: usize, topic: usize) -> Option<usize> {
        let indexes = self.held[member].get_mut(&topic)?;
        let index = indexes.pop()?;
        if indexes.is_empty() {
            self.held[member].remove(&topic);
        }
        self.set_count(member, self.counts[member] - 1);
        Some(index)
    }

    /// One pass over the members, the most loaded first. Returns whether another pass may move something.
    fn balance(&mut self) -> bool {
        let mut donors: BinaryHeap<(usize, usize)> = self.counts.iter().copied().zip(0..).collect();
        let mut has_moved = false;
        while let Some((_, donor)) = donors.pop() {
            let mut steps = 1;
            let found = self.held[donor].keys().find_map(|&topic| {
                steps += self.by_topic[topic].len();
                let (count, receiver) = self.least_loaded(topic)?;
                (count + 1 < self.counts[donor]).then_some((topic, receiver))
            });
            self.steps += steps;
            if self.steps > BALANCING_STEPS_MAX {
                return false;
            }
            if let Some((topic, receiver)) = found
                && let Some(index) = self.take(donor, topic)
            {
                self.give(receiver, topic, index);
                donors.push((self.counts[donor], donor));
                has_moved = true;
            }
        }
        has_moved
    }
}
