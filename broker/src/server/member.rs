//! A broker as a member of a replica set.
//!
//! ```text
//! arbiter, peers, ticks ─► Driver ─► Machine ─► actions ─► Terms ─► Term (one BrokerState, leading or following)
//! ```
//! The driver is one task that never waits for a disk, so a member keeps reporting to its peers while its logs open or
//! close. The directory's lock, the listeners and the counters outlast the terms; everything else ends with each.

pub(crate) mod admin;
mod driver;
mod exchanges;
pub(crate) mod handle;
mod healing;
mod losses;
mod report;
mod saved;
mod service;
pub(crate) mod status;
mod term;
mod terms;
mod tickets;
mod users;

use std::collections::BTreeSet;
use std::sync::Arc;

use pillion_tls::ClientAuth;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::error::{StartError, StopError};
use super::listeners::{self, Listeners, load_security};
use super::observer::BrokerObserver;
use super::storage::Storage;
use crate::api::network::listener::{BoundListener, Listener};
use crate::config::BrokerConfig;
use crate::membership::{self, Address, Arbiter, Machine, Saved, Secret, Settings};
use crate::replication;
use crate::security::authentication::{LoadedSecurity, PeerTls};
use crate::storage::data_directory::DataDirectory;
use crate::storage::disk::Disk;
use driver::Driver;
use handle::{MemberError, Shared};
use saved::Loaded;
use terms::Terms;
use tickets::MemberArbiter;

/// Requests and commands that may wait for the driver.
const QUEUE_LENGTH: usize = 64;

/// A running member. Dropping it aborts the driver, as an unclean stop.
pub(super) struct Member {
    shared: Arc<Shared>,
    driver: JoinSet<Result<(), StopError>>,
    shutdown: DropGuard,
}

/// The state of the data directory before the first term.
struct Found {
    storage: Arc<Storage>,
    saved: Option<Saved>,
    has_lost_row: bool,
    has_data: bool,
    was_stopped_cleanly: bool,
    /// The last leader epoch of data that was written outside any replica set.
    single_node_epoch: Option<i32>,
}

impl Member {
    pub(super) async fn start(
        disk: Arc<dyn Disk>,
        mut config: BrokerConfig,
        arbiter: Arc<dyn Arbiter>,
    ) -> Result<(Self, Listeners, BrokerObserver), MemberError> {
        config.validate_membership()?;
        config.fit_to_replica_set();
        let security = load_security(&config, LoadedSecurity::load).await?;
        let tls = load_security(&config, |_| PeerTls::new()).await?;
        let clients = Listeners::bind(&config, &security).await?;
        let BoundListener { listener, sockets } = listeners::bind(&config.cluster.peer_listener(), None).await?;
        report::peer_listener(&listener);
        let for_search = security.clone();
        let search = move || Found::read(disk, &mut config, for_search).map(|found| (found, config));
        let (found, config) = tokio::task::spawn_blocking(search).await.map_err(|_| StartError::RuntimeEnded)??;
        let ((inputs, input_queue), (commands, command_queue)) =
            (mpsc::channel(QUEUE_LENGTH), mpsc::channel(QUEUE_LENGTH));
        let arbiter = MemberArbiter::new(arbiter, config.cluster.session_timeout);
        let shared = Arc::new(Shared::new(config.clone(), listener.bound, tls, arbiter, inputs, commands));
        let member = found.member(&config, &listener, &clients);
        let peer = replication::PeerId { node_id: config.node_id, directory_id: member.directory_id };
        found.saved.iter().for_each(|saved| shared.stored(saved, peer));
        let mut terms = Terms::new(&shared, Arc::clone(&found.storage), clients.clone(), security);
        let last_epoch = match found.single_node_epoch {
            None if found.has_data => Some(terms.open_first(found.saved.is_some() || found.has_lost_row).await?),
            epoch => epoch,
        };
        let settings = found.settings(&config, member, last_epoch);
        let mut peer_listener = JoinSet::new();
        for socket in sockets.into_iter().filter_map(Arc::into_inner) {
            peer_listener.spawn(replication::serve(socket, Arc::clone(&shared) as _));
        }
        let machine = Machine::new(settings, found.saved, 0);
        let (mut driver, shutdown) = (JoinSet::new(), CancellationToken::new());
        let running = Driver::new(machine, terms, peer, &config);
        driver.spawn(running.run(input_queue, command_queue, peer_listener, shutdown.clone()));
        let (disk, root) = (&found.storage.disk, &config.data_directory);
        let observer = BrokerObserver::new(shared.observed.clone(), Some(Arc::clone(&shared) as _), disk, root);
        Ok((Self { shared, driver, shutdown: shutdown.drop_guard() }, clients, observer))
    }

