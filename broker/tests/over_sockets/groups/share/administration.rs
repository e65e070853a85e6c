//! Altering and deleting a share group's offsets, group configs, and the protection of the state topic.

use pillion_wire::ErrorCode;
use pillion_wire::messages::alter_configs::AlterConfigsResource;
use pillion_wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use pillion_wire::messages::delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic;
use pillion_wire::messages::describe_configs::DescribeConfigsResource;
use pillion_wire::messages::{
    AlterConfigsRequest, AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest,
    DeleteTopicsRequest, DescribeConfigsRequest, ListConfigResourcesRequest,
};

use super::consumer::{
    ACCEPT, Consumer, GROUP, GROUP_RESOURCE, SETTINGS, STATE_TOPIC, TOPIC, alter, configure, progress, queue,
};
use crate::support::{
    Client, TestBroker, altered, batch, create_topic, delete_topic, metadata, produce, read_all, split,
};

fn alter_offset(client: &mut Client, start_offset: i64) -> i16 {
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: TOPIC.into(), partitions }];
    let response = client.call(&AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics }, 0);
    response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code)
}

fn delete_offsets(client: &mut Client) -> i16 {
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: TOPIC.into() }];
    let response = client.call(&DeleteShareGroupOffsetsRequest { group_id: GROUP.into(), topics }, 0);
    response.responses.first().map_or(response.error_code, |topic| topic.error_code)
}

#[test]
fn offsets_are_altered_and_deleted_only_while_the_group_is_empty() {
    let directory = tempfile::tempdir().unwrap();
    let broker = TestBroker::start(directory.path(), &SETTINGS);
    let (mut client, topic_id) = queue(&broker, &["a", "b", "c"]);
    assert_eq!(alter_offset(&mut client, 2), 0);
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    assert_eq!(consumer.fetch(), [(2, 1)]);
    assert_eq!(consumer.acknowledge(&[(2, 2, &[ACCEPT])]), 0);
    assert_eq!([alter_offset(&mut client, 0), delete_offsets(&mut client)], [ErrorCode::NonEmptyGroup.code(); 2]);
    consumer.leave();
    assert_eq!(alter_offset(&mut client, -2), ErrorCode::InvalidRequest.code());
    assert_eq!((alter_offset(&mut client, 1), progress(&mut client)), (0, vec![(1, 2)]));
    assert_eq!((delete_offsets(&mut client), progress(&mut client)), (0, vec![]));
    assert_eq!(delete_offsets(&mut client), ErrorCode::UnknownTopicOrPartition.code());
    assert_eq!(alter_offset(&mut client, 1), 0);
    assert_eq!(client.call(&DeleteGroupsRequest { groups_names: vec![GROUP.into()] }, 2).results[0].error_code, 0);
    broker.abandon();
    assert_eq!(progress(&mut TestBroker::start(directory.path(), &SETTINGS).client()), []);
}

#[test]
fn clients_cannot_change_the_state_topic() {
    let broker = TestBroker::fresh(&SETTINGS);
    let (mut client, topic_id) = queue(&broker, &["a"]);
    Consumer::join(&broker, "a", topic_id).fetch();
    assert!(metadata(&mut client, &[STATE_TOPIC]).topics[0].is_internal);
    assert_eq!(produce(&mut client, STATE_TOPIC, 0, batch(&["x"])).error_code, ErrorCode::InvalidTopicException.code());
    assert_eq!(alter(&mut client, (2, STATE_TOPIC), &[("retention.ms", "1")]), ErrorCode::InvalidConfig.code());
    let request = DeleteTopicsRequest { topic_names: vec![STATE_TOPIC.into()], ..Default::default() };
    assert_ne!(client.call(&request, 5).responses[0].error_code, 0);
}

#[test]
fn group_configs_are_validated_stored_listed_and_replaced() {
    const LIMIT: &str = "share.delivery.count.limit";
    let describe = |client: &mut Client| {
        let configuration_keys = Some(vec![LIMIT.to_owned()]);
        let resources = vec![DescribeConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: GROUP.into(),
            configuration_keys,
        }];
        let config = client
            .call(&DescribeConfigsRequest { resources, ..Default::default() }, 4)
            .results
            .remove(0)
            .configs
            .remove(0);
        let listed =
            client.call(&ListConfigResourcesRequest { resource_types: vec![GROUP_RESOURCE] }, 1).config_resources;
        (config.value.unwrap(), config.config_source, listed.len())
    };
    let directory = tempfile::tempdir().unwrap();
    let broker = TestBroker::start(directory.path(), &[]);
    let mut client = broker.client();
    configure(&mut client, &[(LIMIT, "3")]);
    for refused in [(LIMIT, "99"), ("retention.ms", "1"), ("errors.deadletterqueue.topic.name", "orders")] {
        assert_eq!(alter(&mut client, (GROUP_RESOURCE, GROUP), &[refused]), ErrorCode::InvalidConfig.code());
    }
    broker.abandon();
    let broker = TestBroker::start(directory.path(), &[]);
    let mut client = broker.client();
    assert_eq!(describe(&mut client), ("3".to_owned(), 8, 1));
    let resources =
        vec![AlterConfigsResource { resource_type: GROUP_RESOURCE, resource_name: GROUP.into(), configs: vec![] }];
    assert_eq!(client.call(&AlterConfigsRequest { resources, validate_only: false }, 2).responses[0].error_code, 0);
    assert_eq!(describe(&mut client), ("5".to_owned(), 4, 0));
}

#[test]
fn a_users_topic_with_the_state_topics_name_is_left_alone() {
    // This release cannot create such a topic, so a similar one is renamed in the catalogue.
    const SIMILAR: &[u8] = b"__share_group_statX";
    let directory = tempfile::tempdir().unwrap();
    let broker = TestBroker::start(directory.path(), &SETTINGS);
    create_topic(&mut broker.client(), std::str::from_utf8(SIMILAR).unwrap(), 1, &[("retention.ms", "-1")]);
    broker.stop();
    let catalogue = directory.path().join("__pillion_catalogue-0/00000000000000000000.log");
    let rename = |batch: bytes::Bytes| match batch.windows(SIMILAR.len()).position(|bytes| bytes == SIMILAR) {
        Some(at) => altered(&batch, at, STATE_TOPIC.as_bytes()),
        None => batch,
    };
    let renamed: Vec<_> = split(&std::fs::read(&catalogue).unwrap().into()).into_iter().map(rename).collect();
    std::fs::write(&catalogue, renamed.concat()).unwrap();

    let broker = TestBroker::start(directory.path(), &SETTINGS);
    let (mut client, topic_id) = queue(&broker, &["a"]);
    assert_eq!(produce(&mut client, STATE_TOPIC, 0, batch(&["mine"])).error_code, 0);
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    let request = consumer.fetch_request(&[]);
    let refused = consumer.client.call(&request, 2).responses[0].partitions[0].error_code;
    assert_eq!((refused, read_all(&mut client, STATE_TOPIC, 0).len()), (ErrorCode::KafkaStorageError.code(), 1));
    delete_topic(&mut client, STATE_TOPIC);
    assert_eq!(consumer.fetch(), [(0, 1)]);
}
