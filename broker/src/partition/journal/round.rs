//! One round of the journal: the tails of the waiting partitions in one frame, with one sync.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use super::{Journal, Phase};
use crate::partition::waiters::Ready;
use crate::partition::{AppendError, Partition};
use crate::storage::journal::{Frame, JournalFile};
use crate::storage::log::{LogPosition, LogTail};

/// A larger tail takes longer to write twice than to sync by itself.
const TAIL_BYTES_MAX: u32 = 64 * 1024;
/// A partition with more bytes that only the journal holds syncs its segment, so that a checkpoint has little to write.
const UNSYNCED_BYTES_MAX: u64 = 256 * 1024;

/// A partition in the frame.
struct Member {
    partition: Arc<Partition>,
    end: LogPosition,
    /// Its share of the broker's unsynced bytes.
    bytes: u64,
}

impl Journal {
    /// Makes the waiting partitions durable, as far as they fit into one frame.
    pub(super) fn commit_waiting(self: &Arc<Self>) {
        let mut slot = self.file.lock();
        let file = match &mut *slot {
            Some(file) => file,
            None => match self.create_file() {
                Ok(file) => slot.insert(file),
                Err(error) => return self.fail(&error),
            },
        };
        let (mut frame, members) = self.gather(file.room());
        let Some(first) = members.first() else { return };
        let (shared, began) = (&first.partition.shared, Instant::now());
        if let Err(error) = file.append(&mut frame) {
            // The segments are intact, so their own syncs make up for it.
            slot.take();
            self.fail(&error);
            for Member { partition, bytes, .. } in &members {
                shared.dirty.remove(*bytes);
                partition.schedule_sync();
            }
            return;
        }
        drop(slot);
        shared.metrics.syncs.observe(began.elapsed());
        let mut again = Vec::new();
        let ready: Vec<Ready> = members.iter().map(|member| member.complete(&mut again)).collect();
        self.submit(again);
        ready.into_iter().for_each(Ready::run);
        shared.bound_deferred_syncs();
    }

    fn create_file(&self) -> io::Result<JournalFile> {
        let (disk, first) = (&**self.files.disk(), self.queue.lock().waiting.front().cloned());
        let space = first.and_then(|partition| partition.shared.space.look(disk));
        // The journal must not take the space that producers have left.
        if space.is_some_and(|(space, free_min)| space.free < free_min.saturating_add(2 * self.capacity)) {
            return Err(io::Error::other("the disk is nearly full"));
        }
        JournalFile::create(disk, &self.root, self.capacity)
    }

    /// Copies the tails of waiting partitions into a frame, and hands the partitions without one to the sync threads.
    fn gather(&self, room: u64) -> (Frame, Vec<Member>) {
        let (mut frame, mut members) = (Frame::default(), Vec::new());
        while let Some(partition) = self.next_waiting() {
            let Some((tail, end)) = partition.small_tail() else {
                partition.schedule_sync();
                continue;
            };
            let size = frame.size_with(&tail);
            if size > room.min(Frame::BYTES_MAX) {
                let mut queue = self.queue.lock();
                queue.waiting.push_front(partition);
                if size > room {
                    queue.phase = Phase::CheckpointDue;
                }
                break;
            }
            match frame.push(partition.index, &tail).ok().and_then(|()| self.enroll(&partition, &tail)) {
                Some(bytes) => members.push(Member { partition, end, bytes }),
                None => partition.schedule_sync(),
            }
        }
        (frame, members)
    }

    fn next_waiting(&self) -> Option<Arc<Partition>> {
        let mut queue = self.queue.lock();
        // Every member keeps its segment open.
        if queue.unsynced > self.files.capacity() / 4 {
            queue.phase = Phase::CheckpointDue;
            return None;
        }
        queue.waiting.pop_front()
    }

    /// Records a partition's entry before it is written, because a failed write may still be replayed. Returns the
    /// unsynced bytes that the entry covers, or `None` if the partition was deleted meanwhile.
    fn enroll(&self, partition: &Arc<Partition>, tail: &LogTail) -> Option<u64> {
        let mut state = partition.state.lock();
        if matches!(state.closed, Some(AppendError::Deleted)) {
            return None;
        }
        let mut queue = self.queue.lock();
        if state.sync.journal_generation() != Some(queue.generation) {
            queue.members.push(Arc::downgrade(partition));
        }
        queue.unsynced += usize::from(state.sync.journaled_bytes() == 0);
        Some(state.sync.begin_journal_round(queue.generation, tail.length.into()))
    }

    fn fail(&self, error: &io::Error) {
        tracing::warn!(%error, "cannot write the journal, so partitions are synced one by one until the next checkpoint");
        let mut queue = self.queue.lock();
        (queue.has_failed, queue.phase) = (true, Phase::CheckpointDue);
    }
}

impl Partition {
    /// What is not durable yet and where it ends, if the journal should take it.
    fn small_tail(&self) -> Option<(LogTail, LogPosition)> {
        let state = self.state.lock();
        let is_eligible = state.closed.is_none() && state.sync.journaled_bytes() <= UNSYNCED_BYTES_MAX;
        let tail = state.log.tail_after(state.sync.durable())?;
        (is_eligible && tail.length <= TAIL_BYTES_MAX).then(|| (tail, state.log.end()))
    }
}

impl Member {
    /// Moves the high watermark, and adds the partition to `again` if it has more to sync.
    fn complete(&self, again: &mut Vec<Arc<Partition>>) -> Ready {
        let Self { partition, end, bytes } = self;
        partition.shared.dirty.remove(*bytes);
        let mut state = partition.state.lock();
        state.log.journaled(end.offset);
        // A checkpoint or a roll that found this round queued has left its sync to it.
        let has_more = state.closed.is_none()
            && (state.log.end() != *end || state.log.awaits_sync() || state.log.has_unsynced_roll());
        state.sync.end_journal_round(has_more);
        if has_more {
            again.push(Arc::clone(partition));
        }
        state.synced_to(*end)
    }
}
