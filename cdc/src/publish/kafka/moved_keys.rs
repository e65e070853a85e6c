//! Decides whether keys that move to added partitions can overtake their earlier records (`on.partitions.changed=allow`).
//!
//! The check runs before the first record is placed by the new count, so every record that it finds was placed by the old one.

use std::time::Duration;

use pillion_client::lag::{PartitionLag, add_log_ranges, check_caught_up, stored_offsets};
use pillion_client::{AdminError, Client, ConfigResource, ErrorCode, GroupListing};

/// The connector publishes nothing meanwhile, and its open transaction must not time out.
const TIMEOUT: Duration = Duration::from_secs(3);
const MEMORY_BYTES: usize = 1 << 20;
const NAMED_GROUPS_MAX: usize = 10;

/// The reason why the order may be broken, for a topic that had `before` partitions; `None` if it is certain to hold.
pub(super) async fn risk(client: &Client, topic: &str, before: usize) -> Option<String> {
    match tokio::time::timeout(TIMEOUT, assess(client, topic, before)).await {
        Ok(Ok(risk)) => risk,
        Ok(Err(error)) => Some(format!("its groups could not be checked ({error})")),
        Err(_) => Some("its groups could not be checked in time".to_owned()),
    }
}

async fn assess(client: &Client, topic: &str, before: usize) -> Result<Option<String>, AdminError> {
    let described = client.admin().describe_configs(vec![ConfigResource::Topic(topic.to_owned())]).await?.pop();
    let configs = described.and_then(|configs| configs.result.ok()).unwrap_or_default();
    if configs.iter().any(|entry| entry.name == "cleanup.policy" && entry.value.as_deref() == Some("compact")) {
        // Every future group is affected too.
        return Ok(Some("it is compacted, so a key's old record stays in its former partition".to_owned()));
    }
    let groups = lagging_groups(client, topic, before).await?;
    Ok((!groups.is_empty())
        .then(|| format!("these groups had not committed all earlier records: {}", groups.join(", "))))
}

async fn lagging_groups(client: &Client, topic: &str, before: usize) -> Result<Vec<String>, AdminError> {
    let mut lagging = Vec::new();
    // A share group keeps no order.
    for group in client.admin().list_groups().await?.iter().filter(|group| !group.kind.eq_ignore_ascii_case("share")) {
        match has_unread(client, group, topic, before).await {
            Ok(true) if lagging.len() == NAMED_GROUPS_MAX => {
                lagging.push("and others".to_owned());
                break;
            }
            Ok(true) => lagging.push(group.group_id.escape_debug().to_string()),
            Err(error) if error.error_code() != Some(ErrorCode::GroupIdNotFound) => return Err(error),
            Ok(false) | Err(_) => {}
        }
    }
    Ok(lagging)
}

async fn has_unread(client: &Client, group: &GroupListing, topic: &str, before: usize) -> Result<bool, AdminError> {
    let admin = client.admin();
    let mut stored = stored_offsets(&admin, &group.group_id, false).await?;
    stored.retain(|one| one.topic == topic);
    if stored.is_empty() {
        let members = admin.describe_group(&group.group_id).await?.members;
        if !members.iter().flat_map(|member| &member.assigned).any(|assigned| *assigned.topic == *topic) {
            return Ok(false);
        }
    }
    let position = |partition: i32| {
        // Without a commit, the group may still be reading from the start.
        let committed = stored.iter().find(|one| one.partition == partition).map_or(Some(0), |one| one.committed);
        PartitionLag { topic: topic.to_owned(), partition, committed, ..PartitionLag::default() }
    };
    let mut positions = Vec::from_iter((0..before as i32).map(position));
    add_log_ranges(&admin, &mut positions).await?;
    check_caught_up(&client.record_counter(MEMORY_BYTES), &mut positions).await;
    Ok(positions.iter().any(|one| one.lag() != Some(0)))
}
