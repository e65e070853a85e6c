//! The clients' listeners, which stay bound for the life of a broker.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use super::error::StartError;
use crate::api::connection::SecuredListener;
use crate::api::network::listener::BoundListener;
use crate::config::{BrokerConfig, ListenerConfig, SecurityProtocol};
use crate::security::authentication::{
    InternalAccess, InternalToken, ListenerSecurity, LoadedSecurity, SecurityConfigError,
};

/// The configured listeners, and the internal one if this process could not use a configured one freely.
pub(super) struct Listeners {
    pub(super) bound: Vec<SecuredListener>,
    pub(super) internal_access: Option<InternalAccess>,
}

/// Reads the files that security settings name, on a blocking thread.
pub(super) async fn load_security<T: Send + 'static>(
    config: &BrokerConfig,
    load: fn(&BrokerConfig) -> Result<T, SecurityConfigError>,
) -> Result<T, StartError> {
    let bind = config.listeners.first().ok_or(StartError::NoListener)?.bind.clone();
    let config = config.clone();
    let loaded = tokio::task::spawn_blocking(move || load(&config)).await.map_err(|_| StartError::RuntimeEnded)?;
    loaded.map_err(|error| StartError::Listen { bind, source: io::Error::new(io::ErrorKind::InvalidInput, error) })
}

pub(super) async fn bind(
    listener: &ListenerConfig,
    send_buffer_bytes: Option<usize>,
) -> Result<BoundListener, StartError> {
    let failed = |source| StartError::Listen { bind: listener.bind.clone(), source };
    BoundListener::bind(listener, send_buffer_bytes).await.map_err(failed)
}

impl Listeners {
    pub(super) async fn bind(config: &BrokerConfig, security: &LoadedSecurity) -> Result<Self, StartError> {
        let mut listeners = Vec::new();
        for (listener, security) in config.listeners.iter().zip(&security.listeners) {
            let bound = bind(listener, config.send_buffer_bytes).await?;
            security.warn_if_open(bound.listener.bound);
            listeners.push(SecuredListener { bound, security: Arc::clone(security), is_internal: false });
        }
        if !config.authorization.is_enabled()
            && !config.has_listener(|protocol| protocol != SecurityProtocol::Plaintext)
        {
            return Ok(Self { bound: listeners, internal_access: None });
        }
        let internal =
            ListenerConfig { name: "PILLION_INTERNAL".to_owned(), bind: "127.0.0.1:0".to_owned(), advertised: None };
        let bound = bind(&internal, config.send_buffer_bytes).await?;
        let (token, access) = InternalToken::generate(bound.listener.bound);
        let security = Arc::new(ListenerSecurity::internal(config, &internal.name, token));
        listeners.push(SecuredListener { bound, security, is_internal: true });
        Ok(Self { bound: listeners, internal_access: Some(access) })
    }

    /// The names and bound addresses of the configured listeners.
    pub(super) fn addresses(&self) -> Vec<(String, SocketAddr)> {
        let configured = self.bound.iter().filter(|listener| !listener.is_internal);
        configured.map(|one| (one.bound.listener.name.clone(), one.bound.listener.bound)).collect()
    }
}
