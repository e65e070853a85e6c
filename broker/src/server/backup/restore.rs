//! Builds a single node's data directory from the logs of a cut.
//!
//! `meta.properties` marks the directory as unfinished before anything else is written, and is replaced last. The result is
//! what a clean stop leaves, so the first start has nothing to recover.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pillion_trace_context::clock::now_ms;
use thiserror::Error;
use uuid::Uuid;

use super::epoch::{restored_epoch, wait_for_next_tick};
use super::fencing::{fence_members, fence_producers};
use crate::coordinator::groups::coordinator::OFFSETS_TOPIC;
use crate::coordinator::transactions::coordinator::TRANSACTIONS_TOPIC;
use crate::metadata::catalogue::{CATALOGUE_ID, Catalogue, CatalogueError};
use crate::metadata::checkpoints::{self, LOG_STARTS};
use crate::partition::PartitionCheckpoint;
use crate::storage::data_directory::{CLEAN_MARKER, META, from_base64, restoring};
use crate::storage::disk::{Disk, Entry, OpenFiles, RealDisk, residency};
use crate::storage::log::format::names::log_file;
use crate::storage::log::{Log, LogError, Opening, RestoringLog};
use crate::storage::names::{CATALOGUE_DIRECTORY, KAFKA_EPOCHS, RECOVERY_POINTS, partition_of};

const UNSYNCED_BYTES_MAX: u64 = 16 << 20;
/// The kernel is asked to write this much or more at once, so that the disk works while the caller fetches more.
const WRITE_BACK_BYTES_MIN: usize = 256 << 10;
const OPEN_FILES_MAX: usize = 16;
/// Entries that leave a directory empty. `rm -r DIRECTORY/*` spares the hidden ones, and the caller writes the last three.
const IGNORED: [&str; 8] =
    ["lost+found", ".lock", ".reserve", CLEAN_MARKER, "meta.tmp", "restored.json", "restored.tmp", "pillion-empty"];

/// Why a restore failed. The directory is then unchanged, or an unfinished restore.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// The directory has this entry.
    #[error("the directory {} is not empty: it contains {:?}. Choose an empty directory", .0.display(), .1)]
    NotEmpty(PathBuf, String),
    /// It is a data directory already.
    #[error(
        "the directory {} is not empty: it is already a broker's data directory. If a broker was started on it by accident, \
         stop that broker and move the contents away, including hidden files. Otherwise, choose an empty directory",
        .0.display()
    )]
    DataDirectory(PathBuf),
    /// Another process has locked it.
    #[error("the directory {} is in use by another process. Stop that process, or choose another directory", .0.display())]
    InUse(PathBuf),
    /// The input cannot have come from a cut.
    #[error("the backup is invalid: {0}. Restore another backup")]
    Invalid(String),
    /// The disk failed.
    #[error("cannot write to {}", .0.display())]
    Io(PathBuf, #[source] io::Error),
    /// The restored catalogue, group state or transaction state cannot be used.
    #[error("cannot update the restored metadata")]
    Metadata(#[from] CatalogueError),
}

impl From<LogError> for RestoreError {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Io { path, source } if source.kind() == io::ErrorKind::InvalidData => {
                Self::Invalid(format!("{source} of {}", path.file_name().unwrap_or_default().display()))
            }
            LogError::Io { path, source } => Self::Io(path, source),
            other => Self::Metadata(other.into()),
        }
    }
}

/// A restore in progress. All methods block. After an error, it must be dropped.
pub struct Restore {
    root: PathBuf,
    files: Arc<OpenFiles>,
    /// The logs so far, by their directories' names.
    logs: BTreeMap<String, RestoredLog>,
    current: Option<RestoringLog>,
    unsynced_bytes: u64,
    began_ms: i64,
    _lock: Box<dyn Send + Sync>,
}

struct RestoredLog {
    topic_id: Uuid,
    start: i64,
    end: i64,
}

