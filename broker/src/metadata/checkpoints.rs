//! The data directory's checkpoint files: how far each log is on disk, and where it starts.
//!
//! Kafka's names and format. They are replaced as a whole, so a crash leaves the old or the new ones; a log's start
//! is written down before the segments below it go, and its recovery point after what it speaks of was synced.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::metadata::catalogue::Topics;
use crate::partition::PartitionCheckpoint;
use crate::storage::disk::{Disk, is_out_of_space};
use crate::storage::log::Opening;
use crate::storage::log::format::offset_checkpoint;
use crate::storage::names::{HIGH_WATERMARKS, RECOVERY_POINTS};

const CLEANED: &str = "cleaner-offset-checkpoint";
/// The file of log starts.
pub(crate) const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// Those of a single node.
#[cfg(test)]
pub(crate) const CHECKPOINTS: [&str; 3] = [RECOVERY_POINTS, CLEANED, LOG_STARTS];
/// In a member's file of log starts, the entry with the checksum of the others. A damaged digit would otherwise delete
/// records on every member. No topic has this name.
const CHECKSUM: &str = "#crc32c";
/// The largest file that is read: a million partitions.
const FILE_BYTES_MAX: usize = 256 << 20;

type Offsets = HashMap<String, Vec<(i32, i64)>>;

/// What the files said at start.
#[derive(Default)]
pub(crate) struct Checkpoints {
    /// `None` without a readable file.
    recovery_points: Option<Offsets>,
    log_starts: Offsets,
    /// Whether a member wrote `log_starts`, which then lists every log that does not start at 0.
    lists_all_starts: bool,
    has_lost_starts: bool,
    cleaned: Offsets,
    high_watermarks: Offsets,
    clean: bool,
    now_ms: i64,
}

impl Checkpoints {
    /// Reads the files. One that is missing or not readable is passed over: logs are then read as a whole, also without
    /// the file of log starts, for what comes back below them is in nobody's index of transactions.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) fn read(disk: &dyn Disk, root: &Path, clean: bool, now_ms: i64) -> io::Result<Self> {
        let log_starts = read(disk, &root.join(LOG_STARTS))?;
        let recovery_points = read(disk, &root.join(RECOVERY_POINTS))?.filter(|_| log_starts.is_some());
        let (is_missing, mut log_starts) = (log_starts.is_none(), log_starts.unwrap_or_default());
        let lists_all_starts = log_starts.remove(CHECKSUM).is_some();
        let cleaned = read(disk, &root.join(CLEANED))?.unwrap_or_default();
        let high_watermarks = read(disk, &root.join(HIGH_WATERMARKS))?;
        let (has_lost_starts, high_watermarks) =
            (is_missing && high_watermarks.is_some(), high_watermarks.unwrap_or_default());
        Ok(Self {
            recovery_points,
            log_starts,
            lists_all_starts,
            has_lost_starts,
            cleaned,
            high_watermarks,
            clean,
            now_ms,
        })
    }

    /// Whether a member's log that starts after its [`Opening::log_start_offset`] may have lost its first segments.
    pub(crate) fn limits_starts(&self) -> bool {
        self.lists_all_starts || self.has_lost_starts
    }

    /// Whether a member's file of log starts is damaged or missing, so that deleted records may have returned.
    pub(crate) fn has_lost_starts(&self) -> bool {
        self.has_lost_starts
    }

    /// The offset below which a replica knew its records to be committed.
    pub(crate) fn high_watermark(&self, topic: &str, partition: i32) -> i64 {
        offset_of(&self.high_watermarks, topic, partition).unwrap_or(0)
    }

    /// What is known of a partition's log before it is opened.
    pub(crate) fn opening(&self, topic: &str, partition: i32) -> Opening {
        let of = |offsets: &Offsets| offset_of(offsets, topic, partition);
        Opening {
            clean: self.clean,
            recovery_point: self.recovery_points.as_ref().and_then(of).unwrap_or(0),
            is_known: self.recovery_points.is_some(),
            log_start_offset: of(&self.log_starts).unwrap_or(0),
            cleaned_to: of(&self.cleaned),
            now_ms: self.now_ms,
        }
    }
}

