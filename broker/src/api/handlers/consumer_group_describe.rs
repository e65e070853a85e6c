//! ConsumerGroupDescribe (69), versions 0 and 1: consumer groups with their members and assignments (KIP-848).
//!
//! A group of another type is GROUP_ID_NOT_FOUND, upon which clients try DescribeGroups.

use pillion_wire::messages::consumer_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions};
use pillion_wire::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};

use super::group_descriptions::{Described, describe, named};
use crate::api::dispatch::{Call, Flow};
use crate::api::network::Responder;
use crate::coordinator::groups::modern::description::DescribedMember;
use crate::coordinator::groups::modern::record::{Kind, Partition, sorted};
use crate::metadata::catalogue::TopicsSnapshot;

const MEMBER_TYPE_CLASSIC: i8 = 0;
const MEMBER_TYPE_CONSUMER: i8 = 1;

pub(crate) fn handle(call: Call, request: ConsumerGroupDescribeRequest) -> Flow {
    describe(call, Kind::Consumer, request.group_ids, request.include_authorized_operations, respond);
    Flow::Done
}

fn respond(responder: Responder, groups: Vec<Described>, topics: &TopicsSnapshot) {
    let group = |Described { group_id, result, authorized_operations }| match result {
        Ok(group) => DescribedGroup {
            group_id,
            group_state: group.state.to_owned(),
            group_epoch: group.epoch,
            assignment_epoch: group.assignment_epoch,
            assignor_name: group.assignor.to_owned(),
            members: group.members.iter().map(|one| member(one, topics)).collect(),
            authorized_operations,
            ..Default::default()
        },
        Err(refusal) => DescribedGroup {
            group_id,
            error_code: refusal.error.code(),
            error_message: refusal.message,
            ..Default::default()
        },
    };
    responder.answer(&ConsumerGroupDescribeResponse {
        throttle_time_ms: 0,
        groups: groups.into_iter().map(group).collect(),
    });
}

fn member(DescribedMember { id, profile, current, target }: &DescribedMember, topics: &TopicsSnapshot) -> Member {
    Member {
        member_id: id.to_string(),
        instance_id: profile.instance_id.as_deref().map(str::to_owned),
        rack_id: profile.rack_id.as_deref().map(str::to_owned),
        member_epoch: current.epoch,
        client_id: profile.client_id.to_string(),
        client_host: profile.client_host.to_string(),
        subscribed_topic_names: profile.subscription.topics.iter().map(ToString::to_string).collect(),
        subscribed_topic_regex: Some(profile.subscription.regex.as_deref().unwrap_or_default().to_owned()),
        // As in Kafka, a partition belongs to its member until it has been revoked.
        assignment: assignment(sorted(current.owned()).into_iter(), topics),
        target_assignment: assignment(target.iter().copied(), topics),
        member_type: if profile.classic.is_some() { MEMBER_TYPE_CLASSIC } else { MEMBER_TYPE_CONSUMER },
    }
}

fn assignment(partitions: impl Iterator<Item = Partition>, topics: &TopicsSnapshot) -> Assignment {
    let topic = |(topic_id, topic_name, partitions)| TopicPartitions { topic_id, topic_name, partitions };
    Assignment { topic_partitions: named(partitions, topics).map(topic).collect() }
}
