//! The records that one ShareFetch acquired in one partition, and pending acknowledgements. Both are pure.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use pillion_wire::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
use pillion_wire::messages::share_fetch::AcquiredRecords;
use uuid::Uuid;

use crate::consumer::{ConsumedRecord, ConsumerLimits, Fetched, Position};
use crate::error::ClientError;
use crate::group::PartitionId;

/// The acknowledgement type of an offset without a record: a transaction marker, or a record that was compacted away.
const GAP: i8 = 0;

/// The outcome of processing a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The record was processed, and is not delivered again.
    Accept = 1,
    /// The record is delivered again, unless it has reached the group's delivery limit.
    Release = 2,
    /// The record cannot be processed, and is not delivered again.
    Reject = 3,
}

/// A record that is locked for this member until it is acknowledged or the lock expires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcquiredRecord {
    /// The record.
    pub record: ConsumedRecord,
    /// The number of deliveries, including this one.
    pub delivery_count: i16,
    pub(super) topic_id: Uuid,
    /// The number of the share session that holds the lock.
    pub(super) session: u64,
}

/// Acknowledgements that have not been sent: the last offset and the type, by partition and first offset.
#[derive(Debug, Default)]
pub(super) struct Acknowledgements(BTreeMap<(PartitionId, i64), (i64, i8)>);

impl Acknowledgements {
    pub(super) fn add(&mut self, partition: PartitionId, first: i64, last: i64, kind: i8) {
        if first <= last {
            self.0.insert((partition, first), (last, kind));
        }
    }

    /// Removes them all, in ascending order and with adjacent ranges of one type merged.
    pub(super) fn take(&mut self) -> Vec<AcknowledgeTopic> {
        let mut partitions: BTreeMap<Uuid, BTreeMap<i32, Vec<AcknowledgementBatch>>> = BTreeMap::new();
        for (((topic_id, index), first_offset), (last_offset, kind)) in std::mem::take(&mut self.0) {
            let batches = partitions.entry(topic_id).or_default().entry(index).or_default();
            match batches.last_mut() {
                Some(batch) if batch.last_offset + 1 == first_offset && batch.acknowledge_types == [kind] => {
                    batch.last_offset = last_offset;
                }
                _ => batches.push(AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![kind] }),
            }
        }
        let partition = |(partition_index, acknowledgement_batches)| AcknowledgePartition {
            partition_index,
            acknowledgement_batches,
        };
        let topic = |(topic_id, partitions): (_, BTreeMap<_, _>)| AcknowledgeTopic {
            topic_id,
            partitions: partitions.into_iter().map(partition).collect(),
        };
        partitions.into_iter().map(topic).collect()
    }
}

/// Fetched batches, of which only the records in the acquired ranges are delivered.
#[derive(Debug)]
pub(super) struct Acquired {
    topic: Arc<str>,
    id: PartitionId,
    session: u64,
    batches: Fetched,
    position: Position,
    /// The acquired offsets that have been neither delivered nor acknowledged as gaps.
    ranges: VecDeque<AcquiredRecords>,
}

impl Acquired {
    pub(super) fn new(
        topic: Arc<str>,
        id: PartitionId,
        session: u64,
        batches: Bytes,
        mut ranges: Vec<AcquiredRecords>,
    ) -> Self {
        ranges.retain(|range| range.first_offset >= 0 && (range.first_offset..i64::MAX).contains(&range.last_offset));
        ranges.sort_unstable_by_key(|range| range.first_offset);
        let position = Position { offset: ranges.first().map_or(0, |range| range.first_offset), last_epoch: -1 };
        Self { topic, id, session, batches: Fetched::new(batches, None), position, ranges: ranges.into() }
    }

