//! Deleting topics: a durable tombstone first, then out of service, then the files.
//!
//! Once its tombstone is durable a topic is deleted, whatever the disk does next. What could not be cleared away then is
//! cleared before another topic gets the name: that one must find neither the files nor the checkpoints of the first.
//! The checkpoint files list every partition, so a deletion leaves them to their next regular write, and only reusing
//! the name before then writes them early.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::{BrokerState, TopicChangeError};
use crate::metadata::catalogue::Topic;
use crate::metrics::DeletedTopic;
use crate::partition::Partition;
use crate::storage::in_words;
use crate::storage::losses::SUBSCRIPTION;
use crate::storage::losses::{self, LossKind, Subject};

/// What deleted topics left behind because the disk would not let it go, by their names.
#[derive(Default)]
pub(super) struct Leftovers(HashMap<String, Vec<PartitionDirectory>>);

/// Deleted topics that are remembered before the checkpoint files are written early.
const STALE_TOPICS_MAX: usize = 1_000;
/// The number of deleted topics whose final offsets are kept for subscriptions. It covers the topics that a bad deploy can create.
const REMEMBERED_TOPICS_MAX: usize = 1_000;

/// Deleted topics that the checkpoint files may still list.
#[derive(Default)]
pub(super) struct StaleCheckpoints {
    /// The number of each topic's deletion.
    topics: HashMap<Arc<str>, u64>,
    deletions: u64,
    /// Whether any write has succeeded since the start; `None` before the first. After a crash, the files can list
    /// topics that the previous run deleted, and the start writes them for that reason.
    was_written: Option<bool>,
}

impl StaleCheckpoints {
    /// The number of the latest deletion.
    pub(super) fn deletions(&self) -> u64 {
        self.deletions
    }

    /// Records a write of the files that began after deletion number `deletions`.
    pub(super) fn note_write(&mut self, deletions: u64, has_succeeded: bool) {
        self.was_written = self.was_written.max(Some(has_succeeded));
        if has_succeeded {
            self.topics.retain(|_, deletion| *deletion > deletions);
        }
    }

    fn may_list(&self, name: &str) -> bool {
        self.was_written == Some(false) || self.topics.contains_key(name)
    }

    /// Adds a topic that is out of service, and returns how many topics there are now.
    fn add(&mut self, name: &Arc<str>) -> usize {
        self.deletions += 1;
        self.topics.insert(Arc::clone(name), self.deletions);
        self.topics.len()
    }
}

/// A deleted partition's directory, and where it is moved to, so that a topic of the same name can be made at once.
struct PartitionDirectory {
    held: PathBuf,
    aside: PathBuf,
}

impl BrokerState {
    /// Deletes a topic. Blocks.
    ///
    /// # Errors
    /// [`TopicChangeError::Unknown`], or [`TopicChangeError::Catalogue`], and the topic is as it was.
    pub(crate) fn delete_topic(&self, name: &str) -> Result<(), TopicChangeError> {
        let mut leftovers = self.topic_changes.lock();
        let topic = self.topics.by_name(name).ok_or(TopicChangeError::Unknown)?;
        self.catalogue.put_topics([(name.to_owned(), None)])?;
        // The lock makes a subscription that has noticed the deletion wait for the entry.
        let mut deleted = self.metrics.deleted_topics.lock();
        let stable = Vec::from_iter(topic.partitions.iter().map(|it| it.offsets().last_stable_offset));
        let ranges = Vec::from_iter(topic.partitions.iter().map(|it| it.consumable()));
        let ends = ranges.iter().map(|it| it.end.max(it.start)).collect();
        self.record_unread(&topic);
        let is_online = topic.partitions.iter().all(|it| !it.is_offline());
        self.discard_topic(&mut leftovers, &topic);
        // Records after the last stable offset may be committed although nobody can read them any more.
        let is_exact = is_online && topic.partitions.iter().map(|it| it.offsets().log_end_offset).eq(stable);
        deleted.truncate(REMEMBERED_TOPICS_MAX - 1);
        deleted.push_front(DeletedTopic { id: topic.id, name: name.to_owned(), ends: is_exact.then_some(ends) });
        Ok(())
    }

