//! The data directory as a whole: whose it is, which format it has, and how it was left.
//!
//! `meta.properties` holds Kafka's keys (`version`, `cluster.id`, `node.id`, `directory.id`) and `pillion.format`; a
//! newer format is refused before anything is written. One that Kafka wrote is completed when the broker begins to
//! write, and keeps its ids. `.lock` keeps a second process out. `.kafka_cleanshutdown`
//! is there only after a clean stop.

mod member;
pub(crate) mod restoring;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD, URL_SAFE_NO_PAD};
use thiserror::Error;
use uuid::Uuid;

use crate::storage::disk::Disk;

/// The format of a directory without a journal.
const FORMAT: u32 = 1;
/// The format of a directory that may have a journal.
const JOURNALED_FORMAT: u32 = 2;
/// The format of a replica set member's directory, which may have a journal too.
const MEMBER_FORMAT: u32 = 3;
/// The format of a single node's directory that may have a journal and unresolved conditional commits.
const CONDITIONAL_FORMAT: u32 = 4;
/// The newest format that this program reads.
const NEWEST_FORMAT: u32 = CONDITIONAL_FORMAT;
pub(crate) const META: &str = "meta.properties";
const META_BYTES_MAX: usize = 64 * 1024;
const CLEAN_MARKER_CONTENT: &[u8] = b"{\"version\":0}";
pub(crate) const CLEAN_MARKER: &str = ".kafka_cleanshutdown";

/// A data directory that cannot be used.
#[derive(Debug, Error)]
pub enum DataDirectoryError {
    /// The disk refused.
    #[error("cannot use the data directory {}", path.display())]
    Io {
        /// The directory or a file in it.
        path: PathBuf,
        /// What the operating system said.
        #[source]
        source: io::Error,
    },
    /// Another process has it.
    #[error("the data directory {} is in use by another process. Stop that process, or choose another --data-dir", .0.display())]
    InUse(PathBuf),
    /// It was written by a newer version.
    #[error("the data directory {} has format {found}, but this version of pillion supports formats up to {NEWEST_FORMAT}. Start a newer pillion", path.display())]
    NewerFormat {
        /// The directory.
        path: PathBuf,
        /// The format it has.
        found: String,
    },
    /// It belongs to another node.
    #[error("the data directory {} belongs to node {found}, not {node_id}. Set node.id={found}", path.display())]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// Whose it is.
        found: String,
        /// Who asked.
        node_id: i32,
    },
}

/// A locked data directory.
pub(crate) struct DataDirectory {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    cluster_id: String,
    directory_id: Uuid,
    /// `meta.properties` as it shall be, where it is not so yet.
    completed_meta: Option<String>,
    clean: bool,
    is_member: bool,
    had_conditional_commits: bool,
    _lock: Box<dyn Send + Sync>,
}

impl DataDirectory {
    /// Creates or locks the directory for a single node. A replica set member's directory is refused.
    pub(crate) fn open(disk: Arc<dyn Disk>, path: &Path, node_id: i32) -> Result<Self, DataDirectoryError> {
        let mut directory = Self::lock(disk, path, node_id)?;
        if directory.is_member {
            directory.leave()?;
        }
        Ok(directory)
    }

