//! What a produced batch must look like, and how it is kept: the way of a batch from the request to the log.
//!
//! The records of an uncompressed batch are always walked by their lengths. A compressed batch is decompressed only
//! where the topic needs keys, limits the age of timestamps or keeps another codec, or where its header has no maximum
//! timestamp. A batch changes only by its topic's `compression.type` and `message.timestamp.type` and by a corrected
//! maximum timestamp, never in its producer's id, epoch and sequence.

mod records;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use pillion_wire::ErrorCode;
use pillion_wire::records::{BatchHeader, Compression, HEADER_BYTES, RecordsError, TimestampType};
use thiserror::Error;

pub(crate) use records::Allowance;

/// The largest uncompressed batch whose records are looked at on the event loop: some hundred records of 1 KiB.
const LOOKED_AT_BYTES_MAX: usize = 64 << 10;
/// The most records that are walked on the event loop.
const WALKED_RECORDS_MAX: i32 = 20_000;
/// The maximum timestamp of a header that has none, as sarama sent it up to v1.45.0.
const NO_TIMESTAMP: i64 = -1;

/// What decides whether a batch is let in, and how it is kept.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Admission {
    /// `max.message.bytes`: the largest batch, as it came and as it is kept.
    pub(crate) batch_bytes_max: usize,
    /// `max.decompressed.message.bytes`: the largest batch once it is decompressed, where it is looked into.
    pub(crate) decompressed_bytes_max: usize,
    /// Whether every record needs a key.
    pub(crate) keys_required: bool,
    /// `message.timestamp.type`: whether the append's time replaces the producer's.
    pub(crate) timestamp_type: TimestampType,
    /// How far a producer's timestamp may be behind the broker's clock, in milliseconds.
    pub(crate) timestamp_before_ms_max: i64,
    /// How far a producer's timestamp may be ahead of the broker's clock, in milliseconds.
    pub(crate) timestamp_after_ms_max: i64,
    /// `compression.type`: the codec batches are kept in; `None` keeps the producer's.
    pub(crate) compression: Option<Compression>,
    /// The level to compress with; `None` for the codec's default.
    pub(crate) compression_level: Option<i32>,
    /// The broker's clock, milliseconds since 1970.
    pub(crate) now_ms: i64,
    /// The version of the Produce request, which decides about zstd.
    pub(crate) produce_version: i16,
}

impl Admission {
    /// Whether admitting `records` takes longer than an event loop may: decompressing or compressing them, for a small
    /// batch may hold very much, or looking at each record of a large one.
    pub(crate) fn takes_long(&self, records: &[u8]) -> bool {
        // Such a batch is refused by its header.
        let Ok(header) = BatchHeader::parse(records) else { return false };
        let sent = header.compression().unwrap_or_default();
        if sent != self.compression.unwrap_or(sent) {
            return true;
        }
        match sent {
            Compression::None => {
                header.record_count > WALKED_RECORDS_MAX || records.len() > LOOKED_AT_BYTES_MAX && self.looks_inside()
            }
            _ => self.looks_inside() || self.lacks_timestamp(&header),
        }
    }

    fn lacks_timestamp(&self, header: &BatchHeader) -> bool {
        self.takes_producers_time() && header.max_timestamp == NO_TIMESTAMP
    }

    /// Whether single records decide.
    fn looks_inside(&self) -> bool {
        self.keys_required || self.takes_producers_time() && self.timestamp_before_ms_max != i64::MAX
    }

    fn takes_producers_time(&self) -> bool {
        self.timestamp_type == TimestampType::CreateTime
    }

    /// Whether a producer's timestamp is near enough to the broker's clock; −1 stands for none.
    #[inline]
    fn is_in_range(&self, timestamp: i64) -> bool {
        let oldest = self.now_ms.saturating_sub(self.timestamp_before_ms_max);
        let newest = self.now_ms.saturating_add(self.timestamp_after_ms_max);
        timestamp == NO_TIMESTAMP || oldest <= timestamp && timestamp <= newest
    }
}

/// A batch that is not let in.
#[derive(Debug, Error)]
#[error("{message}")]
pub(crate) struct Rejection {
    /// What the producer is answered.
    pub(crate) code: ErrorCode,
    /// Why, for a person.
    pub(crate) message: String,
    /// Positions of the records at fault, where only some are.
    pub(crate) records: Vec<i32>,
}

impl Rejection {
    fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), records: Vec::new() }
    }

    fn invalid(error: &RecordsError) -> Self {
        Self::new(ErrorCode::InvalidRecord, error.to_string())
    }
}

