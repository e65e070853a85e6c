//! The runtime around the state machines, with one log per member, and the safety properties.
//!
//! A record counts as committed as soon as any leader could acknowledge or show it. The properties are that no leader
//! of the same or a later epoch lacks a committed record, that fewer lost disks than the floor lose none, that a
//! follower has what it acknowledges, and that an epoch has one leader.
//! An epoch that the row marks as unclean voids the earlier commits. After a disk has gone back, the records that no
//! in-sync member has any more are void too.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use uuid::Uuid;

use super::table::{FastHash, Id, Table};
use crate::membership::*;

/// The places where a process can run. Each has its own address, and by default its index as the node id.
pub(super) const HOSTS: usize = 4;
pub(super) const TIMEOUT_MS: u64 = 3000;

/// A rule that the model removes, by misinforming a machine or disobeying it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mutation {
    /// Commits do not await a follower until the leader has stored a row with it.
    ProposedNotAwaited,
    /// Commits stop awaiting a follower as soon as its removal is proposed.
    ShrinkBeforeSettled,
    /// The in-sync set shrinks to the leader alone.
    NoFloor,
    /// A member stands although it is not in sync, or a repair goes without a member, and the row does not say so.
    UncleanNotMarked,
    /// A restarted leader resumes its epoch.
    EpochReused,
    /// A new leader serves before its followers have its log's end.
    NoGate,
    /// A row from before a lossy failover is trusted.
    NoRepair,
    /// A wiped member keeps its directory id.
    DirectoryIdReused,
    /// A restarted member is taken to be verified.
    NoRecovery,
    /// An unverified member drops others from the in-sync set when it is elected.
    ShrinkBeforeRecovery,
    /// A recovery does without any member that it cannot reach.
    DonorNotAwaited,
    /// A recovery takes the longer log, whatever the epochs.
    EpochsNotCompared,
    /// A donor responds while it still follows an earlier leader.
    DonorNotFenced,
    /// A follower is verified when it connects.
    VerifiedEarly,
    /// A leader verifies a follower although it was deposed before that follower started.
    VerifiedByDeposedLeader,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Violation {
    LostRecord,
    /// A follower has acknowledged records that differ from its leader's.
    ReplicasDiffer,
    TwoLeaders,
}

/// An [`Event`] whose large parts are interned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Input {
    Tick,
    /// A tick at which a read of the arbiter is due.
    Poll,
    Read(Option<Server>),
    Swapped(Option<SwapOutcome>),
    Stored,
    Status {
        status: Id,
        dialed: Option<u8>,
    },
    Refused(u8),
    Progress {
        epoch: i32,
        is_idle: bool,
        followers: [Option<(u32, bool, bool)>; HOSTS],
    },
    Resigned(i32),
    LogFailed,
    LogRecovered,
    DiskFull,
    InDoubt,
    SourcesChecked(bool),
    Verified(i32),
    Compared(i32, Option<Standing>, bool),
    /// A comparison has found records that it cannot copy.
    FoundMore(i32),
    Floor(u8),
    Command(Command),
    Shutdown,
}

/// An [`Action`] whose large parts are interned. Sets of nodes are bit masks.
#[derive(Debug, Clone)]
enum Output {
    Call(Call, u8),
    Store(Id),
    Send(u8),
    Await(u8, Id),
    Other(Action),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) identity: ArbiterServer,
    pub(super) row: Option<Id>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Swap {
    expected_version: Option<i64>,
    row: Id,
}

