//! Reading a partition: what is in memory under its lock, what must come from the disk without.

use super::{AppendError, Isolation, Partition, PartitionOffsets, ReplicaLog, State};
use crate::storage::log::{
    AbortedTransaction, LogError, LogPosition, LogSlice, LogView, ReadFrom, TimestampedOffset, Viewed,
};

/// Times that a reader looks again when segments are deleted or compacted under it.
pub(super) const ATTEMPTS_MAX: usize = 100;

/// How long the largest timestamp is waited for to become visible; after that there is no answer, as in Kafka.
const SYNC_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(5);

impl Partition {
    /// Where the partition stands.
    pub(crate) fn offsets(&self) -> PartitionOffsets {
        let state = self.state.lock();
        PartitionOffsets {
            log_start_offset: state.log.log_start_offset(),
            last_stable_offset: state.last_stable_offset(),
            high_watermark: state.high_watermark.offset,
            log_end_offset: state.log.next_offset(),
        }
    }

    /// The offset below which a sync has covered the log, whatever `log.durability` is.
    pub(crate) fn synced_end(&self) -> i64 {
        self.state.lock().sync.durable().offset
    }

    /// Bytes of its batches.
    pub(crate) fn size(&self) -> u64 {
        self.state.lock().log.size()
    }

    /// The bytes that answer a fetch at `offset`: below the high watermark or the last stable offset, as
    /// [`crate::storage::log::Segments::read`]. From the disk it waits without holding the partition.
    ///
    /// # Errors
    /// As [`crate::storage::log::Segments::read`].
    pub(crate) fn read(
        &self,
        offset: i64,
        bytes_max: usize,
        from: ReadFrom,
        isolation: Isolation,
    ) -> Result<Option<LogSlice>, LogError> {
        self.read_below(offset, bytes_max, from, |state| (state.high_watermark, state.unstable_from(isolation)))
            .inspect_err(|error| {
                let key = || (self.state.lock().log.topic_id(), self.index);
                if error.is_damage() && !self.shared.metrics.damage.suspect(key(), offset) {
                    self.read_failed(error);
                }
            })
    }

    /// As [`Partition::read`], below the position that `bounds` returns, or below its offset if it returns one.
    pub(super) fn read_below(
        &self,
        offset: i64,
        bytes_max: usize,
        from: ReadFrom,
        bounds: impl Fn(&State) -> (LogPosition, Option<i64>),
    ) -> Result<Option<LogSlice>, LogError> {
        if from == ReadFrom::Disk {
            return self.read_waiting(offset, bytes_max, bounds);
        }
        let state = self.readable()?;
        state.log.segments().check_range(offset)?;
        let end = match bounds(&state) {
            (_, Some(unstable)) => state.log.segments().position_of(unstable, from)?,
            (end, None) => end,
        };
        let located = state.log.segments().locate(offset, end, bytes_max, from)?;
        drop(state);
        located.map(|located| located.check(from)).transpose()
    }

    fn read_waiting(
        &self,
        offset: i64,
        bytes_max: usize,
        bounds: impl Fn(&State) -> (LogPosition, Option<i64>),
    ) -> Result<Option<LogSlice>, LogError> {
        let mut at = offset;
        loop {
            let look = |state: &State| {
                let (end, unstable) = bounds(state);
                let unstable =
                    unstable.map(|unstable| Ok((unstable, state.log.segments().view(unstable)?))).transpose()?;
                Ok((state.log.segments().view(at)?, (end, unstable)))
            };
            let find = |view: &LogView, (end, unstable): &(LogPosition, Option<(i64, LogView)>)| {
                let end = match unstable {
                    Some((unstable, view)) => view.position_of(*unstable)?.unwrap_or(*end),
                    None => *end,
                };
                view.read(at, end, bytes_max)
            };
            match self.look(look, find)? {
                Viewed::Found(slice) => return Ok(Some(slice)),
                Viewed::Nothing => return Ok(None),
                Viewed::GoOn(next) => at = next,
            }
        }
    }

    /// Takes a view with the partition held, and looks in it without; once more when segments were deleted or compacted
    /// under it.
    pub(super) fn look<W, T>(
        &self,
        take: impl Fn(&State) -> Result<(LogView, W), LogError>,
        find: impl Fn(&LogView, &W) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        let mut attempts = 0;
        loop {
            let (view, with) = take(&*self.readable()?)?;
            let found = find(&view, &with);
            let is_current = view.is_current(self.state.lock().log.segments());
            let is_missing = found.as_ref().is_err_and(LogError::is_missing_file);
            if is_current && !is_missing || attempts == ATTEMPTS_MAX {
                return found;
            }
            attempts += 1;
        }
    }

    /// The aborted transactions with records in the `bytes` bytes from `from` on, below `end`, and perhaps some behind
    /// them. May wait for the disk.
    ///
    /// # Errors
    /// [`LogError`].
    pub(crate) fn aborted_transactions(
        &self,
        from: i64,
        bytes: usize,
        end: i64,
    ) -> Result<Vec<AbortedTransaction>, LogError> {
        let find = |view: &LogView, (): &()| match view.tells_of_aborted() {
            true => view.aborted(from, view.offset_behind(from, bytes, end)?),
            false => Ok(Vec::new()),
        };
        // Retention may have deleted the records since they were read, and the list of their aborts with them.
        let take = |state: &State| {
            state.log.segments().check_range(from)?;
            Ok((state.log.segments().view_aborted(from), ()))
        };
        self.look(take, find)
    }

    /// Whether [`Partition::aborted_transactions`] from `from` on would look into any file, or fail.
    pub(crate) fn tells_of_aborted(&self, from: i64) -> bool {
        let state = self.state.lock();
        state.log.segments().check_range(from).is_err() || state.log.segments().tells_of_aborted(from)
    }

