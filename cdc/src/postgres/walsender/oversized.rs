//! A `pgoutput` message over `max.row.bytes`, up to a gigabyte: taken apart as it arrives, and what does not fit is dropped.
//!
//! What is left says which row it was, so that `on.error` can decide. The formats are drawn in `pgoutput/decode.rs`.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, Take};

use super::frames::{FRAME_BYTES_MAX, malformed};
use super::{Decoding, WalsenderError};
use crate::postgres::charset::Charset;
use crate::postgres::lsn::Lsn;
use crate::postgres::pgoutput::{
    self, Cell, Change, Decoded, Message, Needed, OldRow, Operation, RowBudget, TableMessage,
};

/// Bytes of an emitted message in which its prefix is looked for; a longer one is cut, and is nobody's.
const PREFIX_BYTES_MAX: u64 = 64 * 1024;

/// The rules by which the values of a row are kept.
pub(super) struct Keeping<'a> {
    pub(super) budget: RowBudget,
    /// By column. Those beyond its end are needed whole.
    pub(super) needed: &'a [Needed],
    pub(super) charset: &'a Charset,
}

impl Keeping<'_> {
    /// The number of bytes to keep of a value in this column, or `None` to drop it.
    pub(super) fn length(&mut self, column: usize, bytes: usize) -> Option<usize> {
        self.budget.keeps(bytes, self.needed.get(column).copied().unwrap_or_default())
    }

    /// The cell for the part that was `kept` of a value of so many `bytes`.
    pub(super) fn cell(&self, mut kept: Vec<u8>, bytes: usize) -> Cell {
        if kept.len() < bytes {
            kept.truncate(self.charset.whole_characters(&kept));
        }
        Cell::Text(kept.into())
    }
}

/// Reads `message` to its end. `needed` applies if it is a change.
pub(super) async fn read(
    message: &mut Take<impl AsyncRead + Unpin>,
    decoding: Decoding,
    needed: &[Needed],
    charset: &Charset,
) -> Result<Decoded, WalsenderError> {
    let budget = RowBudget::new(decoding.row_bytes_max);
    let read = match message.read_u8().await? {
        b'M' => Decoded::Message(emitted(message, budget, charset).await?),
        tag @ (b'U' | b'D') if !decoding.keeps_changes => {
            let operation = if tag == b'U' { Operation::Update } else { Operation::Delete };
            Decoded::Message(Message::Other { operation, relation_ids: vec![message.read_u32().await?] })
        }
        tag @ (b'I' | b'U' | b'D') => Decoded::Table(change(tag, message, Keeping { budget, needed, charset }).await?),
        // No row: a wide table's description, where the limit is very small.
        tag if message.limit() <= FRAME_BYTES_MAX as u64 => {
            let bytes = append(vec![tag], message.limit(), message).await?;
            pgoutput::decode_with(bytes.into(), &|name| Some(charset.decode_name(name)))?
        }
        _ => return Err(malformed("a length")),
    };
    pass_over(message.limit(), message).await?;
    Ok(read)
}

/// Both rows of an update share the budget.
async fn change(
    tag: u8,
    message: &mut (impl AsyncRead + Unpin),
    mut keeping: Keeping<'_>,
) -> Result<TableMessage, WalsenderError> {
    let relation_id = message.read_u32().await?;
    let marker = message.read_u8().await?;
    let cells = row(message, &mut keeping).await?;
    let is_key_only = marker == b'K';
    let change = match (tag, marker) {
        (b'I', _) => Change::Insert { new: cells },
        (b'U', b'N') => Change::Update { old: None, new: cells },
        (b'U', _) => {
            let _marker = message.read_u8().await?;
            Change::Update { old: Some(OldRow { is_key_only, cells }), new: row(message, &mut keeping).await? }
        }
        _ => Change::Delete { old: OldRow { is_key_only, cells } },
    };
    Ok(TableMessage::Change { relation_id, change })
}

async fn row(message: &mut (impl AsyncRead + Unpin), keeping: &mut Keeping<'_>) -> Result<Vec<Cell>, WalsenderError> {
    let mut row = Vec::new();
    for _ in 0..message.read_i16().await? {
        row.push(match message.read_u8().await? {
            b'n' => Cell::Null,
            b'u' => Cell::Unchanged,
            b't' => value(row.len(), message.read_u32().await?, message, keeping).await?,
            _ => return Err(malformed("a value")),
        });
    }
    Ok(row)
}

/// Reads a value of so many `bytes`, and keeps as much of it as its column needs, if the budget allows.
pub(super) async fn value(
    column: usize,
    bytes: u32,
    message: &mut (impl AsyncRead + Unpin),
    keeping: &mut Keeping<'_>,
) -> io::Result<Cell> {
    let length = keeping.length(column, bytes as usize);
    let kept = append(Vec::new(), length.unwrap_or(0) as u64, message).await?;
    if kept.len() < bytes as usize {
        pass_over(u64::from(bytes) - kept.len() as u64, message).await?;
    }
    let bytes = bytes as usize;
    Ok(if length.is_some() { keeping.cell(kept, bytes) } else { Cell::TooLarge { bytes } })
}

async fn emitted(
    message: &mut Take<impl AsyncRead + Unpin>,
    mut budget: RowBudget,
    charset: &Charset,
) -> io::Result<Message> {
    let transactional = message.read_u8().await? & 1 == 1;
    let lsn = Lsn::new(message.read_u64().await?);
    let length = message.limit();
    let front = append(Vec::new(), length.min(PREFIX_BYTES_MAX), message).await?;
    let prefix = front.split(|byte| *byte == 0).next().unwrap_or_default();
    // Behind the prefix are its end and the content's length.
    let start = prefix.len() + 5;
    let (prefix, bytes) = (charset.decode_name(prefix), (length as usize).saturating_sub(start));
    Ok(match front.get(start..) {
        Some(begun) if budget.takes(bytes) => {
            let content = append(begun.to_vec(), message.limit(), message).await?.into();
            Message::Emitted { transactional, lsn, prefix, content }
        }
        begun => {
            let beginning = begun.unwrap_or_default().to_vec().into();
            Message::EmittedTooLarge { transactional, lsn, prefix, bytes, beginning }
        }
    })
}

async fn append(mut front: Vec<u8>, bytes: u64, message: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let start = front.len();
    front.resize(start + bytes as usize, 0);
    message.read_exact(&mut front[start..]).await?;
    Ok(front)
}

async fn pass_over(bytes: u64, message: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let passed = tokio::io::copy(&mut message.take(bytes), &mut tokio::io::sink()).await?;
    if passed == bytes { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}
