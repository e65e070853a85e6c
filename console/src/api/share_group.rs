//! A share group's records in flight and its settings.

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use pillion_broker::group_settings;
use pillion_client::ErrorCode;
use serde::Deserialize;
use serde_json::json;

use super::Api;
use super::error::ApiError;
use super::rows::{Rows, respond};
use crate::memory::Reservation;

/// A stored group id has a 16-bit length.
const NAME_BYTES_MAX: usize = i16::MAX as usize;
/// The most ranges of records in flight, which the page searches and pages, and the usual size of one as JSON.
const RANGES_MAX: usize = 5_000;
const RANGE_BYTES: usize = 128;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Selected {
    name: String,
    #[serde(default)]
    omit_configs: bool,
}

/// Handles `/api/share-group`. Kafka's protocol does not describe records in flight, so `inFlight` is null unless the
/// group's coordinator runs in this process. `configs` is empty without DescribeConfigs on the group.
pub(super) async fn describe(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(Selected { name, omit_configs }): Query<Selected>,
) -> Result<Response, ApiError> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(ApiError::bad(format!("the group name is invalid; use 1 to {NAME_BYTES_MAX} bytes")));
    }
    let admin = api.cluster.for_leader().await?.admin();
    let settings = if omit_configs { Ok(Vec::new()) } else { admin.group_settings(&name).await };
    let settings = match settings {
        Err(error) if error.error_code() == Some(ErrorCode::GroupAuthorizationFailed) => Vec::new(),
        settings => settings?,
    };
    let broker = api.watched.broker().filter(|_| !api.watched.is_follower());
    let gives_up = broker.as_ref().and_then(|broker| broker.share_group_gives_up(&name));
    let limit = (memory.bytes() / 8 / RANGE_BYTES).min(RANGES_MAX);
    let (ranges, total) = memory.run_blocking(move || Some(broker?.in_flight(&name, limit))).await?.unzip();
    let records = ranges.iter().flatten().map(|range| {
        json!({
            "topic": *range.topic,
            "partition": range.partition,
            "first": range.offsets.start(),
            "last": range.offsets.end(),
            "state": range.state,
            "attempts": range.attempts,
        })
    });
    let own = settings.iter().filter(|one| one.name.starts_with("share.") || one.name.starts_with("errors."));
    let configs = own.map(|one| {
        json!({
            "name": one.name,
            "value": one.value,
            "source": if one.is_set { "group" } else { "default" },
            "description": group_settings().find(|known| known.name == one.name).map(|known| known.documentation),
        })
    });
    let rows = || Rows::new(memory.bytes() / 8);
    let arrays = [("records", rows().filled(records)), ("configs", rows().filled(configs))];
    Ok(respond(json!({ "inFlight": total, "givesUp": gives_up }), arrays))
}
