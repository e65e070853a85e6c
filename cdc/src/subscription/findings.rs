//! Applies the [findings of recoveries and restores](crate::undone) to a subscription.
//!
//! A session applies the new ones to its tables before it delivers anything, and then skips the undone records. Each step
//! can be repeated, and only the last one marks a finding as applied.
//!
//! An undone event that is removed before it took effect is also forgotten, so that it is delivered if it is sent again.

use std::collections::BTreeSet;

use pillion_client::{Client, ConsumedRecord};
use pillion_trace_context::clock::now_ms;

use super::batch::{Batch, record_bytes};
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::holding;
use super::position::Log;
use super::schema::{self, EVENT_COLUMNS, UNDONE_TABLE};
use super::staging::{self, CONTENT};
use crate::postgres::quoting::literal;
use crate::readback::{Extent, TopicReader};
use crate::undone::{self, Entry, Finding, Records, UndoneError};

/// The number of restores that are kept in memory.
const RESTORES_MAX: usize = 16;

/// The findings that concern a subscription's logs.
#[derive(Debug, Default)]
pub(super) struct Findings {
    entries: Vec<Entry>,
    /// The end of their topic when they were read; `None` if the ACLs hide it.
    end: Option<i64>,
}

impl Findings {
    pub(super) async fn read(client: &Client, logs: &[Log]) -> Result<Self> {
        let mut entries = Vec::<Entry>::new();
        let is_restore = |entry: &Entry| matches!(entry.finding, Finding::Restore(_));
        let read = undone::read(client, |entry| {
            match &entry.finding {
                Finding::Records(records) if log_of(records, logs).is_none() => return,
                Finding::Restore(_) if entries.iter().filter(|it| is_restore(it)).count() == RESTORES_MAX => {
                    entries.iter().position(is_restore).map(|oldest| entries.remove(oldest));
                }
                _ => {}
            }
            entries.push(entry);
        });
        match read.await {
            Ok(end) => Ok(Self { entries, end: Some(end) }),
            Err(UndoneError::Forbidden) => Ok(Self::default()),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether the ACLs allow reading them.
    pub(super) fn are_readable(&self) -> bool {
        self.end.is_some()
    }

    /// Whether the topic has another entry by now.
    pub(super) async fn have_changed(&self, client: &Client) -> Result<bool> {
        let Some(known) = self.end else { return Ok(false) };
        Ok(undone::end(client).await? != known)
    }

    pub(super) fn is_undone(&self, record: &ConsumedRecord) -> bool {
        self.entries.iter().any(|entry| matches!(&entry.finding, Finding::Records(records) if records.contains(record)))
    }

    /// The lowest offset at which the last restore, or any restore since `since_ms`, has cut a log. No record before it
    /// was rewritten since then.
    pub(super) fn restored_end(&self, log: &Log, since_ms: i64) -> Option<i64> {
        let restores = self.entries.iter().rev().filter_map(|entry| match &entry.finding {
            Finding::Restore(restore) => Some((entry.time_ms, restore.end(&log.topic, log.partition))),
            Finding::Records(_) => None,
        });
        restores
            .enumerate()
            .filter(|(index, (time_ms, _))| *index == 0 || *time_ms >= since_ms)
            .map(|(_, (_, end))| end)
            .min()
    }

    /// Brings the tables up to date with the findings.
    pub(super) async fn apply(&self, database: &Database<'_>, client: &Client, logs: &[Log]) -> Result<()> {
        let affects_tables =
            |entry: &&Entry| !matches!(&entry.finding, Finding::Restore(restore) if !restore.holds_events);
        let entries = Vec::from_iter(self.entries.iter().filter(affects_tables));
        if entries.is_empty() {
            return Ok(());
        }

        let table = database.name(UNDONE_TABLE);
        let ids = Vec::from_iter(entries.iter().map(|entry| literal(&entry.id))).join(", ");
        let query =
            format!("SELECT to_json(ARRAY(SELECT hash FROM {table} WHERE state = 'applied' AND hash IN ({ids})))");
        let applied: BTreeSet<String> = database.value(&query).await?;
        for entry in entries.into_iter().filter(|entry| !applied.contains(&entry.id)) {
            match &entry.finding {
                Finding::Records(records) => {
                    remove(database, client, records, entry.time_ms, log_of(records, logs)).await?
                }
                Finding::Restore(restore) => holding::hold(database, client, restore, entry.time_ms, logs).await?,
            }
            let id = literal(&entry.id);
            database
                .value::<()>(&format!(
                    "INSERT INTO {table} (hash, state) VALUES ({id}, 'applied') ON CONFLICT DO NOTHING"
                ))
                .await?;
        }
        Ok(())
    }
}

/// The log that still has some of the records.
fn log_of<'a>(records: &Records, logs: &'a [Log]) -> Option<&'a Log> {
    let log = logs.iter().find(|log| log.partition == records.partition && log.topic == records.topic)?;
    (log.topic_id.to_string() == records.topic_id && log.start < records.span().end).then_some(log)
}