    /// Records a loss for each service's group that has not read all of a topic which is being deleted. A subscription
    /// reports that itself, because its group has only a copy of its offsets.
    fn record_unread(&self, topic: &Topic) {
        // A coordinator that does not serve must not keep a topic from being deleted.
        let _ = self.visit_readers(&mut |reader| {
            let is_unread =
                |partition: &Arc<Partition>| reader.first_unread(partition, partition.consumable().end).is_some();
            if reader.is_permanent()
                && !reader.group.starts_with(SUBSCRIPTION)
                && topic.partitions.iter().any(is_unread)
            {
                let (topic, group) = (Some(topic.name.to_string()), Some(reader.group.to_string()));
                let subject = Subject { kind: LossKind::Expired, topic, group };
                let detail = "The topic was deleted before the group had committed all its records.";
                // The loss is logged even if the ledger cannot be written.
                let _ = losses::record(self.partitions.disk(), self.data_directory(), subject, detail);
            }
        });
    }

    /// Takes a topic whose tombstone is in effect out of service, and removes its files as far as the disk allows. Blocks.
    pub(super) fn discard_topic(&self, leftovers: &mut Leftovers, topic: &Topic) {
        let is_write_due = self.take_out_of_service(leftovers, topic) >= STALE_TOPICS_MAX;
        let cleared = self.clear_leftovers(leftovers, &topic.name);
        if let Err(error) = cleared.and_then(|()| if is_write_due { self.write_checkpoints() } else { Ok(()) }) {
            tracing::warn!(
                topic = &*topic.name,
                error = in_words(&error),
                "cannot remove a deleted topic's files; they are removed before its name is reused, or at the next startup"
            );
        }
    }

    /// Ends a topic's partitions and notes what they leave behind. If the checkpoint files may list the topic, this returns
    /// the number of deleted topics that they may list, and otherwise 0.
    pub(super) fn take_out_of_service(&self, leftovers: &mut Leftovers, topic: &Topic) -> usize {
        self.topics.remove(&[&topic.name]);
        self.shares.forget_deleted_topics();
        self.groups.topic_deleted(&topic.name);
        // Whoever waits for the partitions is told before any of the files may fail.
        topic.partitions.iter().for_each(|partition| partition.delete());
        leftovers.0.insert(topic.name.to_string(), self.directories(topic));
        let may_be_listed = topic.partitions.iter().any(|one| one.is_offline() || one.offsets().log_end_offset > 0);
        if may_be_listed { self.stale_checkpoints.lock().add(&topic.name) } else { 0 }
    }

    /// Clears away what a deleted topic of this name left, if it left anything. Blocks.
    ///
    /// # Errors
    /// [`TopicChangeError::Io`]; what is left is tried again the next time.
    pub(super) fn clear_leftovers(&self, leftovers: &mut Leftovers, name: &str) -> Result<(), TopicChangeError> {
        let Some(directories) = leftovers.0.get_mut(name) else { return Ok(()) };
        let mut result = Ok(());
        directories.retain(|directory| match self.remove_directory(directory) {
            Ok(()) => false,
            Err(source) => {
                result = Err(TopicChangeError::Io { path: directory.held.clone(), source });
                true
            }
        });
        result?;
        // Or a power cut could bring the folders back, to a topic that has the name by then.
        let root = &self.config.data_directory;
        self.partitions
            .disk()
            .sync_directory(root)
            .map_err(|source| TopicChangeError::Io { path: root.clone(), source })?;
        leftovers.0.remove(name);
        Ok(())
    }

    /// Removes a deleted topic of this name from the checkpoint files, so that a start does not check a new topic
    /// against its offsets. Blocks.
    ///
    /// # Errors
    /// [`TopicChangeError::Io`].
    pub(super) fn clear_stale_checkpoints(&self, name: &str) -> Result<(), TopicChangeError> {
        let is_listed = self.stale_checkpoints.lock().may_list(name);
        if is_listed { self.write_checkpoints() } else { Ok(()) }
    }

    fn directories(&self, topic: &Topic) -> Vec<PartitionDirectory> {
        let directory = |index| {
            let held = self.partition_directory(&topic.name, index);
            let suffix = format!("-{index}.{}-delete", topic.id.simple());
            let aside = held.with_file_name(crate::storage::names::name_with(&topic.name, &suffix));
            PartitionDirectory { held, aside }
        };
        topic.partitions.iter().map(|partition| directory(partition.index())).collect()
    }

    fn remove_directory(&self, directory: &PartitionDirectory) -> io::Result<()> {
        let PartitionDirectory { held, aside } = directory;
        match self.partitions.disk().rename(held, aside) {
            Ok(()) => {}
            // A partition never written to has no directory.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        }
        if let Err(error) = self.partitions.disk().remove(aside) {
            tracing::warn!(path = %aside.display(), %error, "cannot remove a deleted partition; it is removed at the next startup");
        }
        Ok(())
    }
}
