//! Notices the consumers that are given aborted records, without delaying their responses.
//!
//! A consumer usually receives such records while their transaction is still open, and perhaps before the crash that aborts it.
//! So a fetch of the abort marker counts too.

use std::sync::Arc;
use std::time::Instant;

use tokio::runtime::Handle;

use super::answer::Origin;
use super::search::{Found, Search};
use crate::partition::scan::{Scan, Wanted};
use crate::partition::{Isolation, Partition};
use crate::storage::log::{LogError, ReadFrom};

/// The checks that may wait for a blocking thread. Further responses are not checked.
pub(super) const CHECKS_MAX: usize = 64;
/// The characters of a client id that are kept.
const CLIENT_ID_CHARS_MAX: usize = 100;
/// The end of the default client id of segmentio/kafka-go, which delivers aborted records under either isolation level.
const KAFKA_GO: &str = "(github.com/segmentio/kafka-go)";

/// The name under which a client is reported, if it passes aborted records on to its application.
pub(super) fn uncommitted_reader(client_id: &str, isolation: Isolation) -> Option<String> {
    (isolation == Isolation::ReadUncommitted || client_id.ends_with(KAFKA_GO))
        .then(|| client_id.chars().take(CLIENT_ID_CHARS_MAX).collect())
}

/// Checks a response in the background, if its logs have aborts that may concern it.
pub(super) fn check(origin: &Arc<Origin>, search: &Search, runtime: &Handle) {
    let Some(client_id) = &origin.uncommitted_reader else { return };
    for (index, partition) in search.partitions() {
        let place = &search.places[index];
        let from = place.wanted.fetch_offset;
        let Found::Records(records) = &place.found else { continue };
        if partition.is_internal() || !partition.tells_of_aborted(from) {
            continue;
        }
        let Ok(queued) = Arc::clone(&origin.resources.fetches.abort_checks).try_acquire_owned() else { return };
        let bytes = records.length();
        let origin = Arc::clone(origin);
        let partition = Arc::clone(partition);
        let client_id = client_id.clone();
        runtime.spawn(async move {
            let _permits = (queued, origin.resources.fetches.cold_reads.acquire().await);
            let topic = Arc::clone(partition.topic());
            let found = tokio::task::spawn_blocking(move || has_abort(&partition, from, bytes)).await;
            if matches!(found, Ok(Ok(true)))
                && origin.broker.metrics.aborted_reads.note(&client_id, &topic, Instant::now())
            {
                tracing::warn!(
                    ?client_id, %topic,
                    "a consumer was given aborted records. Set isolation.level=read_committed in it, or \
                     transaction.visibility=committed in pillion, which is the only fix for kafka-go"
                );
            }
        });
    }
}

/// Whether the `bytes` from offset `from` on have a record or the marker of an aborted transaction. Blocks.
fn has_abort(partition: &Partition, from: i64, bytes: usize) -> Result<bool, LogError> {
    let end = partition.offsets().high_watermark;
    let aborted = partition.aborted_transactions(from, bytes, end)?;
    let Some(first) = aborted.iter().map(|transaction| transaction.first_offset).min() else { return Ok(false) };
    // The list may include transactions that begin after these bytes.
    let mut wanted = Wanted { offsets: from..first + 1, bytes_max: bytes, isolation: Isolation::ReadUncommitted };
    while !wanted.offsets.is_empty() {
        match Scan::of(partition, &wanted, ReadFrom::Disk)? {
            Some(scan) if scan.bytes() <= wanted.bytes_max => {
                wanted.bytes_max -= scan.bytes();
                wanted.offsets.start = scan.next_offset();
            }
            _ => return Ok(false),
        }
    }
    Ok(true)
}
