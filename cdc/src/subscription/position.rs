//! A partition's stored position, and the decision where to continue. Pure.
//!
//! An offset alone does not identify a record: a restore, an unclean election or a crash without syncs makes a log reuse
//! offsets. So reading starts at the last delivered record, whose hash must still match. If it does not, the position
//! steps back through its checkpoints until one matches, and the remembered ids filter what is read twice.
//!
//! Leader epochs cannot replace the hash, because a broker that runs on a copy of the files reuses them.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::error::{Result, SubscriptionError};

/// A restore from a backup raises the leader epoch by at least twice this, and an election by one.
const RESTORE_EPOCHS: i32 = 5000;

/// A row of the offsets table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) topic_id: String,
    /// The leader epoch when a session last found this topic.
    leader_epoch: i32,
    /// Only markers and aborted records lie between `last_offset` and this offset.
    pub(super) next_offset: i64,
    /// The offset of the last delivered record, or the one before the start.
    pub(super) last_offset: i64,
    /// The hash of the record or batch at `last_offset`. It is nil if that had been deleted, and `None` if unknown.
    pub(super) last_hash: Option<String>,
    /// Whether no checkpoint matched. It is stored because the evidence disappears as the log grows.
    pub(super) diverged: bool,
}

/// An earlier position, all of whose later records are still remembered.
#[derive(Debug, Deserialize)]
pub(super) struct Checkpoint {
    next_offset: i64,
    last_offset: i64,
    last_hash: Option<String>,
    /// The time at which it was stored, in milliseconds since 1970.
    pub(super) stored_ms: i64,
}

/// A partition as the cluster has it.
#[derive(Debug, Clone)]
pub(super) struct Log {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) topic_id: Uuid,
    pub(super) leader_epoch: i32,
    /// The leader epoch of the first record, or the current one.
    pub(super) start_epoch: i32,
    pub(super) start: i64,
    /// The high watermark.
    pub(super) end: i64,
}

/// The way to continue from a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// Deliver from this offset.
    At(i64),
    /// Read the last delivered record first, and compare its hash.
    Verify,
    /// The log ends before the position.
    Rewind,
}

impl Position {
    /// A position from which the record at `offset` is the first to be delivered.
    pub(super) fn at(log: &Log, offset: i64) -> Self {
        Self {
            topic: log.topic.clone(),
            partition: log.partition,
            topic_id: log.topic_id.to_string(),
            leader_epoch: log.leader_epoch,
            next_offset: offset,
            last_offset: offset - 1,
            last_hash: (1..=log.start).contains(&offset).then(|| Uuid::nil().to_string()),
            diverged: false,
        }
    }

    /// The position to store at a session's start. A topic that was lost in a restore and created again is read from its
    /// start, like any log that the restore has shortened.
    pub(super) fn updated(&self, log: &Log) -> Self {
        match self.is_of_other_topic(log) {
            true if log.start_epoch.saturating_sub(self.leader_epoch) >= RESTORE_EPOCHS => Self::at(log, 0),
            true => self.clone(),
            false => Self { leader_epoch: log.leader_epoch, ..self.clone() },
        }
    }

    /// Fails if events may be missing, which only an operator can accept.
    pub(super) fn start(&self, log: &Log, subscription: &str) -> Result<Start> {
        let Self { topic, partition, next_offset, .. } = self;
        let stop = |cause: String, place: &str| {
            Err(SubscriptionError::Fatal(format!(
                "{cause}. To continue with the records that exist, run `pillion subscription reset {subscription} \
                 --topic {place} --to start --execute`. `pillion outbox republish --help` shows how to publish missing outbox events again"
            )))
        };
        let place = format!("{topic}:{partition}");
        if self.is_of_other_topic(log) {
            return stop(format!("topic {topic} was deleted and recreated, so undelivered events may be lost"), topic);
        }
        if self.diverged {
            return Err(SubscriptionError::Fatal(format!(
                "{topic}-{partition} was restored or truncated to a point before the subscription's oldest checkpoint. \
                 Run `pillion subscription reset {subscription} --topic {place} --to TIME --execute` with a time just \
                 before that point. Later events are delivered again if they are older than deduplicate.retention.ms"
            )));
        }
        if *next_offset < log.start {
            let gap = format!("offsets {next_offset} to {} of {topic}-{partition}", log.start - 1);
            return stop(format!("{gap} were deleted, probably by retention, before they were delivered"), &place);
        }
        Ok(match self.last_hash {
            _ if self.last_offset >= log.end => Start::Rewind,
            Some(_) if self.last_offset >= log.start => Start::Verify,
            _ => Start::At(log.start.max(self.last_offset + 1)),
        })
    }

    /// The position to try after this one has not matched. Unless the log `is_rewritten`, the last delivered record is
    /// only absent, as it is after compaction, and without a checkpoint the position stays.
    ///
    /// `restored_end` is the offset at which a restore has cut the log. The records before it are the delivered ones.
    pub(super) fn rewound(
        &self,
        checkpoint: Option<Checkpoint>,
        log: &Log,
        is_rewritten: bool,
        restored_end: Option<i64>,
    ) -> Option<Self> {
        let may_have_deleted_new_records = is_rewritten && restored_end.is_none_or(|end| end < log.start);
        Some(match checkpoint {
            // The rewritten records may be among the deleted ones, so this position reports a gap.
            Some(Checkpoint { next_offset, .. }) if may_have_deleted_new_records && next_offset < log.start => {
                Self::at(log, next_offset)
            }
            Some(Checkpoint { last_offset, .. }) if last_offset < log.start => Self::at(log, log.start),
            Some(Checkpoint { next_offset, last_offset, last_hash, .. }) if last_hash.is_some() || !is_rewritten => {
                Self { last_offset, last_hash, ..Self::at(log, next_offset) }
            }
            _ if is_rewritten => Self { diverged: true, ..self.clone() },
            _ => return None,
        })
    }

    /// Clusters before Kafka 2.8 have no topic ids.
    pub(super) fn is_of_other_topic(&self, log: &Log) -> bool {
        let stored: Uuid = self.topic_id.parse().unwrap_or_default();
        stored != log.topic_id && !stored.is_nil() && !log.topic_id.is_nil()
    }
}
