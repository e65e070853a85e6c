//! The clients' listeners, which stay bound for the life of a broker.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::error::StartError;
use crate::api::connection::SecuredListener;
use crate::api::network::listener::{BoundListener, Listener};
use crate::config::{BrokerConfig, ListenerConfig, SecurityProtocol};
use crate::security::authentication::{
    InternalAccess, InternalToken, ListenerSecurity, LoadedSecurity, SecurityConfigError,
};

/// The most connections that one call closes on each socket.
const CLOSED_MAX: usize = 256;

/// The configured listeners, and the internal one if this process could not use a configured one freely.
#[derive(Clone)]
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
        if !config.needs_internal_listener
            && !config.authorization.is_enabled()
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

    pub(super) fn configured(&self) -> impl Iterator<Item = &Listener> {
        self.bound.iter().filter(|listener| !listener.is_internal).map(|listener| &*listener.bound.listener)
    }

    /// The names and bound addresses of the configured listeners.
    pub(super) fn addresses(&self) -> Vec<(String, SocketAddr)> {
        self.configured().map(|listener| (listener.name.clone(), listener.bound)).collect()
    }

    pub(super) fn first_advertised_address(&self) -> String {
        let Listener { advertised_host: host, advertised_port: port, .. } = &*self.bound[0].bound.listener;
        pillion_settings::address::join(host, port)
    }

    /// Closes the connections that wait to be accepted, so that their clients try another broker.
    pub(super) fn close_waiting_connections(&self) {
        let mut context = Context::from_waker(Waker::noop());
        for socket in self.bound.iter().flat_map(|listener| &listener.bound.sockets) {
            for _ in 0..CLOSED_MAX {
                let Poll::Ready(Ok(_)) = socket.poll_accept(&mut context) else { break };
            }
        }
    }
}
