//! Lists the events that a handler or an operator has discarded, until they are redelivered or forgotten.

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;

/// The discarded events that a subscription remembers.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Discards {
    /// The number of events.
    pub discarded: u64,
    /// The latest ones, beginning with the newest.
    pub discarded_events: Vec<DiscardedEvent>,
}

/// A discarded event. Its texts are users' data, and are shortened.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DiscardedEvent {
    /// The event's id.
    pub id: Option<String>,
    /// The event's type, or its topic if it has none.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The record's key.
    pub key: Option<String>,
    /// The record's topic.
    pub topic: String,
    /// The reason that the handler has given.
    pub reason: Option<String>,
    /// The Unix time of the discard, in milliseconds.
    pub discarded_at_ms: i64,
}

/// Counts the discarded events, and lists at most `limit` of them.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn discards(config: &SubscriptionConfig, limit: u32) -> Result<Discards> {
    let database = Database::open(config).await?;
    let rows = database.sql("{table_skipped} WHERE discard IS NOT NULL");
    let query = format!(
        "SELECT json_build_object('discarded', (SELECT count(*) FROM {rows}), 'discardedEvents', ARRAY(
            SELECT discard || jsonb_build_object('discardedAtMs', (extract(epoch FROM stored_at) * 1000)::bigint)
            FROM {rows} ORDER BY stored_at DESC LIMIT {limit}))"
    );
    database.value(&query).await
}
