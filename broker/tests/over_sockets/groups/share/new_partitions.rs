//! Partitions and topics that a group meets late, or has no memory for: none of their records is skipped.

use std::collections::BTreeSet;

use pillion_broker::SimulatedDisk;
use pillion_wire::ErrorCode;
use pillion_wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use pillion_wire::messages::create_partitions::CreatePartitionsTopic;
use pillion_wire::messages::share_group_heartbeat::ShareGroupHeartbeatResponse;
use pillion_wire::messages::{
    AlterShareGroupOffsetsRequest, CreatePartitionsRequest, DeleteGroupsRequest, FindCoordinatorRequest,
    InitProducerIdRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
};
use uuid::Uuid;

use super::consumer::{Consumer, GROUP, TOPIC, acquired, progress, start_on};
use crate::support::{Client, TestBroker, batch, create_topic, delete_topic, eventually, produce};

const BUDGET: [(&str, &str); 1] = [("memory.budget.bytes", "8388608")];

fn grow(client: &mut Client, count: i32) {
    let topics = vec![CreatePartitionsTopic { name: TOPIC.into(), count, assignments: None }];
    assert_eq!(
        client.call(&CreatePartitionsRequest { topics, timeout_ms: 1_000, validate_only: false }, 3).results[0]
            .error_code,
        0
    );
}

fn send(client: &mut Client, partition: i32) {
    assert_eq!(produce(client, TOPIC, partition, batch(&["job"])).error_code, 0);
}

fn fetch_from(consumer: &mut Consumer, partition: i32) -> Vec<(i64, i16)> {
    let mut request = ShareFetchRequest { max_wait_ms: 5_000, ..consumer.fetch_request(&[]) };
    request.topics[0].partitions[0].partition_index = partition;
    acquired(&consumer.client.call(&request, 2))
}

fn heartbeat(client: &mut Client, group: &str, topic: &str, member_epoch: i32) -> ShareGroupHeartbeatResponse {
    let (group_id, subscribed_topic_names) = (group.to_owned(), Some(vec![topic.to_owned()]));
    client.call(
        &ShareGroupHeartbeatRequest {
            group_id,
            member_id: "a".into(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names,
        },
        1,
    )
}

fn assigned(response: &ShareGroupHeartbeatResponse) -> BTreeSet<i32> {
    let topics = response.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
    topics.flat_map(|topic| topic.partitions.clone()).collect()
}

/// Joins and leaves without a fetch.
fn join_and_leave(broker: &TestBroker, topic_id: Uuid) {
    let mut consumer = Consumer::join(broker, "a", topic_id);
    assert_eq!(heartbeat(&mut consumer.client, GROUP, TOPIC, -1).error_code, 0);
}

fn fill_with_transactional_ids(client: &mut Client) {
    let mut init = |id: usize| {
        let transactional_id = Some(format!("{id:0width$}", width = if id < 50 { 4_000 } else { 1 }));
        client.call(&FindCoordinatorRequest { key: "k".into(), key_type: 1, ..Default::default() }, 3);
        let request = InitProducerIdRequest { transactional_id, transaction_timeout_ms: 60_000, ..Default::default() };
        client.call(&request, 4).error_code
    };
    assert!((0..10_000).any(|id| init(id) == ErrorCode::PolicyViolation.code()));
}

/// Sets the start offsets of the first `count` partitions to 0, and returns their error codes.
fn rewind(client: &mut Client, count: i32) -> Vec<i16> {
    let start = |partition_index| AlterShareGroupOffsetsRequestPartition { partition_index, start_offset: 0 };
    let partitions = (0..count).map(start).collect();
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: TOPIC.into(), partitions }];
    let response = client.call(&AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics }, 0);
    response.responses[0].partitions.iter().map(|partition| partition.error_code).collect()
}

#[test]
fn a_subscription_starts_all_partitions_and_an_added_one_is_read_from_its_start() {
    let disk = SimulatedDisk::new();
    let broker = start_on(&disk, &[]);
    let mut client = broker.client();
    let topic_id = create_topic(&mut client, TOPIC, 2, &[("retention.ms", "-1")]);
    send(&mut client, 1);
    join_and_leave(&broker, topic_id);
    grow(&mut client, 3);
    [1, 2].into_iter().for_each(|partition| send(&mut client, partition));
    assert_eq!(progress(&mut client), [(0, 0), (1, 1), (0, 1)]);
    broker.abandon();

    let broker = start_on(&disk, &[]);
    let mut consumer = Consumer::join(&broker, "b", topic_id);
    assert_eq!(fetch_from(&mut consumer, 1), [(1, 1)]);
    assert_eq!(fetch_from(&mut consumer, 2), [(0, 1)]);
}

#[test]
fn a_topic_that_is_created_after_the_subscription_is_read_from_its_start() {
    let disk = SimulatedDisk::new();
    let mut broker = start_on(&disk, &[]);
    Consumer::join(&broker, "a", Uuid::nil());
    for is_restarted in [false, true] {
        let topic_id = create_topic(&mut broker.client(), TOPIC, 1, &[("retention.ms", "-1")]);
        send(&mut broker.client(), 0);
        if is_restarted {
            broker.abandon();
            broker = start_on(&disk, &[]);
        }
        assert_eq!(fetch_from(&mut Consumer::join(&broker, "a", topic_id), 0), [(0, 1)]);
        delete_topic(&mut broker.client(), TOPIC);
    }
}

