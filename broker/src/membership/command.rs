//! An operator's commands, their preconditions and their effects on the row.

use serde::{Deserialize, Serialize};

use super::election::Situation;
use super::integrity::Standing;
use super::leadership::Leadership;
use super::row::{MEMBERS_MAX, NodeId, Row};
use super::status::{ArbiterState, Role};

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
    /// Writes the newest row of the reachable members to the arbiter, without waiting for the others. Any member runs
    /// it.
    Repair,
    /// Makes the member that runs it the leader and the only in-sync member, whatever records it lacks.
    ElectUnclean,
}

/// The reason that a [`Command`] did not succeed. Only after `TimedOut` may it still take effect.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum CommandError {
    /// `leader` is the member to send the command to, if one is known.
    #[error("only the leader runs this command, and it was not reached. Check `pillion cluster status`, and try again")]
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
    #[error("node {0} lacks security settings that the leader has: {1}. Give every member the same settings")]
    WeakerSecurity(NodeId, String),
    #[error(
        "the leader waits for nodes {0:?}, which may have records that it lacks. Start them. If they are lost, run \
         `pillion cluster elect NODE --unclean` for the leader"
    )]
    Recovering(Vec<NodeId>),
    #[error(
        "the members do not use the database in --cluster, which may be a copy of theirs, or they cannot reach it. Check \
         --cluster, and `pillion cluster status`"
    )]
    OtherDatabase,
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
    #[error("the membership record in PostgreSQL is current, so no repair is needed")]
    RepairNotNeeded,
    /// The text is that of the [`super::ArbiterState`].
    #[error("{0}")]
    Arbiter(String),
    #[error("another change of the replica set is in progress. Try again")]
    Busy,
    #[error("the change did not complete in time, and may still take effect. Check `pillion cluster status`")]
    TimedOut,
}

impl Command {
    /// Checks the preconditions, and returns the command with a switchover's successor chosen.
    pub(super) fn check(
        self,
        at: &Situation<'_>,
        leadership: Option<&Leadership>,
        arbiter: &ArbiterState,
    ) -> Result<Self, CommandError> {
        use ArbiterState::{Current, EarlierTimeline, OtherSystem, Repairing};
        use CommandError as Error;
        let (row, own) = (at.row, at.node_id());
        let not_leader = || Error::NotLeader { leader: at.leader().map(|_| row.leader) };
        let is_more_trusted = |node_id| {
            let standing = at.peers.condition(node_id).map(|condition| condition.standing);
            at.standing != Standing::Verified && standing == Some(Standing::Verified)
        };
        let refusal = match (self, leadership) {
            (Self::Repair, _) => match arbiter {
                Current => Error::RepairNotNeeded,
                Repairing { .. } | EarlierTimeline { .. } | OtherSystem { .. } => return Ok(self),
                _ => Error::Arbiter(arbiter.to_string()),
            },
            (Self::ElectUnclean, Some(leadership)) if leadership.role() != Role::Elected => {
                Error::ElectionNotNeeded(own)
            }
            (Self::ElectUnclean, None) if !at.has_lost_leader() => Error::ElectionNotNeeded(row.leader),
            (Self::ElectUnclean, _) if row.member(own).is_none() => Error::UnknownMember(own),
            (Self::ElectUnclean, _) if at.peers.is_contested(&at.settings.member) => Error::Busy,
            (Self::ElectUnclean, _) if *arbiter == Current => {
                let is_complete = at.is_member() && row.is_electable(own) && !at.has_failed;
                let better = at.rivals().find(|node_id| !is_complete || is_more_trusted(*node_id));
                return better.map_or(Ok(self), |node_id| Err(Error::BetterCandidate(node_id)));
            }
            (Self::ElectUnclean, _) => Error::Arbiter(arbiter.to_string()),
            (_, None) => not_leader(),
            (_, Some(leadership)) if leadership.is_handing_over() => Error::Busy,
            (
                Self::Switchover { to: Some(node_id) }
                | Self::SetPreferredLeader { node_id: Some(node_id) }
                | Self::Remove { node_id },
                _,
            ) if row.member(node_id).is_none() => Error::UnknownMember(node_id),
            (Self::Switchover { to }, Some(leadership)) => match to.or_else(|| leadership.successor(at)) {
                None => Error::NoSuccessor,
                Some(node_id) if node_id == own => Error::AlreadyLeader(own),
                Some(node_id) if at.is_too_weak(node_id) => {
                    Error::WeakerSecurity(node_id, at.missing_protections(node_id).join(", "))
                }
                Some(node_id) if !leadership.can_succeed(at, node_id) => Error::NotInSync(node_id),
                to => return Ok(Self::Switchover { to }),
            },
            (Self::Add { node_id }, _) if row.member(node_id).is_some() => Error::AlreadyMember(node_id),
            (Self::Add { .. }, _) if row.members.len() >= MEMBERS_MAX => Error::Full,
            (Self::Remove { node_id }, _) if node_id == own => Error::IsLeader(own),
            (Self::Remove { .. }, Some(leadership)) if leadership.waits_for(at).is_some() => {
                Error::Recovering(leadership.waits_for(at).into_iter().flatten().collect())
            }
            (Self::Remove { node_id }, _) if !row.clone().remove(node_id) => Error::BelowFloor(row.floor),
            _ if *arbiter != Current => Error::Arbiter(arbiter.to_string()),
            _ => return Ok(self),
        };
        Err(refusal)
    }

    /// Applies a command that has just passed [`Self::check`] to a copy of the row.
    pub(super) fn apply(self, at: &Situation<'_>, next: &mut Row) {
        match self {
            Self::SetPreferredLeader { node_id } => next.preferred_leader = node_id,
            Self::Add { node_id } => next.invited = Some(node_id),
            Self::Remove { node_id } => drop(next.remove(node_id)),
            Self::ElectUnclean => at.elect_uncleanly(next),
            Self::Switchover { .. } | Self::Repair => {}
        }
    }

    /// Whether the command has taken effect. `leader` is the one that serves.
    pub(super) fn is_done(self, at: &Situation<'_>, leader: Option<NodeId>) -> bool {
        let is_spread = || at.others().all(|node_id| at.has_stored(node_id) || at.peers.is_lost(node_id));
        match self {
            Self::Switchover { to } => leader == to,
            Self::SetPreferredLeader { node_id } => at.row.preferred_leader == node_id && is_spread(),
            Self::Add { node_id } => at.row.invited == Some(node_id) || at.row.member(node_id).is_some(),
            Self::Remove { node_id } => at.row.member(node_id).is_none() && is_spread(),
            Self::Repair => at.reaches_arbiter,
            Self::ElectUnclean => leader == Some(at.node_id()),
        }
    }
}
