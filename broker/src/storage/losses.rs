//! The ledger of lost records: one small file per subject, which stays until an operator dismisses it.
//!
//! The files are the only state, so another process can read and delete them. They are at the top of the data directory,
//! where Kafka accepts unknown files but no unknown directories. An entry is durable before its records are removed.
//!
//! Damage on a replica set's member is only *suspected* to be a loss, until it has copied what the others have.

#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;

use parking_lot::Mutex;
use pillion_trace_context::clock::now_ms;
use serde::{Deserialize, Serialize};

use super::disk::{Disk, Entry, RealDisk};
use super::names::REPLICA_SET;

/// The prefix of the groups to which subscriptions commit without joining them.
pub(crate) const SUBSCRIPTION: &str = "pillion-subscription-";

const LOSS: &str = "pillion-loss-";
const SUSPECTED: &str = "pillion-suspected-loss-";
const VERSION: u32 = 1;
/// Further subjects share one entry per kind. On a full disk, the entries must fit into a part of the reserve.
const ENTRIES_MAX: usize = 50;
/// An entry describes its first occurrences and its latest.
const DETAILS_MAX: usize = 4;
const BYTES_MAX: usize = 256 << 10;

/// Logs are recovered and truncated in parallel.
static WRITING: Mutex<()> = Mutex::new(());

/// A loss that nobody has dismissed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// Eight hexadecimal digits, derived from the kind, the topic and the group.
    pub id: String,
    /// The way in which the records were lost.
    pub kind: LossKind,
    /// `None` if the topic is unknown, or there may be several.
    pub topic: Option<String>,
    /// The group that had not read the records, if it is known.
    pub group: Option<String>,
    /// The time of the latest occurrence in milliseconds since 1970, or 0 if the entry cannot be read.
    pub time_ms: i64,
    /// The cause and the offsets, in full sentences.
    pub detail: String,
}

/// The way in which records were lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LossKind {
    /// The broker quarantined or discarded records that may have been acknowledged.
    #[default]
    Discarded,
    /// Retention deleted records that an active group had not read.
    Expired,
    /// As `Expired`, but the group had no members, so it may have stopped reading the topic on purpose.
    /// It is also used when only a group's offset has expired, because neither case is certain to be a loss.
    Unattended,
    /// A replica set refused a node because it has the records of another cluster, which the set may have displaced.
    Stranded,
}

/// The losses in a data directory, oldest first, whether or not its broker runs.
///
/// # Errors
/// The directory cannot be listed. An entry that cannot be read is returned as a loss.
pub fn read(directory: &Path) -> io::Result<Vec<Loss>> {
    read_on(&RealDisk, directory)
}

/// Removes a loss durably, whether or not the broker runs. Returns false if there is none with this id.
///
/// # Errors
/// The directory cannot be listed or changed.
pub fn dismiss(directory: &Path, id: &str) -> io::Result<bool> {
    let files = reported_files(&RealDisk, directory)?;
    let Some(file) = files.iter().find(|file| id_of(file) == id) else { return Ok(false) };
    RealDisk.remove(&file.path)?;
    RealDisk.sync_directory(directory).map(|()| true)
}

/// The key under which repeated losses merge.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Subject {
    pub(crate) kind: LossKind,
    pub(crate) topic: Option<String>,
    pub(crate) group: Option<String>,
}

impl Subject {
    pub(crate) fn discarded(topic: Option<&str>) -> Self {
        Self { topic: topic.map(str::to_owned), ..Self::default() }
    }
}

/// The end that a damaged log had. Nothing is lost if it reaches `offset` again, without records of a later epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormerEnd {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) epoch: i32,
}

/// [`read`] on any disk. Blocks, as do the functions below.
pub(crate) fn read_on(disk: &dyn Disk, root: &Path) -> io::Result<Vec<Loss>> {
    let mut losses = Vec::new();
    for file in reported_files(disk, root)? {
        let Some(Stored { subject, time_ms, details, .. }) = load(disk, &file.path) else { continue };
        let Subject { kind, topic, group } = subject;
        losses.push(Loss { id: id_of(&file).to_owned(), kind, topic, group, time_ms, detail: details.join(" ") });
    }
    losses.sort_by(|one, other| (one.time_ms, &one.id).cmp(&(other.time_ms, &other.id)));
    Ok(losses)
}

/// Records a loss durably. After an error, the caller must keep the records.
pub(crate) fn record(disk: &dyn Disk, root: &Path, subject: Subject, detail: &str) -> io::Result<()> {
    tracing::error!(topic = subject.topic, group = subject.group, "{detail}");
    store(disk, root, LOSS, subject, None, detail)
}