    /// The next acquired record and an estimate of its memory. Acquired offsets without a record go to `pending`.
    ///
    /// # Errors
    /// [`ClientError::Records`] for a batch that is corrupt or exceeds `limits`. Its records are not acknowledged.
    pub(super) fn next(
        &mut self,
        limits: &ConsumerLimits,
        pending: &mut Acknowledgements,
    ) -> Result<Option<(AcquiredRecord, usize)>, ClientError> {
        while !self.ranges.is_empty() {
            let found = self.batches.next(&mut self.position, limits).map_err(|source| ClientError::Records {
                topic: self.topic.to_string(),
                partition: self.id.1,
                offset: self.position.offset,
                source: source.into(),
            })?;
            let Some(found) = found else {
                self.skip_gaps(self.position.offset, pending);
                // These offsets lie after the batches that arrived, so they may well hold records.
                for range in self.ranges.drain(..) {
                    pending.add(self.id, range.first_offset, range.last_offset, Acknowledgement::Release as i8);
                }
                break;
            };
            let offset = found.record.offset;
            self.skip_gaps(offset, pending);
            let Some(range) = self.ranges.front_mut().filter(|range| range.first_offset == offset) else { continue };
            range.first_offset += 1;
            let record = ConsumedRecord {
                topic: self.topic.clone(),
                partition: self.id.1,
                offset,
                leader_epoch: found.leader_epoch,
                timestamp_ms: found.record.timestamp,
                timestamp_type: found.timestamp_type,
                key: found.record.key,
                value: found.record.value,
                headers: found.record.headers,
            };
            let (delivery_count, topic_id, session) = (range.delivery_count, self.id.0, self.session);
            self.ranges.pop_front_if(|range| range.first_offset > range.last_offset);
            return Ok(Some((AcquiredRecord { record, delivery_count, topic_id, session }, found.bytes)));
        }
        Ok(None)
    }

    /// Acknowledges the remaining acquired offsets before `offset` as gaps.
    fn skip_gaps(&mut self, offset: i64, pending: &mut Acknowledgements) {
        while let Some(range) = self.ranges.front_mut().filter(|range| range.first_offset < offset) {
            pending.add(self.id, range.first_offset, range.last_offset.min(offset - 1), GAP);
            range.first_offset = offset;
            self.ranges.pop_front_if(|range| range.last_offset < offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use pillion_wire::records::{BatchBuilder, BatchHeader, Compression, Record};

    use super::*;

    const ID: PartitionId = (Uuid::nil(), 0);

    fn batch(base_offset: i64, count: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        for _ in 0..count {
            builder.push(&Record::default());
        }
        let mut bytes = builder.build(None).unwrap().to_vec();
        let stamp = BatchHeader::parse(&bytes).unwrap().stamp(base_offset, 0);
        bytes[..stamp.len()].copy_from_slice(&stamp);
        bytes
    }

    fn ranges(pending: &mut Acknowledgements) -> Vec<(i64, i64, i8)> {
        let partitions = pending.take().into_iter().flat_map(|topic| topic.partitions);
        let batches = partitions.flat_map(|partition| partition.acknowledgement_batches);
        batches.map(|batch| (batch.first_offset, batch.last_offset, batch.acknowledge_types[0])).collect()
    }

    #[test]
    fn only_acquired_records_are_delivered_and_missing_offsets_are_not_all_gaps() {
        let range =
            |(first_offset, last_offset, delivery_count)| AcquiredRecords { first_offset, last_offset, delivery_count };
        let batches = [batch(0, 5), batch(8, 2)].concat().into();
        let mut acquired = Acquired::new("jobs".into(), ID, 1, batches, [(1, 1, 2), (4, 11, 1)].map(range).into());
        let (mut pending, mut delivered) = (Acknowledgements::default(), Vec::new());
        while let Some((one, _)) = acquired.next(&ConsumerLimits::default(), &mut pending).unwrap() {
            delivered.push((one.record.offset, one.delivery_count));
        }
        assert_eq!(delivered, [(1, 2), (4, 1), (8, 1), (9, 1)]);
        assert_eq!(ranges(&mut pending), [(5, 7, GAP), (10, 11, Acknowledgement::Release as i8)]);
    }

    #[test]
    fn acknowledgements_are_sorted_and_merged() {
        let mut pending = Acknowledgements::default();
        for (offset, kind) in [(3, 3), (1, 1), (0, 2), (0, 1), (2, 1), (5, 3)] {
            pending.add(ID, offset, offset, kind);
        }
        assert_eq!(ranges(&mut pending), [(0, 2, 1), (3, 3, 3), (5, 5, 3)]);
        assert_eq!(ranges(&mut pending), []);
    }
}
