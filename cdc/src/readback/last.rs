//! Finds the last record of each key.

use std::io;

use bytes::{Buf, BufMut};
use md5::{Digest, Md5};

use super::{Entry, Sorted};

/// A summary of a record. It sorts by key, and then by position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Keyed<T> {
    pub(crate) key: [u8; 16],
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) summary: T,
}

pub(crate) fn key_hash(key: &[u8]) -> [u8; 16] {
    Md5::digest(key).into()
}

/// The next key's last record in each partition; empty at the end. A key is in several if partitions were added.
pub(crate) fn next_key<T: Entry>(records: &mut Sorted<Keyed<T>>) -> io::Result<Vec<Keyed<T>>> {
    let mut last: Vec<Keyed<T>> = Vec::new();
    while let Some(record) = records.next_if(|record| last.first().is_none_or(|first| first.key == record.key))? {
        last.pop_if(|previous| previous.partition == record.partition);
        last.push(record);
    }
    Ok(last)
}

impl<T: Entry> Entry for Keyed<T> {
    const SIZE: usize = 28 + T::SIZE;

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_slice(&self.key);
        (self.partition, self.offset).encode(bytes);
        self.summary.encode(bytes);
    }

    fn decode(bytes: &mut &[u8]) -> Self {
        Keyed {
            key: bytes.get_u128().to_be_bytes(),
            partition: bytes.get_i32(),
            offset: bytes.get_i64(),
            summary: T::decode(bytes),
        }
    }
}

/// A partition and an offset.
impl Entry for (i32, i64) {
    const SIZE: usize = 12;

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.0);
        bytes.put_i64(self.1);
    }

    fn decode(bytes: &mut &[u8]) -> Self {
        (bytes.get_i32(), bytes.get_i64())
    }
}
