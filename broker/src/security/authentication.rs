//! Establishes the principal of a connection: client certificates and the SASL mechanisms.
//!
//! Invariants: a response to a failed login is the same whether or not the user exists, secrets are compared in
//! constant time, and no password or token reaches a log. A setting that cannot be honoured prevents the start.

pub(crate) mod bootstrap;
pub(crate) mod credentials;
mod error;
pub(crate) mod exchange;
mod internal;
pub(crate) mod jaas;
pub(crate) mod key_set;
mod listener;
pub(crate) mod oauth;
mod peer;
pub(crate) mod plain;
pub(crate) mod principal_mapping;
pub(crate) mod scram;
mod signature;
#[cfg(test)]
mod tests;
pub(crate) mod token;
pub(crate) mod warnings;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::config::BrokerConfig;
use crate::metadata::catalogue::{Catalogue, CatalogueError};
use credentials::Credentials;
pub use error::SecurityConfigError;
pub use internal::InternalAccess;
pub(crate) use internal::InternalToken;
pub(crate) use listener::{ListenerSecurity, SaslSettings, TlsSettings};
pub(crate) use peer::PeerTls;

/// The interval at which key stores and key sets are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Threads that derive keys or run TLS handshakes at one time.
const COMPUTING_THREADS: usize = 2;

/// The authentication state that all connections share.
pub(crate) struct Authentication {
    pub(crate) credentials: Credentials,
    /// The configured listeners, in order.
    pub(crate) listeners: Vec<Arc<ListenerSecurity>>,
    computing: Arc<Semaphore>,
}

impl Authentication {
    pub(crate) fn new(credential_bytes_max: usize) -> Self {
        let computing = Arc::new(Semaphore::new(COMPUTING_THREADS));
        Self { credentials: Credentials::new(credential_bytes_max), listeners: Vec::new(), computing }
    }

    /// Loads the stored credentials, and creates the configured users. Blocks.
    pub(crate) fn open(&mut self, security: LoadedSecurity, catalogue: &Catalogue) -> Result<(), CatalogueError> {
        self.listeners = security.listeners;
        self.load_users(&security.users, catalogue)
    }

    /// Loads the stored credentials. If the catalogue accepts writes, this also creates `users`. Blocks.
    pub(crate) fn load_users(&self, users: &bootstrap::Users, catalogue: &Catalogue) -> Result<(), CatalogueError> {
        let has_logins = self.listeners.iter().any(|listener| listener.sasl.is_some());
        self.credentials.load(catalogue, has_logins && catalogue.accepts_writes())?;
        users.apply(&self.credentials, catalogue);
        Ok(())
    }

    /// Runs cryptography that takes milliseconds off the event loop. Returns `None` if the runtime is shutting down.
    pub(crate) async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let permit = Arc::clone(&self.computing).acquire_owned().await.ok()?;
        let work = move || {
            let _permit = permit;
            work()
        };
        tokio::task::spawn_blocking(work).await.ok()
    }

    /// Whether there are key stores or key sets to keep up to date.
    pub(crate) fn needs_polling(&self) -> bool {
        self.listeners.iter().any(|listener| listener.tls.is_some() || listener.key_set().is_some())
    }

    /// Keeps key stores and key sets up to date. It never returns.
    pub(crate) async fn poll(&self) {
        loop {
            for key_set in self.listeners.iter().filter_map(|listener| listener.key_set()) {
                key_set.refresh_if_due().await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            self.reload_certificates().await;
        }
    }

    /// Reads key stores and key sets again now.
    pub(crate) async fn reload(&self) {
        self.reload_certificates().await;
        for key_set in self.listeners.iter().filter_map(|listener| listener.key_set()) {
            key_set.refresh().await;
        }
    }

    async fn reload_certificates(&self) {
        for listener in self.listeners.iter().filter(|listener| listener.tls.is_some()) {
            let listener = Arc::clone(listener);
            // It fails only while the runtime shuts down.
            let _ = tokio::task::spawn_blocking(move || listener.reload_certificate()).await;
        }
    }
}

/// The security settings of a broker, with the files that they name loaded.
#[derive(Clone)]
pub(crate) struct LoadedSecurity {
    pub(crate) listeners: Vec<Arc<ListenerSecurity>>,
    users: bootstrap::Users,
}

impl LoadedSecurity {
    /// Blocks.
    pub(crate) fn load(config: &BrokerConfig) -> Result<Self, SecurityConfigError> {
        let listeners = config.listeners.iter().map(|listener| ListenerSecurity::load(config, &listener.name));
        let listeners = listeners.map(|listener| listener.map(Arc::new)).collect::<Result<_, _>>()?;
        Ok(Self { listeners, users: bootstrap::Users::load(config)? })
    }
}

impl BrokerConfig {
    /// Checks the TLS and SASL settings of all listeners, as a start does. This reads the key stores and the other
    /// files that they name, so it blocks. It does not use the network.
    ///
    /// # Errors
    /// [`SecurityConfigError`] for the first setting that is missing, invalid or not supported.
    pub fn validate_security(&self) -> Result<(), SecurityConfigError> {
        LoadedSecurity::load(self).map(drop)
    }
}
