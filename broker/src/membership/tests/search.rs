//! A breadth-first search of every state within small bounds, in which no time passes.
//!
//! It begins with a set whose members are all in sync. A member suspects a peer exactly while their link is cut, and
//! may act on that arbitrarily late. States are compared by 64-bit fingerprints.

use std::collections::{HashSet, VecDeque};
use std::hash::BuildHasher;

use super::model::{Call, Input, Model, Mutation, Term, Violation, World};
use super::table::{FastHash, Id};
use crate::membership::{Command, NodeId};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// One link, or all links of one member, until a step restores them.
    Cut,
    /// A follower copies a record, but its acknowledgement is lost.
    LostAck,
    /// A restart, which may lose the records that a leader has not synced.
    Crash,
    /// The swap may be executed at any later time.
    UnknownSwap,
    /// The new primary has any row since the start, and the old primary continues.
    Failover,
    Wipe,
    /// A restart with a log that lacks its last record, or with the disk as it was at the snapshot, or else at the beginning.
    GoBack,
    LogFailure,
    Switchover,
    Remove,
    ForcedRepair,
    UncleanElection,
}

use Fault::*;

const ALL: &[Fault] = &[
    Cut,
    LostAck,
    Crash,
    UnknownSwap,
    Failover,
    Wipe,
    GoBack,
    LogFailure,
    Switchover,
    Remove,
    ForcedRepair,
    UncleanElection,
];

#[derive(Debug, Clone, Copy)]
struct Bounds {
    size: usize,
    floor: usize,
    kinds: &'static [Fault],
    budget: Budget,
    /// Whether statuses, stores, replies and progress reports are steps. If not, they follow each step at once.
    is_fine: bool,
    /// Whether the old primary still responds after a failover.
    keeps_old_primary: bool,
    /// Coarse steps that lead to the first state, outside the budget.
    prefix: &'static [Step],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Budget {
    faults: u8,
    /// Successful swaps.
    writes: u8,
    appends: u8,
}

fn bounds(size: usize, floor: usize, kinds: &'static [Fault], faults: u8, writes: u8) -> Bounds {
    Bounds {
        size,
        floor,
        kinds,
        budget: Budget { faults, writes, appends: 1 },
        is_fine: false,
        keeps_old_primary: true,
        prefix: &[],
    }
}

impl Bounds {
    fn fine(self) -> Self {
        Self { is_fine: true, ..self }
    }

    fn without_old_primary(self) -> Self {
        Self { keeps_old_primary: false, ..self }
    }

    fn after(self, prefix: &'static [Step]) -> Self {
        Self { prefix, ..self }
    }

    fn with_two_records(self) -> Self {
        Self { budget: Budget { appends: 2, ..self.budget }, ..self }
    }
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Append(usize),
    Fetch(usize),
    Compare(usize),
    /// Executes the host's call of the arbiter, or else a periodic read.
    Call {
        host: usize,
        is_on_old_primary: bool,
    },
    LateSwap {
        is_on_old_primary: bool,
    },
    Restore(usize, usize),
    Exchange(usize, usize),
    Store(usize),
    Reply(usize),
    Progress(usize),
    /// In a prefix: the moment to which [`GoBack`] restores a disk.
    Snapshot,
    /// The second number is a peer, the number of rows that a failover loses, or 1 for a power loss or a restored disk.
    Fault(Fault, usize, usize),
}

/// The rows that the primary has had, newest first.
type History = [Option<Id>; 6];

#[derive(Clone, Copy, Hash)]
struct State {
    world: World,
    budget: Budget,
    history: History,
}

struct Search {
    bounds: Bounds,
    model: Model,
    snapshot: World,
}

impl Search {
    fn new(bounds: Bounds, mutation: Option<Mutation>) -> Self {
        let model = Model::new(bounds.size, bounds.floor, mutation, true);
        let mut search = Self { bounds, snapshot: model.world, model };
        for host in 0..bounds.size {
            search.model.start(host);
            for host in (0..=host).cycle().take(20 * (host + 1)) {
                search.model.execute(host, false);
                search.model.fetch(host, 1, true);
                search.deliver();
            }
        }
        let view = search.model.view(0).expect("the first member runs");
        assert_eq!((view.leader, view.live_in_sync().count()), (Some(0), bounds.size));
        (search.snapshot, search.bounds.is_fine) = (search.model.world, false);
        let budget = Budget { faults: u8::MAX, writes: u8::MAX, appends: u8::MAX };
        for step in bounds.prefix {
            search.take(&State { world: search.model.world, budget, history: History::default() }, *step);
        }
        Self { bounds, ..search }
    }

