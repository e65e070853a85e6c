//! Removes the events that their sender has lost from a subscription's tables, and lists those that were handled.
//!
//! An event that is removed before it took effect is also forgotten, so that it is delivered if it is sent again.

use pillion_client::Client;
use pillion_trace_context::clock::now_ms;

use super::batch::{Batch, record_bytes};
use super::database::{Database, placeholders};
use super::error::{Result, SubscriptionError};
use super::position::Log;
use super::staging::{self, CONTENT};
use crate::postgres::ControlError;
use crate::readback::{Extent, TopicReader};
use crate::undone::{Records, UndoneError};

/// The treatment of a row that a handler has locked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Locked {
    Skip,
    /// A take also locks its key's next event, which is free only briefly after the handler's commit.
    Await,
}

/// Removes the events of `records`, which were listed at `listed_ms`.
pub(super) async fn remove(
    database: &Database<'_>,
    client: &Client,
    records: &Records,
    listed_ms: i64,
    log: &Log,
) -> Result<()> {
    // The first pass removes all free rows, before the second waits for any handler.
    for locked in [Locked::Skip, Locked::Await] {
        let (config, span) = (database.config, records.span());
        let extent = Extent(vec![(log.partition, span.start.max(log.start)..span.end.min(log.end))]);
        let mut reader = TopicReader::new(client, &log.topic, &extent).within(config.record_bytes_max);
        let (mut removed, mut busy) = (0, 0);
        while let Some(polled) = reader.next().await.map_err(UndoneError::from)? {
            let mut batch = Batch::default();
            for record in polled.iter().filter(|it| records.contains(it) && record_bytes(it) <= config.record_bytes_max)
            {
                batch.push(record, config, None);
            }
            let counts = database.call(&statement(database, now_ms() - listed_ms, locked), &batch.columns()).await?;
            let count = |index| counts.try_get::<_, i64>(index).map_err(ControlError::from);
            (removed, busy) = (removed + count(0)?, busy + count(1)?);
            // A partition is delivered in order, so the remaining records have not been delivered either.
            if locked == Locked::Skip && batch.has_events() && count(2)? == 0 {
                break;
            }
        }
        if removed > 0 {
            let message = "waiting events were removed, because their sender has lost them";
            tracing::warn!(topic = log.topic, events = removed, "{message}");
        }
        if busy == 0 {
            return Ok(());
        }
    }
    Err(SubscriptionError::Unavailable("a handler is working on an event that its sender has lost".to_owned()))
}

/// The statement for one batch of undone records. It returns the numbers of removed rows, of rows that a handler has, and
/// of keys with a record that may have been delivered.
///
/// The lock keeps rows from being skipped, but a statement's snapshot precedes it. So a row that is in the snapshot and was
/// not deleted counts as busy, and the next attempt sees what became of it.
///
/// It reads only the rows of the records' keys that were added since their delivery. An event whose id was remembered again
/// since the listing, which was `age_ms` ago, stands for a later copy, and stays.
fn statement(database: &Database<'_>, age_ms: i64, locked: Locked) -> String {
    let (parameters, is_skipped) = (placeholders(13), staging::is_skipped(database));
    let skip_locked = if locked == Locked::Skip { "SKIP LOCKED" } else { "" };
    let listed_at = format!("now() - interval '{age_ms} ms'");
    database.sql(&format!(
        "WITH lost AS MATERIALIZED (
            SELECT hash, {CONTENT} AS content, {{variant}} AS variant, id, type, key, topic, partition, record_offset, lane,
                i.stored_at, i.lowest_seq, i.was_handled
            FROM unnest({parameters}) e (hash, {{event_columns}})
            LEFT JOIN LATERAL (SELECT stored_at, lowest_seq, was_handled FROM {{table_ids}} WHERE hash = e.hash OFFSET 0) i ON true,
                set_config('lock_timeout', '5s', true) timeout, {{lock}} locked),
         keys AS (
            SELECT lane, min(coalesce(lowest_seq, 0)) AS lowest FROM lost JOIN {{table_offsets}} USING (topic, partition)
            WHERE stored_at IS NOT NULL OR record_offset < next_offset GROUP BY lane),
         waiting AS MATERIALIZED (
            SELECT e.seq, c.hash, c.stored_at > greatest(e.received_at, {listed_at}) IS TRUE AS is_sent_again
            FROM keys k, LATERAL (
                (SELECT * FROM {{table}} WHERE lane = k.lane AND +seq >= k.lowest ORDER BY +seq)
                UNION ALL (SELECT * FROM {{table}} WHERE k.lane IS NULL AND lane IS NULL AND seq >= k.lowest ORDER BY seq)) e
            JOIN lost c ON c.topic = e.topic AND coalesce(c.id, '') = coalesce(e.id, '') AND c.content = {CONTENT}),
         unwanted AS (SELECT seq, hash FROM waiting WHERE NOT is_sent_again),
         removed AS (DELETE FROM {{table}} WHERE seq = ANY (ARRAY(
            SELECT seq FROM {{table}} WHERE seq = ANY (ARRAY(SELECT seq FROM unwanted)) ORDER BY seq FOR UPDATE {skip_locked})) RETURNING seq),
         unskipped AS (DELETE FROM {{table_skipped}} s USING lost c
            WHERE {is_skipped} AND NOT s.is_discarded AND c.stored_at > greatest(coalesce(s.skipped_at, s.stored_at), {listed_at}) IS NOT TRUE RETURNING c.hash, s.name),
         counted AS (UPDATE {{table_types}} t SET skipped = t.skipped - u.events
            FROM (SELECT name, count(*) AS events FROM unskipped GROUP BY name) u WHERE t.name = u.name),
         forgotten AS (DELETE FROM {{table_ids}} WHERE was_handled IS NULL
            AND hash = ANY (ARRAY(SELECT hash FROM unwanted JOIN removed USING (seq) UNION SELECT hash FROM unskipped))),
         handled AS (INSERT INTO {{table_undone}} (hash, state, event)
            SELECT c.hash, 'handled', jsonb_build_object('id', id, 'type', type, 'key', key, 'topic', topic, 'partition', partition, 'record_offset', record_offset)
            FROM lost c WHERE c.was_handled OR c.stored_at IS NOT NULL AND c.hash NOT IN (SELECT hash FROM waiting)
                AND NOT EXISTS (SELECT FROM {{table_skipped}} s WHERE {is_skipped} OFFSET 0)
            ON CONFLICT DO NOTHING)
         SELECT count(*), (SELECT count(*) FROM unwanted) - count(*), (SELECT count(*) FROM keys), pg_notify({{channel}}, '')::text FROM removed"
    ))
}
