//! What earlier runs, or other programs, left in the data directory.
//!
//! A deletion may have been cut short behind its tombstone: folders `…-delete` go, and a partition's folder whose
//! topic is not in the catalogue is put aside, or a topic made under its name would find the old records. Kafka's own
//! `__cluster_metadata-0` is no partition of ours and stays.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::metadata::catalogue::TopicRecord;
use crate::storage::disk::Disk;
use crate::storage::losses;
use crate::storage::names::{name_with, partition_of};

const DELETED: &str = "-delete";
const ASIDE: &str = ".quarantined";

/// Folders that cannot be cleared.
#[derive(Debug, Error)]
pub enum LeftoversError {
    /// The disk refused.
    #[error("cannot clear {}", path.display())]
    Io {
        /// The folder.
        path: PathBuf,
        /// What the operating system said.
        #[source]
        source: io::Error,
    },
}

/// Removes what is deleted, and puts aside what is unknown. That is a loss unless its topic `was_deleted`.
pub(crate) fn clear(
    disk: &dyn Disk,
    root: &Path,
    topics: &[(String, TopicRecord)],
    was_deleted: impl Fn(&str) -> bool,
) -> Result<(), LeftoversError> {
    let failed = |path: &Path, source| LeftoversError::Io { path: path.to_owned(), source };
    let partitions: HashMap<_, _> = topics.iter().map(|(name, record)| (name.as_str(), record.partitions)).collect();
    let entries = disk.list(root).map_err(|source| failed(root, source))?;
    let mut taken: HashSet<_> =
        entries.iter().filter(|entry| entry.name.ends_with(ASIDE)).map(|entry| entry.name.clone()).collect();
    for entry in entries.into_iter().filter(|entry| entry.is_directory) {
        if entry.name.ends_with(DELETED) {
            disk.remove(&entry.path).map_err(|source| failed(&entry.path, source))?;
            continue;
        }
        let Some((topic, index)) = partition_of(&entry.name) else { continue };
        if partitions.get(topic).is_some_and(|count| index < *count) {
            continue;
        }
        let aside = root.join(free_name(&mut taken, &entry.name));
        tracing::warn!(from = %entry.path.display(), to = %aside.display(), "moving aside a directory that belongs to no known topic");
        if !was_deleted(topic) {
            let detail = format!("A partition that the catalogue does not list was moved to {}.", aside.display());
            losses::suspect(disk, root, Some(topic), None, &detail).map_err(|source| failed(&entry.path, source))?;
        }
        disk.rename(&entry.path, &aside).map_err(|source| failed(&entry.path, source))?;
    }
    Ok(())
}

/// Takes a name beside `name` that is not taken yet.
fn free_name(taken: &mut HashSet<String>, name: &str) -> String {
    let mut candidates = (0..).map(|number: u32| match number {
        0 => name_with(name, ASIDE),
        number => name_with(name, &format!(".{number}{ASIDE}")),
    });
    candidates.find(|candidate| taken.insert(candidate.clone())).unwrap_or_default()
}
