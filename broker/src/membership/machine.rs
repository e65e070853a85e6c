//! One member's state machine: it records each event, and then derives its term, its next row and its status.

use std::collections::BTreeSet;

use super::command::{Command, CommandError};
use super::election::{Candidacy, Situation, first_row};
use super::event::{Action, Event, FollowerProgress, Refusal, Settings};
use super::facts::Facts;
use super::integrity::Standing;
use super::leadership::Leadership;
use super::recovery::Recovery;
use super::register::Urgency;
use super::row::{NodeId, Saved};
use super::status::{ArbiterState, Condition, Role, Status, View};

const HEARTBEATS_PER_TIMEOUT: u64 = 6;
const READS_PER_TIMEOUT: u64 = 3;
const COMMAND_TIMEOUTS: u64 = 3;
/// The session timeouts that an applicant allows for its address to become reachable, as a new DNS name does.
const UNREACHABLE_TIMEOUTS: u64 = 5;

/// One member's part in the protocol.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Machine {
    facts: Facts,
    term: Term,
    /// The last epoch that this process has led. It never leads one twice.
    led_epoch: Option<i32>,
    candidacy: Candidacy,
    command: Option<Running>,
    /// The last status that was sent.
    status: Option<Status>,
    heartbeat_due_ms: u64,
    unreachable_since_ms: Option<u64>,
    repairing_since_ms: Option<u64>,
    /// See [`View::is_reachable`].
    is_reachable: bool,
    /// The caller's time at the last event.
    clock_ms: u64,
    has_ended: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Term {
    /// With the last [`Action::Follow`] or [`Action::Idle`]. `None` means that a leadership has just ended.
    Follower(Option<Action>),
    Leader(Box<Leadership>),
}

impl Term {
    fn leadership(&self) -> Option<&Leadership> {
        match self {
            Self::Leader(leadership) => Some(leadership),
            Self::Follower(_) => None,
        }
    }

    fn recovery(&mut self) -> Option<&mut Recovery> {
        match self {
            Self::Leader(leadership) => leadership.recovery(),
            Self::Follower(_) => None,
        }
    }
}

/// An operator's command that has no answer yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Running {
    id: u64,
    command: Command,
    /// The epoch in which it was accepted. It changes no row of a later one.
    epoch: i32,
    due_ms: u64,
}

impl Machine {
    /// `saved` is the last [`Action::Store`] of this directory. `now_ms` is the time of a monotonic clock.
    pub(crate) fn new(settings: Settings, saved: Option<Saved>, now_ms: u64) -> Self {
        let candidacy = Candidacy::new(&settings);
        Self {
            facts: Facts::new(settings, saved),
            term: Term::Follower(Some(Action::Idle)),
            led_epoch: None,
            candidacy,
            command: None,
            status: None,
            heartbeat_due_ms: 0,
            unreachable_since_ms: None,
            repairing_since_ms: None,
            is_reachable: false,
            clock_ms: now_ms,
            has_ended: false,
        }
    }

