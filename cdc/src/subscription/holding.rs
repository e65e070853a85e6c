//! Holds the waiting events that the topics lack after a restore to an earlier time.
//!
//! An offset alone does not decide that, because an earlier restore may have moved an event or reused its offset. So the
//! events that the backup may lack are looked for in the restored topics.

use std::collections::{BTreeMap, BTreeSet};

use pillion_client::{Client, Offset};

use super::batch::{Batch, EVENT_HASH, record_bytes};
use super::database::Database;
use super::error::Result;
use super::findings::recount;
use super::position::Log;
use super::schema::{self, EVENT_COLUMNS, UNDONE_TABLE};
use super::staging::CONTENT;
use crate::postgres::ControlError;
use crate::postgres::quoting::literal;
use crate::readback::{Extent, TopicReader};
use crate::undone::{Restore, UndoneError};

/// The allowance for the difference between the clocks of the broker and the database.
const CLOCK_MARGIN_MS: i64 = 300_000;

/// Moves those events out of the workers' reach. The ones that a connector publishes again are then delivered again, in their
/// order. Waiting for a running handler is bounded by the statement's lock timeout. `time_ms` is the time of the restore.
pub(super) async fn hold(
    database: &Database<'_>,
    client: &Client,
    restore: &Restore,
    time_ms: i64,
    logs: &[Log],
) -> Result<()> {
    let [table, aside, ids, undone] = ["", "_aside", "_ids", UNDONE_TABLE].map(|suffix| database.name(suffix));
    let may_be_lacking = may_be_lacking(restore, time_ms);
    let present = find_in_topics(database, client, restore, &may_be_lacking, logs).await?;
    let present = Vec::from_iter(present.iter().map(i64::to_string)).join(",");
    let is_lacking = format!("{may_be_lacking} AND seq <> ALL ('{{{present}}}'::bigint[])");
    let id_header = database.config.id_header.is_some();
    let statements = format!(
        "SELECT {lock};
         WITH from_table AS (DELETE FROM {table} e WHERE {is_lacking} RETURNING seq, received_at, {EVENT_COLUMNS}),
         from_aside AS (DELETE FROM {aside} e WHERE {is_lacking} RETURNING seq, received_at, {EVENT_COLUMNS}),
         held AS MATERIALIZED (
            SELECT CASE WHEN {id_header} AND id IS NOT NULL THEN {EVENT_HASH} ELSE gen_random_uuid() END AS hash, to_jsonb(e) AS event
            FROM (TABLE from_table UNION ALL TABLE from_aside) e),
         forgotten AS (DELETE FROM {ids} WHERE hash IN (SELECT hash FROM held)),
         stored AS (INSERT INTO {undone} (hash, state, event) SELECT DISTINCT ON (hash) hash, 'held', event FROM held
            ON CONFLICT (hash) DO UPDATE SET state = 'held', event = excluded.event, stored_at = now())
         SELECT count(*) FROM held",
        lock = schema::lock(&database.config.table),
    );
    let held: u64 = database.bulk_value(&statements).await?;
    if held > 0 {
        database.value::<u64>(&recount(database)).await?;
        tracing::warn!(events = held, "waiting events are held, because the restored topics lack them");
    }
    Ok(())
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

/// The `seq` of each waiting row that meets `condition`, and whose event is in the restored part of its topic.
async fn find_in_topics(
    database: &Database<'_>,
    client: &Client,
    restore: &Restore,
    condition: &str,
    logs: &[Log],
) -> Result<BTreeSet<i64>> {
    let (config, [table, aside]) = (database.config, ["", "_aside"].map(|suffix| database.name(suffix)));
    let rows = format!(
        "(SELECT seq, {EVENT_COLUMNS} FROM {table} WHERE {condition} UNION ALL SELECT seq, {EVENT_COLUMNS} FROM {aside} WHERE {condition})"
    );
    let oldest = format!(
        "SELECT coalesce(json_object_agg(topic, time_ms), '{{}}') FROM (
            SELECT topic, floor(1000 * extract(epoch FROM min(coalesce(record_time, 'epoch'))))::int8 AS time_ms
            FROM {rows} e GROUP BY topic) oldest"
    );
    let oldest: BTreeMap<String, i64> = database.bulk_value(&oldest).await?;
    let parameters = Vec::from_iter((1..=13).map(|number| format!("${number}"))).join(", ");
    let matching = format!(
        "WITH restored AS MATERIALIZED (
            SELECT coalesce(id, '') AS id, topic, {CONTENT} AS content FROM unnest({parameters}) e (hash, {EVENT_COLUMNS}))
         SELECT ARRAY(SELECT e.seq FROM {rows} e
            JOIN restored c ON c.topic = e.topic AND c.id = coalesce(e.id, '') AND c.content = {CONTENT})"
    );

    let mut present = BTreeSet::new();
    for (topic, oldest_ms) in oldest.iter().filter(|(topic, _)| logs.iter().any(|log| log.topic == **topic)) {
        let starts = client.admin().list_offsets(topic, Offset::Timestamp(*oldest_ms)).await?;
        let ranges = starts.iter().filter_map(|it| Some((it.partition, it.offset?..restore.end(topic, it.partition))));
        let extent = Extent(ranges.filter(|(_, offsets)| !offsets.is_empty()).collect());
        let mut reader = TopicReader::new(client, topic, &extent).within(config.record_bytes_max);
        while let Some(polled) = reader.next().await.map_err(UndoneError::from)? {
            let mut batch = Batch::default();
            for record in polled.iter().filter(|record| record_bytes(record) <= config.record_bytes_max) {
                batch.push(record, config, None);
            }
            let found = database.call(&matching, &batch.columns()).await?;
            present.extend(found.try_get::<_, Vec<i64>>(0).map_err(ControlError::from)?);
        }
    }
    Ok(present)
}