impl Restore {
    /// Whether `directory` has no broker's data, apart from an unfinished restore. An unreadable one may have some.
    #[must_use]
    pub fn is_vacant(directory: &Path) -> bool {
        [META, CATALOGUE_DIRECTORY].iter().all(|name| matches!(directory.join(name).try_exists(), Ok(false)))
            || restoring::is_unfinished(&RealDisk, directory).unwrap_or(false)
    }

    /// Deletes a restored directory's data. The caller must know that it has served no client.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn discard(directory: &Path) -> Result<(), RestoreError> {
        let _lock = lock(&RealDisk, directory)?;
        let failed = |source| RestoreError::Io(directory.to_owned(), source);
        restoring::begin(&RealDisk, directory).map_err(failed)?;
        let mut entries = RealDisk.list(directory).map_err(failed)?;
        entries.retain(|entry| entry.name != META && !IGNORED.contains(&&*entry.name));
        entries.iter().try_for_each(|entry| RealDisk.remove(&entry.path)).map_err(failed)
    }

    /// Creates and locks `directory`. It must be empty, or an unfinished restore, which is cleared.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn begin(directory: &Path) -> Result<Self, RestoreError> {
        Self::begin_on(Arc::new(RealDisk), directory)
    }

    /// As [`Restore::begin`], on a disk of the caller's.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn begin_on(disk: Arc<dyn Disk>, directory: &Path) -> Result<Self, RestoreError> {
        Self::open(disk, directory, false)
    }

    /// As [`Restore::begin`], but keeps the segments of an unfinished restore of the same backup. The caller still writes all
    /// bytes, and may take those that it can verify from [`Restore::segment_path`].
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn begin_again(directory: &Path) -> Result<Self, RestoreError> {
        Self::open(Arc::new(RealDisk), directory, true)
    }

    /// The file of a segment in a data directory.
    #[must_use]
    pub fn segment_path(directory: &Path, log: &str, base_offset: i64) -> PathBuf {
        directory.join(log).join(log_file(base_offset))
    }

    fn open(disk: Arc<dyn Disk>, directory: &Path, keeps_segments: bool) -> Result<Self, RestoreError> {
        let root = directory.to_owned();
        let failed = |source| RestoreError::Io(root.clone(), source);
        // A directory that is refused does not even get a lock file.
        leftovers(&*disk, &root)?;
        disk.create_private_directory(&root).map_err(failed)?;
        let lock = lock(&*disk, &root)?;
        for entry in leftovers(&*disk, &root)? {
            // The end of a restore appends to the internal logs.
            if keeps_segments && entry.is_directory && !entry.name.starts_with("__") {
                let files = disk.list(&entry.path).map_err(failed)?;
                let is_kept = |it: &Entry| is_segment(it) && matches!(disk.length_of(&it.path), Ok(Some(1..)));
                files.iter().filter(|it| !is_kept(it)).try_for_each(|it| disk.remove(&it.path)).map_err(failed)?;
            } else {
                disk.remove(&entry.path).map_err(failed)?;
            }
        }
        restoring::begin(&*disk, &root).map_err(failed)?;
        let files = Arc::new(OpenFiles::new(disk, OPEN_FILES_MAX));
        Ok(Self {
            root,
            files,
            logs: BTreeMap::new(),
            current: None,
            unsynced_bytes: 0,
            began_ms: now_ms(),
            _lock: lock,
        })
    }

    /// Ends the previous log, and begins the next.
    ///
    /// # Errors
    /// [`RestoreError::Invalid`] for an unsafe or repeated name, or if the previous log is incomplete.
    pub fn add_log(
        &mut self,
        directory: &str,
        topic_id: Option<&str>,
        start: i64,
        end: i64,
    ) -> Result<(), RestoreError> {
        self.end_log()?;
        let invalid = |what| RestoreError::Invalid(format!("the log {directory:?} {what}"));
        let topic_id = match partition_of(directory) {
            None if directory == CATALOGUE_DIRECTORY => CATALOGUE_ID,
            Some((topic, index)) if directory == format!("{topic}-{index}") => {
                topic_id.and_then(from_base64).ok_or_else(|| invalid("has no valid topic id"))?
            }
            _ => return Err(invalid("does not have a partition's name")),
        };
        if !(0..=end).contains(&start) || end > i64::MAX / 2 {
            return Err(invalid("has impossible offsets"));
        }
        let path = self.root.join(directory);
        if !self.disk().list(&path).map_err(|source| self.failed(source))?.iter().all(is_segment) {
            return Err(invalid("is repeated, or differs from another only in case"));
        }
        let log = Log::nothing(Arc::clone(&self.files), &path, topic_id, Arc::default());
        self.current = Some(RestoringLog::new(log, start, end, now_ms()));
        self.logs.insert(directory.to_owned(), RestoredLog { topic_id, start, end });
        Ok(())
    }

    /// Begins the next segment of the last log.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn add_segment(&mut self, base_offset: i64) -> Result<(), RestoreError> {
        Ok(self.current()?.add_segment(base_offset)?)
    }

    /// Appends to the last segment. Batches may be split anywhere. Their offsets are checked, but not their checksums.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let (file, length) = self.current()?.write(bytes)?;
        self.unsynced_bytes += bytes.len() as u64;
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            let is_one_file = std::mem::take(&mut self.unsynced_bytes) <= length;
            let synced = if is_one_file { file.sync() } else { self.disk().sync_all(&self.root) };
            synced.map_err(|source| self.failed(source))?;
        } else if bytes.len() >= WRITE_BACK_BYTES_MIN {
            residency::write_back(&*file, length - bytes.len() as u64, bytes.len() as u64);
        }
        Ok(())
    }

    /// Makes the directory a single node's, durably. It takes the node id of its first start. `newest_leader_epoch` is the
    /// latest epoch in any backup of the original. A quick restore waits up to two seconds, so that the next gets a higher epoch.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn finish(self, cluster_id: &str, newest_leader_epoch: i32) -> Result<(), RestoreError> {
        let began_ms = self.began_ms;
        self.finish_at(cluster_id, newest_leader_epoch, began_ms).map(|()| wait_for_next_tick(began_ms))
    }

    /// As [`Restore::finish`], with the caller's clock and without waiting.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn finish_at(mut self, cluster_id: &str, newest_leader_epoch: i32, began_ms: i64) -> Result<(), RestoreError> {
        self.end_log()?;
        let invalid = |what: &str| RestoreError::Invalid(what.to_owned());
        let meta = restoring::meta(cluster_id).ok_or_else(|| invalid("its cluster id is malformed"))?;
        self.logs.remove(CATALOGUE_DIRECTORY).ok_or_else(|| invalid("it has no catalogue"))?;
        let catalogue = Catalogue::open(&self.files, &self.root, true)?;
        let newest = catalogue.begin_leader_epoch(true)?.max(newest_leader_epoch);
        let leader_epoch = restored_epoch(newest, began_ms).ok_or_else(|| invalid("its leader epoch is too large"))?;
        catalogue.restart_after_restore(leader_epoch)?;
        self.check_topics(&catalogue)?;
        self.append_to(TRANSACTIONS_TOPIC, |log| fence_producers(log, &catalogue, leader_epoch))?;
        self.append_to(OFFSETS_TOPIC, |log| fence_members(log, leader_epoch))?;
        catalogue.close()?;
        let offsets = self.logs.iter().filter_map(|(directory, log)| {
            let ((topic, index), log_start_offset) = (partition_of(directory)?, Some(log.start));
            Some((topic, index, PartitionCheckpoint { recovery_point: log.end, log_start_offset, cleaned_to: None }))
        });
        checkpoints::create(self.disk(), &self.root, offsets)
            .and_then(|()| restoring::finish(self.disk(), &self.root, &meta))
            .map_err(|source| self.failed(source))
    }

    fn check_topics(&self, catalogue: &Catalogue) -> Result<(), RestoreError> {
        let topics: HashMap<_, _> = catalogue.topics()?.into_iter().collect();
        for (directory, log) in &self.logs {
            let found = partition_of(directory).and_then(|(topic, index)| Some((topics.get(topic)?, index)));
            if !found.is_some_and(|(topic, index)| topic.topic_id == log.topic_id && index < topic.partitions) {
                return Err(RestoreError::Invalid(format!("the log {directory:?} is not in its catalogue")));
            }
        }
        Ok(())
    }

    /// Calls `append` with each log of a topic.
    fn append_to(
        &mut self,
        topic: &str,
        append: impl Fn(&mut Log) -> Result<(), CatalogueError>,
    ) -> Result<(), CatalogueError> {
        let is_of_topic = |directory: &str| partition_of(directory).is_some_and(|(name, _)| name == topic);
        for (directory, restored) in self.logs.iter_mut().filter(|(directory, _)| is_of_topic(directory)) {
            let opening = Opening {
                clean: true,
                recovery_point: restored.end,
                is_known: true,
                log_start_offset: restored.start,
                cleaned_to: None,
                now_ms: now_ms(),
            };
            let (files, path) = (Arc::clone(&self.files), self.root.join(directory));
            let mut log = Log::open(files, &path, restored.topic_id, Arc::default(), opening)?;
            append(&mut log)?;
            log.prepare_close(true)?;
            restored.end = log.next_offset();
        }
        Ok(())
    }

    fn end_log(&mut self) -> Result<(), RestoreError> {
        let Some(log) = self.current.take() else { return Ok(()) };
        if log.has_descending_epochs() {
            // Background verification would otherwise report them as damage.
            self.disk().open(&self.root.join(KAFKA_EPOCHS)).map_err(|source| self.failed(source))?;
        }
        Ok(log.finish()?)
    }

    fn current(&mut self) -> Result<&mut RestoringLog, RestoreError> {
        self.current.as_mut().ok_or_else(|| RestoreError::Invalid("a segment precedes the first log".to_owned()))
    }

    fn disk(&self) -> &dyn Disk {
        &**self.files.disk()
    }

    fn failed(&self, source: io::Error) -> RestoreError {
        RestoreError::Io(self.root.clone(), source)
    }
}

