//! Decides whether a stale table is resynchronized or reported, and moves it through the stages.

use std::time::Duration;

use super::first::First;
use super::options::{Mode, ResyncMode};
use super::{Cause, Hold, Notice, Snapshotter, Stage, Stale, Work};
use crate::capture::{Fingerprint, hash};
use crate::postgres::{Lsn, TableName};

/// The wait for a table's next migration, which exceeds the interval of the catalog checks, and the limit for a burst.
const SETTLE_DELAY: Duration = Duration::from_secs(8);
const SETTLE_DELAY_MAX: Duration = Duration::from_secs(300);
const UNCHECKED_BYTES_MAX: u64 = 64 << 20;

impl Snapshotter {
    /// The records of the table `oid` can no longer be trusted to equal its rows.
    pub(crate) fn mark_stale(&mut self, oid: u32, cause: Cause) {
        if !self.tables.contains_key(&oid) {
            return;
        }
        let is_running = self.state.stale().get(&oid).is_some_and(|stale| !stale.is_held());
        let is_repair = cause == Cause::Topic
            && self
                .state
                .stale()
                .get(&oid)
                .is_some_and(|stale| stale.0 == Cause::Key || stale.1 == Stage::Held(Hold::Encoding));
        let needs_rows = cause == Cause::Gap && self.options.reads_tables();
        if self.state.job(oid).and_then(|job| job.first.as_ref()).is_some_and(|first| !first.has_published) {
            // Only the rows that were read, and the changes that are still to come, are out of date.
            self.active.take_if(|active| active.oid == oid);
            if self.state.job(oid).is_some_and(|job| job.since.is_some() || job.first != Some(First::default())) {
                let job = self.state.job_mut(oid);
                (job.since, job.first) = (None, Some(First::default()));
            }
            // Some of those changes are published with their old key.
            if cause == Cause::Key && self.resyncs(cause) {
                self.resync(oid, cause);
            }
        } else if self.options.mode == Mode::InitialOnly && !is_running {
            if needs_rows {
                self.scan_again(oid);
            }
        } else if is_running || is_repair || self.resyncs(cause) {
            self.resync(oid, cause);
        } else {
            self.add_work(oid, cause.work());
            if needs_rows {
                self.scan_again(oid);
            }
            if self.state.stale().get(&oid).is_none_or(|held| held.0.rank() <= cause.rank()) {
                self.set_stale(oid, Some(Stale(cause, Stage::Held(Hold::Mode))));
            }
        }
    }

    /// Takes the number of partitions that get a change's records. Only a truncate has another number than 1.
    pub(crate) fn note_truncate(&mut self, oid: u32, partitions: i32) {
        if partitions == 0 {
            self.mark_stale(oid, Cause::Truncated);
        }
    }

    /// A change of the table `oid` goes to the topic of `name`, which is no longer its own. The table's topic lacks the
    /// change, and that of the table which has the name now gets a record of another table's row.
    pub(super) fn misdirected(&mut self, name: &TableName, oid: u32) {
        self.mark_stale(oid, Cause::Gap);
        if let Some(owner) = self.tables.values().find(|table| table.name == *name).map(|table| table.details.oid) {
            if self.state.job(owner).is_some_and(|job| job.first.is_some()) {
                self.state.job_mut(owner).first = None;
            }
            self.mark_stale(owner, Cause::Gap);
        }
    }

    /// Takes a change of a relation that was not captured when it was written, and may be now.
    pub(crate) fn not_captured(&mut self, relation: u32) {
        self.mark_stale(relation, Cause::Gap);
    }

    /// The values of the table's key are written in another form from now on.
    pub(crate) fn mark_rekeyed(&mut self, oid: u32) {
        self.mark_stale(oid, Cause::Key);
        if self.state.stale().contains_key(&oid) {
            self.state.note(oid, |notes| notes.rekeyed_at = Some(u64::MAX));
        }
    }

    /// Whether a table is resynchronized for this cause without a request.
    pub(super) fn resyncs(&self, cause: Cause) -> bool {
        match self.options.resync {
            _ if self.is_owed(cause) => true,
            // A new owner of the publication looks like options that were changed and restored.
            ResyncMode::Auto => self.state.resyncs && self.options.reads_tables() && cause != Cause::Publication,
            mode => mode == ResyncMode::Always,
        }
    }

