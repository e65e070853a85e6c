//! The changes that PostgreSQL has and the connector has not received, and how long they have waited.
//!
//! A blocked stream looks like an idle one, so the server's position is sampled on another connection.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use pillion_trace_context::clock::now_ms;

use super::Status;
use crate::postgres::Lsn;

const SAMPLES_MAX: usize = 256;
/// The server flushes the WAL of open transactions in whole pages, so such a position may be inside a record.
const WAL_PAGE_BYTES: u64 = 8192;
/// A busy stream is always slightly behind the latest sample.
const LAG_MIN_MS: i64 = 4000;

/// The facts that show whether a connector's events move.
#[derive(Debug, Clone, Default)]
pub struct Flow {
    /// Whether rows were received that the broker has not committed.
    pub has_unpublished: bool,
    /// Whether the server has WAL that was not received, or a poll is unfinished.
    pub has_unreceived: bool,
    /// A number that changes whenever the stream advances or a poll ends.
    pub received: u64,
    /// Whether the walsender is working, as it does for a large transaction that it has not sent yet.
    pub is_decoding: bool,
    /// The reason why the source waits, if it is known.
    pub obstacle: Option<Obstacle>,
    /// A description of the client that consumes the slot without publishing for this connector.
    pub other_consumer: Option<String>,
    /// A description of the server, if it is a primary that accepts no writes.
    pub read_only: Option<String>,
}

/// A reason why PostgreSQL delivers nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// These slots of `synchronized_standby_slots` have not confirmed the WAL.
    Standbys(String),
    /// A decoded commit has not reached the synchronous standbys.
    SynchronousStandby,
    /// The walsender waits for a lock.
    Lock,
    /// Polling waits for this transaction to end.
    OpenTransaction(u64),
}

impl Status {
    /// The connector's current flow.
    pub fn flow(&self) -> Flow {
        let source = self.source();
        let has_unreceived = source.oldest_unreceived_ms().is_some();
        let waits = source.waits.lock();
        Flow {
            has_unpublished: self.shared.pending_commit_time_ms.load(Ordering::Relaxed) != 0,
            has_unreceived,
            received: source.received.load(Ordering::Relaxed),
            // An idle walsender is occasionally caught running too.
            is_decoding: (waits.busy_checks & 0b1111).count_ones() >= 2,
            obstacle: waits.obstacle.clone(),
            other_consumer: waits.other_consumer.clone(),
            read_only: waits.read_only.clone(),
        }
    }
}

/// The position of a connector's source. It outlives a session, so that reconnecting does not hide a stall.
#[derive(Debug, Default)]
pub(crate) struct SourcePosition {
    /// The highest position received; when polling, the number of finished polls.
    received: AtomicU64,
    waits: Mutex<Waits>,
}

#[derive(Debug, Default)]
struct Waits {
    /// In ascending order.
    samples: VecDeque<Sample>,
    /// One bit for each recent check, set if the walsender was working.
    busy_checks: u8,
    obstacle: Option<Obstacle>,
    other_consumer: Option<String>,
    read_only: Option<String>,
}

#[derive(Debug)]
struct Sample {
    position: u64,
    time_ms: i64,
}

impl SourcePosition {
    /// Starts a session. Positions after `server` are of another history.
    pub(crate) fn open(&self, confirmed: Lsn, server: Lsn) {
        if self.received.load(Ordering::Relaxed) > server.as_u64() {
            self.received.store(0, Ordering::Relaxed);
        }
        self.receive(confirmed);
        self.waits.lock().samples.retain(|sample| sample.position <= server.as_u64());
    }

    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub(crate) fn receive(&self, position: Lsn) {
        self.received.fetch_max(position.as_u64(), Ordering::Relaxed);
    }

    /// Records the server's current position.
    pub(crate) fn sample(&self, server: Lsn) {
        if !server.as_u64().is_multiple_of(WAL_PAGE_BYTES) {
            self.expect(server.as_u64(), now_ms());
        }
    }

    pub(crate) fn begin_poll(&self) {
        self.expect(self.received.load(Ordering::Relaxed) + 1, now_ms());
    }

    /// Ends a poll that has read every new row.
    pub(crate) fn end_poll(&self) {
        self.received.fetch_add(1, Ordering::Relaxed);
        self.explain(false, None);
    }

    /// Records what the source was found doing.
    pub(crate) fn explain(&self, is_busy: bool, obstacle: Option<Obstacle>) {
        let mut waits = self.waits.lock();
        waits.busy_checks = waits.busy_checks << 1 | u8::from(is_busy);
        waits.obstacle = obstacle;
    }

    pub(crate) fn set_other_consumer(&self, description: Option<String>) {
        self.waits.lock().other_consumer = description;
    }

    pub(crate) fn set_read_only(&self, description: Option<String>) {
        self.waits.lock().read_only = description;
    }

    pub(crate) fn clear(&self) {
        *self.waits.lock() = Waits::default();
    }

    /// The time since which changes have waited to be received, unless that is only a moment.
    pub(crate) fn lagging_since_ms(&self) -> Option<i64> {
        self.oldest_unreceived_ms().filter(|time_ms| now_ms() - time_ms >= LAG_MIN_MS)
    }

    fn oldest_unreceived_ms(&self) -> Option<i64> {
        let received = self.received.load(Ordering::Relaxed);
        self.waits.lock().samples.iter().find(|sample| sample.position > received).map(|sample| sample.time_ms)
    }

    fn expect(&self, position: u64, time_ms: i64) {
        let received = self.received.load(Ordering::Relaxed);
        let samples = &mut self.waits.lock().samples;
        samples.retain(|sample| sample.position > received);
        if samples.len() == SAMPLES_MAX {
            *samples = samples.drain(..).step_by(2).collect();
        }
        if samples.back().is_none_or(|last| last.position < position) {
            samples.push_back(Sample { position, time_ms });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_oldest_position_not_received() {
        let status = Status::default();
        let source = status.source();
        (1..=10_000).for_each(|step| source.expect(step * 10, step as i64));
        assert!(source.waits.lock().samples.len() <= SAMPLES_MAX);
        source.open(Lsn::new(5), Lsn::new(100_000));
        assert_eq!(status.snapshot().lag_ms(20_001), Some(20_000), "a new session does not reset it");
        source.receive(Lsn::new(99_990));
        assert_eq!(status.snapshot().lag_ms(20_001), Some(10_001));
        source.receive(Lsn::new(100_000));
        assert_eq!(status.snapshot().pending_commit_time_ms, 0);
    }

    #[test]
    fn a_partly_flushed_record_is_not_awaited() {
        let source = SourcePosition::default();
        source.sample(Lsn::new(3 * WAL_PAGE_BYTES));
        assert_eq!(source.oldest_unreceived_ms(), None);
    }

    #[test]
    fn positions_of_a_replaced_server_are_forgotten() {
        let source = SourcePosition::default();
        source.receive(Lsn::new(900));
        source.expect(1000, 1);
        source.open(Lsn::new(10), Lsn::new(20));
        source.expect(20, 2);
        assert_eq!(source.oldest_unreceived_ms(), Some(2));
    }

    #[test]
    fn a_poll_waits_until_one_has_read_everything() {
        let status = Status::default();
        status.source().begin_poll();
        status.source().explain(false, Some(Obstacle::OpenTransaction(7)));
        status.source().begin_poll();
        assert!(status.flow().has_unreceived);
        status.source().end_poll();
        assert!(!status.flow().has_unreceived && status.flow().obstacle.is_none());
    }
}
