//! Falls back to OTLP/HTTP at an endpoint that does not speak gRPC.
//!
//! Pillion's default is gRPC, while most SDKs default to HTTP and share their endpoint with it. The errors of gRPC do not
//! identify an HTTP server, so an empty export over HTTP decides.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, StatusCode};
use opentelemetry_http::HttpClient as _;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use parking_lot::Mutex;

use super::TelemetryError;
use super::exporter::HttpTransport;
use super::settings::{CollectorSettings, Protocol, Signal};

/// The delay before an export is repeated on a new connection.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// The time that gRPC has before the first probe. It retries some mismatches, such as TLS without HTTP/2, until the timeout.
const PROBE_DELAY: Duration = Duration::from_millis(500);
/// An export request of any signal, with one empty resource.
const EMPTY_EXPORT: &[u8] = b"\x0a\x00";

/// The exporters of one signal.
#[derive(Debug)]
pub(super) struct Exporters<E> {
    grpc: Option<E>,
    http: E,
}

impl<E> Exporters<E> {
    pub(super) fn get(&self, protocol: Protocol) -> &E {
        match (protocol, &self.grpc) {
            (Protocol::Grpc, Some(grpc)) => grpc,
            _ => &self.http,
        }
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut E> {
        self.grpc.iter_mut().chain([&mut self.http])
    }
}

/// The protocol of one signal. The first that succeeds is kept.
#[derive(Debug)]
pub(super) struct Negotiation {
    chosen: OnceLock<Protocol>,
    http: CollectorSettings,
    transport: HttpTransport,
    /// The error status of the current export's last probe.
    refusal: Mutex<Option<StatusCode>>,
}

impl Negotiation {
    pub(super) fn new(collector: &CollectorSettings, signal: Signal) -> Result<Self, TelemetryError> {
        let (chosen, http) = match collector.protocol {
            Protocol::Grpc => (OnceLock::new(), collector.over_http(signal)),
            Protocol::HttpProtobuf => (Protocol::HttpProtobuf.into(), collector.clone()),
        };
        // A probe that hangs must leave time to report the error of gRPC.
        let transport = HttpTransport::new(&CollectorSettings { timeout: http.timeout / 2, ..http.clone() })?;
        Ok(Self { chosen, http, transport, refusal: Mutex::default() })
    }

    pub(super) fn exporters<E>(
        &self,
        collector: &CollectorSettings,
        build: fn(&CollectorSettings) -> Result<E, TelemetryError>,
    ) -> Result<Exporters<E>, TelemetryError> {
        let grpc = if collector.protocol == Protocol::Grpc { Some(build(collector)?) } else { None };
        Ok(Exporters { grpc, http: build(&self.http)? })
    }

    /// Runs one export, whose time the caller limits. A call of `export` with HTTP is the last.
    pub(super) async fn export<F: Future<Output = OTelSdkResult>>(
        &self,
        mut export: impl FnMut(Protocol) -> F,
    ) -> OTelSdkResult {
        match self.chosen.get() {
            Some(Protocol::Grpc) => return over_grpc(&mut export).await,
            Some(Protocol::HttpProtobuf) => return export(Protocol::HttpProtobuf).await,
            None => {}
        }
        let result = tokio::select! {
            biased;
            result = over_grpc(&mut export) => Some(result),
            () = self.until_http_is_accepted() => None,
        };
        match result {
            Some(Ok(())) => {
                self.chosen.get_or_init(|| Protocol::Grpc);
                Ok(())
            }
            Some(Err(error)) if !self.accepts_http().await => Err(error),
            _ => export(*self.chosen.get_or_init(|| Protocol::HttpProtobuf)).await,
        }
    }

    /// The status with which the endpoint has refused HTTP during the last export, if no protocol is chosen yet.
    pub(super) fn take_refusal(&self) -> Option<StatusCode> {
        let refusal = self.refusal.lock().take();
        if self.chosen.get().is_some() { None } else { refusal }
    }

    async fn until_http_is_accepted(&self) {
        let mut delay = PROBE_DELAY;
        loop {
            tokio::time::sleep(delay).await;
            if self.accepts_http().await {
                return;
            }
            delay *= 2;
        }
    }

    async fn accepts_http(&self) -> bool {
        let request = Request::post(&self.http.endpoint).header(CONTENT_TYPE, "application/x-protobuf");
        let Ok(request) = request.body(Bytes::from_static(EMPTY_EXPORT)) else { return false };
        let Ok(response) = self.transport.send_bytes(request).await else { return false };
        // An error of gRPC and a gateway's default page have the status 200 too.
        let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("");
        if content_type.contains("grpc") {
            return false;
        }
        let status = response.status();
        *self.refusal.lock() = (!status.is_success()).then_some(status);
        status.is_success() && !content_type.contains("html")
    }
}

/// Exports again, once, if the connection broke during the request. tonic reports that as `UNKNOWN` with a cause,
/// rather than `UNAVAILABLE`, so the exporter does not retry it.
async fn over_grpc<F: Future<Output = OTelSdkResult>>(mut export: impl FnMut(Protocol) -> F) -> OTelSdkResult {
    match export(Protocol::Grpc).await {
        Err(OTelSdkError::InternalFailure(text)) if text.contains("gRPC code: Unknown: ") => {
            tokio::time::sleep(RECONNECT_DELAY).await;
            export(Protocol::Grpc).await
        }
        result => result,
    }
}
