//! One follower's fetch session: what has been sent and acknowledged in each log, and which logs to visit next.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::time::Instant;

use parking_lot::Mutex;
use pillion_wire::Records;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::batches::ReadStart;
use crate::partition::{Agreement, FetchPosition, FollowerSession, LogKey, ReplicaLog, ReplicaPositions};
use crate::replication::messages::{CATALOGUE, Report, Update, is_later};

pub(super) struct Session {
    pub(super) stop: CancellationToken,
    pub(super) began: Instant,
    changes: FollowerSession,
    /// Notified when a report needs a response.
    wake: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    logs: HashMap<LogKey, Stage>,
    /// The logs that the follower has not acknowledged to their end, including those that it has not opened.
    lagging: HashMap<LogKey, Lag>,
    /// The logs to visit, each once and in turn.
    queue: VecDeque<LogKey>,
    queued: HashSet<LogKey>,
    /// Whether the follower has acknowledged the catalogue since it opened it, which it does after applying it.
    has_applied_catalogue: bool,
    is_verified: bool,
}

/// An open log.
enum Stage {
    /// The position has not been checked, because the leader does not have the log yet or cannot read it.
    Unchecked(FetchPosition),
    /// The follower must change its log. Once it has been told, the log is closed.
    Rejected(Agreement),
    Streaming(Stream),
}

struct Stream {
    acknowledged: FetchPosition,
    /// The offset at which the follower opened the log.
    first_offset: i64,
    next_offset: i64,
    /// The last high watermark and log start that were sent, as far as the follower had synced and could adopt them.
    adopted: (i64, i64, i64),
}

/// The follower has not acknowledged `target`, which was the log's end at `since`.
struct Lag {
    target: i64,
    since: Instant,
    records: i64,
}

/// The next thing to do for a log.
pub(super) enum Step {
    Send(Update),
    Read(ReadStart),
    /// Send the high watermark and the log start, if they have moved.
    SendOffsets,
}

impl Session {
    /// `ends` are the logs' end offsets, which the follower has lacked since `since`.
    pub(super) fn new(
        changes: FollowerSession,
        stop: CancellationToken,
        ends: impl Iterator<Item = (LogKey, i64)>,
        since: Instant,
    ) -> Self {
        let lagging =
            ends.filter(|(_, end)| *end > 0).map(|(key, end)| (key, Lag { target: end, since, records: end }));
        let state = Mutex::new(State { lagging: lagging.collect(), ..State::default() });
        Self { stop, began: Instant::now(), changes, wake: Notify::new(), state }
    }

    pub(super) fn node_id(&self) -> i32 {
        self.changes.node()
    }

    /// Since when the follower has lacked records that the leader had then, in any log.
    pub(super) fn lagging_since(&self) -> Option<Instant> {
        self.state.lock().lagging.values().map(|lag| lag.since).min()
    }

    pub(super) fn lag_records(&self) -> i64 {
        self.state.lock().lagging.values().map(|lag| lag.records).sum()
    }

    pub(super) fn is_lagging(&self) -> bool {
        !self.state.lock().lagging.is_empty()
    }

    pub(super) fn has_applied_catalogue(&self) -> bool {
        self.state.lock().has_applied_catalogue
    }

    /// The offset below which the follower is known to have the log.
    pub(super) fn acknowledged(&self, key: LogKey) -> i64 {
        self.state.lock().acknowledged(key)
    }

    /// The log start that the follower is known to have stored.
    pub(super) fn acknowledged_start(&self, key: LogKey) -> i64 {
        match self.state.lock().logs.get(&key) {
            Some(Stage::Streaming(stream)) => stream.acknowledged.log_start_offset,
            _ => 0,
        }
    }

    pub(super) fn is_verified(&self) -> bool {
        self.state.lock().is_verified
    }

    pub(super) fn set_verified(&self) {
        self.state.lock().is_verified = true;
        self.wake.notify_one();
    }

    /// Applies a follower's report. `log` is `None` if the leader does not have it.
    pub(super) fn report(&self, key: LogKey, log: Option<&dyn ReplicaLog>, report: Report) {
        let mut state = self.state.lock();
        if key == CATALOGUE {
            state.has_applied_catalogue = matches!(report, Report::Synced(_));
        }
        let needs_response = match (report, state.logs.get(&key)) {
            (Report::Close, _) => state.logs.remove(&key).is_some(),
            (Report::Open(position), _) => {
                state.logs.insert(key, Stage::Unchecked(position));
                state.check(key, log, &self.changes, position);
                true
            }
            (Report::Synced(position), Some(Stage::Streaming(stream))) => {
                if !is_later(position, stream.acknowledged) || position.offset > stream.next_offset {
                    return;
                }
                // The high watermark of a partition travels with its next batches, or with a heartbeat.
                !state.check(key, log, &self.changes, position) || key == CATALOGUE
            }
            (Report::Synced(_), _) => return,
        };
        state.observe(key, log.and_then(|log| log.positions().ok()));
        state.enqueue(key);
        if needs_response {
            self.wake.notify_one();
        }
    }

    /// Completes when there may be something to send. It is cancel safe.
    pub(super) async fn has_work(&self) {
        if self.state.lock().queue.is_empty() {
            tokio::select! {
                () = self.changes.changed() => {}
                () = self.wake.notified() => {}
            }
        }
    }

    pub(super) fn queue_changed(&self) {
        let (changed, mut state) = (self.changes.take_changed(), self.state.lock());
        changed.into_iter().for_each(|key| state.enqueue(key));
    }

