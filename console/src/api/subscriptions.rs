//! Subscriptions: their state and their event types.
//!
//! These come from the subscription's own snapshot, so a page that is left open puts no load on its database. Only
//! operators see the topics and the types.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::{Query, State};
use axum::response::Response;
use axum::{Extension, Json};
use pillion_cdc::subscription::{Queue, SubscriptionState, WATCHED_TYPES_MAX, event_types};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::rows::Rows;
use super::{Api, Page, waiting};
use crate::documents::Subscription;
use crate::memory::Reservation;
use crate::viewer::Role;
use crate::watched::{Watched, WatchedSubscription};

/// The most event types in the summaries of all subscriptions.
const TYPES_MAX: usize = 300;

#[derive(Debug, Deserialize)]
pub(super) struct Named {
    pub(super) name: String,
}

/// Handles `/api/subscriptions`.
pub(super) async fn list(State(api): State<Api>) -> Json<Value> {
    Json(json!({ "subscriptions": summaries(&api.watched) }))
}

/// Handles `/api/subscription`.
pub(super) async fn describe(State(api): State<Api>, Query(named): Query<Named>) -> Result<Json<Value>, ApiError> {
    let found = find(&api, &named.name)?;
    let mut document = json!(summary(&found, &api.watched, TYPES_MAX));
    document["showsEvents"] = json!(api.watched.permits(Role::Operator));
    if api.watched.permits(Role::Operator) {
        let denied = api.watched.viewer().denied();
        let is_shown = |topic: &&String| !denied.hides(Some(topic));
        document["hasDeniedTopics"] = json!(denied.hides(None));
        document["topics"] = json!(Vec::from_iter(found.config.topics.iter().filter(is_shown)));
        document["topicsPattern"] = json!(found.config.pattern);
        let missing_topics = found.status.snapshot().missing_topics;
        document["missingTopics"] = json!(Vec::from_iter(missing_topics.iter().filter(is_shown)));
    }
    Ok(Json(document))
}

/// Handles `/api/subscription/types`. It reads the database only if there are more types than the snapshot holds.
pub(super) async fn types(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(named): Query<Named>,
    Query(page): Query<Page>,
) -> Result<Response, ApiError> {
    let found = find(&api, &named.name)?;
    let snapshot = found.status.snapshot();
    let types = if snapshot.queue.is_some() && snapshot.types.all.len() < WATCHED_TYPES_MAX as usize {
        snapshot.types
    } else {
        Arc::new(waiting::read(&api, event_types(&found.config)).await?)
    };
    let (total, shown) = page.of(types.all.iter().collect(), |event_type| event_type.shown_name());
    let rows = Rows::new(memory.bytes() / 4).filled(shown.into_iter().map(|event_type| json!(event_type)));
    Ok(page.respond(json!({}), total, "types", rows))
}

/// The subscriptions that the viewer may see.
pub(super) fn summaries(watched: &Watched) -> Vec<Subscription> {
    let all = watched.subscriptions();
    let types_max = TYPES_MAX / all.len().max(1);
    all.iter().filter(|_| watched.permits(Role::Monitor)).map(|one| summary(one, watched, types_max)).collect()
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
    let types = if watched.shows_event_types() && queue.is_some() { &snapshot.types.all[..] } else { &[] };
    Subscription {
        name: config.name.clone(),
        state: state.to_owned(),
        standby_reason: (snapshot.state == SubscriptionState::Standby).then(|| snapshot.standby_reason.to_owned()),
        workers: snapshot.workers(),
        stale_for_ms: snapshot.stale_for(Instant::now()).map(|time| time.as_millis() as u64),
        database: config.postgres.to_string(),
        table: config.table.to_string(),
        group: config.group(),
        delivered: snapshot.delivered,
        duplicates: snapshot.duplicates,
        pending: queue.map(|queue| queue.pending),
        pending_max: config.pending_max,
        failing: queue.map(|queue| queue.failing),
        postponed: queue.map(|queue| queue.postponed),
        discarded: queue.map(|queue| queue.discarded),
        in_topics: snapshot.backlog_in_topics(),
        oldest_age_ms: queue.and(snapshot.oldest_unhandled()).map(|age| age.as_millis() as u64),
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
