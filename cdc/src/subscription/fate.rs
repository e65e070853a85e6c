//! Finds out what has become of an event since an operator saw it in the table.

use serde::Deserialize;

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use crate::postgres::profile::LOOKUP;
use crate::postgres::quoting::literal;

/// The present state of an event that had a certain `seq`. A number is never given to another event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fate {
    /// It is in the table, and no transaction has it.
    Waiting,
    /// An open transaction has taken it, or the event before it in its key.
    Taken,
    /// A handler or an operator has discarded it.
    Discarded,
    /// A redelivery has put its record into the table under another number.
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

/// Reads an event's fate. Without its `record`, a handled event cannot be told from a redelivered one, and is [`Fate::Gone`].
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn fate(config: &SubscriptionConfig, seq: i64, record: Option<&RecordPosition>) -> Result<Fate> {
    let database = Database::open(config).await?;
    let in_table = database.sql(&format!(
        "SELECT to_json(CASE {{table_fate}}(nullif(e.xmax, '0')) WHEN 'in progress' THEN 'taken' ELSE 'waiting' END)
         FROM {{table}} e WHERE seq = {seq}"
    ));
    if let Some(fate) = database.value(&in_table).await? {
        return Ok(fate);
    }
    // No index serves this query, so it may time out in large tables.
    Ok(database.value(&after_leaving(&database, seq, record)).await.unwrap_or(Fate::Gone))
}

/// A query for the fate of an event that is not in the table under its number.
fn after_leaving(database: &Database<'_>, seq: i64, record: Option<&RecordPosition>) -> String {
    let (table, skipped) = (database.name(""), database.name("_skipped"));
    let (is_record, is_discard, otherwise) = match record {
        Some(RecordPosition { topic, partition, offset }) => {
            let position = serde_json::json!({ "topic": topic, "partition": partition, "offset": offset });
            let is_record = format!("(topic, partition, record_offset) = ({}, {partition}, {offset})", literal(topic));
            (is_record, format!("discard @> {}", literal(&position.to_string())), "handled")
        }
        None => ("false".to_owned(), format!("discard -> 'seq' = '{seq}'"), "gone"),
    };
    format!(
        "{LOOKUP} SELECT to_json(CASE
            WHEN EXISTS (SELECT FROM {table} WHERE {is_record}) THEN 'renumbered'
            WHEN EXISTS (SELECT FROM {skipped} WHERE discard IS NOT NULL AND {is_discard}) THEN 'discarded'
            WHEN EXISTS (SELECT FROM {skipped} WHERE seq = {seq}) THEN 'skipped'
            ELSE '{otherwise}' END)"
    )
}
