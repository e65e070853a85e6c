//! The markers that end a transaction, written into its partitions, and the word back when all are durable.
//!
//! Called once the transaction's fate is durable. Partitions of topics that are gone need no marker. Where one cannot be
//! written, the shard is told so, and asks again later; a partition that has its marker then is passed over.
//!
//! Unlike in Kafka, `read_committed` consumers see a commit as soon as its markers are appended. The records and the
//! decision are already durable, and a start writes a lost marker again. The response to EndTxn, aborts, an
//! administrator's markers and compaction all wait for the markers' sync. Only a conditional commit is acknowledged before it.

use std::sync::Arc;

use parking_lot::Mutex;
use pillion_wire::records::EndTransactionMarker;

use super::super::action::Markers;
use super::super::event::{MarkersWritten, ProducerIdentity, TopicPartition};
use super::HostedShard;
use crate::coordinator::groups::coordinator::{GroupCoordinator, OFFSETS_TOPIC};
use crate::coordinator::groups::event::TransactionEnd;
use crate::coordinator::runtime::Incarnation;
use crate::metadata::catalogue::Topics;
use crate::partition::{AppendError, Hurry, Partition, SyncGroup};
use crate::storage::log::MarkerError;

/// Writes markers.
pub(super) struct MarkerWriter {
    pub(super) topics: Arc<Topics>,
    groups: Arc<GroupCoordinator>,
    coordinator_epoch: i32,
}

/// One transaction's markers on their way to the disk.
struct Writing {
    shard: Arc<HostedShard>,
    incarnation: Incarnation,
    transactional_id: Arc<str>,
    attempt: u64,
    progress: Mutex<Progress>,
}

struct Progress {
    /// Partitions nothing has been heard of.
    open: usize,
    /// Partitions that have no marker.
    missing: Vec<TopicPartition>,
}

impl MarkerWriter {
    pub(super) fn new(topics: Arc<Topics>, groups: Arc<GroupCoordinator>, coordinator_epoch: i32) -> Self {
        Self { topics, groups, coordinator_epoch }
    }

    /// Writes a transaction's markers, and tells `shard` when they are durable, if it is still the same `incarnation`.
    pub(super) fn write(&self, shard: &Arc<HostedShard>, incarnation: Incarnation, markers: Markers, hurry: Hurry) {
        let Markers { transactional_id, attempt, producer, is_epoch_bumped, commit, partitions } = markers;
        let partitions = self.existing(&partitions);
        let progress = Mutex::new(Progress { open: partitions.len(), missing: Vec::new() });
        let shard = Arc::clone(shard);
        let writing = Arc::new(Writing { shard, incarnation, transactional_id, attempt, progress });
        if partitions.is_empty() {
            return writing.tell(Vec::new());
        }
        let (_one_sync, mut committed) = (SyncGroup::open(), Vec::new());
        for partition in &partitions {
            let written = self.append(partition, producer, commit, is_epoch_bumped, hurry);
            let (writing, of) = (Arc::clone(&writing), Arc::clone(partition));
            let done = move |result| writing.one_done(&of, result);
            match written {
                Ok(next_offset) => {
                    if commit {
                        committed.push((Arc::clone(partition), next_offset - 1));
                    }
                    self.when_durable(partition, next_offset, (producer.id, commit), done);
                }
                // It is there already, or one of a later epoch is, which ended the transaction too.
                Err(AppendError::Marker(_)) => {
                    let log_end_offset = partition.offsets().log_end_offset;
                    self.when_durable(partition, log_end_offset, (producer.id, commit), done);
                }
                Err(error) => done(Err(error)),
            }
        }
        Partition::show_committed(&committed);
        if matches!(hurry, Hurry::WithNext) && committed.len() == partitions.len() {
            writing.shard.tell_incarnation(incarnation, |core, now, actions| {
                core.markers_appended(&writing.transactional_id, attempt, now, actions);
            });
        } else if committed.len() < partitions.len() {
            // The shard now waits for the markers' sync, which neither this attempt nor an earlier one may have started.
            partitions.iter().for_each(Partition::sync_soon);
        }
    }

