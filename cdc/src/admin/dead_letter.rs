//! Dead letters read back, and their rows written to the outbox again once they are mended.
//!
//! A row is written as a service would write it: it goes through the log, the router and the rules of delivery like any
//! other, with the id it had. Postgres itself reads the columns' texts, each cast to its column's type: a JSON column's
//! text is parsed, which `jsonb_populate_record` would take for a JSON string. If the table still has the row, that row
//! is deleted and inserted in one statement, and only the corrected columns come from the letter.
//!
//! **Invariant:** a dead letter is a record, and records come from anyone: rows are written to the connector's own
//! outbox tables only, and only where they came from.

use std::collections::HashMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use thiserror::Error;
use tokio_postgres::error::SqlState;

use crate::catalog::{Catalog, OutboxTable};
use crate::config::{ConnectorConfig, SourceMode};
use crate::postgres::profile::REPLAY;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, Control, ControlError, Lsn, TableName};
use crate::preflight::slot_state;
use crate::progress::SourceName;
use crate::setup::notes::{notes_table, readable_notes};
use crate::setup::own_schema::{prepare_notes, setup_advice};
use crate::source::polling::identity;

pub use self::values::{ColumnValue, ReplayValues};

mod preview;
#[cfg(test)]
mod tests;
mod values;

/// What `pg_logical_emit_message` is called in place of a table.
const EMITTED: &str = "pg_logical_emit_message";
/// The commit must be durable before the letter counts as replayed.
const DURABLE: &str =
    "select set_config('synchronous_commit', 'on', true) where current_setting('synchronous_commit') = 'off'";

/// The foreign keys that refer to the table `$1`, and that act on a delete even if the row is inserted again.
const ACTIVE_KEYS: &str = "from pg_constraint where confrelid = $1::text::regclass and confdeltype <> 'a'";
const SUSPEND_KEYS: &str =
    "do $$ begin set local session_replication_role = replica; exception when insufficient_privilege then end $$";
const REFUSE_CASCADE: &str = "do $$ begin raise 'the replay would delete or change rows that refer to this one. Run it as a superuser, or GRANT SET ON PARAMETER session_replication_role to this role'; end $$";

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
    /// The replay could not be recorded, and so could happen twice.
    #[error("the replay would be recorded in table {table}, which this role cannot create or use. {advice}")]
    NoNotes {
        /// The table of notes.
        table: TableName,
        /// The command that sets it up.
        advice: String,
    },
    /// The connector would ignore the message.
    #[error("the dead letter is a logical message, which this connector does not publish. Set message.prefix first")]
    MessagesOff,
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
    #[error("the row's {} {} in the dead letter, and the table does not have the row. Pass the complete value with --column NAME=VALUE", .0.join(", "), if .0.len() == 1 { "was truncated" } else { "were truncated" })]
    Truncated(Vec<String>),
    /// A column that the row does not have.
    #[error("the row has no column {0}")]
    NoColumn(String),
    /// The stored row is not the one whose values the user has seen.
    #[error("the event's outbox row has been changed or deleted since its values were shown")]
    Changed,
    /// The wait for a lock has timed out.
    #[error(
        "another transaction holds a lock that the replay needs, such as that of the event's row, so nothing was replayed. End that transaction, which pg_stat_activity shows, and replay the letter again"
    )]
    Locked,
    /// PostgreSQL has rejected a statement, for this reason.
    #[error("PostgreSQL rejected the replay: {0}")]
    Rejected(String),
    /// The database cannot be reached.
    #[error(transparent)]
    Control(ControlError),
}

impl From<ControlError> for WriteBackError {
    fn from(error: ControlError) -> WriteBackError {
        let Some(rejection) = error.rejection() else { return WriteBackError::Control(error) };
        if *rejection.code() == SqlState::LOCK_NOT_AVAILABLE {
            return WriteBackError::Locked;
        }
        // The detail of a data exception explains the invalid value. That of other errors can quote a whole row.
        match rejection.detail().filter(|_| rejection.code().code().starts_with("22")) {
            Some(detail) => WriteBackError::Rejected(format!("{}. {detail}", rejection.message())),
            None => WriteBackError::Rejected(rejection.message().to_owned()),
        }
    }
}

