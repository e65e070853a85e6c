//! Subscriptions: their state, their event types and failing events, and the retry and discard of an event.
//!
//! Reads use the subscription's own snapshot, so they never query its database. Only operators see the topics and
//! the events, whose keys and errors are users' data.

use axum::extract::{Query, State};
use axum::response::Response;
use axum::{Extension, Json};
use pillion_cdc::subscription;
use pillion_cdc::subscription::{Queue, Selection, SubscriptionConfig, SubscriptionState};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::rows::{Rows, respond};
use super::{Api, Command};
use crate::documents::Subscription;
use crate::memory::Reservation;
use crate::viewer::Role;
use crate::watched::{Watched, WatchedSubscription};

/// The most event types in one response.
const TYPES_MAX: usize = 300;

#[derive(Debug, Deserialize)]
pub(super) struct Named {
    name: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Change {
    name: String,
    seq: Option<i64>,
}

/// Handles `/api/subscriptions`.
pub(super) async fn list(State(api): State<Api>) -> Json<Value> {
    Json(json!({ "subscriptions": summaries(&api.watched) }))
}

/// Handles `/api/subscription`.
pub(super) async fn describe(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(named): Query<Named>,
) -> Result<Response, ApiError> {
    let found = find(&api, &named.name)?;
    let mut document = json!(summary(&found, &api.watched, TYPES_MAX));
    if !api.watched.permits(Role::Operator) {
        return Ok(respond(document, []));
    }
    let (snapshot, denied) = (found.status.snapshot(), api.watched.viewer().denied());
    let is_shown = |topic: &&String| !denied.hides(Some(topic));
    let mut queue = snapshot.queue.unwrap_or_default();
    queue.failing_events.retain(|event| is_shown(&&event.topic));
    document["hasDeniedTopics"] = json!(denied.hides(None));
    document["topics"] = json!(Vec::from_iter(found.config.topics.iter().filter(is_shown)));
    document["topicsPattern"] = json!(found.config.pattern);
    document["missingTopics"] = json!(Vec::from_iter(snapshot.missing_topics.iter().filter(is_shown)));
    document["oldest"] = json!(queue.oldest.filter(|event| is_shown(&&event.topic)));
    let events = Rows::new(memory.bytes() / 4).filled(queue.failing_events.iter().map(|event| json!(event)));
    Ok(respond(document, [("failingEvents", events)]))
}

/// Handles `POST /api/subscription/retry`. Without `seq`, it retries all failing events.
pub(super) async fn retry(State(api): State<Api>, Command(change): Command<Change>) -> Result<Json<Value>, ApiError> {
    let selection = change.seq.map_or(Selection::Failing, |seq| Selection::Events(vec![seq]));
    let config = find(&api, &change.name)?.config;
    let selection = authorize(&api, &config, selection).await?;
    let retried = subscription::retry(&config, &selection, 0).await;
    Ok(Json(json!({ "count": retried.map_err(|error| ApiError::upstream(&error))?.count })))
}

/// Handles `POST /api/subscription/discard`.
pub(super) async fn discard(State(api): State<Api>, Command(change): Command<Change>) -> Result<Json<Value>, ApiError> {
    let seq = change.seq.ok_or_else(|| ApiError::bad("name the event to discard with seq"))?;
    let config = find(&api, &change.name)?.config;
    let selection = authorize(&api, &config, Selection::Events(vec![seq])).await?;
    let discarded = subscription::discard(&config, &selection, 1).await;
    let discarded = discarded.map_err(|error| ApiError::upstream(&error))?;
    for event in &discarded.events {
        let (topic, partition, offset) = (&event.topic, event.partition, event.offset);
        tracing::warn!(subscription = change.name, topic, partition, offset, "discarded an event from the console");
    }
    Ok(Json(json!({ "count": discarded.count })))
}

/// The subscriptions that the viewer may see.
pub(super) fn summaries(watched: &Watched) -> Vec<Subscription> {
    let all = watched.subscriptions();
    let types_max = TYPES_MAX / all.len().max(1);
    all.iter().filter(|_| watched.permits(Role::Monitor)).map(|one| summary(one, watched, types_max)).collect()
}

/// Refuses a selection that has an event of a denied topic.
async fn authorize(api: &Api, config: &SubscriptionConfig, selection: Selection) -> Result<Selection, ApiError> {
    let denied = api.watched.viewer().denied();
    if !denied.hides(None) {
        return Ok(selection);
    }
    let topics = subscription::topics_of(config, &selection).await.map_err(|error| ApiError::upstream(&error))?;
    if topics.iter().any(|topic| denied.hides(Some(topic))) {
        return Err(ApiError::denied_topic());
    }
    // An event that arrives from now on has not been checked.
    Ok(if topics.is_empty() { Selection::Events(Vec::new()) } else { selection })
}

pub(super) fn find(api: &Api, name: &str) -> Result<WatchedSubscription, ApiError> {
    let found = api.watched.subscriptions().into_iter().find(|one| one.config.name == name);
    found.ok_or_else(|| ApiError::missing("the subscription does not exist"))
}

fn summary(
    WatchedSubscription { config, status }: &WatchedSubscription,
    watched: &Watched,
    types_max: usize,
) -> Subscription {
    let snapshot = status.snapshot();
    let (state, queue) = (snapshot.state.name(), snapshot.queue.as_ref());
    let stopped = snapshot.error.as_deref().map(|error| format!("delivery is {state}: {}", watched.shown_error(error)));
    // Pending events alone are no problem, even in a full table: the subscription of `pillion dev` may have no worker.
    let failing = queue.filter(|queue| queue.failing > 0).map(|queue| failures(queue, snapshot.state, watched));
    let types = if watched.shows_event_types() { &snapshot.types.all[..] } else { &[] };
    Subscription {
        name: config.name.clone(),
        state: state.to_owned(),
        database: config.postgres.to_string(),
        table: config.table.to_string(),
        group: config.group(),
        delivered: snapshot.delivered,
        duplicates: snapshot.duplicates,
        pending: queue.map(|queue| queue.pending),
        pending_max: config.pending_max,
        failing: queue.map(|queue| queue.failing),
        postponed: queue.map(|queue| queue.postponed),
        in_topics: snapshot.backlog_in_topics(),
        oldest_age_ms: snapshot.oldest_unhandled().map(|age| age.as_millis() as u64),
        types: types.iter().take(types_max).cloned().collect(),
        has_more_types: types.len() > types_max,
        problems: stopped.into_iter().chain(failing).collect(),
    }
}

fn failures(queue: &Queue, state: SubscriptionState, watched: &Watched) -> String {
    let count = format!("{} failing {}", queue.failing, if queue.failing == 1 { "event" } else { "events" });
    let blocker = queue.blocker().filter(|_| watched.permits(Role::Administrator));
    let full = (state == SubscriptionState::Full).then(|| "the table is full, so delivery waits".to_owned());
    [count].into_iter().chain(blocker).chain(full).collect::<Vec<_>>().join("; ")
}