    /// Fits `config` to this member and keeps it for later terms. Returns the keys that wait for a restart.
    pub(super) async fn reload(&self, config: &mut BrokerConfig) -> Vec<&'static str> {
        config.fit_to_replica_set();
        self.shared.reloaded.notify_one();
        let _opening = self.shared.opening.lock().await;
        let mut settings = self.shared.settings.lock();
        config.fit_to_volume(settings.config().topic_defaults().volume);
        let (reloaded, held_back) = settings.restarted(config);
        *settings = reloaded;
        held_back
    }

    /// Hands over or leaves the in-sync set, and then closes the logs.
    pub(super) async fn shutdown(mut self) -> Result<(), StopError> {
        drop(self.shutdown);
        self.driver.join_next().await.and_then(Result::ok).unwrap_or(Err(StopError::RuntimeEnded))
    }
}

impl Found {
    /// Locks the directory. Data from outside a set is recovered or adopted as by a single node. Blocks.
    fn read(disk: Arc<dyn Disk>, config: &mut BrokerConfig, security: LoadedSecurity) -> Result<Self, MemberError> {
        saved::restore_meta(&*disk, &config.data_directory);
        let storage = Arc::new(Storage::lock(disk, config, DataDirectory::open_as_member)?);
        let directory = storage.directory.lock();
        let (is_member, was_stopped_cleanly) = (directory.is_member(), directory.was_stopped_cleanly());
        let has_data = directory.has_data().map_err(StartError::from)?;
        drop(directory);
        let (saved, has_lost_row) =
            match saved::load(&*storage.disk, &config.data_directory, is_member).map_err(StartError::from)? {
                Loaded::Valid(saved) => (Some(*saved), false),
                Loaded::Damaged => (None, true),
                Loaded::Missing => (None, false),
            };
        if let Some(saved) = &saved {
            storage.directory.lock().join(&saved.row.cluster_id, false).map_err(StartError::from)?;
        }
        let mut single_node_epoch = None;
        if has_data && !is_member {
            let state = storage.open(config.clone(), security, None)?;
            storage.close(&state).map_err(MemberError::Recovery)?;
            single_node_epoch = Some(state.leader_epoch());
        }
        Ok(Self { storage, saved, has_lost_row, has_data, was_stopped_cleanly, single_node_epoch })
    }

    fn member(&self, config: &BrokerConfig, peer: &Listener, clients: &Listeners) -> membership::Member {
        let address =
            |listener: &Listener| Address { host: listener.advertised_host.clone(), port: listener.advertised_port };
        membership::Member {
            node_id: config.node_id,
            directory_id: self.storage.directory.lock().directory_id(),
            peer_address: status::host_and_port(&address(peer)),
            listeners: clients.configured().map(|listener| (listener.name.clone(), address(listener))).collect(),
        }
    }

    fn settings(&self, config: &BrokerConfig, member: membership::Member, last_epoch: Option<i32>) -> Settings {
        Settings {
            member,
            incarnation: rand::random(),
            cluster_id: self.storage.directory.lock().cluster_id().to_owned(),
            is_empty: !self.has_data,
            first_epoch: last_epoch.map_or(0, |epoch| epoch.saturating_add(1)),
            secret: Secret::new(rand::random()),
            stopped_cleanly: self.was_stopped_cleanly || !self.has_data,
            has_lost_row: self.has_lost_row,
            protections: protections(config),
            uses_tls: true,
            size: config.cluster.size,
            floor: config.floor(),
            elects_uncleanly: config.elects_uncleanly(),
            is_lossless: config.cluster.is_lossless,
            session_timeout_ms: config.cluster.session_timeout.as_millis() as u64,
            lag_time_max_ms: config.cluster.lag_time_max.as_millis() as u64,
        }
    }
}

/// The security settings that restrict clients. Members compare these texts, so they must not be reworded.
fn protections(config: &BrokerConfig) -> BTreeSet<String> {
    let authorization = &config.authorization;
    let denies_by_default = authorization.is_enabled() && !authorization.allow_if_no_acl;
    let mut all = vec![
        ("authorizer.class.name".to_owned(), authorization.is_enabled()),
        ("allow.everyone.if.no.acl.found=false".to_owned(), denies_by_default),
    ];
    let (mut all_authenticate, mut all_use_tls) = (true, true);
    for name in config.listeners.iter().map(|listener| &listener.name) {
        let Some(protocol) = config.security_protocol(name) else { continue };
        let needs_certificate = config.authentication.of_listener(name).client_auth(protocol) == ClientAuth::Required;
        let (authenticates, uses_tls) = (protocol.uses_sasl() || needs_certificate, protocol.uses_tls());
        all.extend([(format!("authentication on {name}"), authenticates), (format!("TLS on {name}"), uses_tls)]);
        (all_authenticate, all_use_tls) = (all_authenticate && authenticates, all_use_tls && uses_tls);
    }
    all.push(("authentication on every listener".to_owned(), all_authenticate));
    all.push(("TLS on every listener".to_owned(), all_use_tls));
    all.into_iter().filter_map(|(protection, is_set)| is_set.then_some(protection)).collect()
}
