//! Sets in which time passes, and seeded runs with delayed, lost and repeated messages that must recover from faults.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::model::{HOSTS, Input, Model, Mutation, TIMEOUT_MS, Term};
use super::table::Id;
use crate::membership::{Action, ArbiterState, Command, CommandError, NodeId, View};

const TICK_MS: u64 = TIMEOUT_MS / 10;
/// The rounds of messages, disk writes and arbiter calls per tick.
const ROUNDS: u64 = 4;
const STUCK: &str = "the set did not recover";

#[derive(Clone, Copy)]
struct Message {
    from: usize,
    to: usize,
    status: Id,
    /// For a response, the process that it is meant for.
    caller: Option<u32>,
    due_ms: u64,
}

pub(super) struct Simulation {
    pub(super) model: Model,
    size: usize,
    random: StdRng,
    messages: Vec<Message>,
    /// The probability that a message or a call is lost, delayed or repeated.
    noise: f64,
    pub(super) reaches_arbiter: [bool; HOSTS],
    pub(super) fetches: [bool; HOSTS],
    /// The hosts that use only the old primary, as a copy of the database. The others then use only the real one.
    pub(super) uses_copy: [bool; HOSTS],
    is_paused: [bool; HOSTS],
    /// A run deletes the row or wipes a disk, but not both: an empty node that finds no row creates another cluster.
    has_deleted_row: bool,
    /// The members that have reported a failed log. They may be left unelectable although they have lost nothing.
    has_failed: [bool; HOSTS],
    /// The rows that the primary has had.
    pub(super) history: Vec<Option<Id>>,
}

impl Simulation {
    pub(super) fn new(size: usize, floor: usize, mutation: Option<Mutation>, seed: u64) -> Self {
        Self {
            model: Model::new(size, floor, mutation, false),
            size,
            random: StdRng::seed_from_u64(seed),
            messages: Vec::new(),
            noise: 0.0,
            reaches_arbiter: [true; HOSTS],
            fetches: [true; HOSTS],
            uses_copy: [false; HOSTS],
            is_paused: [false; HOSTS],
            has_deleted_row: false,
            has_failed: [false; HOSTS],
            history: Vec::new(),
        }
    }

    /// Starts the members, with node 0 as the leader, and waits until all are in sync.
    pub(super) fn form(&mut self) {
        for host in 0..self.size {
            self.model.start(host);
            assert!(self.run_until(1, |set| set.is_whole(host + 1)), "node {host} joins");
        }
    }

    fn is_noisy(&mut self) -> bool {
        self.noise > 0.0 && self.random.random_bool(self.noise)
    }

    fn send(&mut self, from: usize, to: usize, caller: Option<u32>) {
        let Some(status) = self.model.status(from) else { return };
        let copies = usize::from(!self.is_noisy()) + usize::from(self.is_noisy());
        for _ in 0..copies {
            let delay_ms = if self.is_noisy() { self.random.random_range(0..2 * TIMEOUT_MS) } else { 0 };
            self.messages.push(Message { from, to, status, caller, due_ms: self.model.now_ms + delay_ms });
        }
    }

    fn is_refused(&self, from: usize, to: usize) -> bool {
        !self.model.is_cut(from, to) && self.model.world.hosts.get(to).is_none_or(|host| host.machine.is_none())
    }

    fn receive(&mut self, Message { from, to, status, caller, .. }: Message) {
        let process = self.model.world.hosts.get(to).filter(|host| host.machine.is_some()).map(|host| host.starts);
        match (caller, process) {
            _ if self.model.is_cut(from, to) => {}
            (None, None) => self.model.feed(from, Input::Refused(to as u8)),
            (None, Some(_)) => {
                self.model.feed(to, Input::Status { status, dialed: None });
                self.send(to, from, Some(self.model.world.hosts[from].starts));
            }
            _ if caller == process => self.model.feed(to, Input::Status { status, dialed: Some(from as u8) }),
            _ => {}
        }
    }

    fn work(&mut self, host: usize) {
        match self.random.random_range(0..if self.noise > 0.0 { 6 } else { 1 }) {
            0 => self.model.store(host),
            1 => return self.model.store(host),
            2 => return self.model.reply(host),
            _ => {}
        }
        self.model.reply(host);
        if !self.reaches_arbiter[host] || self.is_noisy() {
            self.model.time_out(host);
        }
        let is_on_old_primary = match self.uses_copy.contains(&true) {
            true => self.uses_copy[host],
            false => self.model.world.old_primary.is_some() && self.random.random_bool(0.3),
        };
        self.model.execute(host, is_on_old_primary);
        let sends = std::mem::take(&mut self.model.world.hosts[host].sends);
        (0..8).filter(|to| sends & (1 << to) != 0).for_each(|to| self.send(host, to, None));
        if self.fetches[host] {
            self.model.compare(host);
        }
        if self.fetches[host] && !self.is_noisy() {
            let is_acknowledged = !self.is_noisy();
            self.model.fetch(host, 2, is_acknowledged);
        }
    }