/// A call of the arbiter: requested, or executed and not yet reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Call {
    Read,
    Swap(Swap),
    /// The expected row and the new one.
    Amend(Id, Id),
    WasRead(Option<Server>),
    WasSwapped(Option<SwapOutcome>),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Lead {
    epoch: i32,
    awaited: u8,
    followers: Option<Id>,
    is_serving: bool,
    is_draining: bool,
    /// The log's length at the start, or the high watermark if that is greater. A crash may lose the rest.
    synced: u32,
    /// By node id: the acknowledged length, and the last time that it was the log's end.
    acknowledged: [Option<(u32, u32)>; HOSTS],
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Term {
    #[default]
    Idle,
    Follow {
        host: u8,
        epoch: i32,
    },
    Lead(Lead),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Host {
    /// The machine, while the process runs.
    pub(super) machine: Option<Id>,
    pub(super) starts: u32,
    pub(super) wipes: u8,
    pub(super) saved: Option<Id>,
    pub(super) log: Id,
    pub(super) term: Term,
    pub(super) storing: Option<Id>,
    pub(super) call: Option<Call>,
    /// The hosts that a status is to be sent to.
    pub(super) sends: u8,
    /// A comparison that is due: the donor's host, the epoch, and whether the donor is in sync.
    pub(super) comparison: Option<(u8, i32, bool)>,
}

/// A whole state of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) hosts: [Host; HOSTS],
    pub(super) primary: Server,
    /// The primary before a failover, which may continue to accept swaps.
    pub(super) old_primary: Option<Server>,
    /// A swap whose caller has given up, and that may still be executed.
    pub(super) late_swap: Option<Swap>,
    /// Per host, the hosts that its messages do not reach.
    pub(super) cuts: [u8; HOSTS],
    pub(super) committed: Id,
    committed_epoch: i32,
    pub(super) unclean_epoch: Option<i32>,
    /// Pairs of epoch and leader.
    leaders: Id,
    pub(super) lost_disks: u8,
    pub(super) has_gone_back: bool,
    /// The epoch in which records became void. A leader that was deposed before may still show them.
    voided_epoch: Option<i32>,
    pub(super) violation: Option<Violation>,
}

/// A record is its epoch and the process that appended it.
type Log = Vec<(i32, u32)>;

pub(super) struct Model {
    pub(super) world: World,
    pub(super) settings: [Settings; HOSTS],
    pub(super) now_ms: u64,
    /// The number of lost disks that may lose a record.
    pub(super) floor: u8,
    pub(super) mutation: Option<Mutation>,
    /// A host from which a comparison cannot copy.
    pub(super) unreadable: Option<usize>,
    /// The answers to commands, stops and halts, with their hosts. A search does not keep them.
    pub(super) notices: Vec<(usize, Action)>,
    pub(super) machines: Table<Machine>,
    pub(super) rows: Table<ArbiterRow>,
    pub(super) saved: Table<Saved>,
    pub(super) logs: Table<Log>,
    pub(super) statuses: Table<Status>,
    /// Each host's last status, which heartbeats repeat.
    last_statuses: [Option<Id>; HOSTS],
    followers: Table<Vec<Follower>>,
    /// While no time passes, a machine's reaction to an input is computed once.
    memo: Option<Memo>,
}

/// A machine's next state and its actions.
type Reaction = (Id, Rc<[Output]>);

#[derive(Default)]
struct Memo {
    reactions: HashMap<(Id, Input), Reaction, FastHash>,
    statuses: HashMap<Id, Option<Id>, FastHash>,
    starts: HashMap<(usize, u32, u8, Option<Id>), Id, FastHash>,
}

fn address(host: usize) -> String {
    format!("host:{host}")
}

fn host_at(address: &str) -> u8 {
    address.strip_prefix("host:").and_then(|host| host.parse().ok()).expect("an address of the model")
}

fn mask<'a>(node_ids: impl IntoIterator<Item = &'a NodeId>) -> u8 {
    node_ids.into_iter().map(|node_id| 1 << node_id).sum()
}

fn settings(host: usize, size: usize, floor: usize) -> Settings {
    let (directory_id, listeners) = (Uuid::from_u128(host as u128), BTreeMap::new());
    Settings {
        member: Member { node_id: host as NodeId, directory_id, peer_address: address(host), listeners },
        incarnation: 0,
        cluster_id: format!("cluster-{host}"),
        is_empty: true,
        first_epoch: 1,
        secret: Secret::new([host as u8; 32]),
        stopped_cleanly: true,
        has_lost_row: false,
        protections: Default::default(),
        uses_tls: false,
        size,
        floor,
        elects_uncleanly: false,
        is_lossless: false,
        session_timeout_ms: TIMEOUT_MS,
        lag_time_max_ms: TIMEOUT_MS,
    }
}