    fn lock(disk: Arc<dyn Disk>, path: &Path, node_id: i32) -> Result<Self, DataDirectoryError> {
        let failed = |source| DataDirectoryError::Io { path: path.to_owned(), source };
        disk.create_private_directory(path).map_err(failed)?;
        let lock = disk.lock(&path.join(".lock")).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => DataDirectoryError::InUse(path.to_owned()),
            _ => failed(error),
        })?;
        let meta = disk.read_small(&path.join(META), META_BYTES_MAX).map_err(failed)?;
        let meta = meta.as_deref().map(String::from_utf8_lossy);
        let format = meta.as_ref().and_then(|meta| meta_value(meta, "pillion.format")?.parse().ok());
        let (cluster_id, directory_id, completed_meta) = match meta {
            Some(meta) => check_meta(path, &meta, node_id)?,
            None => {
                if !disk.list(&path.join(super::names::CATALOGUE_DIRECTORY)).map_err(failed)?.is_empty() {
                    tracing::warn!(directory = %path.display(), "{META} is missing: the broker gets a new cluster id");
                }
                let directory_id = Uuid::new_v4();
                let cluster_id = base64(Uuid::new_v4());
                let meta = format!(
                    "version=1\ncluster.id={cluster_id}\nnode.id={node_id}\ndirectory.id={}\npillion.format={FORMAT}\n",
                    base64(directory_id)
                );
                disk.replace_small(&path.join(META), meta.as_bytes()).map_err(failed)?;
                (cluster_id, directory_id, None)
            }
        };
        let clean = disk.read_small(&path.join(CLEAN_MARKER), META_BYTES_MAX).map_err(failed)?.is_some();
        let (path, is_member) = (path.to_owned(), format == Some(MEMBER_FORMAT));
        let had_conditional_commits = format == Some(CONDITIONAL_FORMAT);
        Ok(Self {
            disk,
            path,
            cluster_id,
            directory_id,
            completed_meta,
            clean,
            is_member,
            had_conditional_commits,
            _lock: lock,
        })
    }

    /// The cluster's id: 16 bytes in URL-safe base64, as Kafka writes it.
    pub(crate) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The directory's id; nil where Kafka wrote none.
    pub(crate) fn directory_id(&self) -> Uuid {
        self.directory_id
    }

    /// Whether the last stop synced everything.
    pub(crate) fn was_stopped_cleanly(&self) -> bool {
        self.clean
    }

    /// Whether the last run may have left conditional commits unresolved.
    pub(crate) fn had_conditional_commits(&self) -> bool {
        self.had_conditional_commits
    }

    /// Takes the clean-stop marker away, durably: what is written from now on may need recovery. Where there was none, an
    /// earlier start's removal is durable, too, by then: checkpoints were written into the directory since, which syncs it.
    pub(crate) fn begin(&self) -> Result<(), DataDirectoryError> {
        if let Some(meta) = &self.completed_meta {
            let written = self.disk.replace_small(&self.path.join(META), meta.as_bytes());
            written.map_err(|source| self.error(source))?;
        }
        if !self.clean {
            return Ok(());
        }
        let removed = self.disk.remove(&self.path.join(CLEAN_MARKER));
        removed.and_then(|()| self.disk.sync_directory(&self.path)).map_err(|source| self.error(source))
    }

    /// Leaves the clean-stop marker, once everything is synced.
    pub(crate) fn mark_clean(&self) -> Result<(), DataDirectoryError> {
        let marker = self.path.join(CLEAN_MARKER);
        self.disk.replace_small(&marker, CLEAN_MARKER_CONTENT).map_err(|source| self.error(source))
    }

    fn error(&self, source: io::Error) -> DataDirectoryError {
        DataDirectoryError::Io { path: self.path.clone(), source }
    }
}

/// Sets the directory's format, durably, to say whether it may have a journal.
pub(super) fn mark_journaled(disk: &dyn Disk, root: &Path, is_journaled: bool) -> io::Result<()> {
    if is_journaled {
        change_format(disk, root, &[FORMAT], JOURNALED_FORMAT)
    } else {
        change_format(disk, root, &[JOURNALED_FORMAT], FORMAT)
    }
}

/// Sets the directory's format, durably, to say whether it may have unresolved conditional commits. The caller must keep
/// the journal from changing the format at the same time.
pub(crate) fn mark_conditional(disk: &dyn Disk, root: &Path, is_conditional: bool) -> io::Result<()> {
    if is_conditional {
        change_format(disk, root, &[FORMAT, JOURNALED_FORMAT], CONDITIONAL_FORMAT)
    } else {
        change_format(disk, root, &[CONDITIONAL_FORMAT], JOURNALED_FORMAT)
    }
}

/// Replaces the format if it is one of `from`.
fn change_format(disk: &dyn Disk, root: &Path, from: &[u32], to: u32) -> io::Result<()> {
    let path = root.join(META);
    let Some(meta) = disk.read_small(&path, META_BYTES_MAX)? else { return Ok(()) };
    let meta = String::from_utf8_lossy(&meta);
    let found = meta_value(&meta, "pillion.format").and_then(|format| format.parse().ok());
    if found.is_some_and(|found| from.contains(&found)) {
        return disk.replace_small(&path, with_value(&meta, "pillion.format", to).as_bytes());
    }
    // An earlier attempt to raise the format may have failed after its rename.
    let is_raised = from.iter().all(|from| *from < to);
    if is_raised { disk.sync_directory(root) } else { Ok(()) }
}

