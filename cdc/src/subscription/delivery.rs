//! Reads the partitions from their stored positions, and writes each poll's records in one statement.

use std::collections::BTreeMap;

use pillion_client::batches::{RecordsError, StreamError};
use pillion_client::{Assignment, Client, ClientError, ConsumedRecord, Offset};
use pillion_trace_context::telemetry::{self, RecordTracer};
use pillion_trace_context::{causes, conventions};

use super::batch::{Batch, batch_anchor, record_anchor, record_bytes};
use super::config::SubscriptionConfig;
use super::deferred::Deferred;
use super::error::{Result, SubscriptionError};
use super::event_types::EventTypes;
use super::findings::Findings;
use super::position::{Log, Position, Start};
use super::reader::{Reader, batch_bytes};
use super::store::Store;

/// After an error it must be dropped, because its positions may differ from the stored ones.
pub(super) struct Delivery<'a> {
    config: &'a SubscriptionConfig,
    store: &'a Store<'a>,
    reader: Reader,
    tracer: Option<RecordTracer>,
    /// Sorted by topic and index, as in the consumer.
    partitions: Vec<Partition>,
    /// The consumer has passed these records, so they must be written before any later position is stored.
    deferred: Deferred,
    findings: &'a Findings,
}

struct Partition {
    log: Log,
    position: Position,
    /// Whether the next record must be the last delivered one.
    is_unverified: bool,
}

/// The outcome of one poll.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) delivered: u64,
    pub(super) duplicates: u64,
    /// The size of all written records.
    pub(super) bytes: u64,
    /// The records that wait for the next write.
    pub(super) deferred: u64,
}

impl<'a> Delivery<'a> {
    pub(super) async fn start(
        config: &'a SubscriptionConfig,
        store: &'a Store<'a>,
        client: &Client,
        stored: Vec<(Log, Position)>,
        findings: &'a Findings,
    ) -> Result<Self> {
        let mut reader = Reader::new(config, client);
        // A timeout must not overtake the reply in another topic. Within a topic, a key has only one partition.
        if stored.windows(2).any(|pair| pair[0].0.topic != pair[1].0.topic) {
            reader.consumer.merge_by_time();
        }
        let assignment =
            |log: &Log| Assignment { topic: log.topic.clone(), partition: log.partition, start: Offset::Earliest };
        reader.consumer.assign(stored.iter().map(|(log, _)| assignment(log)).collect()).await?;
        let partitions = stored.into_iter().map(|(log, position)| Partition { log, position, is_unverified: true });
        let tracer = telemetry::record_tracer_provider().map(|it| it.tracer(conventions::scope("pillion-cdc")));
        let mut delivery = Self {
            config,
            store,
            reader,
            tracer,
            partitions: partitions.collect(),
            deferred: Deferred::default(),
            findings,
        };
        for index in 0..delivery.partitions.len() {
            delivery.seek(index).await?;
        }
        Ok(delivery)
    }

    /// Waits briefly for records, and delivers them. Those that no worker wants may wait for [`flush`](Self::flush).
    pub(super) async fn poll(&mut self, types: &EventTypes) -> Result<Counts> {
        let polled = self.reader.poll().await;
        if self.reader.consumer.has_changed_source() {
            return Err(SubscriptionError::Changed);
        }
        let restarted = self.verify_batches()?;
        let mut records = match polled {
            // The partition has been moved since it met this record.
            Err(ClientError::Records { topic, partition, offset, .. })
                if self.reader.consumer.position(&topic, partition) != Some(offset) =>
            {
                Vec::new()
            }
            Err(error) => {
                // The advice to skip an unreadable record must not skip the earlier ones.
                self.write(&[], false).await?;
                return Err(self.explain(error));
            }
            Ok(records) => records,
        };
        records.retain(|record| {
            !restarted.iter().any(|log| log.partition == record.partition && *log.topic == *record.topic)
        });
        let mut records = self.verify(&records).await?;
        let oversized = records.iter().position(|(_, record)| record_bytes(record) > self.config.record_bytes_max);
        let rest = records.split_off(oversized.unwrap_or(records.len()));
        if rest.is_empty() && self.deferred.try_add(&records, types, batch_bytes() / 2) {
            return Ok(Counts { deferred: records.len() as u64, ..Counts::default() });
        }
        let counts = self.write(&records, rest.is_empty()).await?;
        match rest.first() {
            Some((_, record)) => {
                let cause = format!("has {} bytes", record_bytes(record));
                Err(self.unreadable((&record.topic, record.partition, record.offset), &cause, true))
            }
            None => Ok(counts),
        }
    }

