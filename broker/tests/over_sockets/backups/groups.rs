//! Group members and producers that outlive a restore.

use pillion_broker::SimulatedDisk;
use pillion_wire::ErrorCode;
use pillion_wire::messages::{
    ConsumerGroupHeartbeatRequest, JoinGroupRequest, OffsetCommitRequest, ShareGroupDescribeRequest,
};
use uuid::Uuid;

use super::{restore_to_disk, take_cut};
use crate::groups::member::{commit_request, coordinator, fetch, heartbeat, join_request, sync};
use crate::groups::share::consumer::{ACCEPT, Consumer, GROUP, TOPIC, progress, queue, start_on};
use crate::support::{Client, TestBroker, idempotent, produce};

fn original() -> (TestBroker, Uuid) {
    let broker = start_on(&SimulatedDisk::new(), &[("group.initial.rebalance.delay.ms", "0")]);
    let (_, topic_id) = queue(&broker, &["a", "b"]);
    (broker, topic_id)
}

fn restore(broker: &TestBroker) -> TestBroker {
    let disk = SimulatedDisk::new();
    restore_to_disk(&take_cut(&broker.backups()), &disk).expect("the restore succeeds");
    disk.crash(1);
    start_on(&disk, &[])
}

fn commit(client: &mut Client, member_id: &str, generation: i32, offset: i64) -> i16 {
    let request = OffsetCommitRequest {
        member_id: member_id.to_owned(),
        generation_id_or_member_epoch: generation,
        ..commit_request(GROUP, TOPIC, Uuid::nil(), 0, offset)
    };
    client.call(&request, 9).topics[0].partitions[0].error_code
}

fn committed(client: &mut Client) -> i64 {
    fetch(client, GROUP, (TOPIC, Uuid::nil()), 0, 8).committed_offset
}

fn beat(member_id: &str, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        instance_id: Some(member_id.into()),
        member_epoch,
        rebalance_timeout_ms: 30_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

#[test]
fn a_classic_member_must_rejoin() {
    for (group_instance_id, version) in [(None, 3), (Some("static".to_owned()), 5)] {
        let (broker, _) = original();
        let client = &mut coordinator(&broker);
        let joined = client.call(&JoinGroupRequest { group_instance_id, ..join_request(GROUP, "") }, version);
        assert_eq!(sync(client, GROUP, &joined, 3).error_code, 0);
        assert_eq!(commit(client, &joined.member_id, joined.generation_id, 1), 0);
        let restored = restore(&broker);
        let client = &mut coordinator(&restored);
        assert_eq!(heartbeat(client, GROUP, &joined, 3), ErrorCode::UnknownMemberId.code());
        for generation in [joined.generation_id, joined.generation_id + 1] {
            assert_eq!(commit(client, &joined.member_id, generation, 9), ErrorCode::UnknownMemberId.code());
        }
        assert_eq!(
            client.call(&join_request(GROUP, &joined.member_id), 5).error_code,
            ErrorCode::UnknownMemberId.code()
        );
        assert_eq!(committed(client), 1);
    }
}

#[test]
fn a_consumer_that_rejoins_under_its_id_cannot_commit_in_an_earlier_epoch() {
    let (broker, _) = original();
    let client = &mut coordinator(&broker);
    let epoch = client.call(&beat("a", 0), 1).member_epoch;
    assert_eq!(commit(client, "a", epoch, 1), 0);
    let restored = restore(&broker);
    let client = &mut coordinator(&restored);
    assert_eq!(
        [client.call(&beat("a", epoch), 1).error_code, commit(client, "a", epoch, 9)],
        [ErrorCode::UnknownMemberId.code(); 2]
    );
    let rejoined = client.call(&beat("a", 0), 1);
    assert_eq!(rejoined.assignment.unwrap().topic_partitions[0].partitions, [0]);
    assert!(rejoined.member_epoch < 1 << 24, "librdkafka cannot use a larger epoch");
    for earlier in epoch..epoch + 5 {
        assert_eq!(commit(client, "a", earlier, 9), ErrorCode::StaleMemberEpoch.code());
    }
    assert_eq!((committed(client), commit(client, "a", rejoined.member_epoch, 2)), (1, 0));
}

/// After ILLEGAL_GENERATION, librdkafka would commit its old position without a generation.
#[test]
fn a_member_of_a_group_newer_than_the_backup_is_unknown() {
    let (broker, topic_id) = original();
    let restored = restore(&broker);
    let client = &mut coordinator(&restored);
    for member_id in ["a", ""] {
        let request = OffsetCommitRequest {
            member_id: member_id.into(),
            generation_id_or_member_epoch: 1,
            ..commit_request(GROUP, TOPIC, topic_id, 0, 9)
        };
        assert_eq!(client.call(&request, 7).topics[0].partitions[0].error_code, ErrorCode::UnknownMemberId.code());
    }
    assert_eq!(committed(client), -1);
}

#[test]
fn a_share_group_loses_its_members_and_keeps_its_progress() {
    let (broker, topic_id) = original();
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    assert_eq!((consumer.fetch().len(), consumer.acknowledge(&[(0, 0, &[ACCEPT])])), (2, 0));
    let restored = restore(&broker);
    consumer.client = coordinator(&restored);
    let describe = ShareGroupDescribeRequest { group_ids: vec![GROUP.into()], ..Default::default() };
    assert_eq!(consumer.client.call(&describe, 1).groups[0].group_state, "Empty");
    assert_ne!(consumer.acknowledge(&[(1, 1, &[ACCEPT])]), 0);
    assert_eq!(progress(&mut consumer.client), [(1, 1)]);
    assert_eq!(Consumer::join(&restored, "a", topic_id).fetch()[0].0, 1);
}

#[test]
fn an_idempotent_producer_skips_its_lost_sequences_once() {
    let send = |broker: &TestBroker, sequence| {
        let response = produce(&mut broker.client(), TOPIC, 0, idempotent(&["a"], 3, 0, sequence));
        (response.error_code, response.base_offset)
    };
    let (broker, _) = original();
    let gap = (ErrorCode::OutOfOrderSequenceNumber.code(), -1);
    assert_eq!([0, 5].map(|sequence| send(&broker, sequence)), [(0, 2), gap]);
    let restored = restore(&broker);
    assert_eq!([0, 5, 5, 9, 6].map(|sequence| send(&restored, sequence)), [(0, 2), (0, 3), (0, 3), gap, (0, 4)]);
}
