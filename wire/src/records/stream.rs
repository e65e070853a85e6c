//! A streaming reader of a batch's records. Its memory does not depend on their number or size.

mod fields;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use thiserror::Error;

pub use fields::{Field, FieldChunk};

use super::decoder::{Footprint, Input};
use super::{BatchHeader, DECOMPRESSED_BYTES_MAX, HEADER_BYTES, Record, RecordHeader, RecordsError, TimestampType};
use crate::DecodeError;
use fields::{Fields, Source, Spanning};

/// A batch that could not be read or written as a stream.
#[derive(Debug, Error)]
pub enum StreamError {
    /// The batch is corrupt, or exceeds [`StreamLimits::decompressed_bytes`].
    #[error(transparent)]
    Records(#[from] RecordsError),
    /// The batch may be valid, but the codec or the output needs more memory than allowed.
    #[error("the batch needs more than the {limit} bytes of memory available for it")]
    Memory {
        /// An estimate of the bytes that would suffice.
        needed: usize,
        /// The bytes allowed.
        limit: usize,
    },
}

/// The limits of a [`RecordStream`]. Neither applies to an uncompressed batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamLimits {
    /// The resident memory of the codec in bytes. Unlimited by default.
    pub memory_bytes: usize,
    /// The decompressed size in bytes, which bounds CPU time. [`DECOMPRESSED_BYTES_MAX`] by default.
    pub decompressed_bytes: usize,
}

impl StreamLimits {
    /// The default limits with at most `memory_bytes` for the codec.
    #[must_use]
    pub const fn with_memory(memory_bytes: usize) -> Self {
        Self { memory_bytes, decompressed_bytes: DECOMPRESSED_BYTES_MAX }
    }
}

impl Default for StreamLimits {
    fn default() -> Self {
        Self::with_memory(usize::MAX)
    }
}

/// How much of a record [`RecordStream::next_record`] keeps. The rest is skipped without being allocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FieldLimits {
    /// Bytes of the key.
    pub key_bytes: usize,
    /// Bytes of the value.
    pub value_bytes: usize,
    /// Number of headers.
    pub headers: usize,
    /// Bytes of all header keys and values together.
    pub header_bytes: usize,
}

impl FieldLimits {
    /// Keeps at most `bytes` each of the key, the value and the headers, and at most `headers` headers.
    #[must_use]
    pub const fn new(bytes: usize, headers: usize) -> Self {
        Self { key_bytes: bytes, value_bytes: bytes, headers, header_bytes: bytes }
    }
}

/// A record's position, timestamp and true sizes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordSummary {
    /// The offset in the partition, as the record declares it.
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp: i64,
    /// Bytes of the key; `None` if it is null.
    pub key_bytes: Option<usize>,
    /// Bytes of the value; `None` if it is null.
    pub value_bytes: Option<usize>,
    /// Number of headers.
    pub header_count: usize,
    /// Bytes of the encoded record, without its length prefix.
    pub size: usize,
}

/// A record that may have been truncated to [`FieldLimits`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamedRecord {
    /// The part that was kept. Invalid UTF-8 in a header key is replaced with U+FFFD, as Kafka's Java client does.
    pub record: Record,
    /// The sizes of the whole record.
    pub summary: RecordSummary,
    /// Whether anything was skipped.
    pub is_truncated: bool,
}

/// Reads the records of one batch in order, decompressing as it goes. It returns `None` after the first error.
pub struct RecordStream {
    header: BatchHeader,
    input: Input,
    index: i32,
    ended: bool,
}

impl RecordStream {
    /// An upper bound of the memory in bytes that reading `batch` takes, apart from the batch itself and the records
    /// that the caller keeps. It is 0 without compression. A lower [`StreamLimits::memory_bytes`] may still suffice.
    #[must_use]
    pub fn memory_needed(header: &BatchHeader, batch: &[u8]) -> usize {
        Self::memory_needed_for(header, batch, usize::MAX)
    }

    /// As [`RecordStream::memory_needed`], for a batch that is known to decompress to `decompressed_bytes`.
    #[must_use]
    pub fn memory_needed_for(header: &BatchHeader, batch: &[u8], decompressed_bytes: usize) -> usize {
        let body = batch.get(HEADER_BYTES..header.size()).unwrap_or_default();
        Footprint::of(header.compression().unwrap_or_default(), body).within(decompressed_bytes).bytes()
    }