    /// Whether the deletes stand in for a truncate's record.
    fn is_owed(&self, cause: Cause) -> bool {
        cause == Cause::Truncated && self.options.owes_truncates
    }

    pub(super) fn resync(&mut self, oid: u32, cause: Cause) {
        let running = self.state.stale().get(&oid).filter(|stale| !stale.is_held()).map(|stale| stale.0);
        let is_first = self.state.job(oid).is_some_and(|job| job.is_automatic()) && running.is_none();
        // The new scan replaces the requested ones.
        if self.state.job(oid).is_some_and(|job| job.scans.iter().any(|scan| scan.is_requested))
            && cause.work() == Work::Deletes
            || is_first
        {
            self.add_work(oid, Work::Both);
        } else {
            self.add_work(oid, cause.work());
        }
        let cause = match running {
            Some(kept) if (kept.is_urgent() || self.is_owed(kept) && !cause.is_urgent()) && cause != Cause::Request => {
                kept
            }
            _ if is_first && !matches!(cause, Cause::Gap | Cause::Request) => Cause::Unfinished,
            _ => cause,
        };
        if cause.is_urgent() {
            self.settling.remove(&oid);
        } else if let Some(now) = self.now
            && self.state.notes(oid).work != Some(Work::Deletes)
        {
            let burst = self.settling.entry(oid).or_insert(now..now);
            burst.end = (now + SETTLE_DELAY).min(burst.start + SETTLE_DELAY_MAX);
        }
        self.scan_again(oid);
        self.retries.remove(&oid);
        self.set_stale(oid, Some(Stale(cause, Stage::Rows)));
    }

    fn add_work(&mut self, oid: u32, work: Work) {
        let work = match (self.state.notes(oid).work, work) {
            (left, _) if left == Some(work) || !self.state.stale().contains_key(&oid) => work,
            (Some(Work::Rows | Work::Checked), Work::Rows | Work::Checked) => Work::Checked,
            _ => Work::Both,
        };
        self.state.note(oid, |notes| notes.work = Some(work));
    }

    pub(crate) fn mark_refilled(&mut self, oid: u32) {
        self.state.note(oid, |notes| notes.was_refilled = true);
    }

    /// The scan that started at `since` has published every row.
    pub(super) fn rows_published(&mut self, oid: u32, cause: Cause, since: u64) {
        self.state.note(oid, |notes| {
            notes.rekeyed_at = notes.rekeyed_at.map(|lsn| lsn.min(since));
            if notes.work.is_none_or(|work| work == Work::Both) {
                notes.work = Some(Work::Deletes);
            }
        });
        self.set_stale(oid, Some(Stale(cause, Stage::Deletes(since))));
    }

    /// Whether the table's scan is neither a first snapshot nor requested.
    pub(super) fn is_unasked(&self, oid: u32) -> bool {
        self.state.job(oid).is_some_and(|job| job.is_automatic())
            && self.state.stale().get(&oid).is_some_and(|stale| !matches!(stale.0, Cause::Request | Cause::Unfinished))
    }

    /// The size of the records above which a table is only reported if the brokers' free space is unknown.
    pub(super) fn unchecked_bytes_max(&self, oid: u32) -> Option<u64> {
        let Stale(cause, stage) = *self.state.stale().get(&oid)?;
        let is_limited = stage == Stage::Rows && !cause.is_urgent() && !self.is_owed(cause);
        (is_limited && self.options.resync == ResyncMode::Auto).then_some(UNCHECKED_BYTES_MAX)
    }

    /// The reason for which the options allow no deletes in the table `oid`.
    pub(crate) fn deletes_hold(&self, oid: u32) -> Option<Hold> {
        let is_wanted = |stale: &Stale| stale.0 == Cause::Request || self.is_owed(stale.0);
        let is_reported =
            self.options.resync == ResyncMode::Report && !self.state.stale().get(&oid).is_some_and(is_wanted);
        self.options.keeps_removed_rows.then_some(Hold::Skipped).or(is_reported.then_some(Hold::Mode))
    }

    pub(super) fn is_reported(&self, oid: u32) -> bool {
        self.state.stale().get(&oid).is_some_and(|stale| stale.is_held() || !self.has_key(oid))
    }

