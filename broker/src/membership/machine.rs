//! One member's state machine: it records each event, and then derives its term, its next row and its status.

use std::collections::BTreeSet;

use super::command::{Command, CommandError};
use super::election::{Candidacy, Situation, first_row};
use super::event::{Action, Event, FollowerProgress, Refusal, Settings};
use super::leadership::Leadership;
use super::peers::Peers;
use super::register::Register;
use super::row::{NodeId, Saved};
use super::status::{ArbiterState, Role, Status, View};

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
    /// The caller's time at the last event.
    clock_ms: u64,
    has_ended: bool,
}

/// The state that events change directly.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Facts {
    settings: Settings,
    register: Register,
    peers: Peers,
    /// The time for which the process has run, without its long pauses.
    now_ms: u64,
    /// The identifier of the current log failure.
    failure: Option<u64>,
    failure_count: u64,
    /// The earliest time for the next [`Action::Rebuild`], so that a broken disk does not keep the set busy.
    rebuild_due_ms: u64,
    /// The deadline of a shutdown.
    stop_due_ms: Option<u64>,
}

impl Facts {
    fn situation(&self) -> Option<Situation<'_>> {
        Some(Situation {
            settings: &self.settings,
            row: &self.register.durable()?.row,
            peers: &self.peers,
            now_ms: self.now_ms,
            reaches_arbiter: self.register.is_current(),
            has_failed: self.failure.is_some(),
            is_leaving: self.stop_due_ms.is_some(),
        })
    }

    fn update_peers(&mut self) {
        if let Some(saved) = self.register.durable() {
            self.peers.update(&saved.row, &self.settings.member, self.now_ms, self.settings.session_timeout_ms);
        }
    }

    fn arbiter(&self) -> ArbiterState {
        match (self.register.state(), self.register.copies(&self.settings.member, &self.peers)) {
            (ArbiterState::Repairing { .. }, Some((_, missing))) => {
                ArbiterState::Repairing { missing: missing.iter().map(|member| member.node_id).collect() }
            }
            (state, _) => state.clone(),
        }
    }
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
        let mut facts = Facts {
            settings,
            register: Register::new(saved),
            peers: Peers::default(),
            now_ms: 0,
            failure: None,
            failure_count: 0,
            rebuild_due_ms: 0,
            stop_due_ms: None,
        };
        facts.update_peers();
        Self {
            facts,
            term: Term::Follower(Some(Action::Idle)),
            led_epoch: None,
            candidacy,
            command: None,
            status: None,
            heartbeat_due_ms: 0,
            unreachable_since_ms: None,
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
        View {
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
            Event::Swapped(result) => facts.register.swapped(result, &facts.settings.secret),
            Event::Stored => facts.register.stored(),
            Event::Status { status, dialed } => self.hear(*status, dialed.as_deref())?,
            Event::Refused { address } => facts.peers.vacate(&address, None),
            Event::Progress { epoch, followers } => progress = Some(followers).filter(|_| own_epoch == Some(epoch)),
            Event::Resigned { epoch } if own_epoch == Some(epoch) => self.term = Term::Follower(None),
            Event::LogFailed if facts.failure.is_none() => {
                facts.failure_count += 1;
                facts.failure = Some(facts.settings.incarnation.wrapping_add(facts.failure_count));
            }
            Event::Resigned { .. } | Event::LogFailed => {}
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
        self.facts.update_peers();
        Ok(progress)
    }

    fn hear(&mut self, status: Status, dialed: Option<&str>) -> Result<(), Refusal> {
        let Facts { settings, register, peers, now_ms, .. } = &mut self.facts;
        let Some(row) = register.latest().filter(|row| row.cluster_id == status.row.cluster_id) else { return Ok(()) };
        let (own, sender) = (&settings.member, &status.member);
        let is_own = status.incarnation == settings.incarnation && sender.is(own);
        if let Some(address) = dialed {
            peers.vacate(address, Some(sender).filter(|_| !is_own));
            let is_holder = row.has(sender) && row.member(own.node_id).is_some_and(|held| held.peer_address == address);
            if is_holder && !is_own && sender.node_id == own.node_id {
                return Err(Refusal::DuplicateNodeId { node_id: own.node_id, address: address.to_owned() });
            }
        }
        if sender.node_id != own.node_id {
            register.learn(&status);
            if peers.hear(status, dialed, *now_ms) {
                self.heartbeat_due_ms = 0;
            }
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
        let read_interval_ms = self.facts.settings.session_timeout_ms / READS_PER_TIMEOUT;
        self.facts.register.flush(self.facts.now_ms, read_interval_ms, actions);
        self.answer(actions);
        self.publish(actions);
    }

    /// Lets a follower discard its failed logs, once the row says that it has lost data.
    fn rebuild(&mut self, actions: &mut Vec<Action>) {
        let (Some(at), Some(failure)) = (self.facts.situation(), self.facts.failure) else { return };
        let is_recorded = at.row.failures.get(&at.node_id()) == Some(&failure) && !at.row.is_electable(at.node_id());
        if is_recorded && at.leader().is_some() && at.now_ms >= self.facts.rebuild_due_ms {
            self.facts.rebuild_due_ms = at.now_ms + 3 * at.settings.session_timeout_ms;
            self.facts.failure = None;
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
            (self.term, self.led_epoch) = (Term::Leader(Box::new(Leadership::new(row.epoch))), Some(row.epoch));
            self.candidacy = Candidacy::default();
            actions.push(Action::Lead { epoch: row.epoch });
        }
        if is_elected && self.term.leadership().is_some_and(|leadership| leadership.epoch() == row.epoch) {
            return;
        }
        let leader = row.member(row.leader).filter(|_| row.leader != at.node_id() && at.is_member() && !at.has_failed);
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
            let repair = facts.register.repair(&facts.settings, &facts.peers, is_forced);
            return repair.or_else(|| facts.register.insert_placeholder());
        }
        let Some(at) = facts.situation() else {
            return facts.register.propose(first_row(&facts.settings), &facts.settings);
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
        if is_needed { facts.register.propose(next, &facts.settings) } else { None }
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
            row: saved.row.clone(),
            fence: saved.fence,
            has_lost_leader: leading.is_none() && at.has_lost_leader(),
            leading,
            reaches_arbiter: at.reaches_arbiter,
            is_leaving: at.is_leaving,
            failure: self.facts.failure,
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

    /// Makes the next read of the arbiter due, for a search in which no time passes.
    #[cfg(test)]
    pub(super) fn expire(&mut self) {
        self.facts.register.expire();
    }
}
