//! An ordinary connection that returns rows exactly as the stream does: the same text, encoding and `max.row.bytes`.
//!
//! `tokio-postgres` cannot do that, because it buffers a whole row of up to a gigabyte. The settings are local to each
//! transaction, so the connection may go through a pooler.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::frames::{Buffered, DATA_ROW, ERROR, Frame, READY, malformed};
use super::{SESSION_OPTIONS, Walsender, WalsenderError, oversized};
use crate::postgres::charset::Charset;
use crate::postgres::control::Control;
use crate::postgres::pgoutput::{Cell, RowBudget};
use crate::postgres::quoting::literal;
use crate::postgres::url::PostgresUrl;

/// Bounds how long a lock is awaited or held, also if the client stalls.
const TIMEOUTS: &str = "SET LOCAL lock_timeout = '1s'; SET LOCAL statement_timeout = '60s';
    SET LOCAL idle_in_transaction_session_timeout = '60s';";

/// Dropping it closes the connection, which is the only way to abandon a query.
pub(crate) struct RowReader {
    connection: Walsender,
    /// The statements that precede each query.
    settings: String,
    row_bytes_max: usize,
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
        let settings = formats.chain([TIMEOUTS.to_owned(), encoding]).collect();
        Ok(RowReader { connection, settings, row_bytes_max })
    }

    /// Runs statements whose result is known to be small, and returns the rows of all of them.
    pub(crate) async fn rows(&mut self, statements: &str) -> Result<Vec<Vec<Cell>>, WalsenderError> {
        self.start(statements).await?;
        let mut rows = Vec::new();
        while let Some(row) = self.next_row().await? {
            rows.push(row);
        }
        Ok(rows)
    }

    /// Sends statements. Their rows must be read to the end with [`next_row`](Self::next_row).
    pub(crate) async fn start(&mut self, statements: &str) -> Result<(), WalsenderError> {
        // The encoding is restored so that the next query of an open transaction can be sent as UTF-8 too.
        let query = format!("{}{statements};SET LOCAL client_encoding = 'UTF8'", self.settings);
        Ok(self.connection.send(|bytes| frontend::query(&query, bytes)).await?)
    }

    /// The next row of any of the statements, or `None` after the last statement.
    pub(crate) async fn next_row(&mut self) -> Result<Option<Vec<Cell>>, WalsenderError> {
        let (frames, budget) = (&mut self.connection.frames, RowBudget::new(self.row_bytes_max));
        let mut row = loop {
            match frames.buffered(self.row_bytes_max)? {
                Buffered::Frame(Frame { tag: DATA_ROW, body }) => {
                    break cells(body, budget).ok_or_else(|| malformed("a row"))?;
                }
                Buffered::Oversized(length) => break oversized_cells(&mut frames.body(length), budget).await?,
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
fn cells(mut body: Bytes, mut budget: RowBudget) -> Option<Vec<Cell>> {
    let count = body.try_get_u16().ok()?.into();
    let mut row = Vec::with_capacity(count);
    for _ in 0..count {
        row.push(match usize::try_from(body.try_get_i32().ok()?) {
            Err(_) => Cell::Null,
            Ok(bytes) => {
                let value = (bytes <= body.len()).then(|| body.split_to(bytes))?;
                if budget.takes(bytes) { Cell::Text(value) } else { Cell::TooLarge { bytes } }
            }
        });
    }
    Some(row)
}

/// As [`cells`], but values that exceed the budget never reach memory.
async fn oversized_cells(body: &mut (impl AsyncRead + Unpin), mut budget: RowBudget) -> std::io::Result<Vec<Cell>> {
    let mut row = Vec::new();
    for _ in 0..body.read_u16().await? {
        row.push(match u32::try_from(body.read_i32().await?) {
            Err(_) => Cell::Null,
            Ok(bytes) => oversized::value(bytes, body, &mut budget).await?,
        });
    }
    Ok(row)
}
