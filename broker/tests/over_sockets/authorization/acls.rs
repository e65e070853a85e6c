//! Managing ACLs, and the cases that the walk through the API table does not reach.

use pillion_wire::messages::create_acls::AclCreation;
use pillion_wire::messages::delete_acls::DeleteAclsFilter;
use pillion_wire::messages::delete_topics::DeleteTopicState;
use pillion_wire::messages::metadata::MetadataRequestTopic;
use pillion_wire::messages::{
    CreateAclsRequest, DeleteAclsRequest, DeleteTopicsRequest, DescribeAclsRequest, FetchRequest,
    InitProducerIdRequest, MetadataRequest,
};

use super::*;
use crate::support::{batch, create_topic, eventually, fetch, fetch_request, metadata, produce};

const TOPIC_DENIED: i16 = 29;

fn names(admin: &mut Client, pattern_type_filter: i8, name: Option<&str>) -> Vec<String> {
    let request = DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: name.map(str::to_owned),
        pattern_type_filter,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    let resources = admin.call(&request, 3).resources;
    resources.iter().flat_map(|resource| resource.acls.iter().map(|_| resource.resource_name.clone())).collect()
}

#[test]
fn acls_are_validated_filtered_and_survive_a_crash() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let broker = TestBroker::start(directory.path(), &SETTINGS);
    let mut admin = log_in(&broker, "admin");
    let creations = vec![
        topic(READ),
        topic(READ),
        AclCreation { principal: "alice".to_owned(), ..topic(READ) },
        AclCreation { resource_pattern_type: 4, ..allow(2, "ord", WRITE) },
        AclCreation { host: "127.0.0.0/8".to_owned(), permission_type: 2, ..allow(2, "*", WRITE) },
        allow(2, "other", READ),
    ];
    let created = admin.call(&CreateAclsRequest { creations }, 3).results;
    assert_eq!(created.iter().map(|result| result.error_code).collect::<Vec<_>>(), [0, 0, 42, 0, 0, 0]);
    assert_eq!(names(&mut admin, 2, Some("orders")), ["*", "orders", "ord"]);
    assert_eq!(names(&mut admin, 1, Some("orders")), ["orders"]);
    assert_eq!(names(&mut admin, 4, None), ["ord"]);
    let other = DeleteAclsFilter { resource_name_filter: Some("other".to_owned()), ..every_acl() };
    let filters = vec![other, DeleteAclsFilter { operation: 99, ..every_acl() }];
    let deleted = admin.call(&DeleteAclsRequest { filters }, 3).filter_results;
    assert_eq!(
        deleted.iter().map(|result| (result.error_code, result.matching_acls.len())).collect::<Vec<_>>(),
        [(0, 1), (42, 0)]
    );
    create_topic(&mut admin, "orders", 1, &[]);
    broker.abandon();

    let broker = TestBroker::start(directory.path(), &SETTINGS);
    assert_eq!(names(&mut log_in(&broker, "admin"), 1, None), ["*", "orders", "ord"]);
    let mut alice = log_in(&broker, "alice");
    assert_eq!(fetch(&mut alice, "orders", 0, 0).error_code, 0);
    assert_eq!(produce(&mut alice, "orders", 0, batch(&["a"])).error_code, TOPIC_DENIED, "her address is denied");
}

#[test]
fn acls_beyond_the_memory_budget_are_refused_and_the_rest_can_be_deleted() {
    let broker = broker(&[("memory.budget.bytes", "33554432")]);
    let mut admin = log_in(&broker, "admin");
    let mut create = |round: usize| {
        let creations = (0..20).map(|index| allow(2, &format!("{round}-{index:010000}"), READ)).collect();
        admin.call(&CreateAclsRequest { creations }, 3).results[0].error_code
    };
    assert_eq!((0..100).map(&mut create).find(|code| *code != 0), Some(44));
    let overlapping = admin.call(&DeleteAclsRequest { filters: vec![every_acl(); 100] }, 3);
    assert_eq!(overlapping.filter_results[0].error_code, 42);
    set_acls(&mut admin, &[topic(READ)]);
    assert_eq!(names(&mut admin, 1, None), ["orders"]);
}

