//! Decides where a gap begins, and which doubts a person has to accept. Pure.
//!
//! docs/contributing/connector.md#terms defines anchor, horizon and witness.

use super::Doubt;
use super::bound::{Bound, CLOCK_MARGIN_MS, has_reached, keeps_transactions, may_be_pruned_unseen, was_pruned};
use crate::postgres::ServerIdentity;
use crate::progress::Progress;
use crate::progress::anchor::{Anchor, Point, Witnesses};

const RECOVERIES_MAX: u32 = 5;

/// The facts that are known without an anchor.
pub(super) struct Facts {
    pub(super) server: ServerIdentity,
    /// The configured hosts and database.
    pub(super) address: String,
    pub(super) progress: Option<Progress>,
    /// The commit time of the last published row.
    pub(super) last_commit_ms: Option<i64>,
    /// Whether the server is already known to lack a published commit.
    pub(super) has_lost_commits: bool,
    pub(super) is_polled: bool,
    /// `outbox.retention.ms`, or the largest number if rows are never pruned.
    pub(super) retention_ms: i64,
    /// Whether every table records the time of insertion.
    pub(super) has_times: bool,
    /// Whether the server fills in those times.
    pub(super) has_default_times: bool,
    pub(super) next_xid: u64,
    pub(super) now_ms: i64,
}

/// An anchor, and the state of the tables at its points.
pub(super) struct AnchorFacts {
    pub(super) anchor: Anchor,
    pub(super) current: PointFacts,
    /// It is read only after a promotion, because nothing else may fall back to it.
    pub(super) earlier: Option<PointFacts>,
}

#[derive(Default)]
pub(super) struct PointFacts {
    /// The point's witnesses that still exist, with their present transaction ids.
    pub(super) found: Witnesses,
    /// The same, with each savepoint's id replaced by that of its transaction.
    pub(super) streamed: Witnesses,
    /// The witnesses' tables that are no longer part of the outbox.
    pub(super) former_tables: Vec<String>,
    /// Whether times or older rows would expose a rewrite of the tables.
    pub(super) excludes_rewrite: bool,
    /// Whether the horizon's transaction or a later one has changed the publication.
    pub(super) has_changed_publication: bool,
}

#[derive(Debug, Default)]
pub(super) struct Assessment {
    pub(super) bound: Bound,
    pub(super) doubts: Vec<Doubt>,
    /// Whether the database may lack rows that were published.
    pub(super) has_lost_commits: bool,
    /// Whether the stream may have lacked some rows after the bound.
    pub(super) has_changed_publication: bool,
    /// The witnesses that the tables still have.
    pub(super) witnesses: Witnesses,
}

/// Whether the server is a standby that was promoted after the anchor was stored.
pub(super) fn was_promoted(anchor: &Anchor, server: &ServerIdentity) -> bool {
    let horizon = &anchor.current.horizon;
    horizon.system == server.system_id && horizon.timeline < server.timeline
}

impl Facts {
    pub(super) fn assess(&self, anchored: Option<&AnchorFacts>) -> Assessment {
        let Some(anchored @ AnchorFacts { anchor, .. }) = anchored else { return self.assess_without_anchor() };
        let (point, tables, loss) = self.choose_point(anchored);
        let horizon = &point.horizon;
        let has_ids = loss.is_none()
            && horizon.xid <= self.next_xid
            && keeps_transactions(point, &tables.streamed, &self.server, tables.excludes_rewrite);
        let published = anchor.current.witnesses.values().map(|it| it.time_ms).chain(self.last_commit_ms);
        Assessment {
            bound: Bound {
                xid: has_ids.then_some(horizon.xid),
                time_ms: horizon.time_ms,
                since_ms: anchor.since_ms,
                published_ms: published.max().unwrap_or(0),
                updates: horizon.updates,
            },
            has_lost_commits: self.has_lost_commits || loss.is_some(),
            // An upgrade recreates the publication, which hides the time of its last change.
            has_changed_publication: horizon.system == self.server.system_id && tables.has_changed_publication,
            witnesses: tables.found.clone(),
            doubts: loss.into_iter().chain(self.other_doubts(anchor, has_ids)).collect(),
        }
    }

