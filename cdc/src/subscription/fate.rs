//! Finds out what has become of an event since an operator saw it in the table.

use serde::Deserialize;

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use crate::postgres::profile::LOOKUP;
use crate::postgres::quoting::literal;

/// The present state of an event that had a certain `seq`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fate {
    /// It is in the table, and no transaction has it.
    Waiting,
    /// An open transaction has taken it, or the event before it in its key.
    Taken,
    /// A handler or an operator has discarded it.
    Discarded,
    /// A redelivery, a reset or a restore has put its record into the table under another number.
    Renumbered,
    /// Its type was given up, or no worker has requested that type.
    Skipped,
    /// A handler has committed it, possibly after a redelivery.
    Handled,
    /// It has left the table for a reason that is not known.
    Gone,
}

/// The position of an event's record.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordPosition {
    /// The record's topic.
    pub topic: String,
    /// The record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
}

impl RecordPosition {
    /// A condition that holds for the row of the table of events that comes from this record.
    pub(super) fn condition(&self) -> String {
        let Self { topic, partition, offset } = self;
        format!("(topic, partition, record_offset) = ({}, {partition}, {offset})", literal(topic))
    }
}

/// Reads an event's fate. Without its `record`, a handled event cannot be told from a redelivered one, and is [`Fate::Gone`].
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn fate(config: &SubscriptionConfig, seq: i64, record: Option<&RecordPosition>) -> Result<Fate> {
    let database = Database::open(config).await?;
    let in_table = format!(
        "SELECT to_json(CASE {}(nullif(e.xmax, '0')) WHEN 'in progress' THEN 'taken' ELSE 'waiting' END)
         FROM {} e WHERE seq = {seq} AND {}",
        database.name("_fate"),
        database.name(""),
        record.map_or("true".to_owned(), RecordPosition::condition)
    );
    if let Some(fate) = database.value(&in_table).await? {
        return Ok(fate);
    }
    // No index serves this query, so it may time out in large tables.
    Ok(database.value(&after_leaving(&database, seq, record)).await.unwrap_or(Fate::Gone))
}

/// A query for the fate of an event that is not in the table under its number.
fn after_leaving(database: &Database<'_>, seq: i64, record: Option<&RecordPosition>) -> String {
    let (table, skipped) = (database.name(""), database.name("_skipped"));
    let (is_record, is_discard, was_delivered) = match record {
        Some(record @ RecordPosition { topic, partition, offset }) => {
            let position = serde_json::json!({ "topic": topic, "partition": partition, "offset": offset });
            let was_delivered = format!(
                "EXISTS (SELECT FROM {} o JOIN {} c USING (topic, partition)
                    WHERE topic = {} AND partition = {partition} AND c.next_offset <= {offset} AND o.next_offset > {offset})",
                database.name("_offsets"),
                database.name("_checkpoints"),
                literal(topic)
            );
            (record.condition(), format!("discard @> {}", literal(&position.to_string())), was_delivered)
        }
        None => ("false".to_owned(), format!("discard -> 'seq' = '{seq}'"), "false".to_owned()),
    };
    format!(
        "{LOOKUP} SELECT to_json(CASE
            WHEN EXISTS (SELECT FROM {table} WHERE {is_record}) THEN 'renumbered'
            WHEN EXISTS (SELECT FROM {skipped} WHERE discard IS NOT NULL AND {is_discard}) THEN 'discarded'
            WHEN EXISTS (SELECT FROM {skipped} WHERE seq = {seq}) THEN 'skipped'
            WHEN {was_delivered} THEN 'handled' ELSE 'gone' END)"
    )
}