impl Model {
    /// With `is_timeless`, `now_ms` must stay 0, and equal states have equal [`World`]s.
    pub(super) fn new(size: usize, floor: usize, mutation: Option<Mutation>, is_timeless: bool) -> Self {
        let mut logs = Table::new(true);
        let empty = logs.add(Vec::new());
        let world = World {
            hosts: [Host { log: empty, ..Host::default() }; HOSTS],
            primary: Server { identity: ArbiterServer { system_id: 7, timeline: 1 }, row: None },
            old_primary: None,
            late_swap: None,
            cuts: [0; HOSTS],
            committed: empty,
            committed_epoch: 0,
            unclean_epoch: None,
            leaders: empty,
            lost_disks: 0,
            has_gone_back: false,
            voided_epoch: None,
            violation: None,
        };
        let configured = if mutation == Some(Mutation::NoFloor) { 1 } else { floor };
        let is_lossless = mutation == Some(Mutation::NoRepair);
        Self {
            world,
            unreadable: None,
            settings: std::array::from_fn(|host| Settings { is_lossless, ..settings(host, size, configured) }),
            now_ms: 0,
            floor: floor as u8,
            mutation,
            notices: Vec::new(),
            machines: Table::new(is_timeless),
            rows: Table::new(is_timeless),
            saved: Table::new(is_timeless),
            logs,
            statuses: Table::new(is_timeless),
            last_statuses: [None; HOSTS],
            followers: Table::new(is_timeless),
            memo: is_timeless.then(Memo::default),
        }
    }