    fn assess_without_anchor(&self) -> Assessment {
        let is_complete = |progress: &Progress| {
            if self.is_polled { !progress.is_partial() } else { !progress.is_read_from_table() }
        };
        // Rows that are read from the table are not in commit order, so an unfinished read bounds nothing.
        let last_ms = if self.progress.as_ref().is_some_and(is_complete) { self.last_commit_ms } else { None };
        let bound = Bound {
            time_ms: last_ms.map_or(0, |time_ms| time_ms - CLOCK_MARGIN_MS),
            published_ms: last_ms.unwrap_or(self.now_ms),
            ..Bound::default()
        };
        let doubt = if self.progress.is_some() { Doubt::NoAnchor } else { Doubt::NoProgress };
        Assessment { bound, doubts: vec![doubt], has_lost_commits: self.has_lost_commits, ..Assessment::default() }
    }

    /// Returns the point at which the gap begins, and the doubt if the database lacks something from before it.
    fn choose_point<'a>(&self, anchored: &'a AnchorFacts) -> (&'a Point, &'a PointFacts, Option<Doubt>) {
        let AnchorFacts { anchor, current, earlier } = anchored;
        let has_reached = |point: &Point| has_reached(&self.server, &point.horizon);
        let missing = self.missing_witness(anchor, &anchor.current, current);
        let lacks_current = match missing {
            _ if self.has_lost_commits => true,
            // An interrupted recovery has replaced the position that showed the lost commits.
            Some(_) => self.progress.as_ref().is_some_and(Progress::is_recovering),
            // Without a history, the witnesses decide, as they do for a replaced server.
            None => has_reached(&anchor.current) == Some(false),
        };
        match earlier {
            Some(earlier) if lacks_current && has_reached(&anchor.earlier) != Some(false) => {
                (&anchor.earlier, earlier, self.missing_witness(anchor, &anchor.earlier, earlier))
            }
            _ if self.has_lost_commits => (&anchor.current, current, Some(Doubt::Rewound)),
            _ => (&anchor.current, current, missing),
        }
    }

    fn missing_witness(&self, anchor: &Anchor, point: &Point, tables: &PointFacts) -> Option<Doubt> {
        point.witnesses.iter().find_map(|(table, witness)| {
            // A table that was renamed or replaced has no witness, which matters unless another table has one.
            let is_replaced = tables.former_tables.contains(table) && !tables.found.is_empty();
            let is_explained = is_replaced || was_pruned(witness, anchor, self.retention_ms, self.now_ms);
            let is_missing = !tables.found.contains_key(table) && !is_explained;
            is_missing.then(|| Doubt::MissingWitness(table.clone(), witness.id.clone()))
        })
    }

    fn other_doubts(&self, anchor: &Anchor, has_ids: bool) -> Vec<Doubt> {
        let mut doubts = Vec::new();
        if may_be_pruned_unseen(anchor, self.retention_ms, self.now_ms) {
            doubts.push(Doubt::OldBackup);
        }
        if !has_ids && !self.has_default_times {
            doubts.push(if self.has_times { Doubt::ServiceTimes } else { Doubt::NoTimes });
        }
        if anchor.current.witnesses.is_empty() && self.progress.as_ref().is_some_and(|it| it.last_event_id.is_some()) {
            doubts.push(Doubt::NoWitness);
        }
        if anchor.address.is_empty() {
            doubts.push(Doubt::BegunByPerson);
        } else if anchor.address != self.address {
            doubts.push(Doubt::Moved(anchor.address.clone(), self.address.clone()));
        }
        if anchor.has_messages {
            doubts.push(Doubt::Messages);
        }
        if anchor.lacks_rows {
            doubts.push(Doubt::DeletedRows);
        }
        if anchor.recoveries >= RECOVERIES_MAX {
            doubts.push(Doubt::RepeatedLoss);
        }
        doubts
    }
}

#[cfg(test)]
mod tests;