    /// Checks that a reader may stand at `offset`.
    ///
    /// # Errors
    /// [`LogError::OffsetOutOfRange`].
    pub(crate) fn check_range(&self, offset: i64) -> Result<(), LogError> {
        self.state.lock().log.segments().check_range(offset)
    }

    /// The error for a failed read of one of its slices.
    pub(crate) fn read_error(&self, source: std::io::Error) -> LogError {
        match source.kind() {
            std::io::ErrorKind::WouldBlock => LogError::NotCached,
            _ => LogError::Io { path: format!("{}-{}", self.topic, self.index).into(), source },
        }
    }

    /// Whether `offset` is in a segment that nothing is appended to any more. A read of it ends with that segment.
    pub(crate) fn is_in_closed_segment(&self, offset: i64) -> bool {
        self.state.lock().log.segments().is_in_closed_segment(offset)
    }

    /// Epoch of the last batch; −1 when the partition is empty.
    pub(crate) fn latest_epoch(&self) -> i32 {
        self.state.lock().log.latest_epoch()
    }

    /// Epoch of the record at `offset`.
    pub(crate) fn epoch_at(&self, offset: i64) -> i32 {
        self.state.lock().log.epoch_at(offset)
    }

    /// As [`crate::storage::log::Log::end_of_epoch`].
    pub(crate) fn end_of_epoch(&self, epoch: i32) -> Option<(i32, i64)> {
        self.state.lock().log.end_of_epoch(epoch)
    }

    /// As [`Self::end_of_epoch`], for a consumer. As in Kafka, an epoch without remaining records ends at the log's start.
    pub(crate) fn end_of_consumed_epoch(&self, epoch: i32) -> (i32, i64) {
        let log = &self.state.lock().log;
        log.end_of_epoch(epoch).unwrap_or((epoch, log.log_start_offset()))
    }

    /// The first record below the high watermark with a timestamp of at least `timestamp`. May wait for the disk.
    ///
    /// # Errors
    /// [`LogError::Io`], [`LogError::Damaged`].
    pub(crate) fn first_at_or_after(
        &self,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        self.first_from(0, timestamp, isolation)
    }

    /// As [`Partition::first_at_or_after`], among the records from offset `from` on.
    pub(super) fn first_from(
        &self,
        from: i64,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        let take = |state: &State| {
            let end = state.unstable_from(isolation).unwrap_or(state.high_watermark.offset);
            Ok((state.log.segments().view_timestamp(timestamp, from), (state.log.log_start_offset().max(from), end)))
        };
        let pool = &self.shared.decompression;
        self.look(take, |view, (start, end)| view.first_at_or_after_within(pool, timestamp, *start, *end))
    }

    /// The first record below the high watermark with the largest timestamp. May wait for the disk.
    ///
    /// # Errors
    /// As [`Partition::first_at_or_after`].
    pub(crate) fn with_max_timestamp(&self, isolation: Isolation) -> Result<Option<TimestampedOffset>, LogError> {
        let largest = self.readable()?.log.segments().max_timestamp();
        // Under load it is always among the records that wait for their sync.
        let (tell, told) = std::sync::mpsc::channel();
        if self.check_commits().is_ok() {
            self.when_durable(self.offsets().log_end_offset, Box::new(move |synced| drop(tell.send(synced))));
            let _ = told.recv_timeout(SYNC_WAIT_MAX);
        }
        let Some(largest) = largest else { return Ok(None) };
        let first_at_or_after = |timestamp| self.first_at_or_after(timestamp, isolation);
        if self.offsets().log_start_offset == 0 {
            return first_at_or_after(largest);
        }
        newest_up_to(largest, first_at_or_after)
    }

    pub(super) fn readable(&self) -> Result<parking_lot::MutexGuard<'_, State>, LogError> {
        let state = self.state.lock();
        match &state.unreadable {
            Some(unreadable) => Err(LogError::Offline(unreadable.reason.clone())),
            None if matches!(state.closed, Some(AppendError::Deleted)) => Err(LogError::Deleted),
            // A truncation changes the files and indexes that a reader would hold.
            None if state.is_follower() => Err(LogError::Offline(AppendError::NotLeader.to_string())),
            None => Ok(state),
        }
    }
}

/// The first record with the largest timestamp, which is at most `bound`.
///
/// Batches and segments keep the largest timestamp that they ever had, so `bound` may belong to a record before the log's
/// start. A binary search then finds the largest remaining one.
pub(super) fn newest_up_to(
    bound: i64,
    first_at_or_after: impl Fn(i64) -> Result<Option<TimestampedOffset>, LogError>,
) -> Result<Option<TimestampedOffset>, LogError> {
    if let Some(found) = first_at_or_after(bound)? {
        return Ok(Some(found));
    }
    let (mut candidates, mut newest) = (0..bound, None);
    while !candidates.is_empty() {
        let middle = candidates.start.midpoint(candidates.end - 1);
        match first_at_or_after(middle)? {
            Some(found) => {
                candidates.start = found.timestamp.max(middle).saturating_add(1);
                newest = Some(found);
            }
            None => candidates.end = middle,
        }
    }
    Ok(newest)
}

impl State {
    /// The last stable offset, where it bounds what a reader of this isolation sees.
    fn unstable_from(&self, isolation: Isolation) -> Option<i64> {
        let last_stable_offset = self.last_stable_offset();
        (isolation == Isolation::ReadCommitted && last_stable_offset < self.high_watermark.offset)
            .then_some(last_stable_offset)
    }
}
