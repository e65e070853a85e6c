//! What clients see of a set: its topology, the errors of followers, forwarding, and elections.

use pillion_wire::ErrorCode;
use pillion_wire::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use pillion_wire::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use pillion_wire::messages::describe_topic_partitions::DescribeTopicPartitionsResponsePartition;
use pillion_wire::messages::*;

use crate::replica_sets::set::{DATA, Set, TOPIC};
use crate::support::{Client, batch, create_topic, fetch_request, metadata, produce_request, producer_id};

/// Timeouts that no load makes expire, so that only a test changes the leader or the in-sync set.
pub(crate) const STABLE: [(&str, &str); 2] =
    [("cluster.session.timeout.ms", "20000"), ("replica.lag.time.max.ms", "60000")];

const NOT_LEADER: i16 = ErrorCode::NotLeaderOrFollower as i16;
const BROKER: i8 = 4;

/// Partition 0 of [`TOPIC`], if the member responds.
pub(crate) fn described(set: &Set, node: i32) -> Option<DescribeTopicPartitionsResponsePartition> {
    let mut client = Client::try_connect(set.address(node)).ok()?;
    let topics = vec![describe_topic_partitions::TopicRequest { name: TOPIC.to_owned() }];
    client.try_send(&DescribeTopicPartitionsRequest { topics, ..Default::default() }, 0).ok()?;
    client.try_receive::<DescribeTopicPartitionsRequest>(0).ok()?.topics.pop()?.partitions.into_iter().next()
}

/// The value of a setting of a topic or a broker.
pub(crate) fn setting(client: &mut Client, (resource_type, name): (i8, &str), key: &str) -> String {
    let (resource_name, configuration_keys) = (name.to_owned(), Some(vec![key.to_owned()]));
    let resources =
        vec![describe_configs::DescribeConfigsResource { resource_type, resource_name, configuration_keys }];
    let mut response = client.call(&DescribeConfigsRequest { resources, ..Default::default() }, 4);
    response.results.remove(0).configs.remove(0).value.expect("it has a value")
}

/// The result of an election for partition 0, if there is a response.
fn elect(set: &Set, node: i32, election_type: i8) -> Option<ErrorCode> {
    let mut client = Client::try_connect(set.address(node)).ok()?;
    let topic_partitions = Some(vec![elect_leaders::TopicPartitions { topic: TOPIC.to_owned(), partitions: vec![0] }]);
    client.try_send(&ElectLeadersRequest { election_type, topic_partitions, ..Default::default() }, 2).ok()?;
    let response = client.try_receive::<ElectLeadersRequest>(2).ok()?;
    Some(ErrorCode::from_code(response.replica_election_results[0].partition_result[0].error_code))
}

fn reassign(client: &mut Client, replicas: &[&[i32]]) -> Vec<ErrorCode> {
    let partition = |(partition_index, replicas): (i32, &&[i32])| ReassignablePartition {
        partition_index,
        replicas: Some(replicas.to_vec()),
    };
    let topics =
        vec![ReassignableTopic { name: TOPIC.to_owned(), partitions: (0..).zip(replicas).map(partition).collect() }];
    let response = client.call(&AlterPartitionReassignmentsRequest { topics, ..Default::default() }, 0);
    response.responses[0].partitions.iter().map(|result| ErrorCode::from_code(result.error_code)).collect()
}

