//! The retry and the discard of a subscription's waiting events.
//!
//! One statement changes an event only if it still waits with the number and the record that the user saw. If it changes
//! nothing, the request is refused with what has become of the event.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use pillion_cdc::subscription;
use pillion_cdc::subscription::{
    Affected, EventTypes, Fate, QueuedEvent, RecordPosition, Selection, SubscriptionConfig, TypeState, Workers,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::subscriptions::find;
use super::{Api, Command};

/// The retried events whose types decide the message.
const EXAMINED_EVENTS_MAX: u32 = 100;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Change {
    name: String,
    seq: Option<i64>,
    /// The event's record. Without it, `seq` may name another event after a restore of the tables.
    record: Option<RecordPosition>,
}

impl Change {
    fn selection(&self) -> Selection {
        match (self.seq, &self.record) {
            (Some(seq), Some(record)) => Selection::Record(seq, record.clone()),
            (Some(seq), None) => Selection::Events(vec![seq]),
            (None, _) => Selection::Failing,
        }
    }
}

/// Handles `POST /api/subscription/retry`. Without `seq`, it retries all failing events.
pub(super) async fn retry(State(api): State<Api>, Command(change): Command<Change>) -> Result<Json<Value>, ApiError> {
    let found = find(&api, &change.name)?;
    let selection = authorize(&api, &found.config, change.selection()).await?;
    let retried = subscription::retry(&found.config, &selection, EXAMINED_EVENTS_MAX).await;
    let retried = retried.map_err(|error| ApiError::upstream(&error))?;
    if retried.count == 0 {
        return Err(match change.seq {
            Some(seq) => conflict(refusal(fate(&found.config, seq, &change).await?)),
            None if retried.holder.is_some() => {
                conflict("nothing was retried, because workers are handling the failing events")
            }
            None => conflict("nothing was retried, because no event is failing any more"),
        });
    }
    // The retry has happened, so a failed reading must not turn it into an error.
    let types = subscription::event_types(&found.config).await.unwrap_or_default();
    Ok(Json(json!({ "count": retried.count, "message": retry_result(&retried, &types) })))
}

/// Handles `POST /api/subscription/discard`.
pub(super) async fn discard(State(api): State<Api>, Command(change): Command<Change>) -> Result<Json<Value>, ApiError> {
    let seq = change.seq.ok_or_else(|| ApiError::bad("name the event to discard with seq"))?;
    let config = find(&api, &change.name)?.config;
    let selection = authorize(&api, &config, change.selection()).await?;
    // The discard would wait for a running handler.
    let before = fate(&config, seq, &change).await?;
    if before != Fate::Waiting {
        return Err(conflict(refusal(before)));
    }
    let discarded = subscription::discard(&config, &selection, 1).await;
    if let Ok(Some(QueuedEvent { topic, partition, offset, .. })) = discarded.as_ref().map(|it| it.events.first()) {
        tracing::warn!(subscription = change.name, topic, partition, offset, "discarded an event from the console");
        return Ok(Json(json!({ "count": 1 })));
    }
    Err(match (discarded, fate(&config, seq, &change).await) {
        (Ok(_), Ok(fate)) | (Err(_), Ok(fate @ Fate::Taken)) => conflict(refusal(fate)),
        (Err(error), _) => ApiError::upstream(&error),
        (Ok(_), Err(error)) => error,
    })
}

async fn fate(config: &SubscriptionConfig, seq: i64, change: &Change) -> Result<Fate, ApiError> {
    subscription::fate(config, seq, change.record.as_ref()).await.map_err(|error| ApiError::upstream(&error))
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

fn conflict(reason: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, reason)
}

/// The reason why an event with this fate was not changed.
fn refusal(fate: Fate) -> String {
    let cause = match fate {
        Fate::Waiting => "the event was in use, or waits for the earlier events of a new handler. Try again later",
        Fate::Taken => "a worker is handling this event, or the previous one with its key. Wait for the result",
        Fate::Discarded => "the event has been discarded in the meantime",
        Fate::Renumbered => {
            "a redelivery or a restore has given the event a new place in the queue. Find it among the pending events"
        }
        Fate::Skipped => {
            "the service no longer stores events of this type, and has removed this one without handling it"
        }
        Fate::Handled => "the event has been handled in the meantime",
        Fate::Gone => "the event is not waiting under this number. The timeline of its key shows what has become of it",
    };
    format!("nothing was changed, because {cause}")
}

/// Says what a retry has done, and what its events still wait for.
fn retry_result(retried: &Affected, types: &EventTypes) -> String {
    let done = match retried.count {
        1 => "1 event is due now".to_owned(),
        count => format!("{count} events are due now"),
    };
    let lacks_handler = |event: &QueuedEvent| {
        let name = event.event_type.as_deref().filter(|name| !name.is_empty()).unwrap_or(&event.topic);
        types.all.iter().any(|known| known.name == name && known.state == TypeState::HandlerMissing)
    };
    let outlook = match types.workers {
        Workers::Stopped | Workers::NeverStarted => ", but no worker is running, so the retry waits until one starts",
        _ if retried.events.iter().any(lacks_handler) => {
            ", but a retry waits for a handler that no running worker has. The list of event types names it"
        }
        _ if retried.events.iter().any(|event| event.postponement().is_some()) => {
            ", but a retry waits until the pause of its type ends. The list of event types shows the time left"
        }
        Workers::Running => {
            ", and the workers have been notified. If a retry fails, the event is listed as failing again"
        }
        Workers::Unknown => ". Pillion cannot tell whether a worker is running",
    };
    let skipped = if retried.holder.is_some() { " Events that a worker is handling were left alone." } else { "" };
    format!("{done}{outlook}.{skipped}")
}

#[cfg(test)]
mod tests {
    use pillion_cdc::subscription::EventType;

    use super::*;

    fn result(workers: Workers, state: TypeState, postponed_for_ms: Option<i64>) -> String {
        let event = json!({
            "seq": 1, "type": "Paid", "topic": "t", "partition": 0, "offset": 0, "attempts": 1, "ageMs": 0, "sentAgeMs": 0,
            "retryInMs": 0, "postponedForMs": postponed_for_ms,
        });
        let retried = serde_json::from_value(json!({ "count": 1, "events": [event] })).unwrap();
        let all = vec![EventType { name: "Paid".to_owned(), state, ..EventType::default() }];
        retry_result(&retried, &EventTypes { all, are_named: true, workers })
    }

    #[test]
    fn a_retry_reports_what_its_event_still_waits_for() {
        assert!(result(Workers::Stopped, TypeState::NoWorker, None).contains("no worker is running"));
        assert!(result(Workers::Running, TypeState::HandlerMissing, None).contains("waits for a handler"));
        assert!(result(Workers::Running, TypeState::Handled, Some(5000)).contains("pause"));
        assert!(!result(Workers::Running, TypeState::Handled, Some(-5000)).contains("waits"));
    }
}
