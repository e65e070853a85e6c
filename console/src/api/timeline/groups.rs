//! Compares each group's offsets with a timeline's records.

use pillion_client::lag::{PartitionLag, stored_offsets};
use pillion_client::{Admin, AdminError, Client, GroupListing};

use super::{Consumer, Timeline};
use crate::api::error::{ApiError, with_causes};

const GROUPS_PER_EVENT_MAX: usize = 20;

pub(super) async fn add(client: &Client, timeline: &mut Timeline) {
    if timeline.events.is_empty() {
        return;
    }
    let admin = client.admin();
    let groups = match admin.list_groups().await {
        Ok(groups) => groups,
        Err(error) => return timeline.note(&format!("The groups were not read: {}.", with_causes(&error))),
    };
    for group in groups {
        match positions(&admin, &group).await {
            Ok(positions) => compare(&group, &positions, timeline),
            Err(error) => {
                let reason = ApiError::from(error).into_reason();
                timeline.note(&format!("Some groups were not read: {reason}."));
            }
        }
    }
}

/// A group that fails on a topic's first record has no offset there, but an assignment.
async fn positions(admin: &Admin, group: &GroupListing) -> Result<Vec<PartitionLag>, AdminError> {
    let mut positions = stored_offsets(admin, &group.group_id, group.kind == "share").await?;
    if group.state != "Empty" {
        let members = admin.describe_group(&group.group_id).await?.members;
        let assigned = members.into_iter().flat_map(|member| member.assigned);
        positions.extend(assigned.map(|one| PartitionLag {
            topic: one.topic.to_string(),
            partition: one.partition,
            ..PartitionLag::default()
        }));
    }
    Ok(positions)
}

fn compare(group: &GroupListing, positions: &[PartitionLag], timeline: &mut Timeline) {
    let origins = timeline.events.iter().filter_map(|event| event.origin.clone());
    let given_up: Vec<_> = origins.filter(|(name, _)| *name == group.group_id).map(|(_, origin)| origin).collect();
    // A share group acknowledges records in any order, and reports only the start of those that are unfinished.
    let (kind, name, [before, after]) = match group.group_id.strip_prefix("pillion-subscription-") {
        Some(name) => ("subscription", name, ["delivered", "waiting"]),
        None if group.kind == "share" => ("share-group", &*group.group_id, ["passed", "unconfirmed"]),
        None => ("group", &*group.group_id, ["passed", "waiting"]),
    };
    let mut is_cut = false;
    for event in timeline.events.iter_mut().filter(|event| positions.iter().any(|one| one.topic == event.source)) {
        let position = positions.iter().find(|one| one.topic == event.source && Some(one.partition) == event.partition);
        let state = match position {
            _ if event.position().is_some_and(|own| given_up.contains(&own)) => "dead-lettered",
            Some(position) if position.committed > event.offset => before,
            _ => after,
        };
        event.consumers.push(Consumer::new(kind, name, state));
        if event.consumers.len() > GROUPS_PER_EVENT_MAX {
            event.consumers.remove(event.consumers.iter().rposition(|one| one.state == "passed").unwrap_or(0));
            is_cut = true;
        }
    }
    if is_cut {
        timeline.note(&format!("Only {GROUPS_PER_EVENT_MAX} groups are shown for each event."));
    }
}
