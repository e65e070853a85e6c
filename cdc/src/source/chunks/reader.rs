//! Reads chunks and commits their watermarks, on a connection of its own that is open only while there is work.

use std::time::Duration;

use pillion_trace_context::causes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::query::{self, KeyColumn};
use super::room::Room;
use crate::capture::CaptureOptions;
use crate::capture::Probe;
use crate::capture::snapshot::{
    CHUNK_BYTES_MAX, Failure, Read, Rows, Visibility, Wait, column_indexes, row_bytes, scan_index, stored_key,
};
use crate::catalog::CapturedTable;
use crate::config::ConnectorConfig;
use crate::postgres::pgoutput::Cell;
use crate::postgres::quoting::literal;
use crate::postgres::walsender::{RowReader, WalsenderError};
use crate::postgres::{Lsn, PostgresUrl};

pub(super) const WATERMARK_PREFIX: &str = "pillion.watermark";
/// Precedes the read's id in the watermark of a scan's start.
pub(super) const START: &str = "start:";
/// The rows of a table's first chunk. Later chunks are sized by the bytes per row, up to the maximum.
const FIRST_ROWS: usize = 256;
const ROWS_MAX: usize = 8192;
/// The server may send this many times a chunk's bytes in values that are truncated. That keeps its transaction short.
const SENT_RATIO_MAX: usize = 32;
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Applies if the server stops responding; its own timeouts and the wait for writers are shorter.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A read, and the room that its table has to fit into.
pub(super) type Order = (Read, Option<Room>);
/// A read's id and result. Rows are followed by a failure if their watermark could not be committed.
pub(super) type Outcome = (u64, Result<Rows, Failure>);

pub(crate) struct Reader {
    url: PostgresUrl,
    name: String,
    options: CaptureOptions,
    row_bytes_max: usize,
    rows_max: usize,
    /// `None` after a failure, which may leave a transaction open.
    connection: Option<RowReader>,
    /// The table that was read last, and the number of its rows that fill a chunk.
    sizing: (u32, usize),
}

/// What a chunk's transaction sees of the table.
struct Description {
    visibility: Visibility,
    key: Vec<KeyColumn>,
    rows_estimated: Option<u64>,
}

/// Commits a logical message. The commit is flushed, so that it is streamed at once, but waits for no standby.
pub(crate) fn emit_statement(prefix: &str, content: &str) -> String {
    let (prefix, content) = (literal(prefix), literal(content));
    format!(
        "begin read write; set local synchronous_commit = local;
        select pg_logical_emit_message(true, {prefix}, {content}::text); commit"
    )
}

impl Reader {
    pub(crate) fn new(config: &ConnectorConfig, url: &PostgresUrl, rows_max: Option<usize>) -> Reader {
        Reader {
            url: url.clone(),
            name: format!("{} snapshot", config.slot),
            options: config.capture.clone(),
            row_bytes_max: config.row_bytes_max,
            rows_max: rows_max.unwrap_or(ROWS_MAX),
            connection: None,
            sizing: (0, FIRST_ROWS),
        }
    }

    pub(super) async fn run(
        mut self,
        nonce: String,
        mut reads: mpsc::Receiver<Order>,
        outcomes: mpsc::Sender<Outcome>,
    ) {
        loop {
            let (read, room) = match timeout(IDLE_TIMEOUT, reads.recv()).await {
                Ok(Some(read)) => read,
                Ok(None) => return,
                Err(_) => {
                    self.connection = None;
                    continue;
                }
            };
            let work = async {
                if let Some(room) = room
                    && !self.fits(&read, room).await?
                {
                    return Err(Failure::TooLarge);
                }
                if read.marks_start {
                    self.mark(&format!("{nonce}{START}{}", read.id)).await?;
                }
                let rows = self.read(&read).await?;
                let _ = outcomes.send((read.id, Ok(rows))).await;
                self.mark(&format!("{nonce}{}", read.id)).await
            };
            let result = timeout(RESPONSE_TIMEOUT, work).await;
            if let Err(failure) = result.unwrap_or_else(|_| Err(Failure::Other("the server does not respond".into()))) {
                let _ = outcomes.send((read.id, Err(failure))).await;
            }
        }
    }

    async fn connect(&mut self) -> Result<RowReader, WalsenderError> {
        match self.connection.take() {
            Some(connection) => Ok(connection),
            None => RowReader::connect(&self.url, &self.name, self.row_bytes_max).await,
        }
    }

