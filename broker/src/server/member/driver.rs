//! The task that feeds the state machine with events, and carries out its actions.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::exchanges::Exchanges;
use super::handle::{Input, Shared};
use super::term::{Failure, Term};
use super::terms::{Change, Terms};
use super::{losses, report, saved};
use crate::config::BrokerConfig;
use crate::membership::{Action, Command, CommandError, Event, Machine, Role, Standing};
use crate::replication::PeerId;
use crate::server::error::StopError;
use crate::server::listeners::Listeners;
use crate::server::storage::Storage;
use crate::state::cluster::PendingCommand;

const TICKS_PER_TIMEOUT: u32 = 30;
/// The session timeouts after which a change of term is taken to be stuck.
const CHANGE_TIMEOUTS: u32 = 10;
/// The session timeouts between attempts to recover failed logs.
const REOPEN_TIMEOUTS: u32 = 3;
/// The interval of progress reports, and of checks for a new certificate.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long new clients wait in the listeners' backlog for a term, before they are sent to the other members.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a disk must have had room before it causes another handover. A new term reports room until it has looked.
const SPACE_RECOVERY: Duration = Duration::from_secs(60);

pub(super) struct Driver {
    machine: Machine,
    /// The events that the machine has handled, which number its statuses.
    events: u64,
    started_at: Instant,
    session_timeout: Duration,
    own: PeerId,
    shared: Arc<Shared>,
    storage: Arc<Storage>,
    listeners: Listeners,
    /// `None` while the one task in `changing` has them.
    terms: Option<Box<Terms>>,
    changing: JoinSet<Box<Terms>>,
    change_began_at: Instant,
    /// Present while that change is a comparison of logs, which may take long and can be cancelled.
    comparing: Option<DropGuard>,
    /// Whether the failure that the machine knows of is a full disk.
    is_full: bool,
    /// The actions for the terms that wait for the change in progress.
    pending: VecDeque<Action>,
    /// Calls of the arbiter and writes of the saved row. An error halts the member.
    background: JoinSet<Result<Option<Event>, String>>,
    exchanges: Exchanges,
    storing_since: Option<Instant>,
    ticked_at: Instant,
    /// How long the row's store and a leader's oldest sync have taken, without the pauses of the process.
    store_delay: Duration,
    sync_delay: Duration,
    blockage: report::Blockage,
    answers: HashMap<u64, oneshot::Sender<Result<(), CommandError>>>,
    next_command: u64,
    /// The floor and `unclean.leader.election.enable`, as the machine has them.
    dynamic_settings: (usize, bool),
    /// If this member has tried to hand over because its disk is nearly full: the last time that the disk was.
    yielded_for_space: Option<Instant>,
    has_ended: bool,
}

impl Driver {
    pub(super) fn new(machine: Machine, terms: Terms, own: PeerId, config: &BrokerConfig) -> Self {
        let session_timeout = config.cluster.session_timeout;
        Self {
            machine,
            events: 0,
            started_at: Instant::now(),
            session_timeout,
            own,
            shared: Arc::clone(&terms.shared),
            storage: Arc::clone(&terms.storage),
            listeners: terms.listeners.clone(),
            terms: Some(Box::new(terms)),
            changing: JoinSet::new(),
            change_began_at: Instant::now(),
            comparing: None,
            is_full: false,
            pending: VecDeque::new(),
            background: JoinSet::new(),
            exchanges: Exchanges::new(session_timeout),
            storing_since: None,
            ticked_at: Instant::now(),
            store_delay: Duration::ZERO,
            sync_delay: Duration::ZERO,
            blockage: report::Blockage::default(),
            answers: HashMap::new(),
            next_command: 0,
            dynamic_settings: (config.floor(), config.elects_uncleanly()),
            yielded_for_space: None,
            has_ended: false,
        }
    }

