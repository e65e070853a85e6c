//! Guesses a key's partition from the keys that a search has read in a topic. The guess only orders the search.
//!
//! No metadata says how a topic is partitioned. Clients hash differently, may choose a partition themselves, and hash
//! the serialized key, so `42` and `{"id":42}` differ. Adding partitions moves keys. Each of these leaves records that
//! contradict a single partitioner, and one such record ends the inference.

use pillion_client::murmur2;

use crate::api::payload::Preview;

/// The defaults of Java's client, of librdkafka and of Sarama.
const PARTITIONERS: [Partitioner; 3] = [java, librdkafka, sarama];
const KEY_BYTES_MAX: usize = 1024;

type Partitioner = fn(key: &[u8], partitions: u32) -> u32;

#[derive(Default)]
pub(super) struct Placement {
    partitions: u32,
    /// Those that explain every key so far.
    partitioners: Vec<Partitioner>,
    /// The text before and after the plain key, such as `{"id":` and `}`.
    frame: Option<(String, String)>,
}

impl Placement {
    pub(super) fn new(partitions: usize) -> Self {
        Self { partitions: partitions.max(1) as u32, partitioners: PARTITIONERS.into(), frame: None }
    }

    pub(super) fn observe(&mut self, partition: i32, record: &Preview) {
        if self.partitioners.is_empty() || record.is_key_null() {
            return;
        }
        let key = record.key_text().filter(|key| key.len() <= KEY_BYTES_MAX);
        if self.frame.is_none() {
            let around = key.zip(record.plain_key()).and_then(|(key, plain)| key.rsplit_once(&*plain));
            self.frame = around.map(|(before, after)| (before.to_owned(), after.to_owned()));
        }
        let Some(key) = key.filter(|key| self.has_frame(key)).map(str::as_bytes) else {
            *self = Self::default();
            return;
        };
        self.partitioners.retain(|partitioner| partitioner(key, self.partitions) == partition.cast_unsigned());
    }

    /// The likely partitions of a plain key; none if they are unknown.
    pub(super) fn partitions_of(&self, plain: &str) -> Vec<i32> {
        let (before, after) = self.frame.clone().unwrap_or_default();
        let key = [&before, plain, &after].concat();
        let usable = self.partitioners.iter().filter(|_| is_verbatim(plain));
        usable.map(|partitioner| partitioner(key.as_bytes(), self.partitions).cast_signed()).collect()
    }

    fn has_frame(&self, key: &str) -> bool {
        let Some((before, after)) = &self.frame else { return false };
        key.strip_prefix(before).and_then(|rest| rest.strip_suffix(after)).is_some_and(is_verbatim)
    }
}

/// Whether a text is one value that every JSON serializer writes unchanged.
fn is_verbatim(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:@#|".contains(&byte))
}

fn java(key: &[u8], partitions: u32) -> u32 {
    (murmur2(key) & i32::MAX).cast_unsigned() % partitions
}

fn librdkafka(key: &[u8], partitions: u32) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(key);
    crc.sum() % partitions
}

fn sarama(key: &[u8], partitions: u32) -> u32 {
    let fnv = key.iter().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    fnv.cast_signed().unsigned_abs() % partitions
}
