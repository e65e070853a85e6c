//! Builds dead letters from a partition's records and appends them to the dead-letter topic (KIP-1191).
//!
//! A dead letter always has Kafka's `__dlq.errors.*` headers and the record's trace context. With
//! `errors.deadletterqueue.copy.record.enable` it also has the record's key, value and other headers. A record that is
//! gone, corrupt or too large still gets a dead letter, which says why it has no copy.

use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;
use pillion_trace_context::clock::now_ms;
use pillion_wire::records::{
    BatchBuilder, BatchHeader, Compression, FieldLimits, HEADER_BYTES, Record, RecordHeader, RecordStream,
    RecordsError, StreamLimits, StreamedRecord, TimestampType,
};
use thiserror::Error;
use uuid::Uuid;

use crate::coordinator::share::window::{Run, State};
use crate::metadata::catalogue::Topic;
use crate::partition::{AppendError, Isolation, Partition};
use crate::storage::decompression::{Busy, DecompressionPool};
use crate::storage::log::{LogError, LogSlice, ReadFrom};

const PREFIX: &str = "__dlq.errors.";
const TRACE_HEADERS: [&str; 3] = ["traceparent", "tracestate", "baggage"];
/// The size from which a batch of dead letters is appended.
const BATCH_BYTES: usize = 128 << 10;
/// The most headers that are read of a record, and their bytes if the record is not copied.
const HEADERS_MAX: usize = 1_024;
const HEADER_BYTES_MAX: usize = 64 << 10;

const GONE: &str = "the record is no longer in the log";
const TOO_LARGE: &str = "the record is too large for the dead-letter topic or the memory budget";
const WITHHELD: &str = "the user that set the dead-letter topic may not read the record's topic";
const UNREADABLE: &str = "the record's batch is corrupt, or too large to decompress";

