//! What the fuzz targets (`fuzz/`) reach of this crate: how a frame finds its API, and the formats of its files and
//! records, each as a function from bytes to the bytes that say the same.
//!
//! Compiled for them only (feature `fuzzing`).

use std::time::{Duration, Instant};

use bytes::Bytes;
use pillion_wire::records::{Compression, TimestampType};
use uuid::Uuid;

use crate::api::dispatch::{self, Parsed};
use crate::api::network::frame_reader::Next;
use crate::api::network::{FrameReader, RequestMemory};
use crate::coordinator::groups::record_codec::{self, DecodedRecord};
use crate::coordinator::share::record::StateRecord;
use crate::coordinator::transactions;
use crate::partition::validate::{Admission, Allowance, admit};
use crate::security::authentication::principal_mapping::PrincipalMapping;
use crate::security::authentication::scram::{ClientFirst, ScramMechanism};
use crate::security::authentication::{bootstrap, jaas, key_set, oauth, plain};
use crate::server::kafka_directory;
use crate::storage::decompression::DecompressionPool;
use crate::storage::log::format::{
    leader_epoch_checkpoint, names, offset_checkpoint, partition_metadata, producer_snapshot, transaction_index,
};

/// A format that only this crate reads.
pub struct Format {
    /// What it is called as a fuzz target.
    pub name: &'static str,
    /// Bytes that are of it.
    pub example: Vec<u8>,
    /// Decodes bytes, and encodes what they said; `None` when they were refused, or say what nobody here writes.
    pub again: fn(&[u8]) -> Option<Vec<u8>>,
}

/// A request as far as a connection reads it before its handler does: API key, version, body. `None` when the
/// connection would be closed, or the version answered without reading on.
#[must_use]
pub fn request(frame: &Bytes) -> Option<(i16, i16, Bytes)> {
    let Parsed { header, body, .. } = dispatch::parse(frame).ok()?;
    Some((header.api_key, header.api_version, body?))
}

/// The frames in a connection's bytes, which arrive so many at a time, and whether it would be closed behind them. A frame
/// has at most `frame_bytes_max`.
#[must_use]
pub fn cut(bytes: &[u8], arriving: usize, frame_bytes_max: usize) -> (Vec<Bytes>, bool) {
    let (mut reader, memory, mut frames) = (FrameReader::default(), RequestMemory::new(None), Vec::new());
    for mut piece in bytes.chunks(arriving.max(1)) {
        while !piece.is_empty() {
            piece = &piece[reader.receive(piece)..];
            loop {
                match reader.next_frame(frame_bytes_max) {
                    Ok(Next::Frame(frame)) => frames.push(frame.bytes),
                    Ok(Next::Large { held, size }) => reader.give(memory.take(held, size).expect("there is no bound")),
                    Ok(Next::Part) => break,
                    Err(_) => return (frames, true),
                }
            }
            reader.release();
        }
    }
    (frames, false)
}

/// A produced batch as a topic would store it under a decompression pool of `pool_bytes`; `None` when it is refused.
/// `compression` is the topic's `compression.type`.
#[must_use]
pub fn admitted(
    batch: &Bytes,
    is_compacted: bool,
    compression: Option<Compression>,
    decompressed_bytes_max: usize,
    pool_bytes: usize,
) -> Option<Bytes> {
    let admission = Admission {
        batch_bytes_max: 1 << 20,
        decompressed_bytes_max,
        keys_required: is_compacted,
        timestamp_type: TimestampType::CreateTime,
        timestamp_before_ms_max: i64::MAX,
        timestamp_after_ms_max: i64::MAX,
        compression,
        compression_level: None,
        now_ms: 0,
        produce_version: 12,
    };
    let pool = DecompressionPool::of(Some(pool_bytes));
    let allowance = Allowance { pool: &pool, deadline: Instant::now() + Duration::from_secs(60) };
    admit(batch, &admission, allowance).ok().map(|(_, batch)| batch)
}

