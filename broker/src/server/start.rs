//! Starting and stopping a broker.

use std::net::SocketAddr;
use std::sync::Arc;

use super::error::{StartError, StopError};
use super::listeners::{Listeners, load_security};
use super::observer::BrokerObserver;
use super::serving::Serving;
use super::storage::Storage;
use crate::config::{BrokerConfig, Durability};
use crate::security::authentication::bootstrap::Users;
use crate::security::authentication::{InternalAccess, LoadedSecurity};
use crate::storage::disk::{Disk, RealDisk};

/// A broker to be started.
pub struct Broker;

/// A broker that serves. Dropping it without [`RunningBroker::shutdown`] ends it too, as an unclean stop.
pub struct RunningBroker {
    addresses: Vec<(String, SocketAddr)>,
    internal_access: Option<InternalAccess>,
    observer: BrokerObserver,
    serving: Serving,
    storage: Storage,
}

impl Broker {
    /// Starts a broker on the operating system's files. Must be called inside a tokio runtime with its time and
    /// I/O drivers.
    ///
    /// # Errors
    /// [`StartError`]; nothing is left running then.
    pub async fn start(config: BrokerConfig) -> Result<RunningBroker, StartError> {
        Self::start_on(Arc::new(RealDisk), config).await
    }

    /// Starts a broker on a disk of the caller's.
    ///
    /// # Errors
    /// As [`Broker::start`].
    pub async fn start_on(disk: Arc<dyn Disk>, mut config: BrokerConfig) -> Result<RunningBroker, StartError> {
        let security = load_security(&config, LoadedSecurity::load).await?;
        let listeners = Listeners::bind(&config, &security).await?;
        if config.durability == Durability::Async {
            tracing::warn!("log.durability=async: acknowledged records can be lost in a power failure");
        }
        let open = move || {
            let storage = Storage::lock(disk, &mut config)?;
            Ok::<_, StartError>((storage.open(config, security)?, storage))
        };
        let (state, storage) = tokio::task::spawn_blocking(open).await.map_err(|_| StartError::RuntimeEnded)??;
        let mut serving = Serving::new(state);
        serving.start_coordinators();
        serving.start_maintenance();
        serving.accept_clients(&listeners);
        let observer = BrokerObserver::new(&serving.state, &serving.resources);
        Ok(RunningBroker {
            addresses: listeners.addresses(),
            internal_access: listeners.internal_access,
            observer,
            serving,
            storage,
        })
    }
}

impl RunningBroker {
    /// Where each listener is bound, by its name.
    #[must_use]
    pub fn addresses(&self) -> &[(String, SocketAddr)] {
        &self.addresses
    }

    /// Where the first listener is bound.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.addresses[0].1
    }

    /// The way in for code in this process. It exists if a listener is not PLAINTEXT or there is an authorizer;
    /// otherwise, [`RunningBroker::address`] needs no credentials.
    #[must_use]
    pub fn internal_access(&self) -> Option<InternalAccess> {
        self.internal_access.clone()
    }

    /// Looks at it from outside: what it has counted, and whether it is ready.
    #[must_use]
    pub fn observer(&self) -> BrokerObserver {
        self.observer.clone()
    }

    /// Bytes of large requests that are being received or worked on: what `queued.max.request.bytes` bounds.
    #[must_use]
    pub fn request_bytes_in_use(&self) -> usize {
        self.serving.resources.memory.in_use()
    }

    /// Takes from another configuration what can be changed while the broker runs; what was changed by requests stays
    /// in force over it. Answers the keys that differ and wait for the next start.
    ///
    /// The key stores, trust stores, key sets and SCRAM users file that the broker started with are read again.
    ///
    /// # Errors
    /// [`StopError::RuntimeEnded`].
    pub async fn reload(&self, mut config: BrokerConfig) -> Result<Vec<&'static str>, StopError> {
        config.fit_to_volume(self.serving.state.config.topic_defaults().volume);
        let state = Arc::clone(&self.serving.state);
        state.authentication.reload().await;
        let reloaded = tokio::task::spawn_blocking(move || {
            match Users::load(&state.config) {
                Ok(users) => users.apply(&state.authentication.credentials, &state.catalogue),
                Err(error) => tracing::warn!("{error}. The SCRAM users stay as they are"),
            }
            state.reload_settings(&config)
        });
        reloaded.await.map_err(|_| StopError::RuntimeEnded)
    }

    /// Stops cleanly: the next start finds nothing to recover.
    ///
    /// # Errors
    /// [`StopError`] when something could not be synced; the next start recovers then.
    pub async fn shutdown(self) -> Result<(), StopError> {
        let Self { serving, storage, .. } = self;
        let state = serving.stop().await;
        let close = move || storage.close(&state);
        tokio::task::spawn_blocking(close).await.map_err(|_| StopError::RuntimeEnded)?
    }
}
