//! The ACLs that each API needs. Add a case here with every new API.

use pillion_wire::messages::*;
use pillion_wire::records::{BatchProducer, Compression};

use super::walk::Walk;
use super::{
    ALTER, ALTER_CONFIGS, CLUSTER_ACTION, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS, IDEMPOTENT_WRITE, READ, WRITE,
    allow, cluster, every_acl, group, quota, topic, transaction,
};
use crate::support::{batch, batch_of, eventually, fetch_request, produce_request, record};

/// A message with the given fields, and defaults for the others.
macro_rules! new {
    ($($name:ident)::+ { $($field:ident: $value:expr),* $(,)? }) => {{
        let mut message = $($name)::+::default();
        $(message.$field = $value;)*
        message
    }};
}

/// The value in the versions that have its field, and the default in the others.
fn when<T: Default>(has_field: bool, value: T) -> T {
    if has_field { value } else { T::default() }
}

fn orders() -> String {
    "orders".to_owned()
}

fn billing() -> String {
    "billing".to_owned()
}

fn checkout() -> String {
    "checkout".to_owned()
}

pub(super) fn run(walk: &mut Walk) {
    for case in [
        coordinators,
        records,
        partitions,
        topics,
        configs,
        offsets,
        groups,
        new_groups,
        share_groups,
        transactions,
        broker_transactions,
        administration,
        security,
    ] {
        case(walk);
    }
}

fn coordinators(walk: &mut Walk) {
    let find = |key_type: i8, key: &str, version: i16| {
        new!(FindCoordinatorRequest {
            key_type: key_type,
            key: when(version < 4, key.to_owned()),
            coordinator_keys: when(version >= 4, vec![key.to_owned()])
        })
    };
    walk.needs(&[group(DESCRIBE)], |version| find(0, "billing", version));
    walk.needs_in(1.., &[transaction(DESCRIBE)], |version| find(1, "checkout", version));
    walk.needs_in(6.., &[cluster(CLUSTER_ACTION)], |version| find(2, "billing", version));
    let init = new!(InitProducerIdRequest { transactional_id: Some(checkout()), transaction_timeout_ms: 60_000 });
    eventually("the transaction coordinator's start", || walk.admin.call(&init, 4).error_code == 0);
    eventually("the group coordinator's start", || walk.admin.call(&ListGroupsRequest::default(), 4).error_code == 0);
    walk.needs(&[transaction(WRITE)], |_| init.clone());
    walk.needs(&[cluster(IDEMPOTENT_WRITE)], |_| new!(InitProducerIdRequest { transactional_id: None }));
}

fn records(walk: &mut Walk) {
    let mut produce = produce_request("orders", 0, batch(&["a"]));
    produce.topic_data[0].topic_id = walk.topic_id;
    walk.needs(&[topic(WRITE)], |_| produce.clone());
    let producer = BatchProducer { id: 1, epoch: 0, base_sequence: 0, transactional: true };
    let mut produce = produce_request("orders", 0, batch_of(&[record("a", 1_000)], Compression::None, Some(producer)));
    (produce.topic_data[0].topic_id, produce.transactional_id) = (walk.topic_id, Some(checkout()));
    walk.needs(&[transaction(WRITE), topic(WRITE)], |_| produce.clone());
    let mut fetch = fetch_request("orders", 0, 0);
    fetch.topics[0].topic_id = walk.topic_id;
    walk.needs(&[topic(READ)], |_| fetch.clone());
    let partitions = vec![new!(list_offsets::ListOffsetsPartition { timestamp: -1 })];
    let topics = vec![list_offsets::ListOffsetsTopic { name: orders(), partitions }];
    walk.needs(&[topic(DESCRIBE)], |_| new!(ListOffsetsRequest { topics: topics.clone() }));
}

fn partitions(walk: &mut Walk) {
    let topics =
        vec![offset_for_leader_epoch::OffsetForLeaderTopic { topic: orders(), partitions: vec![Default::default()] }];
    walk.needs(&[topic(DESCRIBE)], |_| new!(OffsetForLeaderEpochRequest { topics: topics.clone() }));
    let topics = vec![delete_records::DeleteRecordsTopic { name: orders(), partitions: vec![Default::default()] }];
    walk.needs(&[topic(DELETE)], |_| new!(DeleteRecordsRequest { topics: topics.clone() }));
    let topics = vec![describe_producers::TopicRequest { name: orders(), partition_indexes: vec![0] }];
    walk.needs(&[topic(READ)], |_| DescribeProducersRequest { topics: topics.clone() });
    let topics = vec![create_partitions::CreatePartitionsTopic { name: orders(), count: 2, assignments: None }];
    walk.needs(&[topic(ALTER)], |_| new!(CreatePartitionsRequest { topics: topics.clone(), validate_only: true }));
    let topics = vec![describe_topic_partitions::TopicRequest { name: orders() }];
    walk.needs(&[topic(DESCRIBE)], |_| new!(DescribeTopicPartitionsRequest { topics: topics.clone() }));
    walk.hides(.., "orders", &[topic(DESCRIBE)], |_| DescribeTopicPartitionsRequest::default());
}