impl From<tokio_postgres::Error> for WriteBackError {
    fn from(error: tokio_postgres::Error) -> WriteBackError {
        ControlError::from(error).into()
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
/// Truncated and newer columns are taken from the stored row, which needs SELECT. The letter's state is not read or changed.
///
/// # Errors
/// [`WriteBackError`]; nothing is written then.
pub async fn write_back(config: &ConnectorConfig, letter: &DeadLetter) -> Result<bool, WriteBackError> {
    let writer = RowWriter::connect(config, letter).await?;
    let columns = letter.row.iter().flat_map(Map::keys).filter(|column| !letter.truncated.contains(column));
    let (is_replaced, _) = writer.write(&Vec::from_iter(columns)).await?;
    writer.commit().await?;
    Ok(is_replaced)
}

/// A transaction that has written a letter's row, and may or may not have committed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Attempt {
    transaction: i64,
    /// The id of the row that it wrote.
    row: Option<String>,
}

/// The table and the columns that a replay writes.
struct Target {
    /// The table's quoted name.
    table: String,
    /// The type of each column, by its name.
    types: HashMap<String, String>,
    /// The letter's values, which are written if the table lacks the row.
    row: Map<String, Value>,
}

/// Writes one letter's row. Dropping it before the commit rolls back.
pub(super) struct RowWriter<'a> {
    config: &'a ConnectorConfig,
    letter: &'a DeadLetter,
    control: Control,
    /// The id of the stored row, if the replay corrects it.
    pub(super) former_id: Option<String>,
    /// The [`ReplayValues::version`] that the row must still have.
    pub(super) expected_version: Option<String>,
}

impl<'a> RowWriter<'a> {
    pub(super) async fn connect(config: &'a ConnectorConfig, letter: &'a DeadLetter) -> Result<Self, WriteBackError> {
        if config.capture.is_enabled() {
            let (is, own) = ("an outbox".to_owned(), "one with capture=tables".to_owned());
            return Err(WriteBackError::ForeignSource { is, own });
        }
        let is_in_table = |column: &String| {
            *column != config.router.event_id && letter.row.as_ref().is_some_and(|row| row.contains_key(column))
        };
        if !letter.truncated.iter().all(is_in_table) {
            return Err(WriteBackError::Truncated(letter.truncated.clone()));
        }
        let control = Control::connect(&config.postgres).await?;
        let own = source_of(&control, config).await?;
        if letter.source != own {
            return Err(WriteBackError::ForeignSource { is: letter.source.clone(), own });
        }
        Ok(Self { config, letter, control, former_id: None, expected_version: None })
    }

    /// Begins a transaction and writes. Of a stored row, only the `corrected` columns change. Returns whether a row was replaced.
    pub(super) async fn write(&self, corrected: &[&String]) -> Result<(bool, Attempt), WriteBackError> {
        let (Self { config, letter, .. }, client) = (self, self.control.client());
        let is_replaced = match letter.message.as_ref().filter(|_| letter.table == EMITTED) {
            Some(_) if config.published_message_prefix().is_none() => return Err(WriteBackError::MessagesOff),
            Some(emitted) => {
                client.batch_execute(&format!("begin; {REPLAY} {DURABLE}")).await?;
                let emit = "select pg_logical_emit_message(true, $1, $2)::text";
                client.query_one(emit, &[&config.message_prefix, &emitted.content]).await?;
                false
            }
            None => self.write_row(corrected).await?,
        };
        let transaction = client.query_one("select txid_current()", &[]).await?.try_get(0)?;
        let id = letter.row.as_ref().and_then(|row| row.get(&config.router.event_id)?.as_str());
        Ok((is_replaced, Attempt { transaction, row: id.filter(|id| id.len() <= 1024).map(str::to_owned) }))
    }

    /// Whether the letter's row is missing from a database that has had a failover or a restore which no recovery has followed.
    pub(super) async fn may_be_undone(&self) -> Result<bool, WriteBackError> {
        if self.config.source_options.mode == SourceMode::Polling
            || self.stored(&self.config.router.event_id).await.is_some()
        {
            return Ok(false);
        }
        let has_slot = slot_state(&self.control, &self.config.slot).await?.is_some_and(|slot| !slot.is_lost());
        Ok(!has_slot || self.letter.commit_lsn.parse::<Lsn>().ok() > Some(self.control.server_lsn().await?))
    }

    /// Whether a transaction with this receipt has committed.
    pub(super) async fn has_receipt(&self, receipt: &str) -> Result<bool, WriteBackError> {
        let client = self.control.client();
        let mut query =
            "select from pg_description where classoid = 'pg_largeobject'::regclass and description = $1".to_owned();
        if let Some(notes) = readable_notes(client, self.config).await? {
            query += &format!(" union all select from {notes} where name = $1");
        }
        Ok(!client.query(&query, &[&receipt]).await?.is_empty())
    }

