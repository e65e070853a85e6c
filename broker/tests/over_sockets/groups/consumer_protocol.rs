//! ConsumerGroupHeartbeat, ShareGroupHeartbeat and their Describe requests.

use pillion_wire::ErrorCode;
use pillion_wire::messages::offset_fetch::OffsetFetchRequestGroup;
use pillion_wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, DeleteGroupsRequest,
    DescribeGroupsRequest, ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest, ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest,
};
use uuid::Uuid;

use super::member::{commit, commit_request, coordinator, fetch};
use crate::support::{Client, TestBroker, create_topic, delete_topic, eventually};

const SETTINGS: &[(&str, &str)] = &[("offsets.topic.num.partitions", "1")];

fn staying(epoch: i32) -> ConsumerGroupHeartbeatRequest {
    let (group_id, member_id) = ("readers".to_owned(), "a".to_owned());
    ConsumerGroupHeartbeatRequest { group_id, member_id, member_epoch: epoch, ..Default::default() }
}

fn joining() -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 30_000,
        subscribed_topic_names: Some(vec!["orders".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..staying(0)
    }
}

fn sharing(member_epoch: i32) -> ShareGroupHeartbeatRequest {
    let (group_id, member_id) = ("workers".to_owned(), "w".to_owned());
    let subscribed_topic_names = Some(vec!["orders".to_owned()]);
    ShareGroupHeartbeatRequest { group_id, member_id, member_epoch, subscribed_topic_names, rack_id: None }
}

fn assigned(response: &ConsumerGroupHeartbeatResponse) -> Vec<(Uuid, Vec<i32>)> {
    assert_eq!(response.error_code, 0, "{response:?}");
    let topics = &response.assignment.as_ref().expect("the assignment has changed").topic_partitions;
    topics.iter().map(|topic| (topic.topic_id, topic.partitions.clone())).collect()
}

fn listed(client: &mut Client, types: &[&str]) -> Vec<String> {
    let types_filter = types.iter().map(ToString::to_string).collect();
    let groups = client.call(&ListGroupsRequest { types_filter, ..Default::default() }, 5).groups;
    let mut groups: Vec<_> =
        groups.iter().map(|one| format!("{} {} {}", one.group_id, one.group_type, one.group_state)).collect();
    groups.sort();
    groups
}

#[test]
fn members_and_offsets_survive_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let broker = TestBroker::start(directory.path(), SETTINGS);
    let mut client = coordinator(&broker);
    let orders = create_topic(&mut client, "orders", 2, &[]);
    let joined = client.call(&joining(), 1);
    assert_eq!(assigned(&joined), [(orders, vec![0, 1])]);
    let shared = client.call(&sharing(0), 1);
    let commit = OffsetCommitRequest {
        member_id: "a".to_owned(),
        generation_id_or_member_epoch: joined.member_epoch,
        ..commit_request("readers", "orders", orders, 1, 42)
    };
    assert_eq!(client.call(&commit, 8).topics[0].partitions[0].error_code, ErrorCode::UnsupportedVersion.code());
    assert_eq!(client.call(&commit, 9).topics[0].partitions[0].error_code, 0);
    let describe = ConsumerGroupDescribeRequest { group_ids: vec!["readers".to_owned()], ..Default::default() };
    let described = client.call(&describe, 1);
    assert_eq!(described.groups[0].members[0].assignment.topic_partitions[0].topic_name, "orders");
    broker.abandon();

    let broker = TestBroker::start(directory.path(), SETTINGS);
    let mut client = coordinator(&broker);
    eventually("loading", || client.call(&describe, 1).groups[0].error_code == 0);
    assert_eq!(client.call(&describe, 1), described);
    let stayed = client.call(&staying(joined.member_epoch), 1);
    assert_eq!((stayed.error_code, stayed.member_epoch, stayed.assignment), (0, joined.member_epoch, None));
    assert_eq!(client.call(&sharing(shared.member_epoch), 1), shared);
    assert_eq!(fetch(&mut client, "readers", ("orders", orders), 1, 9).committed_offset, 42);
    let stale = OffsetFetchRequestGroup {
        group_id: "readers".to_owned(),
        member_id: Some("a".to_owned()),
        member_epoch: joined.member_epoch - 1,
        topics: None,
    };
    let fetched = client.call(&OffsetFetchRequest { groups: vec![stale], ..Default::default() }, 9);
    assert_eq!(fetched.groups[0].error_code, ErrorCode::StaleMemberEpoch.code());
}

#[test]
fn a_regular_expression_follows_created_and_deleted_topics() {
    let broker = TestBroker::fresh(SETTINGS);
    let mut client = coordinator(&broker);
    let first = create_topic(&mut client, "orders-eu", 1, &[]);
    create_topic(&mut client, "old-orders-eu", 1, &[]);
    let subscribed_topic_regex = Some("orders-.*".to_owned());
    let joined = client.call(&ConsumerGroupHeartbeatRequest { subscribed_topic_regex, ..joining() }, 1);
    assert_eq!(assigned(&joined), [(first, vec![0])]);
    let second = create_topic(&mut client, "orders-us", 2, &[]);
    delete_topic(&mut client, "orders-eu");
    assert_eq!(assigned(&client.call(&staying(joined.member_epoch), 1)), []);
    let revoked = ConsumerGroupHeartbeatRequest { topic_partitions: Some(Vec::new()), ..staying(joined.member_epoch) };
    assert_eq!(assigned(&client.call(&revoked, 1)), [(second, vec![0, 1])]);
}