    /// Returns the actions that follow from `event`, to be carried out in order.
    pub(crate) fn handle(&mut self, event: Event, now_ms: u64) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.has_ended {
            return actions;
        }
        // A process that was paused has not been listening, so it must not take its peers for silent.
        self.facts.now_ms += now_ms.saturating_sub(self.clock_ms).min(self.facts.settings.session_timeout_ms / 3);
        self.clock_ms = now_ms;
        let end = match self.record(event, &mut actions).and_then(|progress| self.check_admission().map(|()| progress))
        {
            Ok(progress) => {
                self.decide(progress.as_deref(), &mut actions);
                self.may_stop().then_some(Action::Stop)
            }
            Err(refusal) => Some(Action::Halt(refusal)),
        };
        if let Some(end) = end {
            self.has_ended = true;
            let result = Err(CommandError::TimedOut);
            actions.extend(self.command.take().map(|running| Action::Answer { id: running.id, result }));
            actions.push(end);
        }
        actions
    }

    /// The status for peers, once a row is stored.
    pub(crate) fn status(&self) -> Option<&Status> {
        self.status.as_ref()
    }

    /// The cluster that this node's data belongs to; `None` while it has none.
    pub(crate) fn cluster_id(&self) -> Option<&String> {
        let Facts { register, settings, .. } = &self.facts;
        register.latest().map(|row| &row.cluster_id).or((!settings.is_empty).then_some(&settings.cluster_id))
    }

    pub(crate) fn view(&self) -> View {
        let (node_id, arbiter) = (self.facts.settings.member.node_id, self.facts.arbiter());
        let Some(at) = self.facts.situation() else { return View { node_id, arbiter, ..View::default() } };
        let own = self.term.leadership().map(|leadership| leadership.status(&at));
        let (in_sync, silent) = match own.as_ref().or(at.leader()) {
            Some(leading) => (leading.in_sync.clone(), leading.silent.clone()),
            None => {
                let lost = at.others().filter(|node_id| at.peers.is_lost(*node_id));
                (at.row.in_sync.clone(), lost.chain(at.row.rebuilding.iter().copied()).collect())
            }
        };
        let follower = if at.is_member() { Role::Follower } else { Role::Joining };
        let waiting_for = match own.as_ref().or(at.leader()) {
            Some(leading) => leading.waits_for.clone().unwrap_or_default(),
            None => at.row.electable().filter(|node_id| at.peers.is_lost(*node_id)).collect(),
        };
        let missing = at.row.members.iter().map(|member| (member.node_id, at.missing_protections(member.node_id)));
        View {
            standing: at.standing,
            has_reached_arbiter: self.facts.integrity.has_reached_arbiter(),
            is_reachable: self.is_reachable,
            leader_lacks_sources: at.peers.condition(at.row.leader).is_some_and(|it| it.reaches_sources == Some(false)),
            waiting_for,
            critical_peers: at
                .peers
                .running()
                .filter(|it| it.has_critical_problem)
                .map(|it| it.member.node_id)
                .collect(),
            would_lose_records: own.as_ref().or(at.leader()).is_some_and(|leading| leading.would_lose_records),
            missing_protections: missing.filter(|(_, missing)| !missing.is_empty()).collect(),
            node_id,
            role: self.term.leadership().map_or(follower, Leadership::role),
            leader: self.serving_leader(&at),
            epoch: at.row.epoch,
            unclean_epoch: at.row.unclean_epoch,
            preferred_leader: at.row.preferred_leader,
            members: at.row.members.clone(),
            in_sync,
            silent,
            floor: at.row.floor,
            arbiter,
        }
    }

    fn serving_leader(&self, at: &Situation<'_>) -> Option<NodeId> {
        let is_serving = match self.term.leadership() {
            Some(leadership) => leadership.role() != Role::Elected,
            None => at.leader().is_some_and(|leader| leader.is_serving),
        };
        is_serving.then_some(at.row.leader)
    }

    /// Returns the followers' progress, if the event reports it for the current epoch.
    fn record(&mut self, event: Event, actions: &mut Vec<Action>) -> Result<Option<Vec<FollowerProgress>>, Refusal> {
        let facts = &mut self.facts;
        let own_epoch = self.term.leadership().map(Leadership::epoch);
        let mut progress = None;
        match event {
            Event::Tick => {}
            Event::Read(result) => facts.register.read(result, &facts.settings)?,
            Event::Swapped(result) => {
                if facts.register.swapped(result, &facts.settings.secret) {
                    self.heartbeat_due_ms = 0;
                }
            }
            Event::Stored => facts.register.stored(),
            Event::Status { status, dialed } => self.hear(*status, dialed.as_deref())?,
            Event::Refused { address } => facts.peers.vacate(&address, None),
            Event::Progress { epoch, is_idle, followers } => match &mut self.term {
                Term::Leader(leadership) if leadership.epoch() == epoch => {
                    leadership.set_idle(is_idle);
                    progress = Some(followers);
                }
                _ => {}
            },
            Event::Resigned { epoch } if own_epoch == Some(epoch) => self.term = Term::Follower(None),
            Event::Compared { epoch, standing, has_copied, has_more } if own_epoch == Some(epoch) => {
                let (now_ms, timeout_ms) = (facts.now_ms, facts.settings.session_timeout_ms);
                self.term
                    .recovery()
                    .into_iter()
                    .for_each(|it| it.compared(standing, has_copied, has_more, now_ms, timeout_ms));
            }
            Event::Resigned { .. } | Event::Compared { .. } => {}
            Event::InDoubt => {
                facts.integrity.doubt();
                match self.term.recovery() {
                    Some(recovery) => recovery.restart(),
                    None if own_epoch.is_some() => self.term = Term::Follower(None),
                    None => {}
                }
            }
            Event::Verified { epoch } if !facts.is_damaged() => facts.integrity.verify(epoch),
            Event::Verified { .. } => {}
            Event::SourcesChecked(reaches_sources) => facts.reaches_sources = reaches_sources,
            Event::ProblemsChecked(is_critical) => facts.has_critical_problem = is_critical,
            Event::LogFailed => facts.fail(false),
            Event::DiskFull => facts.fail(true),
            Event::LogRecovered => facts.failure = None,
            Event::Reconfigured { floor, elects_uncleanly } => {
                (facts.settings.floor, facts.settings.elects_uncleanly) = (floor, elects_uncleanly);
            }
            Event::Command { id, command } => {
                let result = self.accept(id, command, actions);
                actions.extend(result.is_err().then_some(Action::Answer { id, result }));
            }
            Event::Shutdown => drop(facts.stop_due_ms.get_or_insert(facts.now_ms + facts.settings.session_timeout_ms)),
        }
        if self.facts.update_peers() {
            self.heartbeat_due_ms = 0;
        }
        Ok(progress)
    }

    fn hear(&mut self, status: Status, dialed: Option<&str>) -> Result<(), Refusal> {
        let Facts { settings, register, peers, now_ms, .. } = &mut self.facts;
        let Some(row) = register.latest().filter(|row| row.cluster_id == status.row.cluster_id) else { return Ok(()) };
        let (own, sender) = (&settings.member, &status.member);
        let is_own = status.incarnation == settings.incarnation && sender.is(own);
        if let Some(address) = dialed {
            peers.vacate(address, (!is_own).then_some(sender));
            let is_holder = row.has(sender) && row.member(own.node_id).is_some_and(|held| held.peer_address == address);
            if is_holder && !is_own && sender.node_id == own.node_id {
                return Err(Refusal::DuplicateNodeId { node_id: own.node_id, address: address.to_owned() });
            }
        }
        if sender.node_id == own.node_id {
            return Ok(());
        }
        // Anyone with a copy of the database can connect here, but only a member responds at a member's address.
        let is_authentic = dialed.is_some_and(|address| peers.is_listed_at(sender, address));
        if is_authentic {
            register.learn(&status, peers);
        }
        let is_ahead = register.is_overtaken_by(&status);
        if !peers.knows(sender) || (is_ahead && (is_authentic || peers.is_unreachable(sender.node_id))) {
            register.expire();
        }
        let calls_back = is_ahead && dialed.is_none() && peers.knows(sender);
        if peers.hear(status, dialed, *now_ms) || calls_back {
            self.heartbeat_due_ms = 0;
        }
        Ok(())
    }

    fn accept(&mut self, id: u64, command: Command, actions: &mut Vec<Action>) -> Result<(), CommandError> {
        let arbiter = self.facts.arbiter();
        let at = self.facts.situation().ok_or_else(|| CommandError::Arbiter(arbiter.to_string()))?;
        if self.command.is_some() || at.is_leaving {
            return Err(CommandError::Busy);
        }
        let command = command.check(&at, self.term.leadership(), &arbiter)?;
        let due_ms = at.now_ms + COMMAND_TIMEOUTS * at.settings.session_timeout_ms;
        self.command = Some(Running { id, command, epoch: at.row.epoch, due_ms });
        match (command, &mut self.term) {
            (Command::Switchover { to: Some(to) }, Term::Leader(leadership)) => {
                leadership.hand_over(to, at.now_ms, actions);
            }
            (Command::Repair, _) => self.facts.register.accept_server(),
            _ => {}
        }
        Ok(())
    }

    /// Refuses a node that the current row does not list and would not admit.
    fn check_admission(&mut self) -> Result<(), Refusal> {
        let Facts { settings, register, now_ms, .. } = &self.facts;
        let own = &settings.member;
        let since_ms = self.unreachable_since_ms.take().unwrap_or(*now_ms);
        let Some(row) = register.latest().filter(|row| register.is_current() && !row.has(own)) else { return Ok(()) };
        Refusal::of_applicant(row, own).map_or(Ok(()), Err)?;
        let at = self.facts.situation();
        if at.as_ref().and_then(Situation::leader).is_some_and(|leader| leader.unreachable.contains(&own.peer_address))
        {
            if now_ms - since_ms >= UNREACHABLE_TIMEOUTS * settings.session_timeout_ms {
                return Err(Refusal::Unreachable(own.peer_address.clone()));
            }
            self.unreachable_since_ms = Some(since_ms);
        }
        Ok(())
    }

    fn decide(&mut self, progress: Option<&[FollowerProgress]>, actions: &mut Vec<Action>) {
        self.observe();
        self.rebuild(actions);
        self.enter_term(actions);
        let mut caught_up = BTreeSet::new();
        match (self.facts.situation(), &mut self.term) {
            (Some(at), Term::Leader(leadership)) => {
                caught_up = progress.map(|progress| leadership.measure(&at, progress, actions)).unwrap_or_default();
                leadership.give_way(&at, actions);
            }
            (Some(at), Term::Follower(_)) => self.candidacy.observe(&at),
            (None, _) => {}
        }
        let swap = if self.facts.register.is_idle() { self.write(&caught_up) } else { None };
        if let (Some(at), Term::Leader(leadership)) = (self.facts.situation(), &mut self.term) {
            leadership.settle(&at, actions);
        }
        actions.extend(swap);
        self.facts.register.set_in_doubt(self.facts.integrity.standing() == Standing::InDoubt);
        let read_interval_ms = self.facts.settings.session_timeout_ms / READS_PER_TIMEOUT;
        self.facts.register.flush(self.facts.now_ms, read_interval_ms, actions);
        self.answer(actions);
        self.publish(actions);
    }

    /// Draws the conclusions that depend on several events.
    fn observe(&mut self) {
        let Facts { register, integrity, peers, settings, now_ms, .. } = &mut self.facts;
        if let Some(row) = register.latest().filter(|_| register.is_current()) {
            integrity.observe(row, settings.member.node_id);
        }
        register.return_from_copy(peers);
        register.follow_move(&settings.member, peers);
        let is_repairing = matches!(register.state(), ArbiterState::Repairing { .. });
        self.repairing_since_ms = is_repairing.then(|| self.repairing_since_ms.unwrap_or(*now_ms));
        let Some(at) = self.facts.situation() else { return };
        let is_reached = at.others().all(|node_id| at.peers.is_lost(node_id) || at.peers.status(node_id).is_some())
            && at.peers.all_reach(at.settings.incarnation);
        self.is_reachable |= is_reached && self.serving_leader(&at).is_some();
    }

    /// Lets a follower discard its failed logs, once the row says that it has lost data.
    /// Until a healthy leader has recorded that, this member's copy might be the best one.
    fn rebuild(&mut self, actions: &mut Vec<Action>) {
        let (Some(at), Some(failure)) = (self.facts.situation(), self.facts.failure) else { return };
        let is_recorded = at.row.failures.get(&at.node_id()) == Some(&failure) && !at.row.is_electable(at.node_id());
        let has_source = at.leader().is_some_and(|leader| leader.waits_for.is_none());
        if is_recorded && has_source && self.facts.is_damaged() && at.now_ms >= self.facts.rebuild_due_ms {
            self.facts.rebuild_due_ms = at.now_ms + 3 * at.settings.session_timeout_ms;
            self.facts.failure = None;
            self.facts.integrity.doubt();
            actions.push(Action::Rebuild);
        }
    }

    /// Leads or follows as the durable row says. A leader steps down as soon as it knows of a successor.
    fn enter_term(&mut self, actions: &mut Vec<Action>) {
        let (Some(at), Some(latest)) = (self.facts.situation(), self.facts.register.latest()) else { return };
        let row = at.row;
        let is_elected = [row, latest].iter().all(|known| {
            (known.epoch, known.leader, known.leader_incarnation) == (row.epoch, at.node_id(), at.settings.incarnation)
        });
        if is_elected && self.led_epoch < Some(row.epoch) {
            self.term = Term::Leader(Box::new(Leadership::new(row.epoch, at.now_ms)));
            (self.led_epoch, self.candidacy) = (Some(row.epoch), Candidacy::default());
            actions.extend((at.standing != Standing::Verified).then_some(Action::Idle));
        }
        if let Term::Leader(leadership) = &mut self.term
            && is_elected
            && leadership.epoch() == row.epoch
        {
            if leadership.recover(&at, actions) && !self.facts.is_damaged() {
                self.facts.integrity.verify(leadership.epoch());
            }
            return;
        }
        let follows = row.leader != at.node_id() && at.is_member() && !self.facts.is_damaged();
        let leader = row.member(row.leader).filter(|_| follows);
        let action = leader.map_or(Action::Idle, |leader| Action::Follow {
            leader: leader.node_id,
            address: leader.peer_address.clone(),
            epoch: row.epoch,
            unclean_epoch: row.unclean_epoch,
        });
        if !matches!(&self.term, Term::Follower(Some(last)) if *last == action) {
            self.term = Term::Follower(Some(action.clone()));
            actions.push(action);
        }
    }

    /// Begins the swap that is needed, if any.
    fn write(&mut self, caught_up: &BTreeSet<NodeId>) -> Option<Action> {
        let facts = &mut self.facts;
        if !facts.register.is_current() {
            let is_forced = self.command.is_some_and(|running| running.command == Command::Repair);
            let is_overdue =
                self.repairing_since_ms.is_some_and(|it| facts.now_ms - it >= facts.settings.session_timeout_ms);
            // A process with a copy of a running member's directory must not speak for that member.
            if facts.situation().is_some_and(|at| at.row.has(&at.settings.member) && !at.is_member()) {
                return None;
            }
            let repair = facts.register.repair(&facts.settings, &facts.peers, Urgency { is_forced, is_overdue });
            return repair.or_else(|| facts.register.insert_placeholder()).or_else(|| facts.register.post());
        }
        let Some(at) = facts.situation() else {
            let row = (!facts.settings.has_lost_row).then(|| first_row(&facts.settings))?;
            return facts.register.propose(row, &facts.settings);
        };
        let mut next = at.row.clone();
        if at.is_member() {
            next.put(at.settings.member.clone());
            next.is_challenged &= !at.row.is_electable(at.node_id());
        }
        let command = self.command.filter(|running| running.epoch == at.row.epoch).map(|running| running.command);
        if let Some(Ok(command)) = command.map(|it| it.check(&at, self.term.leadership(), &ArbiterState::Current)) {
            command.apply(&at, &mut next);
        }
        let is_changed = next != *at.row;
        let is_needed = match &mut self.term {
            Term::Leader(leadership) => {
                if !is_changed {
                    leadership.revise(&at, caught_up, &mut next);
                }
                let is_needed = next != *at.row || leadership.is_in_doubt(at.row);
                if is_needed {
                    leadership.proposed(at.row, &next);
                }
                is_needed
            }
            Term::Follower(_) => {
                if !is_changed && at.is_member() && !at.is_leaving {
                    self.candidacy.stand(&at, &mut next);
                }
                next != *at.row
            }
        };
        if is_needed { facts.register.propose(next, &facts.settings) } else { facts.register.post() }
    }

    fn answer(&mut self, actions: &mut Vec<Action>) {
        let (Some(running), Some(at)) = (self.command, self.facts.situation()) else { return };
        let result = if running.command.is_done(&at, self.serving_leader(&at)) {
            Ok(())
        } else if at.now_ms >= running.due_ms {
            Err(CommandError::TimedOut)
        } else {
            return;
        };
        self.command = None;
        actions.push(Action::Answer { id: running.id, result });
    }

    /// Sends the status when it has changed, and as a heartbeat.
    fn publish(&mut self, actions: &mut Vec<Action>) {
        let (Some(at), Some(saved)) = (self.facts.situation(), self.facts.register.durable()) else { return };
        let leading = self.term.leadership().map(|leadership| leadership.status(&at));
        let status = Some(Status {
            member: at.settings.member.clone(),
            incarnation: at.settings.incarnation,
            sequence: 0,
            row: saved.row.clone(),
            fence: saved.fence,
            has_lost_leader: leading.is_none() && at.has_lost_leader(),
            leading,
            reaches_arbiter: at.reaches_arbiter,
            is_leaving: at.is_leaving,
            failure: self.facts.failure,
            has_critical_problem: self.facts.has_critical_problem,
            condition: Condition {
                standing: at.standing,
                reaches: at.peers.reached(),
                protections: at.settings.protections.clone(),
                uses_tls: at.settings.uses_tls,
                reaches_sources: at.reaches_sources,
            },
        });
        if status != self.status || at.now_ms >= self.heartbeat_due_ms {
            self.status = status;
            self.heartbeat_due_ms = at.now_ms + at.settings.session_timeout_ms / HEARTBEATS_PER_TIMEOUT;
            // A process with a copy of a running member's directory must not speak for that member.
            let is_copy = at.row.has(&at.settings.member) && !at.is_member();
            let peers = at.peers.members().filter(|peer| !is_copy || peer.node_id == at.node_id());
            actions
                .extend(peers.map(|peer| Action::Send { node_id: peer.node_id, address: peer.peer_address.clone() }));
        }
    }

    /// Whether a shutdown has nothing more to wait for: a successor, or a row that no longer awaits this member.
    fn may_stop(&self) -> bool {
        let Some(due_ms) = self.facts.stop_due_ms else { return false };
        let Some(at) = self.facts.situation().filter(|at| at.now_ms < due_ms) else { return true };
        if let Some(leadership) = self.term.leadership() {
            return !leadership.is_handing_over();
        }
        let will_be_dropped = at.row.in_sync.contains(&at.node_id())
            && at.rivals().count() >= at.row.floor
            && at.leader().is_some()
            && at.peers.status(at.row.leader).is_some_and(|leader| leader.reaches_arbiter);
        !will_be_dropped
    }

    /// Makes the next read of the arbiter due and ends a recovery's waits, for a search in which no time passes.
    #[cfg(test)]
    pub(super) fn expire(&mut self) {
        self.facts.register.expire();
        self.candidacy.expire();
        self.term.recovery().into_iter().for_each(Recovery::expire);
    }
}
