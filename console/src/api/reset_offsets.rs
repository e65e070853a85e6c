//! Resets a group's committed offsets, or a share group's start offsets, in one topic. The guard admits the request
//! only with `ui.allow.writes`.

use std::collections::HashMap;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use pillion_client::{
    Admin, Client, CommittedOffset, ErrorCode, GroupError, GroupMetadata, ListedOffset, Offset, TopicPartition,
};
use serde::Deserialize;
use serde_json::json;

use super::error::ApiError;
use super::rows::{Rows, respond};
use super::{Api, Command};
use crate::memory::Reservation;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Reset {
    group: String,
    topic: String,
    /// All partitions if absent.
    partition: Option<i32>,
    to: Target,
    /// Returns the new offsets without committing them.
    #[serde(default)]
    dry_run: bool,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Target {
    Earliest,
    /// The last stable offset, so that the records of open transactions are not skipped.
    Latest,
    /// Clamped to the partition's first and last stable offset.
    Offset(i64),
    /// The first record at or after this time, in milliseconds since the Unix epoch.
    Time(i64),
}

/// Handles `POST /api/group/reset-offsets`.
pub(super) async fn reset(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Command(reset): Command<Reset>,
) -> Result<Response, ApiError> {
    let client = api.cluster.for_topic(&reset.topic).await?;
    let admin = client.admin();
    let group = admin.describe_group(&reset.group).await?;
    match group.state.as_str() {
        "Empty" => {}
        "Dead" => return Err(ApiError::missing("the consumer group does not exist")),
        _ => return Err(has_members()),
    }
    let committed: HashMap<i32, i64> = if group.is_share_group() {
        let starts = admin.share_group_offsets(&reset.group).await?.into_iter().filter(|one| one.topic == reset.topic);
        starts.filter_map(|one| Some((one.partition, one.start_offset?))).collect()
    } else {
        let committed = admin.group_offsets(&reset.group).await?.into_iter().filter(|one| one.topic == reset.topic);
        committed.map(|one| (one.partition, one.offset)).collect()
    };
    let offsets = plan(&admin, &reset).await?;
    let rows = Rows::new(memory.bytes() / 8).filled(offsets.iter().map(
        |new| json!({ "partition": new.partition, "committed": committed.get(&new.partition), "offset": new.offset }),
    ));
    if !reset.dry_run {
        if group.is_share_group() {
            set_start_offsets(&admin, &reset.group, offsets).await?;
        } else {
            commit(&client, &reset.group, offsets).await?;
        }
        tracing::info!(group = reset.group, topic = reset.topic, "reset a group's offsets from the console");
    }
    Ok(respond(json!({ "executed": !reset.dry_run }), [("partitions", rows)]))
}

async fn commit(client: &Client, group: &str, offsets: Vec<CommittedOffset>) -> Result<(), ApiError> {
    client.commit_offsets(&GroupMetadata::outside(group), offsets).await.map_err(|error| match error {
        GroupError::NotOfGeneration { code } | GroupError::NotCommitted { code }
            if matches!(code, ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup) =>
        {
            has_members()
        }
        GroupError::NotCommitted { code } => ApiError::of_cluster(Some(code), &error),
        other => ApiError::upstream(&other),
    })
}

async fn set_start_offsets(admin: &Admin, group: &str, offsets: Vec<CommittedOffset>) -> Result<(), ApiError> {
    let offsets: Vec<_> =
        offsets.into_iter().map(|one| (TopicPartition::new(one.topic, one.partition), one.offset)).collect();
    admin.alter_share_group_offsets(group, &offsets).await.map_err(|error| match error.error_code() {
        Some(ErrorCode::NonEmptyGroup) => has_members(),
        _ => error.into(),
    })
}

/// The offsets to commit.
async fn plan(admin: &Admin, reset: &Reset) -> Result<Vec<CommittedOffset>, ApiError> {
    let by_partition = |listed: Vec<ListedOffset>| -> HashMap<i32, i64> {
        listed.iter().filter_map(|one| Some((one.partition, one.offset?))).collect()
    };
    let starts = by_partition(admin.list_offsets(&reset.topic, Offset::Earliest).await?);
    let timed = match reset.to {
        // Negative timestamps have special meanings in ListOffsets.
        Target::Time(time) => by_partition(admin.list_offsets(&reset.topic, Offset::Timestamp(time.max(0))).await?),
        _ => HashMap::new(),
    };
    let ends = admin.list_stable_offsets(&reset.topic).await?;
    let selected = ends.iter().filter(|end| reset.partition.is_none_or(|partition| partition == end.partition));
    let planned = selected.filter_map(|&ListedOffset { partition, offset: end, .. }| {
        let (start, end) = (*starts.get(&partition)?, end?);
        let wanted = match reset.to {
            Target::Earliest => start,
            Target::Latest => end,
            Target::Offset(offset) => offset,
            Target::Time(_) => timed.get(&partition).copied().unwrap_or(end),
        };
        let offset = wanted.min(end).max(start);
        Some(CommittedOffset { topic: reset.topic.clone(), partition, offset, leader_epoch: -1, metadata: None })
    });
    let planned: Vec<_> = planned.collect();
    if planned.is_empty() { Err(ApiError::missing("the partition does not exist")) } else { Ok(planned) }
}

fn has_members() -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "the group has active members; stop its consumers before you reset its offsets")
}
