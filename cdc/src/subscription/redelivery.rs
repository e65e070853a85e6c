//! Gives chosen events to a subscription's workers again. It changes no position and forgets no id.
//!
//! Only records before the subscription's positions are read, because the later ones will be delivered anyway.

use std::collections::BTreeMap;

use pillion_client::{Client, ConsumedRecord, Offset};
use serde::{Deserialize, Serialize};

use super::batch::{Identity, type_name};
use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::expiry::{ExpiredTopic, expired_topics};
use super::offsets::list_topics;
use super::position::Log;
use super::schema::{self, EVENT_COLUMNS, SEQUENCE, TYPE_NAME};
use super::staging::{self, CONTENT, Staging, TABLE};
use super::{store, topics};
use crate::postgres::quoting::literal;

/// The most types that a plan counts separately.
const LISTED_TYPES_MAX: u32 = 1000;

/// The events to deliver again. An event must meet every condition that is set, with any value of a list.
#[derive(Debug, Clone, Default)]
pub struct Choice {
    /// The events' ids.
    pub ids: Vec<String>,
    /// The records' keys. Each also matches the JSON string with that text.
    pub keys: Vec<String>,
    /// The types, or the topics of events without a type.
    pub types: Vec<String>,
    /// The topics.
    pub topics: Vec<String>,
    /// The earliest timestamp.
    pub since_ms: Option<i64>,
    /// The timestamp before which the range ends.
    pub until_ms: Option<i64>,
    /// The partition and the offset of one record.
    pub record: Option<(i32, i64)>,
    /// Whether only ignored events are chosen, together with any that `is_discarded` chooses.
    pub is_ignored: bool,
    /// Whether only discarded events are chosen, together with any that `is_ignored` chooses.
    pub is_discarded: bool,
    /// The ends of an earlier plan, so that a confirmed redelivery includes no newer events.
    pub ends: Option<Ends>,
}

/// The offsets before which a plan has read each partition.
#[derive(Debug, Clone, Default)]
pub struct Ends(BTreeMap<(String, i32), i64>);

/// The events that a redelivery has found.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The counts for each type.
    pub types: Vec<TypeCounts>,
    /// The topics that may have lost chosen events.
    pub expired: Vec<ExpiredTopic>,
    /// The ids of the choice that no chosen event has.
    pub missing_ids: Vec<String>,
    /// The number of records in the range that are damaged or larger than `max.record.bytes`.
    pub unreadable: u64,
    /// The ends of the range.
    #[serde(skip)]
    pub ends: Ends,
}

/// The chosen events of one type.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TypeCounts {
    /// The type. The empty name counts the types that are not listed.
    pub name: String,
    /// The number of events that will be delivered again.
    pub events: u64,
    /// The number of those that a worker has taken before.
    pub handled_before: u64,
    /// The number of those that are not remembered, so that they may or may not have been handled.
    pub unknown: u64,
    /// The number of further events that are still waiting, and are not added again.
    pub waiting: u64,
    /// The number of further events that are not added, because the service ignores the type.
    pub without_handler: u64,
}

/// A redelivery in an open transaction. Dropping it changes nothing.
pub struct Redelivery<'a> {
    database: Database<'a>,
    /// The events that it has found.
    pub plan: Plan,
}

impl Choice {
    fn matches(&self, record: &ConsumedRecord, config: &SubscriptionConfig) -> bool {
        let is_among = |texts: &[String], value: Option<&[u8]>| {
            texts.is_empty() || texts.iter().any(|text| Some(text.as_bytes()) == value)
        };
        let key = record.key.as_deref();
        let json_key = || serde_json::from_slice::<String>(key?).ok();
        self.since_ms.is_none_or(|since_ms| record.timestamp_ms >= since_ms)
            && self.until_ms.is_none_or(|until_ms| record.timestamp_ms < until_ms)
            && is_among(&self.types, Some(type_name(record)))
            && (is_among(&self.keys, key) || json_key().is_some_and(|text| self.keys.contains(&text)))
            && is_among(&self.ids, Identity::id_of(record, config))
    }
}

