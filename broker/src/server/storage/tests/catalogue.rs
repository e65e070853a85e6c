//! A member's state follows the committed catalogue, through failovers, crashes and compaction.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::node::{LONG, Node, config};
use crate::config::Scope;
use crate::config::group::GroupConfig;
use crate::config::topic::{ConfigChange, TopicConfig};
use crate::metadata::catalogue::CATALOGUE_ID;
use crate::partition::{LeaderPhase, ReplicaError};
use crate::security::authentication::scram::ScramMechanism;
use crate::security::authorizer::{Acl, AclFilter};
use crate::security::quotas::Entity;
use crate::state::{TopicChangeError, TopicSpec};
use crate::storage::disk::{Disk, RealDisk, SimulatedDisk};

/// A leader in epoch 1 with three records in `orders`, a follower that has copied everything, and the follower's disk.
fn pair() -> (Node, Node, SimulatedDisk) {
    let disk = SimulatedDisk::new();
    let (leader, follower) = (Node::leader(&SimulatedDisk::new(), 1, 1), Node::follower(&disk, 2));
    leader.create("orders", 3);
    follower.connect(&leader).copy_all();
    assert_eq!(follower.topics(), leader.topics());
    (leader, follower, disk)
}

fn copy_uncommitted(follower: &Node, leader: &Node) {
    let mut link = follower.connect(leader);
    link.tells_high_watermark = false;
    while link.step() {}
}

fn directories(disk: &SimulatedDisk) -> Vec<String> {
    let entries = disk.list(Path::new("/data")).expect("lists").into_iter().filter(|entry| entry.is_directory);
    let mut names: Vec<_> = entries.map(|entry| entry.name).filter(|name| !name.starts_with("__")).collect();
    names.sort();
    names
}

/// Fills more than a segment of the leader's catalogue, and compacts it.
fn fill_and_compact(leader: &Node) {
    let filler = "x".repeat(300_000);
    for _ in 0..5 {
        leader.state.catalogue.put_broker_config(Some(9), [("filler", &*filler)].into_iter()).expect("puts");
    }
    leader.state.catalogue.compact(1 << 20).expect("compacts");
}

fn cleaned_offset(node: &Node) -> i64 {
    node.state.replica_log(CATALOGUE_ID, 0).expect("a log").positions().expect("online").cleaned_offset
}

fn set_retention(node: &Node, topic: &str) {
    let change = |_: &TopicConfig| TopicConfig::new([("retention.ms", "5000")], &node.state.topic_defaults());
    node.state.alter_topic(topic, false, change).expect("alters");
}

#[test]
fn a_follower_creates_grows_reconfigures_and_deletes_topics() {
    let (leader, follower, disk) = pair();
    leader.state.add_partitions("orders", 4).expect("grows");
    set_retention(&leader, "orders");
    leader.create("payments", 1);
    follower.connect(&leader).copy_all();
    let orders = follower.state.topics.by_name("orders").expect("a topic");
    assert_eq!((orders.partitions.len(), orders.config.retention_ms()), (4, 5_000));
    assert_eq!(follower.topics(), leader.topics());

    leader.state.delete_topic("payments").expect("deletes");
    leader.state.delete_topic("orders").expect("deletes");
    leader.create("orders", 1);
    follower.connect(&leader).copy_all();
    assert_eq!(follower.topics(), leader.topics());
    assert_eq!(directories(&disk), ["orders-0"]);
    follower.crash(&disk, 1);
    assert_eq!(Node::follower(&disk, 2).topics(), leader.topics());
}

