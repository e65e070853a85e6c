//! Snapshots of captured tables, in chunks beside the stream. Pure: `source::chunks` runs the SQL.
//!
//! A chunk is the next rows in key order, read under one MVCC snapshot. The reader then commits a watermark message.
//! When the stream reaches the watermark, the changes that the MVCC snapshot could not see are applied to the rows, and
//! the rows are published in one transaction with the new cursor. The next chunk is read meanwhile.
//!
//! # Why the result is exact
//!
//! 1. Every transaction that a chunk sees committed before its watermark, so no row is ahead of the stream.
//! 2. Every transaction before the watermark that a chunk does not see is in the [`Window`], so no row lags the stream.
//!    The window opens before a table's first read, and that read waits for the table's current writers. They include
//!    the commits that were streamed earlier but are not visible yet, and those that wrote before the table was
//!    published. If the window could not keep a change, or the columns differ, the chunk is read again.
//! 3. A row that keeps its key is in the range of exactly one chunk. The server compares the keys, and the scan starts
//!    over if their order may have changed.
//! 4. A row that gets its key during the scan is published by that change. If the change lacks TOASTed values, the key
//!    is stored, and read separately once the change is visible. If too many keys wait, the scan is repeated.
//! 5. The [`State`] is committed with the records and the position that it describes. After a crash only unpublished
//!    chunks are lost, and their watermarks are ignored.
//!
//! # Resynchronization
//!
//! A scan begins with a watermark of its own, and then waits for the table's writers. When it ends, every row therefore
//! has a record that was committed after that start, and a key without one belongs to no row. The start is also the
//! `source.lsn` of the scan's records, because every change that follows one of them has a higher LSN.

mod first;
mod options;
mod request;
mod resync;
mod stale;
mod state;
#[cfg(test)]
mod tests;
mod window;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::Duration;

use crate::capture::SelectedColumns;
use crate::catalog::{CapturedTable, UniqueIndex};
use crate::postgres::pgoutput::{Cell, Change, Column};
use crate::postgres::{Lsn, TableName};
use first::{First, Plan, Unread};
use options::Mode;
pub(crate) use options::{SETTINGS, SnapshotOptions};
pub(crate) use request::{REQUEST_PREFIX, Request};
pub(crate) use stale::{Cause, Hold, NO_KEY, Stage, Stale, Work};
pub use stale::{StaleState, Staleness};
pub(crate) use state::{Key, KeyOrder, Notes, State};
use state::{Position, Scan};
use window::Window;
pub(crate) use window::{Visibility, column_indexes, row_bytes, stored_key};

/// A chunk ends with the row that reaches this size in memory. Nothing is read ahead of such a chunk.
pub(crate) const CHUNK_BYTES_MAX: usize = 3 << 20;
/// The most chunks that wait for their watermarks.
const HELD_MAX: usize = 2;
/// The most tables with a cursor, which bounds the state. A second table is started only if the first is blocked.
const STARTED_MAX: usize = 8;
/// The delay after a table's first failure. It doubles up to a minute.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// An order to read one chunk and then commit its watermark.
#[derive(Debug, Clone)]
pub(crate) struct Read {
    /// Identifies the outcome and the watermark.
    pub(crate) id: u64,
    pub(crate) table: Arc<CapturedTable>,
    /// The order that the bounds belong to; `None` for a scan's first chunk.
    pub(crate) order: Option<KeyOrder>,
    pub(crate) lower: Bound<Key>,
    /// Inclusive.
    pub(crate) upper: Option<Key>,
    pub(crate) wait: Wait,
    /// Whether the watermark of the scan's start is committed first.
    pub(crate) marks_start: bool,
    /// A larger table is not read.
    pub(crate) unchecked_bytes_max: Option<u64>,
    /// Whether the table is read only if its records fit on the brokers' disks.
    pub(crate) needs_room: bool,
    /// Whether a partition that `table` does not list may be read. The topic must not depend on such a read.
    pub(crate) allows_new_partitions: bool,
}

