//! Partitions that an open transaction's records list before its producer adds them.
//!
//! Each record has the whole list, because compaction keeps only the last one. Adding n partitions one by one would
//! therefore write n²/2 entries. So after 32 additions, the next record also lists the other partitions of the topics that
//! this producer id writes to, and adding one of those writes nothing. A transaction that already has many topics also
//! lists those with similar names that its client may write to. After a restart, they get a marker even if they were never added.
//!
//! Why this is safe:
//! - The record is the one that the producer would have caused by adding those partitions. Compaction, backups, earlier
//!   releases and Kafka need not know the difference.
//! - A reserved partition is added with the number of a record that lists it, and all later records list it too. Batches and
//!   responses wait for that number as for any addition (invariants 14 and 15).
//! - Verification, DescribeTransactions, the decision and the markers use only the added partitions.
//! - A coordinator that loads the open transaction takes all listed partitions as added. Produce still authorizes each
//!   batch. The surplus markers end nothing, because a partition with a hanging transaction of this producer is not reserved.

use std::collections::BTreeSet;

use super::event::TopicPartition;

/// The additions that a transaction writes before its first reservation. Each further one takes twice as many.
const FIRST_AFTER: u32 = 32;
/// Every record repeats the reservation, so it is dropped after this many records in a row that it did not save.
const MISSES_MAX: u32 = 4;

/// The reserved partitions of one open transaction. None of them has been added.
#[derive(Debug, Default)]
pub(super) struct Reservation {
    partitions: BTreeSet<TopicPartition>,
    /// The first record that lists them.
    number: Option<u64>,
    /// The additions written so far, and before the last reservation.
    writes: u32,
    writes_before: u32,
    /// The additions written since a reserved partition was last added.
    misses: u32,
}

impl Reservation {
    /// How many partitions may be reserved, if a reservation is due: at most twice the entries that were already written.
    pub(super) fn allowance(&self) -> Option<usize> {
        let is_due = self.writes >= FIRST_AFTER.max(self.writes_before.saturating_mul(2));
        is_due.then(|| (self.writes as usize).saturating_pow(2))
    }

    /// Replaces the partitions. They take effect with the next record.
    pub(super) fn replace(&mut self, partitions: BTreeSet<TopicPartition>) {
        *self = Self { partitions, number: None, writes: self.writes, writes_before: self.writes, misses: 0 };
    }

    /// Notes the record of an addition.
    pub(super) fn written(&mut self, number: u64) {
        self.number.get_or_insert(number);
        self.writes = self.writes.saturating_add(1);
        self.misses = self.misses.saturating_add(1);
        if self.misses > MISSES_MAX {
            self.partitions.clear();
        }
    }

    /// Removes a partition, and returns the number of a record that lists it, if there is one.
    pub(super) fn take(&mut self, partition: &TopicPartition) -> Option<u64> {
        self.partitions.take(partition)?;
        self.misses = 0;
        self.number
    }

    /// Whether a record lists this partition as reserved.
    pub(super) fn is_written(&self, partition: &TopicPartition) -> bool {
        self.number.is_some() && self.partitions.contains(partition)
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.partitions.iter()
    }
}
