//! Conversions between classic groups and consumer groups.

use pillion_wire::ErrorCode;
use pillion_wire::codec::encode_versioned;
use pillion_wire::messages::consumer_protocol::{ConsumerProtocolSubscription, TopicPartition};

use super::super::super::modern::record::Kind;
use super::super::harness::{GROUP, Harness};
use super::clients::{Client, Protocol};
use super::{TestCluster, joining, owning, setup};

fn converge(harness: &mut Harness, cluster: &TestCluster, clients: &mut [&mut Client]) {
    for _ in 0..12 {
        for client in clients.iter_mut() {
            client.poll(harness, cluster, false);
            client.revoke();
        }
    }
}

fn group_type(harness: &Harness) -> &'static str {
    harness.shard.list()[0].group_type.name()
}

#[test]
fn a_group_is_upgraded_by_its_first_consumer_and_downgraded_after_its_last() {
    let (mut harness, cluster) = setup(4, |_| {});
    let (mut old, mut new) = (Client::new(Protocol::Cooperative, 0, 0), Client::new(Protocol::Consumer, 1, 0));
    converge(&mut harness, &cluster, &mut [&mut old]);
    assert_eq!(harness.commit_partition(&old.member_id, old.epoch, cluster.partitions("orders")[0]), ErrorCode::None);
    let member_id = old.member_id.clone();
    converge(&mut harness, &cluster, &mut [&mut old, &mut new]);
    assert_eq!((group_type(&harness), old.owned.len(), new.owned.len()), ("consumer", 2, 2));
    new.leave(&mut harness);
    // The rebalance that the downgrade begins survives a restart.
    harness.restart_compacted(100);
    converge(&mut harness, &cluster, &mut [&mut old]);
    assert_eq!((group_type(&harness), old.owned.len()), ("classic", 4));
    assert_eq!((old.member_id, harness.committed()), (member_id, Some(7)));
}

#[test]
fn a_removed_classic_member_that_claims_partitions_needs_a_new_id() {
    let (mut harness, _) = setup(4, |_| {});
    harness.beat(&joining("a")).unwrap();
    let owned_partitions = vec![TopicPartition { topic: "orders".to_owned(), partitions: vec![0] }];
    let claim =
        ConsumerProtocolSubscription { topics: vec!["orders".to_owned()], owned_partitions, ..Default::default() };
    let join = |harness: &mut Harness, member_id: &str| {
        let mut join = harness.join_request(member_id);
        join.protocols[0].metadata = encode_versioned(&claim, 3).unwrap();
        let waiter = harness.join(join);
        harness.join_answer(waiter).unwrap()
    };
    let issued = join(&mut harness, "");
    assert_eq!(issued.error, ErrorCode::MemberIdRequired);
    assert_eq!(join(&mut harness, &issued.member_id).error, ErrorCode::None);
    harness.leave(&[(&issued.member_id, None)]);
    assert_eq!(join(&mut harness, &issued.member_id).error, ErrorCode::UnknownMemberId);
}

#[test]
fn a_refused_upgrade_changes_nothing() {
    let (mut harness, cluster) = setup(4, |limits| limits.modern.migration.upgrade = false);
    converge(&mut harness, &cluster, &mut [&mut Client::new(Protocol::Eager, 0, 0)]);
    let before = (harness.shard.describe(GROUP), harness.log.len());
    assert_eq!(harness.beat(&joining("a")), Err(ErrorCode::GroupIdNotFound));
    assert_eq!((harness.shard.describe(GROUP), harness.log.len()), before);

    // These members' subscriptions are not those of a consumer.
    let (mut harness, _) = setup(4, |_| {});
    harness.join_new();
    assert_eq!(harness.beat(&joining("a")), Err(ErrorCode::GroupIdNotFound));
    assert_eq!(group_type(&harness), "classic");
}

#[test]
fn an_empty_group_changes_its_type_under_any_policy_and_keeps_its_offsets() {
    let (mut harness, cluster) =
        setup(4, |limits| (limits.modern.migration.upgrade, limits.modern.migration.downgrade) = (false, false));
    harness.commit("", -1, 5);
    harness.beat(&joining("a")).unwrap();
    harness.beat(&owning("a", -1, &[])).unwrap();
    assert_eq!(harness.described(Kind::Consumer).unwrap().state, "Empty");
    converge(&mut harness, &cluster, &mut [&mut Client::new(Protocol::Eager, 0, 0)]);
    harness.restart_compacted(100);
    assert_eq!((group_type(&harness), harness.committed()), ("classic", Some(5)));
}