    /// Visits the lagging logs again, which retries failed reads and drops deleted topics. It also frees unused memory.
    pub(super) fn retry_lagging_logs(&self) {
        let mut state = self.state.lock();
        state.lagging.keys().copied().collect::<Vec<_>>().into_iter().for_each(|key| state.enqueue(key));
        state.lagging.shrink_to_fit();
        state.queue.shrink_to_fit();
        state.queued.shrink_to_fit();
    }

    pub(super) fn next_log(&self) -> Option<LogKey> {
        let mut state = self.state.lock();
        let key = state.queue.pop_front()?;
        state.queued.remove(&key);
        Some(key)
    }

    pub(super) fn plan(&self, key: LogKey, log: Option<&dyn ReplicaLog>) -> Option<Step> {
        let positions = log.and_then(|log| log.positions().ok());
        let mut state = self.state.lock();
        let to_check = match (state.logs.get(&key), positions) {
            (Some(Stage::Unchecked(position)), _) => Some(*position),
            // Retention has deleted the next batches.
            (Some(Stage::Streaming(stream)), Some(log)) if stream.next_offset < log.log_start_offset => {
                Some(stream.acknowledged)
            }
            _ => None,
        };
        if let Some(position) = to_check {
            state.check(key, log, &self.changes, position);
        }
        state.observe(key, positions);
        let update = match state.logs.get(&key)? {
            // A follower syncs each of the catalogue's batches by itself, so a long stream would stall its connection.
            Stage::Streaming(stream) if key == CATALOGUE && stream.acknowledged.offset < stream.next_offset => {
                return Some(Step::SendOffsets);
            }
            Stage::Streaming(stream) if stream.next_offset < positions?.log_end_offset => {
                let offset = stream.next_offset;
                return Some(Step::Read(ReadStart { offset, is_first: offset == stream.first_offset }));
            }
            Stage::Streaming(_) => return Some(Step::SendOffsets),
            Stage::Unchecked(_) | Stage::Rejected(Agreement::Matches) => return None,
            &Stage::Rejected(Agreement::Diverges { epoch, end_offset }) => Update::Truncate { epoch, end_offset },
            &Stage::Rejected(Agreement::Restart { log_start_offset }) => Update::Restart { log_start_offset },
        };
        state.logs.remove(&key);
        Some(Step::Send(update))
    }

    /// Records that the batches with `offsets` are about to be sent, and returns the update if it has any news.
    pub(super) fn sending(
        &self,
        key: LogKey,
        offsets: Option<Range<i64>>,
        records: Records,
        log: ReplicaPositions,
    ) -> Option<Update> {
        let mut state = self.state.lock();
        // A report may have arrived during a read from the disk.
        let Stage::Streaming(stream) = state.logs.get_mut(&key)? else { return None };
        let (offset, synced) = (stream.next_offset, stream.acknowledged.offset);
        let ReplicaPositions { high_watermark, log_start_offset, cleaned_offset, .. } = log;
        let adoptable = (high_watermark.min(synced), log_start_offset.min(synced), cleaned_offset);
        match &offsets {
            Some(offsets) if offsets.start == offset => stream.next_offset = offsets.end,
            None if stream.adopted != adoptable => {}
            _ => return None,
        }
        stream.adopted = adoptable;
        if offsets.is_some_and(|offsets| offsets.end < log.log_end_offset) {
            state.enqueue(key);
        }
        Some(Update::Batches { offset, records, high_watermark, log_start_offset, cleaned_offset })
    }
}

impl State {
    fn acknowledged(&self, key: LogKey) -> i64 {
        match self.logs.get(&key) {
            Some(Stage::Streaming(stream)) => stream.acknowledged.offset,
            _ => 0,
        }
    }

    /// Passes a position to the log, which counts it as an acknowledgement if it matches. Returns whether it does.
    fn check(
        &mut self,
        key: LogKey,
        log: Option<&dyn ReplicaLog>,
        session: &FollowerSession,
        position: FetchPosition,
    ) -> bool {
        let (Some(stage), Some(log)) = (self.logs.get_mut(&key), log) else { return false };
        let Ok(agreement) = log.follower_reached(session, position) else { return false };
        match (agreement, stage) {
            (Agreement::Matches, Stage::Streaming(stream)) => stream.acknowledged = position,
            (Agreement::Matches, stage) => {
                let (first_offset, next_offset) = (position.offset, position.offset);
                let stream = Stream { acknowledged: position, first_offset, next_offset, adopted: (-1, -1, -1) };
                *stage = Stage::Streaming(stream);
            }
            (_, stage) => *stage = Stage::Rejected(agreement),
        }
        agreement == Agreement::Matches
    }

    /// Updates a log's lag. A follower that keeps reaching earlier ends is not lagging for long, as in Kafka.
    fn observe(&mut self, key: LogKey, log: Option<ReplicaPositions>) {
        let (end, acknowledged) = (log.map_or(0, |log| log.log_end_offset), self.acknowledged(key));
        if acknowledged >= end {
            self.lagging.remove(&key);
            return;
        }
        let records = end - acknowledged.max(log.map_or(0, |log| log.log_start_offset));
        match self.lagging.get_mut(&key) {
            Some(lag) if acknowledged < lag.target => lag.records = records,
            _ => drop(self.lagging.insert(key, Lag { target: end, since: Instant::now(), records })),
        }
    }

    fn enqueue(&mut self, key: LogKey) {
        match self.queued.insert(key) {
            true if key == CATALOGUE => self.queue.push_front(key),
            true => self.queue.push_back(key),
            false => {}
        }
    }
}
