//! The assignors' promises, for random groups.

use std::collections::BTreeSet;

use proptest::prelude::*;
use uuid::Uuid;

use super::super::record::sorted;
use super::*;

type Targets = Vec<Vec<Partition>>;

/// Assigns topics with these partition counts to members that subscribe to the topics whose bits they have set.
fn assign(assignor: fn(&Input<'_>) -> Targets, counts: &[usize], masks: &[u8], previous: &Targets) -> Targets {
    let topics = counts.iter().zip(0..).map(|(count, id)| TopicShape { id: Uuid::from_u128(id), partitions: *count });
    let distinct = sorted(masks.iter().copied());
    let subscriptions = distinct.iter().map(|mask| (0..counts.len()).filter(|topic| mask >> topic & 1 == 1).collect());
    let members = masks.iter().enumerate().map(|(member, mask)| Candidate {
        instance_id: None,
        subscription: distinct.binary_search(mask).unwrap(),
        previous: previous.get(member).map_or(&[], Vec::as_slice),
    });
    assignor(&Input { topics: topics.collect(), subscriptions: subscriptions.collect(), members: members.collect() })
}

fn subscribes(mask: u8, (topic_id, _): &Partition) -> bool {
    mask >> topic_id.as_u128() & 1 == 1
}

/// Checks that exactly the subscribed partitions are assigned, to subscribers, and returns how many are shared.
fn check_complete(counts: &[usize], masks: &[u8], targets: &Targets) -> usize {
    let all = counts
        .iter()
        .zip(0..)
        .flat_map(|(count, id)| (0..).take(*count).map(move |index| (Uuid::from_u128(id), index)));
    let wanted: BTreeSet<_> = all.filter(|partition| masks.iter().any(|mask| subscribes(*mask, partition))).collect();
    assert_eq!(targets.iter().flatten().copied().collect::<BTreeSet<_>>(), wanted);
    assert!(
        targets
            .iter()
            .zip(masks)
            .all(|(target, mask)| target.is_sorted() && target.iter().all(|one| subscribes(*mask, one)))
    );
    targets.iter().map(Vec::len).sum::<usize>() - wanted.len()
}

fn counts() -> impl Strategy<Value = Vec<usize>> {
    proptest::collection::vec(1..12_usize, 3)
}

fn masks() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(1..8_u8, 1..10)
}

proptest! {
    #[test]
    fn uniform_is_balanced_and_stable(old in (counts(), masks()), counts in counts(), masks in masks()) {
        let targets = assign(uniform, &counts, &masks, &assign(uniform, &old.0, &old.1, &Vec::new()));
        assert_eq!(check_complete(&counts, &masks, &targets), 0);
        for (donor, (receiver, mask)) in targets.iter().flat_map(|donor| targets.iter().zip(&masks).map(move |one| (donor, one))) {
            assert!(donor.len() <= receiver.len() + 1 || !donor.iter().any(|one| subscribes(*mask, one)));
        }
        assert_eq!(assign(uniform, &counts, &masks, &targets), targets);
    }

    #[test]
    fn uniform_moves_only_what_a_joining_or_leaving_member_needs(counts in counts(), members in 1..10_usize) {
        let before = assign(uniform, &counts, &vec![7; members], &Vec::new());
        let joined = assign(uniform, &counts, &vec![7; members + 1], &before);
        let left = assign(uniform, &counts, &vec![7; members], &joined);
        assert_eq!(joined[members].len(), counts.iter().sum::<usize>() / (members + 1));
        for member in 0..members {
            assert!(joined[member].iter().all(|one| before[member].contains(one) && left[member].contains(one)));
        }
    }

    #[test]
    fn range_is_complete_and_co_partitions(counts in counts(), masks in masks()) {
        assert_eq!(check_complete(&counts, &masks, &assign(range, &counts, &masks, &Vec::new())), 0);
        for target in assign(range, &[counts[0]; 2], &vec![3; masks.len()], &Vec::new()) {
            let (first, second) = target.split_at(target.len() / 2);
            assert!(first.iter().map(|one| one.1).eq(second.iter().map(|one| one.1)));
        }
    }

    #[test]
    fn simple_serves_every_member_evenly(old in (counts(), masks()), counts in counts(), masks in masks(), members in 1..40_usize) {
        let previous = assign(simple, &old.0, &old.1, &Vec::new());
        let mixed = assign(simple, &counts, &masks, &previous);
        check_complete(&counts, &masks, &mixed);
        assert!(mixed.iter().all(|target| !target.is_empty()));
        let targets = assign(simple, &counts, &vec![7; members], &previous);
        let shared = check_complete(&counts, &[7].repeat(members), &targets);
        assert!(shared == 0 || members > counts.iter().sum());
        let sizes = sorted(targets.iter().map(Vec::len));
        assert!(sizes[0] > 0 && sizes[sizes.len() - 1] <= sizes[0] + 1, "{sizes:?}");
    }
}