#[test]
fn every_member_describes_the_same_set() {
    let mut set = Set::formed(3, &STABLE);
    let address = |set: &Set, node| (node, set.address(node).ip().to_string(), i32::from(set.address(node).port()));
    for node in 1..=3 {
        let mut client = set.client(node);
        let response = metadata(&mut client, &[TOPIC]);
        let brokers: Vec<_> = response.brokers.into_iter().map(|it| (it.node_id, it.host, it.port)).collect();
        assert_eq!((brokers, response.controller_id), ([1, 2, 3].map(|node| address(&set, node)).into(), 1));
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.leader_id, partition.leader_epoch), (1, set.status(1).epoch));
        assert_eq!([&partition.replica_nodes, &partition.isr_nodes], [&[1, 2, 3]; 2]);
        let find = FindCoordinatorRequest { key: "billing".to_owned(), ..Default::default() };
        let found = client.call(&find, 3);
        assert_eq!((found.node_id, found.host, found.port), address(&set, 1));
        let partitions = vec![Default::default()];
        let topics = vec![describe_quorum::TopicRequest { topic_name: "__cluster_metadata".to_owned(), partitions }];
        let quorum = client.call(&DescribeQuorumRequest { topics }, 2).topics.remove(0).partitions.remove(0);
        assert_eq!((quorum.leader_id, quorum.current_voters.len()), (1, 3));
    }

    set.stop(3);
    let replicas = || described(&set, 2).map(|it| (it.replica_nodes, it.isr_nodes, it.offline_replicas));
    set.wait_for("node 3 going offline", || replicas().filter(|found| *found == (vec![1, 2, 3], vec![1, 2], vec![3])));
    let mut client = set.client(2);
    assert_eq!(metadata(&mut client, &[]).brokers.len(), 2);
    let cluster = client.call(&DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() }, 2);
    assert_eq!(Vec::from_iter(cluster.brokers.iter().map(|broker| broker.is_fenced)), [false, false, true]);
}

#[test]
fn no_member_lists_a_follower_that_runs_but_is_out_of_sync() {
    let set = Set::formed(3, &[STABLE[0], ("replica.lag.time.max.ms", "3000")]);
    let await_brokers = |expected: &[i32]| {
        for node in 1..=3 {
            let brokers = || metadata(&mut set.client(node), &[]).brokers.into_iter().map(|broker| broker.node_id);
            set.wait_for("the list of brokers", || brokers().eq(expected.iter().copied()).then_some(()));
            let cluster = set.client(node).call(&DescribeClusterRequest::default(), 2);
            assert_eq!(Vec::from_iter(cluster.brokers.iter().map(|broker| broker.broker_id)), expected);
        }
    };
    set.produce("copied");
    let held = set.disk(3).hold_syncs_of(format!("{DATA}/{TOPIC}-0"));
    set.produce("stuck");
    await_brokers(&[1, 2]);
    assert!(!set.status(1).members[2].is_silent);
    held.release();
    await_brokers(&[1, 2, 3]);
}

#[test]
fn a_node_serves_no_client_until_the_set_lists_it() {
    let mut set = Set::new(&[("cluster.session.timeout.ms", "1000")]);
    let single = set.machine(1).start();
    create_topic(&mut single.client(), TOPIC, 1, &[]);
    single.stop();
    set.arbiter.set_down(true);
    set.start(1);
    assert_eq!(described(&set, 1), None);
    set.arbiter.set_down(false);
    set.wait_for("a response", || described(&set, 1));
}

#[test]
fn a_minimum_that_the_set_overrides_reads_back_as_declared() {
    let set = Set::formed(3, &STABLE);
    for (topic, declared) in [("lowered", "1"), ("impossible", "9")] {
        create_topic(&mut set.client(1), topic, 1, &[("min.insync.replicas", declared)]);
        assert_eq!([1, 2].map(|node| setting(&mut set.client(node), (2, topic), "min.insync.replicas")), [declared; 2]);
    }
    assert_eq!(setting(&mut set.client(1), (2, TOPIC), "min.insync.replicas"), "2");
}