    /// Opens the batch at the front of `batch`. The caller verifies its checksum with [`BatchHeader::verify`].
    ///
    /// # Errors
    /// [`StreamError`] if the batch is cut off, or its codec is unknown or needs too much memory.
    pub fn new(header: &BatchHeader, batch: &Bytes, limits: StreamLimits) -> Result<Self, StreamError> {
        let (needed, left) = (header.size().max(HEADER_BYTES), batch.len());
        if needed > left {
            return Err(RecordsError::Truncated { needed, left }.into());
        }
        let input = Input::new(header.compression()?, batch.slice(HEADER_BYTES..needed), limits)?;
        Ok(Self { header: *header, input, index: 0, ended: false })
    }

    /// The batch's header.
    #[must_use]
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The decompressed bytes of the records read so far.
    #[must_use]
    pub fn position(&self) -> usize {
        self.input.position()
    }

    /// Checks every length in the next record and skips its contents. It allocates nothing.
    ///
    /// # Errors
    /// As [`RecordStream::next_with`].
    pub fn next_summary(&mut self) -> Result<Option<RecordSummary>, StreamError> {
        self.next_with(|_| {})
    }

    /// Passes the next record's key, value and headers to `visit` in order, each in one or more chunks. An empty field
    /// is one empty chunk, and a null field has none.
    ///
    /// # Errors
    /// [`StreamError`] if the record is malformed, bytes follow the last record, or a limit is exceeded.
    #[inline]
    pub fn next_with(&mut self, mut visit: impl FnMut(FieldChunk<'_>)) -> Result<Option<RecordSummary>, StreamError> {
        let Some(size) = self.begin_record()? else { return Ok(None) };
        let read = if let Some(mut record) = self.input.fill()?.get(..size) {
            let read = fields::read(&mut record, &mut visit).map(|fields| (fields, record.len()));
            self.input.consume(size);
            read
        } else {
            let mut record = Spanning::new(&mut self.input, size);
            let read = fields::read(&mut record, &mut visit).map(|fields| (fields, record.left()));
            record.finish()?;
            read
        };
        let Fields { timestamp_delta, offset_delta, key_bytes, value_bytes, header_count } = self.end_record(read)?;
        let offset = self.header.base_offset.wrapping_add(i64::from(offset_delta));
        let timestamp = timestamp(&self.header, timestamp_delta);
        Ok(Some(RecordSummary { offset, timestamp, key_bytes, value_bytes, header_count, size }))
    }

    /// Reads the next record, truncated to `limits`. Whole fields of an uncompressed batch share its memory.
    ///
    /// # Errors
    /// As [`RecordStream::next_with`].
    pub fn next_record(&mut self, limits: FieldLimits) -> Result<Option<StreamedRecord>, StreamError> {
        let shared = match &self.input {
            Input::Plain { body, .. } => Some(body.clone()),
            Input::Compressed(_) => None,
        };
        let mut collector = Collector { limits, shared, ..Collector::EMPTY };
        let Some(summary) = self.next_with(|chunk| collector.push(chunk))? else { return Ok(None) };
        let Collector { key, value, headers, is_truncated, .. } = collector;
        let record = Record { offset: summary.offset, timestamp: summary.timestamp, key, value, headers };
        Ok(Some(StreamedRecord { record, summary, is_truncated }))
    }

    /// Passes the next record's timestamp to `write`, with the bytes that follow the timestamp delta in chunks.
    pub(super) fn next_tail(&mut self, mut write: impl FnMut(i64, FieldChunk<'_>)) -> Result<bool, StreamError> {
        let Some(size) = self.begin_record()? else { return Ok(false) };
        let header = self.header;
        let mut record = Spanning::new(&mut self.input, size);
        let read = record.byte().and_then(|_| record.varlong()).and_then(|delta| {
            let (timestamp, left) = (timestamp(&header, delta), record.left());
            record.chunks(Field::Value, left, &mut |chunk| write(timestamp, chunk))
        });
        record.finish()?;
        self.end_record(read.map(|()| (true, 0)))
    }

    /// Passes all remaining bytes to `write` without parsing them.
    pub(super) fn copy(mut self, mut write: impl FnMut(&[u8]) -> Result<(), StreamError>) -> Result<(), StreamError> {
        loop {
            let bytes = self.input.fill()?;
            let count = bytes.len();
            if count == 0 {
                return Ok(());
            }
            write(bytes)?;
            self.input.consume(count);
        }
    }

    /// Reads the next record's length. The stream counts as ended until [`RecordStream::end_record`] succeeds.
    #[inline(always)]
    fn begin_record(&mut self) -> Result<Option<usize>, StreamError> {
        if std::mem::replace(&mut self.ended, true) {
            return Ok(None);
        }
        let index = self.index;
        let mut bytes = self.input.fill()?;
        let available = bytes.len();
        if index >= self.header.record_count {
            return if available == 0 { Ok(None) } else { Err(RecordsError::RecordLength { index }.into()) };
        }
        let length = if let Ok(length) = bytes.varint() {
            let count = available - bytes.len();
            self.input.consume(count);
            length
        } else {
            let mut prefix = Spanning::new(&mut self.input, usize::MAX);
            let length = prefix.varint();
            prefix.finish()?;
            length.map_err(|source| RecordsError::MalformedRecord { index, source })?
        };
        usize::try_from(length).map(Some).map_err(|_| RecordsError::RecordLength { index }.into())
    }

    /// Takes what was read from a record together with the number of its bytes that were left over.
    #[inline(always)]
    fn end_record<T>(&mut self, read: Result<(T, usize), DecodeError>) -> Result<T, StreamError> {
        let index = self.index;
        match read {
            Ok((value, 0)) => {
                (self.index, self.ended) = (index + 1, false);
                Ok(value)
            }
            Ok(_) => Err(RecordsError::RecordLength { index }.into()),
            Err(source) => Err(RecordsError::MalformedRecord { index, source }.into()),
        }
    }
}

impl std::fmt::Debug for RecordStream {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = formatter.debug_struct("RecordStream");
        fields.field("header", &self.header).field("index", &self.index).finish_non_exhaustive()
    }
}

#[inline(always)]
fn timestamp(header: &BatchHeader, delta: i64) -> i64 {
    match header.timestamp_type() {
        TimestampType::CreateTime => header.base_timestamp.wrapping_add(delta),
        TimestampType::LogAppendTime => header.max_timestamp,
    }
}

/// Assembles a record from its chunks.
struct Collector {
    /// What may still be kept.
    limits: FieldLimits,
    shared: Option<Bytes>,
    partial: Vec<u8>,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<RecordHeader>,
    skips_headers: bool,
    is_truncated: bool,
}

impl Collector {
    const EMPTY: Self = Self {
        limits: FieldLimits::new(0, 0),
        shared: None,
        partial: Vec::new(),
        key: None,
        value: None,
        headers: Vec::new(),
        skips_headers: false,
        is_truncated: false,
    };