fn is_segment(entry: &Entry) -> bool {
    entry.path.extension().is_some_and(|it| it == "log")
}

fn lock(disk: &dyn Disk, root: &Path) -> Result<Box<dyn Send + Sync>, RestoreError> {
    disk.lock(&root.join(".lock")).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => RestoreError::InUse(root.to_owned()),
        _ => RestoreError::Io(root.to_owned(), error),
    })
}

/// The entries that an unfinished restore has left. Any other entry is an error.
fn leftovers(disk: &dyn Disk, root: &Path) -> Result<Vec<Entry>, RestoreError> {
    let failed = |source| RestoreError::Io(root.to_owned(), source);
    let mut entries = disk.list(root).map_err(failed)?;
    let is_unfinished = restoring::is_unfinished(disk, root).map_err(failed)?;
    if !is_unfinished && entries.iter().any(|entry| entry.name == META) {
        return Err(RestoreError::DataDirectory(root.to_owned()));
    }
    entries.retain(|entry| entry.name != META && !IGNORED.contains(&&*entry.name));
    let is_restored = |Entry { name, is_directory, .. }: &Entry| match is_directory {
        true => partition_of(name).is_some() || name == CATALOGUE_DIRECTORY,
        false => [RECOVERY_POINTS, LOG_STARTS, CLEAN_MARKER, KAFKA_EPOCHS].contains(&name.trim_end_matches(".tmp")),
    };
    match entries.iter().find(|entry| !is_unfinished || !is_restored(entry)) {
        Some(entry) => Err(RestoreError::NotEmpty(root.to_owned(), entry.name.clone())),
        None => Ok(entries),
    }
}
