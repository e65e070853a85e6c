//! An operator's commands, and the reasons that they are refused.

use serde::{Deserialize, Serialize};

use super::row::{MEMBERS_MAX, NodeId};

/// A change that an operator requests. A member runs one at a time, and responds within three session timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Hands the leadership to `to`, or else to the preferred leader or any in-sync follower. It succeeds once the
    /// successor serves. Only the leader runs it.
    Switchover { to: Option<NodeId> },
    /// Names the member that goes first in elections. Only the leader runs it.
    SetPreferredLeader { node_id: Option<NodeId> },
    /// Allows a node to join although the set has `cluster.size` members or has removed it. Only the leader runs it.
    Add { node_id: NodeId },
    /// Removes a follower, which then halts. Only the leader runs it.
    Remove { node_id: NodeId },
    /// Writes the newest row of the reachable members to the arbiter, without waiting for the others. Any member runs it.
    Repair,
    /// Makes the member that runs it the leader and the only in-sync member, whatever records it lacks.
    ElectUnclean,
}

/// The reason that a [`Command`] did not succeed. Only after `TimedOut` may it still take effect.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum CommandError {
    /// `leader` is the member to send the command to, if one is known.
    #[error("this member is not the leader. Check `pillion cluster status`, and try again when the set has one")]
    NotLeader { leader: Option<NodeId> },
    #[error("node {0} is not a member of the replica set. `pillion cluster status` lists the members")]
    UnknownMember(NodeId),
    #[error("node {0} is already a member of the replica set")]
    AlreadyMember(NodeId),
    #[error("node {0} is already the leader")]
    AlreadyLeader(NodeId),
    #[error("the replica set already has {MEMBERS_MAX} members, which is the limit. Remove one first")]
    Full,
    #[error("node {0} is the leader. Run `pillion cluster switchover` first")]
    IsLeader(NodeId),
    #[error("node {0} is not in sync, or cannot reach the leader or PostgreSQL. Try again when it has caught up")]
    NotInSync(NodeId),
    #[error("no follower is in sync and reaches PostgreSQL. Try again when one has caught up")]
    NoSuccessor,
    #[error(
        "fewer than min.insync.replicas ({0}) members would remain in sync. Wait for the member that is out of sync, \
         or remove it first"
    )]
    BelowFloor(usize),
    #[error("node {0} is the leader, so no election is needed")]
    ElectionNotNeeded(NodeId),
    #[error("node {0} is running and has every committed record. Elect that node instead")]
    BetterCandidate(NodeId),
    #[error("the replica set's row in PostgreSQL is current, so no repair is needed")]
    RepairNotNeeded,
    /// The text is that of the [`super::ArbiterState`].
    #[error("{0}")]
    Arbiter(String),
    #[error("another change of the replica set is in progress. Try again")]
    Busy,
    #[error("the change did not complete in time, and may still take effect. Check `pillion cluster status`")]
    TimedOut,
}