fn topics(walk: &mut Walk) {
    let metadata = |name, topic_id| {
        new!(MetadataRequest { topics: Some(vec![metadata::MetadataRequestTopic { name, topic_id }]) })
    };
    walk.needs(&[topic(DESCRIBE)], |_| metadata(Some(orders()), Default::default()));
    let by_id = metadata(None, walk.topic_id);
    walk.needs_in(12.., &[topic(DESCRIBE)], |_| by_id.clone());
    walk.hides(.., "orders", &[topic(DESCRIBE)], |version| {
        new!(MetadataRequest { topics: (version == 0).then(Vec::new) })
    });
    let topics =
        vec![new!(create_topics::CreatableTopic { name: "new".to_owned(), num_partitions: 1, replication_factor: 1 })];
    let create = |_| new!(CreateTopicsRequest { topics: topics.clone(), validate_only: true });
    walk.needs_in(..5, &[allow(2, "new", CREATE)], create);
    walk.needs_in(5.., &[allow(2, "new", CREATE), allow(2, "new", DESCRIBE_CONFIGS)], create);
    let topics = vec![new!(delete_topics::DeleteTopicState { name: Some("new".to_owned()) })];
    walk.needs(&[allow(2, "new", DELETE)], |version| {
        new!(DeleteTopicsRequest { topics: when(version >= 6, topics.clone()), topic_names: vec!["new".to_owned()] })
    });
}

fn configs(walk: &mut Walk) {
    for (resource_type, name, acl) in
        [(2, "orders", topic as fn(i8) -> _), (32, "billing", group), (4, "", cluster), (8, "1", cluster)]
    {
        let resources = vec![new!(describe_configs::DescribeConfigsResource {
            resource_type: resource_type,
            resource_name: name.to_owned()
        })];
        walk.needs(&[acl(DESCRIBE_CONFIGS)], |_| new!(DescribeConfigsRequest { resources: resources.clone() }));
        let resources = vec![new!(alter_configs::AlterConfigsResource {
            resource_type: resource_type,
            resource_name: name.to_owned()
        })];
        // AlterConfigs refuses loggers for everyone.
        if resource_type != 8 {
            walk.needs(&[acl(ALTER_CONFIGS)], |_| AlterConfigsRequest {
                resources: resources.clone(),
                validate_only: true,
            });
        }
        let resources = vec![new!(incremental_alter_configs::AlterConfigsResource {
            resource_type: resource_type,
            resource_name: name.to_owned()
        })];
        walk.needs(&[acl(ALTER_CONFIGS)], |_| IncrementalAlterConfigsRequest {
            resources: resources.clone(),
            validate_only: true,
        });
    }
    walk.needs(&[cluster(DESCRIBE_CONFIGS)], |_| ListConfigResourcesRequest::default());
}

fn offsets(walk: &mut Walk) {
    let topic_id = walk.topic_id;
    let topics = vec![offset_commit::OffsetCommitRequestTopic {
        name: orders(),
        topic_id,
        partitions: vec![Default::default()],
    }];
    walk.needs(&[group(READ), topic(READ)], |_| {
        new!(OffsetCommitRequest { group_id: billing(), generation_id_or_member_epoch: -1, topics: topics.clone() })
    });
    let fetch = |version: i16, is_named: bool| {
        if version < 8 {
            let topics = vec![offset_fetch::OffsetFetchRequestTopic { name: orders(), partition_indexes: vec![0] }];
            return new!(OffsetFetchRequest { group_id: billing(), topics: is_named.then_some(topics) });
        }
        let topics =
            vec![offset_fetch::OffsetFetchRequestTopics { name: orders(), topic_id, partition_indexes: vec![0] }];
        new!(OffsetFetchRequest {
            groups: vec![new!(offset_fetch::OffsetFetchRequestGroup {
                group_id: billing(),
                topics: is_named.then_some(topics)
            })]
        })
    };
    walk.needs(&[group(DESCRIBE), topic(DESCRIBE)], |version| fetch(version, true));
    walk.hides(2.., "committed_offset", &[group(DESCRIBE), topic(DESCRIBE)], |version| fetch(version, false));
    for acl in [group(DESCRIBE), cluster(DESCRIBE)] {
        walk.hides(.., "billing", &[acl], |_| ListGroupsRequest::default());
    }
    let partitions = vec![offset_delete::OffsetDeleteRequestPartition { partition_index: 7 }];
    let topics = vec![offset_delete::OffsetDeleteRequestTopic { name: orders(), partitions }];
    walk.needs(&[group(DELETE), topic(READ)], |_| OffsetDeleteRequest { group_id: billing(), topics: topics.clone() });
}

