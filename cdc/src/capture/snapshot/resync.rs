//! Decides whether a stale table is resynchronized or reported, and moves it through the stages.

use super::first::First;
use super::options::{Mode, ResyncMode};
use super::{Cause, Hold, Notice, Snapshotter, Stage, Stale};
use crate::capture::{Fingerprint, hash};
use crate::postgres::{Lsn, TableName};

impl Snapshotter {
    /// The records of the table `oid` can no longer be trusted to equal its rows.
    pub(crate) fn mark_stale(&mut self, oid: u32, cause: Cause) {
        if !self.tables.contains_key(&oid) {
            return;
        }
        let is_running = self.state.stale().get(&oid).is_some_and(|stale| !stale.is_held());
        let needs_rows = cause == Cause::Gap && self.options.reads_tables();
        if self.state.job(oid).and_then(|job| job.first.as_ref()).is_some_and(|first| !first.has_published) {
            // Only the rows that were read, and the changes that are still to come, are out of date.
            self.active.take_if(|active| active.oid == oid);
            if self.state.job(oid).is_some_and(|job| job.since.is_some() || job.first != Some(First::default())) {
                let job = self.state.job_mut(oid);
                (job.since, job.first) = (None, Some(First::default()));
            }
        } else if self.options.mode == Mode::InitialOnly && !is_running {
            if needs_rows {
                self.scan_again(oid);
            }
        } else if is_running || self.resyncs() {
            self.resync(oid, cause);
        } else {
            if needs_rows {
                self.scan_again(oid);
            }
            self.set_stale(oid, Some(Stale(cause, Stage::Held(Hold::Mode))));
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

    /// Whether stale tables are resynchronized without a request.
    pub(super) fn resyncs(&self) -> bool {
        match self.options.resync {
            ResyncMode::Auto => self.state.resyncs && self.options.reads_tables(),
            mode => mode == ResyncMode::Always,
        }
    }

    pub(super) fn resync(&mut self, oid: u32, cause: Cause) {
        // Some causes are exempt from the size limit, so another one must not replace them.
        let running = self.state.stale().get(&oid).filter(|stale| !stale.is_held()).map(|stale| stale.0);
        let is_first = self.state.job(oid).is_some_and(|job| job.is_automatic()) && running.is_none();
        let cause = match running {
            Some(kept @ (Cause::Gap | Cause::Topic | Cause::Request | Cause::Unfinished)) => kept,
            _ if is_first && !matches!(cause, Cause::Gap | Cause::Request) => Cause::Unfinished,
            _ => cause,
        };
        self.scan_again(oid);
        self.retries.remove(&oid);
        self.set_stale(oid, Some(Stale(cause, Stage::Rows)));
    }

    /// The size above which a table is only reported. Rows that its topic lacks altogether are always published.
    pub(super) fn table_bytes_max(&self, oid: u32) -> Option<u64> {
        let Stale(cause, stage) = *self.state.stale().get(&oid)?;
        let is_limited =
            stage == Stage::Rows && !matches!(cause, Cause::Gap | Cause::Topic | Cause::Request | Cause::Unfinished);
        (is_limited && self.options.resync == ResyncMode::Auto).then_some(self.options.resync_bytes_max)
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
            Some(Stale(cause, Stage::Rows)) => self.set_stale(oid, Some(Stale(cause, Stage::SomeRows))),
            Some(Stale(_, Stage::Deletes(_))) => self.end_resync(oid, Some(Hold::Skipped)),
            _ => {}
        }
    }

    /// The tables whose deletes are due, each with the LSN before which a record is out of date.
    pub(crate) fn due_deletes(&self) -> impl Iterator<Item = (u32, Lsn)> {
        self.state.stale().iter().filter_map(|(oid, stale)| match stale.1 {
            Stage::Deletes(since) => Some((*oid, Lsn::new(since))),
            _ => None,
        })
    }

    /// Ends a resynchronization. With a `hold`, the table is still reported.
    pub(crate) fn end_resync(&mut self, oid: u32, hold: Option<Hold>) {
        let cause = self.state.stale().get(&oid).map(|stale| stale.0);
        self.set_stale(oid, cause.zip(hold).map(|(cause, hold)| Stale(cause, Stage::Held(hold))));
    }

    pub(crate) fn set_fingerprint(&mut self, oid: u32, fingerprint: Fingerprint) {
        self.state.set_fingerprint(oid, fingerprint);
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
        let staleness = self.state.stale().get(&oid).map(|stale| stale.describe(&table.name, self.has_key(oid)));
        self.notify(oid, Notice::Stale(staleness));
    }
}