impl<'a> Redelivery<'a> {
    /// Reads the chosen events, and counts them.
    ///
    /// # Errors
    /// If the database, its tables or the cluster cannot be used, or a chosen topic is not subscribed.
    pub async fn prepare(config: &'a SubscriptionConfig, choice: &Choice) -> Result<Self> {
        let database = Database::open(config, false).await?;
        database.require_types()?;
        let client = topics::connect(config).await?;
        let (logs, ends) = delivered_logs(&database, &client, choice).await?;

        let mut staging = Staging::begin(&database, &client, true).await?;
        for logs in logs.chunk_by(|one, other| one.topic == other.topic) {
            let firsts = match choice.since_ms {
                Some(since_ms) => {
                    client.admin().list_offsets(&logs[0].topic, Offset::Timestamp(since_ms.max(0))).await?
                }
                None => Vec::new(),
            };
            for log in logs {
                let end = ends.0.get(&(log.topic.clone(), log.partition)).copied().unwrap_or(0);
                let first = firsts.iter().find(|first| first.partition == log.partition);
                let offsets = match choice.record {
                    Some((_, offset)) => offset.max(log.start)..end.min(offset.saturating_add(1)),
                    None => first.map_or(log.start, |first| first.offset.unwrap_or(end))..end,
                };
                staging.copy(log, offsets, &|record| choice.matches(record, config)).await?;
            }
        }
        let unreadable = staging.finish().await?;

        let (types, missing_ids): (_, Vec<_>) = database.bulk_value(&classification(&database, choice)).await?;
        let has_all_ids = !choice.ids.is_empty() && missing_ids.is_empty();
        let expired = match has_all_ids || choice.record.is_some() {
            true => Vec::new(),
            // Records may have expired during the search.
            false => {
                expired_topics(&client.admin(), &delivered_logs(&database, &client, choice).await?.0, choice.since_ms)
                    .await?
            }
        };
        Ok(Self { database, plan: Plan { types, expired, missing_ids, unreadable, ends } })
    }

    /// Adds the events, and returns their number.
    ///
    /// # Errors
    /// If the database cannot be used. Nothing has changed then, unless the connection was lost during the commit.
    pub async fn execute(self) -> Result<u64> {
        let database = &self.database;
        let [table, aside, recount] = ["", "_aside", "_recount"].map(|suffix| database.name(suffix));
        let sequence = literal(&database.name(SEQUENCE));
        let statements = [
            format!("SELECT {}", schema::lock(&database.config.table)),
            // Another redelivery may have added some of the events since they were counted.
            mark_waiting(database),
            format!("DELETE FROM {TABLE} WHERE history IN ('waiting', 'without-handler')"),
            // Logical replication copies the rows without the sequence.
            format!(
                "SELECT setval({sequence}, last) FROM greatest((SELECT max(seq) FROM {table}), (SELECT max(seq) FROM {aside})) last
                 WHERE last > coalesce(pg_sequence_last_value({sequence}), 0)"
            ),
            insertion(database),
            staging::forget_skipped(database, &format!("USING {TABLE} c WHERE {}", staging::is_skipped(database))),
            format!("SELECT {recount}(ARRAY(SELECT name FROM {} WHERE set_aside > 0))", database.name("_types")),
            format!("SELECT pg_notify({}, '')", literal(&database.config.table.name)),
            format!("SELECT count(*) FROM {TABLE}"),
            "COMMIT".to_owned(),
        ];
        database.bulk_value(&statements.join(";\n")).await
    }
}

/// The chosen partitions, and the offsets up to which they have been delivered.
async fn delivered_logs(database: &Database<'_>, client: &Client, choice: &Choice) -> Result<(Vec<Log>, Ends)> {
    let admin = client.admin();
    let mut logs = list_topics(&admin, database).await?.logs(&admin).await?;
    if let Some(topic) = choice.topics.iter().find(|topic| logs.iter().all(|log| log.topic != **topic)) {
        return Err(SubscriptionError::Fatal(format!("topic {topic} is not subscribed, or does not exist")));
    }
    logs.retain(|log| choice.topics.is_empty() || choice.topics.contains(&log.topic));
    logs.retain(|log| choice.record.is_none_or(|(partition, _)| partition == log.partition));

    let positions = store::positions(database).await?;
    let mut ends = BTreeMap::new();
    for log in &logs {
        let place = (log.topic.clone(), log.partition);
        let Some(position) = positions.get(&place) else { continue };
        if position.is_of_other_topic(log) || position.diverged {
            return Err(SubscriptionError::Fatal(format!(
                "topic {} has been recreated or restored since it was delivered. `pillion subscription status {}` shows how to continue",
                log.topic, database.config.name
            )));
        }
        let confirmed_end = choice.ends.as_ref().map_or(i64::MAX, |ends| ends.0.get(&place).copied().unwrap_or(0));
        ends.insert(place, position.next_offset.min(log.end).min(confirmed_end));
    }
    Ok((logs, Ends(ends)))
}

/// A statement that marks the copied records whose events are waiting.
fn mark_waiting(database: &Database<'_>) -> String {
    let contents = staging::waiting_tables(database)
        .into_iter()
        .map(|table| format!("SELECT {CONTENT} FROM {table} e WHERE {}", staging::has_chosen_key()));
    let contents = Vec::from_iter(contents).join(" UNION ALL ");
    format!(
        "UPDATE {TABLE} SET history = 'waiting' WHERE history IS DISTINCT FROM 'waiting' AND content IN ({contents})"
    )
}

