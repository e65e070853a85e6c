//! The state that a member reports: to its peers, and to clients and operators.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::integrity::Standing;
use super::row::{Lineage, Member, NodeId, Row};

/// The message that peers exchange, in both directions. It holds no secret, and may be lost, delayed or repeated.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Status {
    /// The sender.
    pub(crate) member: Member,
    /// Tells the sender's process from another one with a copy of its directory.
    pub(super) incarnation: u64,
    /// Orders the statuses of one incarnation, because requests and responses use different connections and overtake each
    /// other. It is 0 inside the machine, and from a release without it.
    #[serde(default)]
    pub(super) sequence: u64,
    /// The row and the fence that are durable on the sender's disk.
    pub(super) row: Row,
    pub(super) fence: Lineage,
    /// Present while the sender leads the epoch of `row`.
    pub(super) leading: Option<Leading>,
    /// Whether the sender has lost the leader of `row`.
    pub(super) has_lost_leader: bool,
    /// Whether the sender could write the row.
    pub(super) reaches_arbiter: bool,
    /// Whether the sender is shutting down.
    pub(super) is_leaving: bool,
    /// Identifies a failure of one of the sender's logs. The sender fetches nothing until a row records it.
    pub(super) failure: Option<u64>,
    /// See [`super::Event::ProblemsChecked`].
    #[serde(default)]
    pub(super) has_critical_problem: bool,
    pub(super) condition: Condition,
}

impl Status {
    /// A copy to send. `sequence` must be higher than that of any different status that this process has sent.
    pub(crate) fn numbered(&self, sequence: u64) -> Self {
        Self { sequence, ..self.clone() }
    }
}

/// The part of a status that says whether the sender is fit to lead.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Condition {
    pub(super) standing: Standing,
    /// The incarnations of the peers that the sender can connect to.
    pub(super) reaches: BTreeSet<u64>,
    pub(super) protections: BTreeSet<String>,
    pub(super) uses_tls: bool,
    /// See [`super::Event::SourcesChecked`].
    pub(super) reaches_sources: Option<bool>,
}

/// The part of a status that only a leader has.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Leading {
    pub(super) is_serving: bool,
    /// As in [`View`].
    pub(super) in_sync: BTreeSet<NodeId>,
    pub(super) silent: BTreeSet<NodeId>,
    /// The follower that is asked to stand for election now.
    pub(super) successor: Option<NodeId>,
    /// The addresses of nodes that want to join, but that have not responded there.
    pub(super) unreachable: BTreeSet<String>,
    /// While the leader recovers its logs: the members that it waits for.
    #[serde(default)]
    pub(super) waits_for: Option<BTreeSet<NodeId>>,
    /// As in [`View`].
    #[serde(default)]
    pub(super) would_lose_records: bool,
}

/// A member's part in its set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Role {
    /// The row does not list this node and directory yet.
    #[default]
    Joining,
    /// The member follows a leader, or waits for one.
    Follower,
    /// The member is the new leader, and does not serve yet.
    Elected,
    Leader,
    /// The leader accepts no appends, because it is handing over.
    Draining,
}

/// The result of a member's last call of the arbiter. Only `Current` permits elections and changes of the row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum ArbiterState {
    #[default]
    #[error("the membership record has not been read from PostgreSQL yet")]
    Unread,
    #[error("the membership record in PostgreSQL is current")]
    Current,
    #[error("the membership record in PostgreSQL cannot be reached: {0}")]
    Unreachable(String),
    /// `missing` are the members that have not handed in their copies.
    #[error(
        "PostgreSQL failed over or was restored, so the membership record may be out of date. It is repaired when \
         enough members have responded; nodes {missing:?} have not. Start them, or run `pillion cluster repair` if \
         they are lost"
    )]
    Repairing { missing: Vec<NodeId> },
    #[error(
        "PostgreSQL is on timeline {found}, but the replica set has seen timeline {expected}. Check that --cluster \
         names the current primary. If it was restored from a backup, run `pillion cluster repair`"
    )]
    EarlierTimeline { found: u32, expected: u32 },
    #[error(
        "the membership record was written on another PostgreSQL server or database (identifier {expected}, not \
         {found}). Check --cluster. The set follows an upgraded or moved database once every member uses it. If a \
         member is lost, or the database was recreated or restored, run `pillion cluster repair`"
    )]
    OtherSystem { found: i64, expected: i64 },
    #[error(
        "the membership record in PostgreSQL belongs to another cluster, {0}. Check --cluster and cluster.name. If that cluster was \
         created by mistake, stop it and delete its row from pillion_replica_sets"
    )]
    OtherCluster(String),
    #[error(
        "the membership record in PostgreSQL is damaged or was written by a newer pillion. Upgrade this node, or \
         delete the row from pillion_replica_sets so that the members restore it"
    )]
    Unreadable,
    /// Only a node without a copy of the row has this state.
    #[error(
        "PostgreSQL has lost the membership record, and this node joins when the members have restored it. Start \
         them, and run `pillion cluster repair` if one has lost its data. To create a new set instead, stop them and \
         delete the row from pillion_replica_sets"
    )]
    Placeholder,
}

/// The set as one member sees it, for Metadata and `pillion cluster status`. The default is that of a node without a
/// row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct View {
    /// This member.
    pub(crate) node_id: NodeId,
    pub(crate) role: Role,
    /// The leader, once it serves and while this member hears from it. One epoch never has two.
    pub(crate) leader: Option<NodeId>,
    pub(crate) epoch: i32,
    pub(crate) unclean_epoch: Option<i32>,
    pub(crate) preferred_leader: Option<NodeId>,
    /// Ordered by node id.
    pub(crate) members: Vec<Member>,
    /// The settled in-sync set. Those that are also `silent` belong under Metadata's `Elr`, the others under `Isr`.
    pub(crate) in_sync: BTreeSet<NodeId>,
    /// Members that do not respond, and in-sync members that lag or have lost data. A follower has this and `in_sync`
    /// from the leader, if there is one.
    pub(crate) silent: BTreeSet<NodeId>,
    /// The `min.insync.replicas` in force. It is below the configured value until that many members have been in sync.
    pub(crate) floor: usize,
    pub(crate) arbiter: ArbiterState,
    pub(crate) standing: Standing,
    /// Whether this process has read a current row.
    pub(crate) has_reached_arbiter: bool,
    /// Whether all running members have connected to this process while a leader served.
    pub(crate) is_reachable: bool,
    /// Whether another member leads, and cannot connect to its connectors' databases.
    pub(crate) leader_lacks_sources: bool,
    /// While no leader serves: the members that may have committed records which the others lack.
    pub(crate) waiting_for: BTreeSet<NodeId>,
    /// Whether such records are known to exist, but cannot be copied.
    #[serde(default)]
    pub(crate) would_lose_records: bool,
    /// The other running members that have a critical problem.
    #[serde(default)]
    pub(crate) critical_peers: BTreeSet<NodeId>,
    /// The members that lack some of the leader's security settings, with those settings.
    pub(crate) missing_protections: BTreeMap<NodeId, Vec<String>>,
}

impl View {
    /// The in-sync members that keep up. With fewer than `floor`, `acks=all` is refused.
    pub(crate) fn live_in_sync(&self) -> impl Iterator<Item = NodeId> {
        self.in_sync.difference(&self.silent).copied()
    }

    /// Whether commits wait for a silent member, which the floor or an unusable arbiter keeps in the in-sync set.
    pub(crate) fn commits_blocked(&self) -> bool {
        let live = self.live_in_sync().count();
        live < self.in_sync.len() && (live < self.floor || self.arbiter != ArbiterState::Current)
    }
}
