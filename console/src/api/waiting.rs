//! Lists the events that wait in a service's database: a subscription's pending events, and a connector's timers.
//!
//! No total is returned, because it would tell a user whether a denied topic has a key.

use std::fmt::Display;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use pillion_cdc::schedule::timers;
use pillion_cdc::subscription::pending_events;
use pillion_trace_context::clock::now_ms;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::error::ApiError;
use super::rows::{Rows, respond};
use super::{Api, connectors, subscriptions};
use crate::memory::Reservation;

const EVENTS_MAX: usize = 50;
const KEY_BYTES_MAX: usize = 1024;
const READ_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
pub(super) struct Listing {
    name: String,
    /// An empty key selects all events.
    #[serde(default)]
    key: String,
}

impl Listing {
    fn key(&self) -> Result<&str, ApiError> {
        if self.key.len() > KEY_BYTES_MAX || self.key.contains('\0') {
            return Err(ApiError::bad(format!("expected a key of at most {KEY_BYTES_MAX} bytes of text")));
        }
        Ok(&self.key)
    }
}

/// Handles `/api/subscription/events`.
pub(super) async fn of_subscription(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(listing): Query<Listing>,
) -> Result<Response, ApiError> {
    let config = subscriptions::find(&api, &listing.name)?.config;
    let mut events = read(&api, pending_events(&config, listing.key()?, EVENTS_MAX + 1)).await?;
    let denied = api.watched.viewer().denied();
    events.retain(|pending| !denied.hides(Some(&pending.event.topic)));
    Ok(page(&api, &memory, &events))
}

/// Handles `/api/connector/timers`.
pub(super) async fn of_connector(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(listing): Query<Listing>,
) -> Result<Response, ApiError> {
    let config = connectors::find(&api, &listing.name)?.handle;
    let mut events = read(&api, timers(&config, listing.key()?, EVENTS_MAX + 1)).await?;
    let denied = api.watched.viewer().denied();
    events.retain(|timer| !denied.hides(timer.topic.as_deref()));
    Ok(page(&api, &memory, &events))
}

async fn read<T>(api: &Api, query: impl Future<Output = Result<T, impl Display>>) -> Result<T, ApiError> {
    match tokio::time::timeout(READ_TIME_MAX, query).await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(error)) => Err(ApiError::new(StatusCode::BAD_GATEWAY, api.watched.shown_error(&error.to_string()))),
        Err(_) => Err(ApiError::new(StatusCode::GATEWAY_TIMEOUT, "the database did not respond in time")),
    }
}

fn page(api: &Api, memory: &Reservation, events: &[impl Serialize]) -> Response {
    let rows = Rows::new(memory.bytes() / 4).filled(events.iter().take(EVENTS_MAX).map(|event| json!(event)));
    let members = json!({
        "nowMs": now_ms(),
        "hasMore": events.len() > rows.len(),
        "hasDeniedTopics": api.watched.viewer().denied().hides(None),
    });
    respond(members, [("events", rows)])
}