    /// Takes the fine steps until none changes anything.
    fn deliver(&mut self) {
        loop {
            let mut is_busy = false;
            for host in 0..self.bounds.size {
                let machine = self.model.world.hosts[host].machine;
                self.model.reply(host);
                self.model.store(host);
                while self.model.world.hosts[host].sends != 0 {
                    self.exchange(host, self.model.world.hosts[host].sends.trailing_zeros() as usize);
                    is_busy = true;
                }
                self.model.report_progress(host);
                is_busy |= self.model.world.hosts[host].machine != machine;
            }
            if !is_busy {
                return;
            }
        }
    }

    fn exchange(&mut self, from: usize, to: usize) {
        let model = &mut self.model;
        model.world.hosts[from].sends &= !(1 << to);
        if model.is_cut(from, to) || model.world.hosts[to].machine.is_none() {
            return model.feed(from, Input::Refused(to as u8));
        }
        for (sender, receiver, dialed) in [(from, to, None), (to, from, Some(to as u8))] {
            if let Some(status) = model.status(sender) {
                model.feed(receiver, Input::Status { status, dialed });
            }
        }
    }

    fn set_cut(&mut self, one: usize, other: usize, is_cut: bool) {
        self.model.set_cut(one, other, is_cut);
        self.model.world.hosts[one].sends |= 1 << other;
        self.model.world.hosts[other].sends |= 1 << one;
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let (world, size, mut steps) = (&state.world, self.bounds.size, Vec::new());
        let has_old_primary = world.old_primary.is_some() && self.bounds.keeps_old_primary;
        for &is_on_old_primary in if has_old_primary { &[false, true][..] } else { &[false] } {
            steps.extend((0..size).map(|host| Step::Call { host, is_on_old_primary }));
            steps.extend(world.late_swap.map(|_| Step::LateSwap { is_on_old_primary }));
        }
        for (host, own) in world.hosts[..size].iter().enumerate() {
            let is_leader = matches!(own.term, Term::Lead(_));
            steps.extend((is_leader && state.budget.appends > 0).then_some(Step::Append(host)));
            steps.extend(matches!(own.term, Term::Follow { .. }).then_some(Step::Fetch(host)));
            steps.extend(own.comparison.map(|_| Step::Compare(host)));
            steps.extend((0..host).filter(|to| world.cuts[host] & (1 << to) != 0).map(|to| Step::Restore(host, to)));
            if self.bounds.is_fine {
                steps.extend([Step::Store(host), Step::Reply(host), Step::Progress(host)]);
                steps.extend((0..size).filter(|to| own.sends & (1 << to) != 0).map(|to| Step::Exchange(host, to)));
            }
            for &fault in self.bounds.kinds.iter().filter(|_| state.budget.faults > 0) {
                let arguments = match fault {
                    Cut => 0..host + usize::from(size > 2),
                    Switchover | Remove if is_leader => 0..size,
                    Failover if host == 0 && world.old_primary.is_none() => 0..state.history.iter().flatten().count(),
                    UnknownSwap if matches!(own.call, Some(Call::Swap(_))) => 0..1,
                    Crash if is_leader => 0..2,
                    GoBack if !world.has_gone_back => 0..2,
                    LostAck | Crash | Wipe | LogFailure | ForcedRepair | UncleanElection => 0..1,
                    _ => 0..0,
                };
                steps.extend(arguments.map(|argument| Step::Fault(fault, host, argument)));
            }
        }
        steps
    }

    fn inject(&mut self, fault: Fault, host: usize, argument: usize, history: &History) {
        let (model, node_id) = (&mut self.model, argument as NodeId);
        match fault {
            Cut if argument != host => self.set_cut(host, argument, true),
            Cut => (0..self.bounds.size).filter(|to| *to != host).for_each(|to| self.set_cut(host, to, true)),
            LostAck => model.fetch(host, 1, false),
            Crash => model.crash(host, argument == 1),
            Wipe => model.wipe(host),
            GoBack if argument == 1 => {
                model.go_back(host, self.snapshot.hosts[host].log, self.snapshot.hosts[host].saved)
            }
            GoBack => {
                let log = model.shortened(host, 1);
                model.go_back(host, log, model.world.hosts[host].saved);
            }
            UnknownSwap => model.time_out(host),
            Failover => model.fail_over(history[argument]),
            LogFailure => model.feed(host, Input::LogFailed),
            Switchover => model.feed(host, Input::Command(Command::Switchover { to: Some(node_id) })),
            Remove => model.feed(host, Input::Command(Command::Remove { node_id })),
            ForcedRepair => model.feed(host, Input::Command(Command::Repair)),
            UncleanElection => model.feed(host, Input::Command(Command::ElectUnclean)),
        }
        if matches!(fault, Crash | Wipe | GoBack) {
            self.model.start(host);
        }
    }

