//! The state machine of one share partition: acquiring, acknowledging and releasing records.

use std::ops::Range;
use std::time::Duration;

use pillion_wire::ErrorCode;
use pillion_wire::messages::share_fetch::AcquiredRecords;

use super::Refusal;
use super::acknowledgement::{Acknowledgement, Outcome};
use super::record::{Snapshot, StateBatch, Update, Value};
use super::window::{Owner, Run, State, Window};
use crate::config::group::ShareConfig;
use crate::coordinator::runtime::moment::MonotonicMs;
pub(crate) use crate::partition::scan::Batch;

/// The start offset of a share partition that has not been fetched yet.
pub(crate) const NO_OFFSET: i64 = -1;

/// What a fetch still wants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) owner: Owner,
    pub(crate) records: i64,
    /// The size from which a range of acquired records ends with its batch.
    pub(crate) batch_size: i64,
    /// Whether `records` is a hard limit (KIP-1206). Otherwise the last batch is acquired whole.
    pub(crate) is_strict: bool,
    /// Whether the response has no records yet.
    pub(crate) is_first: bool,
}

/// How far from the start offset records may be acquired.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlightLimit {
    pub(super) offsets: i64,
    /// The offsets beyond the limit that may be acquired to complete a batch.
    pub(super) overshoot: i64,
    /// Whether it also applies to records that were delivered before, whose locks can split runs too.
    pub(super) covers_retries: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Acquired {
    pub(crate) ranges: Vec<AcquiredRecords>,
    pub(crate) records: i64,
    /// They have failed repeatedly, so the response should carry no other records.
    pub(crate) is_isolated: bool,
}

#[derive(Debug)]
pub(super) struct SharePartition {
    window: Window,
    /// The last snapshot without its batches.
    header: Snapshot,
    updates_since_snapshot: u32,
    /// What has changed since the last record.
    changes: Vec<StateBatch>,
    stored_start: i64,
    needs_snapshot: bool,
    /// A fetch found the in-flight limit reached at this start offset.
    blocked_at: Option<i64>,
    has_released: bool,
}

impl SharePartition {
    pub(super) fn new(wall_ms: i64) -> Self {
        Self::from_snapshot(Snapshot { start_offset: NO_OFFSET, create_timestamp: wall_ms, ..Snapshot::default() }, 0)
    }

    pub(super) fn from_snapshot(mut snapshot: Snapshot, delivery_limit: i16) -> Self {
        let (batches, start) = (std::mem::take(&mut snapshot.state_batches), snapshot.start_offset.max(NO_OFFSET));
        let mut partition = Self {
            window: Window::new(start),
            header: snapshot,
            updates_since_snapshot: 0,
            changes: Vec::new(),
            stored_start: start,
            needs_snapshot: false,
            blocked_at: None,
            has_released: false,
        };
        partition.merge(&batches, delivery_limit);
        partition
    }

    pub(super) fn replay(&mut self, update: &Update, delivery_limit: i16) {
        self.window.update(NO_OFFSET, update.start_offset.saturating_sub(1), |run| run.state = State::Archived);
        self.header.leader_epoch = self.header.leader_epoch.max(update.leader_epoch);
        self.updates_since_snapshot = self.updates_since_snapshot.saturating_add(1);
        self.merge(&update.state_batches, delivery_limit);
    }

    fn merge(&mut self, batches: &[StateBatch], delivery_limit: i16) {
        for batch in batches {
            self.window.update(batch.first_offset, batch.last_offset, |run| {
                if batch.precedence() > StateBatch::of(run).precedence() {
                    (run.state, run.count) = batch.delivery(delivery_limit);
                }
            });
        }
        self.stored_start = self.window.start();
    }

    pub(super) fn window(&self) -> &Window {
        &self.window
    }

    /// Forgets everything in flight and starts at `offset` of the log as it is in `log_epoch`.
    pub(super) fn reset(&mut self, offset: i64, log_epoch: i32) {
        self.window = Window::new(offset);
        self.header.log_epoch = log_epoch;
        (self.needs_snapshot, self.has_released) = (true, true);
    }

