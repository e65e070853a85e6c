//! The fixed-size summary of a captured table's row or record.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};

use crate::capture::stored::Content;
use crate::capture::{Layout, hash};
use crate::readback::{Entry, Keyed, key_hash};

/// The partition number that stands for the table. It sorts before the records of the same key.
pub(super) const ROW: i32 = -1;
/// Fields are hashed in this many groups, so that a TOAST placeholder hides only its own group.
const GROUPS: usize = 16;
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
    groups: [u32; GROUPS],
    /// One bit for each group with a placeholder.
    unavailable: u16,
    /// Padded with zeroes.
    key_text: [u8; KEY_TEXT_BYTES],
}

impl Summary {
    /// `positions` are the layout's fields, and `unavailable` is the header that lists those with a placeholder.
    pub(super) fn of(
        (table, layout, positions): (u16, &Layout, &BTreeMap<String, usize>),
        key: &[u8],
        content: Content,
        unavailable: Option<&[u8]>,
    ) -> Summary {
        let group = |name: &String| positions.get(name).copied().unwrap_or(0) % GROUPS;
        let (mut groups, mut key_text) = ([0_u32; GROUPS], [0; KEY_TEXT_BYTES]);
        let kind = match content {
            Content::Row(fields) => {
                for (name, value) in &fields {
                    groups[group(name)] =
                        groups[group(name)].wrapping_add(hash([name, "\0", value].concat().as_bytes()));
                }
                Kind::Row
            }
            Content::Deleted | Content::Truncated => Kind::Deleted,
            Content::Unknown => Kind::Unknown,
        };
        let names: Vec<String> = unavailable.and_then(|names| serde_json::from_slice(names).ok()).unwrap_or_default();
        key_text.iter_mut().zip(layout.key_text(key).bytes()).for_each(|(stored, byte)| *stored = byte);
        Summary {
            table,
            kind,
            commit: 0,
            groups,
            unavailable: names.iter().fold(0, |bits, name| bits | 1 << group(name)),
            key_text,
        }
    }

    pub(super) fn at(self, key: &[u8], partition: i32, offset: i64) -> Keyed<Summary> {
        Keyed { key: key_hash(&[&self.table.to_be_bytes(), key].concat()), partition, offset, summary: self }
    }

    /// Whether this record has the row's values, as far as it has values.
    pub(super) fn has_fields_of(&self, row: &Summary) -> bool {
        (0..GROUPS).all(|group| self.unavailable & 1 << group != 0 || self.groups[group] == row.groups[group])
    }

    pub(super) fn key_text(&self) -> String {
        let text = String::from_utf8_lossy(&self.key_text);
        if text.ends_with('\0') { text.trim_end_matches('\0').to_owned() } else { format!("{text}…") }
    }
}

impl Entry for Summary {
    const SIZE: usize = 13 + 4 * GROUPS + KEY_TEXT_BYTES;

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u16(self.table);
        bytes.put_u8(self.kind as u8);
        bytes.put_u64(self.commit);
        self.groups.iter().for_each(|group| bytes.put_u32(*group));
        bytes.put_u16(self.unavailable);
        bytes.put_slice(&self.key_text);
    }

    fn decode(bytes: &mut &[u8]) -> Summary {
        Summary {
            table: bytes.get_u16(),
            kind: [Kind::Row, Kind::Deleted, Kind::Unknown, Kind::Recent, Kind::Shared][usize::from(bytes.get_u8())],
            commit: bytes.get_u64(),
            groups: std::array::from_fn(|_| bytes.get_u32()),
            unavailable: bytes.get_u16(),
            key_text: std::array::from_fn(|_| bytes.get_u8()),
        }
    }
}
