//! The OTLP receiver of `pillion dev` and `pillion demo`, whose traces the console shows.
//!
//! It listens on loopback only. It has its own thread and event loop, so that it starts before and ends after everything
//! that exports spans to it, including this process.

use std::net::{Ipv4Addr, SocketAddr};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, Result};
use pillion_console::TraceStore;
use pillion_trace_context::telemetry::{CollectorSettings, ExportSettings, Protocol, TelemetrySettings};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A span is on the page this soon after it has ended: a person is waiting for it.
const SENT_EVERY: Duration = Duration::from_millis(200);

/// The variable in `.pillion-dev/env` that marks an endpoint as a receiver of `pillion dev`, and not the user's collector.
pub(crate) const DEV_ENDPOINT: &str = "OTEL_PILLION_DEV_ENDPOINT";

/// The environment's telemetry settings, without the endpoint that `.pillion-dev/env` sets for the services.
pub(crate) fn telemetry_settings() -> Result<TelemetrySettings> {
    let mut settings = TelemetrySettings::from_environment("pillion", env!("CARGO_PKG_VERSION"))?;
    if let Ok(endpoint) = std::env::var(DEV_ENDPOINT) {
        ignore_endpoint(&mut settings, &endpoint);
    }
    Ok(settings)
}

/// Turns off each signal that would be exported to `endpoint`, which is a URL without a path.
pub(crate) fn ignore_endpoint(settings: &mut TelemetrySettings, endpoint: &str) {
    let is_ignored = |collector: &CollectorSettings| {
        collector.endpoint.strip_prefix(endpoint).is_some_and(|path| path.is_empty() || path.starts_with('/'))
    };
    settings.export.take_if(|spans| is_ignored(&spans.collector));
    settings.metrics.take_if(|metrics| is_ignored(&metrics.collector));
    settings.logs.take_if(|logs| is_ignored(&logs.collector));
}

/// The running view; it ends when dropped.
#[derive(Debug)]
pub(crate) struct TraceView {
    address: TraceAddress,
    store: TraceStore,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

/// Where the view is.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TraceAddress(SocketAddr);

impl TraceView {
    /// Starts the view, unless traces go elsewhere or nobody wants them.
    ///
    /// # Errors
    /// When no port or no thread is to be had.
    pub(crate) fn start_if_wanted(settings: &TelemetrySettings) -> Result<Option<Self>> {
        Self::is_wanted(settings).then(|| Self::start(0)).transpose()
    }

    /// Whether traces are neither sent elsewhere nor disabled.
    pub(crate) fn is_wanted(settings: &TelemetrySettings) -> bool {
        let says = |name: &str, value: &str| std::env::var(name).is_ok_and(|said| said.eq_ignore_ascii_case(value));
        let is_unwanted = says("OTEL_SDK_DISABLED", "true") || says("OTEL_TRACES_EXPORTER", "none");
        settings.export.is_none() && !is_unwanted
    }

    /// Starts the receiver on `port`; 0 picks a free one.
    ///
    /// # Errors
    /// If the port is in use, or no thread can be started.
    pub(crate) fn start(port: u16) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.context("cannot start the trace receiver's event loop")?;
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, port)));
        let listener = listener.with_context(|| format!("the trace receiver cannot listen on 127.0.0.1:{port}"))?;
        let address = TraceAddress(listener.local_addr()?);
        let stop = CancellationToken::new();
        let told = stop.clone();
        let store = TraceStore::new(address.0);
        let router = store.receiver_routes();
        let work = move || {
            runtime.block_on(pillion_console::serve_routes(listener, router, TaskTracker::new(), told));
        };
        let thread = std::thread::Builder::new().name("trace-view".to_owned()).spawn(work);
        let thread = thread.context("cannot start the trace receiver's thread")?;
        Ok(Self { address, store, stop, thread: Some(thread) })
    }

    /// Where it is.
    pub(crate) fn address(&self) -> TraceAddress {
        self.address
    }

    /// The traces that it has received.
    pub(crate) fn store(&self) -> TraceStore {
        self.store.clone()
    }

    /// Lets this process's own spans come here.
    pub(crate) fn take_spans_of(&self, settings: &mut TelemetrySettings) {
        let collector = CollectorSettings {
            protocol: Protocol::HttpProtobuf,
            endpoint: self.address.endpoint(),
            tls: None,
            headers: Vec::new(),
            gzip: false,
            timeout: Duration::from_secs(1),
        };
        let export = ExportSettings { collector, queue_size: 4096, batch_size: 512, schedule_delay: SENT_EVERY };
        settings.export = Some(export);
    }
}

impl Drop for TraceView {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(Err(_)) = self.thread.take().map(JoinHandle::join) {
            tracing::warn!("the trace receiver's thread panicked");
        }
    }
}

impl TraceAddress {
    pub(crate) fn port(self) -> u16 {
        self.0.port()
    }

    /// What makes a service send its spans here.
    pub(crate) fn environment(self) -> [(&'static str, String); 3] {
        [
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", self.endpoint()),
            ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "http/protobuf".to_owned()),
            ("OTEL_BSP_SCHEDULE_DELAY", SENT_EVERY.as_millis().to_string()),
        ]
    }

    fn endpoint(self) -> String {
        format!("http://{}/v1/traces", self.0)
    }
}

#[cfg(test)]
mod tests;
