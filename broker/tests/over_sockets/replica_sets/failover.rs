//! Changes of the leader: after a crash, on request, and in a rolling restart.

use pillion_broker::{MemberRole, ReplicaSetCommand};
use pillion_wire::ErrorCode;
use uuid::Uuid;

use crate::groups::member as groups;
use crate::replica_sets::set::{Set, TOPIC};
use crate::support::{batch, create_topic, idempotent, metadata, produce, producer_id};
use crate::transactions::producer as transactions;

#[test]
fn a_single_node_founds_a_set_whose_other_members_take_over_its_data() {
    let mut set = Set::new(&[]);
    let single = set.machine(1).start();
    create_topic(&mut single.client(), TOPIC, 1, &[]);
    assert_eq!(produce(&mut single.client(), TOPIC, 0, batch(&["before"])).error_code, 0);
    let cluster_id = metadata(&mut single.client(), &[]).cluster_id;
    single.stop();

    set.start(1);
    set.produce("alone");
    set.start(2);
    set.start(3);
    set.await_in_sync(&[1, 2, 3]);
    set.await_equal_replicas();
    assert_eq!(set.status(2).min_in_sync_replicas, 2);

    set.kill(1);
    set.produce("after");
    assert_eq!(set.values(), ["before", "alone", "after"]);
    assert_eq!(metadata(&mut set.leader_client(), &[]).cluster_id, cluster_id);
}

#[test]
fn a_failover_keeps_topics_offsets_producers_and_open_transactions() {
    let mut set = Set::formed(3, &[]);
    let (leader, mut client) = (set.leader(), set.leader_client());
    let topic_id = create_topic(&mut client, "payments", 1, &[("retention.ms", "123456789")]);
    transactions::find_coordinator(&mut client);
    assert_eq!(groups::commit(&mut client, "billing", "payments", 0, 41), 0);
    let retried = idempotent(&["once"], producer_id(&mut client), 0, 0);
    assert_eq!(set.try_produce(leader, retried.clone()), Some((0, 0)));
    let producer = transactions::init(&mut client, transactions::ID, 4);
    assert_eq!(transactions::add(&mut client, producer, "payments", &[0], 3), [0]);
    assert_eq!(
        transactions::write(&mut client, "payments", 0, transactions::batch(producer, 0, &["open"]), 11),
        (0, 0)
    );

    set.kill(leader);
    set.await_in_sync(&set.running());
    let mut client = set.leader_client();
    assert_eq!(metadata(&mut client, &["payments"]).topics[0].topic_id, topic_id);
    assert_eq!(set.try_produce(set.leader(), retried), Some((0, 0)), "the retry is recognized");
    let committed = |client: &mut _| groups::fetch(client, "billing", ("payments", Uuid::nil()), 0, 9).committed_offset;
    set.wait_for("loading the offsets", || (committed(&mut client) == 41).then_some(()));
    assert_eq!(transactions::read_committed(&mut client, "payments", 0), [""; 0]);
    let is_loading = |code| code == ErrorCode::CoordinatorLoadInProgress.code();
    let end =
        || Some(transactions::end_with(&mut client, producer, true, 3).error_code).filter(|code| !is_loading(*code));
    assert_eq!(set.wait_for("loading the transactions", end), 0);
    assert_eq!(transactions::read_committed(&mut client, "payments", 0), ["open"]);

    set.start(leader);
    set.await_in_sync(&[1, 2, 3]);
    set.await_equal_replicas();
}

#[test]
fn switchovers_release_each_term_and_keep_the_counters() {
    let mut set = Set::formed(3, &[]);
    let mut expected = Vec::new();
    for round in 0..6 {
        let mut client = set.leader_client();
        transactions::find_coordinator(&mut client);
        let producer = transactions::init(&mut client, transactions::ID, 4);
        assert_eq!(transactions::add(&mut client, producer, TOPIC, &[1], 3), [0]);
        expected.push(round.to_string());
        set.produce(&round.to_string());
        let (leader, to) = (set.leader(), set.followers()[round % 2]);
        let appended = |set: &Set| set.wait_for("a term", || set.observer(leader).topic(TOPIC)).appended_records;
        let before = appended(&set);

        set.execute(ReplicaSetCommand::Switchover { to: Some(to) }).expect("the follower is in sync");
        set.await_in_sync(&[1, 2, 3]);
        assert_eq!((set.leader(), set.status(leader).role), (to, MemberRole::Follower));
        assert!(appended(&set) >= before && before > 0);
    }
    assert_eq!(set.values(), expected);
    let refusal = set.execute(ReplicaSetCommand::Switchover { to: Some(9) }).expect_err("there is no node 9");
    assert!(refusal.to_string().contains("node 9 is not a member"), "{refusal}");
    (1..=3).for_each(|node| set.stop(node));
}

#[test]
fn a_rolling_restart_that_waits_for_readiness_loses_nothing() {
    let mut set = Set::formed(3, &[]);
    for node in 1..=3 {
        set.stop(node);
        set.produce(&format!("without {node}"));
        set.start(node);
        set.wait_for("readiness", || set.observer(node).unready().is_empty().then_some(()));
    }
    set.await_in_sync(&[1, 2, 3]);
    assert_eq!(set.values(), ["without 1", "without 2", "without 3"]);
    set.await_equal_replicas();
}
