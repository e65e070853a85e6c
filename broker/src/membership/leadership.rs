//! One epoch's leader: its recovery, the followers that it awaits, its gate, its changes to the row, and the handover.

use std::collections::{BTreeMap, BTreeSet};

use super::election::Situation;
use super::event::{Action, Follower, FollowerProgress, Refusal};
use super::integrity::Standing;
use super::recovery::Recovery;
use super::row::{NodeId, Row, Stamp};
use super::status::{Leading, Role};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Handover {
    successor: NodeId,
    started_ms: u64,
    is_drained: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Leadership {
    epoch: i32,
    /// Present until [`Action::Lead`].
    recovery: Option<Recovery>,
    is_serving: bool,
    /// The in-sync set of the last settled row of this epoch.
    settled: Option<BTreeSet<NodeId>>,
    /// That set, and every one that was stored or proposed since.
    held: BTreeSet<NodeId>,
    /// The row that the last proposal would replace. Until a later row exists, the proposal may still be written.
    proposed_on: Option<Stamp>,
    /// Followers that are awaited so that they catch up, and have not been proposed.
    joining: BTreeSet<NodeId>,
    /// The last [`Action::Await`].
    awaited: Option<(BTreeSet<NodeId>, Vec<Follower>)>,
    /// The last time that each member was not lagging. It is empty until the term has opened its logs.
    kept_up_ms: BTreeMap<NodeId, u64>,
    /// Whether no write waited for a commit at the last measurement.
    is_idle: bool,
    handover: Option<Handover>,
    /// The earliest time for a handover that nobody asked for.
    retry_ms: u64,
    /// The time since which a successor has reached a database that this leader has not.
    cut_off_since_ms: Option<u64>,
}

impl Leadership {
    pub(super) fn new(epoch: i32, now_ms: u64) -> Self {
        Self { epoch, recovery: Some(Recovery::new(now_ms)), ..Self::default() }
    }

    pub(super) fn recovery(&mut self) -> Option<&mut Recovery> {
        self.recovery.as_mut()
    }

    /// While the logs are being recovered: the members that the recovery waits for.
    pub(super) fn waits_for(&self, at: &Situation<'_>) -> Option<BTreeSet<NodeId>> {
        self.recovery.as_ref().map(|recovery| recovery.waits_for(at))
    }

    /// Continues the recovery, and opens the leader's term once it is complete. Returns whether it is.
    pub(super) fn recover(&mut self, at: &Situation<'_>, actions: &mut Vec<Action>) -> bool {
        if self.recovery.take_if(|recovery| recovery.advance(at, actions)).is_some() {
            actions.push(Action::Lead { epoch: self.epoch });
        }
        self.recovery.is_none()
    }

    pub(super) fn epoch(&self) -> i32 {
        self.epoch
    }

    pub(super) fn role(&self) -> Role {
        match (self.is_serving, self.handover) {
            (false, _) => Role::Elected,
            (true, None) => Role::Leader,
            (true, Some(_)) => Role::Draining,
        }
    }

    pub(super) fn is_handing_over(&self) -> bool {
        self.handover.is_some()
    }

    fn keeps_up(&self, at: &Situation<'_>, node_id: NodeId) -> bool {
        let is_lagging = |kept_up_ms: &u64| at.now_ms - kept_up_ms >= at.settings.lag_time_max_ms;
        at.peers.is_healthy(node_id) && !self.kept_up_ms.get(&node_id).is_some_and(is_lagging)
    }

    /// Whether a follower that has just crashed stays in sync for a moment, because no write waits for it. If the other
    /// members crash too, any two can then recover.
    fn is_spared(&self, at: &Situation<'_>, node_id: NodeId) -> bool {
        let is_recent = |kept_up_ms: &u64| at.now_ms - kept_up_ms < at.settings.session_timeout_ms / 3;
        let has_crashed = at.peers.is_lost(node_id) && at.peers.status(node_id).is_some_and(|last| !last.is_leaving);
        self.is_idle && has_crashed && self.kept_up_ms.get(&node_id).is_some_and(is_recent)
    }

    pub(super) fn set_idle(&mut self, is_idle: bool) {
        self.is_idle = is_idle && self.is_serving;
    }

    /// Takes in the followers' progress. Returns those that are awaited and have caught up, so that they have every
    /// record that is or will be committed.
    pub(super) fn measure(
        &mut self,
        at: &Situation<'_>,
        progress: &[FollowerProgress],
        actions: &mut Vec<Action>,
    ) -> BTreeSet<NodeId> {
        let of = |node_id| progress.iter().find(|follower| follower.node_id == node_id);
        self.kept_up_ms.retain(|node_id, _| at.row.member(*node_id).is_some());
        for node_id in at.others() {
            let kept_up_ms = self.kept_up_ms.entry(node_id).or_insert(at.now_ms);
            *kept_up_ms = of(node_id).map_or(0, |follower| at.now_ms.saturating_sub(follower.lag_ms)).max(*kept_up_ms);
        }
        // Only a follower that is making progress joins, or a stuck one would pause the commits again and again.
        let joins = |follower: &&FollowerProgress| {
            let is_close = follower.is_nearly_caught_up && follower.lag_ms < at.settings.lag_time_max_ms / 2;
            is_close || self.joining.contains(&follower.node_id)
        };
        self.joining = progress.iter().filter(joins).map(|follower| follower.node_id).collect();
        let Some((awaited, _)) = &self.awaited else { return BTreeSet::new() };
        let is_at_end = |node_id: &NodeId| of(*node_id).is_some_and(|follower| follower.is_at_log_end);
        if !self.is_serving && self.handover.is_none() && self.settled.is_some() && awaited.iter().all(is_at_end) {
            self.is_serving = true;
            actions.push(Action::Serve);
        }
        let is_drained = awaited.iter().all(|node_id| is_at_end(node_id) || !self.keeps_up(at, *node_id));
        if let Some(handover) = &mut self.handover {
            handover.is_drained |= is_drained;
        }
        let is_caught_up = |node_id: &&NodeId| of(**node_id).is_some_and(|follower| follower.is_caught_up);
        awaited.iter().filter(is_caught_up).copied().collect()
    }

    /// The row as it should be. `caught_up` must be from the current event.
    pub(super) fn revise(&self, at: &Situation<'_>, caught_up: &BTreeSet<NodeId>, next: &mut Row) {
        next.size = at.settings.size;
        for (applicant, is_reached) in at.peers.applicants() {
            let is_vacant = next
                .member(applicant.node_id)
                .is_none_or(|holder| at.row.has(holder) && at.peers.is_lost(holder.node_id));
            if is_reached && is_vacant && Refusal::of_applicant(next, applicant).is_none() {
                next.admit(applicant.clone());
            }
        }
        if self.recovery.is_some() {
            return;
        }
        next.protections.clone_from(&at.settings.protections);
        let uses_tls = |node_id| at.peers.condition(node_id).is_some_and(|condition| condition.uses_tls);
        let have_tls = next.members.iter().all(|member| member.node_id == at.node_id() || uses_tls(member.node_id));
        next.allows_plaintext = !at.settings.uses_tls || (next.allows_plaintext && !have_tls);
        let is_usable = |node_id| self.keeps_up(at, node_id) && at.shares_lineage(node_id);
        let is_unchanged = |node_id| at.row.member(node_id).is_some_and(|member| next.has(member));
        // An unverified member could not take over alone. One that has yet to read the row cannot know that it is verified.
        let is_verified = |node_id| {
            let is_unverified = at.peers.condition(node_id).is_some_and(|it| it.standing != Standing::Verified);
            !is_unverified || at.peers.status(node_id).is_some_and(|status| !status.reaches_arbiter)
        };
        let joins = |node_id: &NodeId| is_unchanged(*node_id) && is_usable(*node_id) && is_verified(*node_id);
        for node_id in &Vec::from_iter(caught_up.iter().copied().filter(joins)) {
            next.in_sync.insert(*node_id);
            next.rebuilding.remove(node_id);
        }
        // While the leader has a failed log itself, a follower's failed log may be the better copy.
        for node_id in at.others().filter(|_| !at.has_failed) {
            if let Some(failure) = at.peers.new_failure(at.row, node_id) {
                next.failures.insert(node_id, failure);
                next.demote(node_id);
            }
        }
        next.target_floor = at.settings.floor.clamp(1, next.members.len());
        if next.target_floor >= next.floor {
            next.floor = next.electable().count().clamp(next.floor, next.target_floor);
        } else if next.target_floor == at.row.target_floor && at.others().all(|node_id| at.has_stored(node_id)) {
            next.floor = next.target_floor;
        }
        next.shrink(|node_id| is_usable(node_id) || self.is_spared(at, node_id));
    }

    /// Whether a proposal on `row` may still be written. Writing any other row rules that out.
    pub(super) fn is_in_doubt(&self, row: &Row) -> bool {
        self.proposed_on.is_some_and(|base| base >= row.stamp)
    }

    pub(super) fn proposed(&mut self, base: &Row, next: &Row) {
        self.held.extend(&next.in_sync);
        self.proposed_on = Some(base.stamp);
    }

    /// Settles the row if its whole in-sync set has stored it, and announces a change of the awaited followers.
    pub(super) fn settle(&mut self, at: &Situation<'_>, actions: &mut Vec<Action>) {
        let row = at.row;
        let was_settled = self.settled.is_some();
        self.held.extend(&row.in_sync);
        if self.recovery.is_some() {
            return;
        }
        if row.in_sync.iter().all(|node_id| at.has_stored(*node_id)) {
            self.settled = Some(row.in_sync.clone());
            if !self.is_in_doubt(row) {
                (self.held, self.proposed_on) = (row.in_sync.clone(), None);
            }
        }
        let may_join = |id: &NodeId| at.reaches_arbiter && row.member(*id).is_some() && !row.in_sync.contains(id);
        self.joining = self.joining.iter().copied().filter(|id| may_join(id) && self.keeps_up(at, *id)).collect();
        let awaited = self.held.union(&self.joining).copied().filter(|node_id| *node_id != row.leader).collect();
        let followers = row.members.iter().filter(|member| member.node_id != row.leader).map(|member| Follower {
            node_id: member.node_id,
            directory_id: member.directory_id,
            failure: row.failures.get(&member.node_id).copied(),
        });
        let current = Some((awaited, followers.collect()));
        if current != self.awaited {
            self.awaited.clone_from(&current);
            actions.extend(current.map(|(awaited, followers)| Action::Await { awaited, followers }));
        }
        if !was_settled && self.settled.is_some() {
            actions.push(Action::Settled);
        }
    }

    /// Whether a follower could take over now.
    pub(super) fn can_succeed(&self, at: &Situation<'_>, node_id: NodeId) -> bool {
        let is_reachable = |incarnation| at.peers.reached().contains(&incarnation) && at.peers.all_reach(incarnation);
        at.row.is_electable(node_id)
            && self.keeps_up(at, node_id)
            && !at.is_too_weak(node_id)
            && at.peers.status(node_id).is_some_and(|status| status.reaches_arbiter && is_reachable(status.incarnation))
    }

    pub(super) fn successor(&self, at: &Situation<'_>) -> Option<NodeId> {
        at.row.preferred_leader.into_iter().chain(at.others()).find(|node_id| self.can_succeed(at, *node_id))
    }

    pub(super) fn hand_over(&mut self, successor: NodeId, now_ms: u64, actions: &mut Vec<Action>) {
        self.handover = Some(Handover { successor, started_ms: now_ms, is_drained: !self.is_serving });
        actions.extend(self.is_serving.then_some(Action::Drain));
    }

    /// Begins a handover if this leader should give way, and ends one that the successor has not completed.
    pub(super) fn give_way(&mut self, at: &Situation<'_>, actions: &mut Vec<Action>) {
        let timeout_ms = at.settings.session_timeout_ms;
        if let Some(handover) = &mut self.handover {
            // The successor is in sync, so only records that nobody was promised depend on the draining.
            handover.is_drained |= at.now_ms - handover.started_ms >= timeout_ms / 3;
            if at.now_ms - handover.started_ms >= timeout_ms || !at.peers.is_healthy(handover.successor) {
                (self.handover, self.retry_ms) = (None, at.now_ms + 3 * timeout_ms);
                actions.extend(self.is_serving.then_some(Action::Serve));
            }
            return;
        }
        // A follower that reaches the arbiter can drop the member that blocks the commits.
        let healthy = at.row.electable().filter(|node_id| self.keeps_up(at, *node_id)).count();
        let is_blocked = !at.reaches_arbiter && (at.row.floor..at.row.in_sync.len()).contains(&healthy);
        // Events flow only while the leader reaches PostgreSQL. After an outage, the members reconnect one by one.
        let has_sources = |id: &NodeId| at.peers.condition(*id).is_some_and(|it| it.reaches_sources == Some(true));
        let publisher = at.others().filter(has_sources).find(|node_id| self.can_succeed(at, *node_id));
        let is_cut_off = (!at.reaches_arbiter && self.successor(at).is_some())
            || (at.reaches_sources == Some(false) && publisher.is_some());
        self.cut_off_since_ms = is_cut_off.then(|| self.cut_off_since_ms.unwrap_or(at.now_ms));
        let stays_cut_off = self.cut_off_since_ms.is_some_and(|since_ms| at.now_ms - since_ms >= timeout_ms);
        if (at.is_leaving || ((at.has_failed || is_blocked || stays_cut_off) && at.now_ms >= self.retry_ms))
            && let Some(successor) = publisher.or_else(|| self.successor(at))
        {
            self.hand_over(successor, at.now_ms, actions);
        }
    }

    pub(super) fn status(&self, at: &Situation<'_>) -> Leading {
        let in_sync = self.settled.clone().unwrap_or_else(|| at.row.in_sync.clone());
        let is_silent = |node_id: &NodeId| match in_sync.contains(node_id) {
            true => !self.keeps_up(at, *node_id) || !at.row.is_electable(*node_id),
            false => at.peers.is_lost(*node_id),
        };
        let unreachable = at.peers.applicants().filter(|(_, is_reached)| !is_reached);
        Leading {
            is_serving: self.is_serving,
            silent: at.others().filter(is_silent).collect(),
            in_sync: in_sync.iter().copied().filter(|node_id| at.row.member(*node_id).is_some()).collect(),
            successor: self.handover.filter(|handover| handover.is_drained).map(|handover| handover.successor),
            unreachable: unreachable.map(|(applicant, _)| applicant.peer_address.clone()).collect(),
            waits_for: self.waits_for(at),
            would_lose_records: self.recovery.as_ref().is_some_and(|recovery| !recovery.blockers(at).is_empty()),
        }
    }
}
