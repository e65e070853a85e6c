//! The fixed-size summaries of rows and records that are sorted and compared.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use ring::digest::{SHA256, digest};

use crate::readback::Entry;

/// The longest id that is kept in full. A UUID has 36 bytes.
const ID_BYTES: usize = 47;
/// A longer id is kept as a prefix of this length and 128 bits of its digest.
const PREFIX_BYTES: usize = ID_BYTES - 16;

/// The topic number of dead letters. It sorts first, so an id's dead letters are known before its rows are compared.
pub(super) const DEAD_LETTERS: u32 = 0;
/// The topic number of rows that cannot be routed.
pub(super) const NO_TOPIC: u32 = u32::MAX;
/// Topics of one audit.
const TOPICS_MAX: usize = 100_000;

/// The value of a record's `id` header. The last byte is its length, or 255 if it is abbreviated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id([u8; ID_BYTES + 1]);

/// An event's identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) id: Id,
    /// A number from [`TopicNames`], [`DEAD_LETTERS`] or [`NO_TOPIC`].
    pub(super) topic: u32,
}

/// A row's location. The order is that in which the rows of a table were written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Place {
    /// The OID of the outbox table.
    pub(super) table: u32,
    /// The time at which the row was written, in microseconds since the Unix epoch.
    pub(super) time: Option<i64>,
    /// The system columns `xmin`, `cmin`, `tableoid` and `ctid`.
    pub(super) transaction: u32,
    pub(super) command: u32,
    pub(super) relation: u32,
    pub(super) tuple: (u32, u16),
}

/// Facts about a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Flags(u8);

/// A row of the outbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row(pub(super) Key, pub(super) Place, pub(super) Flags);

/// A covered row whose event was not found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Absent(pub(super) Place, pub(super) Key, pub(super) Flags);

/// A committed record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    pub(super) key: Key,
    /// A time by which its row had been committed, in microseconds since the Unix epoch, if its timestamp gives one.
    pub(super) committed_by: Option<i64>,
    pub(super) partition: i32,
    /// Whether it is an open dead letter.
    pub(super) is_open: bool,
}

/// Numbers the topics that rows are routed to, from 1.
#[derive(Debug, Default)]
pub(super) struct TopicNames {
    names: Vec<Arc<str>>,
    numbers: BTreeMap<Arc<str>, u32>,
}

impl Id {
    pub(super) fn new(id: &[u8]) -> Id {
        let unwrapped = unwrap_json(id);
        let id = unwrapped.as_ref().map_or(id, String::as_bytes);
        let mut bytes = [0; ID_BYTES + 1];
        if id.len() <= ID_BYTES {
            bytes[..id.len()].copy_from_slice(id);
            bytes[ID_BYTES] = id.len() as u8;
        } else {
            bytes[..PREFIX_BYTES].copy_from_slice(&id[..PREFIX_BYTES]);
            bytes[PREFIX_BYTES..ID_BYTES].copy_from_slice(&digest(&SHA256, id).as_ref()[..16]);
            bytes[ID_BYTES] = u8::MAX;
        }
        Id(bytes)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0[ID_BYTES] {
            u8::MAX => write!(f, "{}…", String::from_utf8_lossy(&self.0[..PREFIX_BYTES])),
            length => f.write_str(&String::from_utf8_lossy(&self.0[..length.into()])),
        }
    }
}

impl Flags {
    /// The committed progress does not cover it.
    pub(super) const PENDING: Flags = Flags(1);
    /// It is older than [`AuditOptions::since_ms`](super::AuditOptions::since_ms), and serves only as evidence.
    pub(super) const OUT_OF_SCOPE: Flags = Flags(2);
    /// The progress record names it as the last row that the connector handled.
    pub(super) const LAST_HANDLED: Flags = Flags(4);
    /// It is older than its table's current entry in the publication.
    pub(super) const PREDATES_PUBLICATION: Flags = Flags(8);
    /// Its table has a row filter, which it matches.
    pub(super) const FILTERED_TABLE: Flags = Flags(16);
    /// Its record is of a kind that a topic may refuse: large, without a key, or for a given partition.
    pub(super) const REFUSABLE: Flags = Flags(32);