    fn has(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    fn directory_id(&self, host: usize) -> Uuid {
        let wipes = if self.has(Mutation::DirectoryIdReused) { 0 } else { self.world.hosts[host].wipes };
        Uuid::from_u128(self.settings[host].member.directory_id.as_u128() + (u128::from(wipes) << 8))
    }

    pub(super) fn view(&self, host: usize) -> Option<View> {
        self.world.hosts[host].machine.map(|machine| self.machines.get(machine).view())
    }

    pub(super) fn start(&mut self, host: usize) {
        self.world.hosts[host].starts += 1;
        let Host { starts, wipes, saved, .. } = self.world.hosts[host];
        let key = (host, starts, wipes, saved);
        let machine = self.memo.as_ref().and_then(|memo| memo.starts.get(&key).copied()).unwrap_or_else(|| {
            let mut settings = self.settings[host].clone();
            settings.member.directory_id = self.directory_id(host);
            settings.incarnation = u64::from(if self.has(Mutation::EpochReused) { 0 } else { starts }) << 16;
            settings.incarnation += (host as u64) << 8;
            self.machines.add(Machine::new(settings, saved.map(|saved| self.saved.get(saved).clone()), self.now_ms))
        });
        self.memo.as_mut().map(|memo| memo.starts.insert(key, machine));
        self.world.hosts[host].machine = Some(machine);
        self.feed(host, Input::Tick);
        if self.has(Mutation::NoRecovery) || self.has(Mutation::ShrinkBeforeRecovery) {
            self.feed(host, Input::Verified(i32::MAX));
        }
    }

    /// Ends the process. Without power, a leader also loses the records that it has not synced.
    pub(super) fn crash(&mut self, host: usize, loses_power: bool) {
        let Host { starts, wipes, saved, mut log, term, call, .. } = self.world.hosts[host];
        if let (Term::Lead(lead), true) = (term, loses_power) {
            log = self.logs.change(log, |log| log.truncate(lead.synced as usize)).0;
        }
        if let Some(Call::Swap(swap)) = call {
            self.world.late_swap = Some(swap);
        }
        self.world.hosts[host] = Host { starts, wipes, saved, log, ..Host::default() };
    }

    pub(super) fn wipe(&mut self, host: usize) {
        self.crash(host, false);
        self.lose_log(host);
        self.world.hosts[host].saved = None;
        self.world.hosts[host].wipes += 1;
    }

    fn lose_log(&mut self, host: usize) {
        self.world.hosts[host].log = self.logs.add(Vec::new());
        self.world.lost_disks += 1;
        let committed = self.logs.get(self.world.committed);
        let is_kept = self.world.hosts.iter().any(|host| self.logs.get(host.log).starts_with(committed));
        // A set of one member keeps one copy, whatever its floor.
        let is_alone = self.world.hosts[host].saved.is_some_and(|saved| self.saved.get(saved).row.members.len() == 1);
        if !is_kept && !is_alone && self.world.lost_disks < self.floor {
            self.world.violation = Some(Violation::LostRecord);
        }
        self.void_lost_records();
    }

    /// Ends the process, and leaves its disk with an older log and row, and no evidence of that.
    pub(super) fn go_back(&mut self, host: usize, log: Id, saved: Option<Id>) {
        self.crash(host, false);
        (self.world.hosts[host].log, self.world.hosts[host].saved) = (log, saved);
        (self.world.lost_disks, self.world.has_gone_back) = (self.world.lost_disks + 1, true);
        self.void_lost_records();
    }

    /// The host's log without its last `count` records.
    pub(super) fn shortened(&mut self, host: usize, count: usize) -> Id {
        self.logs.change(self.world.hosts[host].log, |log| log.truncate(log.len().saturating_sub(count))).0
    }

    fn void_lost_records(&mut self) {
        if !self.world.has_gone_back {
            return;
        }
        // The swap of a process that has ended may still take effect.
        let rows = self.world.primary.row.into_iter().chain(self.world.late_swap.map(|swap| swap.row));
        let rows = rows.filter_map(|row| Row::decode(self.rows.get(row)));
        let rows = Vec::from_iter(rows.map(|(row, _)| row));
        let committed = self.logs.get(self.world.committed);
        let shared = |node_id: NodeId| {
            let log = self.logs.get(self.world.hosts[node_id as usize].log);
            log.iter().zip(committed).take_while(|(own, committed)| own == committed).count()
        };
        let kept = rows.iter().map(|row| row.electable().map(shared).max().unwrap_or(0)).min().unwrap_or(usize::MAX);
        if kept < committed.len() {
            self.world.voided_epoch = rows.iter().map(|row| row.epoch).min();
        }
        self.world.committed = self.logs.change(self.world.committed, |committed| committed.truncate(kept)).0;
    }

    /// Promotes a standby that has `row`.
    pub(super) fn fail_over(&mut self, row: Option<Id>) {
        self.world.old_primary = Some(self.world.primary);
        self.world.primary.identity.timeline += 1;
        self.world.primary.row = row;
    }

    /// Executes a swap. Returns `None` if there is no such server.
    pub(super) fn swap(&mut self, swap: Swap, is_on_old_primary: bool) -> Option<SwapOutcome> {
        let server = if is_on_old_primary { self.world.old_primary.as_mut()? } else { &mut self.world.primary };
        let version = server.row.map(|row| self.rows.get(row).version);
        if self.rows.get(swap.row).server != server.identity || version != swap.expected_version {
            return Some(SwapOutcome::Conflict);
        }
        server.row = Some(swap.row);
        Some(SwapOutcome::Written)
    }

    /// Executes a host's requested call.
    pub(super) fn execute(&mut self, host: usize, is_on_old_primary: bool) {
        let server = if is_on_old_primary { self.world.old_primary } else { Some(self.world.primary) };
        self.world.hosts[host].call = match self.world.hosts[host].call {
            Some(Call::Read) => Some(Call::WasRead(server)),
            Some(Call::Swap(swap)) => Some(Call::WasSwapped(self.swap(swap, is_on_old_primary))),
            Some(Call::Amend(stored, row)) => {
                let World { primary, old_primary, .. } = &mut self.world;
                let server = if is_on_old_primary { old_primary.as_mut() } else { Some(primary) };
                Some(Call::WasSwapped(server.map(|server| {
                    let is_expected = server.row.is_some_and(|found| self.rows.get(found) == self.rows.get(stored));
                    server.row = if is_expected { Some(row) } else { server.row };
                    if is_expected { SwapOutcome::Written } else { SwapOutcome::Conflict }
                })))
            }
            other => other,
        };
    }

    /// Lets a host's requested call fail. A swap may still be executed later.
    pub(super) fn time_out(&mut self, host: usize) {
        self.world.hosts[host].call = match self.world.hosts[host].call {
            Some(Call::Read) => Some(Call::WasRead(None)),
            Some(Call::Swap(swap)) => {
                self.world.late_swap = Some(swap);
                Some(Call::WasSwapped(None))
            }
            Some(Call::Amend(..)) => Some(Call::WasSwapped(None)),
            other => other,
        };
    }

    /// Reports the result of an executed call.
    pub(super) fn reply(&mut self, host: usize) {
        let input = match self.world.hosts[host].call {
            Some(Call::WasRead(server)) => Input::Read(server),
            Some(Call::WasSwapped(outcome)) => Input::Swapped(outcome),
            _ => return,
        };
        self.world.hosts[host].call = None;
        self.feed(host, input);
    }

    pub(super) fn store(&mut self, host: usize) {
        if let Some(saved) = self.world.hosts[host].storing.take() {
            self.world.hosts[host].saved = Some(saved);
            self.feed(host, Input::Stored);
        }
    }

    pub(super) fn status(&mut self, host: usize) -> Option<Id> {
        let machine = self.world.hosts[host].machine?;
        if let Some(status) = self.memo.as_ref().and_then(|memo| memo.statuses.get(&machine)) {
            return *status;
        }
        let status = self.machines.get(machine).status().map(|status| {
            let last = self.last_statuses[host].filter(|last| self.statuses.get(*last) == status);
            last.unwrap_or_else(|| self.statuses.add(status.clone()))
        });
        self.last_statuses[host] = status;
        self.memo.as_mut().map(|memo| memo.statuses.insert(machine, status));
        status
    }

    pub(super) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.world.cuts[from] & (1 << to) != 0
    }

