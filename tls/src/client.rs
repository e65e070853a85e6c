//! A TLS client configuration that follows certificate rotation.

use std::sync::Arc;

use rustls::ClientConfig;

use crate::expiry::Store;
use crate::reloading::{Loader, Reloading};
use crate::trust::Trust;
use crate::verifier::Verifier;
use crate::{KeyStore, Protocols, TlsError, TrustStore, key_store};

/// The certificates that a client trusts.
#[derive(Debug)]
pub enum TrustSource {
    /// A store, which is read again on each reload.
    Store(TrustStore),
    /// Certificates that do not change, such as the system's.
    Fixed(Trust),
}

/// The settings of a TLS client.
#[derive(Debug)]
pub struct ClientSettings {
    /// The certificates that servers are verified against.
    pub trust: TrustSource,
    /// The client's own key and certificate chain.
    pub key_store: Option<KeyStore>,
    /// Whether the server's certificate must name the host.
    pub checks_host_name: bool,
    /// The enabled versions and cipher suites.
    pub protocols: Protocols,
}

impl Loader for ClientSettings {
    type Content = (Vec<u8>, Option<key_store::Content>);
    type Value = Arc<ClientConfig>;

    fn read(&self) -> Result<Self::Content, TlsError> {
        let trusted = if let TrustSource::Store(store) = &self.trust { store.read()? } else { Vec::new() };
        Ok((trusted, self.key_store.as_ref().map(KeyStore::read).transpose()?))
    }

    fn build(&self, (trusted, own): &Self::Content) -> Result<Self::Value, TlsError> {
        if let Some(store) = &self.key_store {
            Store::Keys(store.clone()).register();
        }
        let trust = match &self.trust {
            TrustSource::Store(store) => Trust::parse(store, trusted)?,
            TrustSource::Fixed(trust) => trust.clone(),
        };
        let builder = self.protocols.builder(ClientConfig::builder_with_provider)?;
        let builder = Verifier::new(trust, self.checks_host_name).install(builder);
        Ok(Arc::new(match self.key_store.as_ref().zip(own.as_ref()) {
            Some((store, content)) => builder.with_client_cert_resolver(store.parse(content)?.resolver()),
            None => builder.with_no_client_auth(),
        }))
    }
}

/// The client's counterpart of [`crate::ReloadingServerConfig`], with the same methods.
#[derive(Debug)]
pub struct ReloadingClientConfig(Reloading<ClientSettings>);

impl ReloadingClientConfig {
    /// Loads the stores. This blocks.
    ///
    /// # Errors
    /// [`TlsError`] if a store cannot be used.
    pub fn load(settings: ClientSettings) -> Result<Self, TlsError> {
        Reloading::load(settings).map(Self)
    }

    /// The configuration for a new connection. This does no I/O.
    #[must_use]
    pub fn current(&self) -> Arc<ClientConfig> {
        self.0.current()
    }

    /// Reads the stores again, and returns whether the configuration was replaced. This blocks.
    ///
    /// # Errors
    /// [`TlsError`], once, if the new content cannot be used; the previous configuration stays in effect.
    pub fn reload_if_changed(&self) -> Result<bool, TlsError> {
        self.0.reload_if_changed()
    }
}
