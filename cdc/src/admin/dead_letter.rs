//! Dead letters read back, and their rows written to the outbox again once they are mended.
//!
//! A row is written as a service would write it: it goes through the log, the router and the rules of delivery like any
//! other, with the id it had. Postgres itself reads the columns' texts, each cast to its column's type: a JSON column's
//! text is parsed, which `jsonb_populate_record` would take for a JSON string. What is still in the table under the same
//! id is replaced in the same transaction.
//!
//! **Invariant:** a dead letter is a record, and records come from anyone: rows are written to the connector's own
//! outbox tables only, and only where they came from.

use std::collections::HashMap;

use serde::Deserialize;
use serde_json::{Map, Value};
use thiserror::Error;

use crate::catalog::Catalog;
use crate::config::ConnectorConfig;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, Control, ControlError};
use crate::progress::SourceName;
use crate::source::polling::identity;

#[cfg(test)]
mod tests;

/// What `pg_logical_emit_message` is called in place of a table.
const EMITTED: &str = "pg_logical_emit_message";

/// A dead letter's value: see [`crate::router`] for how it is written.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct DeadLetter {
    /// Why the row was not published.
    pub reason: String,
    /// Whose row it is: see [`letters_source`].
    pub source: String,
    /// The row's table, or `pg_logical_emit_message`.
    pub table: String,
    /// Where the commit record of its transaction starts, as `0/1A2B3C8`.
    #[serde(rename = "commitLsn")]
    pub commit_lsn: String,
    /// Which outbox row of its transaction it is, from 1.
    pub ordinal: u64,
    /// The row's columns with Postgres' text of each.
    pub row: Option<Map<String, Value>>,
    /// In place of a row, what was emitted.
    pub message: Option<Emitted>,
    /// Columns whose values were cut.
    #[serde(default)]
    pub truncated: Vec<String>,
}

/// What was emitted by `pg_logical_emit_message`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Emitted {
    /// Its content as text.
    pub content: String,
}

/// A dead letter whose row is not written again.
#[derive(Debug, Error)]
pub enum WriteBackError {
    /// The record is no dead letter.
    #[error("the record is not a dead letter written by the connector")]
    NotADeadLetter(#[from] serde_json::Error),
    /// It has neither a row nor a message.
    #[error("the dead letter has no row")]
    NoRow,
    /// Its table is not one of the connector's.
    #[error("{0} is not one of the connector's tables. Check table.include.list")]
    ForeignTable(String),
    /// Another connector's, whose database may have a table of the same name.
    #[error(
        "the dead letter came from {is}, but this connector is {own}. Replay it with the database and slot that it came from"
    )]
    ForeignSource {
        /// Whose it is.
        is: String,
        /// Who was asked.
        own: String,
    },
    /// Parts of it were cut when it was written.
    #[error("the row's {} {} in the dead letter. Pass the complete value with --column NAME=VALUE", .0.join(", "), if .0.len() == 1 { "was truncated" } else { "were truncated" })]
    Truncated(Vec<String>),
    /// A column that the row does not have.
    #[error("the row has no column {0}")]
    NoColumn(String),
    /// The database.
    #[error(transparent)]
    Control(#[from] ControlError),
}

impl From<tokio_postgres::Error> for WriteBackError {
    fn from(error: tokio_postgres::Error) -> WriteBackError {
        WriteBackError::Control(error.into())
    }
}

impl DeadLetter {
    /// Reads a record's value.
    ///
    /// # Errors
    /// [`WriteBackError::NotADeadLetter`].
    pub fn read(value: &[u8]) -> Result<DeadLetter, WriteBackError> {
        Ok(serde_json::from_slice(value)?)
    }

    /// Puts other values into columns; `None` is null. An emitted message has the one column `content`.
    ///
    /// # Errors
    /// [`WriteBackError::NoColumn`].
    pub fn mend(&mut self, column: &str, value: Option<&str>) -> Result<(), WriteBackError> {
        let no_column = || WriteBackError::NoColumn(column.to_owned());
        match (&mut self.row, &mut self.message) {
            (Some(row), _) => *row.get_mut(column).ok_or_else(no_column)? = value.map_or(Value::Null, Value::from),
            (_, Some(message)) if column == "content" => message.content = value.unwrap_or_default().to_owned(),
            _ => return Err(no_column()),
        }
        self.truncated.retain(|cut| cut != column);
        Ok(())
    }
}