    /// Cuts or restores both directions of a link.
    pub(super) fn set_cut(&mut self, one: usize, other: usize, is_cut: bool) {
        for (from, to) in [(one, other), (other, one)] {
            self.world.cuts[from] = self.world.cuts[from] & !(1 << to) | u8::from(is_cut) << to;
        }
    }

    /// Appends a record, if the host accepts one.
    pub(super) fn append(&mut self, host: usize) -> bool {
        let Host { term, log, starts, .. } = self.world.hosts[host];
        let Term::Lead(Lead { epoch, is_serving: true, is_draining: false, .. }) = term else { return false };
        self.world.hosts[host].log = self.logs.change(log, |log| log.push((epoch, starts))).0;
        self.commit(host);
        true
    }

    /// One round of a follower: it truncates where the epochs differ, and copies at most `count` records.
    pub(super) fn fetch(&mut self, host: usize, count: usize, is_acknowledged: bool) {
        let Term::Follow { host: leader, epoch } = self.world.hosts[host].term else { return };
        let (leader, node_id) = (usize::from(leader), self.settings[host].member.node_id);
        let Some(Term::Lead(mut lead)) = self.world.hosts.get(leader).map(|leader| leader.term) else { return };
        let is_own =
            |follower: &Follower| (follower.node_id, follower.directory_id) == (node_id, self.directory_id(host));
        let is_listed = lead.followers.is_some_and(|followers| self.followers.get(followers).iter().any(is_own));
        if lead.epoch != epoch || !is_listed || self.is_cut(host, leader) || self.is_cut(leader, host) {
            return;
        }
        let (own, source) = (self.logs.get(self.world.hosts[host].log), self.logs.get(self.world.hosts[leader].log));
        let shared = own.iter().zip(source).take_while(|(own, source)| own.0 == source.0).count();
        let end = source.len().min(shared + count);
        let is_verified = end == source.len() || self.has(Mutation::VerifiedEarly);
        let acknowledged = &mut lead.acknowledged[node_id as usize];
        let at_end_ms = acknowledged.filter(|_| end < source.len()).map_or(self.now_ms as u32, |(_, time)| time);
        *acknowledged = Some((end as u32, at_end_ms));
        if own[..shared] != source[..shared] {
            self.world.violation = Some(Violation::ReplicasDiffer);
        }
        if (own.len(), end) != (shared, shared) {
            let log = [&own[..shared], &source[shared..end]].concat();
            self.world.hosts[host].log = self.logs.add(log);
        }
        if is_acknowledged {
            self.world.hosts[leader].term = Term::Lead(lead);
            self.commit(leader);
            if is_verified {
                self.feed(
                    host,
                    Input::Verified(if self.has(Mutation::VerifiedByDeposedLeader) { i32::MAX } else { epoch }),
                );
            }
        }
    }

