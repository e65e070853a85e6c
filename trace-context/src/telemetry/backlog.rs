//! Admission control in front of the SDK's batch processors, which neither report what they drop nor limit bytes.
//!
//! Invariant: no more items are admitted than the SDK's queue holds, so every drop happens here and is counted.

use std::sync::Arc;
use std::time::{Duration, Instant};

use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use parking_lot::Mutex;

use super::delivery::Delivery;
use super::settings::ExportSettings;

/// The average size allowed for a queued item, in bytes. A typical span takes a quarter of it.
const ITEM_BYTES: usize = 4 << 10;
/// The byte limit of short queues, and of the default one.
const QUEUE_BYTES_MIN: usize = 8 << 20;

/// The spans or log records that wait in a batch processor.
#[derive(Debug)]
pub(super) struct Backlog {
    delivery: Arc<Delivery>,
    /// The environment variable that sets `items_max`.
    variable: &'static str,
    items_max: usize,
    bytes_max: usize,
    request_timeout: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    items: usize,
    bytes: usize,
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
            state: Mutex::default(),
        })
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
        export: impl Fn() -> F,
    ) {
        let is_first_overflow = {
            let mut state = self.state.lock();
            state.items -= items;
            state.bytes -= bytes;
            std::mem::take(&mut state.has_overflowed)
                && !self.delivery.is_failing()
                && !std::mem::replace(&mut state.is_overflow_logged, true)
        };
        if is_first_overflow {
            let (queue_size, signal, variable) = (self.items_max, self.delivery.signal(), self.variable);
            tracing::warn!(queue_size, "the export queue is full, so {signal} are dropped; increase {variable}");
        }
        let _ = self.delivery.send(items, export).await;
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
