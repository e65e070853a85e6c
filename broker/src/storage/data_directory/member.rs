//! How a data directory joins and leaves a replica set.
//!
//! A member's logs may end in records that were never committed, and only the set's leader may append to them. So its
//! directory has a format of its own, which a single node and earlier releases refuse. Records that were written
//! outside a set enter it only with the directory that founds it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;

use super::{
    CLEAN_MARKER, DataDirectory, DataDirectoryError, FORMAT, JOURNALED_FORMAT, MEMBER_FORMAT, META, META_BYTES_MAX,
    base64, meta_damage, meta_value, with_value,
};
use crate::storage::disk::Disk;
use crate::storage::names::{APPLIED_CATALOGUE, JOURNAL, REPLICA_SET};

/// The file with which an operator lets a member's directory run as a single node.
const STANDALONE_SIGNAL: &str = "standalone.signal";

impl DataDirectory {
    /// Creates or locks the directory for a member of a replica set. [`DataDirectory::join`] must follow.
    pub(crate) fn open_as_member(disk: Arc<dyn Disk>, path: &Path, node_id: i32) -> Result<Self, DataDirectoryError> {
        let mut directory = Self::lock(disk, path, node_id)?;
        // A member's format would let earlier releases in before the commits are resolved.
        if directory.had_conditional_commits {
            return Err(directory.refusal(
                "it belongs to a single node that was not stopped cleanly. Start it once without --cluster, and repair any \
                 offline partition or full disk. Then stop it with SIGTERM or Ctrl-C, and start it with --cluster again",
            ));
        }
        if directory.directory_id.is_nil() {
            directory.directory_id = Uuid::new_v4();
            directory.completed_meta =
                Some(with_value(&directory.meta()?, "directory.id", base64(directory.directory_id)));
        }
        Ok(directory)
    }

    /// Writes a member's `meta.properties` again if it is damaged or missing. It has no checksum, but the file from which
    /// the caller has these ids does. The directory must not be open.
    pub(crate) fn restore_member_meta(
        disk: &dyn Disk,
        path: &Path,
        cluster_id: &str,
        (node_id, directory_id): (i32, Uuid),
    ) -> io::Result<()> {
        let _lock = disk.lock(&path.join(".lock"))?;
        let meta = disk.read_small(&path.join(META), META_BYTES_MAX)?.unwrap_or_default();
        let meta = String::from_utf8_lossy(&meta);
        let expected = [
            ("cluster.id", cluster_id.to_owned()),
            ("node.id", node_id.to_string()),
            ("directory.id", base64(directory_id)),
            ("pillion.format", MEMBER_FORMAT.to_string()),
        ];
        let has = |(key, value): &(&str, String)| meta_value(&meta, key).as_ref() == Some(value);
        let format = meta_value(&meta, "pillion.format").and_then(|format| format.parse::<u32>().ok());
        let has_left = format.is_some_and(|format| format < MEMBER_FORMAT) && !has(&expected[2]);
        if has_left || format > Some(MEMBER_FORMAT) || (expected.iter().all(has) && meta_damage(&meta).is_none()) {
            return Ok(());
        }
        tracing::warn!(directory = %path.display(), "{META} was damaged, and is restored from {REPLICA_SET}. Check the disk");
        let meta = expected.iter().fold("version=1\n".to_owned(), |meta, (key, value)| with_value(&meta, key, value));
        disk.replace_small(&path.join(META), meta.as_bytes())
    }

    /// Whether it has joined a replica set.
    pub(crate) fn is_member(&self) -> bool {
        self.is_member
    }

    /// Whether it holds any log, pillion's or Kafka's.
    pub(crate) fn has_data(&self) -> Result<bool, DataDirectoryError> {
        let is_log = |name: &str| name.rsplit_once('-').is_some_and(|(_, index)| index.parse::<u32>().is_ok());
        let entries = self.disk.list(&self.path).map_err(|source| self.error(source))?;
        Ok(entries.iter().any(|entry| entry.is_directory && is_log(&entry.name) || entry.name == APPLIED_CATALOGUE))
    }