    /// Forgets offsets that an unclean start removed from the log, because new records reuse them. `end_of` returns
    /// the offset after the last record of a leader epoch, or of the log for -1.
    pub(super) fn match_log(&mut self, log_epoch: i32, end_of: impl FnOnce(i32) -> i64) {
        if self.header.log_epoch != log_epoch {
            self.window.truncate(end_of(self.header.log_epoch));
            self.header.log_epoch = log_epoch;
            self.needs_snapshot = true;
        }
    }

    /// The offsets to read in order to find `records` available ones; `None` at the in-flight limit.
    pub(super) fn next_offsets(&mut self, log_start: i64, records: i64, limit: InFlightLimit) -> Option<Range<i64>> {
        self.skip(self.window.start(), log_start - 1);
        let (start, end) = (self.window.start(), self.window.end());
        let mut available = self.window.runs().filter(|run| run.state == State::Available).peekable();
        let (from, count) = available.peek().map_or((end, 0), |run| (run.first, run.count));
        if (count == 0 || limit.covers_retries) && from - start >= limit.offsets {
            self.blocked_at = Some(start);
            return None;
        }
        let mut missing = records;
        for run in available {
            if run.offsets() >= missing {
                return Some(from..run.first + missing);
            }
            missing -= run.offsets();
        }
        Some(from..end.saturating_add(missing))
    }

    /// Locks available records until `until`. `batches` are the log's consecutive batches from offset `from` on.
    pub(super) fn acquire(
        &mut self,
        (from, batches): (i64, &[Batch]),
        demand: Demand,
        (limit, delivery_limit): (InFlightLimit, i16),
        until: MonotonicMs,
    ) -> Acquired {
        let (mut acquired, mut next) = (Acquired::default(), from);
        for batch in batches {
            self.skip(next, if batch.is_deliverable { batch.first - 1 } else { batch.last });
            next = batch.last + 1;
            if !batch.is_deliverable {
                continue;
            }
            if acquired.records >= demand.records {
                break;
            }
            let within = self.window.within(batch.first.max(from), batch.last);
            for mut run in within.filter(|run| run.state == State::Available).collect::<Vec<_>>() {
                let mut size = if demand.is_strict { demand.records - acquired.records } else { i64::MAX };
                if run.count == 0 || limit.covers_retries {
                    let room = limit.offsets - (run.first - self.window.start());
                    size = size.min(if room <= 0 || demand.is_strict { room } else { room + limit.overshoot });
                }
                let retry_size = retry_size(&run, delivery_limit);
                let is_last_attempt = retry_size.is_some() && run.count >= delivery_limit - 1;
                if size <= 0 || (is_last_attempt && (acquired.records > 0 || !demand.is_first)) {
                    return acquired;
                }
                run.last = run.first + run.offsets().min(size).min(retry_size.unwrap_or(size)) - 1;
                run.count = run.count.saturating_add(1);
                let locked = (State::Acquired { owner: demand.owner, until }, run.count);
                self.window.update(run.first, run.last, |held| (held.state, held.count) = locked);
                acquired.add(&run, demand.batch_size);
                if retry_size.is_some() {
                    acquired.is_isolated = true;
                    return acquired;
                }
            }
        }
        acquired
    }

    /// Applies all of the acknowledgements or none. Offsets below the start offset are ignored, as in Kafka.
    ///
    /// # Errors
    /// INVALID_REQUEST beyond the offsets in flight, INVALID_RECORD_STATE for an offset that `owner` does not hold.
    pub(super) fn acknowledge(
        &mut self,
        owner: Owner,
        acknowledgements: &[Acknowledgement],
        config: &ShareConfig,
        now: MonotonicMs,
    ) -> Result<(), Refusal> {
        for acknowledgement in acknowledgements {
            self.check(owner, acknowledgement, config)?;
        }
        for &Acknowledgement { first, last, outcome } in acknowledgements {
            self.transition(first, last, |run| match (run.state, outcome) {
                (State::Archived, _) | (_, Outcome::Gap) => State::Archived,
                (_, Outcome::Accept) => State::Accepted,
                (_, Outcome::Release) => after_failure(run, config, now),
                (_, Outcome::Reject) => discarded(true, config),
                (_, Outcome::Renew) => State::Acquired { owner, until: now.after(config.lock_duration) },
            });
        }
        Ok(())
    }

