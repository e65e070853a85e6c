//! Removes a loss from the list of problems.

use std::time::Instant;

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use pillion_broker::{BrokerObserver, losses};
use pillion_cdc::subscription::dismiss_handled;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::{Api, Command};
use crate::memory::Reservation;
use crate::problems;
use crate::watched::WatchedSubscription;

#[derive(Debug, Deserialize)]
pub(super) struct Dismissal {
    id: String,
}

/// Handles `POST /api/dismiss`.
pub(super) async fn dismiss(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Command(Dismissal { id }): Command<Dismissal>,
) -> Result<Json<Value>, ApiError> {
    let watched = api.watched.clone();
    let listed = memory.run_blocking(move || problems::list(&watched, Instant::now())).await?;
    let loss = listed.into_iter().find(|it| it.loss_id.as_ref() == Some(&id) && problems::may_see(&api.watched, it));
    let loss = loss.ok_or_else(|| ApiError::missing("no loss has this id; `pillion status` shows the current ones"))?;
    let has_handled_undone = |subscription: &WatchedSubscription| {
        let handled = subscription.status.snapshot().queue.and_then(|queue| queue.handled_undone);
        handled.is_some_and(|events| events.dismissal_id == id)
    };
    let mut connectors = api.watched.connectors().into_iter();
    if let Some(connector) = connectors.find(|it| it.status.accepted_gap().is_some_and(|gap| gap.id == id)) {
        if !connector.status.dismiss_gap(&id).await {
            let reason = "the connector stores a dismissal with its progress; try again when it publishes";
            return Err(ApiError::new(StatusCode::CONFLICT, reason));
        }
    } else if let Some(subscription) = api.watched.subscriptions().into_iter().find(has_handled_undone) {
        if !dismiss_handled(&subscription.config, &id).await.map_err(|error| ApiError::upstream(&error))? {
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                "further events have been listed since, so nothing was dismissed; `pillion status` shows their id",
            ));
        }
        subscription.status.clear_handled_undone();
    } else if let Some(directory) = api.watched.broker().as_ref().and_then(BrokerObserver::data_directory) {
        memory
            .run_blocking(move || losses::dismiss(&directory, &id))
            .await?
            .map_err(|error| ApiError::upstream(&error))?;
    }
    tracing::warn!(code = loss.code, detail = loss.detail, "a loss was dismissed");
    Ok(Json(json!(loss)))
}
