//! A member's copy of the row, kept in step with its disk and with the arbiter.
//!
//! An arbiter that fails over or is restored can bring back an old row, whose in-sync set may lack committed records.
//! A member that notices raises its *fence*, and from then on accepts no row of an earlier lineage. The others take
//! that fence from its notice. Every settled row is on [`Row::copies`] members. So once fewer have yet to report their
//! copies under the fence, no earlier row can settle any more, and the newest copy is written back.
//!
//! If the row is missing, a member meanwhile inserts its copy as a *placeholder*, which no member adopts. It keeps an
//! empty node from creating another cluster, and gives `pillion cluster` the members' addresses and secret.

use super::arbiter::{ArbiterError, ArbiterReading, ArbiterRow, ArbiterServer, SwapOutcome};
use super::event::{Action, Refusal, Settings};
use super::integrity::Standing;
use super::notices::{Notice, announced};
use super::peers::Peers;
use super::row::{DEPOSED, Lineage, Member, Row, Saved, Secret, Stamp};
use super::status::{ArbiterState, Status};

/// The epochs that a repair skips if a member is missing, since that member may have led some that nobody else knows.
const EPOCHS_SKIPPED: i32 = 10_000;
/// The conflicts after which a notice is tried again only with the periodic reads.
const PROMPT_NOTICES_MAX: u8 = 3;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Call {
    /// `known` is the copy at the time of the call. A newer one may arrive from a peer meanwhile.
    Read {
        known: Option<Stamp>,
    },
    Swap(Box<Row>),
    Amend,
}

/// The reasons to write a repair without some members.
#[derive(Debug, Clone, Copy)]
pub(super) struct Urgency {
    /// An operator has accepted the loss of what only the lost members have.
    pub(super) is_forced: bool,
    /// The members that run have had time to hand in their copies.
    pub(super) is_overdue: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Register {
    latest: Option<Saved>,
    /// The state that is being written.
    storing: Option<Saved>,
    durable: Option<Saved>,
    call: Option<Call>,
    /// The server of the last reading, and the version that it held.
    seen: Option<(ArbiterServer, Option<i64>)>,
    state: ArbiterState,
    /// Whether the last reading is known to be out of date.
    must_read: bool,
    read_due_ms: u64,
    /// The notices of the last reading, until there is a newer row.
    notices: Vec<Notice>,
    /// The last reading, if it lacks a notice that this member needs to post.
    unposted: Option<(ArbiterRow, Notice)>,
    notice_conflicts: u8,
    /// Whether this process has read from the server of its fence.
    has_seen_fence: bool,
    /// Whether the last reading had this member's row on another system, as after `pg_upgrade`.
    has_row_moved: bool,
}

impl Register {
    pub(super) fn new(saved: Option<Saved>) -> Self {
        Self {
            latest: saved.clone(),
            storing: None,
            durable: saved,
            call: None,
            seen: None,
            state: ArbiterState::Unread,
            must_read: true,
            read_due_ms: 0,
            notices: Vec::new(),
            unposted: None,
            notice_conflicts: 0,
            has_seen_fence: false,
            has_row_moved: false,
        }
    }

    /// The newest row, which may not be durable yet.
    pub(super) fn latest(&self) -> Option<&Row> {
        self.latest.as_ref().map(|saved| &saved.row)
    }

    pub(super) fn durable(&self) -> Option<&Saved> {
        self.durable.as_ref()
    }

    /// `Repairing` lists no members here.
    pub(super) fn state(&self) -> &ArbiterState {
        &self.state
    }

    pub(super) fn is_current(&self) -> bool {
        self.state == ArbiterState::Current
    }

    /// Whether a swap may begin. Every row is derived from a durable one, so that a repair finds its author.
    pub(super) fn is_idle(&self) -> bool {
        self.call.is_none() && !self.must_read && self.storing.is_none() && self.latest == self.durable
    }