    pub(super) fn tick(&mut self) {
        self.model.now_ms += TICK_MS;
        let running: Vec<_> = (0..HOSTS).filter(|host| !self.is_paused[*host]).collect();
        for host in &running {
            match self.model.world.hosts[*host].term {
                Term::Lead(_) => self.model.report_progress(*host),
                Term::Follow { host: leader, .. } if self.is_refused(*host, leader.into()) => {
                    self.model.feed(*host, Input::Refused(leader));
                }
                _ => self.model.feed(*host, Input::Tick),
            }
        }
        for _ in 0..ROUNDS {
            running.iter().for_each(|host| self.work(*host));
            let (now_ms, is_paused) = (self.model.now_ms, self.is_paused);
            let is_due = |message: &mut Message| message.due_ms <= now_ms && is_paused.get(message.to) != Some(&true);
            let due: Vec<_> = self.messages.extract_if(.., is_due).collect();
            due.into_iter().for_each(|message| self.receive(message));
            if self.is_noisy()
                && let Some(swap) = self.model.world.late_swap.take()
            {
                self.model.swap(swap, self.random.random());
            }
            if self.history.last() != Some(&self.model.world.primary.row) {
                self.history.push(self.model.world.primary.row);
            }
        }
    }

    /// Runs for at most this many session timeouts. Returns whether the condition was met.
    pub(super) fn run_until(&mut self, timeouts: u64, condition: impl Fn(&Self) -> bool) -> bool {
        (0..timeouts * TIMEOUT_MS / TICK_MS).any(|_| {
            self.tick();
            condition(self)
        })
    }

    pub(super) fn views(&self) -> impl Iterator<Item = View> {
        (0..HOSTS).filter_map(|host| self.model.view(host))
    }

    /// Whether `count` members agree that they are in sync, under one leader and with a current row.
    pub(super) fn is_whole(&self, count: usize) -> bool {
        let is_whole = |view: &View| view.live_in_sync().count() == count && view.arbiter == ArbiterState::Current;
        let leaders: Vec<_> = self.views().filter(is_whole).filter_map(|view| view.leader).collect();
        leaders.len() == count && leaders.iter().all(|leader| *leader == leaders[0])
    }

    /// Offers a record to every member. Returns whether it is committed within a session timeout.
    pub(super) fn commits(&mut self) -> bool {
        let appended: Vec<_> = (0..HOSTS).filter(|host| self.model.append(*host)).collect();
        let logs: Vec<_> = appended.iter().map(|host| self.model.world.hosts[*host].log).collect();
        !logs.is_empty() && self.run_until(1, |set| logs.contains(&set.model.world.committed))
    }

    pub(super) fn command(&mut self, host: usize, command: Command) -> Result<(), CommandError> {
        self.model.notices.clear();
        self.model.feed(host, Input::Command(command));
        let answer = |set: &Self| {
            set.model.notices.iter().find_map(|(_, action)| match action {
                Action::Answer { result, .. } => Some(result.clone()),
                _ => None,
            })
        };
        self.run_until(4, |set| answer(set).is_some());
        answer(self).expect("a command is answered")
    }

    fn inject(&mut self) {
        let (host, other) = (self.random.random_range(0..self.size), self.random.random_range(0..self.size));
        let (model, node_id) = (&mut self.model, other as NodeId);
        match self.random.random_range(0..27) {
            0..=1 => model.crash(host, other != 0),
            2 => model.feed(host, Input::Shutdown),
            3..=6 => (0..self.size).for_each(|host| self.revive(host)),
            7 if host != other => model.world.cuts[host] |= 1 << other,
            7..=8 => (0..self.size).filter(|to| *to != host).for_each(|to| model.set_cut(host, to, true)),
            9..=11 => (model.world.cuts, self.fetches) = ([0; HOSTS], [true; HOSTS]),
            12 => self.is_paused[host] = true,
            13 => self.reaches_arbiter[host] = false,
            14 => self.fetches[host] = false,
            15 => model.fail_over(self.history[self.history.len() - 1 - other.min(self.history.len() - 2)]),
            16 if model.world.lost_disks == 0 && !self.has_deleted_row => match other {
                0 if host == 0 => (model.world.primary.row, self.has_deleted_row) = (None, true),
                _ => model.wipe(host),
            },
            17 => {
                self.has_failed[host] |= other == 0;
                model.feed(host, if other == 0 { Input::LogFailed } else { Input::LogRecovered });
            }
            18 => (0..self.size).for_each(|host| model.feed(host, Input::Command(Command::Switchover { to: None }))),
            19 => model.feed(host, Input::Command(Command::Remove { node_id })),
            20 => model.feed(host, Input::Command(Command::SetPreferredLeader { node_id: Some(node_id) })),
            21 => model.feed(host, Input::Floor(model.floor + other as u8)),
            22 => model.feed(host, Input::Resigned(model.view(host).map_or(0, |view| view.epoch))),
            23 if model.mutation == Some(Mutation::UncleanNotMarked) => {
                (0..self.size).for_each(|host| model.feed(host, Input::Command(Command::ElectUnclean)));
            }
            24 if model.world.lost_disks == 0 && !self.has_deleted_row && model.world.old_primary.is_none() => {
                let log = model.shortened(host, 1 + other);
                model.go_back(host, log, model.world.hosts[host].saved);
            }
            25 => model.feed(host, if other == 0 { Input::InDoubt } else { Input::Tick }),
            _ => {
                model.crash(host, other != 0);
                self.revive(host);
            }
        }
    }