fn offset_of(offsets: &Offsets, topic: &str, partition: i32) -> Option<i64> {
    let partitions = offsets.get(topic)?;
    let place = partitions.binary_search_by_key(&partition, |(index, _)| *index).ok()?;
    Some(partitions[place].1)
}

/// Writes a single node's files, while no log is open. Blocks.
pub(crate) fn create<'a>(
    disk: &dyn Disk,
    root: &Path,
    partitions: impl Iterator<Item = (&'a str, i32, PartitionCheckpoint)>,
) -> io::Result<()> {
    replace(&mut HashMap::new(), disk, root, contents(partitions, false))
}

/// Removes partitions from the files, while no log is open. Blocks.
pub(crate) fn forget(disk: &dyn Disk, root: &Path, partitions: &[(Arc<str>, i32)]) -> io::Result<()> {
    let forgotten: HashSet<_> = partitions.iter().map(|(topic, index)| (&**topic, *index)).collect();
    for path in [CLEANED, LOG_STARTS, RECOVERY_POINTS, HIGH_WATERMARKS].map(|name| root.join(name)) {
        let Some(mut offsets) = read(disk, &path)? else { continue };
        let has_checksum = offsets.remove(CHECKSUM).is_some();
        let all =
            offsets.iter().flat_map(|(topic, all)| all.iter().map(move |(index, offset)| (&**topic, *index, *offset)));
        let kept = all.filter(|(topic, index, _)| !forgotten.contains(&(*topic, *index))).collect();
        let kept = if has_checksum { with_checksum(kept) } else { kept };
        disk.replace_small(&path, offset_checkpoint::encode(kept).as_bytes())?;
    }
    Ok(())
}

/// Removes the files, while no log is open. Blocks.
pub(crate) fn forget_all(disk: &dyn Disk, root: &Path) -> io::Result<()> {
    [CLEANED, LOG_STARTS, RECOVERY_POINTS, HIGH_WATERMARKS]
        .iter()
        .try_for_each(|name| disk.remove(&root.join(name)))?;
    disk.sync_directory(root)
}

/// Writes the files, one writer at a time.
#[derive(Default)]
pub(crate) struct CheckpointFiles {
    /// Digests of what was last written to each.
    written: Mutex<HashMap<&'static str, u64>>,
}

impl CheckpointFiles {
    /// Replaces the files by where the topics' partitions stand, as far as that is news, and tells the partitions that
    /// they stand there. Blocks.
    ///
    /// # Errors
    /// What the disk says; the old files stay then.
    pub(crate) fn write(&self, disk: &dyn Disk, root: &Path, topics: &Topics, is_replica: bool) -> io::Result<()> {
        // Held from before the partitions are asked: a later writer must not be overtaken by an earlier one's answers.
        let mut written = self.written.lock();
        let topics = topics.snapshot().sorted();
        let partitions = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (&*topic.name, one)));
        let checkpoints: Vec<_> = partitions.map(|(topic, one)| (topic, one, one.checkpoint())).collect();
        let offsets = checkpoints.iter().map(|(topic, one, checkpoint)| (*topic, one.index(), *checkpoint));
        replace(&mut written, disk, root, contents(offsets, is_replica))?;
        if is_replica {
            let offsets = checkpoints.iter().map(|(topic, one, _)| (*topic, one.index(), one.committed_checkpoint()));
            let content = offset_checkpoint::encode(Vec::from_iter(offsets.filter(|(_, _, offset)| *offset > 0)));
            replace(&mut written, disk, root, [(HIGH_WATERMARKS, content)])?;
        }
        checkpoints.iter().for_each(|(_, one, checkpoint)| one.checkpoint_written(checkpoint));
        Ok(())
    }

    /// As [`CheckpointFiles::write`], of one partition of nobody's.
    #[cfg(test)]
    pub(crate) fn write_one(&self, disk: &dyn Disk, root: &Path, checkpoint: PartitionCheckpoint) -> io::Result<()> {
        replace(&mut self.written.lock(), disk, root, contents(std::iter::once(("t", 0, checkpoint)), false))
    }
}

