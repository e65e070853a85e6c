//! The rules for standing for election, and the facts that every decision is based on.

use std::collections::BTreeSet;

use super::event::Settings;
use super::integrity::Standing;
use super::peers::Peers;
use super::row::{DEPOSED, NodeId, Row, Stamp};
use super::status::Leading;

/// The facts at the time of one event.
pub(super) struct Situation<'a> {
    pub(super) settings: &'a Settings,
    /// The member's durable row.
    pub(super) row: &'a Row,
    pub(super) peers: &'a Peers,
    pub(super) now_ms: u64,
    pub(super) reaches_arbiter: bool,
    pub(super) reaches_sources: Option<bool>,
    pub(super) has_failed: bool,
    pub(super) is_leaving: bool,
    pub(super) standing: Standing,
}

impl Situation<'_> {
    pub(super) fn node_id(&self) -> NodeId {
        self.settings.member.node_id
    }

    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> {
        self.row.members.iter().map(|member| member.node_id).filter(|node_id| *node_id != self.node_id())
    }

    /// Whether the row lists this directory, and no other process is known to use it.
    pub(super) fn is_member(&self) -> bool {
        self.row.has(&self.settings.member) && !self.peers.is_contested(&self.settings.member)
    }

    pub(super) fn has_stored(&self, node_id: NodeId) -> bool {
        node_id == self.node_id() || self.peers.status(node_id).is_some_and(|status| status.row == *self.row)
    }

    /// The report of another member that leads the row's epoch and can be reached.
    pub(super) fn leader(&self) -> Option<&Leading> {
        let status = self.peers.status(self.row.leader).filter(|status| status.row.epoch == self.row.epoch)?;
        status.leading.as_ref().filter(|_| !self.peers.is_unreachable(self.row.leader))
    }

    /// For a member that does not lead: whether the leader is gone, or has restarted or resigned.
    pub(super) fn has_lost_leader(&self) -> bool {
        let Row { leader, epoch, .. } = *self.row;
        leader == self.node_id()
            || self.row.leader_incarnation == DEPOSED
            || self.peers.is_unreachable(leader)
            || self.peers.status(leader).is_some_and(|status| status.row.epoch == epoch && status.leading.is_none())
    }

    /// Whether the leader can connect here, and reports that it cannot meet the floor without this member.
    fn blocks_leader(&self) -> bool {
        let status = self.peers.status(self.row.leader).filter(|status| status.row.epoch == self.row.epoch);
        let leading = status.filter(|_| !self.peers.is_lost(self.row.leader)).and_then(|it| it.leading.as_ref());
        leading.is_some_and(|Leading { in_sync, silent, .. }| {
            silent.contains(&self.node_id()) && in_sync.difference(silent).count() < self.row.floor
        })
    }

    /// The other members with every committed record that are running and able to lead.
    pub(super) fn rivals(&self) -> impl Iterator<Item = NodeId> {
        self.others().filter(|node_id| self.row.is_electable(*node_id) && self.peers.is_healthy(*node_id))
    }

    /// Whether a member would store this member's next row. One that has raised its fence elsewhere would not.
    pub(super) fn shares_lineage(&self, node_id: NodeId) -> bool {
        self.peers.status(node_id).is_none_or(|status| status.fence <= self.row.stamp.lineage)
    }

    /// The leader's security settings that a member is known to lack.
    pub(super) fn missing_protections(&self, node_id: NodeId) -> Vec<String> {
        let own = (node_id == self.node_id()).then_some(&self.settings.protections);
        let protections = own.or_else(|| self.peers.condition(node_id).map(|condition| &condition.protections));
        protections.map(|it| self.row.protections.difference(it).cloned().collect()).unwrap_or_default()
    }

    /// Whether a member's security settings are weaker than the leader's, and that is not so for all members. An operator
    /// weakens them on purpose by changing every member.
    pub(super) fn is_too_weak(&self, node_id: NodeId) -> bool {
        let is_weaker = |node_id| !self.missing_protections(node_id).is_empty();
        let counts = |node_id: &NodeId| self.row.is_electable(*node_id) || !self.peers.is_lost(*node_id);
        is_weaker(node_id) && !self.row.members.iter().map(|member| member.node_id).filter(counts).all(is_weaker)
    }

    /// Makes this member the leader of the next epoch. If it is verified, it drops the in-sync members that the floor lets
    /// it drop. Otherwise it may need their records.
    fn elect(&self, next: &mut Row) {
        next.epoch = self.row.epoch.saturating_add(1);
        (next.leader, next.leader_incarnation) = (self.node_id(), self.settings.incarnation);
        if self.standing == Standing::Verified {
            next.shrink(|node_id| self.peers.is_healthy(node_id) && self.shares_lineage(node_id));
        }
    }

    /// Makes this member the leader and the only in-sync member.
    pub(super) fn elect_uncleanly(&self, next: &mut Row) {
        let own = &self.settings.member;
        if !next.has(own) {
            next.admit(own.clone());
        }
        let is_complete = next.is_electable(own.node_id) && self.standing == Standing::Verified;
        (next.in_sync, next.rebuilding, next.is_challenged) = ([own.node_id].into(), BTreeSet::new(), false);
        self.elect(next);
        if !is_complete {
            next.unclean_epoch = Some(next.epoch);
        }
    }
}

