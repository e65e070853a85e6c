//! Rows one at a time, by the simple query protocol: it needs no prepared statement, which a pooler may lose, and sends
//! every value as text.

use std::pin::Pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use tokio_postgres::{SimpleQueryMessage, SimpleQueryRow, SimpleQueryStream};

use crate::postgres::pgoutput::{Cell, RowBudget};
use crate::postgres::{Charset, Client, ControlError};

/// A query's rows on their way. The server sends no more than is taken: what waits, waits there and in the socket.
/// Dropping it leaves rows in the connection, which is then of no use.
pub(crate) struct Rows {
    stream: Pin<Box<SimpleQueryStream>>,
    charset: Arc<Charset>,
}

impl Rows {
    /// Sends `query`, whose select list comes from [`Table::columns`](super::Table::columns).
    ///
    /// # Errors
    /// When the connection is closed.
    pub(super) async fn of(client: &Client, query: &str, charset: Arc<Charset>) -> Result<Rows, ControlError> {
        Ok(Rows { stream: Box::pin(client.simple_query_raw(query).await?), charset })
    }

    /// The next row; `None` behind the last.
    ///
    /// # Errors
    /// What the server says, or that it is gone.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Cell>>, ControlError> {
        loop {
            match self.stream.next().await {
                Some(Ok(SimpleQueryMessage::Row(row))) if self.charset.is_utf8() => return Ok(Some(cells(&row))),
                Some(Ok(SimpleQueryMessage::Row(row))) => return Ok(Some(converted_cells(&row, &self.charset))),
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(error.into()),
                None => return Ok(None),
            }
        }
    }
}

/// Cuts a row to `max.row.bytes` as the stream does, and returns its former size.
pub(crate) fn limit_row(row: &mut [Cell], bytes_max: usize) -> usize {
    let length = |cell: &Cell| if let Cell::Text(text) = cell { text.len() } else { 0 };
    let bytes = row.iter().map(length).sum();
    if bytes > bytes_max {
        let mut budget = RowBudget::new(bytes_max);
        for cell in row {
            let Cell::Text(text) = cell else { continue };
            // Copied: as a slice the id would keep all of the row in memory.
            *cell = match budget.takes(text.len()) {
                true => Cell::Text(Bytes::copy_from_slice(text)),
                false => Cell::TooLarge { bytes: text.len() },
            };
        }
    }
    bytes
}

/// A row's values, slices of one allocation.
fn cells(row: &SimpleQueryRow) -> Vec<Cell> {
    let values = || (0..row.len()).map(|index| row.get(index));
    let size = values().flatten().map(str::len).sum();
    let mut text = BytesMut::with_capacity(size);
    values().flatten().for_each(|value| text.extend_from_slice(value.as_bytes()));
    let mut text: Bytes = text.freeze();
    values().map(|value| value.map_or(Cell::Null, |value| Cell::Text(text.split_to(value.len())))).collect()
}

/// The values of a row that was selected as hexadecimal bytes in the database's encoding.
fn converted_cells(row: &SimpleQueryRow, charset: &Charset) -> Vec<Cell> {
    let bytes = |index: usize| hex::decode(row.get(index)?).ok();
    let mut cells: Vec<Cell> =
        (0..row.len()).map(|index| bytes(index).map_or(Cell::Null, |bytes| Cell::Text(bytes.into()))).collect();
    charset.convert_row(&mut cells);
    cells
}