    pub(super) fn stored(&mut self) {
        if let Some(saved) = self.storing.take() {
            self.durable = Some(saved);
        }
    }

    pub(super) fn notices(&self) -> &[Notice] {
        &self.notices
    }

    pub(super) fn set_in_doubt(&mut self, is_in_doubt: bool) {
        self.latest.iter_mut().for_each(|saved| saved.is_in_doubt = is_in_doubt);
    }

    /// Takes the newer row of a member that has responded at its listed address. A row beyond the fence may come from a
    /// copy of the database, so it is taken only if a second member has that lineage too.
    pub(super) fn learn(&mut self, status: &Status, peers: &Peers) {
        let lineage = status.row.stamp.lineage;
        let seconds =
            |other: &Status| other.member.node_id != status.member.node_id && other.row.stamp.lineage == lineage;
        let is_trusted =
            self.latest.as_ref().is_some_and(|saved| saved.fence == lineage) || peers.running().any(seconds);
        if is_trusted && self.adopt(&status.row) && (!self.is_current() || self.seen_server() != Some(lineage.server()))
        {
            self.read_soon();
        }
    }

    /// Whether a peer has a row or a fence that this member would take if it could trust them.
    pub(super) fn is_overtaken_by(&self, status: &Status) -> bool {
        self.latest.as_ref().is_some_and(|saved| {
            status.fence > saved.fence
                || (status.row.stamp > saved.row.stamp && status.row.stamp.lineage >= saved.fence)
        })
    }

    fn seen_server(&self) -> Option<ArbiterServer> {
        self.seen.map(|(server, _)| server)
    }

    /// Brings the next read forward, without holding up swaps.
    pub(super) fn expire(&mut self) {
        self.read_due_ms = 0;
    }

    fn adopt(&mut self, row: &Row) -> bool {
        let Some(saved) = &mut self.latest else { return false };
        let is_newer =
            row.stamp > saved.row.stamp && row.stamp.lineage >= saved.fence && row.cluster_id == saved.row.cluster_id;
        if is_newer {
            (saved.row, saved.fence) = (row.clone(), row.stamp.lineage);
            (self.notices, self.unposted) = (Vec::new(), None);
        }
        is_newer
    }

    fn read_soon(&mut self) {
        (self.must_read, self.read_due_ms) = (true, 0);
    }

    /// Handles the result of a read.
    pub(super) fn read(
        &mut self,
        result: Result<ArbiterReading, ArbiterError>,
        settings: &Settings,
    ) -> Result<(), Refusal> {
        let Some(Call::Read { known }) = self.call.take() else { return Ok(()) };
        (self.unposted, self.has_row_moved) = (None, false);
        let ArbiterReading { server, row: stored } = match result {
            Ok(reading) => reading,
            Err(error) => {
                self.state = ArbiterState::Unreachable(error.to_string());
                return Ok(());
            }
        };
        let is_first = self.seen.replace((server, stored.as_ref().map(|stored| stored.version))).is_none();
        self.must_read = false;
        let (mut row, secret) = match stored.as_ref().map(Row::decode) {
            Some(None) => {
                self.state = ArbiterState::Unreadable;
                return Ok(());
            }
            decoded => decoded.flatten().unzip(),
        };
        let is_overtaken = known != self.latest().map(|row| row.stamp);
        if let (Some(row), Some(secret)) = (&row, secret) {
            let own = self.latest().map_or(&settings.cluster_id, |row| &row.cluster_id);
            let has_data = self.latest.is_some() || !settings.is_empty;
            if has_data && *own != row.cluster_id {
                if is_first || self.latest.is_none() {
                    return Err(Refusal::OtherCluster { own: own.clone(), found: row.cluster_id.clone() });
                }
                // A running member keeps serving, as it does when the arbiter is down.
                self.state = ArbiterState::OtherCluster(row.cluster_id.clone());
                return Ok(());
            }
            if self.latest.is_none() && has_data && !row.has(&settings.member) {
                return Err(Refusal::NotEmpty);
            }
            if !row.is_placeholder() {
                self.latest.get_or_insert_with(|| Saved::new(secret, row.clone()));
                self.adopt(row);
            }
        }
        if row.take_if(|row| row.is_placeholder()).is_some() && self.latest.is_none() {
            self.state = ArbiterState::Placeholder;
            return Ok(());
        }
        if is_overtaken && row.as_ref() != self.latest() {
            self.read_soon();
        } else {
            self.take_notices(stored.as_ref(), server);
            self.state = self.judge(server, row.as_ref(), settings.is_lossless);
            self.unposted = stored.zip(self.missing_notice(&settings.member, server));
        }
        Ok(())
    }