fn groups(walk: &mut Walk) {
    walk.needs(&[group(READ)], |_| new!(JoinGroupRequest { group_id: billing() }));
    walk.needs(&[group(READ)], |_| new!(SyncGroupRequest { group_id: billing() }));
    walk.needs(&[group(READ)], |_| new!(HeartbeatRequest { group_id: billing() }));
    walk.needs(&[group(READ)], |_| new!(LeaveGroupRequest { group_id: billing() }));
    walk.needs(&[group(DESCRIBE)], |_| new!(DescribeGroupsRequest { groups: vec![billing()] }));
    walk.needs(&[allow(3, "gone", DELETE)], |_| DeleteGroupsRequest { groups_names: vec!["gone".to_owned()] });
}

fn new_groups(walk: &mut Walk) {
    let (member, topics) = (|| "unknown".to_owned(), || Some(vec![orders()]));
    let heartbeat = new!(ConsumerGroupHeartbeatRequest {
        group_id: billing(),
        member_id: member(),
        member_epoch: 5,
        subscribed_topic_names: topics()
    });
    walk.needs(&[group(READ), topic(DESCRIBE)], |_| heartbeat.clone());
    let heartbeat = new!(ShareGroupHeartbeatRequest {
        group_id: billing(),
        member_id: member(),
        member_epoch: 5,
        subscribed_topic_names: topics()
    });
    walk.needs(&[group(READ), topic(DESCRIBE)], |_| heartbeat.clone());
    walk.needs(&[group(DESCRIBE)], |_| new!(ConsumerGroupDescribeRequest { group_ids: vec![billing()] }));
    walk.needs(&[group(DESCRIBE)], |_| new!(ShareGroupDescribeRequest { group_ids: vec![billing()] }));
}

fn share_groups(walk: &mut Walk) {
    let queue = || "queue".to_owned();
    // A share session belongs to the principal that opened it, so each request is a new member's.
    let member = || Some(format!("{:021}g", rand::random::<u64>()));
    let group = |operation| allow(3, "queue", operation);
    let topics = vec![new!(alter_share_group_offsets::AlterShareGroupOffsetsRequestTopic {
        topic_name: orders(),
        partitions: vec![Default::default()]
    })];
    walk.needs(&[group(READ), topic(READ)], |_| AlterShareGroupOffsetsRequest {
        group_id: queue(),
        topics: topics.clone(),
    });
    let topics = vec![describe_share_group_offsets::DescribeShareGroupOffsetsRequestTopic {
        topic_name: orders(),
        partitions: vec![0],
    }];
    let groups = vec![describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup {
        group_id: queue(),
        topics: Some(topics),
    }];
    walk.needs(&[group(DESCRIBE), topic(DESCRIBE)], |_| DescribeShareGroupOffsetsRequest { groups: groups.clone() });
    let topics = vec![delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic { topic_name: "new".to_owned() }];
    walk.needs(&[group(DELETE), allow(2, "new", READ)], |_| DeleteShareGroupOffsetsRequest {
        group_id: queue(),
        topics: topics.clone(),
    });
    let topics = vec![share_fetch::FetchTopic {
        topic_id: walk.topic_id,
        partitions: vec![new!(share_fetch::FetchPartition { partition_index: 7 })],
    }];
    let fetch = new!(ShareFetchRequest {
        group_id: Some(queue()),
        member_id: member(),
        max_records: 1,
        batch_size: 1,
        topics: topics
    });
    walk.needs(&[group(READ), topic(READ)], |_| ShareFetchRequest { member_id: member(), ..fetch.clone() });
    walk.needs(&[group(READ)], |_| new!(ShareAcknowledgeRequest { group_id: Some(queue()), member_id: member() }));
}

