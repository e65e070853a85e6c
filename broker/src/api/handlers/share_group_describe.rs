//! ShareGroupDescribe (77), version 1: share groups with their members and assignments (KIP-932).

use pillion_wire::messages::share_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions};
use pillion_wire::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

use super::group_descriptions::{Described, describe, named};
use crate::api::dispatch::{Call, Flow};
use crate::api::network::Responder;
use crate::coordinator::groups::modern::description::DescribedMember;
use crate::coordinator::groups::modern::record::Kind;
use crate::metadata::catalogue::TopicsSnapshot;

pub(crate) fn handle(call: Call, request: ShareGroupDescribeRequest) -> Flow {
    describe(call, Kind::Share, request.group_ids, request.include_authorized_operations, respond);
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
    responder
        .answer(&ShareGroupDescribeResponse { throttle_time_ms: 0, groups: groups.into_iter().map(group).collect() });
}

fn member(DescribedMember { id, profile, current, .. }: &DescribedMember, topics: &TopicsSnapshot) -> Member {
    let topic = |(topic_id, topic_name, partitions)| TopicPartitions { topic_id, topic_name, partitions };
    Member {
        member_id: id.to_string(),
        rack_id: profile.rack_id.as_deref().map(str::to_owned),
        member_epoch: current.epoch,
        client_id: profile.client_id.to_string(),
        client_host: profile.client_host.to_string(),
        subscribed_topic_names: profile.subscription.topics.iter().map(ToString::to_string).collect(),
        assignment: Assignment { topic_partitions: named(current.assigned_partitions(), topics).map(topic).collect() },
    }
}