    /// Creates the table of receipts if it is missing. Call it before the transaction begins.
    pub(super) async fn prepare_receipt(&self) -> Result<(), WriteBackError> {
        if prepare_notes(&self.control, self.config).await? {
            return Ok(());
        }
        Err(WriteBackError::NoNotes { table: notes_table(self.config), advice: setup_advice(self.config) })
    }

    /// Adds a receipt to the open transaction. Returns false if it exists already.
    pub(super) async fn add_receipt(&self, receipt: &str) -> Result<bool, WriteBackError> {
        let client = self.control.client();
        client.query_one("select from pg_advisory_xact_lock(hashtextextended($1, 0))", &[&receipt]).await?;
        if self.has_receipt(receipt).await? {
            return Ok(false);
        }
        client.execute(&format!("insert into {} (name) values ($1)", notes_table(self.config)), &[&receipt]).await?;
        Ok(true)
    }

    pub(super) async fn commit(self) -> Result<(), WriteBackError> {
        Ok(self.control.client().batch_execute("commit").await?)
    }

    /// The text of a column of the stored row. The outer `None` means that no such row can be read, and the inner one is null.
    pub(super) async fn stored(&self, column: &str) -> Option<Option<String>> {
        let (table, name) = (self.table().await.ok()?.name().quoted(), &self.config.router.event_id);
        let id = match &self.former_id {
            Some(id) => literal(id),
            None => literal(self.letter.row.as_ref()?.get(name)?.as_str()?),
        };
        let query = format!("select {}::text from {table} where {} = {id}", identifier(column), identifier(name));
        self.control.client().query_one(&query, &[]).await.ok()?.try_get(0).ok()
    }

    /// Fails unless the table has these columns.
    pub(super) async fn check_columns(&self, columns: &[&String]) -> Result<(), WriteBackError> {
        let table = self.table().await?;
        let unknown = columns.iter().find(|column| table.attribute(column).is_none());
        unknown.map_or(Ok(()), |column| Err(WriteBackError::NoColumn((*column).clone())))
    }

    async fn write_row(&self, corrected: &[&String]) -> Result<bool, WriteBackError> {
        let (client, id) = (self.control.client(), &self.config.router.event_id);
        let Target { table, types, row } = self.target().await?;
        let document = Value::Object(row.clone()).to_string();
        let stored_id = self.former_id.as_deref().map_or_else(|| "null".to_owned(), literal);
        let same_id =
            format!("from {table} where {} = coalesce({stored_id}, {})", identifier(id), letter_value(id, &types)?);
        client.batch_execute(&format!("begin; {REPLAY} {DURABLE}")).await?;
        if client.execute(&format!("select {same_id} limit 2"), &[&document]).await? != 1 {
            self.check_version(values::WITHOUT_ROW)?;
            if !self.letter.truncated.is_empty() {
                return Err(WriteBackError::Truncated(self.letter.truncated.clone()));
            }
            client.execute(&insert(&table, row.keys(), |column| letter_value(column, &types))?, &[&document]).await?;
            return Ok(false);
        }
        let value = |column: &String| {
            if corrected.contains(&column) { letter_value(column, &types) } else { Ok(identifier(column)) }
        };
        let insert = insert(&table, types.keys(), value)?;
        // With a new id, the rows that refer to this one would be orphaned.
        if self.former_id.is_none() && client.execute(&format!("select {ACTIVE_KEYS}"), &[&table]).await? > 0 {
            client.batch_execute(SUSPEND_KEYS).await?;
        }
        // The large values never leave the server.
        let version = if self.expected_version.is_some() { values::STORED_VERSION } else { "''" };
        let both = format!(
            "with stored as (delete {same_id} returning *), written as ({insert} from stored) select {version} from stored"
        );
        let replaced = client.query_opt(&both, &[&document]).await?.ok_or(WriteBackError::Changed)?;
        self.check_version(replaced.try_get(0)?)?;
        let changed = "pg_stat_get_xact_tuples_deleted(conrelid) + pg_stat_get_xact_tuples_updated(conrelid)";
        if client
            .execute(&format!("select {ACTIVE_KEYS} and {changed} > (conrelid = confrelid)::int"), &[&table])
            .await?
            > 0
        {
            client.batch_execute(REFUSE_CASCADE).await?;
        }
        Ok(true)
    }