/// The one batch in `records` as it is to be appended, with its header; the same bytes where nothing changes.
///
/// # Errors
/// [`Rejection`] with the protocol's code for what is wrong.
pub(crate) fn admit(
    records: &Bytes,
    admission: &Admission,
    allowance: Allowance<'_>,
) -> Result<(BatchHeader, Bytes), Rejection> {
    let header = one_whole_batch(records)?;
    check_size(records.len(), admission)?;
    check_fields(&header)?;
    let sent = header.compression().map_err(|error| Rejection::invalid(&error))?;
    if sent == Compression::Zstd && admission.produce_version < 7 {
        return Err(Rejection::new(
            ErrorCode::UnsupportedCompressionType,
            "zstd compression requires Produce version 7 or later",
        ));
    }
    check_timestamps(&header, admission)?;
    let kept = admission.compression.unwrap_or(sent);
    // As in Kafka, the offset deltas of a batch that is only stored are the producer's business.
    let checks_offsets = kept != sent || admission.looks_inside();
    let (mut admitted, mut decompressed_bytes) = (header, 0);
    if checks_offsets || sent == Compression::None || admission.lacks_timestamp(&header) {
        let inside = records::look_inside(&header, records, admission, allowance, checks_offsets)?;
        (admitted.max_timestamp, decompressed_bytes) = (inside.max_timestamp, inside.bytes);
    }
    if !admission.takes_producers_time() {
        admitted = admitted.with_append_time(admission.now_ms);
    }
    if kept != sent {
        return records::recompress(admitted, records, (kept, decompressed_bytes), admission, allowance);
    }
    Ok(if admitted == header { (header, records.clone()) } else { admitted.seal(&records[HEADER_BYTES..]) })
}

fn one_whole_batch(records: &Bytes) -> Result<BatchHeader, Rejection> {
    let invalid = |message: &str| Rejection::new(ErrorCode::InvalidRecord, message);
    if records.len() < HEADER_BYTES {
        return match (records.get(8..12), records.get(16)) {
            (Some(length), _) if i32::from_be_bytes([length[0], length[1], length[2], length[3]]) < 14 => {
                Err(Rejection::new(ErrorCode::CorruptMessage, "the batch length is smaller than any batch header"))
            }
            (_, Some(magic)) if *magic > 2 => {
                Err(Rejection::new(ErrorCode::CorruptMessage, "the magic byte is greater than 2"))
            }
            _ => Err(invalid("the request has no complete record batch for the partition")),
        };
    }
    let header = BatchHeader::parse(records).map_err(|error| match error {
        RecordsError::UnsupportedMagic(0 | 1) => invalid("only record format v2 is supported"),
        other => Rejection::new(ErrorCode::CorruptMessage, other.to_string()),
    })?;
    if header.size() > records.len() {
        return Err(invalid("the record batch is truncated"));
    }
    if header.size() < records.len() {
        return Err(invalid("a request must have exactly one record batch per partition"));
    }
    BatchHeader::verify(records).map_err(|error| Rejection::new(ErrorCode::CorruptMessage, error.to_string()))
}

fn check_fields(header: &BatchHeader) -> Result<(), Rejection> {
    let problem = if header.base_offset != 0 {
        "the batch's base offset must be 0"
    } else if header.record_count <= 0 {
        "the batch's record count must be greater than 0"
    } else if header.last_offset_delta != header.record_count - 1 {
        "the batch's record count does not match its offsets"
    } else if header.is_control() {
        "clients cannot write control batches"
    } else if header.producer_id >= 0 && header.base_sequence < 0 {
        "an idempotent producer's batch has no sequence number"
    } else if header.producer_id >= 0 && header.producer_epoch < 0 {
        "an idempotent producer's batch has no epoch"
    } else {
        return Ok(());
    };
    Err(Rejection::new(ErrorCode::InvalidRecord, problem))
}

fn check_size(size: usize, admission: &Admission) -> Result<(), Rejection> {
    let limit = admission.batch_bytes_max;
    if size > limit {
        let message = format!("the batch of {size} bytes exceeds max.message.bytes={limit}");
        return Err(Rejection::new(ErrorCode::MessageTooLarge, message));
    }
    Ok(())
}

fn check_timestamps(header: &BatchHeader, admission: &Admission) -> Result<(), Rejection> {
    let invalid = |message: String| Err(Rejection::new(ErrorCode::InvalidTimestamp, message));
    if header.timestamp_type() == TimestampType::LogAppendTime {
        return invalid("a producer cannot set the timestamp type LogAppendTime".to_owned());
    }
    let timestamp = header.max_timestamp;
    if !admission.takes_producers_time() {
        return Ok(());
    }
    if timestamp < -1 {
        return invalid(format!("timestamp {timestamp} is negative"));
    }
    if !admission.is_in_range(timestamp) {
        return invalid(records::out_of_range(admission));
    }
    Ok(())
}