impl Read {
    /// The first chunk of a scan that publishes nothing.
    pub(crate) fn first(table: Arc<CapturedTable>, wait: Wait) -> Read {
        let (order, upper, unchecked_bytes_max, lower) = (None, None, None, Bound::Unbounded);
        Read {
            id: 0,
            table,
            order,
            lower,
            upper,
            wait,
            marks_start: false,
            unchecked_bytes_max,
            needs_room: false,
            allows_new_partitions: false,
        }
    }

    /// The chunk after `rows`, if there is one.
    pub(crate) fn after(self, rows: Rows) -> Option<Read> {
        let lower = Bound::Excluded(rows.cursor?);
        Some(Read { order: Some(rows.order), lower, upper: rows.end, wait: Wait::Nothing, ..self })
    }
}

/// What a read waits for before it takes its MVCC snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    Nothing,
    /// The transactions that are writing to the table, for at most this long.
    Writers(Duration),
    /// A short delay, because the previous chunk could not be used.
    Delay,
}

/// The outcome of a [`Read`].
#[derive(Debug)]
pub(crate) struct Rows {
    pub(crate) rows: Vec<Vec<Cell>>,
    pub(crate) bytes: usize,
    pub(crate) visibility: Visibility,
    pub(crate) order: KeyOrder,
    /// The last row's key; `None` if the range has no more rows.
    pub(crate) cursor: Option<Key>,
    /// The read's upper bound, or else the table's largest key, so that inserts cannot prolong the scan.
    pub(crate) end: Option<Key>,
    pub(crate) rows_estimated: Option<u64>,
}

/// Why a [`Read`] failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The table no longer matches its description.
    TableChanged,
    /// The key has other columns, types or collations than the cursor.
    OrderChanged,
    /// The server does not accept a bound as a value of the key.
    InvalidKey,
    /// Another session holds a lock that keeps readers out.
    Locked,
    /// The table is larger than the read allows.
    TooLarge,
    /// The text gives the cause and the fix.
    Other(String),
}

/// Rows to publish as one unsplittable change, as they are at this position of the stream.
#[derive(Debug)]
pub(crate) struct Chunk {
    pub(crate) table: Arc<CapturedTable>,
    pub(crate) rows: Vec<Vec<Cell>>,
    /// The start of the scan.
    pub(crate) lsn: Lsn,
    /// Whether it is too large to read another while it is published.
    pub(crate) is_large: bool,
    /// Whether nobody has asked for these rows, so that none of them may stop the connector.
    pub(crate) is_unasked: bool,
}

