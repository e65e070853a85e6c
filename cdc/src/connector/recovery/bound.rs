//! Decides which rows may be unpublished, and what the absence of a row's event means. Pure.

use crate::postgres::{Lsn, ServerIdentity};
use crate::progress::anchor::{Anchor, Horizon, Point, Witness, Witnesses};

/// The allowance for clocks that differ, and for a transaction's time before its first write.
pub(super) const CLOCK_MARGIN_MS: i64 = 300_000;
/// A row gets its default time a moment before its transaction gets an id.
const INSERT_MS: i64 = 2000;
/// A commit gets its time a moment before its position, so the last streamed commit need not have the latest time.
pub(super) const COMMIT_MS: i64 = 2000;
pub(super) const DAY_MS: i64 = 86_400_000;

/// The lower bound of the gap. Times are in milliseconds since 1970, and 0 if nothing is known to be published.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Bound {
    /// The horizon's transaction, if the rows still have their transaction ids.
    pub(super) xid: Option<u64>,
    pub(super) time_ms: i64,
    /// [`Anchor::since_ms`].
    pub(super) since_ms: i64,
    /// No row that was written later has been published.
    pub(super) published_ms: i64,
    /// [`Horizon::updates`].
    pub(super) updates: Option<u64>,
}

/// Whether a candidate may have been updated, which replaces its commit time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Updates {
    Excluded,
    /// The statistics show none, but they do not cover the whole gap.
    Unknown,
    Counted,
}

/// The decision about a candidate whose event is in no topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Missing,
    /// It is published, because a repeat is better than a loss.
    MayRepeat,
    /// It is probably history that an update or a copy has made look new, so it is only reported.
    Held,
    /// It precedes the horizon.
    Handled,
}

impl Bound {
    /// The topic has every record whose row was written after `retained_ms`.
    pub(super) fn verdict(&self, row_ms: Option<i64>, retained_ms: i64, has_exact_times: bool) -> Verdict {
        let row_ms = row_ms.unwrap_or(if self.xid.is_some() { self.time_ms } else { 0 });
        let margin = if has_exact_times { 0 } else { CLOCK_MARGIN_MS };
        let age = self.time_ms - row_ms;
        let would_be_there = row_ms > retained_ms && row_ms >= self.since_ms;
        match self.xid {
            _ if row_ms > self.published_ms + margin && age <= 0 => Verdict::Missing,
            // It precedes the horizon, so it was updated or backdated, or its record was deleted early.
            _ if would_be_there && age > margin + INSERT_MS => Verdict::MayRepeat,
            _ if would_be_there && age <= CLOCK_MARGIN_MS => Verdict::Missing,
            _ if would_be_there || age <= 0 || row_ms == 0 => Verdict::MayRepeat,
            Some(_) if age <= margin => Verdict::MayRepeat,
            Some(_) => Verdict::Held,
            None if age <= margin => Verdict::Held,
            None => Verdict::Handled,
        }
    }

    /// `count` is the number of updates in the statistics now. Those from before the horizon concern no candidate.
    pub(super) fn updates_in_gap(&self, count: u64, has_statistics_of_gap: bool) -> Updates {
        match has_statistics_of_gap {
            true if count == 0 || self.updates == Some(count) => Updates::Excluded,
            false if count == 0 => Updates::Unknown,
            _ => Updates::Counted,
        }
    }

    /// Keeps the bound of a progress record without an anchor through an interrupted recovery.
    pub(super) fn as_anchor(&self) -> Anchor {
        let current =
            Point { horizon: Horizon { xid: 1, time_ms: self.time_ms, ..Horizon::default() }, ..Point::default() };
        Anchor { since_ms: self.since_ms, earlier: current.clone(), current, ..Anchor::default() }
    }
}

/// The position up to which `server` has the WAL of a timeline of its own system. `None` if it does not report that.
pub(super) fn shared_history(server: &ServerIdentity, timeline: u32) -> Option<Lsn> {
    if timeline == server.timeline {
        return Some(server.flush_lsn);
    }
    if server.hides_fork_from(timeline) {
        return None;
    }
    let fork = server.ancestors.iter().flatten().find(|(ancestor, _)| *ancestor == timeline);
    Some(fork.map_or(Lsn::ZERO, |(_, lsn)| *lsn))
}

/// Whether `server` has the WAL up to a horizon of its own system. `None` if that is unknown.
pub(super) fn has_reached(server: &ServerIdentity, horizon: &Horizon) -> Option<bool> {
    shared_history(server, horizon.timeline).map(|end| horizon.lsn <= end.as_u64())
}

/// Whether the horizon's transaction id still divides the rows. `found` are the point's witnesses as they are now.
pub(super) fn keeps_transactions(
    point: &Point,
    found: &Witnesses,
    server: &ServerIdentity,
    excludes_rewrite: bool,
) -> bool {
    let are_unchanged = found.iter().all(|(table, now)| point.witnesses.get(table).is_some_and(|it| it.xid == now.xid));
    if point.horizon.system != server.system_id {
        // Only a witness tells `pg_upgrade` from a dump.
        return are_unchanged && !found.is_empty();
    }
    // A savepoint gives a row another id, and so does a rewrite of the table, which only times or older rows expose.
    has_reached(server, &point.horizon) == Some(true) && (are_unchanged || excludes_rewrite)
}

/// Whether `outbox.retention.ms` explains a witness's absence, and cannot have deleted a row of the gap.
pub(super) fn was_pruned(witness: &Witness, anchor: &Anchor, retention_ms: i64, now_ms: i64) -> bool {
    // Nothing prunes while the connector is stopped, but another copy of the broker may have run since the horizon.
    let outage_ms = if anchor.is_restored { 0 } else { 2 * CLOCK_MARGIN_MS };
    now_ms - witness.time_ms >= retention_ms && now_ms - anchor.current.horizon.time_ms < retention_ms.max(outage_ms)
}

/// Whether the broker that a restore has replaced may have pruned rows of the gap, with no witness to show it.
pub(super) fn may_be_pruned_unseen(anchor: &Anchor, retention_ms: i64, now_ms: i64) -> bool {
    anchor.is_restored && anchor.current.witnesses.is_empty() && now_ms - anchor.current.horizon.time_ms >= retention_ms
}
