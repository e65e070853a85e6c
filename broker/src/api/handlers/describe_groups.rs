//! DescribeGroups (15), versions 0 to 6: groups with their members; what these read and were given, while the group is
//! stable.
//!
//! A group that does not exist, or is not classic, is `Dead`; from version 6 on it is GROUP_ID_NOT_FOUND as well (KIP-1043).

use std::collections::HashSet;

use pillion_wire::ErrorCode;
use pillion_wire::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use pillion_wire::messages::{DescribeGroupsRequest, DescribeGroupsResponse};

use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::check_coordinator;
use crate::coordinator::groups::description::{GroupDescription, MemberDescription};
use crate::security::{Operation, Resource};

/// The first version that knows GROUP_ID_NOT_FOUND.
const KNOWS_NOT_FOUND: i16 = 6;

/// Answers at once.
pub(crate) fn handle(call: Call, request: DescribeGroupsRequest) -> Flow {
    let describe = |group_id: String| match describe(&call, group_id) {
        group if request.include_authorized_operations && group.error_code == ErrorCode::None.code() => {
            let authorized_operations = call.access().authorized_operations(Resource::Group(&group.group_id));
            DescribedGroup { authorized_operations, ..group }
        }
        group => group,
    };
    // A group named again is not told again: its members would make an answer a thousand times its question.
    let mut seen = HashSet::new();
    let groups = request.groups.into_iter().filter(|group_id| seen.insert(group_id.clone())).map(describe).collect();
    call.answer(&DescribeGroupsResponse { throttle_time_ms: 0, groups })
}

fn describe(call: &Call, group_id: String) -> DescribedGroup {
    if let Err(denied) = call.authorize(Operation::Describe, Resource::Group(&group_id)) {
        return DescribedGroup { error_code: denied.code(), group_id, ..DescribedGroup::default() };
    }
    let found = check_coordinator(&call.broker)
        .and_then(|()| call.broker.groups.shard(&group_id))
        .and_then(|shard| shard.ask(|core, _| (core.describe(&group_id), core.is_modern(&group_id))));
    match found {
        Ok((Some(group), _)) => described(group_id, group),
        Ok((None, is_modern)) => not_found(group_id, is_modern, call.version()),
        Err(error) => DescribedGroup { error_code: error.code(), group_id, ..DescribedGroup::default() },
    }
}

fn described(group_id: String, group: GroupDescription) -> DescribedGroup {
    let member = |member: MemberDescription| DescribedGroupMember {
        member_id: member.member_id.to_string(),
        group_instance_id: member.group_instance_id.as_deref().map(str::to_owned),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        member_metadata: member.metadata,
        member_assignment: member.assignment,
    };
    DescribedGroup {
        group_id,
        group_state: group.state.name().to_owned(),
        protocol_type: group.protocol_type.to_string(),
        protocol_data: group.protocol_name.to_string(),
        members: group.members.into_iter().map(member).collect(),
        ..DescribedGroup::default()
    }
}

fn not_found(group_id: String, is_modern: bool, version: i16) -> DescribedGroup {
    let dead = DescribedGroup { group_state: "Dead".to_owned(), ..DescribedGroup::default() };
    if version < KNOWS_NOT_FOUND {
        return DescribedGroup { group_id, ..dead };
    }
    let error_message =
        Some(format!("Group {group_id} {}.", if is_modern { "is not a classic group" } else { "not found" }));
    DescribedGroup { error_code: ErrorCode::GroupIdNotFound.code(), error_message, group_id, ..dead }
}
