//! Limits, retries, changes of the topic's log, and the size of the state log.

use bytes::Bytes;
use pillion_wire::ErrorCode;
use pillion_wire::records::Record;

use super::super::acknowledgement::Outcome::{Accept, Release, Renew};
use super::harness::{Harness, LOCK_MS};
use crate::coordinator::runtime::CoordinatorMemory;

fn with_batches(settings: &[(&str, &str)], sizes: &[i64]) -> Harness {
    let mut harness = Harness::new(settings, CoordinatorMemory::default());
    sizes.iter().for_each(|records| harness.append(0, *records, true));
    harness
}

#[test]
fn a_batch_is_completed_beyond_the_limits_unless_the_record_limit_is_strict() {
    let mut harness = with_batches(&[("share.partition.max.record.locks", "100")], &[60, 60, 60]);
    assert_eq!(harness.fetch(1, 5, true).len(), 5);
    assert_eq!(harness.fetch(1, 5, false).len(), 55);
    assert_eq!(harness.fetch(2, 500, false).len(), 60);
    assert_eq!(harness.fetch(3, 500, false), []);
    assert_eq!(harness.acknowledge(1, &[(0, 29, Accept)]), ErrorCode::None);
    assert_eq!(harness.fetch(3, 500, true).len(), 10);
}

#[test]
fn a_record_that_crashes_its_consumer_is_the_only_one_to_run_out_of_attempts() {
    let mut harness = with_batches(&[], &[16]);
    let mut accepted = Vec::new();
    for _ in 0..40 {
        let offsets: Vec<i64> = harness.fetch(1, 500, false).into_iter().map(|(offset, _)| offset).collect();
        if offsets.contains(&5) {
            harness.advance(LOCK_MS);
        } else if let (Some(first), Some(last)) = (offsets.first(), offsets.last()) {
            assert_eq!(harness.acknowledge(1, &[(*first, *last, Accept)]), ErrorCode::None);
            accepted.extend(offsets);
        }
    }
    assert_eq!(accepted, (0..16).filter(|offset| *offset != 5).collect::<Vec<_>>());
    assert_eq!(harness.start_offset(), 16);
}

#[test]
fn renewal_can_be_disabled() {
    let mut harness = with_batches(&[("share.renew.acknowledge.enable", "false")], &[1]);
    harness.fetch(1, 1, true);
    assert_eq!(harness.acknowledge(1, &[(0, 0, Renew)]), ErrorCode::InvalidRecordState);
}

#[test]
fn deleted_records_are_skipped_and_those_that_are_held_can_still_be_acknowledged() {
    let mut harness = with_batches(&[], &[5, 1_000_000, 5]);
    harness.fetch(1, 5, true);
    harness.topic_start = 1_000_005;
    assert_eq!(harness.acknowledge(1, &[(0, 2, Accept), (3, 4, Release)]), ErrorCode::None);
    assert_eq!(harness.fetch(2, 1, true), [(1_000_005, 1)]);
}

#[test]
fn offsets_that_an_unclean_start_reuses_are_delivered_again() {
    let mut harness = with_batches(&[], &[4, 4]);
    harness.fetch(1, 8, true);
    assert_eq!(harness.acknowledge(1, &[(0, 7, Accept)]), ErrorCode::None);
    harness.crash(0);
    harness.topic.pop();
    harness.append(0, 6, true);
    harness.epoch = (1, 4);
    assert_eq!(harness.fetch(1, 2, true), [(4, 1), (5, 1)]);
    assert_eq!(harness.acknowledge(1, &[(4, 5, Accept)]), ErrorCode::None);
    harness.crash(0);
    assert_eq!(harness.fetch(1, 1, true), [(6, 1)]);
}

#[test]
fn the_state_log_is_pruned_unless_it_has_foreign_records() {
    for has_foreign_record in [false, true] {
        let mut harness = with_batches(&[], &[500]);
        harness
            .log
            .extend(has_foreign_record.then(|| Record { value: Some(Bytes::from("an order")), ..Record::default() }));
        harness.crash(0);
        for offset in 0..500 {
            harness.fetch(1, 1, true);
            assert_eq!(harness.acknowledge(1, &[(offset, offset, Accept)]), ErrorCode::None);
        }
        assert!(if has_foreign_record { harness.pruned == 0 } else { harness.log.len() - harness.pruned < 30 });
        harness.crash(0);
        assert_eq!(harness.start_offset(), 500);
    }
}

#[test]
fn without_memory_acknowledgements_cannot_fragment_the_state_but_consumers_progress() {
    let memory = CoordinatorMemory::new(Some(100_000));
    let mut harness = Harness::new(&[], memory.clone());
    harness.append(0, 2_000, true);
    harness.fetch(1, 1_000, true);
    let _others = memory.stored.charge(75_000);
    let alternating: Vec<_> = (0..500).map(|offset| (2 * offset, 2 * offset, Accept)).collect();
    assert_eq!(harness.acknowledge(1, &alternating), ErrorCode::KafkaStorageError);
    assert_eq!(harness.acknowledge(1, &[(0, 999, Release)]), ErrorCode::None);
    assert_eq!((harness.fetch(1, 1_000, false).len(), harness.fetch(2, 1, true)), (8, vec![]));
    assert_eq!(harness.acknowledge(1, &[(0, 7, Accept)]), ErrorCode::None);
    assert_eq!(harness.fetch(2, 1, true), [(8, 2)]);
}

#[test]
fn the_share_of_members_does_not_take_the_room_for_acknowledgements() {
    let memory = CoordinatorMemory::new(Some(100_000));
    let mut harness = Harness::new(&[], memory.clone());
    harness.append(0, 100, true);
    harness.fetch(1, 100, true);
    let _others = (memory.transactional_ids.charge(62_000), memory.members.charge(15_000));
    for offset in 0..100 {
        assert_eq!(harness.acknowledge(1, &[(offset, offset, Accept)]), ErrorCode::None);
    }
}

#[test]
fn a_backoff_doubles_with_each_failed_delivery_and_survives_a_restart() {
    let mut harness = with_batches(&[("share.redelivery.backoff.ms", "1000")], &[1, 1]);
    assert_eq!(harness.fetch(1, 1, true), [(0, 1)]);
    harness.acknowledge(1, &[(0, 0, Release)]);
    assert_eq!(harness.fetch(1, 9, true), [(1, 1)]);
    harness.acknowledge(1, &[(1, 1, Accept)]);
    let expect_after = |harness: &mut Harness, millis: u64, count: i16| {
        harness.advance(millis - 1);
        assert_eq!(harness.fetch(1, 9, true), []);
        harness.advance(1);
        assert_eq!(harness.fetch(1, 9, true), [(0, count)]);
    };
    expect_after(&mut harness, 1_000, 2);
    harness.advance(LOCK_MS);
    expect_after(&mut harness, 2_000, 3);
    harness.acknowledge(1, &[(0, 0, Release)]);
    harness.crash(0);
    expect_after(&mut harness, 4_000, 4);
}
