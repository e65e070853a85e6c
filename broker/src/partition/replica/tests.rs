//! Commits, copies and deletions between a leader and its followers.

mod node;
mod power_cuts;
mod simulation;

use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Waker};

use pillion_wire::records::{BatchProducer, STAMPED_BYTES};

use super::*;
use crate::partition::tests::batch as old_batch;
use crate::partition::{Isolation, Partition};
use crate::storage::disk::Disk;
use node::{DIRECTORY, Link, Node, ROOT, Role, batch, config};

fn follower(compact: bool) -> Node {
    Node::new(config(compact), Role::Follower)
}

fn outcome_of(leader: &Node, offset: i64) -> mpsc::Receiver<Result<(), AppendError>> {
    let (sender, receiver) = mpsc::channel();
    leader.partition.when_durable(offset, Box::new(move |outcome| drop(sender.send(outcome))));
    receiver
}

/// Writes `count` batches that overwrite three keys.
fn overwrite(leader: &Node, count: u64) {
    (0..count).for_each(|value| _ = leader.produce(&[((value % 3) as u8, Some(value))]));
}

#[test]
fn a_record_is_committed_once_every_awaited_follower_has_synced_it() {
    let (leader, first) = (Node::leader(config(false), &[2, 3]), follower(false));
    let outcome = outcome_of(&leader, leader.produce(&[(0, Some(0))]));
    first.follow(&leader, 2).expect("follows");
    assert!(outcome.try_recv().is_err());
    assert!(leader.partition.read(0, 1, ReadFrom::Disk, Isolation::ReadUncommitted).expect("reads").is_none());
    leader.hub.set_awaited(vec![2]);
    leader.partition.refresh();
    assert!(matches!(outcome.try_recv(), Ok(Ok(()))));
}

#[test]
fn consumers_read_exactly_up_to_the_slowest_follower() {
    let (leader, follower) = (Node::leader(config(false), &[2]), follower(false));
    overwrite(&leader, 3);
    let link = Link { leader: &leader, session: &leader.hub.connect(2), is_unclean: false };
    (0..2).for_each(|_| _ = follower.fetch(&link, 1).expect("fetches"));
    let slice = leader.partition.read(0, 1 << 20, ReadFrom::Memory, Isolation::ReadUncommitted).expect("reads");
    assert_eq!(slice.map(|slice| slice.length), Some(leader.batches()[0].1.len()));
}

#[test]
fn a_follower_copies_what_the_leader_has_not_synced_but_that_commits_nothing() {
    let (leader, follower) = (Node::leader(config(false), &[2]), follower(false));
    let session = leader.hub.connect(2);
    let (bytes, header) = batch(&[(0, Some(0))], None);
    leader.partition.append_unhurried(&bytes, header).expect("appends");
    assert_eq!(session.take_changed().len(), 1);
    follower.catch_up(&Link { leader: &leader, session: &session, is_unclean: false }).expect("follows");
    assert_eq!((follower.positions().log_end_offset, leader.positions().high_watermark), (1, 0));
    leader.partition.sync_soon();
    leader.settle();
    assert_eq!(leader.positions().high_watermark, 1);
}

#[test]
fn only_a_serving_leader_appends_and_the_end_of_its_term_fails_its_waiters() {
    let (bytes, header) = batch(&[(0, Some(0))], None);
    let refuses = |node: &Node| matches!(node.partition.append(&bytes, header), Err(AppendError::NotLeader));
    assert!(refuses(&follower(false)) && refuses(&Node::new(config(false), Role::Leader(1, vec![]))));
    let (leader, follower) = (Node::leader(config(false), &[2]), follower(false));
    let drained = outcome_of(&leader, leader.produce(&[(0, Some(0))]));
    leader.set_phase(LeaderPhase::Draining);
    assert!(refuses(&leader));
    follower.follow(&leader, 2).expect("follows");
    assert!(matches!(drained.try_recv(), Ok(Ok(()))));
    leader.set_phase(LeaderPhase::Serving);
    let end = leader.produce(&[(0, Some(1))]);
    let waiting = outcome_of(&leader, end);
    leader.set_phase(LeaderPhase::Ended);
    leader.set_phase(LeaderPhase::Serving);
    assert!(refuses(&leader));
    for outcome in [waiting, outcome_of(&leader, end)] {
        assert!(matches!(outcome.try_recv(), Ok(Err(AppendError::NotLeader))));
    }
}

