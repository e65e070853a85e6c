//! Lists the events in a service's database: a subscription's pending, failing and discarded events, and a connector's timers.
//!
//! No total is returned, because it would tell a user whether a denied topic has a key.

use std::fmt::Display;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use pillion_cdc::paging::{Cursor, Page, PageRequest};
use pillion_cdc::schedule::timers;
use pillion_cdc::subscription::{Listed, discarded_events, pending_events};
use pillion_trace_context::clock::now_ms;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::error::ApiError;
use super::rows::{Rows, respond};
use super::{Api, connectors, subscriptions};
use crate::memory::Reservation;

const EVENTS_DEFAULT: usize = 50;
/// An event may take 10 KB, which a page holds about four times.
const EVENTS_MAX: usize = 100;
const SEARCH_BYTES_MAX: usize = 4096;
const READ_TIME_MAX: Duration = Duration::from_secs(8);

#[derive(Debug, Deserialize)]
pub(super) struct Listing {
    name: String,
    #[serde(default)]
    search: String,
    resume: Option<String>,
    limit: Option<usize>,
}

impl Listing {
    fn request(&self) -> Result<PageRequest, ApiError> {
        if self.search.len() > SEARCH_BYTES_MAX || self.search.contains('\0') {
            return Err(ApiError::bad(format!(
                "expected a key, an id or a type of at most {SEARCH_BYTES_MAX} bytes of text"
            )));
        }
        let after = self.resume.as_deref().map(str::parse::<Cursor>).transpose();
        Ok(PageRequest {
            search: self.search.clone(),
            after: after.map_err(|error| ApiError::bad(error.to_string()))?,
            limit: self.limit.unwrap_or(EVENTS_DEFAULT).clamp(1, EVENTS_MAX),
        })
    }
}

/// Handles `/api/subscription/events`.
pub(super) async fn pending(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(listing): Query<Listing>,
) -> Result<Response, ApiError> {
    in_table(&api, &memory, &listing, Listed::Pending).await
}

/// Handles `/api/subscription/failing`.
pub(super) async fn failing(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(listing): Query<Listing>,
) -> Result<Response, ApiError> {
    in_table(&api, &memory, &listing, Listed::Failing).await
}

/// Handles `/api/subscription/discarded`.
pub(super) async fn discarded(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(listing): Query<Listing>,
) -> Result<Response, ApiError> {
    let config = subscriptions::find(&api, &listing.name)?.config;
    let denied = api.watched.viewer().denied();
    let shows_topic = |topic: &str| !denied.hides(Some(topic));
    let page = read(&api, discarded_events(&config, &listing.request()?, &shows_topic)).await?;
    Ok(respond_with(&api, &memory, &page))
}

/// Handles `/api/connector/timers`.
pub(super) async fn of_connector(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(listing): Query<Listing>,
) -> Result<Response, ApiError> {
    let connector = connectors::find(&api, &listing.name)?.handle;
    let denied = api.watched.viewer().denied();
    let shows_topic = |topic: Option<&str>| !denied.hides(topic);
    let page = read(&api, timers(&connector, &listing.request()?, &shows_topic)).await?;
    Ok(respond_with(&api, &memory, &page))
}

/// Runs a query in a service's database, within a time limit.
pub(super) async fn read<T>(api: &Api, query: impl Future<Output = Result<T, impl Display>>) -> Result<T, ApiError> {
    match tokio::time::timeout(READ_TIME_MAX, query).await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(error)) => Err(ApiError::new(StatusCode::BAD_GATEWAY, api.watched.shown_error(&error.to_string()))),
        Err(_) => Err(ApiError::new(StatusCode::GATEWAY_TIMEOUT, "the database did not respond in time")),
    }
}

async fn in_table(api: &Api, memory: &Reservation, listing: &Listing, listed: Listed) -> Result<Response, ApiError> {
    let config = subscriptions::find(api, &listing.name)?.config;
    let denied = api.watched.viewer().denied();
    let shows_topic = |topic: &str| !denied.hides(Some(topic));
    let page = read(api, pending_events(&config, listed, &listing.request()?, &shows_topic)).await?;
    Ok(respond_with(api, memory, &page))
}

/// If the events do not all fit into memory, the next page continues after the last one that does.
fn respond_with(api: &Api, memory: &Reservation, page: &Page<impl Serialize>) -> Response {
    let rows = Rows::new(memory.bytes() / 4).filled(page.events.iter().map(|(_, event)| json!(event)));
    let resume = match rows.len() < page.events.len() {
        true => page.events[..rows.len()].last().map(|(cursor, _)| cursor),
        false => page.resume.as_ref(),
    };
    let members = json!({
        "nowMs": now_ms(),
        "resume": resume.map(Cursor::to_string),
        "hasDeniedTopics": api.watched.viewer().denied().hides(None),
    });
    respond(members, [("events", rows.into_page())])
}