/// All formats.
#[must_use]
pub fn formats() -> Vec<Format> {
    // A committed offset, value version 3: offset and leader epoch, no metadata, a timestamp.
    let key = [0, 1, 0, 1, b'g', 0, 1, b't', 0, 0, 0, 3];
    let offset = [&[key.len() as u8], &key[..], &[0, 3], &[0; 12], &[0; 2], &[1; 8]].concat();
    // A transactional id that nobody used: value version 1, all else zero.
    let transaction = [&[5][..], &[0, 0, 0, 1, b'x'], &[0, 1], &[0; 60]].concat();
    // A consumer group's member that has declared nothing, and a current assignment of one partition.
    let member = [&[8, 0, 5, 0, 1, b'g', 0, 1, b'm'][..], &[0, 0, 0, 0, 1, 1, 1, 0], &[0; 5], &[1, 0, 1, 0]].concat();
    let assignment =
        [&[8, 0, 8, 0, 1, b'g', 0, 1, b'm'][..], &[0; 11], &[2], &[7; 16], &[2], &[0; 5], &[1, 0]].concat();
    // A share update with one state batch, all of whose numbers are zero.
    let share_update = [&[25, 0, 1, 0, 1, b'g'][..], &[0; 20], &[0; 18], &[2], &[0; 21]].concat();
    let epochs = leader_epoch_checkpoint::encode(&[(0, 0), (3, 1042)]);
    let offsets = offset_checkpoint::encode([("orders", 0, 13), ("orders", 1, 7)]);
    let format = |name, example: &[u8], again| Format { name, example: example.to_vec(), again };
    vec![
        format("consumer-group-assignment", &assignment, group_record),
        format("consumer-group-member", &member, group_record),
        format("group-record", &offset, group_record),
        format("kafka-metadata-record", &[1, 9, 0, 0, 0, 0, 0], kafka_metadata_record),
        format("leader-epoch-checkpoint", epochs.as_bytes(), leader_epochs),
        format("offset-checkpoint", offsets.as_bytes(), offset_entries),
        format("partition-metadata", partition_metadata::encode(Uuid::from_u128(7)).as_bytes(), topic_id),
        format("producer-snapshot", &producer_snapshot::encode(&[]), producers),
        format("segment-name", names::log_file(42).as_bytes(), segment_name),
        format("share-state-record", &share_update, share_state_record),
        format("transaction-index", &[0; transaction_index::ENTRY_BYTES], aborted_transaction),
        format("transaction-record", &transaction, transaction_record),
    ]
}

/// Compiles a subscription's regular expression, and matches it against a topic name; `None` if it is refused.
#[must_use]
pub fn regex_matches(pattern: &str, topic: &str) -> Option<bool> {
    crate::coordinator::groups::modern::re2::compile(pattern).ok().map(|regex| regex.is_match(topic))
}

/// Kafka's own, which nobody here writes.
fn kafka_metadata_record(bytes: &[u8]) -> Option<Vec<u8>> {
    let _ = kafka_directory::is_record(&Bytes::copy_from_slice(bytes));
    None
}

/// A record of a topic of the broker's own: a key's length, the key, the value if anything follows.
fn key_and_value(bytes: &[u8]) -> Option<(Bytes, Option<Bytes>)> {
    let (length, rest) = bytes.split_first()?;
    let (key, value) = rest.split_at_checked(usize::from(*length))?;
    let value = (!value.is_empty()).then(|| Bytes::copy_from_slice(value));
    Some((Bytes::copy_from_slice(key), value))
}

/// As [`key_and_value`] takes it; a longer key it does not.
fn joined(key: &[u8], value: Option<&[u8]>) -> Option<Vec<u8>> {
    let length = u8::try_from(key.len()).ok()?;
    Some([&[length], key, value.unwrap_or_default()].concat())
}

fn group_record(bytes: &[u8]) -> Option<Vec<u8>> {
    let (key, value) = key_and_value(bytes)?;
    let DecodedRecord::Known(record) = record_codec::decode(&key, value.as_ref()).ok()? else { return None };
    let encoded = record_codec::encode(&record).ok()?;
    joined(&encoded.key, encoded.value.as_deref())
}

fn share_state_record(bytes: &[u8]) -> Option<Vec<u8>> {
    let (key, value) = key_and_value(bytes)?;
    let encoded = StateRecord::decode(&key, value.as_ref()).ok()?.encode().ok()?;
    joined(encoded.key.as_deref()?, encoded.value.as_deref())
}

fn transaction_record(bytes: &[u8]) -> Option<Vec<u8>> {
    let (key, value) = key_and_value(bytes)?;
    let record = transactions::record_codec::decode(&key, value.as_ref()).ok()?;
    let encoded = transactions::record_codec::encode(&record).ok()?;
    joined(encoded.key.as_deref()?, encoded.value.as_deref())
}