#[derive(Debug, Error)]
pub(crate) enum DeadLetterError {
    #[error("cannot read the records")]
    Read(#[from] LogError),
    #[error("cannot read the records")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Busy(#[from] Busy),
    #[error("cannot build a batch")]
    Batch(#[from] RecordsError),
    #[error("a dead letter's headers exceed the topic's max.message.bytes. Raise it")]
    TooLarge,
    #[error(transparent)]
    Append(#[from] AppendError),
}

/// What was appended, which is not durable yet.
pub(crate) struct Written {
    pub(crate) partition: Arc<Partition>,
    /// The offset after the last dead letter.
    pub(crate) next_offset: i64,
    /// The offset of the last record that has its dead letter; -1 for none.
    pub(crate) last_source_offset: i64,
    /// Why the later records have none.
    pub(crate) outcome: Result<(), DeadLetterError>,
}

/// A writer of the dead letters of one share partition.
pub(crate) struct DeadLetters<'a> {
    group: &'a str,
    source: &'a Partition,
    /// With the group and the position, it identifies the copies of a letter that a crash has repeated.
    source_id: Uuid,
    target: &'a Topic,
    copies: bool,
    withholds: bool,
    pool: &'a DecompressionPool,
    batch: BatchBuilder,
    /// The source offset of the last letter in `batch`.
    last_in_batch: i64,
    written: Written,
}

impl<'a> DeadLetters<'a> {
    pub(crate) fn new(
        group: &'a str,
        (source, source_id): (&'a Partition, Uuid),
        target: &'a Topic,
        copies: bool,
        pool: &'a DecompressionPool,
    ) -> Self {
        let partition =
            Arc::clone(&target.partitions[source.index().unsigned_abs() as usize % target.partitions.len()]);
        let written = Written { partition, next_offset: 0, last_source_offset: -1, outcome: Ok(()) };
        Self {
            group,
            source,
            source_id,
            target,
            copies,
            withholds: false,
            pool,
            batch: BatchBuilder::new(Compression::None),
            last_in_batch: -1,
            written,
        }
    }

    /// With `withholds`, the letters have nothing of their records, not even the trace context.
    pub(crate) fn withholding(self, withholds: bool) -> Self {
        Self { withholds, ..self }
    }

    /// Appends a dead letter for each offset of `runs`, in order, until one fails. Blocks.
    pub(crate) fn write(mut self, runs: &[Run]) -> Written {
        let single = |run: &Run| {
            let run = *run;
            (run.first..=run.last).map(move |offset| Run { first: offset, last: offset, ..run })
        };
        let outcome = self.write_all(&mut runs.iter().flat_map(single).peekable());
        self.written.outcome = self.flush().and(outcome);
        self.written
    }

    fn write_all(&mut self, offsets: &mut Peekable<impl Iterator<Item = Run>>) -> Result<(), DeadLetterError> {
        if self.withholds {
            return offsets.try_for_each(|run| self.push(&run, Err(WITHHELD)));
        }
        while let Some(first) = offsets.peek().map(|run| run.first) {
            let (end, reason) = match self.source.read(first, 1, ReadFrom::Disk, Isolation::ReadUncommitted) {
                Ok(Some(slice)) => self.write_batch(&slice, offsets)?,
                Ok(None) | Err(LogError::OffsetOutOfRange { .. }) => (first, GONE),
                Err(LogError::Damaged { .. }) => (first, UNREADABLE),
                Err(error) => return Err(error.into()),
            };
            while let Some(run) = offsets.next_if(|run| run.first < end || run.first == first) {
                self.push(&run, Err(reason))?;
            }
        }
        Ok(())
    }

    /// Writes the dead letters of the records in one batch. Returns the offset after the batch, and the reason why
    /// the offsets that remain below it have no record.
    fn write_batch(
        &mut self,
        slice: &LogSlice,
        offsets: &mut Peekable<impl Iterator<Item = Run>>,
    ) -> Result<(i64, &'static str), DeadLetterError> {
        let mut front = vec![0; slice.length.min(HEADER_BYTES)];
        slice.file.read_at(slice.position, &mut front)?;
        let Ok(header) = BatchHeader::parse(&front) else { return Ok((-1, UNREADABLE)) };
        let (end, capacity) = (header.next_offset(), self.pool.capacity());
        let Some(spare) = capacity.checked_sub(slice.length) else { return Ok((end, TOO_LARGE)) };
        let is_compressed = !matches!(header.compression(), Ok(Compression::None));
        let record_bytes = if self.copies { self.target.config.batch_bytes_max() } else { HEADER_BYTES_MAX };
        let record_bytes = record_bytes.min(if is_compressed { spare / 4 } else { slice.length });
        // A codec's need is only known once the batch is read, and waiting twice for memory could deadlock.
        let _reserved =
            self.pool.reserve_in_turn(if is_compressed { capacity } else { slice.length + 2 * record_bytes })?;
        let mut bytes = vec![0; slice.length];
        slice.file.read_at(slice.position, &mut bytes)?;
        let (bytes, limits) = (Bytes::from(bytes), StreamLimits::with_memory(spare - spare / 4));
        let stream =
            BatchHeader::verify(&bytes).ok().and_then(|header| RecordStream::new(&header, &bytes, limits).ok());
        let Some(mut stream) = stream else { return Ok((end, UNREADABLE)) };
        let mut fields = FieldLimits::new(record_bytes, HEADERS_MAX);
        if !self.copies {
            (fields.key_bytes, fields.value_bytes) = (0, 0);
        }
        while offsets.peek().is_some_and(|run| run.first < end) {
            let record = match stream.next_record(fields) {
                Ok(Some(record)) => record,
                Ok(None) => break,
                Err(_) => return Ok((end, UNREADABLE)),
            };
            while let Some(run) = offsets.next_if(|run| run.first < end && run.first <= record.summary.offset) {
                self.push(&run, if run.first == record.summary.offset { Ok(&record) } else { Err(GONE) })?;
            }
        }
        Ok((end, GONE))
    }

    /// Adds the fullest dead letter for an offset that the topic takes.
    fn push(&mut self, run: &Run, original: Result<&StreamedRecord, &'static str>) -> Result<(), DeadLetterError> {
        let limit = self.target.config.batch_bytes_max();
        let fits = |letter: &Record| HEADER_BYTES + BatchBuilder::record_bytes_max(letter) <= limit;
        let letter = match original {
            Ok(StreamedRecord { record, is_truncated, .. }) => {
                let copy = (self.copies && !is_truncated).then(|| Record {
                    key: record.key.clone(),
                    value: record.value.clone(),
                    ..self.letter(run, record.headers.iter().filter(|header| !header.key.starts_with(PREFIX)), None)
                });
                let trace = record.headers.iter().filter(|header| TRACE_HEADERS.contains(&&*header.key));
                let omitted = self.copies.then_some(TOO_LARGE);
                let traced = || Some(self.letter(run, trace, omitted)).filter(fits);
                copy.filter(fits).or_else(traced).unwrap_or_else(|| self.letter(run, [].iter(), omitted))
            }
            Err(reason) => self.letter(run, [].iter(), self.copies.then_some(reason)),
        };
        if !fits(&letter) {
            return Err(DeadLetterError::TooLarge);
        }
        if self.batch.bytes_max() + BatchBuilder::record_bytes_max(&letter) > limit.min(BATCH_BYTES) {
            self.flush()?;
        }
        self.batch.push(&letter);
        self.last_in_batch = run.first;
        Ok(())
    }

    fn letter<'h>(&self, run: &Run, kept: impl Iterator<Item = &'h RecordHeader>, omitted: Option<&str>) -> Record {
        // The texts are Kafka's, because consumers of dead letters may match them.
        let message = match run.state {
            State::Archiving { is_rejected: true } => "Offset rejected by client.",
            _ => "Offset delivery count exceeded the threshold.",
        };
        let context = [
            ("topic", self.source.topic().to_string()),
            ("partition", self.source.index().to_string()),
            ("offset", run.first.to_string()),
            ("group", self.group.to_owned()),
            ("delivery.count", run.count.to_string()),
            ("message", message.to_owned()),
            ("topic.id", self.source_id.simple().to_string()),
        ];
        let context = context.into_iter().chain(omitted.map(|reason| ("copy.omitted", reason.to_owned())));
        let header = |(name, value): (&str, String)| RecordHeader {
            key: format!("{PREFIX}{name}").into(),
            value: Some(value.into()),
        };
        let headers = kept.cloned().chain(context.map(header)).collect();
        Record { timestamp: now_ms(), headers, ..Record::default() }
    }

    fn flush(&mut self) -> Result<(), DeadLetterError> {
        if self.batch.count() == 0 {
            return Ok(());
        }
        let mut batch = std::mem::replace(&mut self.batch, BatchBuilder::new(Compression::None)).build(None)?;
        let mut header = BatchHeader::parse(&batch)?;
        if self.target.config.timestamp_type() == TimestampType::LogAppendTime {
            (header, batch) = header.with_append_time(now_ms()).seal(&batch[HEADER_BYTES..]);
        }
        self.written.next_offset = self.written.partition.append(&batch, header)?.next_offset;
        self.written.last_source_offset = self.last_in_batch;
        Ok(())
    }
}
