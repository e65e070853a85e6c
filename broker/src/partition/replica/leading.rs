//! A partition's replication state, and its high watermark on the leader.

use std::sync::Arc;

use super::{Followers, LeaderPhase, LogKey, ReplicationHub};
use crate::partition::waiters::Ready;
use crate::partition::{AppendError, Partition, State};
use crate::storage::log::{Log, LogPosition, ReadFrom};

/// What a member of a replica set knows of a partition, beyond what a single node does.
pub(in crate::partition) struct Replica {
    pub(super) hub: Arc<ReplicationHub>,
    pub(super) key: LogKey,
    pub(super) followers: Followers,
    /// The offset below which records are known to be committed. Only a gated leader's high watermark is above it.
    pub(super) committed: i64,
    /// The log's end when it was last opened. Recovery treats all markers below it as committed, so compaction waits
    /// until they are.
    pub(super) recovered_end: i64,
    /// The last cleaned offset that the leader has sent. Only the leader knows the readers, so a follower compacts no further.
    pub(in crate::partition) leaders_cleaned_offset: i64,
    /// Set while the log is being shortened.
    pub(super) rewind: Option<Rewind>,
}

/// The most that the checkpoint files may say of a log that is being shortened.
#[derive(Clone, Copy)]
pub(in crate::partition) struct Rewind {
    pub(in crate::partition) log_start_offset: i64,
    pub(in crate::partition) end_offset: i64,
}

impl Rewind {
    pub(in crate::partition) const UNLIMITED: Self = Self { log_start_offset: i64::MAX, end_offset: i64::MAX };
}

impl Replica {
    pub(in crate::partition) fn new(hub: &Arc<ReplicationHub>, log: &Log, index: i32) -> Box<Self> {
        let (hub, key, recovered_end) = (Arc::clone(hub), (log.topic_id(), index), log.next_offset());
        Box::new(Self {
            hub,
            key,
            followers: Followers::default(),
            committed: 0,
            recovered_end,
            leaders_cleaned_offset: 0,
            rewind: None,
        })
    }

    pub(in crate::partition) fn rewind(&self) -> Option<Rewind> {
        self.rewind
    }

    /// Reports that the partition is offline or deleted.
    pub(in crate::partition) fn closed(&self, reason: &AppendError) {
        if !matches!(reason, AppendError::Deleted) {
            self.hub.report_failed_log();
        }
        self.hub.log_starts.notify_waiters();
        self.announce(false);
    }

    fn announce(&self, is_urgent: bool) {
        self.hub.log_changed(self.key, is_urgent);
    }
}

impl State {
    pub(in crate::partition) fn is_follower(&self) -> bool {
        self.replica.as_ref().is_some_and(|replica| !replica.hub.is_leader())
    }

    /// Tells the connected followers, if there are any, that the log has changed.
    pub(in crate::partition) fn announce(&self, is_urgent: bool) {
        if let Some(replica) = &self.replica {
            replica.announce(is_urgent);
        }
    }

    /// Records that the log is durable up to `end`, and returns the waiters that this completes.
    pub(in crate::partition) fn synced_to(&mut self, end: LogPosition) -> Ready {
        self.sync.confirm(end);
        match &self.replica {
            // An offline partition still syncs for the journal, but may end in an abort that its index lacks.
            _ if self.closed.is_some() => Ready::default(),
            None => self.advance(end),
            Some(replica) if replica.hub.is_leader() => self.commit(),
            // A follower's waiters wait for its own sync.
            Some(_) => self.waiters.up_to(end.offset),
        }
    }