    /// Rejects a record that has been delivered and is not finished, whoever holds its lock.
    ///
    /// # Errors
    /// INVALID_RECORD_STATE for any other record.
    pub(super) fn reject(&mut self, offset: i64, config: &ShareConfig) -> Result<(), Refusal> {
        let is_open = |run: Run| run.count > 0 && !run.is_finished() && !matches!(run.state, State::Archiving { .. });
        if offset < self.window.start() || !self.window.within(offset, offset).all(is_open) {
            return Err((
                ErrorCode::InvalidRecordState,
                "the group has finished this record, or has not received it yet",
            ));
        }
        self.transition(offset, offset, |_| discarded(true, config));
        Ok(())
    }

    fn check(&self, owner: Owner, acknowledgement: &Acknowledgement, config: &ShareConfig) -> Result<(), Refusal> {
        let Acknowledgement { first, last, outcome } = *acknowledgement;
        if last >= self.window.end() && self.window.end() > self.window.start() {
            return Err((ErrorCode::InvalidRequest, "the acknowledged offsets are beyond the acquired records"));
        }
        if outcome == Outcome::Renew && !config.allows_renewal {
            return Err((ErrorCode::InvalidRecordState, "the group has share.renew.acknowledge.enable=false"));
        }
        let is_held = |run: Run| match run.state {
            State::Acquired { owner: holder, .. } => holder == owner,
            state => state == State::Archived && outcome == Outcome::Gap,
        };
        if self.window.within(first, last).all(is_held) {
            return Ok(());
        }
        Err((ErrorCode::InvalidRecordState, "the member does not hold the record's lock, which may have timed out"))
    }

    /// Ends the locks that `has_ended` selects as failed attempts, and returns how many there were.
    pub(super) fn release(
        &mut self,
        config: &ShareConfig,
        now: MonotonicMs,
        has_ended: impl Fn(Owner, MonotonicMs) -> bool,
    ) -> i64 {
        let is_ended = |run: &Run| matches!(run.state, State::Acquired { owner, until } if has_ended(owner, until));
        let ended: Vec<Run> = self.window.runs().filter(is_ended).collect();
        for run in &ended {
            self.transition(run.first, run.last, |run| after_failure(run, config, now));
        }
        ended.iter().map(Run::offsets).sum()
    }

    /// Makes the records available whose backoff has ended.
    pub(super) fn end_delays(&mut self, now: MonotonicMs) {
        let ended = self.window.runs().filter(|run| matches!(run.state, State::Delayed { until } if until <= now));
        for run in ended.collect::<Vec<_>>() {
            self.transition(run.first, run.last, |_| State::Available);
        }
    }

    /// Limits the remaining delays to the group's current backoff, which may have been lowered.
    pub(super) fn shorten_delays(&mut self, config: &ShareConfig, now: MonotonicMs) {
        let is_too_long = |run: &Run| matches!(run.state, State::Delayed { until } if until > now.after(config.backoff_after(run.count)));
        for run in self.window.runs().filter(is_too_long).collect::<Vec<_>>() {
            self.transition(run.first, run.last, |run| delayed(run, config, now));
        }
    }

    /// Starts the backoff of records that failed before the partition was loaded, because delays are not stored.
    pub(super) fn restart_delays(&mut self, config: &ShareConfig, now: MonotonicMs) {
        let failed = self.window.runs().filter(|run| run.state == State::Available && run.count > 0);
        for run in failed.collect::<Vec<_>>() {
            self.transition(run.first, run.last, |run| delayed(run, config, now));
        }
    }

    /// Archives offsets whose dead letters are durable.
    pub(super) fn archive(&mut self, first: i64, last: i64) {
        self.transition(first, last.min(self.window.end() - 1), |run| match run.state {
            State::Archiving { .. } => State::Archived,
            state => state,
        });
    }

    /// Archives available offsets that have nothing to deliver.
    fn skip(&mut self, first: i64, last: i64) {
        self.transition(first, last, |run| if run.state == State::Available { State::Archived } else { run.state });
    }

    fn transition(&mut self, first: i64, last: i64, next: impl Fn(&Run) -> State) {
        self.window.update(first, last, |run| {
            let before = StateBatch::of(run);
            let state = next(run);
            self.has_released |= state == State::Available && run.state != state;
            run.state = state;
            self.changes.extend(Some(StateBatch::of(run)).filter(|after| *after != before));
        });
    }