/// An event for the log and the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Notice {
    Queued,
    NoKey,
    Published { rows: u64, rows_estimated: Option<u64>, is_first: bool, is_complete: bool },
    Restarted(&'static str),
    Stopped(&'static str),
    Blocked(String),
    Stale(Option<Staleness>),
}

/// The snapshots of one session.
pub(crate) struct Snapshotter {
    options: SnapshotOptions,
    /// Until the first list of tables: whether another connector has published their existing rows.
    is_taken_over: Option<bool>,
    state: State,
    tables: BTreeMap<u32, Arc<CapturedTable>>,
    active: Option<Active>,
    retries: BTreeMap<u32, Retry>,
    /// The tables that wait for further migrations, from the first one until their scan may start.
    settling: BTreeMap<u32, Range<Duration>>,
    /// `None` while the session starts. The migrations that it finds then are over.
    now: Option<Duration>,
    last_id: u64,
    notices: Vec<(TableName, Notice)>,
}

/// The table that is being read.
struct Active {
    oid: u32,
    window: Window,
    /// The read whose outcome is awaited.
    reading: Option<Step>,
    /// The chunks that wait for their watermarks, oldest first. The window is relative to the first.
    held: VecDeque<(Step, Rows)>,
    wait: Wait,
    /// The read that marks the scan's start.
    start: Option<u64>,
}

struct Step {
    id: u64,
    table: Arc<CapturedTable>,
    /// Whether it reads one moved key instead of continuing the scan.
    is_reread: bool,
}

#[derive(Default)]
struct Retry {
    failures: u32,
    at: Duration,
    reason: String,
}

/// The unique index by which a table is read. The replica identity comes first, because every change has its columns.
pub(crate) fn scan_index(table: &CapturedTable) -> Option<&UniqueIndex> {
    let details = &table.details;
    let is_usable = |name: &String| {
        // The cursor is stored in the progress topic.
        !table.secret_columns.contains(name)
            && table.columns.iter().any(|column| column.name == *name)
            && details.column(name).is_some_and(|c| !c.is_nullable)
    };
    let usable = details.unique_indexes.iter().filter(|index| index.columns.iter().all(is_usable));
    usable.min_by_key(|index| (!index.is_identity, index.columns != details.primary_key))
}

/// The captured tables and the requests.
impl Snapshotter {
    /// `is_taken_over`: another connector has published the existing rows of the first list of tables.
    pub(crate) fn new(options: &SnapshotOptions, state: State, is_taken_over: bool) -> Self {
        let (tables, active, retries, settling, now, notices) = Default::default();
        let (options, is_taken_over) = (options.clone(), Some(is_taken_over));
        Snapshotter { options, is_taken_over, state, tables, active, retries, settling, now, last_id: 0, notices }
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn tables(&self) -> &BTreeMap<u32, Arc<CapturedTable>> {
        &self.tables
    }

    /// Whether a table is new, or its topic may have missed changes.
    pub(crate) fn is_new(&self, table: &CapturedTable) -> bool {
        self.state.is_new(table, self.options.mode == Mode::InitialOnly)
    }

    /// Takes the current list, and returns the tables whose description is new. `used` are those of the
    /// [new](Self::is_new) tables whose topic has records.
    pub(crate) fn set_tables(&mut self, tables: &[CapturedTable], used: &BTreeSet<u32>) -> Vec<Arc<CapturedTable>> {
        let (previous, start, mut changed) = (std::mem::take(&mut self.tables), self.is_taken_over.take(), Vec::new());
        for table in tables {
            let oid = table.details.oid;
            if let Some(same) = previous.get(&oid).filter(|known| ***known == *table) {
                self.tables.insert(oid, Arc::clone(same));
                continue;
            }
            changed.push(Arc::clone(self.tables.entry(oid).or_insert(Arc::new(table.clone()))));
            self.retries.remove(&oid);
            if self.is_new(table) {
                let has_returned = self.state.add_table(table, self.options.mode == Mode::InitialOnly);
                if start != Some(true) {
                    self.add_table(table, used.contains(&oid) || (has_returned && !self.options.reads_tables()));
                }
            } else if start.is_some() {
                self.resume(oid);
                if self.state.fingerprint(oid).is_none() && table.storage.is_recently_altered {
                    self.mark_stale(oid, Cause::Upgrade);
                }
            }
            self.announce(oid);
            self.announce_stale(oid);
        }
        for oid in self.state.retain_tables(|oid| self.tables.contains_key(&oid), !self.options.reads_tables()) {
            let stopped = Notice::Stopped("the table is no longer captured");
            self.notices.extend(previous.get(&oid).map(|table| (table.name.clone(), stopped)));
        }
        self.retries.retain(|oid, _| self.tables.contains_key(oid));
        self.active.take_if(|active| !self.tables.contains_key(&active.oid));
        changed
    }

    fn add_table(&mut self, table: &CapturedTable, has_gap: bool) {
        let oid = table.details.oid;
        if has_gap {
            return self.mark_stale(oid, Cause::Gap);
        }
        self.set_stale(oid, None);
        if self.options.reads_tables() {
            self.scan_again(oid);
            let withholds = self.options.mode == Mode::Initial && table.storage.allows_snapshot && self.has_key(oid);
            self.state.job_mut(oid).first =
                withholds.then(|| First { trusts_backlog: !table.storage.is_recently_altered, ..First::default() });
        }
    }

    /// Applies options that were edited since the state was stored.
    fn resume(&mut self, oid: u32) {
        match self.state.stale().get(&oid).copied() {
            Some(Stale(cause, Stage::Held(Hold::Mode | Hold::Size))) if self.resyncs(cause) => self.resync(oid, cause),
            Some(stale) if !stale.is_held() => {}
            _ => {
                if let Some(job) = self.state.job(oid).filter(|job| !self.options.reads_tables() && job.is_automatic())
                {
                    let has_withheld = job.has_withheld;
                    self.state.finish_scan(oid);
                    if has_withheld {
                        self.set_stale(oid, Some(Stale(Cause::Unfinished, Stage::Held(Hold::Mode))));
                    }
                }
            }
        }
    }

    /// Replaces the table's scans with one of the whole table.
    fn scan_again(&mut self, oid: u32) {
        self.active.take_if(|active| active.oid == oid);
        let mut job = self.state.job(oid).cloned().unwrap_or_default();
        job.restart();
        job.scans = [Scan::default()].into();
        if self.state.job(oid) != Some(&job) {
            *self.state.job_mut(oid) = job;
            self.announce(oid);
        }
    }

    /// # Errors
    /// The reason for which the request is ignored.
    pub(crate) fn request(&mut self, request: Request) -> Result<(), &'static str> {
        let named = self.tables.values().find(|table| request.names(table)).ok_or("the table is not captured");
        if request.resync || request.dismiss {
            let held = self.state.stale().keys().copied().filter(|oid| self.is_reported(*oid));
            let oids: Vec<u32> = if request.table.is_empty() { held.collect() } else { vec![named?.details.oid] };
            oids.into_iter()
                .for_each(|oid| if request.dismiss { self.dismiss(oid) } else { self.resync(oid, Cause::Request) });
            return Ok(());
        }
        let (table, oid) = named.map(|table| (table, table.details.oid))?;
        if request.stop {
            let running = self.state.stale().get(&oid).filter(|stale| !stale.is_held()).map(|stale| stale.0);
            let job = self.state.remove_job(oid).or(running.map(|_| Default::default()));
            let has_withheld = job.ok_or("the table has no snapshot to stop")?.has_withheld;
            if let Some(cause) = running.or(has_withheld.then_some(Cause::Unfinished)) {
                self.set_stale(oid, Some(Stale(cause, Stage::Held(Hold::Stopped))));
            }
            self.active.take_if(|active| active.oid == oid);
            self.notify(oid, Notice::Stopped("it was stopped on request"));
            return Ok(());
        }
        let index = scan_index(table).ok_or("the table has no primary key or other usable unique index")?;
        request.check_keys(index.columns.len())?;
        self.state.add_scan(oid, Scan { from: request.from, to: request.to, is_requested: true })?;
        self.retries.remove(&oid);
        self.announce(oid);
        Ok(())
    }

    /// The encoded state, if it has changed. It has to be part of the next commit.
    pub(crate) fn take_state(&mut self) -> Option<String> {
        self.state.take_encoded()
    }

    /// Sets the columns that are stored with the snapshots' state.
    pub(crate) fn set_selected_columns(&mut self, columns: SelectedColumns) {
        self.state.set_selected_columns(columns);
    }

    pub(crate) fn take_notices(&mut self) -> Vec<(TableName, Notice)> {
        std::mem::take(&mut self.notices)
    }

    fn announce(&mut self, oid: u32) {
        let is_running = self.active.as_ref().is_some_and(|active| active.oid == oid);
        if self.state.job(oid).is_some() && !is_running {
            self.notify(oid, if self.has_key(oid) { Notice::Queued } else { Notice::NoKey });
        }
    }

    fn notify(&mut self, oid: u32, notice: Notice) {
        self.notices.extend(self.tables.get(&oid).map(|table| (table.name.clone(), notice)));
    }

    fn has_key(&self, oid: u32) -> bool {
        self.tables.get(&oid).is_some_and(|table| scan_index(table).is_some())
    }
}

/// The reads.
impl Snapshotter {
    /// The next chunk to read, if any may be read now. `now` is the time since the session started.
    pub(crate) fn next_read(&mut self, now: Duration) -> Option<Read> {
        if self.active.is_none() {
            let due = self.startable().filter(|(_, _, at)| *at <= now);
            let (oid, failures, _) = due.min_by_key(|(_, failures, _)| *failures)?;
            let wait = Wait::Writers(Duration::from_secs(5 << failures.min(6)));
            self.active = Some(Active {
                oid,
                window: Window::default(),
                reading: None,
                held: VecDeque::new(),
                wait,
                start: None,
            });
        }
        let active = self.active.as_mut()?;
        let is_full = active.held.len() >= HELD_MAX || active.held.iter().any(|held| held.1.bytes >= CHUNK_BYTES_MAX);
        if active.reading.is_some() || is_full {
            return None;
        }
        let (job, table) = (self.state.job(active.oid)?, self.tables.get(&active.oid)?);
        let rereads = active.held.iter().filter(|(step, _)| step.is_reread).count();
        let moved = job.position.as_ref().and_then(|position| Some((position, position.moved.get(rereads)?)));
        let (order, lower, upper) = match (moved, active.held.iter().rfind(|(step, _)| !step.is_reread), &job.position)
        {
            (Some((position, key)), ..) => (Some(&position.order), Bound::Included(key), Some(key)),
            (None, Some((_, Rows { order, cursor, end, .. })), _)
            | (None, None, Some(Position { order, cursor, end, .. })) => {
                (Some(order), Bound::Excluded(cursor.as_ref()?), end.as_ref())
            }
            (None, None, None) => {
                let scan = job.scans.front()?;
                (None, scan.from.as_ref().map_or(Bound::Unbounded, Bound::Included), scan.to.as_ref())
            }
        };
        self.last_id += 1;
        let (id, wait) = (self.last_id, std::mem::replace(&mut active.wait, Wait::Nothing));
        active.reading = Some(Step { id, table: Arc::clone(table), is_reread: moved.is_some() });
        let (order, lower, upper) = (order.cloned(), lower.cloned(), upper.cloned());
        let marks_start = active.start.is_none() && (job.position.is_none() || job.since.is_none());
        active.start = active.start.or(marks_start.then_some(id));
        let unchecked_bytes_max = self.unchecked_bytes_max(table.details.oid).filter(|_| order.is_none());
        let oid = table.details.oid;
        let needs_room = order.is_none() && self.is_unasked(oid) && self.state.notes(oid).work != Some(Work::Deletes);
        Some(Read {
            id,
            table: Arc::clone(table),
            order,
            lower,
            upper,
            wait,
            marks_start,
            unchecked_bytes_max,
            needs_room,
            allows_new_partitions: false,
        })
    }

    /// When [`next_read`](Self::next_read) will retry a table that failed.
    pub(crate) fn retry_at(&self) -> Option<Duration> {
        self.active.is_none().then(|| self.startable().map(|(.., at)| at).min())?
    }

    /// The tables that wait to be read, with their failures and the time of their next attempt.
    fn startable(&self) -> impl Iterator<Item = (u32, u32, Duration)> {
        let is_started = |oid: &u32| self.state.job(*oid).is_some_and(|job| job.position.is_some());
        let may_start = self.state.pending().filter(is_started).count() < STARTED_MAX;
        self.state
            .pending()
            .filter(move |oid| (may_start || is_started(oid)) && self.has_key(*oid))
            .filter(|oid| !self.is_swept(*oid) && !self.settling.contains_key(oid))
            .map(|oid| self.retries.get(&oid).map_or((oid, 0, Duration::ZERO), |retry| (oid, retry.failures, retry.at)))
    }

    /// Takes the rows of a read. They must arrive before its watermark does.
    pub(crate) fn read(&mut self, id: u64, rows: Rows) {
        let Some(active) = &mut self.active else { return };
        let Some(step) = active.reading.take_if(|step| step.id == id) else { return };
        if active.held.is_empty() {
            active.window.advance(&rows.visibility);
        }
        active.held.push_back((step, rows));
    }

    /// A read or its watermark failed. Other tables are read while this one waits for its next attempt.
    pub(crate) fn failed(&mut self, id: u64, failure: Failure, now: Duration) {
        let is_own = |active: &mut Active| {
            active.reading.iter().chain(active.held.iter().map(|(step, _)| step)).any(|step| step.id == id)
        };
        let Some(Active { oid, held, .. }) = self.active.take_if(is_own) else { return };
        let retry = self.retries.entry(oid).or_default();
        retry.at = now + (RETRY_DELAY * (1 << retry.failures.min(8))).min(Duration::from_secs(60));
        retry.failures = retry.failures.saturating_add(1);
        let reason = match failure {
            // The list of tables is normally brought up to date within seconds.
            Failure::TableChanged if retry.failures < 7 => return,
            Failure::TableChanged => "the table no longer matches its description. Restart the connector".to_owned(),
            Failure::Locked => "another session holds an exclusive lock on the table".to_owned(),
            Failure::Other(reason) => reason,
            Failure::TooLarge => {
                self.retries.remove(&oid);
                self.state.finish_scan(oid);
                self.notify(oid, Notice::Stopped("the table is too large to be resynchronized without a request"));
                self.end_resync(oid, Some(Hold::Size));
                return self.announce(oid);
            }
            Failure::InvalidKey | Failure::OrderChanged => {
                if self.state.job_mut(oid).position.is_some() || !held.is_empty() {
                    self.state.job_mut(oid).restart();
                    return self.notify(oid, Notice::Restarted("the table's key has changed"));
                }
                self.state.finish_scan(oid);
                self.notify(oid, Notice::Stopped("the requested range has a value that is not valid for the key"));
                return self.announce(oid);
            }
        };
        if std::mem::replace(&mut retry.reason, reason.clone()) != reason {
            self.notify(oid, Notice::Blocked(reason));
        }
    }
}

/// The stream. Changes and messages that an earlier session has published are not passed here.
impl Snapshotter {
    /// Takes a change of the table `oid` in the transaction `xid`. Reduces it to the part that is to be published, and
    /// returns whether there is one.
    pub(crate) fn change(
        &mut self,
        name: &TableName,
        oid: u32,
        columns: &[Column],
        xid: u32,
        change: &mut Change,
    ) -> bool {
        if self.tables.get(&oid).is_none_or(|table| table.name != *name) {
            self.misdirected(name, oid);
        }
        if self.state.job(oid).is_none() {
            return self.options.mode != Mode::InitialOnly;
        }
        let plan = self.plan(name, oid, columns, change).unwrap_or_default();
        // A window that has overflowed is replaced, which waits for the writers again.
        self.active
            .take_if(|active| active.oid == oid && !active.window.record(xid, columns, change, plan.withholds_new));
        let is_published = plan.apply(change);
        self.note(oid, plan, is_published);
        let position = self.state.job(oid).and_then(|job| job.position.as_ref()).filter(|_| is_published);
        if let Some(moved) = position.and_then(|position| position.incomplete_row(columns, change)) {
            self.state.job_mut(oid).position.iter_mut().for_each(|position| position.reread(moved.clone()));
        }
        is_published && (self.options.mode != Mode::InitialOnly || self.has_key(oid))
    }

    /// How a first snapshot publishes a change. One from before a rename goes to another topic, which gets no snapshot.
    fn plan(&self, name: &TableName, oid: u32, columns: &[Column], change: &Change) -> Option<Plan> {
        let (job, table) = (self.state.job(oid)?, self.tables.get(&oid).filter(|table| table.name == *name)?);
        let (first, index) = (job.first.as_ref()?, scan_index(table)?);
        let key = job.position.as_ref().map_or(&index.columns, |position| &position.order.columns);
        let unread = Unread::new(columns, key, job.position.as_ref(), job.since.is_some())?;
        let is_current = job.since.is_some() || (first.trusts_backlog && columns == table.columns);
        Some(first.plan(&unread, change, is_current && self.state.has_room_to_begin()))
    }

    fn note(&mut self, oid: u32, plan: Plan, is_published: bool) {
        let Some((job, first)) = self.state.job(oid).and_then(|job| Some((job, job.first.as_ref()?))) else { return };
        let withholds = plan.withholds_old || plan.withholds_new;
        if (withholds && !job.has_withheld) || (is_published && !first.has_published) || plan.ended.is_some() {
            let job = self.state.job_mut(oid);
            job.has_withheld |= withholds;
            let first = job.first.get_or_insert_default();
            first.has_published |= is_published;
            plan.ended.inspect(|key| _ = first.begun.remove(key));
        }
        plan.begun.into_iter().for_each(|key| self.state.begin_row(oid, key));
    }

    /// Takes the watermark at which the read `id` started its scan.
    pub(crate) fn started(&mut self, id: u64, lsn: Lsn) {
        if let Some(active) = self.active.as_ref().filter(|active| active.start == Some(id)) {
            self.state.job_mut(active.oid).since = Some(lsn.as_u64());
        }
    }

    /// Takes the watermark of the read `id`, and returns its chunk unless that has to be read again.
    pub(crate) fn watermark(&mut self, id: u64) -> Option<Chunk> {
        let active = self.active.as_mut()?;
        active.held.front().filter(|(step, _)| step.id == id)?;
        let (Step { table, is_reread, .. }, mut read) = active.held.pop_front()?;
        let (oid, job) = (active.oid, self.state.job(active.oid)?);
        let is_running = self.state.stale().get(&oid).is_some_and(|stale| stale.1 == Stage::Rows);
        if is_running && self.state.notes(oid).work == Some(Work::Deletes) {
            (self.active, self.state.job_mut(oid).is_swept) = (None, true);
            return None;
        }
        let moved = job.position.as_ref().and_then(|position| position.moved.front()).filter(|_| is_reread);
        let next = Position { cursor: read.cursor.clone(), end: read.end.clone(), ..Position::default() };
        let unread = |position| Unread::new(&table.columns, &read.order.columns, position, true);
        let key = unread(job.position.as_ref()).zip(unread(Some(&next))).and_then(|(before, after)| {
            let covers = |key: &_| !is_reread && before.contains(key) && !after.contains(key);
            active.window.apply(&table.columns, &before.indexes, &mut read.rows, moved, covers)?;
            Some(before.indexes)
        });
        let Some(key) = key else {
            (active.reading, active.held, active.wait) = (None, VecDeque::new(), Wait::Delay);
            return None;
        };
        let job = self.state.job_mut(oid);
        if let Some(first) = job.first.as_mut().filter(|_| !is_reread) {
            first.has_published = true;
            read.rows.retain(|row| {
                first.begun.is_empty() || !stored_key(row, &key).is_some_and(|key| first.begun.contains(&key))
            });
        }
        let (since, is_automatic, is_first) = (job.since.unwrap_or(0), job.is_automatic(), job.position.is_none());
        let position = job.position.get_or_insert_with(Position::default);
        if is_reread {
            position.moved.pop_front();
        } else {
            (position.order, position.cursor, position.end) = (read.order, read.cursor, read.end);
        }
        // The key was not known when these changes arrived.
        for (columns, change) in active.window.published_changes().filter(|_| is_first) {
            position.incomplete_row(columns, change).into_iter().for_each(|moved| position.reread(moved));
        }
        if let Some((_, next)) = active.held.front() {
            active.window.advance(&next.visibility);
        }
        position.rows += read.rows.len() as u64;
        let (rows, is_over) = (position.rows, position.cursor.is_none() && position.moved.is_empty());
        let is_complete = is_over && !position.must_repeat;
        let (is_unasked, is_large) = (self.is_unasked(oid), read.bytes >= CHUNK_BYTES_MAX);
        self.retries.remove(&oid);
        self.notify(oid, Notice::Published { rows, rows_estimated: read.rows_estimated, is_first, is_complete });
        if is_complete {
            self.active = None;
            self.state.finish_scan(oid);
            self.announce(oid);
            match self.state.stale().get(&oid).copied().filter(|_| is_automatic) {
                Some(Stale(cause, Stage::Rows)) => self.rows_published(oid, cause, since),
                Some(Stale(_, Stage::SomeRows)) => self.end_resync(oid, Some(Hold::Skipped)),
                _ => {}
            }
        } else if is_over {
            self.active = None;
            self.state.job_mut(oid).restart();
            self.notify(oid, Notice::Restarted("too many rows with TOASTed values changed their keys"));
        }
        Some(Chunk { table, rows: read.rows, lsn: Lsn::new(since), is_large, is_unasked })
    }
}
