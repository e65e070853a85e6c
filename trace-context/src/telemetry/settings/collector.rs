//! Where one signal goes and how: the variables of the OTLP exporter, `OTEL_EXPORTER_OTLP_{SIGNAL_,}…`.
//!
//! The signal's own variable comes before the one for all signals. With `http/protobuf` the latter's endpoint is a base,
//! to which `v1/traces`, `v1/metrics` or `v1/logs` is added; the signal's own is taken as it is (OTLP exporter
//! specification, "Endpoint URLs for OTLP/HTTP"). With `grpc` the endpoint has no path.

use std::path::PathBuf;
use std::time::Duration;

use pillion_settings::masking::Secrets;

use super::values::{Endpoint, Environment};
use crate::redact;

/// Endpoint of gRPC when an exporter is asked for and no endpoint is.
pub const DEFAULT_ENDPOINT: &str = "http://localhost:4317";
/// The same of `http/protobuf`, without the signal's path.
const DEFAULT_HTTP_ENDPOINT: &str = "http://localhost:4318";

/// A kind of telemetry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::telemetry) enum Signal {
    /// Spans.
    Traces,
    /// Metrics.
    Metrics,
    /// Log records.
    Logs,
}

impl Signal {
    /// As variables spell it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Traces => "TRACES",
            Self::Metrics => "METRICS",
            Self::Logs => "LOGS",
        }
    }

    /// The plural noun for log messages.
    pub(in crate::telemetry) fn items(self) -> &'static str {
        match self {
            Self::Traces => "spans",
            Self::Metrics => "metrics",
            Self::Logs => "log records",
        }
    }

    /// What `http/protobuf` adds to a base endpoint.
    fn path(self) -> &'static str {
        match self {
            Self::Traces => "v1/traces",
            Self::Metrics => "v1/metrics",
            Self::Logs => "v1/logs",
        }
    }
}

/// How the collector is spoken to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC; usually port 4317. The default. An endpoint that accepts only HTTP gets that instead.
    Grpc,
    /// Protobuf in HTTP/1.1 requests; usually port 4318.
    HttpProtobuf,
}

/// One collector, as one signal is sent to it.
#[derive(Clone, PartialEq)]
pub struct CollectorSettings {
    /// gRPC or HTTP.
    pub protocol: Protocol,
    /// `http://host:port` or `https://host:port`; with [`Protocol::HttpProtobuf`] the whole URL, path and all.
    pub endpoint: String,
    /// How the collector is trusted; `None` with `http`.
    pub tls: Option<TlsSettings>,
    /// Sent with every request, names in lower case.
    pub headers: Vec<(String, String)>,
    /// Whether requests are compressed with gzip.
    pub gzip: bool,
    /// One request may take this long, with its retries.
    pub timeout: Duration,
}

impl CollectorSettings {
    /// The settings for HTTP at this gRPC endpoint.
    pub(in crate::telemetry) fn over_http(&self, signal: Signal) -> Self {
        let base = self.endpoint.trim_end_matches(signal.path()).trim_end_matches('/');
        Self { protocol: Protocol::HttpProtobuf, endpoint: format!("{base}/{}", signal.path()), ..self.clone() }
    }

    /// Masks the headers' values in a text from the collector, which may quote the credentials that it rejects.
    pub(in crate::telemetry) fn redact(&self, text: &str) -> String {
        // The last word is the token of `Bearer <token>`. Shorter values are flags and tenant numbers.
        const SECRET_BYTES_MIN: usize = 6;
        let words = self.headers.iter().flat_map(|(_, value)| [value.as_str(), value.rsplit(' ').next().unwrap_or("")]);
        Secrets::known(words.filter(|word| word.len() >= SECRET_BYTES_MIN)).mask(text)
    }
}

/// Omits the headers' values and the endpoint's credentials.
impl std::fmt::Debug for CollectorSettings {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("CollectorSettings")
            .field("protocol", &self.protocol)
            .field("endpoint", &redact::url(&self.endpoint))
            .field("tls", &self.tls)
            .field("headers", &self.headers.iter().map(|(name, _)| name).collect::<Vec<_>>())
            .field("gzip", &self.gzip)
            .field("timeout", &self.timeout)
            .finish()
    }
}

