//! The public handle of a member, and the state that it shares with the driver and the peer listener.

use std::any::Any;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::status::ReplicaSetStatus;
use super::tickets::MemberArbiter;
use crate::config::{BrokerConfig, ConfigError, SettingsInForce};
use crate::membership::{Command, CommandError, Role, Saved, Standing, Status, View};
use crate::replication::{CopyProgress, Credentials, Endpoint, Leader, PeerClient, PeerId};
use crate::security::authentication::PeerTls;
use crate::server::error::{StartError, StopError};
use crate::server::observer::{BrokerObserver, Membership, Observed, Unready};
use crate::state::cluster::PendingCommand;

/// The reason that a member did not start, or has halted.
#[derive(Debug, Error)]
pub enum MemberError {
    /// A setting is not possible in a replica set.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The broker did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A single node's data could not be synced before it becomes a member's.
    #[error("cannot prepare the data directory for a replica set")]
    Recovery(#[source] StopError),
    /// The set refuses this node, or the node refuses to lose committed records. The text gives the cause and the fix.
    #[error("{0}")]
    Halted(String),
}

/// A change of a replica set that an operator requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaSetCommand {
    /// Hands the leadership over, and succeeds once the successor serves.
    Switchover {
        /// The successor; `None` for the preferred leader or any in-sync follower.
        to: Option<i32>,
    },
    /// Allows a node to join although the set has `cluster.size` members or has removed it.
    Add {
        /// Its `node.id`.
        node_id: i32,
    },
    /// Removes a follower, which then halts.
    Remove {
        /// Its `node.id`.
        node_id: i32,
    },
    /// Writes the newest row of the reachable members to the arbiter, without waiting for the others.
    Repair,
    /// Makes a member the leader, and loses the records that it lacks.
    ElectUnclean {
        /// Its `node.id`.
        node_id: i32,
    },
}

impl From<ReplicaSetCommand> for Command {
    fn from(command: ReplicaSetCommand) -> Self {
        match command {
            ReplicaSetCommand::Switchover { to } => Self::Switchover { to },
            ReplicaSetCommand::Add { node_id } => Self::Add { node_id },
            ReplicaSetCommand::Remove { node_id } => Self::Remove { node_id },
            ReplicaSetCommand::Repair => Self::Repair,
            ReplicaSetCommand::ElectUnclean { .. } => Self::ElectUnclean,
        }
    }
}

/// The reason that a command or a request for the status failed. The message gives the cause and the fix.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct ReplicaSetError(String);

impl ReplicaSetError {
    pub(super) fn new(message: impl ToString) -> Self {
        Self(message.to_string())
    }

    /// Whether the members did not find the operator's proof in their database. A change of the row may have removed it.
    #[must_use]
    pub fn is_unproven(&self) -> bool {
        *self == Self::new(CommandError::OtherDatabase)
    }
}

/// A member's view of its replica set. It is cheap to clone, and does not keep the broker running.
#[derive(Clone)]
pub struct ReplicaSet(Arc<Shared>);

impl BrokerObserver {
    /// The broker's replica set, if it is a member of one. While a member changes its role, which takes a moment, the
    /// other methods return what they do for a stopped broker, except for [`BrokerObserver::unready`].
    #[must_use]
    pub fn replica_set(&self) -> Option<ReplicaSet> {
        (self.membership.clone()? as Arc<dyn Any + Send + Sync>).downcast().ok().map(ReplicaSet)
    }
}

impl ReplicaSet {
    /// The set as this member sees it now.
    #[must_use]
    pub fn status(&self) -> ReplicaSetStatus {
        self.0.status()
    }

    /// The bound address of `cluster.listener`.
    #[must_use]
    pub fn peer_address(&self) -> SocketAddr {
        self.0.peer_address
    }

