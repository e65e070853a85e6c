//! The redelivery of one event to one subscription.

use axum::Json;
use axum::extract::State;
use pillion_cdc::subscription::{Choice, Redelivery};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::subscriptions::find;
use super::{Api, Command};

/// A record that a subscription has passed.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Passed {
    name: String,
    topic: String,
    partition: i32,
    offset: i64,
}

/// Handles `POST /api/subscription/redeliver`.
pub(super) async fn redeliver(
    State(api): State<Api>,
    Command(passed): Command<Passed>,
) -> Result<Json<Value>, ApiError> {
    let Passed { name, topic, partition, offset } = passed;
    let config = find(&api, &name)?.config;
    if api.watched.viewer().denied().hides(Some(&topic)) {
        return Err(ApiError::denied_topic());
    }
    let choice = Choice { topics: vec![topic.clone()], record: Some((partition, offset)), ..Choice::default() };
    let redelivery =
        Box::pin(Redelivery::prepare(&config, &choice)).await.map_err(|error| ApiError::upstream(&error))?;
    let Some(counts) = redelivery.plan.types.first() else {
        return Err(ApiError::missing("the record has expired, cannot be read, or has not been delivered yet"));
    };
    let has_handler = counts.without_handler == 0;
    let done = Box::pin(redelivery.execute()).await.map_err(|error| ApiError::upstream(&error))?;
    if done.count > 0 {
        tracing::warn!(subscription = name, topic, partition, offset, "redelivered an event from the console");
    }
    Ok(Json(json!({ "count": done.count, "hasHandler": has_handler, "wasHeld": !done.held_keys.is_empty() })))
}
