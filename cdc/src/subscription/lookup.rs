//! Finds a timeline's events in a subscription's tables.

use pillion_client::{Client, TopicListing};
use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use super::history::{self, History};
use crate::admin::lookup::{Row, Term, time_and_error};
use crate::postgres::PostgresUrl;
use crate::postgres::profile::LOOKUP;
use crate::postgres::quoting::literal;
use crate::undone::{self, Entry, Finding, UndoneError};

/// Offsets and waiting events from one snapshot, so an event that is before the offset and not waiting is finished.
#[derive(Debug, Deserialize)]
pub struct Received {
    /// The topic, its id, the partition and the next offset to deliver.
    pub offsets: Vec<(String, String, i32, i64)>,
    /// The events that wait for a handler.
    pub events: Vec<WaitingEvent>,
    /// The topic, the partition and the offset from which every passed record is known to have been delivered.
    pub delivered_from: Vec<(String, i32, i64)>,
    /// The facts about each sought record, in the order of those.
    pub records: Vec<RecordFacts>,
    /// Whether `records` are complete. They are not if the ids are in another header than `id`.
    pub shows_skipped: bool,
}

/// The traces that a record has left in the tables.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct RecordFacts {
    /// The cause, if its event is skipped.
    pub skipped: Option<SkipReason>,
    /// The reason of a discard.
    pub reason: Option<String>,
    /// Whether a delivery has skipped this record because another one had delivered the event. That also happens in a rebuilt topic.
    pub is_repeat: bool,
    /// Whether it is a repeat of an event that is still waiting.
    pub has_waiting_copy: bool,
    /// Whether its event was repeated after the traces of its outcome had expired.
    pub is_outcome_lost: bool,
    /// The past of its event.
    pub history: History,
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
    /// The record's timestamp.
    pub timestamp_ms: i64,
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
    let records = record_facts(&database);
    let shows_skipped = matches!(config.id_header.as_deref(), None | Some("id"));
    let is_of_known = "(topic, partition) IN (SELECT topic, partition FROM known)";
    let query = format!(
        r#"{LOOKUP} WITH known AS (
            SELECT * FROM ROWS FROM (json_to_recordset({}) AS (topic text, partition int, "offset" int8, timestamp_ms int8, id text, type text))
            WITH ORDINALITY),
        -- This scans the table, and runs only if a record is a repeat.
        with_waiting_id AS MATERIALIZED (
            SELECT ordinality FROM known k WHERE EXISTS (
                SELECT FROM {table} e WHERE e.topic = k.topic AND e.id = k.id AND coalesce(e.type, '') = coalesce(k.type, '')))
        SELECT json_build_object(
            'offsets', ARRAY(SELECT json_build_array(topic, topic_id, partition, next_offset) FROM {offsets} WHERE {is_of_known}),
            'delivered_from', ARRAY(SELECT json_build_array(topic, partition, min(next_offset)) FROM {checkpoints}
                WHERE {is_of_known} GROUP BY topic, partition),
            'events', ARRAY(SELECT to_json(r) FROM ({events}) r), 'records', {records}, 'shows_skipped', {shows_skipped})"#,
        literal(&serde_json::json!(sought).to_string())
    );
    database.value(&query).await
}

/// Returns for each sought record whether its sender has lost it, so that subscriptions skip it. Like a subscription, it
/// finds none if the ACLs hide the findings.
///
/// # Errors
/// If the findings cannot be read.
pub async fn are_undone(client: &Client, topics: &[TopicListing], sought: &[Sought]) -> Result<Vec<bool>, UndoneError> {
    let mut undone = vec![false; sought.len()];
    let visit = |entry: Entry| {
        let Finding::Records(records) = entry.finding else { return };
        if topics.iter().any(|topic| topic.name == records.topic && topic.topic_id.to_string() == records.topic_id) {
            for (is_undone, record) in undone.iter_mut().zip(sought) {
                *is_undone |= record.topic == records.topic
                    && records.has_position(record.partition, record.offset, record.timestamp_ms);
            }
        }
    };
    match undone::read(client, visit).await {
        Ok(_) | Err(UndoneError::Forbidden) => Ok(undone),
        Err(error) => Err(error),
    }
}

/// An expression for the [`RecordFacts`] of the `known` records.
///
/// Only the history shows a record's variant, which tells events with one id apart. It comes from the record's own row, or
/// else from that of a repeat, whose original the record may be. A discard that has a history belongs only to its variant.
fn record_facts(database: &Database<'_>) -> String {
    let history = history::json(database, "f.fingerprint", "traced.variant", "skip.cause = 'discarded'");
    let joins = database.sql(
        r#"CROSS JOIN LATERAL (SELECT {table_fingerprint}(k.topic, k.partition, k."offset", k.id, k.type) OFFSET 0) f (fingerprint)
        LEFT JOIN LATERAL (
            SELECT h.variant, h.is_repeat AND h.redeliveries = 0 AS is_repeat FROM {table_history} h
            WHERE h.fingerprint = f.fingerprint AND h.partition = k.partition AND h.record_offset = k."offset"
                AND coalesce((extract(epoch FROM h.record_time) * 1000)::int8 = k.timestamp_ms, true)
            ORDER BY h.stored_at DESC LIMIT 1) own ON true
        CROSS JOIN LATERAL (
            SELECT own.is_repeat, coalesce(own.variant, (
                SELECT h.variant FROM {table_history} h WHERE h.fingerprint = f.fingerprint AND h.is_repeat AND k.id IS NOT NULL
                ORDER BY h.partition DESC, h.record_offset DESC LIMIT 1)) AS variant OFFSET 0) traced
        LEFT JOIN LATERAL (
            SELECT CASE WHEN s.is_discarded THEN 'discarded' WHEN {is_set_aside} THEN 'set-aside' ELSE 'ignored' END AS cause,
                left(s.discard ->> 'reason', 501) AS reason
            FROM {table_skipped} s LEFT JOIN {table_types} USING (name)
            WHERE s.fingerprint = f.fingerprint AND (s.variant = traced.variant OR NOT s.is_discarded OR NOT EXISTS (
                SELECT FROM {table_history} h WHERE h.fingerprint = s.fingerprint AND h.variant = s.variant AND h.was_discarded))
            ORDER BY (s.variant = traced.variant) IS TRUE DESC LIMIT 1) skip ON true"#,
    );
    format!(
        "ARRAY(SELECT json_build_object('skipped', skip.cause, 'reason', skip.reason, 'is_repeat', traced.is_repeat IS TRUE, 'history', {history},
            'has_waiting_copy', CASE WHEN traced.is_repeat THEN k.ordinality IN (TABLE with_waiting_id) ELSE false END,
            'is_outcome_lost', EXISTS (SELECT FROM {} h WHERE h.fingerprint = f.fingerprint AND h.is_outcome_lost OFFSET 0))
         FROM known k {joins} ORDER BY k.ordinality)",
        database.name("_history")
    )
}