    /// Runs statements outside a chunk's transaction.
    async fn rows(&mut self, statements: &str) -> Result<Vec<Vec<Cell>>, Failure> {
        let mut connection = self.connect().await?;
        let rows = connection.rows(statements).await?;
        self.connection = Some(connection);
        Ok(rows)
    }

    /// Commits a watermark.
    pub(super) async fn mark(&mut self, content: &str) -> Result<(), Failure> {
        self.rows(&emit_statement(WATERMARK_PREFIX, content)).await.map(drop)
    }

    /// A position after every commit so far.
    pub(crate) async fn wal_end(&mut self) -> Result<Lsn, Failure> {
        let rows = self.rows("select pg_current_wal_insert_lsn()").await?;
        rows.first()
            .and_then(|row| text(row, 0).parse().ok())
            .ok_or_else(|| Failure::Other("the server's WAL position cannot be read".into()))
    }

    /// The first of `probes` that does not hold. `horizon` is the transaction before which a row counts as old.
    pub(super) async fn probe(
        &mut self,
        table: &CapturedTable,
        probes: &[Probe],
        horizon: u32,
    ) -> Result<Option<Probe>, Failure> {
        for probe in probes {
            let (Probe::IsEmpty(oid) | Probe::HasOldRow(oid, _)) = *probe;
            let partition = self.rows(&query::describe_partition(oid)).await?.pop().unwrap_or_default();
            let holds = match probe {
                Probe::IsEmpty(_) => text(&partition, 0) == "t",
                Probe::HasOldRow(..) => {
                    !self.rows(&query::old_row(table, oid, &text(&partition, 1), horizon)).await?.is_empty()
                }
            };
            if !holds {
                return Ok(Some(*probe));
            }
        }
        Ok(None)
    }

    async fn fits(&mut self, read: &Read, room: Room) -> Result<bool, Failure> {
        let number =
            |rows: &[Vec<Cell>], index| rows.first().and_then(|row| text(row, index).parse().ok()).unwrap_or(0);
        let bytes: u64 = number(&self.rows(&query::size(read.table.details.oid)).await?, 0);
        let sample = self.rows(&query::sample(&read.table, bytes)).await?;
        Ok(room.fits(number(&sample, 0), number(&sample, 1).max(bytes), read.unchecked_bytes_max).await)
    }

    /// Reads one chunk in one short transaction.
    pub(crate) async fn read(&mut self, read: &Read) -> Result<Rows, Failure> {
        let oid = read.table.details.oid;
        let mut connection = self.connect().await?;
        match read.wait {
            Wait::Nothing => {}
            Wait::Writers(limit) => wait_for_writers(&mut connection, oid, limit).await?,
            Wait::Delay => sleep(POLL_INTERVAL).await,
        }
        let Description { visibility, key, rows_estimated } = begin(&mut connection, read).await?;
        let order = query::order(&key);
        if read.order.as_ref().is_some_and(|expected| expected.signature != order.signature) {
            return Err(Failure::OrderChanged);
        }
        let indexes = column_indexes(&read.table.columns, order.columns.iter()).ok_or(Failure::TableChanged)?;
        connection.rows(&query::check_bounds(read, &key)).await.map_err(invalid_key)?;
        let mut end = read.upper.clone();
        if read.order.is_none() && end.is_none() {
            let last = connection.rows(&query::select(read, &key, "desc", 1)).await?;
            end = last.first().and_then(|row| stored_key(row, &indexes));
        }

        let limit = if self.sizing.0 == oid { self.sizing.1 } else { FIRST_ROWS }.min(self.rows_max);
        connection.start(&format!("{}; commit", query::select(read, &key, "asc", limit))).await?;
        connection.keep_only(self.options.needed(&read.table.name, &read.table.details, &read.table.columns));
        let (mut rows, mut bytes) = (Vec::with_capacity(limit), 0);
        // Two chunks may be in memory, and their records are several times as large.
        let bytes_max = self.options.memory_budget.map_or(CHUNK_BYTES_MAX, |budget| CHUNK_BYTES_MAX.min(budget / 12));
        // If the rows are larger than expected, the rest of them is abandoned with the connection.
        while bytes < bytes_max || rows.len() == limit {
            let Some(row) = connection.next_row().await? else {
                self.connection = Some(connection);
                break;
            };
            bytes += row_bytes(&row).max(connection.sent_bytes() / SENT_RATIO_MAX);
            rows.push(row);
        }
        if let Some(row_bytes) = bytes.checked_div(rows.len()) {
            self.sizing = (oid, (bytes_max * 2 / 3 / row_bytes).max(1));
        }

        let is_reread = read.order.is_some() && matches!(read.lower, std::ops::Bound::Included(_));
        let mut cursor = None;
        if (rows.len() == limit || self.connection.is_none()) && !is_reread {
            // The next chunk reads the rows after the last key that can be stored.
            let stored = rows.iter().enumerate().rev().find_map(|(at, row)| Some((at, stored_key(row, &indexes)?)));
            let reason = "the keys of a whole chunk are longer than 4 KiB or are not valid text. Change them, or stop the snapshot";
            let (at, last) = stored.ok_or_else(|| Failure::Other(reason.into()))?;
            rows.truncate(at + 1);
            cursor = Some(last).filter(|last| end.as_ref() != Some(last));
        }
        Ok(Rows { rows, bytes, visibility, order, cursor, end, rows_estimated })
    }
}

