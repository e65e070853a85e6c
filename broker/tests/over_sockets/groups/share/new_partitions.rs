//! Partitions and topics that a group meets late, or has no memory for: none of their records is skipped.

use std::collections::BTreeSet;

use pillion_broker::SimulatedDisk;
use pillion_wire::ErrorCode;
use pillion_wire::messages::create_partitions::CreatePartitionsTopic;
use pillion_wire::messages::share_group_heartbeat::ShareGroupHeartbeatResponse;
use pillion_wire::messages::{
    CreatePartitionsRequest, DeleteGroupsRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
};
use uuid::Uuid;

use super::consumer::{Consumer, GROUP, TOPIC, acquired, progress, start_on};
use crate::support::{Client, batch, create_topic, delete_topic, eventually, produce};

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

#[test]
fn the_first_fetch_starts_all_partitions_and_an_added_one_is_read_from_its_start() {
    let disk = SimulatedDisk::new();
    let broker = start_on(&disk, &[]);
    let mut client = broker.client();
    let topic_id = create_topic(&mut client, TOPIC, 2, &[("retention.ms", "-1")]);
    send(&mut client, 1);
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    assert_eq!(consumer.poll(), []);
    consumer.leave();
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
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    assert_eq!(consumer.poll(), []);
    consumer.leave();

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