    /// The epoch in which this member accepts writes as the leader; `None` whenever it does not.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Option<i32>> {
        self.0.leadership.subscribe()
    }

    /// Whether the leader is another member that cannot connect to its connectors' databases.
    #[must_use]
    pub fn leader_lacks_sources(&self) -> bool {
        self.0.view.borrow().leader_lacks_sources
    }

    /// Reports whether this member can connect to them, or `None` if that was not checked. A leader that cannot hands over
    /// to a member that can.
    pub async fn report_sources(&self, are_reachable: Option<bool>) {
        let _ = self.0.inputs.send(Input::SourcesChecked(are_reachable)).await;
    }

    /// Completes if the member halts. It then serves nothing, and [`crate::RunningBroker::shutdown`] should follow.
    pub async fn halted(&self) -> MemberError {
        let mut halt = self.0.halt.subscribe();
        let reason = halt.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        MemberError::Halted(reason.unwrap_or_default())
    }

    /// Runs a command on this member. [`crate::ReplicaSetAdmin`] finds the member that must run it.
    ///
    /// # Errors
    /// [`ReplicaSetError`], for example if only the leader can run the command.
    pub async fn execute(&self, command: ReplicaSetCommand) -> Result<(), ReplicaSetError> {
        match command {
            ReplicaSetCommand::ElectUnclean { node_id } if node_id != self.0.view.borrow().node_id => {
                Err(ReplicaSetError::new(format!("only node {node_id} can elect itself. Run the command there")))
            }
            _ => self.0.command(command.into()).await.map_err(ReplicaSetError::new),
        }
    }

    /// Notifies the other members of whether this process has a critical problem. Repeat it, because a busy member drops it.
    pub fn share_verdict(&self, is_critical: bool) {
        let _ = self.0.inputs.try_send(Input::ProblemsChecked(is_critical));
    }

    /// Sets the advice that an empty member gives instead of an election, until it has seen a leader.
    pub fn advise_restore(&self, advice: String) {
        self.0.local.lock().restore_advice = Some(advice);
    }
}

impl Membership for Shared {
    /// While a member is unready, no other one should be restarted. An election does not make the others unready, so
    /// that clients can always find the next leader through them.
    fn unready(&self) -> Option<Unready> {
        let (local, view) = (self.local.lock().clone(), Arc::clone(&self.view.borrow()));
        let is_in_sync = view.live_in_sync().any(|node_id| node_id == view.node_id);
        if self.inputs.is_closed() {
            Some(Unready::Stopped)
        } else if view.role == Role::Joining || !local.has_seen_leader {
            Some(Unready::Loading("replica set's state, and waits for a leader"))
        } else if !view.has_reached_arbiter {
            Some(Unready::Loading("membership record, and has not reached it in PostgreSQL"))
        } else if local.failure.is_some() || !is_in_sync || view.standing != Standing::Verified {
            Some(Unready::Loading("copy of the leader's logs, and is not in sync"))
        } else if !view.is_reachable {
            Some(Unready::Loading(
                "replica set's state, and waits until the other members reach cluster.advertised.listener",
            ))
        } else {
            None
        }
    }
}

/// A message for the driver.
pub(super) enum Input {
    /// A peer's status, and the channel for this member's.
    Status(Box<Status>, oneshot::Sender<Status>),
    /// The fetcher's connection to this address was refused.
    Refused(String),
    /// The fetcher may have been verified.
    Verified,
    SourcesChecked(Option<bool>),
    ProblemsChecked(bool),
}

/// The member's own condition, as the driver last found it.
#[derive(Clone, Default)]
pub(super) struct Local {
    pub(super) copy: Option<CopyProgress>,
    pub(super) failure: Option<String>,
    pub(super) has_seen_leader: bool,
    restore_advice: Option<String>,
    /// The epoch of the row on the disk. No log has a later one.
    pub(super) stored_epoch: Option<i32>,
    /// While this member neither leads nor changes its term: the epoch before which it acknowledges nothing more, and
    /// whether its logs are open.
    pub(super) following: Option<(i32, bool)>,
}

/// The parts of the current term that others reach. A term removes them when it ends.
#[derive(Clone, Default)]
pub(super) struct Links {
    /// The term's tasks, which forwarded requests join.
    pub(super) tasks: Option<TaskTracker>,
    pub(super) fetch_service: Option<Arc<Leader>>,
    /// The leader that requests are forwarded to, until the token is cancelled.
    pub(super) leader: Option<(Arc<PeerClient>, CancellationToken)>,
}