    fn check_version(&self, version: &str) -> Result<(), WriteBackError> {
        match &self.expected_version {
            Some(expected) if expected != version => Err(WriteBackError::Changed),
            _ => Ok(()),
        }
    }

    async fn target(&self) -> Result<Target, WriteBackError> {
        let mut row = self.letter.row.clone().filter(|row| !row.is_empty()).ok_or(WriteBackError::NoRow)?;
        let outbox = self.table().await?;
        // A column that a migration has removed since is omitted only if that loses nothing.
        row.retain(|column, value| outbox.attribute(column).map_or(!value.is_null(), |it| !it.is_generated));
        let table = outbox.name().quoted();
        let mut types = column_types(self.control.client(), &table).await?;
        // A poller or a recovery sees the row again only if these columns get their defaults.
        let polled = self.config.source_options.polling_transaction_column.as_deref();
        for column in polled.into_iter().chain([crate::setup::original_xmin::COLUMN]) {
            row.remove(column);
            types.remove(column);
        }
        Ok(Target { table, types, row })
    }

    /// The row may have come from a partition or child; it goes back through the outbox table.
    async fn table(&self) -> Result<OutboxTable, WriteBackError> {
        let name = &self.letter.table;
        let catalog = Catalog::of(self.control.client(), &self.config.tables, &self.config.publication).await?;
        let has_row = |table: &OutboxTable| table.members.iter().any(|member| member.name.to_string() == *name);
        catalog.tables.into_iter().find(has_row).ok_or_else(|| WriteBackError::ForeignTable(name.clone()))
    }

    /// `None` if the attempt is still running after ten seconds, or nothing shows its outcome.
    pub(super) async fn has_committed(&self, attempt: &Attempt) -> Result<Option<bool>, WriteBackError> {
        let query = format!("select txid_status({})", attempt.transaction);
        for _ in 0..100 {
            let status: Option<String> = match self.control.client().query_one(&query, &[]).await {
                // The id is in the future: a crash or a failover lost the transaction.
                Err(error) if error.code() == Some(&SqlState::INVALID_PARAMETER_VALUE) => return Ok(Some(false)),
                row => row?.try_get(0)?,
            };
            match status.as_deref() {
                Some("committed") | None => return self.has_written_row(attempt).await,
                Some("aborted") => return Ok(Some(false)),
                Some(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
        Ok(None)
    }

    /// A server reuses the id of a transaction that it lost, so only the row proves a commit, and an older row its loss.
    async fn has_written_row(&self, attempt: &Attempt) -> Result<Option<bool>, WriteBackError> {
        let Some(id) = &attempt.row else { return Ok(None) };
        let query = format!(
            "select bool_or(case when xmin = {own} then true when age(xmin) > age({own}) then false end) from {} where {} = {}",
            self.table().await?.name().quoted(),
            identifier(&self.config.router.event_id),
            literal(id),
            own = format_args!("'{}'::xid", attempt.transaction as u32)
        );
        Ok(self.control.client().query_one(&query, &[]).await?.try_get(0)?)
    }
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

/// Each writable column's type as SQL writes it, by its name.
async fn column_types(client: &Client, table: &str) -> Result<HashMap<String, String>, WriteBackError> {
    let query = "select attname::text, format_type(atttypid, atttypmod) from pg_attribute
        where attrelid = $1::text::regclass and attnum > 0 and not attisdropped and attgenerated = ''";
    let rows = client.query(query, &[&table]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// SQL: a column's value in the letter's row, which is the statement's one parameter.
fn letter_value(column: &str, types: &HashMap<String, String>) -> Result<String, WriteBackError> {
    let kind = types.get(column).ok_or_else(|| WriteBackError::NoColumn(column.to_owned()))?;
    Ok(format!("($1::text::jsonb ->> {})::{kind}", literal(column)))
}

fn insert<'a>(
    table: &str,
    columns: impl Iterator<Item = &'a String> + Clone,
    value: impl Fn(&'a String) -> Result<String, WriteBackError>,
) -> Result<String, WriteBackError> {
    let names = Vec::from_iter(columns.clone().map(|name| identifier(name))).join(", ");
    let values = columns.map(value).collect::<Result<Vec<_>, _>>()?.join(", ");
    Ok(format!("insert into {table} ({names}) overriding system value select {values}"))
}