/// Waits until the transactions that are writing to the table now have ended. It holds no lock meanwhile.
async fn wait_for_writers(connection: &mut RowReader, oid: u32, limit: Duration) -> Result<(), Failure> {
    let (query, deadline) = (query::writers(oid), Instant::now() + limit);
    let mut writers = connection.rows(&query).await?;
    while let Some(writer) = writers.first() {
        if Instant::now() >= deadline {
            let xid = text(writer, 0);
            return Err(Failure::Other(format!(
                "transaction {xid} has written to the table and is still open. Look for it in pg_stat_activity (backend_xid) or pg_prepared_xacts"
            )));
        }
        sleep(POLL_INTERVAL).await;
        let current = connection.rows(&query).await?;
        writers.retain(|writer| current.contains(writer));
    }
    Ok(())
}

/// Opens the transaction, and checks that it sees the table as `read` describes it.
async fn begin(connection: &mut RowReader, read: &Read) -> Result<Description, Failure> {
    let index = scan_index(&read.table).ok_or(Failure::TableChanged)?;
    let rows = connection.rows(&query::begin(read, index)).await?;
    let (row, columns) = rows.split_first().ok_or(Failure::TableChanged)?;
    let column = |row: &Vec<Cell>| {
        let [name, signature, type_name, conversion, schema] = std::array::from_fn(|index| text(row, index));
        KeyColumn { name, signature, type_name, conversion, schema }
    };
    let key: Vec<KeyColumn> = columns.iter().map(column).collect();
    let [snapshot, is_standby, hides_rows, is_current, rows_estimated] = std::array::from_fn(|index| text(row, index));
    let reason = if is_standby == "t" {
        "the server is a standby, on which a snapshot cannot write its watermarks. Connect to the primary, or set snapshot.mode=no_data"
    } else if is_current != "t" || !key.iter().map(|column| &column.name).eq(&index.columns) {
        return Err(Failure::TableChanged);
    } else if hides_rows == "t" {
        "row-level security may hide rows from the role. Give it BYPASSRLS, or a SELECT policy with USING (true)"
    } else if let Some(visibility) = Visibility::parse(&snapshot) {
        return Ok(Description { visibility, key, rows_estimated: rows_estimated.parse().ok() });
    } else {
        "the server's list of open transactions cannot be read. Raise max.row.bytes"
    };
    Err(Failure::Other(reason.into()))
}

/// A value of a catalog query; empty for NULL.
fn text(row: &[Cell], index: usize) -> String {
    match row.get(index) {
        Some(Cell::Text(value)) => String::from_utf8_lossy(value).into_owned(),
        _ => String::new(),
    }
}

/// Input functions raise all kinds of errors. Only privileges (42501) and the server's state (5…) are other causes.
fn invalid_key(error: WalsenderError) -> Failure {
    match error.sql_state() {
        state if state.is_empty() || state == "42501" || state.starts_with('5') => error.into(),
        _ => Failure::InvalidKey,
    }
}

impl From<WalsenderError> for Failure {
    fn from(error: WalsenderError) -> Failure {
        Failure::Other(match error.sql_state() {
            // The table, its schema or a column was renamed or dropped.
            "42P01" | "3F000" | "42703" => return Failure::TableChanged,
            "55P03" => return Failure::Locked,
            "42501" => format!("{error}. The role needs SELECT on the table and EXECUTE on pg_logical_emit_message"),
            // The message of a data exception may quote a value.
            state if state.starts_with("22") => format!("a row cannot be read or filtered (SQLSTATE {state})"),
            _ => causes::text(&error),
        })
    }
}