    /// Carries out a comparison that is due.
    pub(super) fn compare(&mut self, host: usize) {
        let Some((donor, epoch, is_in_sync)) = self.world.hosts[host].comparison.take() else { return };
        let donor = usize::from(donor);
        let is_fenced = |view: &View| {
            (view.epoch == epoch || !is_in_sync) && !matches!(self.world.hosts[donor].term, Term::Lead(_))
        };
        let view = (donor < HOSTS && !self.is_cut(host, donor) && !self.is_cut(donor, host)).then(|| self.view(donor));
        let Some(view) = view.flatten().filter(is_fenced) else {
            let standing = self.has(Mutation::DonorNotAwaited).then_some(Standing::Unverified);
            return self.feed(host, Input::Compared(epoch, standing, false));
        };
        let [own, theirs] = [host, donor].map(|host| self.logs.get(self.world.hosts[host].log));
        let rank =
            |log: &Log| (log.last().filter(|_| !self.has(Mutation::EpochsNotCompared)).map(|last| last.0), log.len());
        let is_later = rank(theirs) > rank(own) && (is_in_sync || theirs.starts_with(own));
        if is_later && self.unreadable == Some(donor) {
            return self.feed(host, Input::FoundMore(epoch));
        }
        if is_later {
            self.world.hosts[host].log = self.world.hosts[donor].log;
        }
        self.feed(host, Input::Compared(epoch, Some(view.standing), is_later));
    }

    pub(super) fn report_progress(&mut self, host: usize) {
        let Term::Lead(lead) = self.world.hosts[host].term else { return };
        let end = self.logs.get(self.world.hosts[host].log).len() as u32;
        let followers = lead.acknowledged.map(|acknowledged| {
            let is_ungated = self.has(Mutation::NoGate) && !lead.is_serving;
            let (length, at_end_ms) = acknowledged.or(is_ungated.then_some((0, 0)))?;
            Some((self.now_ms as u32 - at_end_ms, length >= lead.synced, length == end || is_ungated))
        });
        self.feed(
            host,
            Input::Progress { epoch: lead.epoch, is_idle: self.memo.is_none() && lead.synced == end, followers },
        );
    }

    /// Moves a serving leader's high watermark, and checks the properties.
    fn commit(&mut self, host: usize) {
        let stored = self.world.hosts[host].saved.filter(|_| self.has(Mutation::ProposedNotAwaited));
        let counted = stored.map_or(u8::MAX, |saved| mask(&self.saved.get(saved).row.in_sync));
        let World { hosts, committed, committed_epoch, unclean_epoch, voided_epoch, violation, .. } = &mut self.world;
        let log = self.logs.get(hosts[host].log);
        if let Term::Lead(lead) = &mut hosts[host].term
            && lead.is_serving
            && Some(lead.epoch) >= *unclean_epoch.max(voided_epoch)
        {
            let awaited = (0..HOSTS).filter(|node| lead.awaited & counted & (1 << node) != 0);
            let lowest = awaited.map(|node| lead.acknowledged[node].map_or(0, |(length, _)| length)).min();
            lead.synced = lead.synced.max(lowest.unwrap_or(log.len() as u32));
            let (shown, known) = (&log[..lead.synced as usize], self.logs.get(*committed));
            if !known.starts_with(shown) {
                *violation = violation.or((!shown.starts_with(known)).then_some(Violation::LostRecord));
                (*committed, *committed_epoch) = (self.logs.add(shown.to_vec()), lead.epoch.max(*committed_epoch));
            }
        }
        let lacks_records = |host: &Host| {
            matches!(host.term, Term::Lead(lead) if lead.epoch >= *committed_epoch)
                && !self.logs.get(host.log).starts_with(self.logs.get(*committed))
        };
        *violation = violation.or(hosts.iter().any(lacks_records).then_some(Violation::LostRecord));
    }

