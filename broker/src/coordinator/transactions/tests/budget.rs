//! Transactional ids under a memory budget.

use std::time::Duration;

use pillion_wire::ErrorCode;

use super::super::action::Answer;
use super::super::event::Protocol::Classic;
use super::super::limits::TransactionLimits;
use super::harness::Harness;
use crate::coordinator::runtime::CoordinatorMemory;

const POOL_BYTES: usize = 1 << 20;

fn harness() -> (Harness, CoordinatorMemory) {
    let memory = CoordinatorMemory::new(Some(POOL_BYTES));
    (Harness::with_limits(TransactionLimits { memory: memory.clone(), ..TransactionLimits::default() }), memory)
}

#[test]
fn an_existing_id_works_when_the_pool_is_full_and_its_expiry_frees_its_memory() {
    let (mut harness, memory) = harness();
    harness.init();
    let _others = memory.stored.charge(POOL_BYTES);
    let producer = harness.open(Classic);
    harness.restart();
    assert!(memory.stored.used() > POOL_BYTES && memory.transactions.used() > 0);
    assert_eq!(harness.end(producer, Classic, true), Answer::Producer(producer));
    assert_eq!(memory.transactions.used(), 0);
    harness.pass(Duration::from_secs(8 * 24 * 3600));
    harness.expire();
    assert_eq!(memory.stored.used(), POOL_BYTES);
    let waiter = harness.begin_init();
    assert_eq!(harness.answer(waiter), Some(Answer::Refused(ErrorCode::PolicyViolation)));
}

#[test]
fn a_transaction_without_room_for_more_partitions_can_still_end() {
    let (mut harness, memory) = harness();
    let producer = harness.open(Classic);
    let _others = memory.transactions.charge(POOL_BYTES);
    let refused = harness.add(producer, Classic, &[("another".into(), 0)]);
    assert_eq!(refused, Answer::Refused(ErrorCode::CoordinatorNotAvailable));
    assert_eq!(harness.end(producer, Classic, true), Answer::Producer(producer));
}