    pub(super) fn with(self, flag: Flags, is_set: bool) -> Flags {
        if is_set { Flags(self.0 | flag.0) } else { self }
    }

    pub(super) fn has(self, flag: Flags) -> bool {
        self.0 & flag.0 != 0
    }
}

impl TopicNames {
    /// Returns `None` if there are too many topics.
    pub(super) fn number(&mut self, name: &Arc<str>) -> Option<u32> {
        if !self.numbers.contains_key(name) && self.names.len() < TOPICS_MAX {
            self.names.push(Arc::clone(name));
            self.numbers.insert(Arc::clone(name), self.names.len() as u32);
        }
        self.numbers.get(name).copied()
    }

    pub(super) fn name(&self, number: u32) -> &str {
        self.names.get((number as usize).wrapping_sub(1)).map_or("", |name| name)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, u32)> {
        self.numbers.iter().map(|(name, number)| (&**name, *number))
    }
}

fn get_time(bytes: &mut &[u8]) -> Option<i64> {
    Some(bytes.get_i64()).filter(|time| *time != i64::MIN)
}

impl Entry for Key {
    const SIZE: usize = ID_BYTES + 1 + 4;

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_slice(&self.id.0);
        bytes.put_u32(self.topic);
    }

    fn decode(bytes: &mut &[u8]) -> Key {
        let mut id = [0; ID_BYTES + 1];
        bytes.copy_to_slice(&mut id);
        Key { id: Id(id), topic: bytes.get_u32() }
    }
}

impl Entry for Row {
    const SIZE: usize = Key::SIZE + 31;

    fn encode(&self, bytes: &mut Vec<u8>) {
        let Row(key, place, flags) = self;
        key.encode(bytes);
        bytes.put_i64(place.time.unwrap_or(i64::MIN));
        for number in [place.table, place.transaction, place.command, place.relation, place.tuple.0] {
            bytes.put_u32(number);
        }
        bytes.put_u16(place.tuple.1);
        bytes.put_u8(flags.0);
    }

    fn decode(bytes: &mut &[u8]) -> Row {
        let (key, time) = (Key::decode(bytes), get_time(bytes));
        let [table, transaction, command, relation, block] = std::array::from_fn(|_| bytes.get_u32());
        let place = Place { table, time, transaction, command, relation, tuple: (block, bytes.get_u16()) };
        Row(key, place, Flags(bytes.get_u8()))
    }
}

impl Entry for Absent {
    const SIZE: usize = Row::SIZE;

    fn encode(&self, bytes: &mut Vec<u8>) {
        Row(self.1, self.0, self.2).encode(bytes);
    }

    fn decode(bytes: &mut &[u8]) -> Absent {
        let Row(key, place, flags) = Row::decode(bytes);
        Absent(place, key, flags)
    }
}

impl Entry for Record {
    const SIZE: usize = Key::SIZE + 13;

    fn encode(&self, bytes: &mut Vec<u8>) {
        self.key.encode(bytes);
        bytes.put_i64(self.committed_by.unwrap_or(i64::MIN));
        bytes.put_i32(self.partition);
        bytes.put_u8(self.is_open.into());
    }

    fn decode(bytes: &mut &[u8]) -> Record {
        Record {
            key: Key::decode(bytes),
            committed_by: get_time(bytes),
            partition: bytes.get_i32(),
            is_open: bytes.get_u8() != 0,
        }
    }
}

/// The id in a header that Debezium's JSON converter wrote: a JSON string, with or without a schema around it. Without
/// this, its events would count as missing after a migration, and a repair would publish them again.
fn unwrap_json(header: &[u8]) -> Option<String> {
    header.first().filter(|first| matches!(first, b'"' | b'{'))?;
    let value: serde_json::Value = serde_json::from_slice(header).ok()?;
    match value.get("schema").and_then(|_| value.get("payload")).unwrap_or(&value) {
        serde_json::Value::String(id) => Some(id.clone()),
        serde_json::Value::Number(id) => Some(id.to_string()),
        _ => None,
    }
}
