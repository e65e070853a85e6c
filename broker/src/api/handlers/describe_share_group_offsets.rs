//! DescribeShareGroupOffsets (90), versions 0 to 1: the start offsets and the lag of share groups (KIP-932, KIP-1226).
//!
//! As in Kafka, a group or a partition without state is not an error: its start offset is -1.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup as RequestGroup, DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as PartitionOffset,
    DescribeShareGroupOffsetsResponseTopic as TopicOffsets,
};
use pillion_wire::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};

use super::waiting;
use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::{check_coordinator, commits_blocked};
use crate::coordinator::share::coordinator::Progress;
use crate::security::{Access, Operation, Resource};
use crate::state::BrokerState;
use crate::storage::log::{LogError, ReadFrom};

pub(crate) fn handle(call: Call, request: DescribeShareGroupOffsetsRequest) -> Flow {
    waiting(async move {
        let (access, mut seen, mut groups) = (call.access(), HashSet::new(), Vec::new());
        for group in request.groups {
            if seen.insert(group.group_id.clone()) {
                let mut described = describe(&call.broker, &access, &group).await;
                if let Some(topics) = described.as_mut().ok().filter(|_| call.has_view()) {
                    lower_to_view(&call.broker, topics).await;
                }
                let (error_code, topics) =
                    described.map_or_else(|code| (code, Vec::new()), |topics| (ErrorCode::None, topics));
                groups.push(Group {
                    group_id: group.group_id,
                    topics,
                    error_code: error_code.code(),
                    error_message: None,
                });
            }
        }
        call.answer(&DescribeShareGroupOffsetsResponse { throttle_time_ms: 0, groups });
    })
}

/// Lowers the start offsets that are in the hidden batches at a log's end, as OffsetFetch does for other groups.
async fn lower_to_view(broker: &BrokerState, topics: &mut [TopicOffsets]) {
    for listed in topics {
        let Some(topic) = broker.topics.by_name(&listed.topic_name) else { continue };
        for one in &mut listed.partitions {
            let partition = topic.partition(one.partition_index).filter(|partition| !partition.is_exempt_from_view());
            let (Some(partition), start) = (partition.cloned(), one.start_offset) else { continue };
            let position = match partition.visible_position(start, ReadFrom::Memory) {
                Err(LogError::NotCached) => {
                    let read = tokio::task::spawn_blocking(move || partition.visible_position(start, ReadFrom::Disk));
                    read.await.unwrap_or(Ok(start))
                }
                position => position,
            };
            one.start_offset = position.unwrap_or(start);
        }
    }
}

async fn describe(broker: &BrokerState, access: &Access, group: &RequestGroup) -> Result<Vec<TopicOffsets>, ErrorCode> {
    access.authorize(Operation::Describe, Resource::Group(&group.group_id))?;
    check_coordinator(broker)?;
    // The read waits for the acknowledgements that are not yet committed.
    if commits_blocked(broker) {
        return Err(ErrorCode::CoordinatorNotAvailable);
    }
    let listed = broker.groups.share_topic_ids(&group.group_id);
    let progress = broker.shares.progress(&Arc::from(group.group_id.as_str()), &listed).await?;
    let known = |progress: &Progress| PartitionOffset {
        partition_index: progress.partition,
        start_offset: progress.start_offset,
        leader_epoch: broker.leader_epoch(),
        lag: progress.lag,
        ..PartitionOffset::default()
    };
    let Some(requested) = &group.topics else {
        let topics = progress.chunk_by(|left, right| left.topic_id == right.topic_id);
        let visible =
            topics.filter(|topic| access.is_allowed_quietly(Operation::Describe, Resource::Topic(&topic[0].topic)));
        let offsets = |topic: &[Progress]| TopicOffsets {
            topic_name: topic[0].topic.to_string(),
            topic_id: topic[0].topic_id,
            partitions: topic.iter().map(known).collect(),
        };
        return Ok(visible.map(offsets).collect());
    };
    let mut named = BTreeMap::<&str, BTreeSet<i32>>::new();
    requested.iter().for_each(|topic| named.entry(&topic.topic_name).or_default().extend(&topic.partitions));
    let offsets = |(name, partitions): (&str, BTreeSet<i32>)| {
        let denied = access.authorize(Operation::Describe, Resource::Topic(name)).err();
        let offset = |partition_index| {
            let found = progress.binary_search_by_key(&(name, partition_index), |one| (&*one.topic, one.partition));
            let (error_code, error_message) = denied.map_or((0, None), |denied| (denied.code(), denied.message()));
            let unknown = PartitionOffset {
                partition_index,
                start_offset: -1,
                leader_epoch: 0,
                lag: -1,
                error_code,
                error_message,
            };
            found.ok().filter(|_| denied.is_none()).map_or(unknown, |index| known(&progress[index]))
        };
        let topic_id =
            broker.topics.by_name(name).filter(|_| denied.is_none()).map(|topic| topic.id).unwrap_or_default();
        TopicOffsets { topic_name: name.to_owned(), topic_id, partitions: partitions.into_iter().map(offset).collect() }
    };
    Ok(named.into_iter().map(offsets).collect())
}