#[test]
fn a_follower_applies_settings_users_acls_and_quotas_and_writes_nothing() {
    let open = |node_id, user: &str, leads| {
        let mut config = config(node_id);
        config.set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer").expect("valid");
        config.set("sasl.scram.users", &format!("{user}=password")).expect("valid");
        Node::open(Arc::new(SimulatedDisk::new()), config, leads).expect("opens")
    };
    let (leader, follower) = (open(1, "alice", Some((1, LONG))).serving(), open(2, "bob", None));
    let (state, copy) = (&leader.state, &follower.state);
    assert_eq!(copy.catalogue.end_offset(), 0);
    assert!(copy.catalogue.next_producer_id().is_err_and(|error| error.is_not_leader()));

    let retention = [("log.retention.ms", ConfigChange::Set("7000".into()))];
    state.alter_settings(Scope::EveryBroker, false, |old| old.changed(Scope::EveryBroker, retention)).expect("alters");
    state.catalogue.put_broker_config(Some(2), [("log.retention.bytes", "123456")].into_iter()).expect("puts");
    let set_group = |entries: Vec<(String, String)>| {
        let change = |_: &GroupConfig| Ok::<_, ()>(GroupConfig::load(entries, &state.config));
        state.group_configs.alter(&state.catalogue, "saga", false, change).expect("alters");
    };
    set_group(vec![("share.auto.offset.reset".into(), "earliest".into())]);
    let (name, principal, host) = ("orders".into(), "User:alice".into(), "*".into());
    let acl = Acl { resource_type: 2, pattern_type: 3, name, principal, host, operation: 3, permission: 3 };
    let [acls, copied_acls] = [state, copy].map(|state| state.authorizer.as_ref().expect("an authorizer"));
    acls.create(&state.catalogue, [acl.clone()]).expect("creates");
    let user = Entity::parse([("user", Some("alice"))]).expect("valid");
    let limit = |_, entity: &Entity, mut values: crate::security::quotas::Values| {
        values.set(entity, "producer_byte_rate", Some(1.0)).expect("valid");
        values
    };
    state.quotas.alter(&state.catalogue, [(0, &user)], limit).expect("alters");
    leader.create("orders", 0);

    assert!(!*copy.catalogue.caught_up().borrow());
    follower.connect(&leader).copy_all();
    assert!(*copy.catalogue.caught_up().borrow());
    let orders = copy.topics.by_name("orders").expect("a topic");
    assert_eq!((orders.config.retention_ms(), orders.config.retention_bytes()), (7_000, 123_456));
    assert_eq!(copy.group_configs.group_ids(), ["saga"]);
    assert_eq!(copy.authentication.credentials.users(), ["alice", "alice"]);
    let any = AclFilter {
        resource_type: 1,
        pattern_type: 1,
        name: None,
        principal: None,
        host: None,
        operation: 1,
        permission: 1,
    };
    assert_eq!((copied_acls.find(&any), copy.quotas.snapshot().len()), (vec![acl], 1));

    set_group(Vec::new());
    acls.delete(&state.catalogue, std::slice::from_ref(&any)).expect("deletes");
    let deletion = vec![(ScramMechanism::Sha256, "alice".to_owned(), None)];
    state.authentication.credentials.edit().commit(&state.catalogue, deletion).expect("deletes");
    follower.connect(&leader).copy_all();
    assert_eq!((copy.group_configs.group_ids().len(), copied_acls.find(&any).len()), (0, 0));
    assert_eq!(copy.authentication.credentials.iterations(ScramMechanism::Sha256, "alice"), None);
    assert_eq!(copy.catalogue.end_offset(), state.catalogue.end_offset());
}

#[test]
fn a_leaders_change_takes_effect_only_once_the_awaited_follower_has_it() {
    let (leader, follower, _) = pair();
    let (link, before) = (follower.connect(&leader), leader.state.catalogue.end_offset());
    leader.hub.set_awaited(vec![2]);
    std::thread::scope(|scope| {
        let deletion = scope.spawn(|| leader.state.delete_topic("orders"));
        while !link.step() {
            std::thread::yield_now();
        }
        // The follower has the tombstone, and its next fetch acknowledges it.
        assert_eq!(follower.state.catalogue.end_offset(), before + 1);
        assert_eq!((leader.topics().len(), follower.topics().len()), (1, 1));
        assert!(*follower.state.catalogue.unapplied().borrow());
        link.step();
        deletion.join().expect("joins").expect("deletes");
    });
    link.step();
    assert_eq!((leader.topics().len(), follower.topics().len()), (0, 0));
    assert!(!*follower.state.catalogue.unapplied().borrow());
}