#[test]
fn without_memory_a_new_group_is_refused_and_added_partitions_wait() {
    let disk = SimulatedDisk::new();
    let broker = start_on(&disk, &BUDGET);
    let mut client = broker.client();
    let topic_id = create_topic(&mut client, TOPIC, 1, &[("retention.ms", "-1")]);
    create_topic(&mut client, "wide", 40, &[]);
    join_and_leave(&broker, topic_id);

    let mut others = Vec::new();
    let refused = loop {
        let group = format!("other-{}", others.len());
        let response = heartbeat(&mut client, &group, "wide", 0);
        if response.error_code != 0 {
            break response;
        }
        others.push(group);
    };
    assert_eq!(refused.error_code, ErrorCode::GroupMaxSizeReached.code());
    assert!(others.len() < 10 && refused.error_message.is_some_and(|text| text.contains("share groups' partitions")));

    grow(&mut client, 150);
    send(&mut client, 149);
    let joined = heartbeat(&mut client, GROUP, TOPIC, 0);
    assert_eq!((joined.error_code, assigned(&joined)), (0, BTreeSet::from([0])));
    assert_eq!(progress(&mut client)[149], (0, 1));

    for group in &others {
        assert_eq!(heartbeat(&mut client, group, "wide", -1).error_code, 0);
    }
    client.call(&DeleteGroupsRequest { groups_names: others }, 2);
    eventually("the assignment", || assigned(&heartbeat(&mut client, GROUP, TOPIC, 0)).len() == 150);
    assert_eq!(fetch_from(&mut Consumer::join(&broker, "a", topic_id), 149), [(0, 1)]);
}

#[test]
fn records_between_the_assignment_and_the_first_fetch_count_as_lag_and_are_delivered() {
    let broker = start_on(&SimulatedDisk::new(), &[]);
    let mut client = broker.client();
    let topic_id = create_topic(&mut client, TOPIC, 1, &[("retention.ms", "-1")]);
    send(&mut client, 0);
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    eventually("the start offset", || !progress(&mut client).is_empty());
    send(&mut client, 0);
    assert_eq!(progress(&mut client), [(1, 1)]);
    assert_eq!(fetch_from(&mut consumer, 0), [(1, 1)]);
}

#[test]
fn a_topic_that_is_recreated_while_the_group_is_empty_is_read_from_its_start_even_when_ids_fill_the_pool() {
    let broker = start_on(&SimulatedDisk::new(), &BUDGET);
    let mut client = broker.client();
    join_and_leave(&broker, create_topic(&mut client, TOPIC, 1, &[]));
    delete_topic(&mut client, TOPIC);
    let topic_id = create_topic(&mut client, TOPIC, 3, &[("retention.ms", "-1")]);
    send(&mut client, 1);
    fill_with_transactional_ids(&mut client);
    assert_eq!(progress(&mut client), [(0, 0), (0, 1), (0, 0)]);
    assert_eq!(fetch_from(&mut Consumer::join(&broker, "a", topic_id), 1), [(0, 1)]);
}

#[test]
fn a_new_topic_that_waits_for_memory_counts_as_lag() {
    let broker = start_on(&SimulatedDisk::new(), &BUDGET);
    let mut client = broker.client();
    Consumer::join(&broker, "a", Uuid::nil());
    fill_with_transactional_ids(&mut client);
    create_topic(&mut client, TOPIC, 150, &[("retention.ms", "-1")]);
    send(&mut client, 149);
    let joined = heartbeat(&mut client, GROUP, TOPIC, 0);
    assert_eq!((joined.error_code, assigned(&joined)), (0, BTreeSet::new()));
    assert_eq!(progress(&mut client)[149], (0, 1));
}

#[test]
fn a_refused_reset_leaves_waiting_partitions_at_their_start() {
    let disk = SimulatedDisk::new();
    let broker = start_on(&disk, &BUDGET);
    let mut client = broker.client();
    let topic_id = create_topic(&mut client, TOPIC, 1, &[("retention.ms", "-1")]);
    join_and_leave(&broker, topic_id);
    fill_with_transactional_ids(&mut client);
    grow(&mut client, 150);
    send(&mut client, 149);
    assert_eq!(rewind(&mut client, 150)[149], ErrorCode::KafkaStorageError.code());
    broker.stop();
    let broker = start_on(&disk, &[]);
    assert_eq!(fetch_from(&mut Consumer::join(&broker, "a", topic_id), 149), [(0, 1)]);
}

#[test]
fn a_reset_of_one_partition_starts_the_others_as_a_subscription_would() {
    let broker = start_on(&SimulatedDisk::new(), &[]);
    let mut client = broker.client();
    create_topic(&mut client, TOPIC, 2, &[("retention.ms", "-1")]);
    [0, 1].into_iter().for_each(|partition| send(&mut client, partition));
    assert_eq!((rewind(&mut client, 1), progress(&mut client)), (vec![0], vec![(0, 1), (1, 0)]));
}
