//! Groups under a memory budget: what is charged, what is refused, and what keeps working.

use std::sync::Arc;
use std::time::Duration;

use allocation_counter::measure;
use bytes::Bytes;
use pillion_wire::ErrorCode;

use super::super::event::Producer;
use super::super::limits::GroupLimits;
use super::super::record::GroupRecord;
use super::super::shard::GroupShard;
use super::harness::{Harness, partition_offset, protocols};
use crate::coordinator::runtime::CoordinatorMemory;

const POOL_BYTES: usize = 16 << 20;

fn harness() -> (Harness, CoordinatorMemory) {
    let memory = CoordinatorMemory::new(Some(POOL_BYTES));
    (Harness::with_limits(GroupLimits { memory: memory.clone(), ..GroupLimits::default() }), memory)
}

fn used(memory: &CoordinatorMemory) -> usize {
    memory.stored.used() + memory.transactions.used()
}

#[test]
fn an_existing_group_replaces_its_members_when_other_state_has_overdrawn_the_pool() {
    let (mut harness, memory) = harness();
    harness.commit("", -1, 1);
    let _others = memory.transactional_ids.charge(2 * POOL_BYTES);
    let (leader, _, generation) = harness.stable_pair();
    harness.commit(&leader, generation, 2);
    assert_eq!(harness.committed(), Some(2));
}

#[test]
fn an_existing_group_works_when_the_pool_is_overdrawn() {
    let (mut harness, memory) = harness();
    let (leader, follower, generation) = harness.stable_pair();
    harness.commit(&leader, generation, 1);
    let _others = memory.members.charge(2 * POOL_BYTES);
    harness.restart();

    let mut commit = harness.commit_request(&leader, generation, 2);
    commit.offsets = vec![partition_offset("orders", 0, 2, "longer"), partition_offset("orders", 1, 2, "")];
    let waiter = harness.commit_with(commit);
    assert_eq!(harness.commit_results(waiter), Some(vec![ErrorCode::None, ErrorCode::InvalidCommitOffsetSize]));
    harness.commit_in_transaction(7, 3);
    harness.end_transaction(7, true);
    assert_eq!(harness.committed(), Some(3));

    let waiter = harness.rejoin("");
    assert_eq!(harness.join_answer(waiter).unwrap().error, ErrorCode::GroupMaxSizeReached);
    let mut join = harness.join_request(&leader);
    join.protocols[0].metadata = Bytes::from(vec![0; 10_000]);
    let waiter = harness.join(join);
    assert_eq!(harness.join_answer(waiter).unwrap().error, ErrorCode::GroupMaxSizeReached);

    harness.leave(&[(&follower, None)]);
    let mut join = harness.join_request(&leader);
    join.protocols = protocols(&["range", "cooperative-sticky"]);
    let waiter = harness.join(join);
    let generation = harness.join_answer(waiter).unwrap().generation;
    let waiter = harness.sync(&leader, generation, &[(&leader, &"x".repeat(10_000))]);
    assert_eq!(harness.sync_answer(waiter).unwrap().error, ErrorCode::UnknownServerError);
    let waiter = harness.sync(&leader, generation, &[(&leader, "everything")]);
    assert_eq!(harness.sync_answer(waiter).unwrap().assignment, "everything");

    harness.leave(&[(&leader, None)]);
    let waiter = harness.delete_group();
    assert_eq!(harness.deletion(waiter), ErrorCode::None);
    assert_eq!(used(&memory), 2 * POOL_BYTES);
}

#[test]
fn offsets_are_charged_before_they_are_durable() {
    let (mut harness, memory) = harness();
    harness.is_log_prompt = false;
    harness.commit("", -1, 1);
    let reserved = used(&memory);
    harness.flush();
    assert!(reserved > 0);
    assert_eq!(used(&memory), reserved);
}

#[test]
fn pending_offsets_are_refused_until_another_transaction_ends() {
    let (mut harness, memory) = harness();
    harness.commit_in_transaction(1, 1);
    let _others = memory.transactions.charge(POOL_BYTES / 4 - 2 * memory.transactions.used());
    let waiter = harness.commit_in_transaction(2, 2);
    assert_eq!(harness.commit_results(waiter), Some(vec![ErrorCode::CoordinatorNotAvailable]));
    harness.end_transaction(1, false);
    let waiter = harness.commit_in_transaction(2, 2);
    assert_eq!(harness.commit_results(waiter), Some(vec![ErrorCode::None]));
}

#[test]
fn expiry_releases_everything() {
    let (mut harness, memory) = harness();
    let (leader, _, generation) = harness.stable_pair();
    harness.commit(&leader, generation, 1);
    assert!(used(&memory) > 0);
    harness.pass(Duration::from_secs(8 * 24 * 3600));
    harness.expire_offsets();
    assert_eq!(used(&memory), 0);
}

#[test]
fn a_replay_does_not_keep_groups_whose_offsets_were_deleted() {
    let (mut harness, memory) = harness();
    let committed = partition_offset("orders", 0, 1, "").committed;
    for (number, committed) in (0..100).zip([Some(committed), None].into_iter().cycle()) {
        let (group_id, topic) = (Arc::from(format!("group-{}", number / 2)), Arc::from("orders"));
        harness.shard.replay(
            GroupRecord::Offset { group_id, topic, partition: 0, committed },
            number,
            None,
            harness.now,
        );
    }
    assert_eq!(used(&memory), 0);
}

#[test]
fn the_charge_covers_the_memory_that_groups_use() {
    for (groups, topics, partitions, is_pending) in
        [(500, 1, 1, false), (10, 50, 1, false), (10, 1, 500, false), (200, 1, 1, true), (2, 2, 500, true)]
    {
        let (mut harness, memory) = harness();
        for group in 0..groups {
            let mut commit = harness.commit_request("", -1, 1);
            commit.producer = is_pending.then_some(Producer { id: group, epoch: 0, guard: None });
            let of_topic =
                |topic| (0..partitions).map(move |index| partition_offset(&format!("t{topic}"), index, 1, ""));
            commit.offsets = (0..topics).flat_map(of_topic).collect();
            let mut actions = Vec::new();
            harness.shard.commit(&Arc::from(format!("group-{group}")), commit, harness.now, &mut actions);
            harness.settle(actions);
        }
        let charged = used(&memory);
        let shard = std::mem::replace(&mut harness.shard, GroupShard::new(Arc::clone(&harness.limits)));
        drop(harness);
        let freed = measure(|| drop(shard)).bytes_current.unsigned_abs() as usize;
        let case = format!("{groups} x {topics} x {partitions}, pending {is_pending}: {charged} charged, {freed} used");
        assert!(freed <= charged && charged < 3 * freed, "{case}");
        assert_eq!(used(&memory), 0, "{case}");
    }
}