fn leader_epochs(bytes: &[u8]) -> Option<Vec<u8>> {
    let epochs = leader_epoch_checkpoint::decode(std::str::from_utf8(bytes).ok()?).ok()?;
    Some(leader_epoch_checkpoint::encode(&epochs).into_bytes())
}

fn offset_entries(bytes: &[u8]) -> Option<Vec<u8>> {
    let entries = offset_checkpoint::decode(std::str::from_utf8(bytes).ok()?).ok()?;
    let entries = entries.iter().map(|(topic, partition, offset)| (&**topic, *partition, *offset));
    Some(offset_checkpoint::encode(entries).into_bytes())
}

fn topic_id(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(partition_metadata::encode(partition_metadata::decode(std::str::from_utf8(bytes).ok()?).ok()?).into_bytes())
}

/// The checksum is made right, for no mutation would find it.
fn producers(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = bytes.to_vec();
    let checksum = crc32c::crc32c(bytes.get(6..)?);
    bytes[2..6].copy_from_slice(&checksum.to_be_bytes());
    Some(producer_snapshot::encode(&producer_snapshot::decode(&bytes).ok()?))
}

fn segment_name(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(names::parse(std::str::from_utf8(bytes).ok()?)?.name().into_bytes())
}

fn aborted_transaction(bytes: &[u8]) -> Option<Vec<u8>> {
    let entry = transaction_index::AbortedTransaction::decode(bytes.try_into().ok()?).ok()?;
    Some(entry.encode().to_vec())
}

/// The parsers of SASL messages and security settings. Nothing here writes these, so `again` returns `None`.
#[must_use]
pub fn authentication_formats() -> Vec<Format> {
    let format = |name, example: &str, again| Format { name, example: example.into(), again };
    let token = "eyJhbGciOiJFUzI1NiIsImtpZCI6ImsifQ.eyJzdWIiOiJhIiwiZXhwIjoxfQ.AAAA";
    vec![
        format("sasl-plain", "a\0a\0secret", |bytes| plain::parse(bytes).ok().and(None)),
        format("sasl-scram", "n,a=a=2C,n=a=2C,r=nonce\nAAAA", scram_exchange),
        format("sasl-oauthbearer", &format!("n,a=a,\x01auth=Bearer {token}\x01\x01"), bearer_token),
        format("jwks", r#"{"keys":[{"kty":"RSA","alg":"RS256","n":"AQAB","e":"AQAB"}]}"#, |bytes| {
            key_set::parse(bytes).ok().and(None)
        }),
        format("jaas", r#"a.B required /* c */ user_a="b\101";"#, |bytes| {
            jaas::parse(str::from_utf8(bytes).ok()?).ok().and(None)
        }),
        format("principal-mapping", "RULE:^CN=(.*?),.*$/$1/L,DEFAULT\nCN=a,O=b", mapped_subject),
        format("scram-users", "# users\na=b\n", scram_users),
    ]
}

/// The first message, and on the next line a final one. That is also tried as the proof after the right nonce.
fn scram_exchange(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut lines = bytes.splitn(2, |byte| *byte == b'\n');
    let (first, last, mechanism) = (ClientFirst::parse(lines.next()?).ok()?, lines.next()?, ScramMechanism::Sha256);
    let (challenge, exchange) = first.challenge(mechanism, mechanism.credential(b"secret", b"salt", 4_096));
    let nonce = challenge.split(|byte| *byte == b',').next()?;
    for message in [last, &[b"c=biws,", nonce, b",p=", last].concat()] {
        assert!(!matches!(exchange.verify(message), Ok(Some(_))), "a proof was accepted without the password");
    }
    None
}

fn bearer_token(bytes: &[u8]) -> Option<Vec<u8>> {
    crate::security::authentication::token::Token::parse(oauth::parse(bytes)?.1).ok().and(None)
}

/// The rules, and on the next line a subject.
fn mapped_subject(bytes: &[u8]) -> Option<Vec<u8>> {
    let (rules, subject) = str::from_utf8(bytes).ok()?.split_once('\n')?;
    PrincipalMapping::parse(rules).ok()?.apply(subject).and(None)
}

fn scram_users(bytes: &[u8]) -> Option<Vec<u8>> {
    bootstrap::Users::default().add(str::from_utf8(bytes).ok()?.lines(), "users", "line").ok().and(None)
}