#[test]
fn a_write_that_is_not_committed_fails_and_ends_the_term() {
    let disk = SimulatedDisk::new();
    let leader = Node::open(Arc::new(disk.clone()), config(1), Some((1, Duration::ZERO))).expect("opens").serving();
    leader.create("orders", 3);
    leader.hub.set_awaited(vec![2]);
    let refused = leader.state.delete_topic("orders");
    assert!(matches!(refused, Err(TopicChangeError::Catalogue(error)) if error.is_not_leader()));
    assert!(leader.end_term.is_cancelled());
    leader.hub.set_awaited(Vec::new());
    assert!(leader.state.catalogue.next_producer_id().is_err(), "the deletion is still undecided");
    let topics = leader.topics();
    leader.close();
    assert_eq!(Node::follower(&disk, 1).topics(), topics);

    let leader = Node::leader(&disk, 1, 2);
    assert_eq!(leader.topics(), [], "the next leadership commits it");
    leader.hub.set_awaited(vec![2]);
    let before = leader.state.catalogue.end_offset();
    std::thread::scope(|scope| {
        let reservation = scope.spawn(|| leader.state.catalogue.next_producer_id());
        while leader.state.catalogue.end_offset() == before {
            std::thread::yield_now();
        }
        leader.hub.set_phase(LeaderPhase::Ended);
        leader.state.refresh_replicas();
        assert!(reservation.join().expect("joins").is_err_and(|error| error.is_not_leader()));
    });
}

#[test]
fn an_uncommitted_deletion_removes_nothing_and_is_truncated_after_a_failover() {
    let (leader, follower, disk) = pair();
    let (topics, third_disk) = (leader.topics(), SimulatedDisk::new());
    let third = Node::follower(&third_disk, 3);
    third.connect(&leader).copy_all();
    third.close();
    leader.state.delete_topic("orders").expect("deletes");
    leader.create("orders", 1);
    copy_uncommitted(&follower, &leader);
    follower.crash(&disk, 1);

    let gated = Node::gated(&disk, 2, 2);
    assert_eq!(gated.topics(), topics);
    assert!(gated.state.catalogue.is_deleted_in_tail(topics[0].1));
    let spec = TopicSpec { name: "early".to_owned(), partitions: 1, config: gated.topic_config() };
    assert!(gated.state.create_topics(vec![spec]).remove(0).is_err());
    gated.crash(&disk, 2);

    let (successor, follower) = (Node::leader(&third_disk, 3, 3), Node::follower(&disk, 2));
    follower.connect(&successor).copy_all();
    assert_eq!(follower.state.catalogue.end_offset(), successor.state.catalogue.end_offset());
    assert_eq!((follower.topics(), directories(&disk)), (topics, vec!["orders-0".to_owned()]));
}

#[test]
fn a_power_cut_while_a_topic_is_replaced_never_gives_the_new_one_old_records() {
    for operation in 1.. {
        let (leader, follower, disk) = pair();
        follower.close();
        let follower = Node::follower(&disk, 2);
        leader.state.delete_topic("orders").expect("deletes");
        leader.create("orders", 0);
        while follower.connect(&leader).fetch(CATALOGUE_ID).expect("fetches") {}
        disk.cut_power_at(disk.operations() + operation);
        let is_applied = follower.state.apply_committed_catalogue().is_ok() && !disk.is_cut();
        follower.crash(&disk, operation);
        let successor = Node::gated(&disk, 2, 2);
        assert!(!*successor.hub.failed_log().borrow(), "operation {operation}");
        assert_eq!(successor.serving().topics(), leader.topics(), "operation {operation}");
        if is_applied {
            assert!(operation > 5, "the power was cut {operation} times");
            break;
        }
    }
}

#[test]
fn a_follower_keeps_its_topics_while_it_copies_a_compacted_catalogue_again() {
    let (leader, mut follower, disk) = pair();
    leader.create("payments", 2);
    leader.create("refunds", 2);
    follower.connect(&leader).copy_all();
    let before = follower.topics();
    leader.state.delete_topic("refunds").expect("deletes");
    leader.state.delete_topic("payments").expect("deletes");
    leader.create("payments", 0);
    // Compaction leaves only this record of the topic, so the start of the log does not have it.
    fill_and_compact(&leader);
    set_retention(&leader, "orders");
    fill_and_compact(&leader);
    assert!(cleaned_offset(&leader) > follower.state.catalogue.end_offset());

    for steps in 1..3 {
        let link = follower.connect(&leader);
        assert!((0..steps).all(|_| link.step()));
        drop(link);
        follower.crash(&disk, steps);
        follower = Node::follower(&disk, 2);
        assert_eq!(follower.topics(), before);
    }
    let link = follower.connect(&leader);
    while link.step() {}
    assert_eq!((follower.topics(), directories(&disk)), (leader.topics(), vec!["orders-0".to_owned()]));
}

