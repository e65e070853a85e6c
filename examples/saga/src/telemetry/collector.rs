//! The way to the collector for one signal (`TRACES`, `METRICS`, `LOGS`), with what the SDK does not read itself:
//! `OTEL_EXPORTER_OTLP_CERTIFICATE`, `…_CLIENT_CERTIFICATE` and `…_CLIENT_KEY`.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig, Identity};
use opentelemetry_otlp::{Protocol, WithExportConfig, WithHttpConfig, WithTonicConfig};

use super::{endpoint_of, setting};

/// The specification's default of `OTEL_EXPORTER_OTLP_TIMEOUT`.
const TIMEOUT_MS: u64 = 10_000;

/// Where a signal goes, and whom it trusts there.
pub(super) struct Collector {
    endpoint: String,
    timeout: Duration,
    /// PEM; `None` for the system's.
    authorities: Option<Vec<u8>>,
    /// Our certificate and its key, PEM.
    identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl Collector {
    /// # Errors
    /// When a file that the variables name cannot be read.
    pub(super) fn of(signal: &str, variable: impl Fn(&str) -> String) -> Result<Self> {
        let file = |name| {
            let read =
                |path| std::fs::read(&path).with_context(|| format!("OTEL_EXPORTER_OTLP_{name}: cannot read {path}"));
            setting(signal, name, &variable).map(read).transpose()
        };
        let (certificate, key) = (file("CLIENT_CERTIFICATE")?, file("CLIENT_KEY")?);
        ensure!(
            certificate.is_some() == key.is_some(),
            "set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and …_CLIENT_KEY"
        );
        let timeout_ms = setting(signal, "TIMEOUT", &variable).and_then(|text| text.parse().ok());
        Ok(Self {
            endpoint: endpoint_of(signal, &variable),
            timeout: Duration::from_millis(timeout_ms.unwrap_or(TIMEOUT_MS)),
            authorities: file("CERTIFICATE")?,
            identity: certificate.zip(key),
        })
    }

    pub(super) fn by_grpc<B: WithExportConfig + WithTonicConfig>(self, exporter: B) -> B {
        let exporter = exporter.with_endpoint(&self.endpoint);
        if !self.is_encrypted() {
            return exporter;
        }
        let mut tls = match self.authorities {
            Some(pem) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)),
            None => ClientTlsConfig::new().with_native_roots(),
        };
        if let Some((certificate, key)) = self.identity {
            tls = tls.identity(Identity::from_pem(certificate, key));
        }
        exporter.with_tls_config(tls)
    }

    /// # Errors
    /// When a certificate or key is none.
    pub(super) fn by_http<B: WithExportConfig + WithHttpConfig>(self, exporter: B) -> Result<B> {
        let client = reqwest::blocking::Client::builder().timeout(self.timeout);
        let mut client = match &self.authorities {
            Some(pem) => client.tls_certs_only(reqwest::Certificate::from_pem_bundle(pem)?),
            None if self.is_encrypted() => client,
            // The system need have none.
            None => client.tls_certs_only([]),
        };
        if let Some((certificate, key)) = self.identity {
            client = client.identity(reqwest::Identity::from_pem(&[certificate, key].join(&b'\n'))?);
        }
        Ok(exporter.with_protocol(Protocol::HttpBinary).with_endpoint(self.endpoint).with_http_client(client.build()?))
    }

    fn is_encrypted(&self) -> bool {
        self.endpoint.starts_with("https://")
    }
}
