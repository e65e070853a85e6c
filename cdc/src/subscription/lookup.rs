//! Finds a timeline's events in a subscription's tables.

use serde::Deserialize;

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use crate::admin::lookup::{Row, Term, time_and_error};
use crate::postgres::PostgresUrl;
use crate::postgres::profile::LOOKUP;
use crate::postgres::quoting::literal;

/// Offsets and waiting events from one snapshot, so an event that is before the offset and not waiting is finished.
#[derive(Debug, Deserialize)]
pub struct Received {
    /// The topic, its id, the partition and the next offset to deliver.
    pub offsets: Vec<(String, String, i32, i64)>,
    /// The events that wait for a handler.
    pub events: Vec<WaitingEvent>,
}

/// An event that waits for a handler.
#[derive(Debug, Deserialize)]
pub struct WaitingEvent {
    /// Its content.
    #[serde(flatten)]
    pub row: Row,
    /// The primary key.
    pub seq: i64,
    /// The record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The number of recorded failures.
    pub attempts: i32,
    /// The `seq` of the first event with its key, if that is failing.
    pub blocked_by: Option<i64>,
    /// Whether it matches the term, and not only a position.
    pub is_match: bool,
}

impl SubscriptionConfig {
    /// The subscription that owns the default table in a database, if that can be read within a few seconds.
    pub async fn of_default_table(postgres: &PostgresUrl) -> Option<Self> {
        let unnamed = Self::new("", postgres.clone());
        let owner = async {
            let database = Database::connect(&unnamed).await?;
            database.value::<String>(&format!("{LOOKUP} SELECT to_json(name) FROM {}", database.name("_owner"))).await
        };
        let name = tokio::time::timeout(std::time::Duration::from_secs(5), owner).await.ok()?.ok()?;
        Some(Self { name, ..unnamed })
    }
}

/// Reads the events that match `term` or have one of the `positions` (topic, partition and offset).
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn received(
    config: &SubscriptionConfig,
    term: Term<'_>,
    positions: &[(String, i32, i64)],
) -> Result<Received> {
    let database = Database::open(config, false).await?;
    let (table, offsets) = (database.name(""), database.name("_offsets"));
    let (fields, is_match) = term.sql(["key", "id", "type", "payload"], &["tracingspancontext"]);
    let is_known = "(topic, partition, record_offset) IN (TABLE known)";
    let query = format!(
        "{LOOKUP} WITH known (t, p, o) AS (SELECT j->>0, (j->>1)::int, (j->>2)::int8 FROM json_array_elements({}) j)
        SELECT json_build_object(
            'offsets', ARRAY(SELECT json_build_array(topic, topic_id, partition, next_offset) FROM {offsets}
                WHERE (topic, partition) IN (SELECT t, p FROM known)),
            'events', ARRAY(SELECT to_json(r) FROM (
                SELECT topic AS source, {fields}, {}, seq, partition, record_offset AS offset, attempts,
                    {is_match} IS TRUE AS is_match,
                    (SELECT CASE WHEN attempts > 0 THEN seq END FROM {table} head WHERE lane = e.lane
                     ORDER BY head.seq LIMIT 1) AS blocked_by
                FROM {table} e WHERE {is_known} OR {is_match} ORDER BY {is_known} DESC, seq LIMIT {}) r))",
        literal(&serde_json::json!(positions).to_string()),
        time_and_error("record_time"),
        positions.len() + term.limit
    );
    database.value(&query).await
}