    /// Moves a leader's high watermark to the lowest offset that it and the awaited followers have synced.
    pub(super) fn commit(&mut self) -> Ready {
        let Some(replica) = &mut self.replica else { return Ready::default() };
        let offset = replica.followers.replicated(&replica.hub).min(self.sync.durable().offset);
        if !replica.hub.may_commit() || offset <= replica.committed || self.closed.is_some() {
            return Ready::default();
        }
        let position = match offset {
            _ if offset <= self.high_watermark.offset => Ok(self.high_watermark),
            _ if offset == self.sync.durable().offset => Ok(self.sync.durable()),
            // These batches were just sent to a follower, so they are almost certainly in the page cache.
            _ => self.log.segments().position_of(offset, ReadFrom::Disk),
        };
        // After a failed lookup, the commit waits until the followers have reached the synced end.
        let Ok(position) = position else { return Ready::default() };
        replica.committed = offset;
        replica.announce(false);
        self.advance(position)
    }

    pub(super) fn committed_checkpoint(&self) -> i64 {
        let limited = |replica: &Replica| replica.committed.min(replica.rewind.unwrap_or(Rewind::UNLIMITED).end_offset);
        self.replica.as_deref().map_or(0, limited)
    }

    /// The offset below which compaction may remove records.
    pub(in crate::partition) fn cleanable_below(&self) -> i64 {
        match &self.replica {
            None => self.high_watermark.offset,
            Some(replica) if replica.rewind.is_some() || replica.committed < replica.recovered_end => 0,
            Some(replica) => replica.committed.min(replica.followers.cleanable_below(&replica.hub)),
        }
    }
}

impl Partition {
    /// Refuses a producer's batch while too many responses wait for commits.
    pub(in crate::partition) fn check_commits(&self) -> Result<(), AppendError> {
        match &self.shared.replication {
            Some(hub) if !self.internal && hub.has_too_many_waiters() => Err(AppendError::CommitsBlocked),
            _ => Ok(()),
        }
    }

    /// Waits until this leader and every awaited follower have moved their log start to at least `offset`.
    ///
    /// # Errors
    /// [`AppendError::NotLeader`] when the term ends, or the reason why the partition is closed.
    pub(crate) async fn await_low_watermark(&self, offset: i64) -> Result<(), AppendError> {
        let Some(hub) = &self.shared.replication else { return Ok(()) };
        loop {
            let moved = hub.log_starts.notified();
            {
                let state = self.state.lock();
                if state.replica.as_ref().is_none_or(|replica| replica.followers.lowest_log_start(hub) >= offset) {
                    return Ok(());
                }
                state.closed.clone().map_or(Ok(()), Err)?;
            }
            if hub.phase() == LeaderPhase::Ended {
                return Err(AppendError::NotLeader);
            }
            moved.await;
        }
    }

    /// Whether the replica must be discarded and copied again.
    pub(crate) fn is_damaged(&self) -> bool {
        let state = self.state.lock();
        state.unreadable.is_some() || state.log.is_damaged()
    }

    /// The high watermark to remember across a restart; 0 on a single node.
    pub(crate) fn committed_checkpoint(&self) -> i64 {
        self.state.lock().committed_checkpoint()
    }

    /// Prepares a replica that was just opened, with the high watermark that the checkpoint file remembers. A log that
    /// ends below it stays offline until the member is rebuilt, because the member must not be elected. Blocks.
    pub(crate) fn resume_replica(&self, high_watermark: i64) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let Some(replica) = &mut state.replica else { return };
        let end = state.log.next_offset();
        if state.closed.is_some() || end < high_watermark {
            replica.committed = high_watermark;
            replica.hub.report_failed_log();
            if state.closed.is_none() {
                drop(guard);
                self.go_offline(&format!("the log ends at offset {end} but was committed up to {high_watermark}"));
            }
            return;
        }
        if state.log.is_damaged() {
            replica.hub.report_failed_log();
        }
        state.set_committed(high_watermark.max(state.log.log_start_offset()));
        let saved = state.log.forget_lost_epochs();
        drop(guard);
        if let Err(error) = saved {
            self.go_offline(&pillion_trace_context::causes::text(&error));
        }
    }
}