/// Removes the waiting rows of undone records, and notes the events that have been handled.
async fn remove(
    database: &Database<'_>,
    client: &Client,
    records: &Records,
    listed_ms: i64,
    log: Option<&Log>,
) -> Result<()> {
    let Some(log) = log else { return Ok(()) };
    let (config, span) = (database.config, records.span());
    let extent = Extent(vec![(log.partition, span.start.max(log.start)..span.end.min(log.end))]);
    let mut reader = TopicReader::new(client, &log.topic, &extent).within(config.record_bytes_max);
    let (mut removed, mut busy) = (0, 0);
    while let Some(polled) = reader.next().await.map_err(UndoneError::from)? {
        let mut batch = Batch::default();
        for record in polled.iter().filter(|it| records.contains(it) && record_bytes(it) <= config.record_bytes_max) {
            batch.push(record, config, None);
        }
        let age_ms = now_ms() - listed_ms;
        let counts = database.call(&removal(database, age_ms), &batch.columns()).await?;
        let count = |index| counts.try_get::<_, i64>(index).map_err(crate::postgres::ControlError::from);
        (removed, busy) = (removed + count(0)?, busy + count(1)?);
    }

    if removed > 0 {
        database.value::<u64>(&recount(database)).await?;
        tracing::warn!(
            topic = log.topic,
            events = removed,
            "waiting events were removed, because their sender has lost them"
        );
    }
    match busy {
        0 => Ok(()),
        _ => {
            Err(SubscriptionError::Unavailable("a handler is working on an event that its sender has lost".to_owned()))
        }
    }
}

/// The statement for one batch of undone records. It returns the numbers of removed rows, and of rows that a handler has.
///
/// The lock keeps rows from moving between the tables, but a statement's snapshot precedes it. So a row that is in the
/// snapshot and was not deleted counts as busy, and the next attempt sees where it is.
///
/// A row whose id was remembered again since the listing, which was `age_ms` ago, stands for a later copy of the event, and stays.
fn removal(database: &Database<'_>, age_ms: i64) -> String {
    let [table, aside, ids, skipped, undone] =
        ["", "_aside", "_ids", "_skipped", UNDONE_TABLE].map(|suffix| database.name(suffix));
    let parameters = Vec::from_iter((1..=13).map(|number| format!("${number}"))).join(", ");
    format!(
        "WITH lost AS MATERIALIZED (
            SELECT hash, {CONTENT} AS content, id, type, key, topic, partition, record_offset, lane
            FROM unnest({parameters}) e (hash, {EVENT_COLUMNS}), {lock}),
         waiting AS MATERIALIZED (
            SELECT e.seq, c.hash, i.stored_at > greatest(e.received_at, now() - interval '{age_ms} ms') IS TRUE AS is_sent_again
            FROM (SELECT seq, received_at, {EVENT_COLUMNS} FROM {table} UNION ALL SELECT seq, received_at, {EVENT_COLUMNS} FROM {aside}) e
            JOIN lost c ON c.topic = e.topic AND coalesce(c.id, '') = coalesce(e.id, '') AND c.content = {CONTENT}
            LEFT JOIN {ids} i ON i.hash = c.hash),
         unwanted AS (SELECT seq, hash FROM waiting WHERE NOT is_sent_again),
         from_table AS (DELETE FROM {table} WHERE seq IN (
            SELECT seq FROM {table} WHERE seq IN (SELECT seq FROM unwanted) FOR UPDATE SKIP LOCKED) RETURNING seq),
         from_aside AS (DELETE FROM {aside} WHERE seq IN (SELECT seq FROM unwanted) RETURNING seq),
         removed AS (SELECT seq, hash FROM unwanted WHERE seq IN (TABLE from_table UNION ALL TABLE from_aside)),
         forgotten AS (DELETE FROM {ids} WHERE hash IN (SELECT hash FROM removed)),
         handled AS (INSERT INTO {undone} (hash, state, event)
            SELECT c.hash, 'handled', to_jsonb(c) - 'hash' - 'content' - 'lane' FROM lost c JOIN {ids} USING (hash)
            WHERE c.hash NOT IN (SELECT hash FROM waiting) AND NOT EXISTS (SELECT FROM {skipped} s WHERE {is_skipped})
            ON CONFLICT DO NOTHING)
         SELECT count(*), (SELECT count(*) FROM unwanted) - count(*) FROM removed",
        lock = schema::lock(&database.config.table),
        is_skipped = staging::is_skipped(database),
    )
}

/// Corrects the counts of the events that are set aside, and wakes the workers, whose keys may be free now.
pub(super) fn recount(database: &Database<'_>) -> String {
    let [recount, types] = ["_recount", "_types"].map(|suffix| database.name(suffix));
    format!(
        "SELECT {}; SELECT {recount}(ARRAY(SELECT name FROM {types} WHERE set_aside > 0)); SELECT 0 FROM pg_notify({}, '')",
        schema::lock(&database.config.table),
        literal(&database.config.table.name)
    )
}