    /// Lets other subscriptions use the memory for large batches while this one does not poll.
    pub(super) fn rest(&mut self) {
        self.reader.end_turn();
    }

    /// Lets other subscriptions fetch large batches while this one waits for room in its table.
    pub(super) fn stop_fetching(&mut self) {
        self.reader.end_fetch_turn();
    }

    /// Writes the deferred records, and stores the positions that only markers or aborted records have advanced.
    pub(super) async fn flush(&mut self) -> Result<Counts> {
        let counts = self.write(&[], true).await?;
        let mut moved = Vec::new();
        for (partition, offset) in self.partitions.iter_mut().zip(self.reader.consumer.next_offsets()) {
            if let Some(offset) =
                offset.filter(|offset| !partition.is_unverified && *offset > partition.position.next_offset)
            {
                partition.position.next_offset = offset;
                moved.push(&partition.position);
            }
        }
        if !moved.is_empty() {
            self.store.deliver(Batch::default(), &moved, None).await?;
        } else if counts.delivered + counts.duplicates == 0 {
            self.store.check_token().await?;
        }
        Ok(counts)
    }

    /// Whether it has read the records that the logs had at its start.
    pub(super) fn has_caught_up(&self) -> bool {
        self.partitions.iter().all(|it| it.position.next_offset >= it.log.end)
    }

    pub(super) fn positions(&self) -> impl Iterator<Item = &Position> {
        self.partitions.iter().map(|partition| &partition.position)
    }

    /// Restarts the partitions whose position matches a batch after that position, and returns their logs.
    fn verify_batches(&mut self) -> Result<Vec<Log>> {
        let batches = self.partitions.iter().zip(self.reader.consumer.start_batches()).enumerate();
        let matching =
            batches.filter(|(_, (it, batch))| it.is_unverified && batch.map(batch_anchor) == it.position.last_hash);
        let matching: Vec<_> = matching.map(|(index, _)| index).collect();
        matching.into_iter().map(|index| self.accept(index).map(|()| self.partitions[index].log.clone())).collect()
    }

    /// Continues after the position without comparing a record.
    fn accept(&mut self, index: usize) -> Result<()> {
        let Partition { log, position, is_unverified } = &mut self.partitions[index];
        *is_unverified = false;
        Ok(self.reader.consumer.seek(&log.topic, log.partition, Offset::At(position.last_offset + 1))?)
    }