    /// Runs until the machine stops or halts, and then closes the logs.
    pub(super) async fn run(
        mut self,
        mut inputs: mpsc::Receiver<Input>,
        mut commands: mpsc::Receiver<PendingCommand>,
        mut peer_listener: JoinSet<()>,
        shutdown: CancellationToken,
    ) -> Result<(), StopError> {
        let (mut ticks, mut reports) = (interval(self.session_timeout / TICKS_PER_TIMEOUT), interval(REPORT_INTERVAL));
        let mut is_leaving = false;
        self.report_change();
        self.tick();
        while !self.has_ended {
            self.advance();
            let is_mute = self.is_mute();
            self.exchanges.begin(self.machine.status().filter(|_| !is_mute), self.events);
            tokio::select! {
                _ = ticks.tick() => self.tick(),
                _ = reports.tick() => self.report(),
                () = shutdown.cancelled(), if !is_leaving => {
                    is_leaving = true;
                    self.handle(Event::Shutdown);
                }
                Some(input) = inputs.recv() => self.receive(input),
                Some((command, reply)) = commands.recv() => self.command(command, Some(reply)),
                event = self.exchanges.next() => event.into_iter().for_each(|event| self.handle(event)),
                Some(Ok(done)) = self.background.join_next() => self.complete(done),
                Some(changed) = self.changing.join_next() => self.changed(changed.map_err(|_| StopError::RuntimeEnded)?),
                resignation = term_changed(&mut self.terms) => match resignation {
                    Some(event) => self.resign(event),
                    None => self.measure(),
                },
            }
        }
        // The peers take a refused connection for the end of this member.
        peer_listener.shutdown().await;
        drop((inputs, commands, self.answers, self.exchanges, self.background, self.comparing));
        match self.terms.or(self.changing.join_next().await.and_then(Result::ok)) {
            Some(mut terms) => terms.close().await,
            None => Err(StopError::RuntimeEnded),
        }
    }

    fn handle(&mut self, event: Event) {
        if self.has_ended {
            return;
        }
        self.events += 1;
        let actions = self.machine.handle(event, self.started_at.elapsed().as_millis() as u64);
        let view = self.machine.view();
        if view != **self.shared.view.borrow() {
            self.shared.local.lock().has_seen_leader |= view.leader.is_some();
            let view = Arc::new(view);
            report::changes(&self.shared.view.send_replace(Arc::clone(&view)), &view);
        }
        actions.into_iter().for_each(|action| self.carry_out(action));
    }

    fn carry_out(&mut self, action: Action) {
        let shared = Arc::clone(&self.shared);
        match action {
            Action::Read => {
                let (disk, cluster_id) = (Arc::clone(&self.storage.disk), self.machine.cluster_id().cloned());
                self.background.spawn(async move {
                    let reading = shared.arbiter.read().await;
                    if let (Ok(reading), Some(cluster_id)) = (&reading, cluster_id) {
                        losses::report_stranded(&shared, disk, cluster_id, reading).await;
                    }
                    Ok(Some(Event::Read(reading)))
                });
            }
            Action::Swap { expected_version, row } => {
                self.background
                    .spawn(async move { Ok(Some(Event::Swapped(shared.arbiter.swap(expected_version, row).await))) });
            }
            Action::Amend { stored, document } => {
                self.background
                    .spawn(async move { Ok(Some(Event::Swapped(shared.arbiter.amend(stored, document).await))) });
            }
            Action::Store(saved) => {
                (self.storing_since, self.store_delay) = (Some(Instant::now()), Duration::ZERO);
                let (storage, own) = (Arc::clone(&self.storage), self.own);
                let store = async move {
                    saved::store(&shared, storage, saved.into(), own).await.map(|()| Some(Event::Stored))
                };
                self.background.spawn(store);
            }
            Action::Send { node_id, address } => self.exchanges.request(&self.shared, node_id, address),
            Action::Answer { id, result } => drop(self.answers.remove(&id).map(|reply| reply.send(result))),
            Action::Stop => self.has_ended = true,
            Action::Halt(refusal) => self.halt(refusal.to_string()),
            // Each of these replaces earlier actions, which bounds the queue while a disk is stuck.
            Action::Lead { .. } | Action::Follow { .. } | Action::Idle => {
                self.comparing = None;
                self.pending.retain(|earlier| *earlier == Action::Rebuild);
                self.pending.push_back(action);
            }
            Action::Rebuild => {
                self.shared.local.lock().failure = None;
                self.pending = [action].into();
            }
            Action::Await { .. } => match self.pending.iter_mut().find(|it| matches!(it, Action::Await { .. })) {
                Some(earlier) => *earlier = action,
                None => self.pending.push_back(action),
            },
            Action::Compare(_) | Action::Settled | Action::Serve | Action::Drain => self.pending.push_back(action),
        }
    }

