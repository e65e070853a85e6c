//! Applies the [findings of recoveries and restores](crate::undone) to a subscription.
//!
//! A session applies the new ones to its tables before it delivers anything, and then skips the undone records. Each step
//! can be repeated, and only the last one marks a finding as applied.

use std::collections::BTreeSet;

use pillion_client::{Client, ConsumedRecord};
use tokio::sync::Semaphore;

use super::database::Database;
use super::error::Result;
use super::position::Log;
use super::schema::UNDONE_TABLE;
use super::{holding, removal};
use crate::postgres::quoting::literal;
use crate::undone::{self, Entry, Finding, Records, UndoneError};

/// Applying a finding reads records back. All subscriptions of a process do that after one failover, so they take turns.
static TURN: Semaphore = Semaphore::const_new(1);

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
            let _turn = TURN.acquire().await;
            // A connection never shrinks its buffers, and these statements are larger than a delivery's.
            let database = &Database::connect(database.config).await?;
            match &entry.finding {
                Finding::Records(records) => {
                    if let Some(log) = log_of(records, logs) {
                        removal::remove(database, client, records, entry.time_ms, log).await?;
                    }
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