#[test]
fn a_follower_names_the_leader_when_it_refuses_a_partition() {
    let set = Set::formed(2, &STABLE);
    let mut client = set.client(2);
    let topic_id = metadata(&mut client, &[TOPIC]).topics[0].topic_id;
    let expected = (NOT_LEADER, 1, set.status(1).epoch, i32::from(set.address(1).port()));
    macro_rules! assert_redirected {
        ($response:expr, $partitions:ident) => {
            let response = $response;
            let (result, port) = (&response.responses[0].$partitions[0], response.node_endpoints[0].port);
            let leader = &result.current_leader;
            assert_eq!((result.error_code, leader.leader_id, leader.leader_epoch, port), expected);
        };
    }
    assert_redirected!(client.call(&produce_request(TOPIC, 0, batch(&["a"])), 12), partition_responses);
    let mut fetch = fetch_request(TOPIC, 0, 0);
    fetch.topics[0].topic_id = topic_id;
    assert_redirected!(client.call(&fetch, 16), partitions);
    let (group_id, member_id) = (Some("queue".to_owned()), Some("member".to_owned()));
    let topics = vec![share_fetch::FetchTopic { topic_id, partitions: vec![Default::default()] }];
    let fetch = ShareFetchRequest { group_id, member_id, max_records: 1, topics, ..Default::default() };
    assert_redirected!(client.call(&fetch, 1), partitions);
    let mut acknowledge =
        ShareAcknowledgeRequest { share_session_epoch: 1, topics: vec![Default::default()], ..Default::default() };
    (acknowledge.group_id, acknowledge.member_id) = (fetch.group_id, fetch.member_id);
    (acknowledge.topics[0].topic_id, acknowledge.topics[0].partitions) = (topic_id, vec![Default::default()]);
    assert_redirected!(client.call(&acknowledge, 1), partitions);

    let topics = vec![write_txn_markers::WritableTxnMarkerTopic { name: TOPIC.to_owned(), partition_indexes: vec![0] }];
    let markers = vec![write_txn_markers::WritableTxnMarker { topics, ..Default::default() }];
    let response = client.call(&WriteTxnMarkersRequest { markers }, 1);
    assert_eq!(response.markers[0].topics[0].partitions[0].error_code, NOT_LEADER);
    assert_eq!(set.values(), [""; 0]);
}

