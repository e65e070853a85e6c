//! Opening the partitions of all topics at start: several at once, for each waits for the disk.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use uuid::Uuid;

use crate::metadata::catalogue::Topic;

use crate::config::topic::TopicConfig;
use crate::metadata::checkpoints::{Checkpoints, LOG_STARTS};
use crate::partition::{Partition, PartitionShared};
use crate::storage::data_directory::DataDirectoryError;
use crate::storage::disk::Disk;
use crate::storage::journal;
use crate::storage::log::{Log, LogConfig};
use crate::storage::names::{HIGH_WATERMARKS, is_internal};

/// A topic to be opened.
pub(crate) struct KnownTopic {
    pub(crate) name: Arc<str>,
    pub(crate) id: Uuid,
    pub(crate) partitions: i32,
    pub(crate) config: TopicConfig,
}

/// Restores the segments of `topics` from the journal, if the last run left one.
///
/// # Errors
/// As [`journal::replay`].
pub(crate) fn replay_journal(
    disk: &dyn Disk,
    root: &Path,
    is_obsolete: bool,
    topics: &[KnownTopic],
) -> Result<(), DataDirectoryError> {
    let names: HashMap<Uuid, &str> = topics.iter().map(|topic| (topic.id, &*topic.name)).collect();
    journal::replay(disk, root, is_obsolete, |id, index| Some(root.join(format!("{}-{index}", names.get(&id)?))))
}

/// Opens every partition, on up to `threads` threads. One whose log cannot be opened is offline; the others are
/// served.
pub(crate) fn open_topics(
    topics: Vec<KnownTopic>,
    root: &Path,
    checkpoints: &Checkpoints,
    shared: &Arc<PartitionShared>,
    threads: usize,
) -> Vec<Arc<Topic>> {
    let configs: Vec<_> =
        topics.iter().map(|topic| Arc::new(LogConfig::of(&topic.config, shared.durability))).collect();
    let mut work: Vec<(&KnownTopic, &Arc<LogConfig>, i32)> = Vec::new();
    for (topic, config) in topics.iter().zip(&configs) {
        work.extend((0..topic.partitions).map(|index| (topic, config, index)));
    }
    let opened: Vec<Mutex<Option<Arc<Partition>>>> = work.iter().map(|_| Mutex::new(None)).collect();
    let next = AtomicUsize::new(0);
    let open_some = || {
        loop {
            let place = next.fetch_add(1, Ordering::Relaxed);
            let Some((topic, config, index)) = work.get(place) else { return };
            *opened[place].lock() = Some(open_partition(topic, *index, config, root, checkpoints, shared));
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads.min(work.len()) {
            scope.spawn(open_some);
        }
        open_some();
    });
    let mut opened = opened.into_iter().filter_map(Mutex::into_inner);
    topics
        .into_iter()
        .map(|topic| {
            let partitions = opened.by_ref().take(usize::try_from(topic.partitions).unwrap_or(0)).collect();
            Arc::new(Topic { name: topic.name, id: topic.id, partitions, config: topic.config })
        })
        .collect()
}

fn open_partition(
    topic: &KnownTopic,
    index: i32,
    config: &Arc<LogConfig>,
    root: &Path,
    checkpoints: &Checkpoints,
    shared: &Arc<PartitionShared>,
) -> Arc<Partition> {
    let directory = root.join(format!("{}-{index}", topic.name));
    let (name, shared) = (Arc::clone(&topic.name), Arc::clone(shared));
    let internal = is_internal(&name);
    let opening = checkpoints.opening(&name, index);
    let files = Arc::clone(&shared.files);
    // The other members would adopt such a log's start, and delete their copies too.
    let has_all_segments = |log: Log| {
        match (log.log_start_offset(), opening.log_start_offset) {
        (found, recorded) if found > recorded && shared.replication.is_some() && checkpoints.limits_starts() => {
            Err(log.failed(io::Error::other(format!(
                "it starts at offset {found}, but no deletion after offset {recorded} is recorded, so segments may be lost. \
                 It is copied again from another member. If none has it, stop this member and delete {LOG_STARTS} and \
                 {HIGH_WATERMARKS} to continue without them"
            ))))
        }
        _ => Ok(log),
    }
    };
    let opened = Log::open(Arc::clone(&files), &directory, topic.id, Arc::clone(config), opening);
    let partition = match opened.and_then(has_all_segments) {
        Ok(log) => Partition::new(name, index, internal, log, shared),
        Err(error) => {
            let log = Log::nothing(files, &directory, topic.id, Arc::clone(config));
            Partition::offline(name, index, internal, log, (&error, opening), shared)
        }
    };
    partition.resume_replica(checkpoints.high_watermark(&topic.name, index));
    partition.fit_to_memory(opening.now_ms, !opening.clean);
    Arc::new(partition)
}