/// TLS to the collector.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// PEM file with the authorities to trust (`OTEL_EXPORTER_OTLP_CERTIFICATE`); `None`: those of the system.
    pub certificate: Option<PathBuf>,
    /// PEM files with our own certificate and its key (`OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE`, `…_CLIENT_KEY`).
    pub client: Option<(PathBuf, PathBuf)>,
}

/// Reads what a signal's exporter is told. Returns `None` for an endpoint that is valid but not supported.
pub(super) fn read(environment: &mut Environment<'_>, signal: Signal) -> Option<CollectorSettings> {
    const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

    if let Some((variable, text)) = environment.signal(signal, "ENDPOINT")
        && ["unix:", "unix-abstract:", "vsock:", "xds:", "ipv4:", "ipv6:"].iter().any(|scheme| text.starts_with(scheme))
    {
        let items = signal.items();
        environment.warn(format!(
            "no {items} are exported, because the scheme of {variable} is not supported; use http or https"
        ));
        return None;
    }
    let found = environment.endpoint(signal);
    let protocol = protocol(environment, signal).unwrap_or_else(|| default_protocol(found.as_ref(), signal));
    let endpoint = endpoint(found, signal, protocol);
    let tls = endpoint.starts_with("https://").then(|| tls(environment, signal));
    let headers = match environment.signal(signal, "HEADERS") {
        None => Vec::new(),
        Some((variable, _)) => environment.headers(&variable).unwrap_or_default(),
    };
    let gzip = match environment.signal(signal, "COMPRESSION") {
        None => false,
        Some((variable, _)) => environment.choice(&variable, &[("gzip", true), ("none", false)]).unwrap_or(false),
    };
    let timeout = match environment.signal(signal, "TIMEOUT") {
        None => DEFAULT_TIMEOUT,
        Some((variable, _)) => environment.milliseconds(&variable).unwrap_or(DEFAULT_TIMEOUT),
    };
    Some(CollectorSettings { protocol, endpoint, tls, headers, gzip, timeout })
}

fn protocol(environment: &mut Environment<'_>, signal: Signal) -> Option<Protocol> {
    let (variable, name) = environment.signal(signal, "PROTOCOL")?;
    if name.eq_ignore_ascii_case("http/json") {
        environment.warn(format!("http/json in {variable} is not supported; using http/protobuf"));
        return Some(Protocol::HttpProtobuf);
    }
    environment.choice(&variable, &[("grpc", Protocol::Grpc), ("http/protobuf", Protocol::HttpProtobuf)])
}

/// The fallback from gRPC finds only the standard path, so a signal's own path selects HTTP.
fn default_protocol(endpoint: Option<&Endpoint>, signal: Signal) -> Protocol {
    let Some(Endpoint { url, is_for_one_signal: true }) = endpoint else { return Protocol::Grpc };
    let has_path = url.parse::<http::Uri>().is_ok_and(|uri| uri.path() != "/");
    if has_path && !url.ends_with(signal.path()) { Protocol::HttpProtobuf } else { Protocol::Grpc }
}

fn endpoint(found: Option<Endpoint>, signal: Signal, protocol: Protocol) -> String {
    match (protocol, found) {
        (Protocol::Grpc, None) => DEFAULT_ENDPOINT.to_owned(),
        (Protocol::Grpc, Some(endpoint)) => endpoint.url,
        (Protocol::HttpProtobuf, None) => format!("{DEFAULT_HTTP_ENDPOINT}/{}", signal.path()),
        (Protocol::HttpProtobuf, Some(Endpoint { url, is_for_one_signal: true })) => url,
        (Protocol::HttpProtobuf, Some(Endpoint { url, is_for_one_signal: false })) => {
            format!("{}/{}", url.trim_end_matches('/'), signal.path())
        }
    }
}

fn tls(environment: &mut Environment<'_>, signal: Signal) -> TlsSettings {
    let path = |suffix: &str| environment.signal(signal, suffix).map(|(_, path)| PathBuf::from(path));
    let (certificate, own, key) = (path("CERTIFICATE"), path("CLIENT_CERTIFICATE"), path("CLIENT_KEY"));
    if own.is_some() != key.is_some() {
        environment.refuse(
            "only one of OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY is set; set both or neither"
                .to_owned(),
        );
    }
    TlsSettings { certificate, client: own.zip(key) }
}
