//! The closing and opening of a member's logs when its role changes.

use std::time::{Duration, Instant};

use pillion_broker::ReplicaSetCommand;

use crate::replica_sets::set::{Set, TOPIC};
use crate::support::{batch, produce};

#[test]
fn a_reload_reaches_a_term_that_is_opening() {
    let mut set = Set::new(&[("cluster.size", "2")]);
    let held = set.disk(1).hold_syncs_of("/data/__pillion_catalogue-0");
    let mut config = set.config(1);
    set.start(1);
    set.wait_for("the first term", || (held.waiting() > 0).then_some(()));
    config.set("min.insync.replicas", "2").expect("the setting is valid");
    let reload = async { tokio::join!(biased; set.process(1).broker.reload(config), async { held.release() }).0 };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime can be made");
    assert_eq!(runtime.block_on(reload).expect("it runs"), [""; 0]);
    set.start(2);
    set.wait_for("the reloaded floor", || (set.status(1).min_in_sync_replicas == 2).then_some(()));
}

#[test]
fn a_change_of_leader_closes_the_logs_in_parallel() {
    let set = Set::formed(2, &[]);
    let (leader, mut client) = (set.leader(), set.leader_client());
    let held = [0, 1].map(|index| {
        assert_eq!(produce(&mut client, TOPIC, index, batch(&["unsaved"])).error_code, 0);
        set.disk(leader).hold_syncs_of(format!("/data/{TOPIC}-{index}"))
    });
    std::thread::scope(|scope| {
        scope.spawn(|| set.execute(ReplicaSetCommand::Switchover { to: None }));
        set.wait_for("both syncs", || held.iter().all(|held| held.waiting() > 0).then_some(()));
        drop(held);
    });
    set.await_in_sync(&[1, 2]);
    assert_eq!(set.values(), ["unsaved"]);
}

#[test]
fn members_whose_disks_are_all_nearly_full_stop_handing_over() {
    let set = Set::formed(2, &[("log.min.free.bytes", "16777216"), ("cluster.session.timeout.ms", "3000")]);
    let first_epoch = set.status(1).epoch;
    [1, 2].into_iter().for_each(|node| set.disk(node).fill_after(8 << 20));
    // A leader that hands over does so at its next tick, which is due every 100 ms.
    let (mut epoch, mut since) = (first_epoch, Instant::now());
    set.wait_for("a leader that stays", || {
        let leader = set.serving()?;
        let is_refused = set.try_produce(leader, batch(&["refused"])).is_some_and(|(code, _)| code != 0);
        let current = set.status(leader).epoch;
        if std::mem::replace(&mut epoch, current) != current || !is_refused {
            since = Instant::now();
        }
        (epoch >= first_epoch + 2 && since.elapsed() >= Duration::from_secs(1)).then_some(())
    });
}