    /// Keeps the notices of a reading, and takes the latest fence that a member has raised on this server.
    fn take_notices(&mut self, stored: Option<&ArbiterRow>, server: ArbiterServer) {
        self.notices = stored.map(|stored| Notice::read(stored, server)).unwrap_or_default();
        let Some(Saved { row, fence, .. }) = &mut self.latest else { return };
        let raised = self.notices.iter().filter(|notice| row.has(&notice.member) && notice.fence.server() == server);
        *fence = raised.map(|notice| notice.fence).fold(*fence, Lineage::max);
    }

    /// The notice that the last reading should have had. The others see a new timeline themselves, but not a rollback.
    fn missing_notice(&self, own: &Member, server: ArbiterServer) -> Option<Notice> {
        let saved = self.latest.as_ref()?;
        let cannot_write_address = !self.is_current() && !saved.row.members.contains(own);
        let has_new_generation =
            saved.fence.generation > saved.row.stamp.lineage.generation && saved.fence.server() == server;
        if saved.row.has(own) && !cannot_write_address && !has_new_generation && !self.has_row_moved {
            return None;
        }
        Some(Notice::new(own.clone(), saved.fence, server)).filter(|notice| !self.notices.contains(notice))
    }

    /// Posts this member's notice if it is missing. The register must be idle.
    pub(super) fn post(&mut self) -> Option<Action> {
        let (stored, notice) = self.unposted.take()?;
        self.call = Some(Call::Amend);
        Some(Action::Amend { document: notice.added_to(&stored), stored })
    }

    /// Compares a reading with the copy, and raises the fence if the arbiter may have lost a row.
    fn judge(&mut self, server: ArbiterServer, stored: Option<&Row>, is_lossless: bool) -> ArbiterState {
        let Some(Saved { row, fence, .. }) = &mut self.latest else { return ArbiterState::Current };
        if server.system_id != fence.system_id {
            self.has_row_moved = stored == Some(row);
            return ArbiterState::OtherSystem { found: server.system_id, expected: fence.system_id };
        }
        if server.timeline < fence.timeline {
            return ArbiterState::EarlierTimeline { found: server.timeline, expected: fence.timeline };
        }
        if *fence == row.stamp.lineage {
            let is_same_timeline = server.timeline == fence.timeline;
            if stored == Some(row) && (is_same_timeline || is_lossless) {
                return ArbiterState::Current;
            }
            fence.generation = fence.generation.saturating_add(is_same_timeline.into());
        }
        (fence.timeline, self.has_seen_fence) = (server.timeline, true);
        ArbiterState::Repairing { missing: Vec::new() }
    }

    /// Writes the next row, or the first one. The register must be idle and current.
    pub(super) fn propose(&mut self, mut next: Row, settings: &Settings) -> Option<Action> {
        let (mut server, _) = self.seen?;
        let base = self.latest().map(|row| row.stamp);
        if let Some(Stamp { lineage, .. }) = base {
            // The row may be from a peer, or from before a lossless failover.
            server = ArbiterServer { timeline: lineage.timeline.max(server.timeline), ..lineage.server() };
        }
        let Stamp { lineage, version } = base.unwrap_or_default();
        next.stamp = Stamp { lineage: Lineage::new(lineage.generation, server), version: version.saturating_add(1) };
        Some(self.swap(base.map(|base| base.version), next, settings))
    }

