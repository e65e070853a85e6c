//! Holds the waiting events that the topics lack after a restore to an earlier time.
//!
//! An offset alone does not decide that, because an earlier restore may have moved an event or reused its offset. So the
//! events that the backup may lack are looked for in the restored topics.

use std::collections::{BTreeSet, HashMap};

use pillion_client::{Client, Offset};
use serde::Deserialize;
use uuid::Uuid;

use super::batch::{EVENT_HASH, Identity};
use super::database::Database;
use super::error::Result;
use super::position::Log;
use super::schema::{EVENT_COLUMNS, UNDONE_TABLE};
use crate::postgres::quoting::literal;
use crate::readback::{Extent, TopicReader};
use crate::undone::{Restore, UndoneError};

/// The allowance for the difference between the clocks of the broker and the database.
const CLOCK_MARGIN_MS: i64 = 300_000;
/// The maximum number of waiting rows to compare in one scan of their topics.
const PAGE_ROWS: u32 = 20_000;

/// A waiting row, and the place of its record when it was delivered.
#[derive(Deserialize)]
struct WaitingRow {
    seq: i64,
    topic: String,
    partition: i32,
    offset: i64,
    /// The record's timestamp, or -1 if it has none.
    time_ms: i64,
    /// The hash of an event that has an id.
    hash: Option<String>,
}

impl WaitingRow {
    fn hash(&self) -> Option<Uuid> {
        self.hash.as_ref()?.parse().ok()
    }
}

/// Moves those events out of the workers' reach. The ones that a connector publishes again are then delivered again, in their
/// order. Waiting for a running handler is bounded by the statement's lock timeout. `time_ms` is the time of the restore.
pub(super) async fn hold(
    database: &Database<'_>,
    client: &Client,
    restore: &Restore,
    time_ms: i64,
    logs: &[Log],
) -> Result<()> {
    let may_be_lacking = may_be_lacking(restore, time_ms);
    let (mut held, mut last_seq) = (0, i64::MIN + 1);
    loop {
        let page = read_page(database, &may_be_lacking, last_seq).await?;
        let Some(seq) = page.iter().map(|row| row.seq).max() else { break };
        last_seq = seq;

        let mut lacking = BTreeSet::from_iter(page.iter().map(|row| row.seq));
        for topic in BTreeSet::from_iter(logs.iter().map(|log| &log.topic)) {
            let rows = Vec::from_iter(page.iter().filter(|row| row.topic == *topic));
            for present in find_in_topic(database, client, restore, &rows).await? {
                lacking.remove(&present);
            }
        }
        held += hold_rows(database, &Vec::from_iter(lacking)).await?;
    }
    if held > 0 {
        tracing::warn!(events = held, "waiting events are held, because the restored topics lack them");
    }
    Ok(())
}

/// Moves these rows to the table of undone events, and returns the number of those that were still waiting.
async fn hold_rows(database: &Database<'_>, seqs: &[i64]) -> Result<u64> {
    let [table, ids, undone] = ["", "_ids", UNDONE_TABLE].map(|suffix| database.name(suffix));
    let id_header = database.config.id_header.is_some();
    let statements = format!(
        "SELECT pg_notify({channel}, '');
         WITH removed AS (DELETE FROM {table} WHERE seq = ANY (ARRAY{seqs:?}::bigint[]) RETURNING seq, received_at, {EVENT_COLUMNS}),
         held AS MATERIALIZED (
            SELECT CASE WHEN {id_header} AND id IS NOT NULL THEN {EVENT_HASH} ELSE gen_random_uuid() END AS hash, to_jsonb(e) AS event
            FROM removed e),
         forgotten AS (DELETE FROM {ids} WHERE hash IN (SELECT hash FROM held)),
         stored AS (INSERT INTO {undone} (hash, state, event) SELECT DISTINCT ON (hash) hash, 'held', event FROM held
            ON CONFLICT (hash) DO UPDATE SET state = 'held', event = excluded.event, stored_at = now())
         SELECT count(*) FROM held",
        channel = literal(&database.config.table.name),
    );
    database.bulk_value(&statements).await
}

/// SQL: whether a waiting row was received before the restore, and lies beyond the backup by its offset or its time.
fn may_be_lacking(restore: &Restore, time_ms: i64) -> String {
    let ends = literal(&serde_json::json!(restore.ends).to_string());
    let follows_backup = restore
        .backup_ms
        .map_or("false".to_owned(), |backup_ms| format!("received_at > to_timestamp({backup_ms} / 1000.0)"));
    format!(
        "received_at < to_timestamp({} / 1000.0)
         AND ({follows_backup} OR record_offset >= coalesce(({ends}::jsonb -> topic ->> partition)::bigint, 0))",
        time_ms + CLOCK_MARGIN_MS
    )
}

/// The next waiting rows after `last_seq` that meet `condition`.
async fn read_page(database: &Database<'_>, condition: &str, last_seq: i64) -> Result<Vec<WaitingRow>> {
    let query = format!(
        "SELECT coalesce(json_agg(json_build_array(seq, topic, partition, record_offset,
            coalesce(floor(1000 * extract(epoch FROM record_time))::int8, -1), CASE WHEN id IS NOT NULL THEN {EVENT_HASH} END)), '[]')
         FROM (SELECT * FROM {} WHERE {condition} AND seq > {last_seq} ORDER BY seq LIMIT {PAGE_ROWS}) e",
        database.name("")
    );
    database.bulk_value(&query).await
}

/// The `seq` of each of these rows of one topic that has a record at its own place, or elsewhere with its hash.
async fn find_in_topic(
    database: &Database<'_>,
    client: &Client,
    restore: &Restore,
    rows: &[&WaitingRow],
) -> Result<Vec<i64>> {
    let Some(WaitingRow { topic, time_ms, .. }) = rows.iter().min_by_key(|row| row.time_ms) else {
        return Ok(Vec::new());
    };
    let place = |row: &WaitingRow| (row.partition, row.offset, row.time_ms);
    // Each entry becomes true when a record has that place or hash.
    let mut places = HashMap::<_, bool>::from_iter(rows.iter().map(|row| (place(row), false)));
    let mut hashes = HashMap::<Uuid, bool>::from_iter(rows.iter().filter_map(|row| Some((row.hash()?, false))));

    let starts = client.admin().list_offsets(topic, Offset::Timestamp((*time_ms).max(0))).await?;
    let ranges = starts.iter().filter_map(|it| Some((it.partition, it.offset?..restore.end(topic, it.partition))));
    let extent = Extent(ranges.filter(|(_, offsets)| !offsets.is_empty()).collect());
    let mut reader = TopicReader::new(client, topic, &extent).within(database.config.record_bytes_max);
    while let Some(records) = reader.next().await.map_err(UndoneError::from)? {
        for record in &records {
            places
                .entry((record.partition, record.offset, record.timestamp_ms))
                .and_modify(|is_found| *is_found = true);
            hashes.entry(Identity::of(record, database.config).hash).and_modify(|is_found| *is_found = true);
        }
    }

    let is_found = |row: &WaitingRow| places[&place(row)] || row.hash().is_some_and(|hash| hashes[&hash]);
    Ok(rows.iter().filter(|row| is_found(row)).map(|row| row.seq).collect())
}
