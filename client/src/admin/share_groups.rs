//! Share groups (KIP-932): their members, and the start offsets and lag of their partitions.

use std::collections::BTreeMap;

use pillion_wire::ErrorCode;
use pillion_wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use pillion_wire::messages::delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic;
use pillion_wire::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use pillion_wire::messages::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, OPERATOR_EPOCH,
};
use pillion_wire::messages::share_group_describe::Member;
use pillion_wire::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ShareAcknowledgeRequest, ShareGroupDescribeRequest,
};

use super::{Admin, AdminError, GroupDescription, GroupEpochs, GroupMember, Reconciliation, refused};
use crate::coordinator::CoordinatorKind;
use crate::group::TopicPartition;

const SHARE: &str = "share";

/// A share group's progress in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareOffset {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// Every record before this offset is finished. `None` until the group has stored a position.
    pub start_offset: Option<i64>,
    /// The unfinished records from the start offset on. `None` without a start offset, and from Kafka before 4.2.
    pub lag: Option<i64>,
}

impl GroupDescription {
    /// The group's type as ListGroups names it: `classic`, `consumer` or `share`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self.epochs {
            None => "classic",
            Some(_) if self.protocol_type == SHARE => SHARE,
            Some(_) => "consumer",
        }
    }

    /// Whether this is a share group, which has start offsets instead of committed offsets.
    #[must_use]
    pub fn is_share_group(&self) -> bool {
        self.kind() == SHARE
    }
}

impl Admin {
    /// A share group; `None` if the broker does not support them.
    pub(super) async fn describe_share_group(&self, group_id: &str) -> Result<Option<GroupDescription>, AdminError> {
        const API: &str = "ShareGroupDescribe";
        let request =
            ShareGroupDescribeRequest { group_ids: vec![group_id.to_owned()], include_authorized_operations: true };
        let asked = self.ask_coordinator(
            group_id,
            |_| request.clone(),
            |response| response.groups.first().map_or(0, |group| group.error_code),
        );
        let described = asked.await.and_then(|response| {
            let mut group = response.groups.into_iter().next().ok_or_else(|| not_answered(API, group_id))?;
            refused(API, group_id, group.error_code, group.error_message.take())?;
            Ok(group)
        });
        let described = match described {
            // Kafka advertises the API even while the feature is disabled.
            Err(error) if error.error_code() == Some(ErrorCode::UnsupportedVersion) => return Ok(None),
            described => described?,
        };
        Ok(Some(GroupDescription {
            group_id: described.group_id,
            state: described.group_state,
            protocol_type: SHARE.to_owned(),
            protocol: described.assignor_name,
            coordinator: self.client.coordinators.find(&self.client, CoordinatorKind::Group, group_id).await?.id,
            members: described.members.into_iter().map(member).collect(),
            epochs: Some(GroupEpochs { group: described.group_epoch, assignment: described.assignment_epoch }),
            operations: described.authorized_operations,
        }))
    }