    fn swap(&mut self, expected_version: Option<i64>, next: Row, settings: &Settings) -> Action {
        let row = next.encode(self.latest.as_ref().map_or(&settings.secret, |saved| &saved.secret));
        (self.call, self.unposted) = (Some(Call::Swap(Box::new(next))), None);
        Action::Swap { expected_version, row }
    }

    /// Handles the result of a swap or a notice, and returns whether a notice was posted. `secret` is the one that a
    /// first row was written with.
    pub(super) fn swapped(&mut self, result: Result<SwapOutcome, ArbiterError>, secret: &Secret) -> bool {
        match (self.call.take(), result) {
            (Some(Call::Amend), Ok(SwapOutcome::Written)) => {
                self.notice_conflicts = 0;
                return true;
            }
            (Some(Call::Amend), Ok(_)) if self.notice_conflicts < PROMPT_NOTICES_MAX => {
                self.notice_conflicts += 1;
                self.expire();
            }
            (Some(Call::Swap(row)), Ok(SwapOutcome::Written)) => {
                self.latest.get_or_insert_with(|| Saved::new(secret.clone(), (*row).clone()));
                self.adopt(&row);
                if !self.is_current() {
                    self.read_soon();
                }
            }
            (Some(Call::Swap(_)), Ok(SwapOutcome::Conflict)) => self.read_soon(),
            (_, Err(error)) => self.state = ArbiterState::Unreachable(error.to_string()),
            _ => {}
        }
        false
    }

    /// Begins a repair on the server of the last reading, although it is of another system or an earlier timeline.
    pub(super) fn accept_server(&mut self) {
        let is_other = matches!(self.state, ArbiterState::OtherSystem { .. } | ArbiterState::EarlierTimeline { .. });
        let (true, Some(saved), Some((server, _))) = (is_other, &mut self.latest, self.seen) else { return };
        saved.fence = Lineage::new(saved.fence.generation.saturating_add(1), server);
        self.state = ArbiterState::Repairing { missing: Vec::new() };
        self.read_soon();
    }

    /// Begins a repair on another system that has the current row, once every member has moved there. Their notices prove
    /// that they share one database, and their statuses that none has stopped or gone back since.
    pub(super) fn follow_move(&mut self, own: &Member, peers: &Peers) {
        let has_moved = |member: &Member| {
            self.notices.iter().any(|notice| notice.member.is(member))
                && (member.is(own) || peers.running().any(|it| it.member.is(member) && !it.reaches_arbiter))
        };
        if self.has_row_moved && self.latest().is_some_and(|row| row.has(own) && row.members.iter().all(has_moved)) {
            self.accept_server();
        }
    }

    /// Begins a repair if this member raised its fence on a copy of the database, and is back on the server that the
    /// others use. That takes a restart, because a process that alternates between two primaries should end on the new one.
    pub(super) fn return_from_copy(&mut self, peers: &Peers) {
        let Some(Saved { row, fence, .. }) = &self.latest else { return };
        let lineage = row.stamp.lineage;
        let is_back = fence.server() != lineage.server() && self.seen_server() == Some(lineage.server());
        let have_stayed = peers.running().all(|status| status.reaches_arbiter && status.fence == lineage);
        if is_back && have_stayed && peers.running().next().is_some() && !self.has_seen_fence {
            self.accept_server();
        }
    }

