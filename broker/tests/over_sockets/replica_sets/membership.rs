//! The in-sync set, its floor, changes of members, and an arbiter that fails.

use pillion_broker::ReplicaSetCommand;
use pillion_wire::ErrorCode;

use crate::replica_sets::set::Set;
use crate::support::{batch, create_topic, produce};

#[test]
fn the_in_sync_set_shrinks_to_its_floor_and_grows_again() {
    let mut set = Set::formed(3, &[]);
    let (leader, followers) = (set.leader(), set.followers());
    set.kill(followers[0]);
    set.produce("two copies");
    set.await_in_sync(&set.running());

    set.kill(followers[1]);
    set.wait_for("blocked commits", || set.status(leader).commits_blocked.then_some(()));
    let refused = set.try_produce(leader, batch(&["one copy"]));
    assert_eq!(refused.map(|(code, _)| code), Some(ErrorCode::NotEnoughReplicas.code()));
    assert_eq!(set.values(), ["two copies"]);

    set.start(followers[0]);
    set.produce("two again");
    set.start(followers[1]);
    set.await_in_sync(&[1, 2, 3]);
    assert_eq!(set.values(), ["two copies", "two again"]);
    set.await_equal_replicas();
}

#[test]
fn the_survivor_of_a_pair_continues() {
    let mut set = Set::formed(2, &[]);
    set.produce("both");
    set.kill(set.leader());
    set.produce("one");
    assert_eq!(set.values(), ["both", "one"]);
}

#[test]
fn traffic_continues_without_the_arbiter_but_an_election_waits_for_it() {
    let mut set = Set::formed(3, &[]);
    let (leader, follower) = (set.leader(), set.followers()[0]);
    set.arbiter.set_down(true);
    set.wait_for("noticing it", || set.status(leader).arbiter_problem);
    set.produce("down");
    create_topic(&mut set.client(leader), "created-meanwhile", 1, &[]);

    set.kill(follower);
    set.start(follower);
    set.produce("follower restarted");

    set.kill(leader);
    set.start(leader);
    let problem =
        set.wait_for("noticing it", || set.status(leader).arbiter_problem.filter(|it| it.contains("it is down")));
    assert_eq!(set.serving(), None, "{problem}");
    assert!(!set.observer(leader).unready().is_empty());

    set.arbiter.set_down(false);
    set.produce("up");
    assert_eq!(set.values(), ["down", "follower restarted", "up"]);
}

#[test]
fn a_new_node_waits_for_the_arbiter_and_sends_clients_away_meanwhile() {
    let mut set = Set::new(&[]);
    set.arbiter.set_down(true);
    set.start(1);
    set.client(1).expect_closed();
    assert!(!set.observer(1).unready().is_empty());
    set.arbiter.set_down(false);
    set.await_in_sync(&[1]);
}

#[test]
fn an_old_row_after_a_failover_of_the_arbiter_is_repaired() {
    let mut set = Set::formed(3, &[]);
    let old_row = set.arbiter.row();
    set.execute(ReplicaSetCommand::Switchover { to: None }).expect("a follower is in sync");
    set.produce("later epoch");
    set.arbiter.fail_over_to(old_row);
    set.wait_for("the repair", || set.arbiter.row().filter(|row| row.server.timeline == 2));
    set.await_in_sync(&[1, 2, 3]);
    set.kill(set.leader());
    set.produce("repaired");
    assert_eq!(set.values(), ["later epoch", "repaired"]);
}

#[test]
fn two_members_repair_a_lost_row_and_a_wiped_member_then_joins() {
    let mut set = Set::formed(3, &[]);
    set.produce("kept");
    let wiped = set.followers()[0];
    set.kill(wiped);
    set.wipe(wiped);
    set.await_in_sync(&set.running());
    set.arbiter.fail_over_to(None);
    set.wait_for("the placeholder", || set.arbiter.row());
    set.start(wiped);
    set.await_in_sync(&[1, 2, 3]);
    assert_eq!(set.values(), ["kept"]);
}

#[test]
fn an_operator_repairs_the_row_of_a_pair_that_has_lost_a_member() {
    let mut set = Set::formed(2, &[]);
    set.stop(2);
    set.produce("kept");
    set.arbiter.fail_over_to(set.arbiter.row());
    let loss = set.wait_for("the warning", || set.possible_loss(ReplicaSetCommand::Repair));
    assert!(loss.contains("Nodes [2] do not respond"), "{loss}");
    set.execute(ReplicaSetCommand::Repair).expect("the other member is lost");
    set.await_in_sync(&[1]);
    assert_eq!(set.values(), ["kept"]);
}

#[test]
fn a_leader_that_returns_with_an_empty_disk_copies_everything_again() {
    let mut set = Set::formed(3, &[]);
    set.produce("kept");
    let leader = set.leader();
    set.kill(leader);
    set.wipe(leader);
    set.start(leader);
    set.await_in_sync(&[1, 2, 3]);
    set.await_equal_replicas();
    assert_eq!(set.values(), ["kept"]);
}

#[test]
fn a_member_is_moved_by_adding_switching_over_and_removing() {
    let mut set = Set::formed(2, &[]);
    set.produce("moved");
    let refusal = set.try_start(3, set.config(3)).expect("the member starts").halted();
    assert!(refusal.contains("pillion cluster add 3"), "{refusal}");

    set.execute(ReplicaSetCommand::Add { node_id: 3 }).expect("there is room");
    set.start(3);
    set.await_in_sync(&[1, 2, 3]);
    set.execute(ReplicaSetCommand::Switchover { to: Some(3) }).expect("node 3 is in sync");
    set.execute(ReplicaSetCommand::Remove { node_id: 1 }).expect("node 1 is a follower");
    assert!(set.process(1).halted().contains("was removed"));
    set.stop(1);
    set.await_in_sync(&[2, 3]);
    assert_eq!(set.values(), ["moved"]);
}

#[test]
fn an_unclean_election_loses_the_records_that_its_leader_lacks() {
    let mut set = Set::formed(2, &[]);
    set.produce("shared");
    let (leader, follower) = (set.leader(), set.followers()[0]);
    set.stop(follower);
    set.produce("lost");
    create_topic(&mut set.client(leader), "forgotten", 1, &[]);
    assert_eq!(produce(&mut set.client(leader), "forgotten", 0, batch(&["with its topic"])).error_code, 0);
    set.stop(leader);
    set.start(follower);
    let loss = set.wait_for("the warning", || set.possible_loss(ReplicaSetCommand::ElectUnclean { node_id: follower }));
    assert!(loss.contains(&format!("Nodes [{leader}] do not respond")) && loss.contains("orders-0  "), "{loss}");
    set.wait_for("the election", || set.execute(ReplicaSetCommand::ElectUnclean { node_id: follower }).ok());
    set.produce("new");

    set.start(leader);
    set.await_in_sync(&[1, 2]);
    set.await_equal_replicas();
    assert_eq!(set.values(), ["shared", "new"]);
    assert!(set.status(leader).unclean_epoch.is_some() && set.has_discarded(leader, "lost"));
    assert!(set.has_discarded(leader, "with its topic"));
}