/// Removes the entries that concern nobody once their group has been deleted. An entry stays if the group had members.
pub(crate) fn forget_groups(disk: &dyn Disk, root: &Path, is_deleted: impl Fn(&str) -> bool) -> io::Result<()> {
    for Loss { id, kind, group, .. } in read_on(disk, root)? {
        if group.is_some_and(|it| is_deleted(&it) && (kind == LossKind::Unattended || it.starts_with(SUBSCRIPTION))) {
            disk.remove(&root.join(format!("{LOSS}{id}")))?;
            disk.sync_directory(root)?;
        }
    }
    Ok(())
}

/// Records damage: as a loss on a single node, and for [`settle`] on a member of a replica set.
pub(crate) fn suspect(
    disk: &dyn Disk,
    root: &Path,
    topic: Option<&str>,
    end: Option<FormerEnd>,
    detail: &str,
) -> io::Result<()> {
    match disk.length_of(&root.join(REPLICA_SET))? {
        Some(_) => store(disk, root, SUSPECTED, Subject::discarded(topic), end, detail),
        None => record(disk, root, Subject::discarded(topic), detail),
    }
}

/// Forgets each suspected loss that `is_restored`, and records the others.
pub(crate) fn settle(
    disk: &dyn Disk,
    root: &Path,
    is_restored: impl Fn(Option<&str>, Option<FormerEnd>) -> bool,
) -> io::Result<()> {
    for file in disk.list(root)?.iter().filter(|file| is_entry(file, SUSPECTED)) {
        let Some(Stored { subject, end, details, .. }) = load(disk, &file.path) else { continue };
        if !is_restored(subject.topic.as_deref(), end) {
            details.iter().try_for_each(|detail| record(disk, root, subject.clone(), detail))?;
        }
        disk.remove(&file.path)?;
        disk.sync_directory(root)?;
    }
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    version: u32,
    subject: Subject,
    end: Option<FormerEnd>,
    time_ms: i64,
    details: Vec<String>,
}

fn store(
    disk: &dyn Disk,
    root: &Path,
    prefix: &str,
    mut subject: Subject,
    mut end: Option<FormerEnd>,
    mut detail: &str,
) -> io::Result<()> {
    let _writing = WRITING.lock();
    let path_of = |subject: &Subject, end: Option<FormerEnd>| {
        let id = crc32c::crc32c(&serde_json::to_vec(&(prefix, subject, end))?);
        io::Result::Ok(root.join(format!("{prefix}{id:08x}")))
    };
    let is_new = disk.length_of(&path_of(&subject, end)?)?.is_none();
    if is_new && disk.list(root)?.iter().filter(|file| is_entry(file, prefix)).count() >= ENTRIES_MAX {
        (subject, end) = (Subject { kind: subject.kind, ..Subject::default() }, None);
        detail = "More topics or groups are affected than can be listed. The broker's log names them.";
    }
    let path = path_of(&subject, end)?;
    let mut details = load(disk, &path).unwrap_or_default().details;
    details.retain(|earlier| earlier != detail);
    details.truncate(DETAILS_MAX - 1);
    details.push(detail.to_owned());
    let content = serde_json::to_vec(&Stored { version: VERSION, subject, end, time_ms: now_ms(), details })?;
    // An empty file needs no free block, and still counts as a loss.
    disk.replace_small(&path, &content).or_else(|_| disk.open(&path).and_then(|_| disk.sync_directory(root)))
}

/// Returns `None` only if the file does not exist.
fn load(disk: &dyn Disk, path: &Path) -> Option<Stored> {
    let content = disk.read_small(path, BYTES_MAX).transpose()?.unwrap_or_default();
    match serde_json::from_slice(&content) {
        Ok(stored @ Stored { version: VERSION, .. }) => Some(stored),
        _ => {
            let detail = format!("The details of a loss cannot be read from {}. See the broker's log.", path.display());
            Some(Stored { details: vec![detail], ..Stored::default() })
        }
    }
}

/// The files of the losses. Nothing can restore the suspected ones of a directory that has left its replica set.
fn reported_files(disk: &dyn Disk, root: &Path) -> io::Result<Vec<Entry>> {
    let is_member = disk.length_of(&root.join(REPLICA_SET))?.is_some();
    let mut files = disk.list(root)?;
    files.retain(|file| is_entry(file, LOSS) || (!is_member && is_entry(file, SUSPECTED)));
    Ok(files)
}

fn is_entry(file: &Entry, prefix: &str) -> bool {
    !file.is_directory && file.name.starts_with(prefix) && file.path.extension().is_none()
}

fn id_of(file: &Entry) -> &str {
    file.name.rsplit('-').next().unwrap_or_default()
}