pub(super) struct Shared {
    /// The configuration without the catalogue's dynamic settings.
    pub(super) settings: Mutex<SettingsInForce>,
    /// Held from when a term reads the settings until observers see it, so that a reload reaches every term.
    pub(super) opening: tokio::sync::Mutex<()>,
    /// Notified at each reload.
    pub(super) reloaded: tokio::sync::Notify,
    peer_address: SocketAddr,
    pub(super) tls: PeerTls,
    pub(super) arbiter: MemberArbiter,
    pub(super) credentials: Mutex<Option<Credentials>>,
    pub(super) inputs: mpsc::Sender<Input>,
    pub(super) commands: mpsc::Sender<PendingCommand>,
    pub(super) view: watch::Sender<Arc<View>>,
    pub(super) leadership: watch::Sender<Option<i32>>,
    pub(super) halt: watch::Sender<Option<String>>,
    pub(super) local: Mutex<Local>,
    pub(super) links: Mutex<Links>,
    pub(super) observed: Observed,
}

impl Shared {
    pub(super) fn new(
        config: BrokerConfig,
        peer_address: SocketAddr,
        tls: PeerTls,
        arbiter: MemberArbiter,
        inputs: mpsc::Sender<Input>,
        commands: mpsc::Sender<PendingCommand>,
    ) -> Self {
        let view = watch::Sender::new(Arc::new(View { node_id: config.node_id, ..View::default() }));
        let settings = Mutex::new(SettingsInForce::new(config, [], []));
        let (opening, reloaded, credentials, leadership, halt, local, links, observed) = Default::default();
        Self {
            settings,
            opening,
            reloaded,
            peer_address,
            tls,
            arbiter,
            credentials,
            inputs,
            commands,
            view,
            leadership,
            halt,
            local,
            links,
            observed,
        }
    }

    pub(super) fn config(&self) -> BrokerConfig {
        self.settings.lock().config().clone()
    }

    /// Takes in a row that is on the disk.
    pub(super) fn stored(&self, saved: &Saved, own: PeerId) {
        let first = || Credentials::new(&saved.row.cluster_id, saved.secret.as_bytes(), Some(own));
        self.credentials.lock().get_or_insert_with(first).allow_plaintext(saved.row.allows_plaintext);
        self.local.lock().stored_epoch = Some(saved.row.epoch);
    }

    /// Returns `None` until a row is stored.
    pub(super) fn endpoint(&self, node_id: i32, address: String) -> Option<Endpoint> {
        let tls = Some(Arc::clone(&self.tls.client));
        Some(Endpoint { node_id, address, credentials: self.credentials.lock().clone()?, tls })
    }

    pub(super) async fn command(&self, command: Command) -> Result<(), CommandError> {
        let (reply, outcome) = oneshot::channel();
        self.commands.try_send((command, reply)).map_err(|_| CommandError::Busy)?;
        outcome.await.unwrap_or(Err(CommandError::TimedOut))
    }

    pub(super) fn status(&self) -> ReplicaSetStatus {
        let (view, local) = (Arc::clone(&self.view.borrow()), self.local.lock().clone());
        let fetch_service = self.links.lock().fetch_service.clone();
        let lag_records = |node_id| match &fetch_service {
            Some(_) if node_id == view.node_id => Some(0),
            Some(service) => service.lag_records(node_id),
            None => local.copy.filter(|_| node_id == view.node_id).map(|copy| copy.lag_records),
        };
        let name = self.settings.lock().config().cluster.name.clone();
        let status = ReplicaSetStatus::of(name, &view, lag_records);
        ReplicaSetStatus {
            copied_bytes: local.copy.map_or(0, |copy| copy.copied_bytes),
            log_failure: local.failure,
            restore_advice: self.restore_advice(),
            ..status
        }
    }

    pub(super) fn restore_advice(&self) -> Option<String> {
        let local = self.local.lock();
        if local.has_seen_leader { None } else { local.restore_advice.clone() }
    }
}
