//! Resets a group's committed offsets, or a share group's start offsets, in one topic. The guard admits the request
//! only with `ui.allow.writes`.

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use pillion_client::lag::stored_offsets;
use pillion_client::reset::{Planned, ResetError};
use pillion_client::{GroupError, IsolationLevel, reset};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Mutex;

use super::Api;
use super::error::ApiError;
use super::rows::{Rows, respond};
use crate::memory::Reservation;

/// Kafka has no conditional commit, so the resets of this process take turns between their check and their commit.
static TURN: Mutex<()> = Mutex::const_new(());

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
    /// The result of a dry run. Exactly its offsets are committed, unless the group or the topic has changed since.
    previewed: Option<Vec<Row>>,
}

/// The reset of one partition.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    partition: i32,
    committed: Option<i64>,
    offset: i64,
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
    body: Result<Json<Reset>, JsonRejection>,
) -> Result<Response, ApiError> {
    // The preview of many partitions exceeds the size of other commands.
    let Json(reset) = body.map_err(|rejection| api.rejected(&rejection))?;
    // The subscription may run in another process, so only the name identifies its group.
    if let Some(name) = reset.group.strip_prefix("pillion-subscription-") {
        let reason = format!(
            "this group has only a copy of a subscription's offsets; preview a reset with `pillion subscription reset {name} --all-topics --to start`"
        );
        return Err(ApiError::new(StatusCode::CONFLICT, reason));
    }
    let client = api.cluster.for_topic(&reset.topic).await?;
    let admin = client.admin();
    let group = admin.describe_group(&reset.group).await?;
    match group.state.as_str() {
        "Empty" => {}
        "Dead" => return Err(ApiError::missing("the consumer group does not exist")),
        _ => return Err(has_members()),
    }
    let target = match reset.to {
        Target::Earliest => reset::Target::Start,
        Target::Latest => reset::Target::End,
        Target::Offset(offset) => reset::Target::At(offset),
        Target::Time(time) => reset::Target::Time(time),
    };
    let _turn = if reset.dry_run { None } else { Some(TURN.lock().await) };
    let stored = stored_offsets(&admin, &reset.group, group.is_share_group()).await?;
    let plans = reset::plan(&admin, &reset.topic, target, IsolationLevel::ReadCommitted, &stored).await?;
    let selected = plans.into_iter().flatten().filter(|one| reset.partition.is_none_or(|only| only == one.partition));
    let mut plans: Vec<_> = selected.collect();
    if plans.is_empty() {
        return Err(ApiError::missing("the partition does not exist"));
    }
    if let Some(previewed) = &reset.previewed {
        keep_previewed(&mut plans, previewed)?;
    }
    let row = |one: &Planned| json!(Row { partition: one.partition, committed: one.current, offset: one.offset });
    let rows = Rows::new(memory.bytes() / 8).filled(plans.iter().map(row));
    if rows.len() < plans.len() && reset.dry_run {
        return Err(ApiError::too_large("the preview"));
    }
    if !reset.dry_run {
        reset::apply(&client, &reset.group, group.is_share_group(), &plans).await.map_err(|error| match error {
            ResetError::HasMembers => has_members(),
            ResetError::Commit(error @ GroupError::NotCommitted { code }) => ApiError::of_cluster(Some(code), &error),
            ResetError::Commit(error) => ApiError::upstream(&error),
            ResetError::Share(error) => error.into(),
        })?;
        tracing::info!(group = reset.group, topic = reset.topic, "reset a group's offsets from the console");
    }
    Ok(respond(json!({ "executed": !reset.dry_run }), [("partitions", rows)]))
}

/// Replaces the planned offsets with those that the user saw, because the end of a busy topic has moved since.
fn keep_previewed(plans: &mut [Planned], previewed: &[Row]) -> Result<(), ApiError> {
    let conflict = |change: &str| {
        let reason = format!("nothing was reset, because {change} since the preview. Check the new preview");
        Err(ApiError::new(StatusCode::CONFLICT, reason))
    };
    if !plans.iter().map(|plan| plan.partition).eq(previewed.iter().map(|row| row.partition)) {
        return conflict("the topic's partitions have changed");
    }
    for (plan, row) in plans.iter_mut().zip(previewed) {
        if plan.current != row.committed {
            return conflict("the group's offsets have changed");
        }
        if row.offset < 0 {
            return Err(ApiError::bad("an offset cannot be negative"));
        }
        plan.offset = row.offset;
    }
    Ok(())
}

fn has_members() -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "the group has active members; stop its consumers before you reset its offsets")
}
