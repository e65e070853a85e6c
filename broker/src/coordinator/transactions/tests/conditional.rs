//! The coordinator's decisions about conditional commits.

use std::sync::Arc;
use std::time::Duration;

use pillion_wire::ErrorCode;
use pillion_wire::codec::decode_versioned;
use pillion_wire::messages::TransactionLogValue;
use uuid::Uuid;

use super::super::action::{Answer, Effect, Markers};
use super::super::condition::{BatchPosition, Condition, Evidence, Recovery};
use super::super::event::Protocol::EpochBump;
use super::super::event::{ConditionalCommit, ProducerIdentity};
use super::super::record_codec::{decode, encode};
use super::super::state::TransactionState::{CompleteAbort, CompleteCommit, Empty, PrepareCommit};
use super::harness::{Harness, ID};
use super::values::{identity, orders, producer_of, refused, written};

const HOUR: Duration = Duration::from_secs(3600);

impl Harness {
    /// Adds one partition, and asks for the conditional commit of a batch in it.
    fn decide(&mut self, producer: ProducerIdentity, partition: i32) -> bool {
        self.begin_add(producer, EpochBump, &[orders(partition)]);
        let batches = vec![BatchPosition { topic_id: Uuid::max(), partition, last_offset: 5 }];
        let condition = Condition { leader_epoch: 3, batches };
        let commit = ConditionalCommit { producer, partitions: vec![orders(partition)], condition };
        let mut actions = Vec::new();
        let is_decided = self.shard.commit_conditionally(&Arc::from(ID), commit, self.now, &mut actions);
        self.settle(actions);
        is_decided
    }

    fn report(&mut self, evidence: Evidence) {
        let Some(Effect::CheckCondition(check)) = self.effects.pop_front() else { panic!("no check is running") };
        let mut actions = Vec::new();
        self.shard.condition_checked(&check, evidence, self.now, &mut actions);
        self.settle(actions);
    }

    fn append_markers(&mut self) -> Markers {
        let Some(Effect::AppendMarkers(markers)) = self.effects.pop_front() else { panic!("no markers are due") };
        let mut actions = Vec::new();
        self.shard.markers_appended(&markers.transactional_id, markers.attempt, self.now, &mut actions);
        self.settle(actions);
        markers
    }
}

fn decided() -> (Harness, ProducerIdentity) {
    let mut harness = Harness::new();
    let producer = harness.init();
    assert!(harness.decide(producer, 0));
    (harness, producer)
}

/// An acknowledged commit in partition 0, and its unsynced markers.
fn unsynced() -> (Harness, Markers) {
    let (mut harness, producer) = decided();
    let end = harness.begin_end(producer, EpochBump, true);
    harness.report(Evidence::Durable);
    assert_eq!(harness.answer(end), None);
    let markers = harness.append_markers();
    assert_eq!(harness.answer(end), Some(Answer::Producer(markers.producer)));
    (harness, markers)
}

#[test]
fn a_condition_is_checked_only_once_its_decision_is_durable() {
    let mut harness = Harness::new();
    let producer = harness.init();
    harness.is_log_prompt = false;
    assert!(harness.decide(producer, 0));
    harness.flush_one();
    assert!(harness.effects.is_empty());
    harness.flush_one();
    harness.report(Evidence::Durable);
}

#[test]
fn a_partial_fenced_or_exhausted_transaction_is_left_to_end_txn() {
    let mut harness = Harness::new();
    let first = harness.open(EpochBump);
    assert!(!harness.decide(first, 1));
    harness.open(EpochBump);
    assert!(!harness.decide(first, 0));

    let last = identity(7, i16::MAX - 1);
    let mut harness = Harness::reading([written(last, Empty)]);
    assert!(!harness.decide(last, 0));
    assert_eq!(producer_of(Some(harness.end(last, EpochBump, true))).epoch, 0);
}

#[test]
fn neither_a_timeout_nor_a_successor_nor_the_producer_aborts_an_undecided_commit() {
    let (mut harness, producer) = decided();
    let successor = harness.begin_init();
    harness.report(Evidence::Unknown);
    assert_eq!(harness.answer(successor), Some(refused(ErrorCode::ConcurrentTransactions)));
    assert_eq!(harness.end(producer, EpochBump, false), refused(ErrorCode::InvalidTxnState));
    harness.pass(HOUR);
    assert!(harness.all_markers.is_empty());
    harness.report(Evidence::Durable);
    assert!(harness.append_markers().commit);
}

#[test]
fn a_lost_batch_is_aborted_durably_and_never_reported_as_committed() {
    let (mut harness, producer) = decided();
    harness.restart();
    harness.is_log_prompt = false;
    let end = harness.begin_end(producer, EpochBump, true);
    harness.report(Evidence::Lost);
    assert!(harness.all_markers.is_empty());
    assert_eq!(harness.shard.recovery(), Recovery::Running);
    harness.flush();
    assert_eq!(harness.state(), CompleteAbort);
    assert_eq!(harness.shard.recovery(), Recovery::Complete);
    assert_eq!(harness.answer(end), Some(refused(ErrorCode::ConcurrentTransactions)));
    assert_eq!(harness.end(producer, EpochBump, true), refused(ErrorCode::InvalidTxnState));
}

