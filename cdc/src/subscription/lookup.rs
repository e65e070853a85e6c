//! Finds a timeline's events in a subscription's tables.

use serde::{Deserialize, Serialize};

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
    /// The topic, the partition and the offset from which every passed record is known to have been delivered.
    pub delivered_from: Vec<(String, i32, i64)>,
    /// The topic, partition and offset of the sought events that were skipped, with the cause and the reason of a discard.
    pub skipped: Vec<(String, i32, i64, SkipReason, Option<String>)>,
    /// Whether `skipped` is complete. It is not if the ids are in another header than `id`.
    pub shows_skipped: bool,
}

/// The reason why a delivered event was not handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SkipReason {
    /// Its type has no handler yet, and the first one will get it.
    SetAside,
    /// Its type has no handler, and only a redelivery brings it back.
    Ignored,
    /// A handler or an operator has discarded it.
    Discarded,
}

/// A record whose state is wanted.
#[derive(Debug, Clone, Serialize)]
pub struct Sought {
    /// The record's topic.
    pub topic: String,
    /// The record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The whole value of its header `id`.
    pub id: Option<String>,
    /// The whole value of its header `type` or `eventType`.
    #[serde(rename = "type")]
    pub event_type: Option<String>,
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
    /// Whether its last attempt has failed.
    pub is_failing: bool,
    /// The rest of the delay that a handler has asked for, for this event or for its type.
    pub postponed_for_ms: Option<u64>,
    /// The `seq` of the first event with its key, if that is failing.
    pub blocked_by: Option<i64>,
    /// The `seq` of the first event with its key, if that is postponed.
    pub postponed_by: Option<i64>,
    /// Whether it matches the term, and not only a position.
    pub is_match: bool,
    /// Whether an open transaction has taken it.
    pub is_taken: bool,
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

/// Reads the events that match `term` or are among the `sought` records.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn received(config: &SubscriptionConfig, term: Term<'_>, sought: &[Sought]) -> Result<Received> {
    let database = Database::open(config).await?;
    let [table, offsets, checkpoints] = ["", "_offsets", "_checkpoints"].map(|suffix| database.name(suffix));
    let (fields, is_match) = term.sql(["key", "id", "type", "payload"], &["tracingspancontext"]);
    let is_known = r#"(topic, partition, record_offset) IN (SELECT topic, partition, "offset" FROM known)"#;
    let [is_failing, resume_time] = ["{is_failing}", "{resume_time}"].map(|it| database.sql(it));
    // A take also locks the key's next event.
    let events = format!(
        "SELECT topic AS source, {fields}, {}, seq, partition, record_offset AS offset, attempts, {is_match} IS TRUE AS is_match,
            (e.xmax IN (SELECT transactionid FROM pg_locks WHERE granted) AND coalesce(first_seq = seq, true)) IS TRUE AS is_taken,
            {is_failing} AS is_failing, nullif(greatest(extract(epoch FROM {resume_time} - now()) * 1000, 0)::bigint, 0) AS postponed_for_ms,
            CASE WHEN is_first_failing THEN first_seq END AS blocked_by, CASE WHEN is_first_postponed THEN first_seq END AS postponed_by
         FROM (SELECT *, xmax FROM {table} e WHERE {is_known} OR {is_match} ORDER BY {is_known} DESC, seq LIMIT {}) e
         CROSS JOIN LATERAL (SELECT e.lane) own (own_lane)
         LEFT JOIN LATERAL (SELECT seq, {is_failing}, {resume_time} > now() FROM {table} e WHERE lane = own_lane ORDER BY +seq LIMIT 1)
            head (first_seq, is_first_failing, is_first_postponed) ON true",
        time_and_error("record_time"),
        sought.len() + term.limit
    );
    let skipped = database.sql(
        r#"ARRAY(SELECT json_build_array(topic, partition, "offset",
                CASE WHEN is_discarded THEN 'discarded' WHEN {is_set_aside} THEN 'set-aside' ELSE 'ignored' END,
                left(discard ->> 'reason', 500))
            FROM known JOIN {table_skipped} ON fingerprint = {table_fingerprint}(topic, partition, "offset", id, type)
            LEFT JOIN {table_types} USING (name))"#,
    );
    let shows_skipped = matches!(config.id_header.as_deref(), None | Some("id"));
    let is_of_known = "(topic, partition) IN (SELECT topic, partition FROM known)";
    let query = format!(
        r#"{LOOKUP} WITH known AS (
            SELECT * FROM json_to_recordset({}) k (topic text, partition int, "offset" int8, id text, type text))
        SELECT json_build_object(
            'offsets', ARRAY(SELECT json_build_array(topic, topic_id, partition, next_offset) FROM {offsets} WHERE {is_of_known}),
            'delivered_from', ARRAY(SELECT json_build_array(topic, partition, min(next_offset)) FROM {checkpoints}
                WHERE {is_of_known} GROUP BY topic, partition),
            'events', ARRAY(SELECT to_json(r) FROM ({events}) r), 'skipped', {skipped}, 'shows_skipped', {shows_skipped})"#,
        literal(&serde_json::json!(sought).to_string())
    );
    database.value(&query).await
}