#[test]
fn a_follower_forwards_writes_and_its_clients_read_them() {
    let set = Set::formed(2, &STABLE);
    let (mut leader, mut follower) = (set.client(1), set.client(2));
    let forwarded = create_topic(&mut follower, "forwarded", 1, &[]);
    assert_eq!(metadata(&mut leader, &["forwarded"]).topics[0].topic_id, forwarded);
    let direct = create_topic(&mut leader, "direct", 1, &[]);
    assert_eq!(metadata(&mut follower, &["direct"]).topics[0].topic_id, direct);

    let mut create = |name: &str, replication_factor, broker_ids: &[i32]| {
        let assignment = CreatableReplicaAssignment { partition_index: 0, broker_ids: broker_ids.to_vec() };
        let assignments = Vec::from_iter((!broker_ids.is_empty()).then_some(assignment));
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor,
            assignments,
            configs: Vec::new(),
        };
        let result =
            follower.call(&CreateTopicsRequest { topics: vec![topic], ..Default::default() }, 7).topics.remove(0);
        (ErrorCode::from_code(result.error_code), result.replication_factor)
    };
    assert_eq!([create("one", 1, &[]), create("two", 2, &[]), create("assigned", -1, &[2])], [(ErrorCode::None, 2); 3]);
    assert_eq!(create("three", 3, &[]).0, ErrorCode::InvalidReplicationFactor);
    assert_eq!(create("elsewhere", -1, &[1, 3]).0, ErrorCode::InvalidReplicaAssignment);

    let topics = Some(vec![metadata::MetadataRequestTopic { name: Some("implicit".to_owned()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
    set.wait_for("auto-creation", || (follower.call(&request, 12).topics[0].error_code == 0).then_some(()));
    let init = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let id =
        set.wait_for("a producer id", || Some(follower.call(&init, 4)).filter(|response| response.error_code == 0));
    assert_ne!(id.producer_id, producer_id(&mut leader));

    let (name, value) = ("log.retention.ms".to_owned(), Some("123456789".to_owned()));
    let configs = vec![incremental_alter_configs::AlterableConfig { name, config_operation: 0, value }];
    let resource = incremental_alter_configs::AlterConfigsResource {
        resource_type: BROKER,
        resource_name: "2".to_owned(),
        configs,
    };
    let response =
        follower.call(&IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }, 1);
    assert_eq!(response.responses[0].error_code, 0);
    assert_eq!(setting(&mut follower, (BROKER, "2"), "log.retention.ms"), "123456789");
    assert_ne!(setting(&mut leader, (2, TOPIC), "retention.ms"), "123456789");
}

#[test]
fn a_reassignment_names_the_leader_that_a_preferred_election_hands_over_to() {
    let set = Set::formed(2, &STABLE);
    set.produce("kept");
    assert_eq!([elect(&set, 2, 0), elect(&set, 2, 1)], [Some(ErrorCode::ElectionNotNeeded); 2]);
    let (mut client, invalid) = (set.client(2), ErrorCode::InvalidReplicaAssignment);
    assert_eq!(reassign(&mut client, &[&[2], &[2, 3]]), [invalid; 2]);
    assert_eq!(reassign(&mut client, &[&[2, 1], &[1, 2]]), [invalid; 2]);
    assert_eq!(reassign(&mut client, &[&[2, 1], &[2, 1]]), [ErrorCode::None; 2]);
    assert_eq!(described(&set, 1).map(|it| (it.leader_id, it.replica_nodes)), Some((1, vec![2, 1])));

    assert_eq!(elect(&set, 1, 0), Some(ErrorCode::None));
    set.wait_for("the handover", || described(&set, 1).filter(|partition| partition.leader_id == 2));
    assert_eq!(set.values(), ["kept"]);
}

#[test]
fn the_leader_its_successor_and_a_third_member_each_respond_to_an_election_when_the_successor_serves() {
    let set = Set::formed(3, &STABLE);
    for (asked, replicas) in [(1, [2, 1, 3]), (3, [3, 1, 2]), (2, [1, 2, 3])] {
        assert_eq!(reassign(&mut set.leader_client(), &[&replicas, &replicas]), [ErrorCode::None; 2]);
        assert_eq!(elect(&set, asked, 0), Some(ErrorCode::None), "node {asked}");
        assert_eq!([set.status(asked).leader, set.status(replicas[0]).leader], [Some(replicas[0]); 2]);
        set.await_in_sync(&[1, 2, 3]);
    }
}

#[test]
fn a_member_without_a_leader_says_so_and_can_be_elected_uncleanly() {
    let mut set = Set::formed(2, &[("cluster.session.timeout.ms", "3000")]);
    set.produce("shared");
    let (leader, follower) = (set.leader(), set.followers()[0]);
    set.stop(follower);
    set.produce("lost");
    set.stop(leader);
    set.start(follower);
    let partition = set.wait_for("a response", || described(&set, follower));
    assert_eq!((partition.leader_id, partition.isr_nodes), (-1, vec![]));
    assert_eq!(partition.eligible_leader_replicas, Some(vec![leader]));
    let found = set.client(follower).call(&FindCoordinatorRequest::default(), 3);
    assert_eq!(found.error_code, ErrorCode::CoordinatorNotAvailable.code());
    let init = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let loading = ErrorCode::CoordinatorLoadInProgress.code();
    assert_eq!(set.client(follower).call(&init, 4).error_code, loading);
    assert_eq!(set.client(follower).call(&ListGroupsRequest::default(), 4).error_code, loading);
    assert_eq!(elect(&set, follower, 0), Some(ErrorCode::PreferredLeaderNotAvailable));

    let is_elected = |code: &ErrorCode| matches!(code, ErrorCode::None | ErrorCode::ElectionNotNeeded);
    set.wait_for("the election", || elect(&set, follower, 1).filter(is_elected));
    set.produce("new");
    assert_eq!(set.values(), ["shared", "new"]);
}

#[test]
fn an_isolated_leader_sends_its_clients_to_the_other_members() {
    let mut set = Set::formed(2, &STABLE);
    set.arbiter.set_down(true);
    set.kill(2);
    set.wait_for("giving up", || described(&set, 1).filter(|partition| partition.leader_id == -1));
    assert_eq!(metadata(&mut set.client(1), &[]).brokers.len(), 2);
    assert_eq!(set.try_produce(1, batch(&["refused"])), Some((NOT_LEADER, -1)));
    let mut client = set.client(1);
    set.wait_for("closing the connection", || {
        let request = MetadataRequest::default();
        client.try_send(&request, 12).and_then(|()| client.try_receive::<MetadataRequest>(12)).err()
    });

    set.arbiter.set_down(false);
    set.produce("accepted");
    assert_eq!(set.values(), ["accepted"]);
}