#[test]
fn invalid_heartbeats_get_kafkas_errors_and_create_no_group() {
    type Request = ConsumerGroupHeartbeatRequest;
    let broker = TestBroker::fresh(SETTINGS);
    let mut client = coordinator(&broker);
    let text = |text: &str| Some(text.to_owned());
    for (request, error) in [
        (Request { group_id: " ".to_owned(), ..joining() }, ErrorCode::InvalidRequest),
        (Request { member_id: String::new(), ..joining() }, ErrorCode::InvalidRequest),
        (Request { member_id: "m".repeat(20_000), ..joining() }, ErrorCode::InvalidRequest),
        (Request { instance_id: text(""), ..joining() }, ErrorCode::InvalidRequest),
        (Request { rebalance_timeout_ms: -1, ..joining() }, ErrorCode::InvalidRequest),
        (Request { topic_partitions: None, ..joining() }, ErrorCode::InvalidRequest),
        (Request { subscribed_topic_names: None, ..joining() }, ErrorCode::InvalidRequest),
        (Request { server_assignor: text("sticky"), ..joining() }, ErrorCode::UnsupportedAssignor),
        (Request { subscribed_topic_regex: text("["), ..joining() }, ErrorCode::InvalidRegularExpression),
        (Request { subscribed_topic_regex: text("(.{999}){999}"), ..joining() }, ErrorCode::InvalidRegularExpression),
        (staying(-2), ErrorCode::InvalidRequest),
        (staying(-3), ErrorCode::InvalidRequest),
        (staying(1), ErrorCode::GroupIdNotFound),
    ] {
        let response = client.call(&request, 1);
        assert_eq!((response.error_code, response.error_message.is_some()), (error.code(), true), "{request:?}");
    }
    assert_eq!(client.call(&sharing(-2), 1).error_code, ErrorCode::InvalidRequest.code());
    assert!(listed(&mut client, &[]).is_empty());
    let generated = client.call(&Request { member_id: String::new(), ..joining() }, 0);
    assert!(generated.member_id.is_some_and(|member_id| !member_id.is_empty()), "version 0 gets an id from the broker");
}

#[test]
fn the_consumer_protocol_can_be_disabled() {
    let broker = TestBroker::fresh(&[SETTINGS[0], ("group.coordinator.rebalance.protocols", "classic")]);
    assert_eq!(coordinator(&broker).call(&joining(), 1).error_code, ErrorCode::UnsupportedVersion.code());
}

#[test]
fn the_three_group_types_have_one_namespace() {
    let not_found = ErrorCode::GroupIdNotFound.code();
    let broker = TestBroker::fresh(SETTINGS);
    let mut client = coordinator(&broker);
    create_topic(&mut client, "orders", 1, &[]);
    assert_eq!(commit(&mut client, "plain", "orders", 0, 1), 0);
    assert_eq!((client.call(&joining(), 1).error_code, client.call(&sharing(0), 1).error_code), (0, 0));
    assert_eq!(listed(&mut client, &[]), ["plain classic Empty", "readers consumer Stable", "workers share Stable"]);
    assert_eq!(listed(&mut client, &["Share"]), ["workers share Stable"]);
    assert_eq!(commit(&mut client, "workers", "orders", 0, 1), not_found);
    let intruder = ShareGroupHeartbeatRequest { group_id: "readers".to_owned(), ..sharing(0) };
    assert_eq!(client.call(&intruder, 1).error_code, not_found);

    let names = || ["plain", "readers", "workers"].map(str::to_owned).to_vec();
    let classic = client.call(&DescribeGroupsRequest { groups: names(), ..Default::default() }, 6).groups;
    assert!(classic.iter().map(|group| group.error_code).eq([0, not_found, not_found]));
    let share = client.call(&ShareGroupDescribeRequest { group_ids: names(), ..Default::default() }, 1).groups;
    assert!(share.iter().map(|group| group.error_code).eq([not_found, not_found, 0]));
    let delete = |client: &mut Client| -> Vec<i16> {
        client
            .call(&DeleteGroupsRequest { groups_names: names() }, 2)
            .results
            .iter()
            .map(|one| one.error_code)
            .collect()
    };
    assert_eq!(delete(&mut client), [0, ErrorCode::NonEmptyGroup.code(), ErrorCode::NonEmptyGroup.code()]);
    assert_eq!((client.call(&staying(-1), 1).member_epoch, client.call(&sharing(-1), 1).member_epoch), (-1, -1));
    assert_eq!(delete(&mut client), [not_found, 0, 0]);
    assert!(listed(&mut client, &[]).is_empty());
}
