//! The state machine's inputs and outputs, with the guarantees that it needs from its runtime.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::arbiter::{ArbiterError, ArbiterReading, ArbiterRow, SwapOutcome};
use super::command::{Command, CommandError};
use super::integrity::Standing;
use super::row::{MEMBERS_MAX, Member, NodeId, Row, Saved, Secret};
use super::status::Status;

/// A member's identity and configuration.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Settings {
    pub(crate) member: Member,
    /// A random number, new for each process.
    pub(crate) incarnation: u64,
    /// The data directory's cluster id, which becomes the set's if this member creates it.
    pub(crate) cluster_id: String,
    /// Whether the directory holds no data. It then joins a set of any cluster id.
    pub(crate) is_empty: bool,
    /// The first epoch, if this member creates the set. It must be above the leader epoch of every log.
    pub(crate) first_epoch: i32,
    /// The secret, if this member creates the set.
    pub(crate) secret: Secret,
    /// Whether the previous process stopped cleanly. If not, the others go first in the next election.
    pub(crate) stopped_cleanly: bool,
    /// Whether the directory is a member's whose copy of the row is damaged. It then does not create a set.
    pub(crate) has_lost_row: bool,
    /// The security settings that restrict clients, in words.
    pub(crate) protections: BTreeSet<String>,
    /// Whether the member offers TLS. One of release 0.5.0 may not, and the others follow it during an upgrade.
    pub(crate) uses_tls: bool,
    /// `cluster.size`. The leader's value applies.
    pub(crate) size: usize,
    /// `min.insync.replicas`. The leader's value applies.
    pub(crate) floor: usize,
    /// `unclean.leader.election.enable`.
    pub(crate) elects_uncleanly: bool,
    /// `cluster.postgres.lossless`.
    pub(crate) is_lossless: bool,
    /// `cluster.session.timeout.ms`.
    pub(crate) session_timeout_ms: u64,
    /// `replica.lag.time.max.ms`.
    pub(crate) lag_time_max_ms: u64,
}

/// An input of the state machine.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    /// Due at the start, and then at least twenty times per session timeout.
    Tick,
    /// The result of [`Action::Read`].
    Read(Result<ArbiterReading, ArbiterError>),
    /// The result of [`Action::Swap`] or [`Action::Amend`].
    Swapped(Result<SwapOutcome, ArbiterError>),
    /// [`Action::Store`] is durable.
    Stored,
    /// An authenticated peer's status. `dialed` is the address of the [`Action::Send`] that it responds to. It is
    /// `None` for a peer's request, to which the runtime responds with the machine's status after this event.
    Status { status: Box<Status>, dialed: Option<String> },
    /// A connection to this peer address was refused, for a status or for fetching. Silence needs no event.
    Refused { address: String },
    /// The state of the connected followers, once the term of `epoch` has opened its logs, also if there are none.
    ///
    /// It must be measured after every earlier action was carried out, and be the next event. It is due with every
    /// tick, and should follow each acknowledgement at once while the leader is gated or draining. `is_idle`
    /// means that no producer waits for a commit.
    Progress { epoch: i32, is_idle: bool, followers: Vec<FollowerProgress> },
    /// The leader's term of `epoch` cannot continue, for example after a failed catalogue write. An election follows.
    Resigned { epoch: i32 },
    /// A local log is damaged, or its disk is full or stuck. The member hands over, stops fetching and does not stand.
    /// The runtime must keep every acknowledged record until [`Action::Rebuild`]. The failure is not stored, so damage
    /// that a start finds must be reported before the first tick.
    LogFailed,
    /// As [`Event::LogFailed`], but the member keeps fetching, because the leader's deletions free its disk.
    DiskFull,
    /// The disk responds again after [`Event::LogFailed`] or [`Event::DiskFull`], and no log has lost a record.
    LogRecovered,
    /// Opening or copying the logs has removed records that this member may have acknowledged.
    InDoubt,
    /// This follower has every record, and every log start, that the leader of `epoch` had when it connected.
    Verified { epoch: i32 },
    /// The result of [`Action::Compare`]. `standing` is the donor's, or `None` if the comparison failed.
    /// `has_more` means that it has found records which it could not copy.
    Compared { epoch: i32, standing: Option<Standing>, has_copied: bool, has_more: bool },
    /// The dynamic values of [`Settings::floor`] and [`Settings::elects_uncleanly`] have changed.
    Reconfigured { floor: usize, elects_uncleanly: bool },
    /// Whether this member can connect to its connectors' databases; `None` while nobody needs to know.
    SourcesChecked(Option<bool>),
    /// Whether this process has a critical problem. The peers only display that.
    ProblemsChecked(bool),
    /// An operator's command, which gets exactly one [`Action::Answer`] with the same `id`.
    Command { id: u64, command: Command },
    /// The process is to stop. The runtime continues as usual until [`Action::Stop`], at most one session timeout
    /// later.
    Shutdown,
}

