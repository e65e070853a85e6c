//! A client's TLS settings: the trusted certificates, its own certificate, and whether host names are checked.

use std::fmt;
use std::sync::Arc;

use pillion_tls::{ClientSettings, KeyStore, Protocols, ReloadingClientConfig, Trust, TrustSource, TrustStore};
use pillion_trace_context::http_client;
use rustls::ClientConfig;

use super::CertificateError;

/// The configuration of a client's TLS sessions.
#[derive(Clone)]
pub(crate) struct TlsSettings(Arc<ReloadingClientConfig>);

impl TlsSettings {
    /// Reads the stores. Without `authorities` the system's CA certificates are trusted.
    ///
    /// # Errors
    /// [`CertificateError`].
    pub(crate) fn new(
        authorities: Option<TrustStore>,
        key_store: Option<KeyStore>,
        checks_host_name: bool,
    ) -> Result<Self, CertificateError> {
        let system = || Trust::of_system(http_client::system_roots()).map(TrustSource::Fixed);
        let trust =
            authorities.map(TrustSource::Store).or_else(system).ok_or(CertificateError::NoSystemCertificates)?;
        let settings = ClientSettings { trust, key_store, checks_host_name, protocols: Protocols::default() };
        Ok(Self(Arc::new(ReloadingClientConfig::load(settings)?)))
    }

    /// The configuration that was loaded last.
    pub(crate) fn current(&self) -> Arc<ClientConfig> {
        self.0.current()
    }

    /// The configuration for a new connection, with renewed files if they are complete and valid.
    pub(crate) async fn renewed(&self) -> Arc<ClientConfig> {
        let config = Arc::clone(&self.0);
        match tokio::task::spawn_blocking(move || config.reload_if_changed()).await {
            Ok(Ok(true)) => tracing::info!("reloaded the client's TLS certificates"),
            Ok(Err(error)) => tracing::warn!("{error}. The previous certificates stay in use"),
            Ok(Ok(false)) | Err(_) => {}
        }
        self.current()
    }
}

impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsSettings")
    }
}