    /// Carries out the pending actions, up to the first that has to wait.
    fn advance(&mut self) {
        while let Some(terms) = &mut self.terms
            && let Some(action) = self.pending.pop_front()
        {
            match action {
                Action::Lead { .. } | Action::Follow { .. } | Action::Idle => self.begin_change(Change::Role(action)),
                Action::Rebuild => self.begin_change(Change::Rebuild),
                Action::Compare(donor) => {
                    let stopping = CancellationToken::new();
                    self.comparing = Some(stopping.clone().drop_guard());
                    self.begin_change(Change::Compare(donor, stopping));
                }
                action => {
                    terms.current.iter_mut().for_each(|term| term.apply(action.clone()));
                    self.measure();
                }
            }
        }
        let idle = self.terms.as_ref().filter(|terms| !terms.current.as_ref().is_some_and(Term::is_leader));
        let epoch = self.shared.view.borrow().epoch;
        self.shared.local.lock().following = idle.map(|terms| (epoch, terms.current.is_some()));
    }

    fn begin_change(&mut self, change: Change) {
        if let Some(terms) = self.terms.take() {
            self.change_began_at = Instant::now();
            self.changing.spawn(terms.change(change));
        }
    }

    fn changed(&mut self, terms: Box<Terms>) {
        tracing::debug!(elapsed = ?self.change_began_at.elapsed(), "changed the term");
        (self.terms, self.comparing) = (Some(terms), None);
        self.report_change();
    }

    /// Tells the machine what opening or comparing the logs has found.
    fn report_change(&mut self) {
        self.check_health();
        for event in self.terms.as_mut().map(|terms| std::mem::take(&mut terms.events)).unwrap_or_default() {
            match event {
                Event::Resigned { .. } => self.resign(event),
                _ => self.handle(event),
            }
        }
    }

    fn resign(&mut self, event: Event) {
        self.terms.iter_mut().for_each(|terms| terms.delay_leading(self.session_timeout / 3));
        self.check_health();
        self.handle(event);
    }

    /// The current term, if all actions have been carried out.
    fn term(&self) -> Option<&Term> {
        self.terms.as_ref()?.current.as_ref().filter(|_| self.pending.is_empty())
    }

    /// Reports a leader's followers, or a follower's verification, to the machine.
    fn measure(&mut self) {
        self.terms.iter_mut().flat_map(|terms| &mut terms.current).for_each(Term::settle_losses);
        let is_verified = self.shared.view.borrow().standing == Standing::Verified;
        if let Some(epoch) = self.term().and_then(Term::verified_epoch).filter(|_| !is_verified) {
            self.handle(Event::Verified { epoch });
        }
        let in_sync = self.shared.view.borrow().live_in_sync().collect();
        if let Some(progress) = self.term().and_then(|term| term.progress(&in_sync)) {
            self.handle(progress);
        }
    }

    fn tick(&mut self) {
        self.time_disk();
        self.check_health();
        self.check_settings();
        self.handle(Event::Tick);
        self.measure();
        self.blockage.tick(&self.shared.view.borrow());
        self.check_space();
        self.shared.local.lock().copy = self.term().and_then(Term::copy_progress);
        let has_term = self.terms.as_ref().is_some_and(|terms| terms.current.is_some());
        if !has_term && self.change_began_at.elapsed() >= BACKLOG_TIMEOUT {
            self.listeners.close_waiting_connections();
        }
        let is_reopen_due = |terms: &Terms| terms.is_reopen_due(REOPEN_TIMEOUTS * self.session_timeout);
        // The machine knows of the failure, so it has stopped the fetcher and starts one again after a recovery.
        if self.pending.is_empty()
            && !self.is_full
            && self.shared.local.lock().failure.is_some()
            && self.terms.as_deref().is_some_and(is_reopen_due)
        {
            self.begin_change(Change::Reopen);
        }
    }

    /// A process that was paused or starved must not blame its disk, so one tick adds only so much to the delays.
    fn time_disk(&mut self) {
        let step = std::mem::replace(&mut self.ticked_at, Instant::now()).elapsed().min(self.session_timeout / 10);
        let current = self.terms.as_ref().and_then(|terms| terms.current.as_ref());
        // A follower with a stuck disk lags, so its leader notices.
        let sync = current.filter(|term| term.is_leader()).map(|term| term.state().partitions.scheduler.longest_job());
        self.sync_delay = sync.unwrap_or_default().min(self.sync_delay + step);
        self.store_delay =
            self.storing_since.map(|since| since.elapsed()).unwrap_or_default().min(self.store_delay + step);
    }

