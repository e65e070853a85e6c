//! Facts about an outbox that must outlast the broker, and are therefore stored in its database.
//!
//! They are rows of the table of [`notes_table`]. Earlier releases also stored them as the comments of empty large objects,
//! which are still read.

use super::own_schema::prepare_notes;
use super::schemas::{MANAGED_SCHEMA, is_service_schema};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::literal;
use crate::postgres::{Client, Control, ControlError, TableName};

/// The start of the name of each replayed dead letter's receipt.
pub(crate) const RECEIPT_PREFIX: &str = "pillion replayed dead letter ";

/// The kinds of note. Each holds a time in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DatabaseNote {
    /// A broker took the outbox over by a recovery or a restore. A broker whose horizon is earlier is a stale copy, which a
    /// lost slot would not show.
    Claim,
    /// An event had no row. A restore of an earlier backup, which has no copy of the slot, may lack such events.
    EventsWithoutRows,
}

/// The table of the connectors whose service has no schema of its own.
pub(crate) fn shared_notes_table() -> TableName {
    notes_beside(std::iter::empty())
}

/// The table that has a connector's notes. Its name needs no quotes.
pub fn notes_table(config: &ConnectorConfig) -> TableName {
    notes_beside(config.tables.iter().map(|table| table.schema.as_str()))
}

/// The table for outboxes in these schemas. Services that share a database do not share it, because a table's owner could
/// attach code to it.
pub(crate) fn notes_beside<'a>(mut schemas: impl Iterator<Item = &'a str>) -> TableName {
    let schema = schemas.find(|schema| is_service_schema(schema)).unwrap_or(MANAGED_SCHEMA);
    TableName { schema: schema.to_owned(), name: "notes".to_owned() }
}

/// Whether the table exists, and the role has these privileges on it. A lookup by name would fail without `USAGE` on the schema.
pub(crate) async fn can_use_notes(
    client: &Client,
    notes: &TableName,
    privileges: &[&str],
) -> Result<bool, ControlError> {
    let checks = privileges.iter().map(|name| format!(" AND has_table_privilege(c.oid, {})", literal(name)));
    let query = format!(
        "SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
         WHERE nspname = $1 AND relname = $2 AND has_schema_privilege(n.oid, 'USAGE'){}",
        String::from_iter(checks)
    );
    Ok(client.query_opt(&query, &[&notes.schema, &notes.name]).await?.is_some())
}

/// The table from which a connector's notes can be read. Until its own has been set up, they are in the shared one.
pub(crate) async fn readable_notes(
    client: &Client,
    config: &ConnectorConfig,
) -> Result<Option<TableName>, ControlError> {
    for notes in [notes_table(config), shared_notes_table()] {
        if can_use_notes(client, &notes, &["SELECT"]).await? {
            return Ok(Some(notes));
        }
    }
    Ok(None)
}

/// The start of the name of each note that a person has given an event up.
pub(crate) fn given_up_prefix(slot: &str) -> String {
    format!("pillion: given up v1 in slot {slot}: ")
}

/// The start of the name of each note that has a recurring event's last run.
pub(crate) fn recurring_prefix(slot: &str) -> String {
    format!("pillion: recurring v1 in slot {slot}: ")
}

/// Notes that the event with this id is to become a dead letter if it cannot be published. Returns false if the login
/// cannot write notes.
pub(crate) async fn give_up(control: &Control, config: &ConnectorConfig, id: &str) -> Result<bool, ControlError> {
    if !prepare_notes(control, config).await? {
        return Ok(false);
    }
    let insert = format!("INSERT INTO {} (name) VALUES ($1) ON CONFLICT DO NOTHING", notes_table(config));
    control.client().query(&insert, &[&(given_up_prefix(&config.slot) + id)]).await?;
    Ok(true)
}

pub(crate) async fn is_given_up(client: &Client, config: &ConnectorConfig, id: &str) -> Result<bool, ControlError> {
    let Some(notes) = readable_notes(client, config).await? else { return Ok(false) };
    let query = format!("SELECT FROM {notes} WHERE name = $1");
    Ok(client.query_opt(&query, &[&(given_up_prefix(&config.slot) + id)]).await?.is_some())
}

impl DatabaseNote {
    /// The note's time, or 0 if there is none.
    pub(crate) async fn load(self, control: &Control, config: &ConnectorConfig) -> Result<i64, ControlError> {
        let slot = &config.slot;
        let mut times = format!(
            "SELECT substring(description, '[0-9]{{1,18}}$')::int8 FROM pg_description
             WHERE classoid = 'pg_largeobject'::regclass AND starts_with(description, {})",
            literal(&format!("{} at ", self.name(slot)))
        );
        if let Some(notes) = readable_notes(control.client(), config).await? {
            times += &format!(" UNION ALL SELECT time_ms FROM {notes} WHERE name = {}", literal(&self.name(slot)));
        }
        let query = format!("SELECT coalesce(max(time_ms), 0) FROM ({times}) notes (time_ms)");
        Ok(control.client().query_one(&query, &[]).await?.try_get(0)?)
    }

    /// A failure does not stop publishing, because a note only adds to the other evidence.
    pub(crate) async fn store(self, control: &Control, config: &ConnectorConfig, time_ms: i64) {
        let upsert = format!(
            "INSERT INTO {} (name, time_ms) VALUES ({}, {time_ms}) ON CONFLICT (name) DO UPDATE SET time_ms = excluded.time_ms",
            notes_table(config),
            literal(&self.name(&config.slot))
        );
        let storing = async {
            prepare_notes(control, config).await?;
            Ok::<_, ControlError>(control.client().batch_execute(&upsert).await?)
        };
        if let Err(error) = storing.await {
            tracing::warn!(reason = error.safe_message(), "a note for later recoveries was not stored in the database");
        }
    }

    pub(crate) fn name(self, slot: &str) -> String {
        let kind = match self {
            Self::Claim => "claim v1 to",
            Self::EventsWithoutRows => "events without rows v1 in",
        };
        format!("pillion: {kind} slot {slot}")
    }
}