    fn revive(&mut self, host: usize) {
        (self.is_paused[host], self.reaches_arbiter[host]) = (false, true);
        if self.model.world.hosts[host].machine.is_none() {
            self.model.settings[host].stopped_cleanly = self.random.random();
            self.model.start(host);
        }
    }

    /// Ends every fault, and does what the design leaves to an operator after the faults of this run.
    fn recover(&mut self, has_failed_over: bool) -> bool {
        (self.noise, self.fetches) = (0.0, [true; HOSTS]);
        (self.model.world.cuts, self.model.world.old_primary) = ([0; HOSTS], None);
        (0..8).any(|attempt| {
            for host in 0..self.size {
                self.revive(host);
                self.model.feed(host, Input::LogRecovered);
            }
            if self.run_until(3, |set| set.is_whole(set.size)) && self.commits() {
                return true;
            }
            let host = attempt % self.size;
            let has_lost_disk = self.model.world.lost_disks > 0;
            let failed = self.has_failed.iter().filter(|has_failed| **has_failed).count() as u8;
            let commands = [
                (has_failed_over && has_lost_disk).then_some(Command::Repair),
                (has_lost_disk && self.model.world.lost_disks + failed >= self.model.floor)
                    .then_some(Command::ElectUnclean),
            ];
            commands.into_iter().flatten().for_each(|command| self.model.feed(host, Input::Command(command)));
            for (host, node_id) in
                (0..self.size).flat_map(|host| (0..self.size as NodeId).map(move |node_id| (host, node_id)))
            {
                self.model.feed(host, Input::Command(Command::Add { node_id }));
            }
            self.run_until(1, |_| false)
        })
    }
}

/// Returns the property that the run violates, if any.
fn run(seed: u64, mutation: Option<Mutation>) -> Option<String> {
    let (size, floor) = [(3, 2), (2, 1), (3, 2), (3, 1), (2, 2)][seed as usize % 5];
    let mut set = Simulation::new(size, floor, mutation, seed);
    set.form();
    set.noise = [0.01, 0.05, 0.2][seed as usize % 3];
    for _ in 0..120 {
        if set.random.random_bool(0.25) {
            set.inject();
        }
        let host = set.random.random_range(0..2 * size);
        if host < size && !set.is_paused[host] {
            set.model.append(host);
        }
        set.tick();
        // A set of one member keeps one copy.
        let members = set.views().map(|view| view.members.len()).filter(|count| *count > 0).min();
        set.model.floor = set.model.floor.min(members.unwrap_or(size) as u8);
    }
    let has_failed_over = set.model.world.old_primary.is_some();
    let is_live = set.model.world.violation.is_some() || set.recover(has_failed_over);
    match set.model.world.violation {
        Some(violation) => Some(format!("{violation:?}")),
        None if !is_live => {
            Some(format!("{STUCK}: {:?} after {:?}", set.views().collect::<Vec<_>>(), set.model.notices))
        }
        None => None,
    }
}

fn assert_runs_pass(seeds: Range<u64>) {
    for seed in seeds {
        assert_eq!(run(seed, None), None, "seed {seed}");
    }
}

#[test]
fn random_faults_lose_nothing_and_the_set_recovers() {
    assert_runs_pass(0..5);
}

#[test]
#[ignore = "takes minutes; `make simulate-replicas` runs it"]
fn many_random_runs_lose_nothing_and_recover() {
    let number = |name| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let first = number("PILLION_SEED").unwrap_or(0);
    let runs = number("PILLION_RUNS").unwrap_or(10_000);
    assert_runs_pass(first..first + runs);
    println!("{runs} random runs from seed {first} lost nothing and recovered");
}

#[test]
#[ignore = "takes minutes; `make simulate-replicas` runs it"]
fn removing_any_rule_fails_a_random_run() {
    use Mutation::*;
    for mutation in [
        ShrinkBeforeSettled,
        NoFloor,
        UncleanNotMarked,
        NoGate,
        NoRepair,
        DirectoryIdReused,
        EpochReused,
        ProposedNotAwaited,
    ] {
        let is_unsafe = |seed: &u64| run(*seed, Some(mutation)).is_some_and(|failure| !failure.starts_with(STUCK));
        println!("{mutation:?}: seed {}", (0..10_000).find(is_unsafe).expect("the rule is needed"));
    }
}
