//! Admission control in front of the SDK's batch processors, which neither report what they drop nor limit bytes.
//!
//! Invariant: no more items are admitted than the SDK's queue holds, so every drop happens here and is counted.

use std::sync::Arc;
use std::time::{Duration, Instant};

use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::delivery::Delivery;
use super::settings::{ExportSettings, Protocol};

/// The average size allowed for a queued item, in bytes. A typical span takes a quarter of it.
const ITEM_BYTES: usize = 4 << 10;
/// The byte limit of short queues, and of the default one.
const QUEUE_BYTES_MIN: usize = 8 << 20;
/// Each exported item lets producers wait this long for room, which bounds what a collector can add to an event's cost.
/// One that takes 100,000 items per second gets all of a burst, a slower one loses some, and a failed one earns no wait.
const WAIT_PER_ITEM: Duration = Duration::from_micros(10);
/// The most waiting time that can be saved up.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// The spans or log records that wait in a batch processor.
#[derive(Debug)]
pub(super) struct Backlog {
    delivery: Arc<Delivery>,
    /// The environment variable that sets `items_max`.
    variable: &'static str,
    items_max: usize,
    bytes_max: usize,
    batch_size: usize,
    request_timeout: Duration,
    state: Mutex<State>,
    shrank: Notify,
}

#[derive(Debug, Default)]
struct State {
    items: usize,
    bytes: usize,
    /// The waiting time that exports have not earned back yet.
    waited: Duration,
    is_closed: bool,
    has_overflowed: bool,
    is_overflow_logged: bool,
}

impl Backlog {
    pub(super) fn new(delivery: Arc<Delivery>, settings: &ExportSettings, variable: &'static str) -> Arc<Self> {
        Arc::new(Self {
            delivery,
            variable,
            items_max: settings.queue_size,
            bytes_max: settings.queue_size.saturating_mul(ITEM_BYTES).max(QUEUE_BYTES_MIN),
            request_timeout: settings.collector.timeout,
            batch_size: settings.batch_size,
            state: Mutex::default(),
            shrank: Notify::new(),
        })
    }

    /// Waits until `items` more fit, or the waiting time is used up.
    pub(super) async fn wait_for_room(&self, items: usize) {
        loop {
            let shrank = self.shrank.notified();
            let Some(limit) = self.wait_limit(items) else { return };
            let began = tokio::time::Instant::now();
            let _ = tokio::time::timeout(limit, shrank).await;
            self.state.lock().waited += began.elapsed();
        }
    }

    fn wait_limit(&self, items: usize) -> Option<Duration> {
        let state = self.state.lock();
        // An eighth is left to producers that cannot wait. Less than a batch is not exported until its timer expires.
        let is_crowded = state.items + items > self.items_max - self.items_max / 8 && state.items >= self.batch_size;
        (is_crowded && state.waited < WAIT_MAX).then(|| WAIT_MAX - state.waited)
    }

    /// Reserves room for one item, or counts it as dropped and returns false.
    pub(super) fn admit(&self, bytes: usize) -> bool {
        let mut state = self.state.lock();
        let is_full = state.items >= self.items_max || state.bytes + bytes > self.bytes_max;
        if is_full || state.is_closed {
            state.has_overflowed |= is_full;
            self.delivery.count_dropped(1);
            return false;
        }
        state.items += 1;
        state.bytes += bytes;
        true
    }

    /// Releases the room of items that have left the queue, and exports them. A failure is counted and logged.
    pub(super) async fn send<F: Future<Output = OTelSdkResult>>(
        &self,
        items: usize,
        bytes: usize,
        export: impl FnMut(Protocol) -> F,
    ) {
        let is_first_overflow = {
            let mut state = self.state.lock();
            state.items -= items;
            state.bytes -= bytes;
            std::mem::take(&mut state.has_overflowed)
                && !self.delivery.is_failing()
                && !std::mem::replace(&mut state.is_overflow_logged, true)
        };
        self.shrank.notify_waiters();
        if is_first_overflow {
            let (queue_size, signal, variable) = (self.items_max, self.delivery.signal(), self.variable);
            tracing::warn!(queue_size, "the export queue is full, so {signal} are dropped; increase {variable}");
        }
        if self.delivery.send(items, export).await.is_ok() {
            let mut state = self.state.lock();
            state.waited = state.waited.saturating_sub(WAIT_PER_ITEM * u32::try_from(items).unwrap_or(u32::MAX));
        }
    }

    /// Repeats the processor's flush, which waits 5 s at most, for as long as a request may take.
    pub(super) fn flush(&self, flush: impl Fn() -> OTelSdkResult) -> OTelSdkResult {
        let deadline = Instant::now() + self.request_timeout * 6 / 5;
        loop {
            match flush() {
                Err(OTelSdkError::Timeout(_)) if Instant::now() < deadline => {}
                result => return result,
            }
        }
    }

    /// Stops admitting items and runs the processor's shutdown. The last fifth of `timeout` is left for its thread to end.
    pub(super) fn shut_down(&self, timeout: Duration, shut_down: impl FnOnce() -> OTelSdkResult) -> OTelSdkResult {
        if std::mem::replace(&mut self.state.lock().is_closed, true) {
            return Err(OTelSdkError::AlreadyShutdown);
        }
        self.delivery.stop_within(timeout * 4 / 5);
        let result = shut_down();
        let dropped = self.delivery.counts().dropped;
        if dropped > 0 {
            tracing::info!(dropped, "some {} were not exported", self.delivery.signal());
        }
        result
    }
}
