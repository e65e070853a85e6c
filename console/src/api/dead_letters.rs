//! A dead letter's row, written to its outbox again. The guard lets the request through only where `ui.allow.writes`
//! says so.

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::{Extension, Json};
use pillion_cdc::outbox::{self, DeadLetter};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::{Api, connectors, messages};
use crate::memory::Reservation;

/// Which dead letter, of which connector.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Asked {
    connector: String,
    partition: i32,
    offset: i64,
}

/// Answers a POST of `/api/dead-letters/replay`: whether a row was replaced.
pub(super) async fn replay(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    asked: Result<Json<Asked>, JsonRejection>,
) -> Result<Json<Value>, ApiError> {
    let Json(asked) = asked.map_err(|rejection| api.rejected(&rejection))?;
    let connector = connectors::find(&api, &asked.connector)?;
    if connector.config.capture.is_enabled() {
        return Err(ApiError::bad(
            "a captured table's dead letter cannot be replayed, because that would write to the table; publish the row \
             again with pillion cdc snapshot",
        ));
    }
    let position = (asked.partition, asked.offset);
    let (_, record) = messages::read(&api, &memory, &connector.config.dead_letter_topic, position, usize::MAX).await?;
    let value = record.into_whole_value().ok_or_else(|| ApiError::too_large("the dead letter"))?;
    let letter = DeadLetter::read(&value).map_err(|error| ApiError::bad(error.to_string()))?;
    let replaced = outbox::write_back(&connector.config, &letter).await.map_err(|error| ApiError::upstream(&error))?;
    Ok(Json(json!({ "replaced": replaced, "table": letter.table })))
}