#[test]
fn only_the_applied_prefix_that_connected_followers_have_is_compacted() {
    let (leader, follower, _) = pair();
    let mut link = follower.connect(&leader);
    link.step();
    fill_and_compact(&leader);
    link.tells_high_watermark = false;
    assert_eq!(cleaned_offset(&leader), 0);
    while link.step() {}
    follower.state.catalogue.compact(1 << 20).expect("compacts");
    assert_eq!(cleaned_offset(&follower), 0);
    link.tells_high_watermark = true;
    link.step();
    for node in [&leader, &follower] {
        node.state.catalogue.compact(1 << 20).expect("compacts");
        assert!(cleaned_offset(node) > 0);
    }
}

#[test]
fn only_an_unclean_election_takes_committed_changes_back() {
    let (leader, stale, stale_disk) = pair();
    let producer_id = leader.state.catalogue.next_producer_id().expect("an id");
    stale.connect(&leader).copy_all();
    stale.close();
    let last_id = (0..2_000).map(|_| leader.state.catalogue.next_producer_id().expect("an id")).max();
    leader.state.add_partitions("orders", 2).expect("grows");
    leader.create("payments", 1);
    let follower = Node::follower(&SimulatedDisk::new(), 3);
    follower.connect(&leader).copy_all();

    let successor = Node::leader(&stale_disk, 2, 2);
    assert!(successor.state.catalogue.next_producer_id().ok() > last_id.max(Some(producer_id)));
    let mut link = follower.connect(&successor);
    assert!(matches!(link.fetch(CATALOGUE_ID), Err(ReplicaError::BelowHighWatermark { .. })));
    assert_eq!(follower.topics(), leader.topics());
    link.is_unclean = true;
    link.copy_all();
    assert_eq!(follower.topics(), successor.topics());
    assert_eq!(follower.state.topics.by_name("orders").expect("a topic").partitions.len(), 1);
}

#[test]
fn a_member_that_is_elected_while_it_copies_the_catalogue_again_keeps_its_topics() {
    let (leader, follower, disk) = pair();
    fill_and_compact(&leader);
    follower.connect(&leader).step();
    assert_eq!(follower.state.catalogue.end_offset(), 0);
    follower.close();
    let (successor, third) = (Node::leader(&disk, 2, 2), Node::follower(&SimulatedDisk::new(), 3));
    third.connect(&successor).copy_all();
    assert_eq!((successor.topics(), third.topics()), (leader.topics(), leader.topics()));
}

#[test]
fn the_leader_epoch_never_goes_back() {
    let (leader, disk) = (Node::leader(&SimulatedDisk::new(), 1, 7), SimulatedDisk::new());
    let follower = Node::follower(&disk, 2);
    copy_uncommitted(&follower, &leader);
    follower.close();
    let refusal = Node::open(Arc::new(disk.clone()), config(2), Some((6, LONG))).err().expect("a refusal");
    assert!(crate::storage::in_words(&refusal).contains("records of leader epoch 7"), "{refusal:?}");
    assert_eq!(Node::leader(&disk, 2, 8).state.leader_epoch(), 8);
}

#[test]
fn a_catalogue_that_has_lost_committed_changes_is_refused() {
    let (_, follower, disk) = pair();
    follower.close();
    disk.remove(Path::new("/data/__pillion_catalogue-0")).expect("removes");
    let refusal = Node::open(Arc::new(disk.clone()), config(2), None).err().expect("a refusal");
    assert!(crate::storage::in_words(&refusal).contains("lost committed changes"), "{refusal:?}");
    assert_eq!(directories(&disk), ["orders-0"]);
}

#[test]
fn log_verify_accepts_a_members_directory_at_every_stage_of_a_copy() {
    let (leader, root) = (Node::leader(&SimulatedDisk::new(), 1, 1), tempfile::tempdir().expect("a directory"));
    let follow = |work: &dyn Fn(&Node)| {
        let mut config = config(2);
        config.data_directory = root.path().to_owned();
        let follower = Node::open(Arc::new(RealDisk), config, None).expect("opens");
        work(&follower);
        follower.close();
        let report = crate::inspect::verify(root.path()).expect("verifies");
        assert!(report.is_sound(), "{report:?}");
    };
    leader.create("orders", 3);
    follow(&|follower| follower.connect(&leader).copy_all());
    leader.state.delete_topic("orders").expect("deletes");
    follow(&|follower| copy_uncommitted(follower, &leader));
    fill_and_compact(&leader);
    follow(&|follower| assert!(follower.connect(&leader).step()));
    follow(&|follower| follower.connect(&leader).copy_all());
}
