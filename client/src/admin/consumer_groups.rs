//! ConsumerGroupDescribe: groups of the newer consumer protocol (KIP-848), whose members DescribeGroups does not tell.

use pillion_wire::messages::ConsumerGroupDescribeRequest;
use pillion_wire::messages::consumer_group_describe::{Assignment, DescribedGroup, Member};

use super::{Admin, AdminError, GroupDescription, GroupEpochs, GroupMember, Reconciliation, refused};
use crate::connection::ConnectionError;
use crate::coordinator::CoordinatorKind;
use crate::error::ClientError;
use crate::group::TopicPartition;

/// How a member is told to speak the classic protocol.
const SPEAKS_CLASSIC: i8 = 0;

impl Admin {
    /// A group of the newer protocol; `None` where the broker does not speak it.
    ///
    /// # Errors
    /// [`AdminError::Refused`]: GROUP_ID_NOT_FOUND for a group that is not there or is of another kind;
    /// [`AdminError::Client`] when the coordinator did not answer.
    pub(super) async fn describe_consumer_group(&self, group_id: &str) -> Result<Option<GroupDescription>, AdminError> {
        const API: &str = "ConsumerGroupDescribe";
        let request =
            ConsumerGroupDescribeRequest { group_ids: vec![group_id.to_owned()], include_authorized_operations: true };
        let first = |groups: &[DescribedGroup]| groups.first().map_or(0, |group| group.error_code);
        let response = match self.ask_coordinator(group_id, |_| request.clone(), |answer| first(&answer.groups)).await {
            Err(AdminError::Client(ClientError::Connection(ConnectionError::UnsupportedApi { .. }))) => {
                return Ok(None);
            }
            answered => answered?,
        };
        let coordinator = self.client.coordinators.find(&self.client, CoordinatorKind::Group, group_id).await?.id;
        let described = response.groups.into_iter().next();
        let described = described.ok_or(AdminError::NotAnswered { api: API, resource: group_id.to_owned() })?;
        refused(API, group_id, described.error_code, described.error_message)?;
        Ok(Some(GroupDescription {
            group_id: described.group_id,
            state: described.group_state,
            protocol_type: "consumer".to_owned(),
            protocol: described.assignor_name,
            coordinator,
            members: described.members.into_iter().map(member).collect(),
            epochs: Some(GroupEpochs { group: described.group_epoch, assignment: described.assignment_epoch }),
            operations: described.authorized_operations,
        }))
    }
}

fn member(described: Member) -> GroupMember {
    GroupMember {
        member_id: described.member_id,
        instance_id: described.instance_id,
        client_id: described.client_id,
        client_host: described.client_host,
        assigned: flat(described.assignment),
        reconciliation: Some(Reconciliation {
            epoch: described.member_epoch,
            target: flat(described.target_assignment),
            topics: described.subscribed_topic_names,
            pattern: described.subscribed_topic_regex.filter(|pattern| !pattern.is_empty()),
            speaks_classic: (described.member_type >= 0).then_some(described.member_type == SPEAKS_CLASSIC),
        }),
    }
}

/// In the order of topics and partitions.
fn flat(assignment: Assignment) -> Vec<TopicPartition> {
    let topics = assignment.topic_partitions.into_iter();
    let mut flat: Vec<TopicPartition> = topics
        .flat_map(|topic| {
            let name = topic.topic_name;
            topic.partitions.into_iter().map(move |partition| TopicPartition::new(&*name, partition))
        })
        .collect();
    flat.sort_unstable();
    flat
}
