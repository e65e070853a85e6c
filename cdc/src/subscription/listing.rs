//! Lists the events that wait in a subscription's table, for the console.

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use super::queue::{FIELDS, QueuedEvent};
use crate::postgres::profile::LOOKUP;
use crate::postgres::quoting::literal;

/// An event in the table, which may be failing.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PendingEvent {
    /// The event. Its `backlog` is not counted.
    #[serde(flatten)]
    pub event: QueuedEvent,
    /// The `seq` of an earlier event with its key that is failing.
    pub blocked_by: Option<i64>,
}

/// The `limit` oldest events. Unless `key` is empty, only the events with that key are listed, also if it is a JSON string.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn pending_events(config: &SubscriptionConfig, key: &str, limit: usize) -> Result<Vec<PendingEvent>> {
    let database = Database::open(config).await?;
    let table = database.name("");
    let is_match = match key {
        "" => "true".to_owned(),
        _ => format!("key IN ({}, {})", literal(key), literal(&serde_json::json!(key).to_string())),
    };
    let query = format!(
        r#"{LOOKUP} SELECT to_json(ARRAY(SELECT to_json(r) FROM (
            SELECT {FIELDS}, (SELECT CASE WHEN attempts > 0 THEN seq END FROM {table} head
                WHERE lane = e.lane AND +seq < e.seq ORDER BY +head.seq LIMIT 1) AS "blockedBy"
            FROM {table} e WHERE {is_match} ORDER BY e.seq LIMIT {limit}) r ORDER BY seq))"#
    );
    database.value(&query).await
}