    /// Returns `None` if the step exceeds the budget.
    fn take(&mut self, state: &State, step: Step) -> Option<State> {
        let State { world, mut budget, mut history } = *state;
        self.model.world = world;
        let model = &mut self.model;
        match step {
            Step::Append(host) => budget.appends -= u8::from(model.append(host)),
            Step::Fetch(host) => model.fetch(host, 1, true),
            Step::Snapshot => self.snapshot = world,
            Step::Compare(host) => model.compare(host),
            Step::Call { host, is_on_old_primary } => {
                if world.hosts[host].call.is_none() {
                    model.feed(host, Input::Poll);
                }
                model.execute(host, is_on_old_primary);
            }
            Step::LateSwap { is_on_old_primary } => {
                let swap = model.world.late_swap.take()?;
                model.swap(swap, is_on_old_primary);
            }
            Step::Restore(one, other) => self.set_cut(one, other, false),
            Step::Exchange(from, to) => self.exchange(from, to),
            Step::Store(host) => model.store(host),
            Step::Reply(host) => model.reply(host),
            Step::Progress(host) => model.report_progress(host),
            Step::Fault(fault, host, argument) => {
                budget.faults -= 1;
                self.inject(fault, host, argument, &history);
            }
        }
        let World { primary, old_primary, .. } = self.model.world;
        let is_notice =
            matches!(step, Step::Call { host, .. } if matches!(world.hosts[host].call, Some(Call::Amend(..))));
        if !matches!(step, Step::Fault(..))
            && !is_notice
            && (primary, old_primary) != (world.primary, world.old_primary)
        {
            budget.writes = budget.writes.checked_sub(1)?;
            history.rotate_right(1);
            history[0] = primary.row;
        }
        if budget.faults == 0 || old_primary.is_some() || !self.bounds.kinds.contains(&Failover) {
            history = History::default();
        }
        if !self.bounds.is_fine {
            self.deliver();
        }
        Some(State { world: self.model.world, budget, history })
    }

    /// Returns the number of states, or a shortest counterexample.
    fn run(&mut self) -> Result<usize, (Violation, Vec<Step>)> {
        let mut history = History::default();
        history[0] = self.model.world.primary.row;
        let first = State { world: self.model.world, budget: self.bounds.budget, history };
        if let Some(violation) = first.world.violation {
            return Err((violation, Vec::new()));
        }
        let mut seen: HashSet<u64, FastHash> = HashSet::default();
        // For each state after the first: its predecessor, and the index of the step.
        let mut origins: Vec<(u32, u8)> = vec![(0, 0)];
        let mut queue = VecDeque::from([(first, 0)]);
        while let Some((state, index)) = queue.pop_front() {
            for (step, choice) in self.steps(&state).into_iter().zip(0..) {
                let Some(next) = self.take(&state, step).filter(|next| next.world != state.world) else { continue };
                if seen.insert(FastHash::default().hash_one(next)) {
                    queue.push_back((next, origins.len() as u32));
                    origins.push((index, choice));
                    if let Some(violation) = next.world.violation {
                        return Err((violation, self.trace(first, &origins)));
                    }
                }
            }
        }
        Ok(origins.len())
    }

    /// The steps to the last state of `origins`.
    fn trace(&mut self, mut state: State, origins: &[(u32, u8)]) -> Vec<Step> {
        let parent = |(index, _): &&(u32, u8)| (*index != 0).then(|| &origins[*index as usize]);
        let choices: Vec<_> = std::iter::successors(origins.last(), parent).collect();
        let replay = |(_, choice): &(u32, u8)| {
            let step = self.steps(&state)[usize::from(*choice)];
            state = self.take(&state, step).expect("the search has taken this step");
            step
        };
        choices.into_iter().rev().map(replay).collect()
    }
}

fn assert_safe(all: &[Bounds]) {
    for bounds in all {
        match Search::new(*bounds, None).run() {
            Ok(states) => println!("{states} states within {bounds:?}"),
            Err((violation, steps)) => panic!("{violation:?} within {bounds:?} after {steps:#?}"),
        }
    }
}

#[test]
fn no_state_within_small_bounds_is_unsafe() {
    assert_safe(&[
        bounds(2, 1, ALL, 1, 2),
        bounds(2, 2, ALL, 1, 2),
        bounds(2, 2, &[Cut, GoBack], 2, 1),
        bounds(3, 2, &[Cut, Crash, GoBack, Failover], 1, 1),
    ]);
}

