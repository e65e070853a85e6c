//! Consistent cuts of a running broker, and the data directories that are restored from them.

mod groups;
mod holding;
mod model;
mod repeating;
mod restoring;

use std::path::Path;
use std::sync::Arc;

use pillion_broker::backup::{BackupSource, Cut, Restore, RestoreError};
use pillion_broker::{SimulatedDisk, inspect};
use pillion_wire::records::{Compression, Record};
use tempfile::TempDir;

use crate::support::{Client, batch_of, produce, record};

/// Broker settings with which retention and compaction run all the time.
pub(crate) const EAGER: [(&str, &str); 4] = [
    ("log.retention.check.interval.ms", "10"),
    ("log.flush.offset.checkpoint.interval.ms", "10"),
    ("log.cleaner.backoff.ms", "10"),
    ("log.segment.delete.delay.ms", "0"),
];
pub(crate) const COMPACTED: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.ms", "2"), ("min.cleanable.dirty.ratio", "0.01")];

/// The time of the restores, in 2027.
const RESTORED_MS: i64 = 1_800_000_000_000;

pub(crate) fn block_on<T>(future: impl Future<Output = T> + Send) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime starts").block_on(future)
}

pub(crate) fn take_cut(source: &BackupSource) -> Cut {
    block_on(async { source.begin_cut().await?.finish().await }).expect("the cut succeeds")
}

/// Produces a record with the same key at each timestamp.
pub(crate) fn overwrite(client: &mut Client, topic: &str, timestamps: std::ops::Range<i64>) {
    for timestamp in timestamps {
        let record = Record { key: Some("key".into()), ..record(timestamp.to_string(), timestamp) };
        assert_eq!(produce(client, topic, 0, batch_of(&[record], Compression::None, None)).error_code, 0);
    }
}

/// Restores a cut to `/data`.
pub(crate) fn restore_to_disk(cut: &Cut, disk: &SimulatedDisk) -> Result<(), RestoreError> {
    copy(cut, Restore::begin_on(Arc::new(disk.clone()), Path::new("/data"))?, 1 << 20)
}

/// Restores a cut in pieces that split batch headers, and requires that `pillion log verify` finds nothing.
pub(crate) fn restore_to_directory(cut: &Cut) -> TempDir {
    let directory = tempfile::tempdir().expect("a directory is created");
    Restore::begin(directory.path()).and_then(|restore| copy(cut, restore, 47)).expect("the restore succeeds");
    let findings = inspect::verify(directory.path()).expect("it is readable").findings;
    assert!(findings.is_empty(), "{findings:#?}");
    directory
}

fn copy(cut: &Cut, restore: Restore, piece_bytes: usize) -> Result<(), RestoreError> {
    write_logs(cut, restore, piece_bytes)?.finish_at(&cut.cluster_id, cut.leader_epoch, RESTORED_MS)
}

fn write_logs(cut: &Cut, mut restore: Restore, piece_bytes: usize) -> Result<Restore, RestoreError> {
    for log in &cut.logs {
        restore.add_log(&log.directory, log.topic_id.as_deref(), log.start, log.end)?;
        for segment in &log.segments {
            restore.add_segment(segment.base_offset)?;
            let mut bytes = vec![0; segment.bytes as usize];
            segment.read_at(0, &mut bytes).expect("the segment is held");
            bytes.chunks(piece_bytes).try_for_each(|piece| restore.write(piece))?;
        }
    }
    Ok(restore)
}
