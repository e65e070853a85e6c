//! The task of a connection: reads answers and completes the requests they belong to, writes what did not fit at
//! once, gives up on a broker that does not answer.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pillion_wire::messages::FetchRequest;
use pillion_wire::{ApiMessage as _, DecodeError};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::frames::Frames;
use super::{Connection, ConnectionError};
use crate::client::ClientConfig;

/// Deadlines are looked at this many times a request timeout, rather than with a timer a request.
const TICKS_A_TIMEOUT: u32 = 6;
/// Reads in a row before other tasks of the worker get their turn.
const READS_MAX: usize = 32;

/// Serves `connection` until it ends.
pub(super) async fn run(connection: Arc<Connection>, config: Arc<ClientConfig>, cancelled: CancellationToken) {
    let (mut frames, max_idle) = (Frames::truncating(config.max_response_size), config.connections_max_idle);
    let shortest_timeout = connection.request_timeout.min(max_idle.unwrap_or(Duration::MAX));
    let tick = (shortest_timeout / TICKS_A_TIMEOUT).max(Duration::from_millis(10));
    let mut ticks = interval(tick);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut idle = max_idle.map(|max_idle| IdleTimer::new(max_idle.saturating_sub(tick)));
    while connection.is_open() {
        let (has_output, paused_until) = {
            let state = connection.lock();
            (!state.outgoing.is_empty(), state.paused_until)
        };
        let writing = paused_until.is_none() && (has_output || connection.transport.wants_flush());
        tokio::select! {
            () = cancelled.cancelled() => connection.close(),
            ready = connection.transport.ready(writing) => {
                if let Err(source) = ready {
                    connection.end(ConnectionError::of_socket(&connection.address, source));
                    break;
                }
                if writing {
                    connection.flush(connection.lock());
                }
                if let Err(error) = read(&connection, &mut frames) {
                    connection.end(error);
                }
            }
            () = connection.wake.notified() => {}
            () = resume_at(&connection, paused_until) => {}
            _ = ticks.tick() => {
                check_deadlines(&connection);
                if let Some(idle) = &mut idle {
                    idle.check(&connection);
                }
            }
        }
    }
    connection.transport.shut_down();
}

/// Ends a pause in writing when it is over; never returns if there is none.
async fn resume_at(connection: &Connection, paused_until: Option<Instant>) {
    let Some(until) = paused_until else { return std::future::pending().await };
    tokio::time::sleep_until(until.into()).await;
    let mut state = connection.lock();
    state.paused_until.take_if(|latest| *latest <= until);
    connection.flush(state);
}

/// Closes an unused connection before a load balancer drops it silently. It compares counters at each tick, so that a
/// request does not have to read the clock.
struct IdleTimer {
    limit: Duration,
    /// The numbers of requests and of responses, unchanged since `since`.
    activity: (i32, u64),
    since: Instant,
}

impl IdleTimer {
    fn new(limit: Duration) -> Self {
        Self { limit, activity: (0, 0), since: Instant::now() }
    }

    fn check(&mut self, connection: &Connection) {
        let state = connection.lock();
        let activity = (connection.next_correlation_id.load(Ordering::Relaxed), state.answered);
        let is_busy = !state.waiting.is_empty() || !state.outgoing.is_empty();
        drop(state);
        if is_busy || activity != self.activity {
            (self.activity, self.since) = (activity, Instant::now());
        } else if self.since.elapsed() >= self.limit {
            // A retriable error: a caller may have taken the connection from its pool a moment ago.
            let source = std::io::Error::other("it was idle for connections.max.idle.ms");
            connection.end(ConnectionError::of_socket(&connection.address, source));
        }
    }
}

/// Reads what is there and completes what is answered.
fn read(connection: &Connection, frames: &mut Frames) -> Result<(), ConnectionError> {
    let address = || connection.address.to_string();
    if let bytes @ 1.. = connection.response_bytes_max.load(Ordering::Relaxed) {
        frames.limit_next(bytes);
    }
    for _ in 0..READS_MAX {
        match connection.transport.try_read(frames.room()) {
            Ok(0) => return Err(closed_by_broker(connection)),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(source) => return Err(ConnectionError::of_socket(&connection.address, source)),
        }
        loop {
            match frames.next() {
                Ok(Some(frame)) => complete(connection, frame, frames.was_truncated())?,
                Ok(None) => break,
                Err(length) if is_tls_alert(length) => return Err(ConnectionError::TlsWanted { address: address() }),
                Err(length) => return Err(ConnectionError::FrameLength { address: address(), length }),
            }
        }
    }
    Ok(())
}

/// A broker that closes before it has served anything is most often one that expects another protocol.
fn closed_by_broker(connection: &Connection) -> ConnectionError {
    let address = connection.address.to_string();
    if connection.lock().answered > 1 {
        return ConnectionError::ClosedByBroker { address };
    }
    ConnectionError::ClosedEarly { address, protocol: connection.protocol.name() }
}

/// Whether what was read as a length is the beginning of a TLS alert: type 21, version 3.x, two bytes.
fn is_tls_alert(length: i32) -> bool {
    matches!(length.to_be_bytes(), [0x15, 0x03, 0..=4, 0])
}

/// Completes the request that has waited longest: answers come in order.
fn complete(connection: &Connection, frame: Bytes, is_truncated: bool) -> Result<(), ConnectionError> {
    let actual = frame.first_chunk::<4>().map_or(-1, |id| i32::from_be_bytes(*id));
    let mut state = connection.lock();
    let expected = state.waiting.front().map_or(-1, |waiting| waiting.correlation_id);
    if state.waiting.is_empty() || actual != expected {
        return Err(ConnectionError::CorrelationMismatch { address: connection.address.to_string(), expected, actual });
    }
    let waiting = state.waiting.pop_front();
    state.answered = state.answered.saturating_add(1);
    drop(state);
    if let Some(waiting) = waiting {
        // The beginning of a Fetch response tells a `BatchReader` which batch is too large.
        let is_unusable = is_truncated && waiting.api != FetchRequest::API;
        let too_large = ConnectionError::Decode { what: waiting.api, source: DecodeError::TooLarge };
        (waiting.completion)(if is_unusable { Err(too_large) } else { Ok(frame) });
    }
    Ok(())
}

/// Ends the connection when an answer is overdue: the ones behind it would not come either.
fn check_deadlines(connection: &Connection) {
    let now = Instant::now();
    let overdue = {
        let state = connection.lock();
        state.waiting.iter().find(|waiting| waiting.deadline <= now).map(|waiting| (waiting.api, waiting.waited))
    };
    if let Some((what, waited)) = overdue {
        connection.end(ConnectionError::TimedOut { address: connection.address.to_string(), what, waited });
    }
}