const fn call(host: usize) -> Step {
    Step::Call { host, is_on_old_primary: false }
}

/// The snapshot has two uncommitted records of node 0, in whose place node 1 then commits one.
const OUTLIVED_TAIL: &[Step] = &[
    Step::Append(0),
    Step::Append(0),
    Step::Snapshot,
    Step::Fault(Cut, 1, 0),
    call(1),
    Step::Append(1),
    Step::Restore(1, 0),
];

/// Node 1 acknowledges a record to node 0 and loses it. It is elected without node 0, and compares with node 2.
const FORGOTTEN_ACKNOWLEDGEMENT: &[Step] = &[
    Step::Append(0),
    Step::Fetch(1),
    Step::Fault(GoBack, 1, 0),
    call(1),
    Step::Fault(Cut, 0, 0),
    call(1),
    call(1),
    Step::Compare(1),
];

/// Nodes 1 and 2 commit a record without node 0. Then node 2 is restored, and reaches only node 0.
const RESTORED_BESIDE_DEPOSED_LEADER: &[Step] = &[
    Step::Fault(Cut, 0, 0),
    call(1),
    Step::Fetch(2),
    Step::Append(1),
    Step::Fetch(2),
    Step::Fault(Cut, 2, 1),
    Step::Fault(GoBack, 2, 1),
    Step::Restore(2, 0),
];

/// Each rule, with bounds that are just large enough to need it.
fn rules() -> [(Mutation, Bounds); 16] {
    [
        (Mutation::ProposedNotAwaited, bounds(2, 1, &[Cut], 2, 3)),
        (Mutation::ShrinkBeforeSettled, bounds(2, 1, &[Cut], 1, 1)),
        (Mutation::NoFloor, bounds(2, 2, &[Cut, Wipe], 2, 1)),
        (Mutation::UncleanNotMarked, bounds(2, 1, &[Cut, UncleanElection], 2, 2)),
        (Mutation::UncleanNotMarked, bounds(2, 1, &[Cut, Failover, ForcedRepair], 3, 3).without_old_primary()),
        (Mutation::EpochReused, bounds(2, 1, &[Cut, LostAck, Crash], 3, 1).with_two_records()),
        (Mutation::NoGate, bounds(2, 2, &[Crash], 2, 2)),
        (Mutation::NoRepair, bounds(2, 1, &[Cut, Failover], 2, 2)),
        (Mutation::DirectoryIdReused, bounds(2, 1, &[Cut, Wipe], 2, 2)),
        (Mutation::NoRecovery, bounds(2, 2, &[GoBack], 1, 1)),
        (Mutation::ShrinkBeforeRecovery, bounds(2, 1, &[Cut, GoBack], 2, 1)),
        (Mutation::DonorNotAwaited, bounds(2, 2, &[Cut, GoBack], 2, 1)),
        (Mutation::EpochsNotCompared, bounds(2, 1, &[Crash, GoBack], 2, 2).after(OUTLIVED_TAIL)),
        (Mutation::DonorNotFenced, bounds(3, 2, &[], 0, 0).after(FORGOTTEN_ACKNOWLEDGEMENT).fine()),
        (Mutation::VerifiedEarly, bounds(2, 1, &[Cut, GoBack], 2, 1).with_two_records()),
        (Mutation::VerifiedByDeposedLeader, bounds(3, 2, &[], 0, 1).after(RESTORED_BESIDE_DEPOSED_LEADER)),
    ]
}

#[test]
fn removing_any_rule_gives_a_counterexample() {
    let mut needless = Vec::new();
    for (mutation, bounds) in rules() {
        match Search::new(bounds, Some(mutation)).run() {
            Err((violation, steps)) => println!("{mutation:?}: {violation:?} after {steps:?}"),
            Ok(states) => needless.push((mutation, states)),
        }
    }
    assert_eq!(needless, [], "these rules are not needed within their bounds");
}

#[test]
#[ignore = "takes minutes; `make simulate-replicas` runs it"]
fn the_bounds_of_the_counterexamples_are_safe_with_the_rules() {
    assert_safe(&rules().map(|(_, bounds)| bounds));
}

#[test]
#[ignore = "takes minutes; `make simulate-replicas` runs it"]
fn no_state_within_larger_bounds_is_unsafe() {
    assert_safe(&[
        bounds(2, 1, ALL, 2, 3),
        bounds(2, 2, ALL, 2, 3),
        bounds(3, 2, ALL, 1, 3),
        bounds(3, 1, ALL, 1, 2),
        bounds(2, 1, ALL, 1, 1).fine(),
    ]);
}
