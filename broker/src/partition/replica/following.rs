//! A partition as a [`ReplicaLog`], and the changes that only a follower makes to it.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;
use pillion_trace_context::clock::now_ms;

use super::leading::Rewind;
use super::{
    Agreement, FetchPosition, FollowerSession, LeaderPhase, ReplicaError, ReplicaLog, ReplicaPositions,
    WriteCheckpoints,
};
use crate::partition::appending::Hurry;
use crate::partition::waiters::Turn;
use crate::partition::{AppendError, Completion, Partition, Reserve, State};
use crate::storage::log::{Log, LogError, LogPosition, LogSlice, ReadFrom};
use crate::storage::losses::{self, Subject};

/// How long a truncation waits for each of maintenance, the journal's checkpoint and the log's syncs.
const QUIESCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval at which a wait for the journal checks whether the term has ended.
const JOURNAL_POLL: Duration = Duration::from_millis(20);

impl ReplicaLog for Partition {
    fn positions(&self) -> Result<ReplicaPositions, AppendError> {
        let state = self.replica_state()?;
        Ok(ReplicaPositions::of(&state.log, state.committed()))
    }

    fn follower_reached(&self, session: &FollowerSession, position: FetchPosition) -> Result<Agreement, AppendError> {
        let mut guard = self.replica_state()?;
        let state = &mut *guard;
        let replica = state.replica.as_mut().filter(|replica| replica.hub.is_leader()).ok_or(AppendError::NotLeader)?;
        let log_start_offset = replica.followers.lowest_log_start(&replica.hub);
        let agreement = replica.followers.acknowledge(&state.log, &replica.hub, session, position);
        if replica.followers.lowest_log_start(&replica.hub) > log_start_offset {
            replica.hub.log_starts.notify_waiters();
        }
        let ready = state.commit();
        drop(guard);
        ready.run();
        Ok(agreement)
    }

    fn agreement(&self, position: FetchPosition, is_protected: bool) -> Result<Agreement, AppendError> {
        Ok(Agreement::of(&self.replica_state()?.log, position, is_protected))
    }

    fn check_tail(&self, known_epoch: i32) -> bool {
        let (Ok(mut state), Some(hub)) = (self.replica_state(), &self.shared.replication) else { return true };
        if state.log.has_wrong_epochs(known_epoch) && !state.log.is_damaged() {
            tracing::error!(
                topic = %self.topic, partition = self.index,
                "this replica's leader epochs are damaged. It is copied again from another member"
            );
            state.log.mark_damaged();
            hub.report_failed_log();
        }
        !state.log.was_truncated()
    }

    fn keep_tail(&self, epoch: i32, end_offset: i64, is_unclean: bool) {
        let Ok(state) = self.follower_state() else { return };
        if is_unclean || !state.log.would_lose(epoch, end_offset, state.committed()) {
            // The truncation reports an error.
            let tail = state.log.tail_from(state.log.divergence(epoch, end_offset));
            drop(state);
            tail.iter().for_each(|tail| tail.keep(self.shared.disk()));
        }
    }

    fn read_for_follower(&self, offset: i64, bytes_max: usize, from: ReadFrom) -> Result<Option<LogSlice>, LogError> {
        let state = self.state.lock();
        let start = state.log.log_start_offset();
        let offset = if offset < start && offset == state.log.first_copied_offset() { start } else { offset };
        if state.is_follower() {
            // The lock keeps a truncation from changing the indexes meanwhile.
            return state.log.segments().read(offset, state.log.end(), bytes_max, from);
        }
        drop(state);
        self.read_below(offset, bytes_max, from, |state| (state.log.end(), None))
    }

    fn read_failed(&self, error: &LogError) {
        let Some(hub) = self.shared.replication.as_ref().filter(|_| error.is_damage()) else { return };
        let Ok(mut state) = self.replica_state() else { return };
        if hub.phase() != LeaderPhase::Ended && !state.log.is_damaged() {
            tracing::error!(
                topic = %self.topic, partition = self.index, error = pillion_trace_context::causes::text(error),
                "this replica cannot be read. It is copied again once another member leads"
            );
            state.log.mark_damaged();
            hub.report_failed_log();
        }
    }

    fn refresh(&self) {
        let mut state = self.state.lock();
        let ready = match self.shared.replication.as_ref().map(|hub| hub.phase()) {
            Some(LeaderPhase::Ended) if !state.is_follower() => state.waiters.all_failed(AppendError::NotLeader),
            _ => state.commit(),
        };
        drop(state);
        ready.run();
    }

