//! The snapshot state that is stored in the progress record, as JSON. Every commit carries it, so each part is bounded.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use super::first::First;
use super::stale::{Stale, Work};
use super::window::{self, column_indexes};
use crate::capture::fingerprint::{Fingerprint, hash};
use crate::capture::{CaptureOptions, SelectedColumns};
use crate::catalog::CapturedTable;
use crate::postgres::pgoutput::{Cell, Change, Column};

/// The limits on the encoded size of one key, of a table's moved keys, and of all requests.
pub(super) const KEY_BYTES_MAX: usize = 4 << 10;
const MOVED_BYTES_MAX: usize = 8 << 10;
const REQUESTS_BYTES_MAX: usize = 64 << 10;
/// The limit on all keys that the first snapshots ever add to [`First::begun`]. Each addition encodes the state again.
const BEGUN_BYTES_MAX: usize = 16 << 10;
const FORMER_MAX: usize = 1000;

/// The values of a key's columns, or of its first columns, in PostgreSQL's text format.
pub(crate) type Key = Vec<String>;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct State {
    /// For each captured table by OID, a hash of everything whose change calls for a new snapshot.
    versions: BTreeMap<u32, u32>,
    jobs: BTreeMap<u32, Job>,
    #[serde(default, skip_serializing_if = "SelectedColumns::is_empty")]
    selected_columns: SelectedColumns,
    /// Whether stale tables are resynchronized by default. Releases without resynchronization did not store it.
    #[serde(default)]
    pub(super) resyncs: bool,
    #[serde(default)]
    fingerprints: BTreeMap<u32, Fingerprint>,
    /// The fingerprints reflect every transaction before this one.
    #[serde(default)]
    horizon: u32,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    stale: BTreeMap<u32, Stale>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    notes: BTreeMap<u32, Notes>,
    /// The tables that were captured earlier, if no snapshot would publish their rows when they return.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    former: BTreeSet<u32>,
    #[serde(default)]
    begun_bytes: usize,
    /// The part that all topic names share. Under another one, every table has a new and empty topic.
    #[serde(skip)]
    topic_stem: String,
    #[serde(skip)]
    is_stored: bool,
}

/// Facts about a table's resynchronizations. Earlier releases drop them, and then do all the work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    /// The work that is left while the table is stale.
    #[serde(rename = "w", skip_serializing_if = "Option::is_none")]
    pub(crate) work: Option<Work>,
    /// Before this LSN, keys of the same shape had their values in another form.
    #[serde(rename = "k", skip_serializing_if = "Option::is_none")]
    pub(crate) rekeyed_at: Option<u64>,
    /// Whether a request has published the rows again since the topic became compacted.
    #[serde(rename = "r", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_refilled: bool,
    /// The fingerprint of the description under which changes are published, while its probes are pending.
    #[serde(rename = "p", skip_serializing_if = "Option::is_none")]
    pub(crate) pending: Option<Fingerprint>,
}

/// The unfinished scans of one table.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) scans: VecDeque<Scan>,
    /// The progress of the first scan, once it has published a chunk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) position: Option<Position>,
    /// The LSN at which the first scan started. Its chunks see every change before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) since: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) first: Option<First>,
    /// Whether changes were left for the first scan to publish.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_withheld: bool,
    /// Whether a sweep reads the keys in place of the first scan. It is not stored as `Stage::Deletes`, because an earlier
    /// release would then delete every row that has no new record.
    #[serde(skip)]
    pub(super) is_swept: bool,
}

impl Job {
    /// Makes the first scan start over. Rows may then be published twice, so it is no longer a first snapshot.
    pub(super) fn restart(&mut self) {
        (self.position, self.since, self.first, self.is_swept) = (None, None, None, false);
    }

    pub(super) fn is_automatic(&self) -> bool {
        // An automatic scan replaces all others, so it can only be the first.
        self.scans.front().is_some_and(|scan| !scan.is_requested)
    }
}

/// A range of keys. Both ends are inclusive.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Scan {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) from: Option<Key>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) to: Option<Key>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_requested: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) order: KeyOrder,
    /// The last key that was read; `None` once the range is exhausted.
    pub(super) cursor: Option<Key>,
    pub(super) end: Option<Key>,
    pub(super) rows: u64,
    /// The keys of rows that were published without their TOASTed values and that the scan may miss.
    pub(super) moved: VecDeque<Key>,
    /// Whether such a key could not be stored.
    pub(super) must_repeat: bool,
}

