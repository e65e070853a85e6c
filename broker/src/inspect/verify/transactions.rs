//! Holds the transaction indexes of a log against the markers in it.

use std::collections::HashMap;

use super::super::finding::{Findings, RECOVERED};
use super::super::index::Entries;
use super::super::{Batch, ControlMarker, Record};
use crate::storage::log::format::transaction_index::AbortedTransaction;

/// Open transactions, over all segments of a log.
#[derive(Debug, Default)]
pub(super) struct OpenTransactions {
    /// First offset by producer.
    first_offsets: HashMap<i64, i64>,
    /// The first offset there is: what was before is not known.
    log_begins: Option<i64>,
}

/// One segment's transaction index, as far as no marker was found for its entries.
pub(super) struct TransactionIndexCheck {
    /// The entries with their places, in the order of their markers.
    entries: std::iter::Peekable<Entries<(u64, AbortedTransaction)>>,
    /// What is wrong whatever became of the log.
    pub(super) findings: Findings,
    /// What is wrong unless compaction removed what is missing.
    pub(super) unless_compacted: Findings,
}

impl TransactionIndexCheck {
    pub(super) fn new(
        entries: Entries<(u64, AbortedTransaction)>,
        findings: Findings,
        unless_compacted: Findings,
    ) -> Self {
        Self { entries: entries.peekable(), findings, unless_compacted }
    }

    /// The first offset and place of the entry for an abort marker. Entries before it have no marker.
    fn take(&mut self, producer_id: i64, marker_offset: i64) -> Option<(i64, u64)> {
        while let Some((at, entry)) = self.entries.next_if(|(_, entry)| entry.last_offset <= marker_offset) {
            if (entry.producer_id, entry.last_offset) == (producer_id, marker_offset) {
                return Some((entry.first_offset, at));
            }
            self.lacks_marker(at, &entry);
        }
        None
    }

    fn lacks_marker(&mut self, at: u64, entry: &AbortedTransaction) {
        let what = format!("producer {} has no abort marker at offset {}", entry.producer_id, entry.last_offset);
        self.unless_compacted.repairable(at, what, RECOVERED);
    }

    /// The segment has ended: what is left has no marker.
    pub(super) fn finish(mut self) -> (Findings, Findings) {
        while let Some((at, entry)) = self.entries.next() {
            self.lacks_marker(at, &entry);
        }
        (self.findings, self.unless_compacted)
    }
}

impl OpenTransactions {
    /// A batch of the log, in order; `records` matter only for a control batch.
    pub(super) fn batch(&mut self, batch: &Batch, records: &[Record], index: &mut TransactionIndexCheck) {
        let log_begins = *self.log_begins.get_or_insert(batch.base_offset);
        if !batch.transactional {
            return;
        }
        if !batch.control {
            self.first_offsets.entry(batch.producer_id).or_insert(batch.base_offset);
            return;
        }
        for record in records {
            let (marker, _) = ControlMarker::read(record);
            let opened = match marker {
                ControlMarker::Abort | ControlMarker::Commit => self.first_offsets.remove(&batch.producer_id),
                _ => continue,
            };
            if marker == ControlMarker::Commit {
                continue;
            }
            let entry = index.take(batch.producer_id, record.offset);
            let transaction = |first| format!("producer {}'s transaction from offset {first}", batch.producer_id);
            match (opened, entry) {
                (Some(first), None) => index.unless_compacted.repairable(
                    None,
                    format!("{}, aborted at offset {}, is missing from the index", transaction(first), record.offset),
                    RECOVERED,
                ),
                (Some(first), Some((said, at))) if said > first || (said < first && said >= log_begins) => {
                    let what = format!("{} begins at offset {said} according to the index", transaction(first));
                    index.unless_compacted.repairable(at, what, RECOVERED);
                }
                _ => {}
            }
        }
    }
}