    /// Returns the new records with their partitions' indexes, and rewinds the partitions that do not match.
    async fn verify<'r>(&mut self, records: &'r [ConsumedRecord]) -> Result<Vec<(usize, &'r ConsumedRecord)>> {
        let mut accepted = Vec::with_capacity(records.len());
        let mut replaced = Vec::new();
        for record in records {
            let place = (&*record.topic, record.partition);
            let found = self.partitions.binary_search_by_key(&place, |it| (&it.log.topic, it.log.partition));
            let index = found.map_err(|_| SubscriptionError::Changed)?;
            let Partition { position, is_unverified, .. } = &mut self.partitions[index];
            if !*is_unverified {
                accepted.push((index, record));
            } else if record.offset == position.last_offset {
                *is_unverified = position.last_hash != Some(record_anchor(record));
                replaced.extend(is_unverified.then_some(index));
            }
        }
        let offsets = self.partitions.iter().zip(self.reader.consumer.next_offsets()).enumerate();
        let passed = offsets.filter(|(_, (it, offset))| it.is_unverified && *offset > Some(it.position.last_offset));
        for index in passed.map(|(index, _)| index).collect::<Vec<_>>() {
            let is_rewritten =
                replaced.contains(&index) || self.reader.consumer.start_batches().nth(index).flatten().is_some();
            match self.rewind(index, is_rewritten).await? {
                true => self.seek(index).await?,
                false => self.accept(index)?,
            }
        }
        Ok(accepted)
    }

    /// Writes the deferred records and these. If these are all the records of the poll (`is_whole`), the positions also
    /// pass the markers that follow them.
    async fn write(&mut self, records: &[(usize, &ConsumedRecord)], is_whole: bool) -> Result<Counts> {
        let deferred = self.deferred.take();
        let records =
            Vec::from_iter(deferred.iter().map(|(index, record)| (*index, record)).chain(records.iter().copied()));
        if records.is_empty() {
            return Ok(Counts::default());
        }
        let bytes = records.iter().map(|(_, record)| record_bytes(record)).sum();
        let temporary = self.reader.prepare_write(self.config, bytes).await?;
        let (mut batch, mut last_records) = (Batch::with_repeats(), BTreeMap::new());
        for &(index, record) in &records {
            if !self.findings.is_undone(record) {
                batch.push(record, self.config, self.tracer.as_ref());
            }
            last_records.insert(index, record);
        }
        for (&index, record) in &last_records {
            let position = &mut self.partitions[index].position;
            let read_to = self.reader.consumer.position(&record.topic, record.partition).filter(|_| is_whole);
            position.next_offset = read_to.unwrap_or(record.offset + 1);
            position.last_offset = record.offset;
            position.last_hash = Some(record_anchor(record));
        }
        let moved: Vec<_> = last_records.keys().map(|index| &self.partitions[*index].position).collect();
        let request = self.store.deliver(batch, &moved, temporary.as_ref());
        let delivered =
            if temporary.is_some() { request.await? } else { self.reader.outside_turn(request).await? } as u64;
        Ok(Counts { delivered, duplicates: records.len() as u64 - delivered, bytes: bytes as u64, deferred: 0 })
    }

    /// Each rewind uses up a checkpoint or marks the position as diverged, so the loop ends.
    async fn seek(&mut self, index: usize) -> Result<()> {
        loop {
            let Partition { log, position, is_unverified } = &mut self.partitions[index];
            let start = position.start(log, &self.config.name)?;
            *is_unverified = start == Start::Verify;
            let offset = match start {
                Start::At(offset) => offset,
                Start::Verify => position.last_offset,
                Start::Rewind => {
                    self.rewind(index, true).await?;
                    continue;
                }
            };
            return Ok(self.reader.consumer.seek(&log.topic, log.partition, Offset::At(offset))?);
        }
    }

    /// Returns whether the position has changed.
    async fn rewind(&mut self, index: usize, is_rewritten: bool) -> Result<bool> {
        let Partition { log, position, .. } = &mut self.partitions[index];
        let offset = position.last_offset;
        let checkpoint = self.store.checkpoint_before(position).await?;
        let restored_end = checkpoint.as_ref().and_then(|it| self.findings.restored_end(log, it.stored_ms));
        let Some(rewound) = position.rewound(checkpoint, log, is_rewritten, restored_end) else { return Ok(false) };
        *position = rewound;
        self.store.replace(std::slice::from_ref(position)).await?;
        if is_rewritten && !position.diverged {
            let (topic, partition, from) = (&log.topic, log.partition, position.next_offset);
            let message = "the log has lost a delivered record, so it is read again; delivered events are skipped";
            tracing::info!(topic, partition, offset, from, "{message}");
        }
        Ok(true)
    }

    fn explain(&self, error: ClientError) -> SubscriptionError {
        let ClientError::Records { topic, partition, offset, source } = &error else { return error.into() };
        let may_be_too_large = match &**source {
            RecordsError::Compression(cause) if cause.get_ref().is_some_and(|cause| cause.is::<StreamError>()) => {
                let fix = format!(
                    "Raise subscription.{}.max.record.bytes; a codec may use five times that",
                    self.config.name
                );
                return SubscriptionError::Fatal(format!("{}. {fix}", causes::text(&error)));
            }
            other => matches!(other, RecordsError::TooLarge(_) | RecordsError::MalformedRecord { .. }),
        };
        let cause = format!("cannot be read: {}", causes::text(&**source));
        self.unreadable((topic, *partition, *offset), &cause, may_be_too_large)
    }

    fn unreadable(
        &self,
        (topic, partition, offset): (&str, i32, i64),
        cause: &str,
        is_size: bool,
    ) -> SubscriptionError {
        let SubscriptionConfig { name, record_bytes_max, .. } = self.config;
        let fix = match is_size {
            true => format!("Raise subscription.{name}.max.record.bytes, which is {record_bytes_max}"),
            false => "Repair the log".to_owned(),
        };
        SubscriptionError::Fatal(format!(
            "the record at offset {offset} of {topic}-{partition} {cause}. {fix}, or skip the record with `pillion \
             subscription reset {name} --topic {topic}:{partition} --to {} --execute`",
            offset + 1
        ))
    }
}