/// The key by which a table is scanned.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyOrder {
    pub(crate) columns: Vec<String>,
    /// The columns' numbers, types and collations. A cursor is valid only while they stay the same.
    pub(crate) signature: String,
}

pub(super) fn encoded_bytes(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(usize::MAX, |encoded| encoded.len())
}

impl State {
    /// The state of a connector that has none stored.
    pub(crate) fn new() -> State {
        State { resyncs: true, ..State::default() }
    }

    pub(crate) fn decode(text: &str) -> Option<State> {
        serde_json::from_str(text).ok()
    }

    /// Makes the tables' versions depend on the topics that `options` give them.
    pub(crate) fn for_topics(self, options: &CaptureOptions) -> State {
        State { topic_stem: options.topic_stem(), ..self }
    }

    /// The encoded state, unless it is the same as at the previous call.
    pub(super) fn take_encoded(&mut self) -> Option<String> {
        (!std::mem::replace(&mut self.is_stored, true)).then(|| serde_json::to_string(self).ok())?
    }

    pub(crate) fn selected_columns(&self) -> &SelectedColumns {
        &self.selected_columns
    }

    pub(super) fn set_selected_columns(&mut self, columns: SelectedColumns) {
        self.is_stored &= self.selected_columns == columns;
        self.selected_columns = columns;
    }

    fn version(&self, table: &CapturedTable, is_initial_only: bool) -> u32 {
        let (name, entry) = (table.name.quoted(), table.publication_entry);
        hash(format!("{}\0{name}\0{entry}\0{is_initial_only}", self.topic_stem).as_bytes())
    }

    /// Whether a table is new, or its topic may have missed changes.
    pub(super) fn is_new(&self, table: &CapturedTable, is_initial_only: bool) -> bool {
        self.versions.get(&table.details.oid) != Some(&self.version(table, is_initial_only))
    }

    /// Records a table that [`is_new`](Self::is_new). Returns whether it was captured before, where its topic may not show that.
    pub(super) fn add_table(&mut self, table: &CapturedTable, is_initial_only: bool) -> bool {
        self.versions.insert(table.details.oid, self.version(table, is_initial_only));
        self.is_stored = false;
        self.note(table.details.oid, |notes| notes.pending = None);
        let had_no_topic = self.fingerprints.remove(&table.details.oid).is_some_and(|known| known.topic == 0);
        self.former.remove(&table.details.oid) || had_no_topic
    }

    /// Forgets the other tables, apart from their OIDs if it `remembers`. Returns those among them that had a job.
    pub(super) fn retain_tables(&mut self, is_captured: impl Fn(u32) -> bool, remembers: bool) -> Vec<u32> {
        self.former.extend(self.versions.keys().filter(|oid| remembers && !is_captured(**oid)));
        while self.former.len() > FORMER_MAX {
            self.former.pop_first();
        }
        self.is_stored &= self.versions.keys().all(|oid| is_captured(*oid));
        self.versions.retain(|oid, _| is_captured(*oid));
        self.fingerprints.retain(|oid, _| is_captured(*oid));
        self.notes.retain(|oid, _| is_captured(*oid));
        self.stale.retain(|oid, _| is_captured(*oid));
        let removed: Vec<u32> = self.pending().filter(|oid| !is_captured(*oid)).collect();
        self.jobs.retain(|oid, _| is_captured(*oid));
        removed
    }

    pub(crate) fn fingerprint(&self, oid: u32) -> Option<Fingerprint> {
        self.fingerprints.get(&oid).copied()
    }

    /// The hash of the id of the table's topic; 0 if it is not known.
    pub(crate) fn topic(&self, oid: u32) -> u32 {
        self.fingerprints.get(&oid).map_or(0, |fingerprint| fingerprint.topic)
    }

    pub(super) fn set_fingerprint(&mut self, oid: u32, fingerprint: Fingerprint) {
        self.is_stored &= self.fingerprints.insert(oid, fingerprint) == Some(fingerprint);
    }

    pub(crate) fn horizon(&self) -> u32 {
        self.horizon
    }

    pub(super) fn set_horizon(&mut self, horizon: u32) {
        self.is_stored &= std::mem::replace(&mut self.horizon, horizon) == horizon;
    }

    pub(crate) fn stale(&self) -> &BTreeMap<u32, Stale> {
        &self.stale
    }

    pub(crate) fn notes(&self, oid: u32) -> Notes {
        self.notes.get(&oid).copied().unwrap_or_default()
    }

