//! The headers of a progress record that decide what pruning deletes and what a recovery publishes.
//!
//! They are written and read together, and they change only through the methods of [`ProgressHeaders`], each of which
//! is named after its event. A change takes effect in this process at once. The next progress record stores the mark,
//! the gap, the keyed tables and the anchor; samples and the search of joined tables are kept only in memory.
//! docs/contributing/connector.md#terms defines the terms, with an example.
//!
//! `outbox.retention.ms` deletes only rows that the mark covers. [`ProgressHeaders::resume`] replaces the mark with the
//! stored one. Three other events can extend it to rows that it did not cover: [`ProgressHeaders::started`],
//! [`ProgressHeaders::recovering`] and [`ProgressHeaders::earlier_rows_gone`].

use parking_lot::Mutex;
use pillion_client::Header;

use super::Progress;
use super::anchor::{self, Anchor, Horizon, Sample, SharedAnchor, Witnesses};
use super::gap::{self, Gap, GapCause, SharedGap};
use super::keys::{self, KeyedTables};
use super::mark::{self, EarlierRows, LetterPosition, Mark, SharedMark};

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

/// Reading the values. Each method returns a copy.
impl ProgressHeaders {
    pub(crate) fn mark(&self) -> Option<Mark> {
        self.mark.get()
    }

    pub(crate) fn gap(&self) -> Option<Gap> {
        self.gap.get()
    }

    /// The anchor, even if it has no horizon yet and is therefore not stored.
    pub(crate) fn anchor(&self) -> Anchor {
        self.anchor.get()
    }

    /// A time after which no published row was written.
    pub(crate) fn published_until_ms(&self) -> Option<i64> {
        self.anchor.published_until_ms()
    }

    /// Whether the events of this table have had a key, in this run or an earlier one.
    pub(crate) fn has_had_key(&self, table: &str) -> bool {
        self.keys.lock().contains(table)
    }

    /// A table whose events this process has published without a key.
    pub(crate) fn keyless_table(&self) -> Option<String> {
        self.keys.lock().keyless.clone()
    }

    /// Whether the gap is stored in the database, because the connector has no progress record.
    pub(crate) fn is_gap_in_database(&self) -> bool {
        self.gap.is_in_database()
    }

    /// Whether a change must be stored even if the connector is idle.
    pub(crate) fn needs_commit(&self) -> bool {
        self.gap.needs_commit()
    }

    /// Whether `progress` should be committed again, for a newer horizon.
    pub(crate) fn is_horizon_due(&self, progress: &Progress) -> bool {
        self.anchor.is_due(progress)
    }
}

/// Storing and loading.
impl ProgressHeaders {
    /// The headers for the record of `progress`. This call also advances the horizon to the latest sample that
    /// `progress` has passed, and clears [`Self::needs_commit`].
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
        self.mark.set(Mark::of(headers));
        self.gap.resume(headers);
        self.keys.lock().resume(headers);
        self.anchor.set(Anchor::of(headers));
    }

    /// Continues from the gap that the database stores for an at-least-once connector.
    pub(super) fn resume_from_database(&self, stored: Option<Gap>) {
        self.gap.resume_from_database(stored);
    }
}

/// Events at the start of a session.
impl ProgressHeaders {
    /// A session or a recovery has connected to the database at `address`, which may now be another server.
    pub(crate) fn connected(&self, address: String) {
        self.anchor.begin_session(address);
    }

    /// A session starts. It keeps the mark if it continues exactly where the stored progress ended and selects the same
    /// rows. Otherwise `new_mark` replaces the mark.
    pub(crate) fn started(&self, new_mark: Mark, is_continuous: bool) {
        if !is_continuous || self.mark.get().is_none_or(|mark| mark.scope != new_mark.scope) {
            self.mark.set(Some(new_mark));
        }
    }

    /// A session starts with settings that keep no mark: `on.error=skip`, at-least-once delivery or table capture.
    pub(crate) fn started_without_mark(&self) {
        self.mark.set(None);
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

    /// `auto.init` is about to recreate the lost slot of an at-least-once connector. The caller stores the gap in the
    /// database.
    pub(crate) fn recreating_slot(&self, cause: String) {
        self.gap.accept(cause);
    }

    /// An outbox table was written to before the connector could add it to the publication.
    pub(crate) fn published_table_late(&self, cause: String) {
        self.gap.accept(cause);
        self.gap.request_commit();
    }

    /// A table that was added to the connector or to its publication has rows that it will not publish.
    pub(crate) fn added_table_had_rows(&self, cause: String) {
        self.gap.accept(cause);
        self.gap.request_commit();
    }

    /// A snapshot cannot publish all the rows that preceded the slot.
    pub(crate) fn snapshot_missed_rows(&self, cause: String) {
        self.gap.accept(cause);
    }

    /// A flag has let an interrupted snapshot continue, although it cannot find its remaining rows. Those rows precede
    /// transaction `next_xid`.
    pub(crate) fn snapshot_lost_position(&self, cause: String, next_xid: i64) {
        self.gap.accept(cause);
        self.mark.restart(next_xid, 0);
    }
}

/// Events of a streaming connector.
impl ProgressHeaders {
    /// The row with this id is being published. It becomes the witness of its table.
    pub(crate) fn row_sent(&self, table: &str, id: &[u8], xid: u32, time_ms: i64) {
        self.anchor.add_row(table, id, xid, time_ms);
    }