fn transactions(walk: &mut Walk) {
    let topics = vec![add_partitions_to_txn::AddPartitionsToTxnTopic { name: orders(), partitions: vec![0] }];
    let add =
        new!(AddPartitionsToTxnRequest { v3_and_below_transactional_id: checkout(), v3_and_below_topics: topics });
    walk.needs_in(..4, &[transaction(WRITE), topic(WRITE)], |_| add.clone());
    walk.needs(&[transaction(WRITE), group(READ)], |_| {
        new!(AddOffsetsToTxnRequest { transactional_id: checkout(), group_id: billing() })
    });
    let topics = vec![txn_offset_commit::TxnOffsetCommitRequestTopic {
        name: orders(),
        topic_id: walk.topic_id,
        partitions: vec![Default::default()],
    }];
    let commit = new!(TxnOffsetCommitRequest { transactional_id: checkout(), group_id: billing(), topics: topics });
    walk.needs(&[transaction(WRITE), group(READ), topic(READ)], |_| commit.clone());
    walk.needs(&[transaction(WRITE)], |_| new!(EndTxnRequest { transactional_id: checkout() }));
    walk.hides(.., "checkout", &[transaction(DESCRIBE)], |_| ListTransactionsRequest::default());
    let describe = |_| DescribeTransactionsRequest { transactional_ids: vec![checkout()] };
    walk.needs(&[transaction(DESCRIBE)], describe);
    let producer = walk.admin.call(&describe(0), 0).transaction_states.remove(0);
    let add = AddPartitionsToTxnRequest {
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        ..add
    };
    walk.admin.call(&add, 3);
    walk.hides(.., "orders", &[transaction(DESCRIBE), topic(DESCRIBE)], describe);
}

fn broker_transactions(walk: &mut Walk) {
    walk.needs_in(4.., &[cluster(CLUSTER_ACTION)], |_| AddPartitionsToTxnRequest::default());
    let topics = vec![write_txn_markers::WritableTxnMarkerTopic { name: orders(), partition_indexes: vec![7] }];
    let markers = vec![new!(write_txn_markers::WritableTxnMarker { topics: topics })];
    for operation in [ALTER, CLUSTER_ACTION] {
        walk.needs(&[cluster(operation)], |_| WriteTxnMarkersRequest { markers: markers.clone() });
    }
}

fn administration(walk: &mut Walk) {
    let topics = vec![alter_replica_log_dirs::AlterReplicaLogDirTopic { name: orders(), partitions: vec![0] }];
    let dirs = vec![new!(alter_replica_log_dirs::AlterReplicaLogDir { topics: topics })];
    walk.needs(&[cluster(ALTER)], |_| AlterReplicaLogDirsRequest { dirs: dirs.clone() });
    walk.hides(..3, "orders", &[cluster(DESCRIBE)], |_| DescribeLogDirsRequest { topics: None });
    walk.needs_in(3.., &[cluster(DESCRIBE)], |_| DescribeLogDirsRequest { topics: None });
    let partitions = vec![elect_leaders::TopicPartitions { topic: orders(), partitions: vec![0] }];
    walk.needs(&[cluster(ALTER)], |_| new!(ElectLeadersRequest { topic_partitions: Some(partitions.clone()) }));
    walk.needs(&[cluster(ALTER)], |_| AlterPartitionReassignmentsRequest::default());
    walk.needs(&[cluster(DESCRIBE)], |_| ListPartitionReassignmentsRequest::default());
    walk.needs(&[cluster(DESCRIBE)], |_| DescribeQuorumRequest::default());
    walk.needs(&[cluster(ALTER)], |_| UpdateFeaturesRequest::default());
    let describe = |_| new!(DescribeClusterRequest { include_cluster_authorized_operations: true });
    walk.hides(.., "authorized_operations: 288", &[cluster(CREATE), cluster(DESCRIBE)], describe);
}

fn security(walk: &mut Walk) {
    walk.needs(&[cluster(DESCRIBE)], |_| {
        new!(DescribeAclsRequest { resource_type_filter: 1, operation: 1, permission_type: 1 })
    });
    walk.needs(&[cluster(ALTER)], |_| CreateAclsRequest { creations: vec![topic(READ)] });
    let filters = vec![delete_acls::DeleteAclsFilter { operation: WRITE, ..every_acl() }];
    walk.needs(&[cluster(ALTER)], |_| DeleteAclsRequest { filters: filters.clone() });
    walk.needs(&[cluster(DESCRIBE_CONFIGS)], |_| DescribeClientQuotasRequest::default());
    walk.needs(&[cluster(ALTER_CONFIGS)], |_| quota(("user", "bob"), "producer_byte_rate", Some(1.0)));
    walk.needs(&[cluster(DESCRIBE)], |_| DescribeUserScramCredentialsRequest::default());
    let deletions =
        vec![alter_user_scram_credentials::ScramCredentialDeletion { name: "bob".to_owned(), mechanism: 1 }];
    walk.needs(&[cluster(ALTER)], |_| new!(AlterUserScramCredentialsRequest { deletions: deletions.clone() }));
}
