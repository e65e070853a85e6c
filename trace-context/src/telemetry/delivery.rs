//! Runs the OTLP exports of one signal: enforces the deadlines, counts the outcome and logs each outage once.
//!
//! The SDK polls an export on a plain thread, so the sockets and timers come from a runtime of our own. With the
//! application's runtime, a shutdown could wait for a task that only the blocked thread would run.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use opentelemetry::Context;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::context::TokioContext;
use tracing::Dispatch;
use tracing::instrument::WithSubscriber as _;

use super::TelemetryError;
use super::diagnostics::Diagnostics;
use super::escape::shorten;
use super::failure;
use super::negotiation::{Exporters, Negotiation};
use super::settings::{CollectorSettings, Protocol, Signal};
use crate::redact;

/// The most bytes of a collector's message that are logged.
const REASON_BYTES_MAX: usize = 300;

/// What happened to the ended, sampled spans, or to the log records, so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExportCounts {
    /// Accepted by the collector.
    pub exported: u64,
    /// Lost: the queue was full, the collector did not accept them, or telemetry was shut down.
    pub dropped: u64,
}

/// The exports of one signal. The SDK runs them one at a time.
#[derive(Debug)]
pub(super) struct Delivery {
    /// The plural noun for log messages, such as `spans`.
    signal: &'static str,
    collector: CollectorSettings,
    negotiation: Negotiation,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
    handle: Handle,
    diagnostics: Arc<Diagnostics>,
    dispatch: Dispatch,
    /// Set at shutdown: exports are cancelled at this time.
    deadline: watch::Sender<Option<Instant>>,
    exported: AtomicU64,
    dropped: AtomicU64,
    is_failing: AtomicBool,
    is_rejecting: AtomicBool,
}

impl Delivery {
    /// Starts the runtime, and builds the exporter inside it.
    pub(super) fn start<E>(
        signal: Signal,
        collector: &CollectorSettings,
        build: fn(&CollectorSettings) -> Result<E, TelemetryError>,
    ) -> Result<(Arc<Self>, Exporters<E>), TelemetryError> {
        let negotiation = Negotiation::new(collector, signal)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(1)
            .thread_name("pillion-otlp")
            // Otherwise the log records of an export would be exported in turn.
            .on_thread_start(|| std::mem::forget(Context::enter_telemetry_suppressed_scope()))
            .enable_all()
            .build()
            .map_err(TelemetryError::Thread)?;
        let diagnostics = Arc::<Diagnostics>::default();
        let delivery = Arc::new(Self {
            signal: signal.items(),
            negotiation,
            collector: collector.clone(),
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
            dispatch: Dispatch::new(Arc::clone(&diagnostics)),
            diagnostics,
            deadline: watch::Sender::new(None),
            exported: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            is_failing: AtomicBool::new(false),
            is_rejecting: AtomicBool::new(false),
        });
        let entered = delivery.handle.enter();
        let exporter = delivery.negotiation.exporters(collector, build);
        drop(entered);
        Ok((delivery, exporter?))
    }

    /// Runs one export of `items` items, with its retries, and counts each item as exported or dropped. Only
    /// over gRPC is `export` ever called twice.
    pub(super) async fn send<F: Future<Output = OTelSdkResult>>(
        &self,
        items: usize,
        export: impl FnMut(Protocol) -> F,
    ) -> OTelSdkResult {
        let export = self.negotiation.export(export);
        let export = self.until_deadline(export.with_subscriber(self.dispatch.clone()));
        let result = TokioContext::new(export, self.handle.clone()).await;
        let (details, items) = (self.diagnostics.take(), items as u64);
        let dropped = if result.is_ok() { details.rejected.unwrap_or(0).min(items) } else { items };
        self.exported.fetch_add(items - dropped, Relaxed);
        self.count_dropped(dropped);
        let (signal, endpoint) = (self.signal, redact::url(&self.collector.endpoint));
        let was_failing = self.is_failing.swap(result.is_err(), Relaxed);
        let was_rejecting = self.is_rejecting.swap(details.rejected.is_some(), Relaxed);
        if let Err(mut reason) = result {
            if !reason.contains(&details.message) {
                reason = format!("{reason}: {}", details.message);
            }
            if let Some(status) = self.negotiation.take_refusal() {
                reason = failure::with_http_status(&reason, status);
            }
            let fix = failure::fix(&reason);
            let reason = self.mask(&reason);
            if !was_failing {
                tracing::warn!(
                    endpoint,
                    reason,
                    "cannot export {signal}; they are dropped until the collector recovers. {fix}"
                );
            }
            return Err(OTelSdkError::InternalFailure(reason));
        }
        if was_failing {
            tracing::info!(endpoint, dropped = self.counts().dropped, "the collector accepts {signal} again");
        }
        let reason = self.mask(&details.message);
        match details.rejected.filter(|_| !was_rejecting) {
            None => {}
            Some(0) => tracing::warn!(endpoint, reason, "the collector accepted {signal} with a warning"),
            Some(rejected) => tracing::warn!(endpoint, rejected, reason, "the collector rejected some {signal}"),
        }
        Ok(())
    }

    /// The exporters check their timeout only between attempts, and do not know about a shutdown.
    async fn until_deadline(&self, export: impl Future<Output = OTelSdkResult>) -> Result<(), String> {
        let (mut deadline, timeout) = (self.deadline.subscribe(), self.collector.timeout);
        let shut_down = async {
            let deadline = deadline.wait_for(Option::is_some).await.ok().and_then(|deadline| *deadline);
            if let Some(deadline) = deadline.filter(|deadline| *deadline > Instant::now()) {
                tokio::time::sleep_until(deadline).await;
            }
        };
        tokio::select! {
            biased;
            () = shut_down => Err("not delivered before shutdown".to_owned()),
            () = tokio::time::sleep(timeout) => Err(format!("no response within {timeout:?}")),
            result = export => result.map_err(describe),
        }
    }

    fn mask(&self, text: &str) -> String {
        shorten(&self.collector.redact(text), REASON_BYTES_MAX)
    }

    /// Cancels the running export and all later ones once `limit` has passed.
    pub(super) fn stop_within(&self, limit: Duration) {
        self.deadline.send_replace(Some(Instant::now() + limit));
    }

    pub(super) fn count_dropped(&self, items: u64) {
        self.dropped.fetch_add(items, Relaxed);
    }

    pub(super) fn counts(&self) -> ExportCounts {
        ExportCounts { exported: self.exported.load(Relaxed), dropped: self.dropped.load(Relaxed) }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.is_failing.load(Relaxed)
    }

    pub(super) fn signal(&self) -> &'static str {
        self.signal
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // A DNS lookup may hang on a blocking thread.
            runtime.shutdown_background();
        }
    }
}

/// The exporter's error without the name of its Rust type.
fn describe(error: OTelSdkError) -> String {
    let OTelSdkError::InternalFailure(text) = error else { return error.to_string() };
    match text.split_once(" export failed") {
        Some((_, reason)) => reason.trim_start_matches(" with").trim_start_matches([':', ' ']).to_owned(),
        None => text,
    }
}