    fn push(&mut self, chunk: FieldChunk<'_>) {
        if chunk.field == Field::HeaderKey && self.headers.len() >= self.limits.headers {
            (self.skips_headers, self.is_truncated) = (true, true);
        }
        if self.skips_headers {
            return;
        }
        let room = match chunk.field {
            Field::Key => &mut self.limits.key_bytes,
            Field::Value => &mut self.limits.value_bytes,
            Field::HeaderKey | Field::HeaderValue => &mut self.limits.header_bytes,
        };
        let kept = &chunk.bytes[..chunk.bytes.len().min(*room)];
        let expected = (chunk.length - chunk.position).min(*room);
        *room -= kept.len();
        self.is_truncated |= kept.len() < chunk.bytes.len();
        let bytes = match &self.shared {
            Some(body) if kept.len() == chunk.length => body.slice_ref(kept),
            _ => {
                // A declared length is not trusted: the capacity at most doubles, and ends at the exact size.
                if self.partial.capacity() - self.partial.len() < kept.len() {
                    self.partial.reserve_exact(expected.min(self.partial.len().max(kept.len())));
                }
                self.partial.extend_from_slice(kept);
                if !chunk.is_last() {
                    return;
                }
                Bytes::from(std::mem::take(&mut self.partial))
            }
        };
        match (chunk.field, self.headers.last_mut()) {
            (Field::Key, _) => self.key = Some(bytes),
            (Field::Value, _) => self.value = Some(bytes),
            (Field::HeaderValue, Some(header)) => header.value = Some(bytes),
            _ => self.headers.push(RecordHeader { key: String::from_utf8_lossy(&bytes).into(), value: None }),
        }
    }
}