    /// The stream contains an event that is a logical message, and therefore has no row.
    pub(crate) fn message_received(&self) {
        self.anchor.add_message();
    }

    /// A dead letter is being published for the row at `position`.
    pub(crate) fn letter_sent(&self, position: LetterPosition) {
        self.mark.add_letter(position);
    }

    /// The service has deleted the row of a recent event.
    pub(crate) fn row_deleted(&self) {
        self.anchor.mark_lacking_rows();
        self.gap.request_commit();
    }

    /// The stream has described a table with its key column.
    pub(crate) fn key_found(&self, table: &str) {
        self.keys.lock().add(table);
    }

    /// The stream has described a table that has never had a key column.
    pub(crate) fn key_absent(&self, table: &str) {
        self.keys.lock().keyless = Some(table.to_owned());
    }

    /// The watchdog has sampled the server's transactions. The sample may become a later horizon.
    pub(crate) fn sampled(&self, sample: Sample) {
        self.anchor.add_sample(sample);
    }

    /// The watchdog has found that transaction `joined` was the last to add a table to the publication. If that join has
    /// not been searched and a horizon precedes it, the horizon is returned, and does not advance until
    /// [`Self::joined_tables_searched`].
    pub(crate) fn table_joined(&self, joined: u64) -> Option<Horizon> {
        self.anchor.hold_for_join(joined)
    }

    /// A table that has joined the publication may have unpublished rows that were written since `since_ms`.
    pub(crate) fn joined_table_had_rows(&self, cause: String, since_ms: i64) {
        self.gap.accept_since(GapCause::Join(cause), Some(since_ms));
        self.gap.request_commit();
    }

    /// The watchdog has searched every table that has joined since the horizon.
    pub(crate) fn joined_tables_searched(&self) {
        self.anchor.release_join();
    }
}

/// Events of a polling connector.
impl ProgressHeaders {
    /// Polling treats the rows before transaction `next_xid` as published, without evidence that they are.
    pub(crate) fn polling_assumed_published(&self, next_xid: i64) {
        self.mark.restart(next_xid, 0);
    }

    /// A flag has let polling start although the progress record is missing or cannot be trusted.
    pub(crate) fn polling_accepted_doubt(&self, cause: String) {
        self.gap.accept(cause);
    }
}

/// Events of pruning. The argument `since` is [`Mark::since`] as pruning read it. If the mark has restarted in the
/// meantime, the finding is out of date and is ignored.
impl ProgressHeaders {
    /// Pruning has found a table or a partition that joined the outbox after the mark began.
    pub(crate) fn pruning_found_join(&self) {
        self.mark.note_joined();
    }

    /// Pruning has counted the rows that precede the mark.
    pub(crate) fn earlier_rows_counted(&self, since: i64, rows: EarlierRows) {
        self.mark.update(since, |mark| mark.earlier = Some(rows));
    }

    /// Pruning has found that no row precedes the mark, and that no open transaction can add one.
    pub(crate) fn earlier_rows_gone(&self, since: i64) {
        self.mark.update(since, |mark| mark.covers_all = true);
    }

    /// Pruning has found that every row before transaction `xid` is published at `now_ms`. Returns the transaction
    /// before which the rows have been published for at least `retention_ms`.
    pub(crate) fn publication_observed(&self, since: i64, now_ms: i64, xid: i64, retention_ms: i64) -> Option<i64> {
        let mut bound = None;
        self.mark.update(since, |mark| bound = mark.published.advance(now_ms, xid, retention_ms));
        self.gap.request_commit();
        bound
    }

    /// Pruning has found that `count` dead letters are gone. Their rows precede transaction `next_xid`.
    pub(crate) fn letters_lost(&self, next_xid: i64, count: u64) {
        self.mark.restart(next_xid, count);
    }
}

/// Events of `pillion dismiss`.
impl ProgressHeaders {
    /// An operator has dismissed the gap with this id. Returns the gap, unless it has another id by now.
    pub(crate) fn gap_dismissed(&self, id: &str) -> Option<Gap> {
        self.gap.dismiss(id)
    }

    /// The dismissal of `gap` was not committed in time.
    pub(crate) fn dismissal_failed(&self, gap: Gap) {
        self.gap.restore(gap);
    }
}

/// Events of a restore and of a recovery.
impl ProgressHeaders {
    /// The broker was restored from a backup, so the slot is expected to be ahead.
    pub(crate) fn restored(&self) {
        self.anchor.mark_restored();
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
        let lacks_rows = self.anchor.get().lacks_rows;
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
}

#[cfg(test)]
mod tests;