#[test]
fn a_topic_is_not_revealed_without_describe() {
    let broker = broker(&[("memory.budget.bytes", "33554432")]);
    let (mut admin, mut alice) = (log_in(&broker, "admin"), log_in(&broker, "alice"));
    let observe = |alice: &mut Client| {
        let delete = DeleteTopicsRequest { topic_names: vec!["orders".to_owned()], ..Default::default() };
        // The large batch is discarded as it arrives.
        let produced = ["a".to_owned(), "a".repeat(3 << 20)].map(|value| produce(alice, "orders", 0, batch(&[&value])));
        assert!(produced.iter().all(|result| result.error_code == TOPIC_DENIED), "{produced:?}");
        (produced, metadata(alice, &["orders"]), fetch(alice, "orders", 0, 0), alice.call(&delete, 5))
    };
    let missing = observe(&mut alice);
    let topic_id = create_topic(&mut admin, "orders", 1, &[("max.message.bytes", "2000000")]);
    assert_eq!(observe(&mut alice), missing);

    let describe =
        MetadataRequest { topics: Some(vec![MetadataRequestTopic { name: None, topic_id }]), ..Default::default() };
    assert_eq!(alice.call(&describe, 12).topics[0].name, None);
    let delete = DeleteTopicsRequest { topics: vec![DeleteTopicState { name: None, topic_id }], ..Default::default() };
    for (acls, error, name) in [
        (vec![], TOPIC_DENIED, None),
        (vec![topic(DESCRIBE)], TOPIC_DENIED, Some("orders")),
        (vec![topic(DELETE)], 0, Some("orders")),
    ] {
        set_acls(&mut admin, &acls);
        let result = alice.call(&delete, 6).responses.remove(0);
        assert_eq!((result.error_code, result.name.as_deref()), (error, name));
    }
}

#[test]
fn auto_creation_needs_create_and_an_idempotent_producer_needs_write() {
    let broker = broker(&[]);
    let (mut admin, mut alice) = (log_in(&broker, "admin"), log_in(&broker, "alice"));
    let topics = Some(vec![MetadataRequestTopic { name: Some("orders".to_owned()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
    for acl in [cluster(CREATE), topic(WRITE)] {
        set_acls(&mut admin, &[acl]);
        assert_eq!(alice.call(&request, 12).topics[0].error_code, TOPIC_DENIED);
    }
    assert_eq!(alice.call(&InitProducerIdRequest { transactional_id: None, ..Default::default() }, 4).error_code, 0);
    assert_eq!(metadata(&mut alice, &["orders"]).topics[0].error_code, 3);
    set_acls(&mut admin, &[topic(WRITE), topic(CREATE)]);
    eventually("the topic's creation", || alice.call(&request, 12).topics[0].error_code == 0);
}

#[test]
fn a_fetch_session_follows_the_acls_and_belongs_to_its_principal() {
    let broker = broker(&[]);
    let (mut admin, mut alice) = (log_in(&broker, "admin"), log_in(&broker, "alice"));
    create_topic(&mut admin, "orders", 1, &[]);
    set_acls(&mut admin, &[topic(READ)]);
    let whole = fetch_request("orders", 0, 0);
    let as_replica = FetchRequest { replica_id: 2, ..whole.clone() };
    assert_eq!(alice.call(&as_replica, 12).responses[0].partitions[0].error_code, TOPIC_DENIED);
    let session_id = alice.call(&FetchRequest { session_epoch: 0, ..whole.clone() }, 12).session_id;
    let in_session = |session_epoch| FetchRequest { session_id, session_epoch, topics: Vec::new(), ..whole.clone() };
    assert_eq!(admin.call(&in_session(1), 12).error_code, 70);
    admin.call(&in_session(-1), 12);

    set_acls(&mut admin, &[]);
    produce(&mut admin, "orders", 0, batch(&["a"]));
    let response = alice.call(&in_session(1), 12);
    assert_eq!((response.error_code, response.responses[0].partitions[0].error_code), (0, TOPIC_DENIED));
}