    /// Makes it a member's directory of the set with `cluster_id`, durably, unless it is one already. `is_founder` means
    /// that the set was created from this directory.
    ///
    /// # Errors
    /// It belongs to another cluster, or holds records that were written outside the set. Nothing is changed then.
    pub(crate) fn join(&mut self, cluster_id: &str, is_founder: bool) -> Result<(), DataDirectoryError> {
        let is_taken = self.is_member || self.has_data()?;
        if is_taken && self.cluster_id != cluster_id {
            return Err(self.refusal(format!(
                "it belongs to cluster {}, but the replica set is cluster {cluster_id}. Check --cluster and \
                 cluster.name. To join this set, start with an empty data directory",
                self.cluster_id
            )));
        }
        if is_taken && !self.is_member && !is_founder {
            return Err(self.refusal(
                "it holds records that were written outside the replica set. To join the set, start with an empty \
                 data directory. To create a new set from this data, choose another cluster.name",
            ));
        }
        // A forgotten signal must not let a later start without --cluster through.
        self.remove_durably(STANDALONE_SIGNAL)?;
        if !self.is_member {
            self.store_meta(("cluster.id", cluster_id), MEMBER_FORMAT)?;
            (self.cluster_id, self.is_member) = (cluster_id.to_owned(), true);
        }
        Ok(())
    }

    /// Reads again whether the logs were closed cleanly, before they are reopened.
    pub(crate) fn reread(&mut self) -> Result<(), DataDirectoryError> {
        self.clean = self.has(CLEAN_MARKER)?;
        Ok(())
    }

    /// Turns a member's directory into a single node's, if the operator has asked for that. It gets a new directory id,
    /// so that the set never takes it for the member that it was.
    pub(super) fn leave(&mut self) -> Result<(), DataDirectoryError> {
        if !self.has(STANDALONE_SIGNAL)? {
            return Err(self.refusal(format!(
                "it belongs to a member of a replica set. Start with --cluster. To run it as a single node instead, \
                 create the empty file {}. It then keeps what it has copied so far, and cannot rejoin the set",
                self.path.join(STANDALONE_SIGNAL).display()
            )));
        }
        let (directory_id, format) = (Uuid::new_v4(), if self.has(JOURNAL)? { JOURNALED_FORMAT } else { FORMAT });
        self.store_meta(("directory.id", &base64(directory_id)), format)?;
        (self.directory_id, self.is_member) = (directory_id, false);
        tracing::warn!(directory = %self.path.display(), "the data directory has left its replica set");
        self.remove_durably(REPLICA_SET)?;
        self.remove_durably(STANDALONE_SIGNAL)
    }

    fn meta(&self) -> Result<String, DataDirectoryError> {
        if let Some(completed) = &self.completed_meta {
            return Ok(completed.clone());
        }
        let meta = self.disk.read_small(&self.path.join(META), META_BYTES_MAX).map_err(|source| self.error(source))?;
        Ok(String::from_utf8_lossy(&meta.ok_or_else(|| self.refusal(format!("{META} was removed")))?).into_owned())
    }

    fn store_meta(&mut self, (key, value): (&str, &str), format: u32) -> Result<(), DataDirectoryError> {
        let meta = with_value(&with_value(&self.meta()?, key, value), "pillion.format", format);
        self.disk.replace_small(&self.path.join(META), meta.as_bytes()).map_err(|source| self.error(source))?;
        self.completed_meta = None;
        Ok(())
    }

    fn has(&self, name: &str) -> Result<bool, DataDirectoryError> {
        Ok(self.disk.length_of(&self.path.join(name)).map_err(|source| self.error(source))?.is_some())
    }

    fn remove_durably(&self, name: &str) -> Result<(), DataDirectoryError> {
        let removed = self.disk.remove(&self.path.join(name));
        removed.and_then(|()| self.disk.sync_directory(&self.path)).map_err(|source| self.error(source))
    }

    fn refusal(&self, message: impl Into<String>) -> DataDirectoryError {
        self.error(io::Error::new(io::ErrorKind::InvalidInput, message.into()))
    }
}