    fn append_copies(self: Arc<Self>, batches: &[u8], cleaned_offset: i64) -> Result<i64, ReplicaError> {
        let (mut state, now_ms) = (self.follower_state()?, now_ms());
        // The reserve is left to the catalogue and the checkpoints, which deletions need.
        let is_full =
            |reserve: &Reserve| reserve.has_failed() && reserve.failure().is_some_and(|it| it.is_out_of_space);
        if self.shared.space.start_is_pending() || self.shared.space.reserve().is_some_and(is_full) {
            return Err(AppendError::OutOfSpace.into());
        }
        let (mut bytes, mut records, mut is_broken) = (0, 0, false);
        let copied = state.log.copied_batches(batches, cleaned_offset).try_for_each(|batch| {
            let (batch, end) = (batch?, state.log.next_offset());
            self.shared.memory.prepare_append(&mut state);
            let appended = state.log.append_copy(&batch, cleaned_offset, now_ms);
            is_broken = appended.is_err() && (batch.is_distant || state.log.next_offset() != end);
            appended?;
            bytes += batch.bytes.len() as u64;
            records += i64::from(batch.header.record_count.max(0));
            Ok::<(), ReplicaError>(())
        });
        let end = state.log.next_offset();
        if is_broken {
            state.note_sync_failure();
            let ready = state.end(AppendError::Offline, &self.shared.dirty);
            drop(state);
            ready.run();
        } else if bytes > 0 {
            state.appended_records += records.unsigned_abs();
            self.shared.metrics.appended_records.add(records.unsigned_abs());
            self.shared.memory.bound_copied_producers(&mut state, now_ms);
            self.appended(state, bytes, records, now_ms, Hurry::Now);
            if self.shared.memory.wants_eviction() {
                self.shared.maintenance.resources_low();
            }
        }
        copied.map(|()| end)
    }

    fn when_synced(&self, offset: i64, completion: Completion) {
        match (self.follower_state(), &self.shared.replication) {
            (Ok(mut state), Some(hub)) if state.sync.durable().offset < offset => {
                state.waiters.await_offset(offset, Turn::InOrder, hub.count_waiter(completion));
            }
            (other, _) => completion(other.map(drop)),
        }
    }

    fn adopt(&self, high_watermark: i64, log_start_offset: i64) -> bool {
        let Ok(mut state) = self.follower_state() else { return false };
        let committed = state.committed().max(high_watermark.min(state.sync.durable().offset));
        state.set_committed(committed);
        let start = log_start_offset.min(committed);
        if start > state.log.log_start_offset() {
            state.planned_start = state.planned_start.max(Some(start));
        }
        state.planned_start.is_some()
    }

    fn follow_compaction(&self, cleaned_offset: i64) {
        if let Some(replica) = &mut self.state.lock().replica {
            replica.leaders_cleaned_offset = cleaned_offset;
        }
    }

    fn truncate(
        self: Arc<Self>,
        epoch: i32,
        end_offset: i64,
        is_unclean: bool,
        write_checkpoints: WriteCheckpoints<'_>,
    ) -> Result<(), ReplicaError> {
        let state = self.follower_state()?;
        let (offset, high_watermark) = (state.log.divergence(epoch, end_offset).max(0), state.committed());
        let would_lose = state.log.would_lose(epoch, end_offset, high_watermark);
        if would_lose && !is_unclean {
            return Err(ReplicaError::BelowHighWatermark { offset, high_watermark });
        }
        let path = state.log.directory().to_owned();
        drop(state);
        if would_lose {
            let detail = format!(
                "An unclean election discarded the committed records from offset {offset} of partition {}. They are kept \
                 in pillion-discarded as far as space allows.",
                self.index
            );
            let (root, subject) = (path.parent().unwrap_or(&path), Subject::discarded(Some(&self.topic)));
            losses::record(self.shared.disk(), root, subject, &detail)
                .map_err(|source| LogError::Io { path, source })?;
        }
        let end_of = |log: &Log| Ok(log.end_after_truncation(offset)?.map_or(0, |end| end.offset));
        self.rewind(offset, write_checkpoints, end_of, |log| log.truncate_to(offset, now_ms()))?;
        tracing::info!(topic = %self.topic, partition = self.index, offset, "truncated the log to match the leader's");
        Ok(())
    }

    fn restart_at(self: Arc<Self>, offset: i64, write_checkpoints: WriteCheckpoints<'_>) -> Result<(), ReplicaError> {
        let offset = offset.max(0);
        self.rewind(offset, write_checkpoints, |_| Ok(0), |log| log.restart_at(offset, now_ms()))
    }
}