    /// While a repair is pending: the newest known copy, and its members that have not handed in theirs.
    pub(super) fn copies<'a>(&'a self, own: &Member, peers: &'a Peers) -> Option<(&'a Row, Vec<&'a Member>)> {
        let saved = self.latest.as_ref().filter(|saved| saved.fence != saved.row.stamp.lineage)?;
        let copies = peers.statuses().map(|status| &status.row).chain([&saved.row]);
        let newest = copies.filter(|row| row.stamp.lineage <= saved.fence).max_by_key(|row| row.stamp)?;
        let has_handed_in = |member| peers.status_of(member).is_some_and(|status| status.fence == saved.fence);
        Some((newest, newest.members.iter().filter(|member| !member.is(own) && !has_handed_in(member)).collect()))
    }

    /// Writes the newest copy back, once that is certain to lose nothing, or an operator accepts the loss. The register
    /// must be idle.
    pub(super) fn repair(&mut self, settings: &Settings, peers: &Peers, urgency: Urgency) -> Option<Action> {
        let (newest, missing) = self.copies(&settings.member, peers)?;
        let (saved, (server, stored_version)) = (self.latest.as_ref()?, self.seen?);
        let fence = saved.fence;
        // A disk that has gone back may have lost a row too.
        let is_reliable = |member: &&Member| match member.is(&settings.member) {
            true => !saved.is_in_doubt,
            false => peers.condition(member.node_id).is_none_or(|it| it.standing != Standing::InDoubt),
        };
        let present = newest.members.iter().filter(|member| !missing.contains(member)).filter(is_reliable).count();
        let absent = newest.members.len() - present;
        // A lower target floor may have come into force in a row that only the absent members have.
        let is_lossless = absent < newest.copies().min(newest.target_floor) && present > absent;
        let are_lost = missing.iter().all(|member| !peers.hears(member));
        let may_write = missing.is_empty()
            || (are_lost && (is_lossless || urgency.is_forced))
            || (is_lossless && urgency.is_overdue);
        if !may_write || !matches!(self.state, ArbiterState::Repairing { .. }) || server != fence.server() {
            return None;
        }
        let mut next = newest.clone();
        let version = newest.stamp.version.max(stored_version.unwrap_or(0)).saturating_add(1);
        next.stamp = Stamp { lineage: fence, version };
        next.members = newest.members.iter().map(|member| announced(member, &self.notices).clone()).collect();
        if missing.iter().any(|member| member.node_id == next.leader) {
            next.leader_incarnation = DEPOSED;
        }
        if !missing.is_empty() {
            next.epoch = next.epoch.saturating_add(EPOCHS_SKIPPED);
        }
        if missing.len() >= newest.copies() {
            next.unclean_epoch = Some(next.epoch);
            // The operator has given up their records, so no recovery waits for them.
            if newest.electable().any(|node_id| missing.iter().all(|member| member.node_id != node_id)) {
                missing.iter().for_each(|member| next.demote(member.node_id));
            }
        }
        Some(self.swap(stored_version, next, settings))
    }

    /// Inserts a placeholder if the last reading found no row. The register must be idle and not current.
    pub(super) fn insert_placeholder(&mut self) -> Option<Action> {
        let (Some(saved), Some((server, None))) = (&self.latest, self.seen) else { return None };
        if matches!(self.state, ArbiterState::Unreachable(_)) {
            return None;
        }
        // The copy is not newer than itself, so the outcome changes nothing.
        self.call = Some(Call::Swap(Box::new(saved.row.clone())));
        Some(Action::Swap { expected_version: None, row: saved.row.placeholder(&saved.secret, server) })
    }

    /// Starts the store and the read that are due.
    pub(super) fn flush(&mut self, now_ms: u64, read_interval_ms: u64, actions: &mut Vec<Action>) {
        if self.storing.is_none() && self.latest != self.durable {
            self.storing.clone_from(&self.latest);
            actions.extend(self.latest.clone().map(|saved| Action::Store(Box::new(saved))));
        }
        if self.call.is_none() && now_ms >= self.read_due_ms {
            self.call = Some(Call::Read { known: self.latest().map(|row| row.stamp) });
            self.read_due_ms = now_ms + read_interval_ms;
            actions.push(Action::Read);
        }
    }
}