    /// The progress of a share group, ordered by topic and partition.
    ///
    /// # Errors
    /// [`AdminError::Refused`] for the group or one of its partitions; [`AdminError::Client`] without a response.
    pub async fn share_group_offsets(&self, group_id: &str) -> Result<Vec<ShareOffset>, AdminError> {
        const API: &str = "DescribeShareGroupOffsets";
        let group = DescribeShareGroupOffsetsRequestGroup { group_id: group_id.to_owned(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![group] };
        let asked = self.ask_coordinator(
            group_id,
            |_| request.clone(),
            |response| response.groups.first().map_or(0, |group| group.error_code),
        );
        let group = asked.await?.groups.into_iter().next().ok_or_else(|| not_answered(API, group_id))?;
        refused(API, group_id, group.error_code, group.error_message)?;
        let mut offsets = Vec::new();
        for topic in group.topics {
            for one in topic.partitions {
                let code = ErrorCode::from_code(one.error_code);
                // A group's state can outlive a topic for a moment.
                if matches!(code, ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) {
                    continue;
                }
                let (topic, partition) = (topic.topic_name.clone(), one.partition_index);
                refused(API, &format!("{topic}-{partition} in {group_id}"), one.error_code, one.error_message)?;
                let known = |number: i64| (number >= 0).then_some(number);
                offsets.push(ShareOffset {
                    topic,
                    partition,
                    start_offset: known(one.start_offset),
                    lag: known(one.lag),
                });
            }
        }
        offsets.sort_unstable_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
        Ok(offsets)
    }

    /// Sets start offsets of a share group without members, and discards the acknowledgements and delivery counts of
    /// those partitions. The group is created if it does not exist.
    ///
    /// # Errors
    /// [`AdminError::Refused`] for the group, as NON_EMPTY_GROUP, or for the first partition that was not changed;
    /// [`AdminError::Client`] without a response.
    pub async fn alter_share_group_offsets(
        &self,
        group_id: &str,
        offsets: &[(TopicPartition, i64)],
    ) -> Result<(), AdminError> {
        const API: &str = "AlterShareGroupOffsets";
        let mut topics: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for (one, offset) in offsets {
            let partition =
                AlterShareGroupOffsetsRequestPartition { partition_index: one.partition, start_offset: *offset };
            topics.entry(one.topic.clone()).or_default().push(partition);
        }
        let topics = topics
            .into_iter()
            .map(|(topic_name, partitions)| AlterShareGroupOffsetsRequestTopic { topic_name, partitions });
        let request = AlterShareGroupOffsetsRequest { group_id: group_id.to_owned(), topics: topics.collect() };
        let response = self.ask_coordinator(group_id, |_| request.clone(), |response| response.error_code).await?;
        refused(API, group_id, response.error_code, response.error_message)?;
        for topic in response.responses {
            for one in topic.partitions {
                let name = format!("{}-{} in {group_id}", topic.topic_name, one.partition_index);
                refused(API, &name, one.error_code, one.error_message)?;
            }
        }
        Ok(())
    }

    /// Rejects a record that a share group has received and not finished, while its members run. Only pillion's broker
    /// supports this.
    ///
    /// # Errors
    /// [`AdminError::Refused`], as INVALID_RECORD_STATE for any other record; [`AdminError::Client`] without a response.
    pub async fn reject_share_record(
        &self,
        group_id: &str,
        place: &TopicPartition,
        offset: i64,
    ) -> Result<(), AdminError> {
        const API: &str = "ShareAcknowledge";
        const REJECT: i8 = 3;
        let Some(topic_id) = self.topic_ids(std::slice::from_ref(&place.topic)).await?.pop().flatten() else {
            return refused(API, &place.topic, ErrorCode::UnknownTopicOrPartition.code(), None);
        };
        let batch = AcknowledgementBatch { first_offset: offset, last_offset: offset, acknowledge_types: vec![REJECT] };
        let partition = AcknowledgePartition { partition_index: place.partition, acknowledgement_batches: vec![batch] };
        let request = ShareAcknowledgeRequest {
            group_id: Some(group_id.to_owned()),
            member_id: Some("operator".to_owned()),
            share_session_epoch: OPERATOR_EPOCH,
            is_renew_ack: false,
            topics: vec![AcknowledgeTopic { topic_id, partitions: vec![partition] }],
        };
        // A pillion broker leads all partitions of the groups that it coordinates.
        let response = self.ask_coordinator(group_id, |_| request.clone(), |response| response.error_code).await?;
        refused(API, &format!("offset {offset} of {place}"), response.error_code, response.error_message)
    }

    /// Deletes the state that a share group without members has for `topics`.
    ///
    /// # Errors
    /// As [`Admin::alter_share_group_offsets`].
    pub async fn delete_share_group_offsets(&self, group_id: &str, topics: Vec<String>) -> Result<(), AdminError> {
        const API: &str = "DeleteShareGroupOffsets";
        let topics = topics.into_iter().map(|topic_name| DeleteShareGroupOffsetsRequestTopic { topic_name });
        let request = DeleteShareGroupOffsetsRequest { group_id: group_id.to_owned(), topics: topics.collect() };
        let response = self.ask_coordinator(group_id, |_| request.clone(), |response| response.error_code).await?;
        refused(API, group_id, response.error_code, response.error_message)?;
        response.responses.into_iter().try_for_each(|topic| {
            refused(API, &format!("{} in {group_id}", topic.topic_name), topic.error_code, topic.error_message)
        })
    }
}

fn not_answered(api: &'static str, group_id: &str) -> AdminError {
    AdminError::NotAnswered { api, resource: group_id.to_owned() }
}

fn member(described: Member) -> GroupMember {
    let mut assigned = Vec::new();
    for topic in described.assignment.topic_partitions {
        assigned.extend(topic.partitions.iter().map(|index| TopicPartition::new(&topic.topic_name, *index)));
    }
    assigned.sort_unstable();
    GroupMember {
        member_id: described.member_id,
        instance_id: None,
        client_id: described.client_id,
        client_host: described.client_host,
        reconciliation: Some(Reconciliation {
            epoch: described.member_epoch,
            // A share group's member takes its assignment in one step.
            target: assigned.clone(),
            topics: described.subscribed_topic_names,
            pattern: None,
            speaks_classic: Some(false),
        }),
        assigned,
    }
}