impl Partition {
    fn replica_state(&self) -> Result<MutexGuard<'_, State>, AppendError> {
        let state = self.state.lock();
        state.closed.clone().map_or(Ok(state), Err)
    }

    fn follower_state(&self) -> Result<MutexGuard<'_, State>, AppendError> {
        self.replica_state().and_then(|state| if state.is_follower() { Ok(state) } else { Err(AppendError::NotLeader) })
    }

    /// Runs `shorten`, which ends or restarts the log at `offset`, once nothing else uses the log's files and the
    /// checkpoint files claim no more than `end_of` the log.
    fn rewind(
        self: &Arc<Self>,
        offset: i64,
        write_checkpoints: WriteCheckpoints<'_>,
        end_of: impl FnOnce(&Log) -> Result<i64, LogError>,
        shorten: impl FnOnce(&mut Log) -> Result<(), LogError>,
    ) -> Result<(), ReplicaError> {
        let set_rewind = |rewind| self.state.lock().replica.iter_mut().for_each(|replica| replica.rewind = rewind);
        // This stops a round of compaction, and lowers nothing yet.
        set_rewind(Some(Rewind::UNLIMITED));
        let upkeep = self.upkeep.try_write_for(QUIESCE_TIMEOUT);
        let rewound = (|| {
            // The first sync may add an entry to the journal, whose reset causes another.
            let is_idle = || self.await_syncs() && self.await_empty_journal() && self.await_syncs();
            if upkeep.is_none() || !is_idle() {
                let source = std::io::Error::other("its syncs or its maintenance do not finish. Check the disk");
                return Err(self.follower_state()?.log.failed(source).into());
            }
            let mut state = self.follower_state()?;
            state.planned_start = None;
            let end_offset = end_of(&state.log)?;
            // The files claim no more than these offsets, which only grow. No log start is above the committed offset.
            let claimed = state.log.recovery_point().max(state.committed()).max(state.log.cleaned_offset());
            state.replica.iter_mut().for_each(|one| one.rewind = Some(Rewind { log_start_offset: offset, end_offset }));
            drop(state);
            if claimed > end_offset {
                write_checkpoints().map_err(|source| self.state.lock().log.failed(source))?;
            }
            self.replace_log(shorten)
        })();
        set_rewind(None);
        rewound
    }

    fn replace_log(&self, shorten: impl FnOnce(&mut Log) -> Result<(), LogError>) -> Result<(), ReplicaError> {
        let mut state = self.follower_state()?;
        let (checkpoint, remembered) = (state.checkpoint(), state.committed_checkpoint());
        let shortened = shorten(&mut state.log);
        let (start, end) = (state.log.log_start_offset(), state.log.end());
        let committed = state.committed().clamp(start, end.offset);
        let committed = if shortened.is_ok() { committed } else { remembered };
        state.set_committed(committed);
        state.sync.confirm(end);
        state.replica.iter_mut().for_each(|replica| replica.recovered_end = end.offset);
        state.log.producers_mut().touch_all(now_ms());
        self.shared.memory.bound_copied_producers(&mut state, now_ms());
        if let Err(error) = &shortened {
            self.go_offline_with(state, &pillion_trace_context::causes::text(error), checkpoint);
        }
        Ok(shortened?)
    }

    /// Waits until the journal has no entry for the log. Returns false after a timeout or at the term's end. Blocks.
    fn await_empty_journal(&self) -> bool {
        let deadline = Instant::now() + QUIESCE_TIMEOUT;
        while !self.await_journal_reset(JOURNAL_POLL) {
            let has_ended = self.shared.replication.as_ref().is_none_or(|hub| hub.phase() == LeaderPhase::Ended);
            if has_ended || Instant::now() > deadline {
                return false;
            }
        }
        true
    }

    /// Waits until the log is synced and no sync of it is queued. Returns false after a timeout or a failure. Blocks.
    fn await_syncs(self: &Arc<Self>) -> bool {
        let deadline = Instant::now() + QUIESCE_TIMEOUT;
        loop {
            self.sync_soon();
            let Ok(mut state) = self.follower_state() else { return false };
            if !state.sync.is_queued() {
                return true;
            }
            // Every sync completes a waiter for offset 0.
            let (sender, receiver) = mpsc::channel();
            state.waiters.await_offset(0, Turn::InOrder, Box::new(move |outcome| drop(sender.send(outcome))));
            drop(state);
            if receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())).is_err() {
                return false;
            }
        }
    }
}

impl State {
    fn committed(&self) -> i64 {
        self.replica.as_ref().map_or(self.high_watermark.offset, |replica| replica.committed)
    }

    /// Sets the committed offset, which on a follower is also the high watermark.
    pub(in crate::partition) fn set_committed(&mut self, offset: i64) {
        self.replica.iter_mut().for_each(|replica| replica.committed = offset);
        if self.is_follower() {
            // Nothing reads from a follower, so the place in the files is not needed.
            self.high_watermark = LogPosition { offset, segment: -1, position: 0 };
            self.log.producers_mut().high_watermark_moved(offset);
        }
    }
}