#[test]
fn a_commit_that_a_start_finds_ends_only_once_its_markers_are_durable() {
    let (mut harness, _) = decided();
    harness.are_markers_prompt = false;
    harness.restart();
    harness.report(Evidence::Durable);
    assert_eq!(harness.shard.recovery(), Recovery::Running);
    harness.write_markers();
    assert_eq!((harness.state(), harness.value().unsynced), (CompleteCommit, None));
}

#[test]
fn an_idle_producers_markers_are_synced_after_a_delay_and_leave_a_plain_record() {
    let (mut harness, markers) = unsynced();
    assert!(harness.effects.is_empty());
    harness.pass(Duration::from_millis(100));
    assert_eq!(harness.effects, [Effect::Sync(vec![orders(0)])]);
    harness.tell_of(&markers, Vec::new());
    let last = harness.log.pop().unwrap().value.unwrap();
    assert_eq!((last.state, last.condition, last.unsynced), (CompleteCommit, None, None));
}

#[test]
fn the_next_commit_and_a_successor_sync_the_previous_markers_and_wait_for_them() {
    let (mut harness, markers) = unsynced();
    assert!(harness.decide(markers.producer, 1));
    assert_eq!(harness.effects.pop_front(), Some(Effect::Sync(vec![orders(0)])));
    harness.report(Evidence::Durable);
    assert!(harness.effects.is_empty());
    harness.tell_of(&markers, Vec::new());
    harness.report(Evidence::Durable);

    let markers = harness.append_markers();
    let successor = harness.begin_init();
    assert_eq!(harness.effects, [Effect::Sync(vec![orders(1)])]);
    assert_eq!(harness.answer(successor), None);
    harness.tell_of(&markers, Vec::new());
    assert_eq!(producer_of(harness.answer(successor)).epoch, markers.producer.epoch + 1);
}

#[test]
fn a_producer_that_keeps_committing_is_fenced_by_its_successor() {
    let (mut harness, markers) = unsynced();
    let successor = harness.begin_init();
    assert!(!harness.decide(markers.producer, 1));
    harness.tell_of(&markers, Vec::new());
    assert!(producer_of(harness.answer(successor)).epoch > markers.producer.epoch);
    assert_eq!(harness.end(markers.producer, EpochBump, true), refused(ErrorCode::ProducerFenced));
}

#[test]
fn after_a_restart_the_previous_markers_precede_the_next_transactions_records_and_abort() {
    let (mut harness, Markers { producer, .. }) = unsynced();
    assert_eq!(harness.add(producer, EpochBump, &[orders(0)]), Answer::Added);
    harness.are_markers_prompt = false;
    harness.restart();
    harness.report_markers(vec![orders(0)]);
    assert_eq!(harness.shard.recovery(), Recovery::Blocked);
    assert_eq!(harness.add(producer, EpochBump, &[orders(0)]), refused(ErrorCode::ConcurrentTransactions));
    harness.pass(HOUR);
    assert!(harness.all_markers.iter().all(|markers| markers.commit && markers.producer == producer));
    harness.write_markers();
    harness.write_markers();
    assert_eq!(harness.state(), CompleteAbort);
}

#[test]
fn a_lost_batch_is_recorded_while_the_previous_markers_cannot_be_written() {
    let (mut harness, Markers { producer, .. }) = unsynced();
    assert!(harness.decide(producer, 1));
    harness.are_markers_prompt = false;
    harness.restart();
    harness.report_markers(vec![orders(0)]);
    harness.report(Evidence::Lost);
    assert!(harness.markers.is_empty());
    harness.are_markers_prompt = true;
    harness.restart();
    assert_eq!(harness.state(), CompleteAbort);
    assert_eq!(Vec::from_iter(harness.all_markers.iter().map(|markers| markers.commit)), [true, true, false]);
}

#[test]
fn the_records_of_an_unsynced_commit_do_not_count_as_hanging() {
    let (mut harness, Markers { producer, .. }) = unsynced();
    assert_eq!(harness.add(producer, EpochBump, &[orders(1)]), Answer::Added);
    harness.are_markers_prompt = false;
    harness.restart();
    let expected = [((producer.id, orders(0)), producer.epoch - 1), ((producer.id, orders(1)), producer.epoch)];
    assert_eq!(Vec::from_iter(harness.shard.awaiting_markers()), expected);
}

#[test]
fn a_conditional_decision_is_stored_whole_and_kafka_reads_it_as_a_prepared_commit() {
    let (mut harness, markers) = unsynced();
    assert!(harness.decide(markers.producer, 1));
    let record = harness.log.pop().unwrap();
    assert!(record.value.as_ref().is_some_and(|value| value.condition.is_some() && value.unsynced.is_some()));
    let encoded = encode(&record).unwrap();
    assert_eq!(decode(&encoded.key.unwrap(), encoded.value.as_ref()), Ok(record));
    let (_, value) = decode_versioned::<TransactionLogValue>(&encoded.value.unwrap()).unwrap();
    assert_eq!(value.transaction_status, PrepareCommit.number());
}
