//! A power cut at every operation of a truncation and of a restart.

use std::sync::Arc;

use uuid::Uuid;

use super::node::{DIRECTORY, Link, Node, ROOT, Role, batch, batches_of, config};
use crate::partition::LeaderPhase;
use crate::storage::disk::{Disk, OpenFiles, SimulatedDisk};
use crate::storage::log::{Log, Opening};

/// Writes batches of which a third are transactions, half of them aborted. Each is open while a plain batch is written.
fn write(leader: &Node, values: std::ops::Range<u64>) {
    for value in values {
        leader.produce_in_transaction(1, &[(value as u8 % 5, Some(value))]);
        leader.produce(&[(5 + value as u8 % 3, Some(value))]);
        leader.end_transaction(1, value % 2 == 0);
    }
}

/// Cuts the power at each operation of a follower's first fetch from `new`, after it has copied all of `old`. The follower
/// must start with a prefix of its log that includes the first `kept` batches, and then copy `new` durably.
fn cut_everywhere(compact: bool, old: &Node, new: &Node, kept: usize) {
    let (before, after, end) = (old.batches(), new.batches(), new.positions().log_end_offset);
    let mut was_done = false;
    for operation in 0.. {
        let mut follower = Node::new(config(compact), Role::Follower);
        follower.follow(old, 3).expect("follows");
        match operation % 2 {
            // The recovery point is the log's end.
            0 => follower.restart(Role::Follower),
            // The last batches are in the journal.
            _ => follower.write_checkpoints().expect("writes"),
        }
        follower.disk.cut_power_at(follower.disk.operations() + operation / 2 + 1);
        let fetched = follower.fetch(&Link { leader: new, session: &new.hub.connect(3), is_unclean: false }, 1);
        let is_done = !follower.disk.is_cut();
        assert!(fetched.is_ok() || !is_done, "{fetched:?}");
        follower.crash(operation, Role::Follower);
        let found = follower.batches();
        assert!(before.starts_with(&found) && found.len() >= kept, "operation {operation}: {} batches", found.len());
        assert!(!is_done || found.len() == kept, "operation {operation}: the change is not durable");
        assert!(!*follower.hub.failed_log().borrow(), "operation {operation}");
        follower.follow(new, 3).expect("follows");
        follower.crash(operation + 1, Role::Follower);
        let start = follower.positions().log_start_offset;
        assert_eq!(follower.batches(), after, "operation {operation}");
        assert_eq!(follower.committed_values(start, end), new.committed_values(start, end), "operation {operation}");
        for (header, _) in &after {
            assert_eq!(follower.partition.epoch_at(header.last_offset()), header.leader_epoch, "operation {operation}");
        }
        if std::mem::replace(&mut was_done, is_done) && is_done {
            return assert!(operation > 10, "the fetch changed nothing");
        }
    }
}

#[test]
fn a_truncation_leaves_a_prefix_with_all_shared_batches() {
    let (mut old, mut new) = (Node::leader(config(false), &[2]), Node::new(config(false), Role::Follower));
    write(&old, 0..4);
    old.produce_in_transaction(2, &[(9, Some(9))]);
    new.follow(&old, 2).expect("follows");
    old.end_transaction(2, false);
    write(&old, 4..7);
    old.restart(Role::Leader(2, vec![]));
    // A second lost epoch. It is written past the gate, so that it is not committed.
    let mut log = old.partition.state.lock();
    (0..12).for_each(|value| {
        let (bytes, header) = batch(&[(0, Some(value))], None);
        log.log.append(&bytes, header, 2, 0).expect("appends");
    });
    drop(log);
    new.restart(Role::Leader(3, vec![]));
    new.set_phase(LeaderPhase::Serving);
    new.end_transaction(2, true);
    write(&new, 20..24);
    cut_everywhere(false, &old, &new, 13);
}

#[test]
fn a_restart_leaves_a_prefix_or_an_empty_log() {
    for compact in [false, true] {
        let (old, mut new) = (Node::leader(config(compact), &[]), Node::new(config(compact), Role::Follower));
        write(&old, 0..8);
        old.maintain();
        new.follow(&old, 2).expect("follows");
        new.restart(Role::Leader(2, vec![]));
        new.set_phase(LeaderPhase::Serving);
        write(&new, 8..14);
        if !compact {
            new.delete_records(30);
        }
        new.maintain();
        cut_everywhere(compact, &old, &new, 0);
    }
}

/// The catalogue has no recovery point, so its recovery accepts any gap between segments.
#[test]
fn a_log_without_checkpoints_is_shortened_without_a_hole() {
    let open = |disk: &SimulatedDisk| {
        let opening = Opening {
            clean: false,
            recovery_point: 0,
            is_known: false,
            log_start_offset: 0,
            cleaned_to: None,
            now_ms: 0,
        };
        let files = Arc::new(OpenFiles::new(Arc::new(disk.clone()), 64));
        Log::open(files, DIRECTORY.as_ref(), Uuid::nil(), Arc::new(config(true)), opening).expect("opens")
    };
    for operation in 1.. {
        let disk = SimulatedDisk::new();
        disk.create_directory(ROOT.as_ref()).and_then(|()| disk.sync_all("/".as_ref())).expect("creates");
        let mut log = open(&disk);
        for value in 0..40 {
            let (bytes, header) = batch(&[(0, Some(value))], None);
            log.append(&bytes, header, 1, 0).expect("appends");
        }
        log.sync().expect("syncs");
        let before = batches_of(&log, 0);
        disk.cut_power_at(disk.operations() + operation);
        let is_done = log.truncate_to(12, 0).is_ok();
        disk.crash(operation);
        let found = batches_of(&open(&disk), 0);
        assert!(before.starts_with(&found) && found.len() >= 12, "operation {operation}");
        assert!(disk.list(DIRECTORY.as_ref()).expect("lists").iter().all(|entry| !entry.name.ends_with("quarantined")));
        if is_done {
            return assert_eq!(found.len(), 12);
        }
    }
}