    /// Tells the machine when the logs have failed or recovered.
    fn check_health(&mut self) {
        let current = self.terms.as_ref().and_then(|terms| terms.current.as_ref());
        if let Some(reason) = current.and_then(Term::divergence).cloned() {
            return self.halt(format!(
                "{reason}. This member keeps its records and stops, because the others have lost them. To serve them \
                 again, run its data directory as a single node. To give them up, start it with an empty one"
            ));
        }
        let failure = match &self.terms {
            _ if self.pending.contains(&Action::Rebuild) => return,
            Some(terms) => terms.failure(self.sync_delay),
            None if self.comparing.is_some() => return,
            None if self.change_began_at.elapsed() < CHANGE_TIMEOUTS * self.session_timeout => return,
            None => Some("the logs do not close or open".to_owned().into()),
        };
        let reason = failure.as_ref().map(|failure| failure.reason.clone());
        let earlier = std::mem::replace(&mut self.shared.local.lock().failure, reason).map(|_| self.is_full);
        match (earlier, failure) {
            (_, Some(Failure { reason, is_full })) if earlier != Some(is_full) => {
                tracing::error!(
                    reason,
                    "this member's logs have failed, so it hands over and leaves the in-sync replicas"
                );
                self.is_full = is_full;
                self.handle(if is_full { Event::DiskFull } else { Event::LogFailed });
            }
            (Some(_), None) => {
                tracing::info!("this member's logs work again");
                self.handle(Event::LogRecovered);
            }
            _ => {}
        }
    }

    fn check_settings(&mut self) {
        let Some(settings) = self.term().map(|term| term.state().settings.in_force()) else { return };
        let (floor, elects_uncleanly) = (settings.config().floor(), settings.config().elects_uncleanly());
        if std::mem::replace(&mut self.dynamic_settings, (floor, elects_uncleanly)) != (floor, elects_uncleanly) {
            self.handle(Event::Reconfigured { floor, elects_uncleanly });
        }
    }

    /// Hands over once when the leader's disk is nearly full. This is no failure: if every member's disk is, one must
    /// still lead, so that records can be deleted.
    fn check_space(&mut self) {
        let Some(partitions) = self.term().map(|term| &term.state().partitions) else { return };
        if !partitions.space.was_low() {
            self.yielded_for_space.take_if(|low_at| low_at.elapsed() >= SPACE_RECOVERY);
        } else if self.yielded_for_space.is_some() {
            self.yielded_for_space = Some(Instant::now());
        } else if self.shared.view.borrow().role == Role::Leader {
            self.command(Command::Switchover { to: None }, None);
            self.yielded_for_space = (self.shared.view.borrow().role == Role::Draining).then(Instant::now);
        }
    }

    fn report(&mut self) {
        let copy = self.shared.local.lock().copy;
        copy.into_iter().for_each(|copy| report::rebuild(&self.machine.view(), copy));
        report::waiting(&self.machine.view(), self.shared.restore_advice());
    }

    fn receive(&mut self, input: Input) {
        match input {
            Input::Status(status, reply) => {
                self.handle(Event::Status { status, dialed: None });
                if let Some(own) = self.machine.status().filter(|_| !self.is_mute()) {
                    let _ = reply.send(own.numbered(self.events));
                }
            }
            Input::Refused(address) => self.handle(Event::Refused { address }),
            Input::SourcesChecked(are_reachable) => self.handle(Event::SourcesChecked(are_reachable)),
            Input::ProblemsChecked(is_critical) => self.handle(Event::ProblemsChecked(is_critical)),
            Input::Verified => self.measure(),
        }
    }

    /// A member that cannot store a row falls silent. Otherwise its peers would wait for it for ever.
    fn is_mute(&self) -> bool {
        self.storing_since.is_some() && self.store_delay >= self.session_timeout
    }

    fn command(&mut self, command: Command, reply: Option<oneshot::Sender<Result<(), CommandError>>>) {
        self.next_command += 1;
        self.answers.extend(reply.map(|reply| (self.next_command, reply)));
        self.handle(Event::Command { id: self.next_command, command });
    }

    fn complete(&mut self, done: Result<Option<Event>, String>) {
        match done {
            Ok(Some(event)) => {
                self.storing_since.take_if(|_| event == Event::Stored);
                self.handle(event);
            }
            Ok(None) => {}
            Err(reason) => self.halt(reason),
        }
    }

    fn halt(&mut self, reason: String) {
        self.shared.halt.send_replace(Some(reason));
        self.has_ended = true;
    }
}

fn interval(period: Duration) -> tokio::time::Interval {
    let mut interval = tokio::time::interval_at(Instant::now() + period, period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

async fn term_changed(terms: &mut Option<Box<Terms>>) -> Option<Event> {
    match terms.as_mut().and_then(|terms| terms.current.as_mut()) {
        Some(term) => term.changed().await,
        None => std::future::pending().await,
    }
}
