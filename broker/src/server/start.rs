//! Starting and stopping a broker.

use std::net::SocketAddr;
use std::sync::Arc;

use super::error::{StartError, StopError};
use super::listeners::{Listeners, load_security};
use super::member::Member;
use super::member::handle::{MemberError, ReplicaSet};
use super::observer::{BrokerObserver, Observed};
use super::serving::Serving;
use super::storage::Storage;
use crate::config::{BrokerConfig, Durability};
use crate::membership::Arbiter;
use crate::security::authentication::bootstrap::Users;
use crate::security::authentication::{InternalAccess, LoadedSecurity};
use crate::storage::data_directory::DataDirectory;
use crate::storage::disk::{Disk, RealDisk};

/// A broker to be started.
pub struct Broker;

/// A broker that serves. Dropping it without [`RunningBroker::shutdown`] ends it too, as an unclean stop.
pub struct RunningBroker {
    addresses: Vec<(String, SocketAddr)>,
    advertised_address: String,
    internal_access: Option<InternalAccess>,
    observer: BrokerObserver,
    node: Node,
}

enum Node {
    Single(Serving, Box<Storage>),
    Member(Member),
}

/// Logs the warnings about these settings that a start would log. It binds no address and resolves no name.
pub fn log_start_warnings(config: &BrokerConfig) {
    let Ok(security) = LoadedSecurity::load(config) else { return };
    for (listener, security) in config.listeners.iter().zip(&security.listeners) {
        listener.bind.parse().into_iter().for_each(|address| security.warn_if_open(address));
    }
    warn_if_not_durable(config);
}

fn warn_if_not_durable(config: &BrokerConfig) {
    if config.durability == Durability::Async {
        tracing::warn!("log.durability=async: acknowledged records can be lost in a power failure");
    }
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
        warn_if_not_durable(&config);
        let open = move || {
            let storage = Storage::lock(disk, &mut config, DataDirectory::open)?;
            Ok::<_, StartError>((storage.open(config, security, None)?, storage))
        };
        let (state, storage) = tokio::task::spawn_blocking(open).await.map_err(|_| StartError::RuntimeEnded)??;
        let mut serving = Serving::new(state);
        serving.start_coordinators();
        if !serving.state.config.declared_topics.is_empty() {
            let state = Arc::clone(&serving.state);
            let declaring = serving.tasks.spawn_blocking(move || {
                state.create_declared_topics();
                state.grow_declared_topics();
            });
            declaring.await.map_err(|_| StartError::RuntimeEnded)?;
        }
        serving.start_maintenance();
        let verifier = serving.start_verifier();
        serving.spawn(async move {
            // A single node has no other copy, so it only reports.
            loop {
                verifier.next_finding().await;
            }
        });
        serving.accept_clients(&listeners);
        let observed = Observed::default();
        observed.show(&serving.state, &serving.resources);
        let observer = BrokerObserver::new(observed, None, &storage.disk, serving.state.data_directory());
        Ok(RunningBroker::new(listeners, observer, Node::Single(serving, Box::new(storage))))
    }

    /// Starts a broker as a member of the replica set whose row `arbiter` holds. The first member creates the set and
    /// keeps its data, and nodes with empty data directories join it.
    ///
    /// This returns without waiting for the arbiter or the other members. [`RunningBroker::replica_set`] reports the
    /// progress, and a refusal by the set.
    ///
    /// # Errors
    /// [`MemberError`]; nothing is left running then.
    pub async fn start_member(config: BrokerConfig, arbiter: Arc<dyn Arbiter>) -> Result<RunningBroker, MemberError> {
        Self::start_member_on(Arc::new(RealDisk), config, arbiter).await
    }

    /// Starts a member on a disk of the caller's.
    ///
    /// # Errors
    /// As [`Broker::start_member`].
    pub async fn start_member_on(
        disk: Arc<dyn Disk>,
        config: BrokerConfig,
        arbiter: Arc<dyn Arbiter>,
    ) -> Result<RunningBroker, MemberError> {
        let (member, listeners, observer) = Member::start(disk, config, arbiter).await?;
        Ok(RunningBroker::new(listeners, observer, Node::Member(member)))
    }
}

impl RunningBroker {
    fn new(listeners: Listeners, observer: BrokerObserver, node: Node) -> Self {
        Self {
            addresses: listeners.addresses(),
            advertised_address: listeners.first_advertised_address(),
            internal_access: listeners.internal_access,
            observer,
            node,
        }
    }

    /// The broker's replica set, if it was started as a member of one.
    #[must_use]
    pub fn replica_set(&self) -> Option<ReplicaSet> {
        self.observer.replica_set()
    }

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
        self.observer.observed().resources.upgrade().map_or(0, |resources| resources.memory.in_use())
    }

    /// Takes from another configuration what can be changed while the broker runs; what was changed by requests stays
    /// in force over it. Answers the keys that differ and wait for the next start.
    ///
    /// The key stores, trust stores, key sets and SCRAM users file that the broker started with are read again.
    ///
    /// # Errors
    /// [`StopError::RuntimeEnded`].
    pub async fn reload(&self, mut config: BrokerConfig) -> Result<Vec<&'static str>, StopError> {
        let held_back = match &self.node {
            Node::Single(..) => Vec::new(),
            Node::Member(member) => member.reload(&mut config).await,
        };
        let Some(state) = self.observer.observed().state.upgrade() else { return Ok(held_back) };
        config.fit_to_volume(state.config.topic_defaults().volume);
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

    pub(super) async fn drain(&self) {
        if let Node::Single(serving, _) = &self.node {
            serving.drain().await;
        }
    }

    /// Stops cleanly: the next start finds nothing to recover. A replica set's leader hands over first.
    ///
    /// # Errors
    /// [`StopError`] when something could not be synced; the next start recovers then.
    pub async fn shutdown(self) -> Result<(), StopError> {
        let (serving, storage) = match self.node {
            Node::Single(serving, storage) => (serving, storage),
            Node::Member(member) => return member.shutdown().await,
        };
        let state = serving.stop().await;
        let close = move || storage.close(&state);
        tokio::task::spawn_blocking(close).await.map_err(|_| StopError::RuntimeEnded)?
    }

    /// The `host:port` that the broker's first listener advertises.
    pub fn advertised_address(&self) -> &str {
        &self.advertised_address
    }
}
