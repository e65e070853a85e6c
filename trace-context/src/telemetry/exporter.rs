//! Configures the exporters of `opentelemetry-otlp` from our settings. The exporters encode, compress and retry.
//!
//! They also read the header variables of the process environment, with other rules than ours. Both transports therefore
//! replace the headers of each request with the validated ones.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use http::{Request, Response, Uri};
use opentelemetry_http::{HttpClient, HttpError, ResponseBodyTooLarge};
use opentelemetry_otlp::{
    Compression, ExporterBuildError, LogExporter, MetricExporter, RetryPolicy, SpanExporter, WithExportConfig,
    WithHttpConfig, WithTonicConfig,
};
use tonic::metadata::MetadataMap;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use super::settings::{CollectorSettings, Protocol, TlsSettings};
use super::{TelemetryError, tls};
use crate::http_client;

/// The largest HTTP response body accepted from a collector.
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// Builds the span exporter. Like the other two, it must be built inside a tokio runtime and connects on first use.
pub(super) fn spans(settings: &CollectorSettings) -> Result<SpanExporter, TelemetryError> {
    let built = match settings.protocol {
        Protocol::Grpc => over_grpc(SpanExporter::builder().with_tonic(), settings)?.build(),
        Protocol::HttpProtobuf => over_http(SpanExporter::builder().with_http(), settings)?.build(),
    };
    built.map_err(|source| build_failed(settings, source))
}

/// Builds the metric exporter.
pub(super) fn metrics(settings: &CollectorSettings) -> Result<MetricExporter, TelemetryError> {
    let built = match settings.protocol {
        Protocol::Grpc => over_grpc(MetricExporter::builder().with_tonic(), settings)?.build(),
        Protocol::HttpProtobuf => over_http(MetricExporter::builder().with_http(), settings)?.build(),
    };
    built.map_err(|source| build_failed(settings, source))
}

/// Builds the log exporter.
pub(super) fn logs(settings: &CollectorSettings) -> Result<LogExporter, TelemetryError> {
    let built = match settings.protocol {
        Protocol::Grpc => over_grpc(LogExporter::builder().with_tonic(), settings)?.build(),
        Protocol::HttpProtobuf => over_http(LogExporter::builder().with_http(), settings)?.build(),
    };
    built.map_err(|source| build_failed(settings, source))
}

fn build_failed(settings: &CollectorSettings, source: ExporterBuildError) -> TelemetryError {
    TelemetryError::Exporter { endpoint: settings.endpoint.clone(), source }
}

/// Backs off from 100 ms to 5 s, with jitter. The request timeout ends the retries.
fn retry_policy() -> RetryPolicy {
    RetryPolicy::recommended().with_max_retries(usize::MAX).with_max_delay(Duration::from_secs(5))
}

fn with_endpoint<B: WithExportConfig>(builder: B, settings: &CollectorSettings) -> Result<B, TelemetryError> {
    if !settings.endpoint.parse::<Uri>().is_ok_and(|uri| uri.host().is_some()) {
        return Err(TelemetryError::Endpoint { endpoint: settings.endpoint.clone() });
    }
    Ok(builder.with_endpoint(&settings.endpoint).with_timeout(settings.timeout))
}

fn over_grpc<B: WithExportConfig + WithTonicConfig>(
    builder: B,
    settings: &CollectorSettings,
) -> Result<B, TelemetryError> {
    let metadata = MetadataMap::from_headers(headers(settings));
    let set_headers = move |mut request: tonic::Request<()>| {
        *request.metadata_mut() = metadata.clone();
        Ok(request)
    };
    let mut builder = with_endpoint(builder, settings)?.with_retry_policy(retry_policy()).with_interceptor(set_headers);
    if settings.gzip {
        builder = builder.with_compression(Compression::Gzip);
    }
    if let Some(tls) = &settings.tls {
        builder = builder.with_tls_config(grpc_tls(tls)?);
    }
    Ok(builder)
}

fn over_http<B: WithExportConfig + WithHttpConfig>(
    builder: B,
    settings: &CollectorSettings,
) -> Result<B, TelemetryError> {
    let builder = with_endpoint(builder, settings)?
        .with_protocol(opentelemetry_otlp::Protocol::HttpBinary)
        .with_retry_policy(retry_policy())
        .with_http_client(HttpTransport::new(settings)?);
    Ok(if settings.gzip { builder.with_compression(Compression::Gzip) } else { builder })
}

fn headers(settings: &CollectorSettings) -> HeaderMap {
    let header = |(name, value): &(String, String)| {
        let mut value = HeaderValue::try_from(value).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name).ok()?, value))
    };
    let mut headers = HeaderMap::new();
    // The last value of a repeated name wins.
    for (name, value) in settings.headers.iter().filter_map(header) {
        headers.insert(name, value);
    }
    headers
}

fn grpc_tls(settings: &TlsSettings) -> Result<ClientTlsConfig, TelemetryError> {
    if *settings != TlsSettings::default() {
        // tonic does not report which file is invalid.
        tls::client_config(settings)?;
    }
    let config = match &settings.certificate {
        Some(path) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(tls::read(path)?)),
        None => ClientTlsConfig::new().with_native_roots(),
    };
    Ok(match &settings.client {
        Some((certificate, key)) => config.identity(Identity::from_pem(tls::read(certificate)?, tls::read(key)?)),
        None => config,
    })
}

/// Sends an exporter's requests with pillion's HTTP client.
#[derive(Debug)]
pub(super) struct HttpTransport {
    client: reqwest::Client,
    headers: HeaderMap,
    timeout: Duration,
}

impl HttpTransport {
    pub(super) fn new(settings: &CollectorSettings) -> Result<Self, TelemetryError> {
        let tls = settings.tls.as_ref().map(tls::client_config).transpose()?;
        let client = http_client::client(tls)
            .map_err(|error| build_failed(settings, ExporterBuildError::InternalFailure(error.to_string())))?;
        Ok(Self { client, headers: headers(settings), timeout: settings.timeout })
    }
}

#[async_trait::async_trait]
impl HttpClient for HttpTransport {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (head, body) = request.into_parts();
        let mut headers = self.headers.clone();
        for name in [CONTENT_TYPE, CONTENT_ENCODING] {
            if let Some(value) = head.headers.get(&name) {
                headers.insert(name, value.clone());
            }
        }
        let request = self.client.post(head.uri.to_string()).headers(headers).body(body);
        match http_client::send(request, self.timeout, RESPONSE_BYTES_MAX).await {
            // The exporter retries every other error.
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Err(ResponseBodyTooLarge::new().into()),
            result => Ok(result?),
        }
    }
}