/// Replaces the files whose content is not what was `written`.
fn replace(
    written: &mut HashMap<&'static str, u64>,
    disk: &dyn Disk,
    root: &Path,
    contents: impl IntoIterator<Item = (&'static str, String)>,
) -> io::Result<()> {
    for (name, content) in contents {
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        let digest = hasher.finish();
        if written.get(name) != Some(&digest) {
            // Without it nothing was compacted: a first start waits for no sync of a file that says so.
            let says_nothing = name == CLEANED && content == offset_checkpoint::encode([]);
            if says_nothing && disk.read_small(&root.join(name), FILE_BYTES_MAX)?.is_none() {
                continue;
            }
            // Until this has succeeded nobody knows what is there.
            written.remove(name);
            let path = root.join(name);
            match disk.replace_small(&path, content.as_bytes()) {
                // A start does not know the digests, and on a full disk an unchanged file need not be replaced.
                Err(error) if is_out_of_space(&error) && holds(disk, &path, &content) => disk.sync_directory(root)?,
                other => other?,
            }
            written.insert(name, digest);
        }
    }
    Ok(())
}

fn holds(disk: &dyn Disk, path: &Path, content: &str) -> bool {
    disk.read_small(path, content.len()).is_ok_and(|found| found.as_deref() == Some(content.as_bytes()))
}

/// The files' names and what they are to hold.
fn contents<'a>(
    partitions: impl Iterator<Item = (&'a str, i32, PartitionCheckpoint)>,
    is_replica: bool,
) -> [(&'static str, String); 3] {
    let (mut recovery_points, mut log_starts, mut cleaned) = (Vec::new(), Vec::new(), Vec::new());
    for (topic, index, checkpoint) in partitions {
        let entry = |offset| (topic, index, offset);
        recovery_points.extend(Some(checkpoint.recovery_point).filter(|offset| *offset > 0).map(entry));
        log_starts.extend(checkpoint.log_start_offset.map(entry));
        cleaned.extend(checkpoint.cleaned_to.map(entry));
    }
    let log_starts = if is_replica { with_checksum(log_starts) } else { log_starts };
    [(RECOVERY_POINTS, recovery_points), (CLEANED, cleaned), (LOG_STARTS, log_starts)]
        .map(|(name, entries)| (name, offset_checkpoint::encode(entries)))
}

fn with_checksum(mut entries: Vec<(&str, i32, i64)>) -> Vec<(&str, i32, i64)> {
    entries.push((CHECKSUM, 0, checksum(entries.iter().copied())));
    entries
}

fn checksum<'a>(entries: impl Iterator<Item = (&'a str, i32, i64)>) -> i64 {
    crc32c::crc32c(offset_checkpoint::encode(entries).as_bytes()).into()
}

/// Whether the entries have no checksum, or the right one.
fn is_intact(entries: &[(String, i32, i64)]) -> bool {
    let Some(((_, _, stored), others)) = entries.split_last().filter(|((topic, ..), _)| topic == CHECKSUM) else {
        return true;
    };
    *stored == checksum(others.iter().map(|(topic, index, offset)| (&**topic, *index, *offset)))
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<Option<Offsets>> {
    let Some(content) = disk.read_small(path, FILE_BYTES_MAX)? else { return Ok(None) };
    // An empty one is what some file systems leave of any in a crash.
    let text = String::from_utf8(content).ok().filter(|text| !text.is_empty());
    let decoded = text.and_then(|text| offset_checkpoint::decode(&text).ok()).filter(|entries| is_intact(entries));
    let Some(entries) = decoded else {
        tracing::warn!(path = %path.display(), "ignoring a checkpoint file that cannot be read");
        return Ok(None);
    };
    let mut offsets = Offsets::new();
    for (topic, partition, offset) in entries {
        offsets.entry(topic).or_default().push((partition, offset));
    }
    offsets.values_mut().for_each(|partitions| partitions.sort_unstable());
    Ok(Some(offsets))
}