    /// Gives a running machine an input, and carries out its actions.
    pub(super) fn feed(&mut self, host: usize, input: Input) {
        let Some(machine) = self.world.hosts[host].machine else { return };
        let known = self.memo.as_ref().and_then(|memo| memo.reactions.get(&(machine, input)).cloned());
        let (next, outputs) = known.unwrap_or_else(|| {
            let (event, now_ms) = (self.event(input), self.now_ms);
            let (next, actions) = self.machines.change(machine, |machine| {
                if input == Input::Poll {
                    machine.expire();
                }
                machine.handle(event, now_ms)
            });
            let outputs: Rc<[Output]> = actions.into_iter().map(|action| self.output(action)).collect();
            self.memo.as_mut().map(|memo| memo.reactions.insert((machine, input), (next, outputs.clone())));
            (next, outputs)
        });
        self.world.hosts[host].machine = Some(next);
        outputs.iter().for_each(|output| self.carry_out(host, output));
        let is_swap = |output: &Output| matches!(output, Output::Call(Call::Swap(_), _));
        if self.has(Mutation::ShrinkBeforeRecovery) && self.world.hosts[host].starts > 1 && outputs.iter().any(is_swap)
        {
            self.feed(host, Input::InDoubt);
        }
    }

    fn event(&self, input: Input) -> Event {
        let error = || ArbiterError::new("timed out");
        match input {
            Input::Tick | Input::Poll => Event::Tick,
            Input::Read(server) => Event::Read(server.ok_or_else(error).map(|server| ArbiterReading {
                server: server.identity,
                row: server.row.map(|row| self.rows.get(row).clone()),
            })),
            Input::Swapped(outcome) => Event::Swapped(outcome.ok_or_else(error)),
            Input::Stored => Event::Stored,
            Input::Status { status, dialed } => Event::Status {
                status: Box::new(self.statuses.get(status).clone()),
                dialed: dialed.map(|host| address(host.into())),
            },
            Input::Refused(host) => Event::Refused { address: address(host.into()) },
            Input::Progress { epoch, is_idle, followers } => {
                let followers = followers.iter().zip(0..).filter_map(|(follower, node_id)| {
                    let (lag_ms, is_caught_up, is_at_log_end) = (*follower)?;
                    let lag_ms = lag_ms.into();
                    Some(FollowerProgress { node_id, lag_ms, is_nearly_caught_up: true, is_caught_up, is_at_log_end })
                });
                Event::Progress { epoch, is_idle, followers: followers.collect() }
            }
            Input::Resigned(epoch) => Event::Resigned { epoch },
            Input::LogFailed => Event::LogFailed,
            Input::LogRecovered => Event::LogRecovered,
            Input::DiskFull => Event::DiskFull,
            Input::SourcesChecked(are_reachable) => Event::SourcesChecked(Some(are_reachable)),
            Input::InDoubt => Event::InDoubt,
            Input::Verified(epoch) => Event::Verified { epoch },
            Input::Compared(epoch, standing, has_copied) => {
                Event::Compared { epoch, standing, has_copied, has_more: false }
            }
            Input::FoundMore(epoch) => {
                Event::Compared { epoch, standing: Some(Standing::InDoubt), has_copied: false, has_more: true }
            }
            Input::Floor(floor) => Event::Reconfigured { floor: floor.into(), elects_uncleanly: false },
            Input::Command(command) => Event::Command { id: 0, command },
            Input::Shutdown => Event::Shutdown,
        }
    }

