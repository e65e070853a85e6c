//! The headers of a progress record that decide what pruning deletes and what a recovery publishes.
//!
//! They are written and read together, and an event that concerns several of them is one method here.
//! docs/contributing/connector.md#terms defines them, with an example.

use parking_lot::Mutex;
use pillion_client::Header;

use super::Progress;
use super::anchor::{self, Anchor, SharedAnchor, Witnesses};
use super::gap::{self, GapCause, SharedGap};
use super::keys::{self, KeyedTables};
use super::mark::{self, Mark, SharedMark};

/// The values for a running connector's next progress record.
#[derive(Debug, Default)]
pub(crate) struct ProgressHeaders {
    mark: SharedMark,
    gap: SharedGap,
    keys: Mutex<KeyedTables>,
    anchor: SharedAnchor,
}

/// A recovery that has compared the table with the topics, and is about to publish.
pub(crate) struct Recovering {
    /// It stays unchanged until the recovery has finished, so that an interrupted one can start again.
    pub(crate) anchor: Anchor,
    /// The description of its doubts and risks, if it has any.
    pub(crate) report: Option<String>,
    /// Every row that was written since this time has been compared. It is 0 if all rows have been.
    pub(crate) compared_from_ms: i64,
    /// [`Mark::scope`].
    pub(crate) scope: u32,
    /// The new slot streams this transaction and all later ones.
    pub(crate) next_xid: i64,
    /// Whether a row may remain unpublished, so that pruning must keep the present rows.
    pub(crate) may_skip_rows: bool,
    /// Whether the publication has changed during the gap, and every table had been published before it.
    pub(crate) have_rejoined: bool,
    /// Whether the earlier transaction ids and positions mean nothing on this server.
    pub(crate) has_new_history: bool,
}

impl ProgressHeaders {
    /// The headers for the record of `progress`.
    pub(crate) fn headers(&self, progress: &Progress) -> Vec<Header> {
        let keys = self.keys.lock().header();
        [self.mark.header(), self.gap.header(), Some(keys), self.anchor.header(progress)]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Whether this is one of the headers that [`Self::headers`] writes.
    pub(crate) fn owns(header: &Header) -> bool {
        [mark::HEADER, gap::HEADER, keys::HEADER, anchor::HEADER].contains(&&*header.key)
    }

    /// Continues from the headers of the last committed record.
    pub(crate) fn resume(&self, headers: &[Header]) {
        self.mark.resume(headers);
        self.gap.resume(headers);
        self.keys.lock().resume(headers);
        self.anchor.set(Anchor::of(headers));
    }

    /// A flag has let the connector start after rows that it has not published.
    pub(crate) fn skipped(&self, cause: String) {
        self.gap.accept_since(GapCause::Skip(cause), self.anchor.published_until_ms());
        self.anchor.set(None);
    }

    /// A flag has let the connector continue on a server that lacks published rows.
    pub(crate) fn diverged(&self, cause: String) {
        self.gap.accept(cause);
        self.anchor.set(None);
    }

    /// The broker was restored from a backup, so the slot is expected to be ahead.
    pub(crate) fn restored(&self) {
        self.anchor.mark_restored();
    }

    /// The service has deleted the row of a recent event.
    pub(crate) fn row_deleted(&self) {
        self.anchor.mark_lacking_rows();
        self.gap.request_commit();
    }

    /// A recovery begins to publish.
    pub(crate) fn recovering(&self, recovery: Recovering) {
        if !recovery.may_skip_rows {
            self.gap.fill_joins(recovery.compared_from_ms);
        }
        if recovery.compared_from_ms == 0 && self.mark.get().is_none() {
            // An empty broker gets every row, so pruning need not keep any.
            self.mark.set(Some(Mark {
                since: recovery.next_xid,
                covers_all: true,
                scope: recovery.scope,
                ..Mark::default()
            }));
        }
        if let Some(report) = recovery.report {
            self.gap.accept_since(GapCause::Recovery(report), None);
        }
        if recovery.may_skip_rows {
            self.mark.restart(recovery.next_xid, 0);
        } else if recovery.have_rejoined && !self.gap.get().is_some_and(|gap| gap.has_skipped_rows()) {
            self.mark.extend(recovery.next_xid);
        }
        if recovery.has_new_history {
            self.mark.rebase(recovery.next_xid);
        }
        self.anchor.set(Some(recovery.anchor));
    }

    /// A recovery has published everything up to `last_rows`, and the stream continues at `anchor`.
    pub(crate) fn recovered(&self, anchor: Anchor, last_rows: &Witnesses) {
        let recoveries = anchor.recoveries + 1;
        let lacks_rows = self.anchor.read(|it| it.lacks_rows);
        self.anchor.set(Some(Anchor { lacks_rows, ..anchor }));
        for (table, last) in last_rows {
            self.anchor.add_row(table, last.id.as_bytes(), last.xid, last.time_ms);
        }
        self.anchor.set_recoveries(recoveries);
    }

    /// A recovery has finished for a polled outbox, which has no anchor.
    pub(crate) fn recovered_by_polling(&self) {
        self.anchor.set(None);
    }

    pub(crate) fn mark(&self) -> &SharedMark {
        &self.mark
    }

    pub(crate) fn gap(&self) -> &SharedGap {
        &self.gap
    }

    pub(crate) fn keys(&self) -> &Mutex<KeyedTables> {
        &self.keys
    }

    pub(crate) fn anchor(&self) -> &SharedAnchor {
        &self.anchor
    }
}
