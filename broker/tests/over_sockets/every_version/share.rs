//! The APIs of share partitions, for a group that an administrator creates.

use pillion_wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use pillion_wire::messages::delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic;
use pillion_wire::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use pillion_wire::messages::share_fetch::{FetchPartition, FetchTopic};
use pillion_wire::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ShareAcknowledgeRequest, ShareFetchRequest,
};

use super::World;

const GROUP: &str = "share-partitions";

pub(super) fn ask(world: &mut World) {
    let topics = world.topics();
    let start = |(topic_name, _)| {
        let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 1 }];
        AlterShareGroupOffsetsRequestTopic { topic_name, partitions }
    };
    world.ask(
        |_| AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics: topics.clone().map(start).into() },
        |_, answer| assert_eq!([0, 1].map(|topic| answer.responses[topic].partitions[0].error_code), [0, 3]),
    );
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.into(), topics: None }];
    world.ask(
        |_| DescribeShareGroupOffsetsRequest { groups: groups.clone() },
        |_, answer| assert_eq!(answer.groups[0].topics[0].partitions[0].start_offset, 1),
    );
    let fetched = |(_, topic_id)| FetchTopic { topic_id, partitions: vec![FetchPartition::default()] };
    let fetch = |version: i16| ShareFetchRequest {
        group_id: Some(GROUP.into()),
        member_id: Some(version.to_string()),
        max_records: 1,
        topics: topics.clone().map(fetched).into(),
        ..ShareFetchRequest::default()
    };
    world.ask(fetch, |_, answer| assert_eq!((answer.error_code, answer.responses.len()), (0, 2)));
    let close = |version: i16| ShareAcknowledgeRequest {
        group_id: Some(GROUP.into()),
        member_id: Some(version.to_string()),
        share_session_epoch: -1,
        ..ShareAcknowledgeRequest::default()
    };
    world.ask(close, |_, answer| assert_eq!(answer.error_code, 0));
    let deleted = |(topic_name, _)| DeleteShareGroupOffsetsRequestTopic { topic_name };
    world.ask(
        |_| DeleteShareGroupOffsetsRequest { group_id: GROUP.into(), topics: topics.clone().map(deleted).into() },
        |_, answer| assert_eq!([0, 1].map(|topic| answer.responses[topic].error_code), [0, 3]),
    );
}