    fn output(&mut self, action: Action) -> Output {
        match action {
            Action::Read => Output::Call(Call::Read, u8::MAX),
            Action::Swap { expected_version, row } => {
                let in_sync = mask(&Row::decode(&row).expect("a machine writes valid rows").0.in_sync);
                Output::Call(Call::Swap(Swap { expected_version, row: self.rows.add(row) }), in_sync)
            }
            Action::Amend { stored, document } => {
                let row = self.rows.add(ArbiterRow { document, ..stored.clone() });
                Output::Call(Call::Amend(self.rows.add(stored), row), u8::MAX)
            }
            Action::Store(saved) => Output::Store(self.saved.add(*saved)),
            Action::Send { address, .. } => Output::Send(host_at(&address)),
            Action::Await { awaited, followers } => Output::Await(mask(&awaited), self.followers.add(followers)),
            other => Output::Other(other),
        }
    }

    fn carry_out(&mut self, host: usize, output: &Output) {
        let (own, mutation) = (&mut self.world.hosts[host], self.mutation);
        match (output, &mut own.term) {
            (Output::Call(call, in_sync), term) => {
                assert_eq!(own.call.replace(*call), None, "the arbiter gets one call at a time");
                if let (Term::Lead(lead), Some(Mutation::ShrinkBeforeSettled)) = (term, mutation) {
                    lead.awaited &= in_sync;
                }
            }
            (Output::Store(saved), _) => assert_eq!(own.storing.replace(*saved), None, "there is one store at a time"),
            (Output::Send(to), _) => own.sends |= 1 << to,
            (Output::Await(awaited, followers), Term::Lead(lead)) => {
                let previous = lead.followers.replace(*followers).map_or(&[][..], |id| self.followers.get(id));
                for gone in previous.iter().filter(|follower| !self.followers.get(*followers).contains(follower)) {
                    lead.acknowledged[gone.node_id as usize] = None;
                }
                lead.awaited = *awaited;
                self.commit(host);
            }
            (Output::Other(Action::Serve), Term::Lead(lead)) => {
                (lead.is_serving, lead.is_draining) = (true, false);
                self.commit(host);
            }
            (Output::Other(Action::Drain), Term::Lead(lead)) => lead.is_draining = true,
            (Output::Other(Action::Settled), Term::Lead(_)) => {}
            (Output::Other(Action::Lead { epoch }), _) => self.lead(host, *epoch),
            (Output::Other(Action::Follow { .. }), Term::Follow { .. })
                if mutation == Some(Mutation::DonorNotFenced) => {}
            (Output::Other(Action::Follow { address, epoch, .. }), term) => {
                (*term, own.comparison) = (Term::Follow { host: host_at(address), epoch: *epoch }, None);
            }
            (Output::Other(Action::Idle), term) => (*term, own.comparison) = (Term::Idle, None),
            (Output::Other(Action::Compare(donor)), Term::Idle) => {
                own.comparison = Some((host_at(&donor.address), donor.epoch, donor.is_in_sync));
            }
            (Output::Other(Action::Rebuild), Term::Idle) => self.lose_log(host),
            (Output::Other(action @ (Action::Answer { .. } | Action::Stop | Action::Halt(_))), _) => {
                self.notices.extend(self.memo.is_none().then(|| (host, action.clone())));
                if !matches!(action, Action::Answer { .. }) {
                    self.crash(host, false);
                }
            }
            (output, term) => panic!("{output:?} is not possible in {term:?}"),
        }
    }

    fn lead(&mut self, host: usize, epoch: i32) {
        let Host { log, saved, .. } = self.world.hosts[host];
        let synced = self.logs.get(log).len() as u32;
        self.world.hosts[host].term = Term::Lead(Lead { epoch, synced, ..Lead::default() });
        let is_taken;
        (self.world.leaders, is_taken) = self.logs.change(self.world.leaders, |leaders| {
            leaders.push((epoch, host as u32));
            leaders.iter().any(|(led, leader)| *led == epoch && *leader != host as u32)
        });
        self.world.violation = self.world.violation.or(is_taken.then_some(Violation::TwoLeaders));
        let unclean_epoch = self.saved.get(saved.expect("a leader has stored its row")).row.unclean_epoch;
        if unclean_epoch > self.world.unclean_epoch && !self.has(Mutation::UncleanNotMarked) {
            (self.world.unclean_epoch, self.world.committed) = (unclean_epoch, self.logs.add(Vec::new()));
            self.world.committed_epoch = epoch;
        }
        self.commit(host);
    }
}
