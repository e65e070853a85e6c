//! Tells a person at a terminal when records of an aborted transaction were printed.
//!
//! A `read_uncommitted` fetch does not say which records are aborted, so the printed offsets are read again as
//! `read_committed`. Offsets of an open transaction are kept until it ends.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use pillion_client::{ClientError, ConsumedRecord, IsolationLevel, RecordCounter};

/// Only the first records are checked, so that a long export is not read twice.
const RECORDS_MAX: usize = 200_000;
/// The longest delay that one check may add.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The printed records whose transactions' outcomes are not known yet.
pub(super) struct AbortedNotice {
    counter: RecordCounter,
    /// Ascending offsets, by topic and partition.
    pending: BTreeMap<(Arc<str>, i32), Vec<i64>>,
    /// How many more records are checked.
    left: usize,
}

impl AbortedNotice {
    pub(super) fn new(counter: RecordCounter) -> Self {
        Self { counter, pending: BTreeMap::new(), left: RECORDS_MAX }
    }

    /// Remembers a record that was printed.
    pub(super) fn add(&mut self, record: &ConsumedRecord) {
        let Some(left) = self.left.checked_sub(1) else { return };
        self.left = left;
        let offsets = self.pending.entry((record.topic.clone(), record.partition)).or_default();
        // A group member reads some records again after a rebalance.
        if offsets.last().is_none_or(|last| *last < record.offset) {
            offsets.push(record.offset);
        }
    }

    /// Prints the notice if a printed record is aborted, once. A failed check is not an error of the command.
    pub(super) async fn check(&mut self) {
        match tokio::time::timeout(TIMEOUT, self.find()).await {
            Ok(Ok(None)) => return,
            Ok(Ok(Some(record))) => {
                self.left = 0;
                let _ = writeln!(
                    std::io::stderr(),
                    "note: the output includes records of aborted transactions, such as {record}. \
                     Add --read-committed to skip them."
                );
            }
            Ok(Err(_)) | Err(_) => {}
        }
        self.pending.clear();
    }

    async fn find(&mut self) -> Result<Option<String>, ClientError> {
        for ((topic, partition), offsets) in &mut self.pending {
            let (Some(&first), Some(&last)) = (offsets.first(), offsets.last()) else { continue };
            let range = first..last.saturating_add(1);
            let committed = self.counter.offsets(topic, *partition, range, IsolationLevel::ReadCommitted).await?;
            let decided = offsets.partition_point(|offset| *offset < committed.next_offset);
            if let Some(offset) = offsets.drain(..decided).find(|offset| !committed.contains(*offset)) {
                return Ok(Some(format!("offset {offset} of {topic}-{partition}")));
            }
        }
        Ok(None)
    }
}
