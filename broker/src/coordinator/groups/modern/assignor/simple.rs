//! The `simple` assignor of share groups: every partition has a member and every member a partition, with as little
//! sharing as that allows. Members keep their partitions where they can.

use std::collections::{BTreeSet, VecDeque};

use super::super::record::{Partition, sorted};
use super::Input;

pub(in super::super) fn simple(input: &Input<'_>) -> Vec<Vec<Partition>> {
    let mut targets = vec![Vec::new(); input.members.len()];
    let of_topic = |topic: usize| (0..input.topics[topic].partitions).map(move |index| input.partition(topic, index));
    if let [topics] = input.subscriptions.as_slice() {
        let partitions: Vec<_> = topics.iter().copied().flat_map(of_topic).collect();
        spread(input, &partitions, &(0..input.members.len()).collect::<Vec<_>>(), &mut targets);
    } else {
        let mut subscribers = vec![Vec::new(); input.topics.len()];
        for (member, candidate) in input.members.iter().enumerate() {
            input.subscriptions[candidate.subscription].iter().for_each(|topic| subscribers[*topic].push(member));
        }
        for (topic, members) in subscribers.iter().enumerate() {
            spread(input, &of_topic(topic).collect::<Vec<_>>(), members, &mut targets);
        }
    }
    targets.into_iter().map(sorted).collect()
}

/// Spreads sorted partitions over members. As in Kafka, each partition gets `members / partitions` of them, rounded up.
fn spread(input: &Input<'_>, partitions: &[Partition], members: &[usize], targets: &mut [Vec<Partition>]) {
    let (Some(first), Some(last), false) = (partitions.first(), partitions.last(), members.is_empty()) else { return };
    let sharing = members.len().div_ceil(partitions.len());
    let seats = sharing * partitions.len();
    let mut free = vec![sharing; partitions.len()];
    let (quota, mut extras) = (seats / members.len(), seats % members.len());
    let mut held: Vec<BTreeSet<usize>> = Vec::with_capacity(members.len());
    for member in members {
        let previous = input.members[*member].previous;
        let previous = previous[previous.partition_point(|one| one < first)..].iter().take_while(|one| *one <= last);
        let places = previous.filter_map(|partition| partitions.binary_search(partition).ok());
        let kept: BTreeSet<_> = places.filter(|place| free[*place] > 0).take(quota + usize::from(extras > 0)).collect();
        extras -= usize::from(kept.len() > quota);
        kept.iter().for_each(|place| free[*place] -= 1);
        held.push(kept);
    }
    // Partitions without any member come first.
    let mut open: Vec<usize> = (0..partitions.len()).filter(|place| free[*place] > 0).collect();
    open.sort_by_key(|place| std::cmp::Reverse(free[*place]));
    let mut open = VecDeque::from(open);
    for limit in [quota, quota + 1] {
        for kept in &mut held {
            while kept.len() < limit {
                let Some(place) = open.iter().position(|place| !kept.contains(place)).and_then(|at| open.remove(at))
                else {
                    break;
                };
                kept.insert(place);
                free[place] -= 1;
                if free[place] > 0 {
                    open.push_back(place);
                }
            }
        }
    }
    for (member, kept) in members.iter().zip(held) {
        targets[*member].extend(kept.into_iter().map(|place| partitions[place]));
    }
}