    /// Starts one sync for these partitions.
    pub(super) fn sync(&self, partitions: &[TopicPartition]) {
        let _one_sync = SyncGroup::open();
        self.existing(partitions).iter().for_each(Partition::sync_soon);
    }

    fn existing(&self, partitions: &[TopicPartition]) -> Vec<Arc<Partition>> {
        let topics = self.topics.snapshot();
        partitions
            .iter()
            .filter_map(|(topic, index)| topics.by_name(topic)?.partition(*index).cloned())
            .filter(|partition| !partition.is_deleted())
            .collect()
    }

    /// Ends a transaction that no shard has open. The marker has the next epoch: its producer must not go on in it.
    pub(super) fn end_unknown(
        &self,
        partition: &Arc<Partition>,
        producer: ProducerIdentity,
        commit: bool,
    ) -> Result<(), AppendError> {
        let fencing = ProducerIdentity { epoch: producer.epoch.saturating_add(1), ..producer };
        let next_offset = self.append(partition, fencing, commit, true, Hurry::Now)?;
        self.when_durable(partition, next_offset, (producer.id, commit), drop);
        Ok(())
    }

    /// As [`Partition::end_transaction`].
    fn append(
        &self,
        partition: &Arc<Partition>,
        producer: ProducerIdentity,
        commit: bool,
        is_epoch_bumped: bool,
        hurry: Hurry,
    ) -> Result<i64, AppendError> {
        let end = |coordinator_epoch| {
            let marker = EndTransactionMarker { commit, coordinator_epoch };
            partition.append_marker(producer.id, producer.epoch, marker, is_epoch_bumped, hurry)
        };
        match end(self.coordinator_epoch) {
            // An administrator's tool chose that epoch: there is no other coordinator than this one.
            Err(AppendError::Marker(MarkerError::CoordinatorFenced { current, .. })) => end(current),
            written => written,
        }
    }

    /// Once a marker is durable, or cannot be: tells the groups where it concerns them, then `done`.
    fn when_durable(
        &self,
        partition: &Partition,
        next_offset: i64,
        (producer_id, commit): (i64, bool),
        done: impl FnOnce(Result<(), AppendError>) + Send + 'static,
    ) {
        let index = partition.index();
        let groups = (&**partition.topic() == OFFSETS_TOPIC).then(|| Arc::clone(&self.groups));
        let settle = move |result: Result<(), AppendError>| {
            if let (Some(groups), Ok(())) = (groups, &result) {
                let end = TransactionEnd { marker_offset: next_offset - 1, is_committed: commit };
                groups.transaction_ended(index, producer_id, end);
            }
            done(result);
        };
        partition.when_durable(next_offset, Box::new(settle));
    }
}

impl Writing {
    fn one_done(&self, partition: &Partition, result: Result<(), AppendError>) {
        // A topic deleted meanwhile needs no marker.
        let failure = result.err().filter(|error| !matches!(error, AppendError::Deleted));
        // The next leader writes the markers that this one refuses while it hands over.
        if let Some(error) = failure.as_ref().filter(|error| !matches!(error, AppendError::NotLeader)) {
            let (topic, partition) = (partition.topic(), partition.index());
            tracing::warn!(
                transactional_id = %self.transactional_id, %topic, partition, %error,
                "cannot write a transaction marker to this partition; the transaction stays open until the write succeeds"
            );
        }
        let all_heard = {
            let mut progress = self.progress.lock();
            if failure.is_some() {
                progress.missing.push((Arc::clone(partition.topic()), partition.index()));
            }
            progress.open -= 1;
            (progress.open == 0).then(|| std::mem::take(&mut progress.missing))
        };
        if let Some(missing) = all_heard {
            self.tell(missing);
        }
    }

    fn tell(&self, missing: Vec<TopicPartition>) {
        let transactional_id = Arc::clone(&self.transactional_id);
        let written = MarkersWritten { transactional_id, attempt: self.attempt, missing };
        self.shard.tell_incarnation(self.incarnation, |core, now, actions| core.markers_written(written, now, actions));
    }
}
