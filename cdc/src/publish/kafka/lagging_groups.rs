//! Waits until a topic's keys can move to added partitions without overtaking a record that a group has yet to read
//! (`topic.key.partitions=current`).
//!
//! It runs before a publisher's first record, so every record that it finds was placed by the former count.

use std::time::Duration;

use pillion_client::lag::{PartitionLag, add_log_ranges, check_caught_up, stored_offsets};
use pillion_client::{AdminError, Client, ErrorCode, GroupListing};
use tokio::time::{Instant, sleep, timeout};

const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const MEMORY_BYTES: usize = 1 << 20;
const NAMED_GROUPS_MAX: usize = 10;

/// Returns once all groups have read the first `before` partitions of a topic to their ends.
///
/// # Errors
/// The reason why the keys cannot move at `deadline`.
pub(super) async fn until_read(client: &Client, topic: &str, before: usize, deadline: Instant) -> Result<(), String> {
    loop {
        let obstacle = match timeout(CHECK_TIMEOUT, lagging_groups(client, topic, before)).await {
            Ok(Ok(groups)) if groups.is_empty() => return Ok(()),
            Ok(Ok(groups)) => format!("these groups had not committed all its records: {}", groups.join(", ")),
            Ok(Err(error)) => format!("its groups could not be checked ({error})"),
            Err(_) => "its groups could not be checked in time".to_owned(),
        };
        if Instant::now() >= deadline {
            return Err(obstacle);
        }
        sleep(CHECK_INTERVAL).await;
    }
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
