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
    let [table, fields, is_failing] = ["{table}", FIELDS, "{is_failing}"].map(|it| database.sql(it));
    let is_match = match key {
        "" => "true".to_owned(),
        _ => format!("key IN ({}, {})", literal(key), literal(&serde_json::json!(key).to_string())),
    };
    let query = format!(
        r#"{LOOKUP} SELECT to_json(ARRAY(SELECT to_json(r) FROM (
            SELECT {fields}, (SELECT CASE WHEN {is_failing} THEN e.seq END FROM {table} e
                WHERE e.lane = later.lane AND +e.seq < later.seq ORDER BY +e.seq LIMIT 1) AS "blockedBy"
            FROM {table} e, LATERAL (SELECT e.lane, e.seq) later WHERE {is_match} ORDER BY e.seq LIMIT {limit}) r ORDER BY seq))"#
    );
    database.value(&query).await
}
