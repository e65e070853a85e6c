//! Fetches the offsets that a pass wants, one response at a time, and shows it their records.

use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use pillion_client::Client;
use pillion_client::batches::{BatchHeader, BatchReader, PartitionBatches};

use super::pass::{Kind, Pass, Sighting};
use crate::api::decoder::Decoder;
use crate::api::error::ApiError;
use crate::api::filter::Filter;
use crate::api::payload::IN_LIST;
use crate::api::scan::{Scanner, Walked, response_bytes, response_bytes_max};
use crate::memory::Reservation;

pub(super) struct Reader {
    batches: BatchReader,
    topic: String,
    scanner: Scanner,
    /// Records with an earlier timestamp do not match.
    timestamp_min: i64,
    /// The memory that is set aside for the page. It is the same in each pass, so that the same batches fit.
    page_bytes: usize,
}

impl Reader {
    pub(super) fn new(client: &Client, topic: &str, decoder: Decoder, memory: usize, page_bytes: usize) -> Self {
        let filter = Filter::default();
        Self {
            batches: client.batch_reader(response_bytes_max(memory)),
            topic: topic.to_owned(),
            scanner: Scanner { filter, decoder, field_bytes_max: IN_LIST, memory, deadline: Instant::now() },
            timestamp_min: i64::MIN,
            page_bytes,
        }
    }

    /// Sets the conditions for a match in the following passes.
    pub(super) fn select(&mut self, filter: Filter, timestamp_min: Option<i64>) {
        self.scanner.filter = filter;
        self.timestamp_min = timestamp_min.unwrap_or(i64::MIN);
    }

    /// The reason why an Avro key could not be compared with the selected one.
    pub(super) fn take_key_error(&mut self) -> Option<String> {
        self.scanner.filter.take_seen().undecoded_key
    }

    /// Runs a pass until it ends or its time is over.
    ///
    /// # Errors
    /// If a fetch fails, or a batch is corrupt.
    pub(super) async fn run<P: Pass + Send + 'static>(
        mut self,
        mut pass: P,
        time_max: Duration,
        memory: &Reservation,
    ) -> Result<(Self, P), ApiError> {
        self.scanner.deadline = Instant::now() + time_max;
        loop {
            let wanted = pass.wanted();
            if wanted.is_empty() || Instant::now() >= self.scanner.deadline {
                return Ok((self, pass));
            }
            let positions: Vec<_> = wanted.iter().map(|(partition, offsets)| (*partition, offsets.start)).collect();
            let response = self.batches.fetch(&self.topic, &positions).await?;
            let absorb = move || self.absorb(&mut pass, &wanted, &response).map(|()| (self, pass));
            (self, pass) = memory.run_blocking(absorb).await??;
        }
    }

    fn absorb(
        &mut self,
        pass: &mut impl Pass,
        wanted: &[(i32, Range<i64>)],
        response: &[PartitionBatches],
    ) -> Result<(), ApiError> {
        let used = response_bytes(response, self.scanner.memory) + self.page_bytes;
        for (partition, offsets) in wanted {
            let Some(fetched) = response.iter().find(|fetched| fetched.partition == *partition) else { continue };
            if self.absorb_partition(pass, offsets, fetched, used)?.is_continue() {
                let was_truncated = offsets.start >= fetched.stable_offset;
                pass.reach(*partition, if was_truncated { offsets.end } else { fetched.next_offset.min(offsets.end) });
            }
        }
        Ok(())
    }

    /// Continues if the pass has visited every wanted record of the response.
    fn absorb_partition(
        &mut self,
        pass: &mut impl Pass,
        wanted: &Range<i64>,
        fetched: &PartitionBatches,
        used: usize,
    ) -> Result<ControlFlow<()>, ApiError> {
        let partition = fetched.partition;
        if let Some(header) = &fetched.oversized {
            return Ok(visit_too_large(pass, partition, wanted, header, header.base_offset));
        }
        for batch in &fetched.batches {
            let mut flow = ControlFlow::Continue(());
            let mut is_past_end = false;
            let walked = self.scanner.walk(batch, wanted.start, used, |record, preview, is_match| {
                is_past_end = record.offset >= wanted.end;
                if is_past_end {
                    return ControlFlow::Break(());
                }
                let is_match = is_match && record.timestamp >= self.timestamp_min;
                let sighting = Sighting {
                    offsets: record.offset..record.offset + 1,
                    timestamp: record.timestamp,
                    bytes: record.size,
                    kind: if is_match { Kind::Match } else { Kind::Mismatch },
                };
                flow = pass.visit(partition, sighting, || preview.into_json(partition, record).to_string());
                flow
            })?;
            match (walked, BatchHeader::parse(batch)) {
                (Walked::Stopped, _) if is_past_end => break,
                (Walked::Stopped, _) => flow = ControlFlow::Break(()),
                (Walked::TooLarge { offset, .. }, Ok(header)) => {
                    flow = visit_too_large(pass, partition, wanted, &header, offset);
                }
                _ => {}
            }
            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Shows the pass the wanted offsets of a batch from `first` on, which cannot be read.
fn visit_too_large(
    pass: &mut impl Pass,
    partition: i32,
    wanted: &Range<i64>,
    header: &BatchHeader,
    first: i64,
) -> ControlFlow<()> {
    let offsets = first.max(wanted.start)..header.next_offset().min(wanted.end);
    if offsets.is_empty() {
        return ControlFlow::Continue(());
    }
    let sighting = Sighting { offsets, timestamp: header.max_timestamp, bytes: 0, kind: Kind::TooLarge };
    pass.visit(partition, sighting, String::new)
}
