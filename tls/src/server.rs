//! A TLS server configuration that is rebuilt when the content of its files changes.
//!
//! Content is compared, not modification times, so a swapped symbolic link is noticed. A new configuration replaces
//! the old one only if it is complete and valid, so the key and the certificate may change at different moments.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::{Mutex, RwLock};
use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ServerSessionMemoryCache, WebPkiClientVerifier};

use crate::source::Hidden;
use crate::{CertificateInfo, ErrorKind, KeyStore, Protocols, TlsError, TrustStore, key_store};

/// Sessions that can be resumed. Each takes about 200 bytes.
const SESSIONS_MAX: usize = 256;

/// `ssl.client.auth`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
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
#[non_exhaustive]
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

/// The bytes of all stores at one moment.
#[derive(Hash)]
struct Content {
    key_store: key_store::Content,
    trust_store: Option<Vec<u8>>,
}

impl Content {
    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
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

    fn read(&self) -> Result<Content, TlsError> {
        let trust_store = self.trust_store.as_ref().filter(|_| self.client_auth != ClientAuth::None);
        Ok(Content { key_store: self.key_store.read()?, trust_store: trust_store.map(TrustStore::read).transpose()? })
    }

    fn build(&self, content: &Content) -> Result<Loaded, TlsError> {
        let identity = self.key_store.parse(&content.key_store)?;
        identity.certificate().check_validity(SystemTime::now()).map_err(|kind| self.key_store.error(kind))?;
        let builder = self.protocols.builder(ServerConfig::builder_with_provider)?;
        let mut config =
            builder.with_client_cert_verifier(self.client_verifier(content)?).with_cert_resolver(identity.resolver());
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
        let certificate = identity.certificate().clone();
        Ok(Loaded { config: Hidden(Arc::new(config)), certificate, fingerprint: content.fingerprint() })
    }

    fn client_verifier(&self, content: &Content) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        if self.client_auth == ClientAuth::None {
            return Ok(WebPkiClientVerifier::no_client_auth());
        }
        let Some((store, content)) = self.trust_store.as_ref().zip(content.trust_store.as_ref()) else {
            let reason = "client certificates cannot be verified without CA certificates; set ssl.truststore.location";
            return Err(TlsError::invalid("ssl.client.auth", reason));
        };
        let roots = Arc::new(store.parse(content)?);
        let mut builder = WebPkiClientVerifier::builder_with_provider(roots, Arc::new(ring::default_provider()));
        if self.client_auth == ClientAuth::Requested {
            builder = builder.allow_unauthenticated();
        }
        builder.build().map_err(|error| store.error(ErrorKind::Invalid(error.to_string())))
    }
}

#[derive(Debug)]
struct Loaded {
    config: Hidden<Arc<ServerConfig>>,
    certificate: CertificateInfo,
    fingerprint: u64,
}

/// A server configuration that follows certificate rotation. Established connections are not affected by a reload.
#[derive(Debug)]
pub struct ReloadingServerConfig {
    settings: ServerSettings,
    loaded: RwLock<Loaded>,
    /// The message of the last failed reload. The lock also keeps two reloads from overtaking each other.
    reported: Mutex<Option<String>>,
}

impl ReloadingServerConfig {
    /// Loads the stores. This blocks.
    ///
    /// # Errors
    /// [`TlsError`] if a store cannot be used, or the certificate has expired or is not yet valid.
    pub fn load(settings: ServerSettings) -> Result<Self, TlsError> {
        let loaded = RwLock::new(settings.build(&settings.read()?)?);
        Ok(Self { settings, loaded, reported: Mutex::new(None) })
    }

    /// The configuration for a new connection. This does no I/O.
    #[must_use]
    pub fn current(&self) -> Arc<ServerConfig> {
        self.loaded.read().config.0.clone()
    }

    /// The certificate that new connections are shown.
    #[must_use]
    pub fn certificate(&self) -> CertificateInfo {
        self.loaded.read().certificate.clone()
    }

    /// Reads the stores again, and returns whether the configuration was replaced. This blocks.
    ///
    /// # Errors
    /// [`TlsError`] if the new content cannot be used; the previous configuration stays in effect. Every call tries
    /// again, but the same error is returned only once in a row, so the caller can log each one.
    pub fn reload_if_changed(&self) -> Result<bool, TlsError> {
        let mut reported = self.reported.lock();
        let result = self.reload();
        let previous = std::mem::replace(&mut *reported, result.as_ref().err().map(ToString::to_string));
        if previous.is_some() && previous == *reported { Ok(false) } else { result }
    }

    fn reload(&self) -> Result<bool, TlsError> {
        let content = self.settings.read()?;
        let fingerprint = content.fingerprint();
        if fingerprint == self.loaded.read().fingerprint {
            return Ok(false);
        }
        let loaded = self.settings.build(&content)?;
        let (subject, issuer) = (loaded.certificate.subject(), loaded.certificate.issuer());
        tracing::debug!(?subject, ?issuer, "reloaded the TLS key store and trust store");
        *self.loaded.write() = loaded;
        Ok(true)
    }
}