/// The row with which a member creates its set.
pub(super) fn first_row(settings: &Settings) -> Row {
    Row {
        cluster_id: settings.cluster_id.clone(),
        epoch: settings.first_epoch,
        leader: settings.member.node_id,
        leader_incarnation: settings.incarnation,
        members: vec![settings.member.clone()],
        in_sync: [settings.member.node_id].into(),
        floor: 1,
        target_floor: 1,
        size: settings.size,
        protections: settings.protections.clone(),
        allows_plaintext: !settings.uses_tls,
        ..Row::default()
    }
}

/// The timers of a member that does not lead.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Candidacy {
    /// Whether the process began after a crash, and has not seen a leader serve since.
    has_crashed: bool,
    lost_since_ms: Option<u64>,
    /// The row that holds a challenge, and the time since which it has been the current one.
    challenge: Option<(Stamp, u64)>,
    /// Whether it no longer lets a better candidate go first.
    is_overdue: bool,
}

impl Candidacy {
    pub(super) fn new(settings: &Settings) -> Self {
        Self { has_crashed: !settings.stopped_cleanly, ..Self::default() }
    }

    pub(super) fn observe(&mut self, at: &Situation<'_>) {
        self.has_crashed &= !at.leader().is_some_and(|leader| leader.is_serving);
        self.lost_since_ms = at.has_lost_leader().then(|| self.lost_since_ms.unwrap_or(at.now_ms));
        self.is_overdue &= self.lost_since_ms.is_some();
        // In a later row, the challenge may have been cleared and made again by another member.
        let challenge = self.challenge.filter(|(stamp, _)| *stamp == at.row.stamp).unwrap_or((at.row.stamp, at.now_ms));
        self.challenge = (at.row.is_challenged && at.reaches_arbiter).then_some(challenge);
    }

    /// Changes `next` if this member should stand now.
    pub(super) fn stand(&self, at: &Situation<'_>, next: &mut Row) {
        let timeout_ms = at.settings.session_timeout_ms;
        let has_waited = |since_ms: Option<u64>, wait_ms| since_ms.is_some_and(|since| at.now_ms - since >= wait_ms);
        if at.is_too_weak(at.node_id()) {
            return;
        }
        let mut complete = at.others().filter(|node_id| at.row.is_electable(*node_id));
        if !at.row.is_electable(at.node_id()) {
            // This member may only be cut off. Any in-sync member that still reaches the arbiter clears the challenge.
            let is_alone = has_waited(self.lost_since_ms, timeout_ms) && complete.all(|id| at.peers.is_lost(id));
            if at.settings.elects_uncleanly && is_alone && !at.has_failed {
                next.is_challenged = true;
                if has_waited(self.challenge.map(|(_, since_ms)| since_ms), 2 * timeout_ms) {
                    at.elect_uncleanly(next);
                }
            }
            return;
        }
        // A failed log disqualifies a member, unless every copy has one.
        let is_better = |node_id| at.peers.new_failure(at.row, node_id).is_none() && !at.is_too_weak(node_id);
        if at.has_failed && complete.any(is_better) {
            return;
        }
        let is_outranked = |node_id| at.peers.condition(node_id).is_some_and(|rival| rival.standing > at.standing);
        let wait_ms = match at.rivals().next() {
            _ if self.is_overdue => 0,
            Some(_) if !at.peers.all_reach(at.settings.incarnation) => 2 * timeout_ms / 3,
            Some(_) if self.has_crashed || at.rivals().any(is_outranked) => timeout_ms / 3,
            _ if at.rivals().any(|node_id| at.row.preferred_leader == Some(node_id)) => timeout_ms / 10,
            _ => 0,
        };
        let is_asked = !at.has_failed && at.leader().is_some_and(|leader| leader.successor == Some(at.node_id()));
        // A leader that cannot be reached at its advertised address can still follow, so it counts as a witness.
        let supporters = 1 + at.peers.witnesses(at.row) + usize::from(at.blocks_leader());
        if is_asked || (has_waited(self.lost_since_ms, wait_ms) && supporters >= at.row.copies()) {
            at.elect(next);
        }
    }
}

#[cfg(test)]
impl Candidacy {
    /// Ends the wait for other candidates, for a search in which no time passes.
    pub(super) fn expire(&mut self) {
        self.is_overdue = true;
    }
}
