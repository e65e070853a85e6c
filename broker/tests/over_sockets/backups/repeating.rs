//! Several restores of one backup.

use std::path::Path;
use std::sync::Arc;

use pillion_broker::SimulatedDisk;
use pillion_broker::backup::{Cut, Restore, RestoreError};

use super::{RESTORED_MS, take_cut, write_logs};
use crate::groups::share::consumer::start_on;
use crate::support::producer_id;

/// The leader epoch and the first producer id after a restore.
fn restored(cut: &Cut, finish: impl FnOnce(Restore) -> Result<(), RestoreError>) -> (i32, i64) {
    let disk = SimulatedDisk::new();
    let restore = Restore::begin_on(Arc::new(disk.clone()), Path::new("/data")).expect("the disk is empty");
    write_logs(cut, restore, 1 << 20).and_then(finish).expect("the restore succeeds");
    let broker = start_on(&disk, &[]);
    (take_cut(&broker.backups()).leader_epoch, producer_id(&mut broker.client()))
}

#[test]
fn the_next_restore_has_a_higher_epoch_and_other_producer_ids() {
    let broker = start_on(&SimulatedDisk::new(), &[]);
    producer_id(&mut broker.client());
    let cut = take_cut(&broker.backups());
    let [first, second] = [(); 2].map(|()| restored(&cut, |restore| restore.finish(&cut.cluster_id, 0)));
    assert!(first.0 < second.0 && first.1.abs_diff(second.1) >= 1 << 20, "{first:?}, {second:?}");
}

#[test]
fn epochs_stay_far_from_overflow_over_many_restores_and_with_a_wrong_clock() {
    let broker = start_on(&SimulatedDisk::new(), &[]);
    let cut = take_cut(&broker.backups());
    let epoch = |newest, time_ms| restored(&cut, |restore| restore.finish_at(&cut.cluster_id, newest, time_ms)).0;
    let mut newest = 0;
    for day in 0..20 {
        let [first, second] = [0, 2_000].map(|later_ms| epoch(newest, RESTORED_MS + day * 86_400_000 + later_ms));
        assert!(newest + 10_000 <= first && first < second && second < 100_000_000, "{newest}, {first}, {second}");
        newest = second;
    }
    assert_eq!(epoch(newest, 0), newest + 10_000);
    assert!(epoch(newest, i64::MAX) < i32::MAX / 2);
}