#[test]
fn producers_are_refused_while_too_many_responses_wait_for_a_follower() {
    let (leader, follower) = (Node::leader(config(false), &[2]), follower(false));
    let (log, shared) = (leader.with_log(Log::unopened), Arc::clone(&leader.partition.shared));
    let of_user = Arc::new(Partition::new("u".into(), 0, false, log, shared));
    let end = leader.produce(&[(0, Some(0))]);
    (0..hub::WAITERS_MAX).for_each(|_| leader.partition.answer_when_durable(end, Box::new(drop)));
    let (bytes, header) = batch(&[(0, Some(0))], None);
    assert!(matches!(of_user.append(&bytes, header), Err(AppendError::CommitsBlocked)));
    follower.follow(&leader, 2).expect("follows");
    assert!(of_user.check_commits().is_ok());
}

#[test]
fn a_gated_leader_reports_only_the_high_watermark_that_it_remembers() {
    let (mut leader, follower) = (Node::leader(config(false), &[2]), follower(false));
    overwrite(&leader, 2);
    follower.follow(&leader, 2).expect("follows");
    overwrite(&leader, 2);
    leader.restart(Role::Leader(2, vec![2]));
    follower.follow(&leader, 2).expect("follows");
    assert_eq!((follower.positions().log_end_offset, follower.positions().high_watermark), (4, 2));
    leader.set_phase(LeaderPhase::Serving);
    assert_eq!(leader.positions().high_watermark, 4);
}

#[test]
fn a_follower_truncates_committed_records_only_after_an_unclean_election_even_after_a_restart() {
    let (old, mut new, mut ahead) = (Node::leader(config(false), &[3]), follower(false), follower(false));
    overwrite(&old, 2);
    new.follow(&old, 2).expect("follows");
    overwrite(&old, 2);
    ahead.follow(&old, 3).expect("follows");
    ahead.write_checkpoints().expect("writes");
    ahead.crash(0, Role::Follower);
    new.restart(Role::Leader(2, vec![]));
    new.set_phase(LeaderPhase::Serving);
    overwrite(&new, 3);
    let refused = ahead.follow(&new, 3);
    assert!(matches!(refused, Err(ReplicaError::BelowHighWatermark { offset: 2, high_watermark: 4 })), "{refused:?}");
    assert_eq!(ahead.batches(), old.batches());
    ahead.catch_up(&Link { leader: &new, session: &new.hub.connect(3), is_unclean: true }).expect("follows");
    assert_eq!(ahead.batches(), new.batches());
}

#[test]
fn a_promoted_follower_knows_the_producers_and_their_open_transactions() {
    let (leader, mut follower) = (Node::leader(config(false), &[2]), follower(false));
    let producer = BatchProducer { id: 1, epoch: 0, base_sequence: 0, transactional: false };
    let (bytes, header) = batch(&[(0, Some(0))], Some(producer));
    let first = leader.partition.append(&bytes, header).expect("appends");
    leader.produce_in_transaction(2, &[(1, Some(1))]);
    follower.follow(&leader, 2).expect("follows");
    follower.restart(Role::Leader(2, vec![]));
    follower.set_phase(LeaderPhase::Serving);
    assert_eq!(follower.partition.append(&bytes, header).expect("is a duplicate"), first);
    assert_eq!(follower.partition.offsets().last_stable_offset, 1);
}

#[test]
fn a_promoted_follower_recognizes_retries_of_five_large_batches() {
    let (leader, mut follower) = (Node::leader(config(false), &[]), follower(false));
    let records = vec![(0, Some(0)); 3_000];
    let batches = [0, 1, 2, 3, 4].map(|number| {
        batch(&records, Some(BatchProducer { id: 1, epoch: 0, base_sequence: number * 3_000, transactional: false }))
    });
    let append_all = |node: &Node| batches.each_ref().map(|(bytes, header)| node.partition.append(bytes, *header).ok());
    let first = append_all(&leader);
    follower.follow(&leader, 2).expect("follows");
    follower.restart(Role::Leader(2, vec![]));
    follower.set_phase(LeaderPhase::Serving);
    assert_eq!(append_all(&follower), first);
    assert_eq!(follower.positions().log_end_offset, 15_000);
}

#[test]
fn corrupt_and_misplaced_batches_are_refused_after_the_valid_ones() {
    let leader = Node::leader(config(false), &[]);
    overwrite(&leader, 3);
    let (bytes, size) = (leader.read(0, 1 << 20), leader.batches()[0].1.len());
    // The second batch's base offset, leader epoch and last byte.
    for (byte, value) in [(7, 0), (7, 2), (STAMPED_BYTES - 1, 0), (size - 1, 0xff)] {
        let (follower, mut bytes) = (follower(false), bytes.clone());
        bytes[size + byte] = value;
        assert!(matches!(follower.copy(&bytes, 0), Err(ReplicaError::Invalid(_))), "byte {byte}");
        assert_eq!(follower.batches(), leader.batches()[..1]);
    }
}