/// The statements that find each copied record's history, and return the counts and the missing ids.
fn classification(database: &Database<'_>, choice: &Choice) -> String {
    let [skipped, ids, types, workers, take_time] =
        ["_skipped", "_ids", "_types", "_workers", "_take_time"].map(|suffix| database.name(suffix));
    let Choice { is_ignored, is_discarded, .. } = choice;
    let is_skipped = staging::is_skipped(database);
    let chosen_ids = literal(&serde_json::json!(choice.ids).to_string());
    format!(
        "UPDATE {TABLE} c SET history = CASE WHEN s.is_discarded THEN 'discarded' ELSE 'ignored' END FROM {skipped} s WHERE {is_skipped};
         DELETE FROM {TABLE} WHERE ({is_ignored} OR {is_discarded})
            AND (history = 'ignored' AND {is_ignored} OR history = 'discarded' AND {is_discarded}) IS NOT TRUE;
         UPDATE {TABLE} e SET history = 'without-handler' WHERE {TYPE_NAME} IN (SELECT name FROM {types} WHERE ignored_by IS NOT NULL)
            AND (SELECT to_timestamp(last_value) FROM {take_time}) < (SELECT requested_at FROM {workers}) - interval '15 seconds';
         {};
         WITH events AS (
            SELECT left({TYPE_NAME}, 255) AS name,
                coalesce(history, CASE WHEN i.hash IS NULL THEN 'unknown' ELSE 'handled' END) AS history
            FROM {TABLE} e LEFT JOIN {ids} i USING (hash)),
         listed AS (SELECT name FROM events GROUP BY name ORDER BY count(*) DESC, name LIMIT {LISTED_TYPES_MAX})
         SELECT json_build_array(
            ARRAY(SELECT json_build_object('name', coalesce(listed.name, ''),
                    'events', count(*) FILTER (WHERE history NOT IN ('waiting', 'without-handler')),
                    'handledBefore', count(*) FILTER (WHERE history = 'handled'), 'unknown', count(*) FILTER (WHERE history = 'unknown'),
                    'waiting', count(*) FILTER (WHERE history = 'waiting'),
                    'withoutHandler', count(*) FILTER (WHERE history = 'without-handler'))
                FROM events LEFT JOIN listed USING (name) GROUP BY listed.name ORDER BY listed.name),
            ARRAY(SELECT json_array_elements_text({chosen_ids}) EXCEPT SELECT id FROM {TABLE}))",
        mark_waiting(database)
    )
}

/// A statement that adds the copied records in the order of their topics.
///
/// A waiting event that follows one of them in its key gets a new number too, unless a handler has it. All new numbers
/// are above those of the events that are being handled, so no key is handled twice at once. Timestamps may fall within
/// a partition, so the partitions are merged by the highest timestamp so far.
fn insertion(database: &Database<'_>) -> String {
    let [table, aside, types] = ["", "_aside", "_types"].map(|suffix| database.name(suffix));
    let sequence = literal(&database.name(SEQUENCE));
    let place = "lane, topic, partition, record_offset, record_time";
    format!(
        "WITH events AS (
            SELECT hash, NULL::bigint AS seq, {place} FROM {TABLE}
            UNION ALL SELECT NULL, seq, {place} FROM {table} WHERE lane IN (SELECT lane FROM {TABLE})
            UNION ALL SELECT NULL, seq, {place} FROM {aside} WHERE lane IN (SELECT lane FROM {TABLE})
         ), ranked AS (
            SELECT hash, seq, lane, row_number() OVER (ORDER BY merge_time NULLS FIRST, topic, partition, record_offset) AS rank
            FROM (SELECT *, max(record_time) OVER (PARTITION BY topic, partition ORDER BY record_offset) AS merge_time FROM events) e
         ), placed AS (
            SELECT hash, seq, min(rank) FILTER (WHERE seq IS NULL) OVER (PARTITION BY lane) AS first_added,
                CASE WHEN seq IS NULL THEN rank ELSE max(rank) FILTER (WHERE seq IS NOT NULL) OVER (PARTITION BY lane ORDER BY seq) END AS place
            FROM ranked
         ), numbered AS MATERIALIZED (
            SELECT hash, seq, nextval({sequence}) AS new_seq FROM (SELECT * FROM placed WHERE place >= first_added ORDER BY place, seq) p
         ), added AS (
            SELECT new_seq, t.name, e.* FROM numbered JOIN {TABLE} e USING (hash)
            LEFT JOIN {types} t ON t.name = {TYPE_NAME} AND t.set_aside > 0
         ), overtaken AS (
            DELETE FROM {table} WHERE seq IN (SELECT seq FROM {table} WHERE seq IN (SELECT seq FROM numbered) FOR UPDATE SKIP LOCKED)
            RETURNING *
         ), renumbered AS (
            UPDATE {aside} a SET seq = n.new_seq FROM numbered n WHERE a.seq = n.seq
         ), added_aside AS (
            INSERT INTO {aside} (name, seq, {EVENT_COLUMNS}) SELECT name, new_seq, {EVENT_COLUMNS} FROM added WHERE name IS NOT NULL
         )
         INSERT INTO {table} (seq, {EVENT_COLUMNS}, attempts, error) OVERRIDING SYSTEM VALUE
         SELECT new_seq, {EVENT_COLUMNS}, 0, NULL FROM added WHERE name IS NULL
         UNION ALL SELECT new_seq, {EVENT_COLUMNS}, attempts, error FROM overtaken JOIN numbered USING (seq)
         ORDER BY 1"
    )
}