    pub(super) fn note(&mut self, oid: u32, change: impl FnOnce(&mut Notes)) {
        let mut notes = self.notes(oid);
        change(&mut notes);
        let previous = if notes == Notes::default() { self.notes.remove(&oid) } else { self.notes.insert(oid, notes) };
        self.is_stored &= previous.unwrap_or_default() == notes;
    }

    /// Returns whether that is a change.
    pub(super) fn set_stale(&mut self, oid: u32, stale: Option<Stale>) -> bool {
        let previous = match stale {
            Some(stale) => self.stale.insert(oid, stale),
            None => self.stale.remove(&oid),
        };
        self.note(oid, |notes| notes.work = stale.and(notes.work));
        self.is_stored &= previous == stale;
        previous != stale
    }

    /// Whether a table has a snapshot or a resynchronization that is not finished.
    pub(crate) fn is_busy(&self, oid: u32) -> bool {
        self.jobs.contains_key(&oid) || self.stale.get(&oid).is_some_and(|stale| !stale.is_held())
    }

    pub(super) fn has_room_to_begin(&self) -> bool {
        self.begun_bytes < BEGUN_BYTES_MAX
    }

    pub(super) fn begin_row(&mut self, oid: u32, key: Key) {
        self.begun_bytes += encoded_bytes(&key);
        self.job_mut(oid).first.get_or_insert_default().begun.insert(key);
    }

    /// The tables that have a job.
    pub(super) fn pending(&self) -> impl Iterator<Item = u32> {
        self.jobs.keys().copied()
    }

    pub(super) fn job(&self, oid: u32) -> Option<&Job> {
        self.jobs.get(&oid)
    }

    pub(super) fn job_mut(&mut self, oid: u32) -> &mut Job {
        self.is_stored = false;
        self.jobs.entry(oid).or_default()
    }

    pub(super) fn remove_job(&mut self, oid: u32) -> Option<Job> {
        self.is_stored = false;
        self.jobs.remove(&oid)
    }

    /// Queues a requested scan, unless one of the same range has yet to start.
    pub(super) fn add_scan(&mut self, oid: u32, scan: Scan) -> Result<(), &'static str> {
        let is_same = |other: &Scan| (&other.from, &other.to) == (&scan.from, &scan.to);
        if self.job(oid).is_some_and(|job| {
            job.scans
                .iter()
                .skip((job.position.is_some() || self.notes(oid).work == Some(Work::Deletes)).into())
                .any(is_same)
        }) {
            return Ok(());
        }
        let requested = self.jobs.values().flat_map(|job| &job.scans).filter(|scan| scan.is_requested);
        if requested.chain([&scan]).map(encoded_bytes).sum::<usize>() > REQUESTS_BYTES_MAX {
            return Err("too many requests are waiting; send it again later");
        }
        self.job_mut(oid).scans.push_back(scan);
        Ok(())
    }

    pub(super) fn finish_scan(&mut self, oid: u32) {
        let job = self.job_mut(oid);
        job.scans.pop_front();
        job.restart();
        job.has_withheld = false;
        if job.scans.is_empty() {
            self.jobs.remove(&oid);
        }
        if self.jobs.is_empty() {
            self.begun_bytes = 0;
        }
    }
}

/// A row that a change published without its TOASTed values, under a key that the scan may not reach.
#[derive(Debug, Clone)]
pub(super) struct Moved(Option<Key>);

impl Position {
    /// The row that has to be read again because of `change`, if there is one.
    pub(super) fn incomplete_row(&self, columns: &[Column], change: &Change) -> Option<Moved> {
        // An update becomes an insert when it takes a row into the publication's row filter.
        let new = match change {
            Change::Insert { new } => new,
            Change::Update { old: Some(old), new } if old.is_key_only => new,
            _ => return None,
        };
        if self.must_repeat || !new.contains(&Cell::Unchanged) {
            return None;
        }
        let key = column_indexes(columns, self.order.columns.iter());
        let Some((old, new)) = key.and_then(|key| window::keys(change, &key)) else { return Some(Moved(None)) };
        // Once the range is exhausted, every row is complete except those that still wait to be read.
        let is_waiting = |old: &window::RowKey| self.moved.iter().any(|key| old.iter().eq(key));
        let was_complete = self.cursor.is_none() && old.as_ref().is_some_and(|old| !is_waiting(old));
        (old != new && !was_complete).then(|| Moved(new.as_deref().and_then(window::text_key)))
    }

    pub(super) fn reread(&mut self, Moved(key): Moved) {
        match key {
            Some(key) if encoded_bytes(&(&self.moved, &key)) <= MOVED_BYTES_MAX => self.moved.push_back(key),
            _ => self.must_repeat = true,
        }
    }
}
