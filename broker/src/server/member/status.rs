//! A replica set as one member sees it, for operators.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::membership::{Address, ArbiterState, Member, NodeId, Role, Standing, View};

/// A member's part in its replica set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// The set has not admitted the node yet.
    Joining,
    /// The member copies the leader's logs, or waits for a leader.
    Follower,
    /// The member is the new leader, and waits for the in-sync followers before it serves.
    Elected,
    /// The member serves clients.
    Leader,
    /// The leader accepts no writes, because it is handing over.
    Draining,
}

impl MemberRole {
    /// The name in lower case, as in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Follower => "follower",
            Self::Elected => "elected",
            Self::Leader => "leader",
            Self::Draining => "draining",
        }
    }
}

impl From<Role> for MemberRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Joining => Self::Joining,
            Role::Follower => Self::Follower,
            Role::Elected => Self::Elected,
            Role::Leader => Self::Leader,
            Role::Draining => Self::Draining,
        }
    }
}

/// A replica set as one member sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaSetStatus {
    /// `cluster.name`.
    pub name: String,
    /// The member that reports.
    pub node_id: i32,
    /// That member's role.
    pub role: MemberRole,
    /// The leader epoch of every partition. Each election raises it.
    pub epoch: i32,
    /// The leader, once it serves and while the reporting member hears from it.
    pub leader: Option<i32>,
    /// The member that goes first in elections.
    pub preferred_leader: Option<i32>,
    /// The last epoch that may have begun without some committed records.
    pub unclean_epoch: Option<i32>,
    /// The effective `min.insync.replicas`. It is below the configured value until that many members have been in sync.
    pub min_in_sync_replicas: usize,
    /// Whether commits wait for a silent member that cannot be removed from the in-sync set.
    pub commits_blocked: bool,
    /// The members, ordered by node id.
    pub members: Vec<MemberStatus>,
    /// The reason that the reporting member cannot use the arbiter's row, without which nobody is elected.
    pub arbiter_problem: Option<String>,
    /// The reason that the reporting member cannot use its disk or one of its logs.
    pub log_failure: Option<String>,
    /// The bytes that the reporting member has copied from the current leader.
    pub copied_bytes: u64,
    /// While no leader serves: the members that it waits for, because they may have records that the others lack.
    #[serde(default)]
    pub waiting_for: Vec<i32>,
    /// Whether such records are known to exist, but cannot be copied. The set then waits for a repair of the disk, or for
    /// [`crate::ReplicaSetCommand::ElectUnclean`].
    #[serde(default)]
    pub would_lose_records: bool,
    /// Whether the reporting member's logs have matched a leader's since it started.
    pub is_verified: bool,
    /// While no leader serves and the reporting member has no records: the advice to restore the backups that exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_advice: Option<String>,
}

/// One member in a [`ReplicaSetStatus`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// `node.id`.
    pub node_id: i32,
    /// The advertised `host:port` of `cluster.listener`.
    pub peer_address: String,
    /// The advertised `host:port` of each client listener, by name.
    pub listeners: BTreeMap<String, String>,
    /// Whether commits wait for this member.
    pub is_in_sync: bool,
    /// Whether it does not respond or, if it is in sync, lags or has lost data.
    pub is_silent: bool,
    /// The offsets that it has yet to copy, summed over all logs. The leader knows this of connected followers, and a
    /// follower of itself.
    pub lag_records: Option<i64>,
    /// The leader's security settings that it lacks, in words. It is not elected then.
    #[serde(default)]
    pub missing_security_settings: Vec<String>,
    /// Whether it has notified the reporting member of a critical problem.
    #[serde(default)]
    pub has_critical_problem: bool,
}

impl ReplicaSetStatus {
    /// The status without the reporting member's `log_failure` and `copied_bytes`.
    pub(super) fn of(name: String, view: &View, lag_records: impl Fn(NodeId) -> Option<i64>) -> Self {
        let member = |member: &Member| MemberStatus {
            node_id: member.node_id,
            peer_address: member.peer_address.clone(),
            listeners: member.listeners.iter().map(|(name, address)| (name.clone(), host_and_port(address))).collect(),
            is_in_sync: view.in_sync.contains(&member.node_id),
            is_silent: view.silent.contains(&member.node_id),
            has_critical_problem: view.critical_peers.contains(&member.node_id),
            lag_records: lag_records(member.node_id),
            missing_security_settings: view.missing_protections.get(&member.node_id).cloned().unwrap_or_default(),
        };
        Self {
            name,
            node_id: view.node_id,
            role: view.role.into(),
            epoch: view.epoch,
            leader: view.leader,
            preferred_leader: view.preferred_leader,
            unclean_epoch: view.unclean_epoch,
            min_in_sync_replicas: view.floor,
            commits_blocked: view.commits_blocked(),
            members: view.members.iter().map(member).collect(),
            arbiter_problem: (view.arbiter != ArbiterState::Current).then(|| view.arbiter.to_string()),
            log_failure: None,
            restore_advice: None,
            copied_bytes: 0,
            waiting_for: Vec::from_iter(view.waiting_for.iter().copied()),
            would_lose_records: view.would_lose_records,
            is_verified: view.standing == Standing::Verified,
        }
    }
}

pub(super) fn host_and_port(Address { host, port }: &Address) -> String {
    pillion_settings::address::join(host, port)
}
