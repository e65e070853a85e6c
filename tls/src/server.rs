//! A TLS server configuration that follows certificate rotation.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ServerSessionMemoryCache, WebPkiClientVerifier};

use crate::expiry::{Store, warn_of_expiry};
use crate::reloading::{Loader, Reloading};
use crate::trust::{MARK_AS_CA, Trust};
use crate::verifier::ClientVerifier;
use crate::{CertificateInfo, KeyStore, Protocols, TlsError, TrustStore, key_store};

/// Sessions that can be resumed. Each takes about 200 bytes.
const SESSIONS_MAX: usize = 256;

/// `ssl.client.auth`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientAuth {
    /// No client certificate is asked for.
    #[default]
    None,
    /// A client may connect without a certificate, but one that it presents must be valid.
    Requested,
    /// A client must present a valid certificate.
    Required,
}

impl ClientAuth {
    /// Parses `none`, `requested` or `required`, in any case.
    #[must_use]
    pub fn parse(value: &str) -> Option<Self> {
        match value.trim().to_ascii_lowercase().as_str() {
            "none" => Some(Self::None),
            "requested" => Some(Self::Requested),
            "required" => Some(Self::Required),
            _ => None,
        }
    }
}

/// The settings of a TLS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerSettings {
    /// The server's key and certificate chain.
    pub key_store: KeyStore,
    /// The CA certificates for client certificates. Required, and read, only with client authentication.
    pub trust_store: Option<TrustStore>,
    /// Whether clients present certificates.
    pub client_auth: ClientAuth,
    /// The enabled versions and cipher suites.
    pub protocols: Protocols,
    /// Application protocols for ALPN, such as `http/1.1`. Empty for Kafka.
    pub alpn_protocols: Vec<Vec<u8>>,
}

impl ServerSettings {
    /// TLS 1.2 and 1.3 without client certificates.
    #[must_use]
    pub fn new(key_store: KeyStore) -> Self {
        Self {
            key_store,
            trust_store: None,
            client_auth: ClientAuth::None,
            protocols: Protocols::default(),
            alpn_protocols: Vec::new(),
        }
    }

    fn client_verifier(&self, trusted: Option<&[u8]>) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        if self.client_auth == ClientAuth::None {
            return Ok(WebPkiClientVerifier::no_client_auth());
        }
        let Some((store, content)) = self.trust_store.as_ref().zip(trusted) else {
            let reason = "client certificates cannot be verified without CA certificates; set ssl.truststore.location";
            return Err(TlsError::invalid("ssl.client.auth", reason));
        };
        let trust = Trust::parse(store, content)?.for_clients();
        if let Some(problem) = &trust.skipped {
            tracing::warn!("a certificate of the trust store is ignored: {problem}");
        }
        let unmarked = trust.unmarked();
        if !unmarked.is_empty() {
            tracing::warn!(
                subjects = ?unmarked,
                "a certificate of the trust store is not marked as a CA's, so it admits only the client that presents \
                 it. {MARK_AS_CA}"
            );
        }
        Ok(Arc::new(ClientVerifier::new(trust, self.client_auth == ClientAuth::Required)))
    }
}

impl Loader for ServerSettings {
    type Content = (key_store::Content, Option<Vec<u8>>);
    type Value = (Arc<ServerConfig>, CertificateInfo);

    fn read(&self) -> Result<Self::Content, TlsError> {
        let trust_store = self.trust_store.as_ref().filter(|_| self.client_auth != ClientAuth::None);
        Ok((self.key_store.read()?, trust_store.map(TrustStore::read).transpose()?))
    }

    fn build(&self, (own, trusted): &Self::Content) -> Result<Self::Value, TlsError> {
        let identity = self.key_store.parse(own)?;
        identity.certificate().check_validity(SystemTime::now()).map_err(|kind| self.key_store.error(kind))?;
        Store::Keys(self.key_store.clone()).register();
        let builder = self.protocols.builder(ServerConfig::builder_with_provider)?;
        let mut config = builder
            .with_client_cert_verifier(self.client_verifier(trusted.as_deref())?)
            .with_cert_resolver(identity.resolver());
        warn_of_expiry();
        config.alpn_protocols.clone_from(&self.alpn_protocols);
        if self.client_auth == ClientAuth::None {
            config.session_storage = ServerSessionMemoryCache::new(SESSIONS_MAX);
            config.send_tls13_tickets = 1;
        } else {
            // A resumed session would skip the check of the client's certificate, which may have expired since, and
            // each cached session would hold a chain whose size the client chooses.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Ok((Arc::new(config), identity.certificate().clone()))
    }
}

/// A server configuration that follows certificate rotation. Established connections are not affected by a reload.
#[derive(Debug)]
pub struct ReloadingServerConfig {
    inner: Reloading<ServerSettings>,
}

impl ReloadingServerConfig {
    /// Loads the stores. This blocks.
    ///
    /// # Errors
    /// [`TlsError`] if a store cannot be used, or the certificate has expired or is not yet valid.
    pub fn load(settings: ServerSettings) -> Result<Self, TlsError> {
        Ok(Self { inner: Reloading::load(settings)? })
    }

    /// The configuration for a new connection. This does no I/O.
    #[must_use]
    pub fn current(&self) -> Arc<ServerConfig> {
        self.inner.current().0
    }

    /// The certificate that new connections are shown.
    #[must_use]
    pub fn certificate(&self) -> CertificateInfo {
        self.inner.current().1
    }

    /// Reads the stores again, and returns whether the configuration was replaced. This blocks.
    ///
    /// # Errors
    /// [`TlsError`] if the new content cannot be used; the previous configuration stays in effect. Every call tries
    /// again, but the same error is returned only once in a row, so the caller can log each one.
    pub fn reload_if_changed(&self) -> Result<bool, TlsError> {
        self.inner.reload_if_changed()
    }
}
