//! An elected member that is not verified compares its logs with the other members', and copies what it lacks.
//!
//! Every in-sync member has acknowledged every committed record, so one intact member among those compared is enough.
//! That is certain once a verified one, or all of them, have been compared. If one stays away, the recovery needs
//! two that show no damage, and assumes that not both have gone back. Kafka's KIP-966 has a similar recovery.
//!
//! Recovery follows the election, because only then have the donors stopped acknowledging to the old leader. A verified
//! member skips it, so an ordinary failover compares nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::election::Situation;
use super::event::{Action, Donor};
use super::integrity::Standing;
use super::row::NodeId;
use super::status::Status;

/// The session timeouts for which a recovery waits for a member that it can do without.
const GRACE_TIMEOUTS: u64 = 5;
/// Likewise, for a member that is out of sync while this one is the only one in sync, and shows no damage.
const SHORT_GRACE_TIMEOUTS: u64 = 2;
const RETRIES_PER_TIMEOUT: u64 = 30;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Recovery {
    started_ms: u64,
    is_overdue: bool,
    /// The members whose records this one has, with their standing at that time.
    compared: BTreeMap<NodeId, Standing>,
    /// The members whose last comparison found records that it could not copy.
    ahead: BTreeSet<NodeId>,
    running: Option<NodeId>,
    /// The earliest time for the next attempt with a member.
    retry_ms: BTreeMap<NodeId, u64>,
}

impl Recovery {
    pub(super) fn new(now_ms: u64) -> Self {
        Self { started_ms: now_ms, ..Self::default() }
    }

    /// Takes in the end of an [`Action::Compare`].
    pub(super) fn compared(
        &mut self,
        standing: Option<Standing>,
        has_copied: bool,
        has_more: bool,
        now_ms: u64,
        timeout_ms: u64,
    ) {
        let Some(node_id) = self.running.take() else { return };
        // A member with a corrupt batch may have records after it, which can be reached now.
        self.compared.retain(|_, standing| !has_copied || *standing != Standing::InDoubt);
        if has_more {
            self.ahead.insert(node_id);
            self.retry_ms.insert(node_id, now_ms + timeout_ms);
        } else if standing.is_some() {
            self.ahead.remove(&node_id);
        }
        match standing {
            Some(standing) => drop(self.compared.insert(node_id, standing)),
            None => drop(self.retry_ms.insert(node_id, now_ms + timeout_ms / RETRIES_PER_TIMEOUT)),
        }
    }

    /// Begins again, because this member may have lost what it has copied.
    pub(super) fn restart(&mut self) {
        self.compared.clear();
    }

    /// Begins the next comparison. Returns whether the recovery is complete.
    pub(super) fn advance(&mut self, at: &Situation<'_>, actions: &mut Vec<Action>) -> bool {
        self.is_overdue |= at.now_ms - self.started_ms >= GRACE_TIMEOUTS * at.settings.session_timeout_ms;
        if self.running.is_some() {
            return false;
        }
        // An in-sync member must have stored this epoch, so that it acknowledges nothing more to an earlier leader.
        let is_ready = |it: &&Status| it.row.epoch == at.row.epoch || !at.row.is_electable(it.member.node_id);
        let status = |id| at.peers.status(id).filter(is_ready).filter(|_| !at.peers.is_lost(id));
        if self.in_sync_standings(at).any(|standing| standing == Standing::Verified) {
            return true;
        }
        // A blocker is compared again, because its disk may have been repaired.
        let blockers = self.blockers(at);
        let is_due = |id: &NodeId| {
            (!self.compared.contains_key(id) || blockers.contains(id)) && self.retry_ms.get(id) <= Some(&at.now_ms)
        };
        let donors = at.others().filter(is_due).filter_map(status).map(|status| &status.member);
        let Some(member) = donors.min_by_key(|member| !at.row.is_electable(member.node_id)) else {
            return self.waits_for(at).is_empty();
        };
        self.running = Some(member.node_id);
        let listed = at.row.member(member.node_id).unwrap_or(member);
        actions.push(Action::Compare(Donor {
            node_id: member.node_id,
            address: listed.peer_address.clone(),
            is_in_sync: at.row.is_electable(member.node_id),
            epoch: at.row.epoch,
            unclean_epoch: at.row.unclean_epoch,
        }));
        false
    }

    /// The members that may have committed records which this one lacks.
    pub(super) fn waits_for(&self, at: &Situation<'_>) -> BTreeSet<NodeId> {
        let undamaged = self.undamaged(at);
        let (is_any_intact, has_two_opinions) = (undamaged > 0, undamaged >= 2);
        let is_early = at.now_ms - self.started_ms < SHORT_GRACE_TIMEOUTS * at.settings.session_timeout_ms;
        let may_lack_old_records = !has_two_opinions && (is_early || !is_any_intact) && !is_loss_accepted(at);
        let is_needed = |node_id: &NodeId| match at.row.is_electable(*node_id) {
            true => !(self.is_overdue && has_two_opinions),
            false => !self.is_overdue && (!at.peers.is_lost(*node_id) || may_lack_old_records),
        };
        let uncompared = at.others().filter(|node_id| !self.compared.contains_key(node_id));
        uncompared.filter(is_needed).chain(self.blockers(at)).collect()
    }

    /// The members that are known to have more, and that only an operator may give up. Records that two undamaged in-sync
    /// members lack were never committed.
    pub(super) fn blockers(&self, at: &Situation<'_>) -> BTreeSet<NodeId> {
        let counts = |id: &NodeId| self.undamaged(at) < 2 && (at.row.is_electable(*id) || !is_loss_accepted(at));
        self.ahead.iter().copied().filter(counts).collect()
    }

    fn undamaged(&self, at: &Situation<'_>) -> usize {
        self.in_sync_standings(at).filter(|standing| *standing != Standing::InDoubt).count()
    }

    /// The standings of the in-sync members whose records this one has, its own included.
    fn in_sync_standings(&self, at: &Situation<'_>) -> impl Iterator<Item = Standing> {
        let all = self.compared.iter().map(|(node_id, standing)| (*node_id, *standing));
        let all = all.chain([(at.node_id(), at.standing)]);
        all.filter(|(node_id, _)| at.row.is_electable(*node_id)).map(|(_, standing)| standing)
    }

    /// Ends every wait, for a search in which no time passes.
    #[cfg(test)]
    pub(super) fn expire(&mut self) {
        self.is_overdue = true;
        self.retry_ms.clear();
    }
}

fn is_loss_accepted(at: &Situation<'_>) -> bool {
    // A forced repair marks the epoch before the election's.
    at.row.unclean_epoch >= Some(at.row.epoch - 1)
}
