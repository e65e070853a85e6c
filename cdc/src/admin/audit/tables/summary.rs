//! The fixed-size summary of a captured table's row or record.

use bytes::{Buf, BufMut};

use crate::capture::stored::Content;
use crate::capture::{Layout, hash};
use crate::readback::{Entry, Keyed, key_hash};

/// The partition number that stands for the table. It sorts before the records of the same key.
pub(super) const ROW: i32 = -1;
const KEY_TEXT_BYTES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Row,
    Deleted,
    /// Its fields cannot be read.
    Unknown,
    /// It was committed during the audit.
    Recent,
    /// It shows a row, which may be that of another table with the same topic.
    Shared,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Summary {
    pub(super) table: u16,
    pub(super) kind: Kind,
    /// The commit LSN of a record, or 0.
    pub(super) commit: u64,
    /// A hash of the fields. A placeholder makes it differ, as any other wrong value does.
    fields: u64,
    /// Padded with zeroes.
    key_text: [u8; KEY_TEXT_BYTES],
}

impl Summary {
    pub(super) fn of(table: u16, layout: &Layout, key: &[u8], content: Content) -> Summary {
        let (kind, fields) = match content {
            Content::Row(fields) => {
                let hashes = fields.iter().map(|(name, value)| hash([name, "\0", value].concat().as_bytes()));
                (Kind::Row, hashes.map(u64::from).fold(0, u64::wrapping_add))
            }
            Content::Deleted | Content::Truncated => (Kind::Deleted, 0),
            Content::Unknown => (Kind::Unknown, 0),
        };
        let mut key_text = [0; KEY_TEXT_BYTES];
        key_text.iter_mut().zip(layout.key_text(key).bytes()).for_each(|(stored, byte)| *stored = byte);
        Summary { table, kind, commit: 0, fields, key_text }
    }

    pub(super) fn at(self, key: &[u8], partition: i32, offset: i64) -> Keyed<Summary> {
        Keyed { key: key_hash(&[&self.table.to_be_bytes(), key].concat()), partition, offset, summary: self }
    }

    /// Whether this record has the row's values.
    pub(super) fn has_fields_of(&self, row: &Summary) -> bool {
        self.fields == row.fields
    }

    pub(super) fn key_text(&self) -> String {
        let text = String::from_utf8_lossy(&self.key_text);
        if text.ends_with('\0') { text.trim_end_matches('\0').to_owned() } else { format!("{text}…") }
    }
}

impl Entry for Summary {
    const SIZE: usize = 19 + KEY_TEXT_BYTES;

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u16(self.table);
        bytes.put_u8(self.kind as u8);
        bytes.put_u64(self.commit);
        bytes.put_u64(self.fields);
        bytes.put_slice(&self.key_text);
    }

    fn decode(bytes: &mut &[u8]) -> Summary {
        Summary {
            table: bytes.get_u16(),
            kind: [Kind::Row, Kind::Deleted, Kind::Unknown, Kind::Recent, Kind::Shared][usize::from(bytes.get_u8())],
            commit: bytes.get_u64(),
            fields: bytes.get_u64(),
            key_text: std::array::from_fn(|_| bytes.get_u8()),
        }
    }
}