    pub(super) fn dismiss(&mut self, oid: u32) {
        if self.is_reported(oid) {
            self.set_stale(oid, None);
        }
    }

    /// `on.error` has handled a row of the table. The row exists although it has no new record.
    pub(crate) fn row_skipped(&mut self, oid: u32) {
        match self.state.stale().get(&oid).copied() {
            Some(Stale(cause, Stage::Rows)) if !self.is_swept(oid) => {
                self.set_stale(oid, Some(Stale(cause, Stage::SomeRows)))
            }
            Some(Stale(_, Stage::Rows | Stage::Deletes(_))) => self.end_resync(oid, Some(Hold::Skipped)),
            _ => return,
        }
        self.add_work(oid, Work::Rows);
    }

    /// Whether the table's rows are not published again, so that its sweep has to read their keys.
    pub(crate) fn is_swept(&self, oid: u32) -> bool {
        self.state.job(oid).is_some_and(|job| job.is_swept)
    }

    /// The tables whose deletes are due, each with the LSN at which its scan started.
    pub(crate) fn due_deletes(&self) -> impl Iterator<Item = (u32, Lsn)> {
        self.state.stale().iter().filter_map(|(oid, stale)| match stale.1 {
            Stage::Deletes(since) => Some((*oid, Lsn::new(since))),
            _ => Some((*oid, Lsn::new(self.state.job(*oid).filter(|job| job.is_swept)?.since?))),
        })
    }

    /// Ends a resynchronization. With a `hold`, the table is still reported.
    pub(crate) fn end_resync(&mut self, oid: u32, hold: Option<Hold>) {
        if self.is_swept(oid) {
            self.state.finish_scan(oid);
            self.notify(oid, Notice::Published { rows: 0, rows_estimated: None, is_first: false, is_complete: true });
        }
        if hold == Some(Hold::Retention) {
            self.state.note(oid, |notes| notes.work = Some(Work::Deletes));
        }
        let cause = self.state.stale().get(&oid).map(|stale| stale.0);
        // Pillion cannot know when a sink has read every partition's truncate, so the repeated rows may have come too early.
        let lacks_deletes = self.options.skips_deletes || !self.options.reads_tables();
        let is_incomplete = lacks_deletes && cause.is_some_and(|cause| self.is_owed(cause));
        let hold = hold.or(is_incomplete.then_some(Hold::IncompleteTruncate));
        self.set_stale(oid, cause.zip(hold).map(|(cause, hold)| Stale(cause, Stage::Held(hold))));
    }

    pub(crate) fn set_fingerprint(&mut self, oid: u32, fingerprint: Fingerprint) {
        self.state.set_fingerprint(oid, fingerprint);
        self.state.note(oid, |notes| notes.pending = None);
    }

    /// Stores a fingerprint beside the table's own until its probes have finished.
    pub(crate) fn set_pending_fingerprint(&mut self, oid: u32, fingerprint: Fingerprint) {
        self.state.note(oid, |notes| notes.pending = Some(fingerprint));
    }

    /// Takes the current id of a table's topic.
    pub(crate) fn set_topic(&mut self, oid: u32, id: u128) {
        let (known, topic) = (self.state.topic(oid), hash(&id.to_be_bytes()).max(1));
        if let Some(fingerprint) = self.state.fingerprint(oid).filter(|_| known != topic) {
            self.state.set_fingerprint(oid, fingerprint.with_topic(topic));
            if known != 0 {
                self.mark_stale(oid, Cause::Topic);
            }
        }
    }

    /// Takes the time since the session started.
    pub(crate) fn set_time(&mut self, now: Duration) {
        self.now = Some(now);
        self.settling.retain(|_, burst| now < burst.end);
    }

    pub(crate) fn set_horizon(&mut self, horizon: u32) {
        self.state.set_horizon(horizon);
    }

    pub(super) fn set_stale(&mut self, oid: u32, stale: Option<Stale>) {
        if self.state.set_stale(oid, stale) {
            self.announce_stale(oid);
        }
    }

    pub(super) fn announce_stale(&mut self, oid: u32) {
        let Some(table) = self.tables.get(&oid) else { return };
        let staleness =
            self.state.stale().get(&oid).map(|stale| stale.describe(&table.name, self.has_key(oid), &self.options));
        self.notify(oid, Notice::Stale(staleness));
    }
}