#[test]
fn gaps_copied_from_a_compacted_leader_survive_a_crash() {
    let leader = Node::leader(config(true), &[]);
    (0..40).for_each(|value| _ = leader.produce(&[(if value % 4 == 0 { value as u8 } else { 1 }, Some(value))]));
    leader.maintain();
    assert!(leader.batches().len() < 25);
    for seed in 0..8 {
        let mut follower = follower(true);
        follower.follow(&leader, 2).expect("follows");
        follower.crash(seed, Role::Follower);
        assert_eq!(follower.batches(), leader.batches());
        assert_eq!(follower.positions().cleaned_offset, leader.positions().cleaned_offset);
    }
}

#[test]
fn a_gap_wider_than_a_segment_survives_a_crash() {
    let leader = Node::leader(config(true), &[]);
    overwrite(&leader, 2);
    let (mut bytes, size, far) = (leader.read(0, 1 << 20), leader.batches()[0].1.len(), 5_i64 << 31);
    bytes[size..size + 8].copy_from_slice(&far.to_be_bytes());
    for seed in 0..8 {
        let mut follower = follower(true);
        follower.copy(&bytes, far + 1).expect("copies");
        follower.crash(seed, Role::Follower);
        assert_eq!(Vec::from_iter(follower.batches().iter().map(|(header, _)| header.base_offset)), [0, far]);
    }
}

#[test]
fn compaction_waits_for_a_connected_follower_and_restarts_one_that_was_away() {
    let (leader, follower) = (Node::leader(config(true), &[]), follower(true));
    leader.produce(&[(9, Some(0))]);
    let session = leader.hub.connect(2);
    follower.catch_up(&Link { leader: &leader, session: &session, is_unclean: false }).expect("follows");
    leader.produce(&[(9, None)]);
    overwrite(&leader, 30);
    leader.maintain();
    assert_eq!(leader.batches().len(), 32);
    drop(session);
    for _ in 0..2 {
        overwrite(&leader, 20);
        leader.maintain();
    }
    assert!(leader.batches()[0].0.base_offset > 1, "the tombstone is gone");
    follower.follow(&leader, 2).expect("follows");
    assert_eq!(follower.batches(), leader.batches());
}

#[test]
fn a_deletion_waits_until_the_awaited_followers_have_stored_the_log_start() {
    let (leader, mut follower) = (Node::leader(config(false), &[2]), follower(false));
    overwrite(&leader, 30);
    follower.follow(&leader, 2).expect("follows");
    leader.delete_records(25);
    let (mut deleted, context) =
        (pin!(leader.partition.await_low_watermark(25)), &mut Context::from_waker(Waker::noop()));
    assert!(deleted.as_mut().poll(context).is_pending());
    follower.follow(&leader, 2).expect("follows");
    assert!(matches!(deleted.poll(context), Poll::Ready(Ok(()))));
    follower.crash(0, Role::Follower);
    assert_eq!(follower.positions().log_start_offset, 25);
}

#[test]
fn a_new_follower_copies_a_log_that_starts_within_a_batch() {
    let (leader, follower) = (Node::leader(config(false), &[]), follower(false));
    (0..2).for_each(|_| _ = leader.produce(&[(0, Some(0)), (1, Some(1)), (2, Some(2))]));
    leader.delete_records(4);
    follower.follow(&leader, 2).expect("follows");
    assert_eq!((follower.positions().log_start_offset, follower.batches()), (4, leader.batches()));
}

#[test]
fn only_the_leader_applies_retention() {
    let expiring = crate::storage::log::LogConfig { retention_ms: 0, ..config(false) };
    let (leader, follower) = (Node::leader(expiring, &[2]), Node::new(expiring, Role::Follower));
    overwrite(&leader, 30);
    assert!(
        !leader.partition.apply_retention(leader.partition.expiring(crate::partition::NO_HOLD, i64::MAX).end),
        "nothing is committed"
    );
    follower.follow(&leader, 2).expect("follows");
    assert!(
        !follower.partition.apply_retention(follower.partition.expiring(crate::partition::NO_HOLD, i64::MAX).end)
            && leader.partition.apply_retention(leader.partition.expiring(crate::partition::NO_HOLD, i64::MAX).end)
    );
    follower.follow(&leader, 2).expect("follows");
    assert!(follower.partition.has_segments_below_start());
}

