//! The redelivery of one event to one subscription: the facts that its form shows, and the change itself.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use pillion_cdc::subscription::{
    Attempt, EventState, Excerpt, LaterEvents, Standing, SubscriptionConfig, event_state, redeliver_event,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::subscriptions::find;
use super::timeline::may_read;
use super::{Api, Command};

const MISSING: &str = "the record has expired, cannot be read, was undone by its sender, or has not been delivered to this subscription yet";

/// A subscription and one of its records.
#[derive(Debug, Deserialize)]
pub(super) struct Record {
    name: String,
    topic: String,
    partition: i32,
    offset: i64,
}

/// A record, and the version of its event's state that the user has seen.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Change {
    name: String,
    topic: String,
    partition: i32,
    offset: i64,
    version: String,
}

/// Handles `/api/subscription/redelivery`.
pub(super) async fn describe(State(api): State<Api>, Query(record): Query<Record>) -> Result<Json<Value>, ApiError> {
    let Record { name, topic, partition, offset } = record;
    let config = authorize(&api, &name, &topic)?;
    let state = Box::pin(event_state(&config, &topic, partition, offset)).await;
    let state = state.map_err(|error| ApiError::upstream(&error))?.ok_or_else(|| ApiError::missing(MISSING))?;
    let is_cut = state.payload.as_ref().is_some_and(|payload| payload.hex.len() / 2 < payload.length);
    let may_download = is_cut && may_read(&api.cluster.get().await?, &topic).await;
    Ok(Json(json!({
        "mayDownload": may_download,
        "version": state.version(),
        "id": state.id,
        "type": state.event_type,
        "key": state.key.as_ref().map(field),
        "payload": state.payload.as_ref().map(field),
        "timestampMs": state.timestamp_ms,
        "canRedeliver": state.can_be_redelivered(),
        "mayRepeat": was_handled(&state) != Some(false),
        "standing": standing(&name, &state),
        "laterEvents": later_events(&name, &state.later_events),
    })))
}

/// Handles `POST /api/subscription/redeliver`.
pub(super) async fn redeliver(
    State(api): State<Api>,
    Command(change): Command<Change>,
) -> Result<Json<Value>, ApiError> {
    let Change { name, topic, partition, offset, version } = change;
    let config = authorize(&api, &name, &topic)?;
    let attempt = Box::pin(redeliver_event(&config, &topic, partition, offset, &version)).await;
    match attempt.map_err(|error| ApiError::upstream(&error))? {
        Attempt::Missing => Err(ApiError::missing(format!("nothing was changed, because {MISSING}"))),
        Attempt::Refused(state) => Err(ApiError::new(StatusCode::CONFLICT, refusal(&name, &state, &version))),
        Attempt::Redelivered(done) if done.count == 0 => Err(ApiError::new(
            StatusCode::CONFLICT,
            "nothing was changed, because the event has changed meanwhile. Open the form again to see its state.",
        )),
        Attempt::Redelivered(done) => {
            find(&api, &name)?.status.note_redelivery();
            tracing::warn!(subscription = name, topic, partition, offset, "redelivered an event from the console");
            Ok(Json(json!({ "wasHeld": !done.held_keys.is_empty() })))
        }
    }
}

fn authorize(api: &Api, name: &str, topic: &str) -> Result<Arc<SubscriptionConfig>, ApiError> {
    let config = find(api, name)?.config;
    match api.watched.viewer().denied().hides(Some(topic)) {
        true => Err(ApiError::denied_topic()),
        false => Ok(config),
    }
}

/// A key or a payload in the form in which the console shows a record's fields.
fn field(excerpt: &Excerpt) -> Value {
    let prefix = hex::decode(&excerpt.hex).unwrap_or_default();
    super::payload::bytes(&prefix, excerpt.length, prefix.len() * 2)
}

/// Whether a handler has ever committed the event; `None` if that is unknown.
fn was_handled(state: &EventState) -> Option<bool> {
    match (state.standing, state.history.was_handled) {
        (Standing::Handled, _) | (_, Some(true)) => Some(true),
        (Standing::Unknown, _) => None,
        (_, earlier) => earlier,
    }
}

/// Sentences about what has become of the event, and what a redelivery would do.
fn standing(name: &str, state: &EventState) -> String {
    let skipped = match state.standing {
        Standing::Waiting => {
            return format!("The event is waiting for a worker of {name}, so it cannot be redelivered.");
        }
        Standing::SetAside => {
            return format!("The event is set aside, and {name} gets it once it has a handler for its type.");
        }
        _ if !state.has_handler => {
            return format!("The event cannot be redelivered until a worker of {name} has a handler for its type.");
        }
        Standing::Discarded => Some("discarded"),
        Standing::Ignored => Some("ignored"),
        Standing::Handled | Standing::Unknown => None,
    };
    match (skipped, was_handled(state)) {
        (None, Some(true)) => format!("The event was handled by {name}. A redelivery makes its effects happen again."),
        (None, _) => format!(
            "Pillion cannot tell whether {name} has handled the event. If it has, a redelivery makes its effects happen again."
        ),
        (Some(skipped), Some(true)) => format!(
            "The event was handled by {name}, and was {skipped} only after it had been redelivered. Another redelivery makes its \
             effects happen again."
        ),
        (Some(skipped), None) => format!(
            "The event was {skipped}, but pillion cannot tell whether {name} had handled it before. If it had, a redelivery \
             makes its effects happen again."
        ),
        (Some(skipped), Some(false)) => {
            format!("The event was {skipped}, and there is no record that {name} has handled it.")
        }
    }
}

/// The warning about the events that a redelivered one would follow, if there may be any.
fn later_events(name: &str, later: &LaterEvents) -> Option<String> {
    let at_least = if later.may_be_more { "at least " } else { "" };
    let types = later.types.join(", ");
    let found = match later.handled {
        0 if !later.may_be_more => return None,
        0 => format!("Pillion cannot tell whether {name} has handled later events of this key."),
        1 => format!("{name} has already handled {at_least}1 later event of this key ({types})."),
        count => format!("{name} has already handled {at_least}{count} later events of this key ({types})."),
    };
    Some(format!("{found} Later events do not run again, so this one can overwrite or contradict their results."))
}

/// The reason why a request with this version has changed nothing.
fn refusal(name: &str, state: &EventState, version: &str) -> String {
    let standing = standing(name, state);
    match later_events(name, &state.later_events) {
        _ if !state.can_be_redelivered() => format!("Nothing was changed. {standing}"),
        Some(warning) if state.is_unchanged_since(version) => {
            format!(
                "Nothing was changed, because there is a new warning: {warning} Open the form again to redeliver it anyway."
            )
        }
        _ => format!(
            "Nothing was changed, because the event has changed since you saw it. {standing} Open the form again to redeliver it anyway."
        ),
    }
}