/// The content of `meta.properties` with one key set.
fn with_value(meta: &str, key: &str, value: impl std::fmt::Display) -> String {
    let others = meta.lines().filter(|line| !line.trim_start().starts_with(key));
    let content: String = others.flat_map(|line| [line, "\n"]).collect();
    format!("{content}{key}={value}\n")
}

/// The value of a key in `meta.properties`.
pub(crate) fn meta_value(meta: &str, key: &str) -> Option<String> {
    let entries = pillion_trace_context::java_properties(meta).flatten();
    entries.filter(|(name, _)| name == key).last().map(|(_, value)| value.trim().to_owned())
}

/// The directory's format, if it is not one that this program knows. A directory that Kafka wrote has none.
pub(crate) fn unknown_format(meta: &str) -> Option<String> {
    meta_value(meta, "pillion.format").filter(|found| !found.parse::<u32>().is_ok_and(|format| format <= NEWEST_FORMAT))
}

/// Why a `meta.properties` cannot be one that Kafka or pillion wrote; `None` if it can.
pub(crate) fn meta_damage(meta: &str) -> Option<&'static str> {
    let has = |key| meta_value(meta, key).is_some_and(|value| !value.is_empty());
    let is_binary = |character: char| {
        character == char::REPLACEMENT_CHARACTER || character.is_control() && !character.is_ascii_whitespace()
    };
    if meta.lines().filter(|line| !line.starts_with(['#', '!'])).any(|line| line.chars().any(is_binary)) {
        Some("it is not text")
    } else if !has("node.id") && !has("broker.id") {
        Some("it has no node.id")
    } else if has("node.id") && !has("cluster.id") {
        // Only ZooKeeper-mode Kafka, which writes broker.id, could leave it out.
        Some("it has no cluster.id")
    } else {
        None
    }
}

/// Checks what the directory says of itself; answers the cluster's id, its own, and the file with what it lacks.
fn check_meta(path: &Path, meta: &str, node_id: i32) -> Result<(String, Uuid, Option<String>), DataDirectoryError> {
    let value = |key: &str| meta_value(meta, key);
    if meta == restoring::UNFINISHED {
        let source = io::Error::other("it holds an unfinished restore. Run `pillion restore` again");
        return Err(DataDirectoryError::Io { path: path.to_owned(), source });
    }
    if let Some(found) = unknown_format(meta) {
        return Err(DataDirectoryError::NewerFormat { path: path.to_owned(), found });
    }
    if let Some(damage) = meta_damage(meta) {
        let message = format!(
            "{META} is damaged: {damage}. Restore it from a backup, or delete it to start with a new cluster id"
        );
        let source = io::Error::new(io::ErrorKind::InvalidData, message);
        return Err(DataDirectoryError::Io { path: path.to_owned(), source });
    }
    let is_unclaimed = value("node.id").as_deref() == Some(restoring::ANY_NODE);
    if let Some(found) = value("node.id").filter(|_| !is_unclaimed)
        && found != node_id.to_string()
    {
        return Err(DataDirectoryError::OtherNode { path: path.to_owned(), found, node_id });
    }
    let said = [value("cluster.id"), value("pillion.format")];
    let is_complete = said.iter().all(Option::is_some) && !is_unclaimed;
    let [cluster_id, format] = said;
    let mut completed = meta.trim_end().to_owned();
    let cluster_id = cluster_id.unwrap_or_else(|| {
        let made = base64(Uuid::new_v4());
        completed.push_str(&format!("\ncluster.id={made}"));
        made
    });
    if format.is_none() {
        completed.push_str(&format!("\npillion.format={FORMAT}"));
    }
    completed.push('\n');
    if is_unclaimed {
        completed = with_value(&completed, "node.id", node_id);
    }
    let directory_id = value("directory.id").and_then(|text| from_base64(&text)).unwrap_or_default();
    Ok((cluster_id, directory_id, (!is_complete).then_some(completed)))
}

/// A UUID as Kafka prints it: URL-safe base64 without padding, 22 characters.
pub(crate) fn base64(uuid: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(uuid)
}

/// The UUID that [`base64`] prints so; `None` for any other text.
pub(crate) fn from_base64(text: &str) -> Option<Uuid> {
    // Java ignores the four spare bits of the last character, so Kafka accepts ids in which they are set.
    let decoder = GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));
    Uuid::from_slice(&decoder.decode(text).ok()?).ok()
}