#[test]
fn a_failed_sync_and_lost_committed_records_are_reported() {
    let (leader, failing, mut shortened) = (Node::leader(config(false), &[]), follower(false), follower(false));
    overwrite(&leader, 2);
    failing.disk.fail_syncs_of(ROOT, true);
    assert!(matches!(failing.follow(&leader, 2), Err(ReplicaError::Local(AppendError::Offline))));
    assert!(*failing.hub.failed_log().borrow());
    shortened.follow(&leader, 3).expect("follows");
    shortened.write_checkpoints().expect("writes");
    assert!(!*shortened.hub.failed_log().borrow());
    shortened.disk.remove(DIRECTORY.as_ref()).and_then(|()| shortened.disk.sync_all(ROOT.as_ref())).expect("removes");
    for _ in 0..2 {
        shortened.crash(0, Role::Follower);
        assert!(*shortened.hub.failed_log().borrow() && shortened.partition.is_offline());
    }
}

#[test]
fn a_failed_read_counts_as_a_failed_log_until_the_replica_is_replaced() {
    let mut node = Node::leader(config(false), &[]);
    overwrite(&node, 2);
    let read = |node: &Node, offset| node.partition.read(offset, 1, ReadFrom::Disk, Isolation::ReadUncommitted);
    let has_failed = |node: &Node| (*node.hub.failed_log().borrow(), node.partition.is_damaged());
    assert!(read(&node, 3).is_err());
    assert_eq!(has_failed(&node), (false, false));
    node.disk.fail_reads_of(DIRECTORY, true);
    assert!(read(&node, 0).is_err());
    node.disk.fail_reads_of(DIRECTORY, false);
    assert!(read(&node, 0).is_ok(), "it may be the only copy, so it is still served");
    assert_eq!(has_failed(&node), (true, true));
    node.restart(Role::Follower);
    assert_eq!(has_failed(&node), (true, true));
    Arc::clone(&node.partition).restart_at(0, &|| node.write_checkpoints()).expect("restarts");
    node.restart(Role::Follower);
    assert_eq!(has_failed(&node), (false, false));
}

#[test]
fn a_follower_that_copies_old_batches_keeps_only_recent_producers_and_open_transactions() {
    let large = crate::storage::log::LogConfig::default();
    let (leader, follower) = (Node::leader(large, &[]), Node::new(large, Role::Follower));
    leader.produce_in_transaction(0, &[(0, Some(0))]);
    for id in 1..=3_000 {
        let producer = Some(BatchProducer { id, epoch: 0, base_sequence: 0, transactional: id == 1 });
        let (bytes, header) = if id == 2 { batch(&[(0, None)], producer) } else { old_batch(producer) };
        leader.partition.append_unhurried(&bytes, header).expect("appends");
    }
    follower.copy(&leader.read(0, 1 << 22), 0).expect("copies");
    assert_eq!(Vec::from_iter(follower.partition.producers().iter().map(|one| one.producer_id)), [0, 1, 2]);
}

#[test]
fn a_follower_counts_the_copies_that_wait_for_a_sync() {
    let (leader, follower) = (Node::leader(config(false), &[]), follower(false));
    overwrite(&leader, 1);
    let held = follower.disk.hold_syncs_of(ROOT);
    Arc::clone(&follower.partition).append_copies(&leader.read(0, 1), 0).expect("copies");
    (0..hub::WAITERS_MAX).for_each(|_| follower.partition.when_synced(1, Box::new(drop)));
    assert!(follower.hub.has_too_many_waiters());
    held.release();
    node::wait_until(|| !follower.hub.has_too_many_waiters());
}

#[test]
fn a_truncation_above_all_checkpointed_offsets_writes_no_checkpoints() {
    let (leader, mut follower) = (Node::leader(config(false), &[3]), follower(false));
    overwrite(&leader, 3);
    follower.follow(&leader, 2).expect("follows");
    Arc::clone(&follower.partition).truncate(1, 2, false, &|| panic!("they are written")).expect("truncates");
    follower.crash(0, Role::Follower);
    assert_eq!(follower.batches(), leader.batches()[..2]);
}

#[test]
fn followers_are_woken_after_all_appends_of_a_group() {
    let leader = Node::leader(config(false), &[]);
    let (session, (bytes, header)) = (leader.hub.connect(2), batch(&[(0, Some(0))], None));
    let is_woken = || pin!(session.changed()).poll(&mut Context::from_waker(Waker::noop())).is_ready();
    let group = crate::partition::SyncGroup::open();
    leader.partition.append(&bytes, header).expect("appends");
    assert!(!is_woken());
    drop(group);
    assert!(is_woken());
    leader.partition.append(&bytes, header).expect("appends");
    assert!(is_woken());
}