    /// Whether waiting fetches may find records because of the changes since the last call.
    pub(super) fn take_wakeup(&mut self) -> bool {
        let is_unblocked = self.blocked_at.take_if(|start| *start != self.window.start()).is_some();
        std::mem::take(&mut self.has_released) || is_unblocked
    }

    /// The record that stores the changes since the last one; `None` if there are none, unless `is_forced`.
    pub(super) fn take_record(&mut self, is_forced: bool, updates_per_snapshot: u32, wall_ms: i64) -> Option<Value> {
        let start_offset = self.window.start();
        if !is_forced && !self.needs_snapshot && self.changes.is_empty() && start_offset == self.stored_start {
            return None;
        }
        if self.needs_snapshot || self.updates_since_snapshot >= updates_per_snapshot {
            return Some(self.take_snapshot(wall_ms));
        }
        let mut state_batches = std::mem::take(&mut self.changes);
        state_batches.retain(|batch| batch.last_offset >= start_offset);
        self.stored_start = start_offset;
        self.updates_since_snapshot += 1;
        let Snapshot { snapshot_epoch, leader_epoch, .. } = self.header;
        let delivery_complete_count = self.stored_finished();
        Some(Value::Update(Update {
            snapshot_epoch,
            leader_epoch,
            start_offset,
            delivery_complete_count,
            state_batches,
        }))
    }

    pub(super) fn take_snapshot(&mut self, wall_ms: i64) -> Value {
        (self.changes, self.needs_snapshot, self.updates_since_snapshot) = (Vec::new(), false, 0);
        self.stored_start = self.window.start();
        self.header.snapshot_epoch = self.header.snapshot_epoch.saturating_add(1);
        let batches = self.window.runs().map(|run| StateBatch::of(&run));
        Value::Snapshot(Snapshot {
            start_offset: self.stored_start,
            delivery_complete_count: self.stored_finished(),
            write_timestamp: wall_ms,
            state_batches: batches.filter(|batch| batch.precedence() > (0, 0)).collect(),
            ..self.header.clone()
        })
    }

    /// The number of finished offsets in flight from `offset` on (KIP-1226).
    pub(super) fn finished_from(&self, offset: i64) -> i64 {
        self.window.within(offset, self.window.end() - 1).filter(Run::is_finished).map(|run| run.offsets()).sum()
    }

    fn stored_finished(&self) -> i32 {
        i32::try_from(self.finished_from(self.window.start())).unwrap_or(i32::MAX)
    }
}

impl Acquired {
    fn add(&mut self, run: &Run, batch_size: i64) {
        self.records += run.offsets();
        match self.ranges.last_mut() {
            Some(range)
                if (range.last_offset + 1, range.delivery_count) == (run.first, run.count)
                    && run.first - range.first_offset < batch_size =>
            {
                range.last_offset = run.last;
            }
            _ => self.ranges.push(AcquiredRecords {
                first_offset: run.first,
                last_offset: run.last,
                delivery_count: run.count,
            }),
        }
    }
}

/// The most records to deliver of a run that has used half of its attempts. The size halves with each attempt, and
/// the last is made alone, so that a record that crashes its consumer does not take its neighbours with it.
fn retry_size(run: &Run, delivery_limit: i16) -> Option<i64> {
    let halvings = run.count - ((delivery_limit + 1) / 2).max(2) + 1;
    let size = || if run.count >= delivery_limit - 1 { 1 } else { (run.offsets() >> halvings).max(1) };
    (halvings > 0).then(size)
}

fn after_failure(run: &Run, config: &ShareConfig, now: MonotonicMs) -> State {
    if run.count < config.delivery_limit || !config.gives_up {
        delayed(run, config, now)
    } else {
        discarded(false, config)
    }
}

fn delayed(run: &Run, config: &ShareConfig, now: MonotonicMs) -> State {
    match config.backoff_after(run.count) {
        Duration::ZERO => State::Available,
        backoff => State::Delayed { until: now.after(backoff) },
    }
}

fn discarded(is_rejected: bool, config: &ShareConfig) -> State {
    if config.dead_letter_topic.is_some() { State::Archiving { is_rejected } } else { State::Archived }
}
