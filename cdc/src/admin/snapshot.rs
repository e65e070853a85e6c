//! Asks a table connector to start or stop a snapshot. The request is a logical message, so it waits in the WAL if the
//! connector is not running, and it is applied exactly once.

use std::ops::Bound;
use std::sync::Arc;

use thiserror::Error;

use crate::capture::snapshot::{Failure, REQUEST_PREFIX, Read, Request, Wait, scan_index};
use crate::catalog::CapturedTable;
use crate::config::ConnectorConfig;
use crate::postgres::{Control, ControlError, TableName};
use crate::preflight;
use crate::source::chunks::{NO_KEY, Reader, emit_statement};

/// A request to a table connector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotRequest {
    /// Publish the table's rows again, after any snapshot of it that is running.
    Start {
        /// The first key: the values of the key's columns, or of its first columns, as PostgreSQL prints them. Empty for
        /// the start of the table.
        from: Vec<String>,
        /// The last key, in the same form.
        to: Vec<String>,
    },
    /// Cancel the table's running and waiting snapshots.
    Stop,
}

/// A request was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotRequested {
    /// There is nothing to report.
    Sent,
    /// The requested range has no rows at present.
    NoRows,
}

/// A request was not sent.
#[derive(Debug, Error)]
pub enum SnapshotRequestError {
    /// The database cannot be reached, or refused a statement.
    #[error(transparent)]
    Database(#[from] ControlError),
    /// The connector could not carry it out. The text gives the cause and the fix.
    #[error("{0}")]
    Refused(String),
}

/// Checks a request against the database, and sends it to the connector of `config`'s slot.
///
/// # Errors
/// The slot does not exist, the table is not captured or cannot be read, or a key is not valid.
pub async fn request_snapshot(
    config: &ConnectorConfig,
    table: &TableName,
    request: &SnapshotRequest,
) -> Result<SnapshotRequested, SnapshotRequestError> {
    let control = connect(config).await?;
    let mut message = Request { slot: config.slot.clone(), table: table.to_string(), ..Request::default() };
    let tables = preflight::captured::list(config, &preflight::captured::load(control.client(), config).await?);
    let captured = find(config, &tables, &message)?;
    let mut outcome = SnapshotRequested::Sent;
    match request {
        SnapshotRequest::Start { from, to } => {
            [message.from, message.to] = [from, to].map(|key| (!key.is_empty()).then(|| key.clone()));
            match try_read(config, &control, captured, &message).await {
                Ok(found) => outcome = found,
                Err(reason) => return refused(format!("table {table} cannot be snapshotted: {reason}")),
            }
        }
        SnapshotRequest::Stop => message.stop = true,
    }
    send(&control, &message).await.map(|()| outcome)
}

/// Asks the connector of `config`'s slot to resynchronize `tables`, or all that it reports as stale if there are none.
/// With `dismiss`, it ends the reports instead.
///
/// # Errors
/// As [`request_snapshot`]. Nothing is sent if one of the tables is refused.
pub async fn request_resync(
    config: &ConnectorConfig,
    tables: &[TableName],
    dismiss: bool,
) -> Result<(), SnapshotRequestError> {
    let control = connect(config).await?;
    let request = |table| Request { slot: config.slot.clone(), table, resync: !dismiss, dismiss, ..Request::default() };
    if tables.is_empty() {
        return send(&control, &request(String::new())).await;
    }
    let listed = preflight::captured::list(config, &preflight::captured::load(control.client(), config).await?);
    let messages: Vec<Request> = tables.iter().map(|table| request(table.to_string())).collect();
    for message in &messages {
        let captured = find(config, &listed, message)?;
        if !dismiss && let Err(reason) = try_read(config, &control, captured, message).await {
            return refused(format!("table {} cannot be resynchronized: {reason}", message.table));
        }
    }
    for message in &messages {
        send(&control, message).await?;
    }
    Ok(())
}

fn refused<T>(reason: String) -> Result<T, SnapshotRequestError> {
    Err(SnapshotRequestError::Refused(reason))
}

async fn connect(config: &ConnectorConfig) -> Result<Control, SnapshotRequestError> {
    if !config.capture.is_enabled() {
        return refused(
            "the connector reads an outbox. Use `pillion outbox republish --from TIME` to publish it again".into(),
        );
    }
    let (control, slot) = (Control::connect(&config.postgres).await?, &config.slot);
    if preflight::slot_state(&control, slot).await?.is_none_or(|state| state.database != control.url().database()) {
        return refused(format!("the database has no replication slot {slot}. Name the connector's slot with --slot"));
    }
    Ok(control)
}

fn find<'a>(
    config: &ConnectorConfig,
    tables: &'a [CapturedTable],
    request: &Request,
) -> Result<&'a CapturedTable, SnapshotRequestError> {
    let (table, publication) = (&request.table, &config.publication);
    tables.iter().find(|captured| request.names(captured)).map_or_else(
        || refused(format!("table {table} is not captured. It must exist, match table.include.list, and be in publication {publication}")),
        Ok,
    )
}

async fn send(control: &Control, request: &Request) -> Result<(), SnapshotRequestError> {
    control.client().batch_execute(&emit_statement(REQUEST_PREFIX, &request.encode())).await.or_else(|error| {
        let reason = ControlError::from(error).safe_message();
        refused(format!(
            "the request cannot be written: {reason}. It needs the primary server, and EXECUTE on pg_logical_emit_message"
        ))
    })
}

/// Reads the first row as the connector will.
async fn try_read(
    config: &ConnectorConfig,
    control: &Control,
    table: &CapturedTable,
    request: &Request,
) -> Result<SnapshotRequested, String> {
    let key = &scan_index(table).ok_or(NO_KEY)?.columns;
    let with_key = |reason| format!("{reason}. The key is ({})", key.join(", "));
    request.check_keys(key.len()).map_err(with_key)?;
    let (lower, upper) = (request.from.clone().map_or(Bound::Unbounded, Bound::Included), request.to.clone());
    let read =
        Read { lower, upper, allows_new_partitions: true, ..Read::first(Arc::new(table.clone()), Wait::Nothing) };
    match Reader::new(config, control.url(), Some(1)).read(&read).await {
        Ok(first) if first.rows.is_empty() => Ok(SnapshotRequested::NoRows),
        // The connector waits until these have passed.
        Ok(_) | Err(Failure::TableChanged | Failure::OrderChanged | Failure::Locked | Failure::TooLarge) => {
            Ok(SnapshotRequested::Sent)
        }
        Err(Failure::InvalidKey) => Err(with_key("a bound is not a valid value of its column")),
        Err(Failure::Other(reason)) => Err(reason),
    }
}