/// A connected follower, as its leader measures it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct FollowerProgress {
    pub(crate) node_id: NodeId,
    /// The time for which it has lagged in some log, or 0.
    pub(crate) lag_ms: u64,
    /// Whether it is so close to the log ends that commits could await it without a long pause.
    pub(crate) is_nearly_caught_up: bool,
    /// Whether it has acknowledged, in every log, the current high watermark and the epoch's first offset. It is
    /// ignored for a follower that is not awaited, or is in [`super::View::live_in_sync`].
    pub(crate) is_caught_up: bool,
    /// Whether it has acknowledged the current end of every log. It is ignored unless the leader is gated or draining.
    pub(crate) is_at_log_end: bool,
}

/// A member that may fetch from the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Follower {
    pub(crate) node_id: NodeId,
    pub(crate) directory_id: Uuid,
    /// Changes when the member may have discarded a log.
    pub(crate) failure: Option<u64>,
}

/// A member whose logs an elected one compares with its own.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Donor {
    pub(crate) node_id: NodeId,
    pub(crate) address: String,
    /// If it is not, its logs may have diverged long ago, so they only extend the local ones.
    pub(crate) is_in_sync: bool,
    /// The epoch of the election.
    pub(crate) epoch: i32,
    pub(crate) unclean_epoch: Option<i32>,
}

/// An output of the state machine.
///
/// `Read`, `Swap`, `Amend`, `Store` and `Send` run in the background. The others take effect in order, each before the next
/// [`Event::Progress`]. Other events should continue while a term opens or closes, so that peers do not see silence.
/// A member begins as after [`Action::Idle`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    /// Call the arbiter. Exactly one [`Event::Read`] must follow, with an error after about one session timeout. There
    /// is at most one `Read`, `Swap` or `Amend` at a time.
    Read,
    /// Call the arbiter. Exactly one [`Event::Swapped`] must follow, likewise.
    Swap { expected_version: Option<i64>, row: ArbiterRow },
    /// Call the arbiter. Exactly one [`Event::Swapped`] must follow, likewise.
    Amend { stored: ArbiterRow, document: String },
    /// Replace the saved state atomically, readable only by the owner, and report [`Event::Stored`] once it is durable.
    /// A failure is fatal. There is one at a time. Before the first, the directory takes the row's cluster id.
    Store(Box<Saved>),
    /// Send the machine's current status to a peer, and report [`Event::Status`] or [`Event::Refused`]. If an exchange
    /// with that address is in progress, one more must follow it. Unanswered peers are retried by the machine.
    Send { node_id: NodeId, address: String },
    /// After [`Action::Idle`], take each of the donor's logs that is later than the local one, by its last epoch and then
    /// by its end offset. An in-sync donor must have stopped following earlier epochs. [`Event::Compared`] or
    /// [`Event::Resigned`] must follow, unless another role does.
    Compare(Donor),
    /// End an earlier leadership, or stop fetching so that no further acknowledgement leaves, and only then open a
    /// gated leader's term. Nobody may fetch until the [`Action::Await`] that follows.
    Lead { epoch: i32 },
    /// Set the followers that commits await, and those that may fetch. When a node's entry in `followers` changes or
    /// goes, its connections must be closed and its acknowledgements forgotten. Neither includes the leader.
    Await { awaited: BTreeSet<NodeId>, followers: Vec<Follower> },
    /// The gated leader's row is settled, so a log is committed once every awaited follower has its end.
    Settled,
    /// Open the gate, or accept appends again after [`Action::Drain`].
    Serve,
    /// Refuse clients' appends, and continue to replicate and to acknowledge earlier ones.
    Drain,
    /// End a leader's term or stop fetching from another leader, and fetch from this one, retrying until the next
    /// action. A log may be truncated below its high watermark only if its last batch is of an epoch before
    /// `unclean_epoch`.
    Follow { leader: NodeId, address: String, epoch: i32, unclean_epoch: Option<i32> },
    /// End a leader's term or stop fetching, and be a follower without a leader.
    Idle,
    /// The set no longer relies on this member's data. Discard or recover the failed logs before the next `Follow`.
    Rebuild,
    /// Respond to an [`Event::Command`].
    Answer { id: u64, result: Result<(), CommandError> },
    /// Stop cleanly, after [`Event::Shutdown`]. No action follows.
    Stop,
    /// Stop with an error. No action follows.
    Halt(Refusal),
}

