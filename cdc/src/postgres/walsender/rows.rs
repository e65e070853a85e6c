//! An ordinary connection that returns rows exactly as the stream does: the same text, encoding and `max.row.bytes`.
//!
//! `tokio-postgres` cannot do that, because it buffers a whole row of up to a gigabyte. The settings are local to each
//! transaction, so the connection may go through a pooler.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::frames::{Buffered, DATA_ROW, ERROR, Frame, READY, malformed};
use super::oversized::Keeping;
use super::{SESSION_OPTIONS, Walsender, WalsenderError, oversized};
use crate::postgres::charset::Charset;
use crate::postgres::control::Control;
use crate::postgres::pgoutput::{Cell, Needed, RowBudget};
use crate::postgres::profile::READ_ROWS;
use crate::postgres::quoting::literal;
use crate::postgres::url::PostgresUrl;

/// Dropping it closes the connection, which is the only way to abandon a query.
pub(crate) struct RowReader {
    connection: Walsender,
    /// The statements that precede each query.
    settings: String,
    row_bytes_max: usize,
    /// The needs of the current query's columns.
    needed: Vec<Needed>,
    /// The size of the last row as it was sent.
    sent_bytes: usize,
}

impl RowReader {
    /// The server lists the connection as `pillion <name>`.
    pub(crate) async fn connect(url: &PostgresUrl, name: &str, row_bytes_max: usize) -> Result<Self, WalsenderError> {
        let options = Some(("options", url.options())).filter(|(_, options)| !options.is_empty());
        let mut connection = Walsender::open(url, name, options.as_slice()).await?;
        let encoding = connection.command("SHOW server_encoding").await?.pop().unwrap_or_default();
        if encoding != "UTF8" {
            let charset = async { Charset::load(Control::connect(url).await?.client()).await };
            connection.charset = Arc::new(charset.await.map_err(|error| WalsenderError::Lost(error.into()))?);
        }
        let formats = SESSION_OPTIONS.split("-c ").skip(1).map(|setting| format!("SET LOCAL {setting};"));
        let encoding = format!("SET LOCAL client_encoding = {};", literal(&encoding));
        let settings = formats.chain([READ_ROWS.to_string(), encoding]).collect();
        Ok(RowReader { connection, settings, row_bytes_max, needed: Vec::new(), sent_bytes: 0 })
    }

    /// Runs statements whose result is known to be small, and returns the rows of all of them.
    pub(crate) async fn rows(&mut self, statements: &str) -> Result<Vec<Vec<Cell>>, WalsenderError> {
        self.needed_rows(statements, Vec::new()).await
    }

    /// As [`rows`](Self::rows), with only the `needed` part of each column.
    pub(crate) async fn needed_rows(
        &mut self,
        statements: &str,
        needed: Vec<Needed>,
    ) -> Result<Vec<Vec<Cell>>, WalsenderError> {
        self.start(statements).await?;
        self.keep_only(needed);
        let mut rows = Vec::new();
        while let Some(row) = self.next_row().await? {
            rows.push(row);
        }
        Ok(rows)
    }

    /// Sends statements. Their rows must be read to the end with [`next_row`](Self::next_row).
    pub(crate) async fn start(&mut self, statements: &str) -> Result<(), WalsenderError> {
        self.needed.clear();
        // The encoding is restored so that the next query of an open transaction can be sent as UTF-8 too.
        let query = format!("{}{statements};SET LOCAL client_encoding = 'UTF8'", self.settings);
        Ok(self.connection.send(|bytes| frontend::query(&query, bytes)).await?)
    }

    /// Keeps only the `needed` part of each column, until the next [`start`](Self::start).
    pub(crate) fn keep_only(&mut self, needed: Vec<Needed>) {
        self.needed = needed;
    }

    /// The size of the last row as the server sent it.
    pub(crate) fn sent_bytes(&self) -> usize {
        self.sent_bytes
    }

    /// The next row of any of the statements, or `None` after the last statement.
    pub(crate) async fn next_row(&mut self) -> Result<Option<Vec<Cell>>, WalsenderError> {
        let (frames, budget) = (&mut self.connection.frames, RowBudget::new(self.row_bytes_max));
        let keeping = Keeping { budget, needed: &self.needed, charset: &self.connection.charset };
        let mut row = loop {
            match frames.buffered(self.row_bytes_max)? {
                Buffered::Frame(Frame { tag: DATA_ROW, body }) => {
                    self.sent_bytes = body.len();
                    break cells(body, keeping).ok_or_else(|| malformed("a row"))?;
                }
                Buffered::Oversized(length) => {
                    self.sent_bytes = length;
                    break oversized_cells(&mut frames.body(length), keeping).await?;
                }
                Buffered::Frame(Frame { tag: READY, .. }) => return Ok(None),
                Buffered::Frame(frame @ Frame { tag: ERROR, .. }) => {
                    // After a fatal error the server closes the connection instead.
                    let _ = self.connection.until_ready().await;
                    return Err(frame.into_error());
                }
                Buffered::Frame(_) => {}
                Buffered::Lacking(bytes) => frames.fill(bytes).await?,
            }
        };
        if !self.connection.charset.is_utf8() {
            self.connection.charset.convert_row(&mut row);
        }
        Ok(Some(row))
    }
}

/// DataRow: `count:i16 × { length:i32 bytes }`, −1 for NULL.
fn cells(mut body: Bytes, mut keeping: Keeping<'_>) -> Option<Vec<Cell>> {
    let count = body.try_get_u16().ok()?.into();
    let mut row = Vec::with_capacity(count);
    for _ in 0..count {
        row.push(match usize::try_from(body.try_get_i32().ok()?) {
            Err(_) => Cell::Null,
            Ok(bytes) => {
                let value = (bytes <= body.len()).then(|| body.split_to(bytes))?;
                match keeping.length(row.len(), bytes) {
                    None => Cell::TooLarge { bytes },
                    Some(_) if keeping.needed.is_empty() => Cell::Text(value),
                    // A slice would keep the dropped parts in memory.
                    Some(length) => keeping.cell(value[..length].to_vec(), bytes),
                }
            }
        });
    }
    Some(row)
}

/// As [`cells`], but values that exceed the budget never reach memory.
async fn oversized_cells(body: &mut (impl AsyncRead + Unpin), mut keeping: Keeping<'_>) -> std::io::Result<Vec<Cell>> {
    let mut row = Vec::new();
    for _ in 0..body.read_u16().await? {
        row.push(match u32::try_from(body.read_i32().await?) {
            Err(_) => Cell::Null,
            Ok(bytes) => oversized::value(row.len(), bytes, body, &mut keeping).await?,
        });
    }
    Ok(row)
}