/// Writes a dead letter's row to its table again, in place of what stands there under its id; a message is emitted
/// again. Says whether something was replaced. Needs INSERT and DELETE on the table.
///
/// # Errors
/// [`WriteBackError`]; nothing is written then.
pub async fn write_back(config: &ConnectorConfig, letter: &DeadLetter) -> Result<bool, WriteBackError> {
    if config.capture.is_enabled() {
        let (is, own) = ("an outbox".to_owned(), "one with capture=tables".to_owned());
        return Err(WriteBackError::ForeignSource { is, own });
    }
    if !letter.truncated.is_empty() {
        return Err(WriteBackError::Truncated(letter.truncated.clone()));
    }
    let control = Control::connect(&config.postgres).await?;
    let own = source_of(&control, config).await?;
    if letter.source != own {
        return Err(WriteBackError::ForeignSource { is: letter.source.clone(), own });
    }
    if let Some(emitted) = letter.message.as_ref().filter(|_| letter.table == EMITTED) {
        let parameters: [&(dyn tokio_postgres::types::ToSql + Sync); 2] = [&config.message_prefix, &emitted.content];
        control.client().query_one("select pg_logical_emit_message(true, $1, $2)::text", &parameters).await?;
        return Ok(false);
    }
    let row = letter.row.as_ref().filter(|row| !row.is_empty()).ok_or(WriteBackError::NoRow)?;
    let client = control.client();
    // The row may have come from a partition or child; it goes back through the outbox table.
    let catalog = Catalog::of(client, &config.tables, &config.publication).await?;
    let table =
        catalog.tables.iter().find(|table| table.members.iter().any(|member| member.name.to_string() == letter.table));
    let table = table.ok_or_else(|| WriteBackError::ForeignTable(letter.table.clone()))?;
    let mut row = row.clone();
    row.retain(|column, _| table.attribute(column).is_none_or(|attribute| !attribute.is_generated));
    let (table, row) = (table.name().quoted(), &row);
    let types = column_types(client, &table).await?;
    let (delete, insert) = statements(&table, &config.router.event_id, row, &types)?;
    let document = Value::Object(row.clone()).to_string();
    client.batch_execute("begin").await?;
    let replaced = client.execute(&delete, &[&document]).await?;
    client.execute(&insert, &[&document]).await?;
    client.batch_execute("commit").await?;
    Ok(replaced > 0)
}

/// What the connector's own dead letters have as their source: `pillion-<system id>-<slot>`.
///
/// # Errors
/// [`ControlError`] when the database cannot be asked.
pub async fn letters_source(config: &ConnectorConfig) -> Result<String, ControlError> {
    source_of(&Control::connect(&config.postgres).await?, config).await
}

async fn source_of(control: &Control, config: &ConnectorConfig) -> Result<String, ControlError> {
    let name = match identity::source_name(control, config).await? {
        Ok(name) => name,
        // Without a cluster there are no dead letters to confuse.
        Err(_) => SourceName { system_id: identity::identify(control).await?.system_id, slot: config.slot.clone() },
    };
    Ok(name.transactional_id())
}

/// Each column's type as SQL writes it, by its name.
async fn column_types(client: &Client, table: &str) -> Result<HashMap<String, String>, WriteBackError> {
    let query = "select attname::text, format_type(atttypid, atttypmod) from pg_attribute
        where attrelid = $1::text::regclass and attnum > 0 and not attisdropped";
    let rows = client.query(query, &[&table]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// DELETE and INSERT, each with the row as its one parameter.
fn statements(
    table: &str,
    id: &str,
    row: &Map<String, Value>,
    types: &HashMap<String, String>,
) -> Result<(String, String), WriteBackError> {
    let value = |name: &str| {
        let kind = types.get(name).ok_or_else(|| WriteBackError::NoColumn(name.to_owned()))?;
        Ok::<_, WriteBackError>(format!("($1::text::jsonb ->> {})::{kind}", literal(name)))
    };
    let columns: Vec<String> = row.keys().map(|name| identifier(name)).collect();
    let values = row.keys().map(|name| value(name)).collect::<Result<Vec<_>, _>>()?;
    let (columns, values) = (columns.join(", "), values.join(", "));
    Ok((
        format!("delete from {table} where {} = {}", identifier(id), value(id)?),
        format!("insert into {table} ({columns}) overriding system value values ({values})"),
    ))
}