/// The reason that a node cannot be a member.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "the data directory belongs to cluster {own}, but the replica set in PostgreSQL is cluster {found}. Check \
         --cluster and cluster.name. To join that set without this data, start with an empty data directory. If the \
         set should have this data, stop its members, move their data directories aside, delete its row from \
         pillion_replica_sets, and start this node first. Then run `pillion outbox audit`"
    )]
    OtherCluster { own: String, found: String },
    #[error(
        "the data directory holds records that were written outside the replica set. To join the set, start with an \
         empty data directory. To create a new set from this data, choose another cluster.name"
    )]
    NotEmpty,
    #[error(
        "node {node_id} is already running at {address}. Give this node another node.id and an empty data directory"
    )]
    DuplicateNodeId { node_id: NodeId, address: String },
    #[error(
        "node {node_id} already advertises {address}. Set cluster.advertised.listener and advertised.listeners to \
         addresses of this node"
    )]
    DuplicateAddress { node_id: NodeId, address: String },
    #[error(
        "the leader cannot connect to this node at {0}. Set cluster.listener and cluster.advertised.listener so that \
         every member can reach it"
    )]
    Unreachable(String),
    #[error(
        "another data directory has replaced this one as node {0}. Give this node another node.id and an empty data \
         directory"
    )]
    Replaced(NodeId),
    #[error("node {0} was removed from the replica set. To let it rejoin, run `pillion cluster add {0}`")]
    Removed(NodeId),
    #[error(
        "the replica set already has the members {members:?}, and can have at most {MEMBERS_MAX}. To replace one, use \
         its node.id. To add this node, remove a member if necessary, and run `pillion cluster add {node_id}`"
    )]
    Full { node_id: NodeId, members: Vec<NodeId> },
}

impl Refusal {
    /// The reason that a node and directory that `row` does not list may not join, if there is one.
    pub(super) fn of_applicant(row: &Row, applicant: &Member) -> Option<Self> {
        let node_id = applicant.node_id;
        if row.replaced.get(&node_id) == Some(&applicant.directory_id.to_string()) {
            return Some(Self::Replaced(node_id));
        }
        for other in row.members.iter().filter(|other| other.node_id != node_id) {
            let shared = applicant.listeners.values().find(|own| other.listeners.values().any(|taken| taken == *own));
            let address = match shared {
                _ if other.peer_address == applicant.peer_address => other.peer_address.clone(),
                Some(listener) => format!("{}:{}", listener.host, listener.port),
                None => continue,
            };
            return Some(Self::DuplicateAddress { node_id: other.node_id, address });
        }
        let is_invited = row.invited == Some(node_id);
        let seats = if is_invited { MEMBERS_MAX } else { row.size.min(MEMBERS_MAX) };
        if row.member(node_id).is_some() {
            None
        } else if row.removed.contains(&node_id) && !is_invited {
            Some(Self::Removed(node_id))
        } else {
            let members = row.members.iter().map(|member| member.node_id);
            (row.members.len() >= seats).then(|| Self::Full { node_id, members: members.collect() })
        }
    }
}
