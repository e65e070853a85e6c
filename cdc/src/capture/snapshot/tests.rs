//! The state machine against a model of a table, its WAL, and a consumer that replays the topic.

use std::collections::BTreeSet;
use std::ops::RangeBounds;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::catalog::{ColumnDetails, Storage, TableDetails};
use crate::postgres::pgoutput::OldRow;

const OID: u32 = 7;
const KEYS: u8 = 12;
const CHUNK_ROWS: usize = 3;
/// The 32 bits of the stream's transaction ids wrap around during a run.
const FIRST_XID: u64 = (1 << 32) - 5;

/// A row's plain value and its TOASTed one, by key. A consumer may not know the latter.
type Table = BTreeMap<u8, (Cell, Cell)>;

fn text(value: impl ToString) -> Cell {
    Cell::Text(value.to_string().into())
}

fn number(cell: &Cell) -> u8 {
    let Cell::Text(digits) = cell else { panic!("{cell:?} is not a key") };
    std::str::from_utf8(digits).unwrap().parse().unwrap()
}

fn captured(name: &str) -> CapturedTable {
    let names = ["id", "plain", "toasted"].map(str::to_owned);
    let (name, key): (TableName, _) = (name.parse().unwrap(), vec!["id".to_owned()]);
    let index = UniqueIndex { name: "pk".to_owned(), columns: key.clone(), is_deferrable: false, is_identity: true };
    let details = TableDetails {
        primary_key: key,
        unique_indexes: vec![index],
        columns: names.clone().map(|name| ColumnDetails { name, ..ColumnDetails::default() }).into(),
        ..TableDetails::named(OID, name.clone())
    };
    CapturedTable {
        name,
        details: Arc::new(details),
        is_partitioned: false,
        partitions: Vec::new(),
        secret_columns: Vec::new(),
        excluded_columns: Vec::new(),
        columns: names
            .map(|name| Column { type_id: if name == "id" { 23 } else { 25 }, name, type_modifier: -1 })
            .into(),
        row_filter: "true".to_owned(),
        publication_entry: 1,
        storage: Arc::new(Storage { allows_snapshot: true, ..Storage::default() }),
    }
}

fn started(options: &SnapshotOptions, state: State, tables: &[CapturedTable], is_taken_over: bool) -> Snapshotter {
    let mut snapshotter = Snapshotter::new(options, state, is_taken_over);
    snapshotter.set_tables(tables, &BTreeSet::new());
    snapshotter
}

/// Applies a change as the database does, and as a consumer does that takes missing values from the old row.
fn apply(table: &mut Table, change: &Change) {
    let (old, new) = match change {
        Change::Insert { new } => (None, Some(new)),
        Change::Update { old, new } => {
            (table.remove(&number(&old.as_ref().map_or(new, |old| &old.cells)[0])), Some(new))
        }
        Change::Delete { old } => (table.remove(&number(&old.cells[0])), None),
        Change::Truncate => return table.clear(),
    };
    if let Some(new) = new {
        let toasted = old.filter(|_| new[2] == Cell::Unchanged).map_or(new[2].clone(), |old| old.1);
        table.insert(number(&new[0]), (new[1].clone(), toasted));
    }
}

#[derive(Debug, Clone)]
enum Action {
    /// Inserts the row or updates it, and leaves its TOASTed value alone if it can.
    Write(u8),
    Delete(u8),
    Move(u8, u8),
    /// A write that is too large for the window.
    WriteHuge(u8),
    Truncate,
    /// One of the committed transactions becomes visible.
    Reveal(usize),
    /// The reader takes its next step.
    Read,
    FailRead,
    Stream,
    Request(u8, u8),
    Crash,
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        6 => (0..KEYS).prop_map(Action::Write),
        3 => (0..KEYS).prop_map(Action::Delete),
        10 => (0..KEYS, 0..KEYS).prop_map(|(from, to)| Action::Move(from, to)),
        1 => prop_oneof![(0..KEYS).prop_map(Action::WriteHuge), Just(Action::Truncate), Just(Action::FailRead)],
        14 => (0..3_usize).prop_map(Action::Reveal),
        24 => Just(Action::Read),
        32 => Just(Action::Stream),
        1 => (0..KEYS, 0..KEYS).prop_map(|(from, to)| Action::Request(from, to)),
        1 => Just(Action::Crash),
    ]
}

enum Record {
    Change(u64, Change),
    Start { session: u32, id: u64 },
    Watermark { session: u32, id: u64 },
    Request(Request),
}

enum Reading {
    /// The read, and the transactions that it waits for.
    Waiting(Read, Vec<u64>),
    Emitting(u64),
}

struct Model {
    table: CapturedTable,
    initial: Table,
    wal: Vec<Record>,
    /// The committed transactions that are not visible yet, with the keys that they lock.
    invisible: BTreeMap<u64, BTreeSet<u8>>,
    next_xid: u64,
    streamed: usize,
    topic: Table,
    snapshotter: Snapshotter,
    stored: String,
    session: u32,
    reading: Option<Reading>,
    now: Duration,
    /// Whether a row may get a second `r` or `c`, because of a request or a row that had to be read again.
    may_repeat: bool,
}

impl Model {
    /// `key_type` is the OID of the key's type. Without `has_room`, no insert is published ahead of the scan.
    fn new(key_type: u32, has_room: bool) -> Model {
        let mut table = captured("items");
        table.columns[0].type_id = key_type;
        let state = State::decode(&format!(
            r#"{{"versions":{{}},"jobs":{{}},"begun_bytes":{}}}"#,
            if has_room { 0 } else { 1 << 20 }
        ));
        let mut snapshotter = started(&Default::default(), state.unwrap(), std::slice::from_ref(&table), false);
        Model {
            table,
            initial: (0..KEYS).filter(|key| key % 3 != 0).map(|key| (key, (text("old"), text(key)))).collect(),
            wal: Vec::new(),
            invisible: BTreeMap::new(),
            next_xid: FIRST_XID,
            streamed: 0,
            topic: Table::new(),
            stored: snapshotter.take_state().unwrap(),
            snapshotter,
            session: 0,
            reading: None,
            now: Duration::ZERO,
            may_repeat: key_type != 23,
        }
    }

    /// The table after the first `records` of the WAL, without the transactions that `is_hidden`.
    fn table_at(&self, records: usize, is_hidden: impl Fn(&u64) -> bool) -> Table {
        let mut table = self.initial.clone();
        for record in &self.wal[..records] {
            match record {
                Record::Change(xid, change) if !is_hidden(xid) => apply(&mut table, change),
                _ => {}
            }
        }
        table
    }

    fn commit(&mut self, keys: BTreeSet<u8>, change: Change) {
        if self.invisible.values().all(|locked| locked.is_disjoint(&keys)) {
            self.wal.push(Record::Change(self.next_xid, change));
            self.invisible.insert(self.next_xid, keys);
            self.next_xid += 1;
        }
    }

    fn act(&mut self, action: Action) {
        static HUGE: [u8; 5 << 20] = [0; 5 << 20];
        let (table, value) = (self.table_at(self.wal.len(), |_| false), text(self.next_xid));
        let old = |key: u8| OldRow { is_key_only: true, cells: vec![text(key), Cell::Null, Cell::Null] };
        let write = |key: u8, value: Cell| match table.contains_key(&key) {
            true => Change::Update { old: None, new: vec![text(key), value, Cell::Unchanged] },
            false => Change::Insert { new: vec![text(key), value, text("inserted")] },
        };
        match action {
            Action::Write(key) => self.commit([key].into(), write(key, value)),
            Action::WriteHuge(key) => self.commit([key].into(), write(key, Cell::Text(Bytes::from_static(&HUGE)))),
            Action::Delete(key) if table.contains_key(&key) => {
                self.commit([key].into(), Change::Delete { old: old(key) })
            }
            Action::Move(from, to) if table.contains_key(&from) && !table.contains_key(&to) => {
                let new = vec![text(to), value, Cell::Unchanged];
                self.commit([from, to].into(), Change::Update { old: Some(old(from)), new });
            }
            Action::Delete(_) | Action::Move(..) => {}
            Action::Truncate => self.commit((0..KEYS).collect(), Change::Truncate),
            Action::Reveal(index) => {
                let xid = self.invisible.keys().nth(index).copied();
                self.invisible.retain(|other, _| Some(*other) != xid);
            }
            Action::Read => self.read(),
            Action::FailRead => {
                if let Some(Reading::Waiting(Read { id, .. }, _) | Reading::Emitting(id)) = self.reading.take() {
                    self.snapshotter.failed(id, Failure::Locked, self.now);
                }
            }
            Action::Stream => self.stream(),
            Action::Request(from, to) => {
                let [from, to] = [from, to].map(|key| Some(vec![key.to_string()]));
                self.wal.push(Record::Request(Request {
                    table: "public.items".into(),
                    from,
                    to,
                    ..Request::default()
                }));
            }
            Action::Crash => {
                let (state, tables) = (State::decode(&self.stored).unwrap(), std::slice::from_ref(&self.table));
                self.snapshotter = started(&Default::default(), state, tables, false);
                (self.session, self.reading) = (self.session + 1, None);
            }
        }
    }

    fn read(&mut self) {
        self.now += Duration::from_secs(60);
        self.reading = match self.reading.take() {
            None => self.snapshotter.next_read(self.now).map(|read| {
                self.wal.extend(read.marks_start.then_some(Record::Start { session: self.session, id: read.id }));
                let writers = self.invisible.keys().filter(|_| matches!(read.wait, Wait::Writers(_)));
                Reading::Waiting(read.clone(), writers.copied().collect())
            }),
            Some(Reading::Waiting(read, writers)) if !writers.iter().any(|xid| self.invisible.contains_key(xid)) => {
                self.snapshotter.read(read.id, self.select(&read));
                Some(Reading::Emitting(read.id))
            }
            Some(Reading::Emitting(id)) => {
                self.wal.push(Record::Watermark { session: self.session, id });
                None
            }
            waiting => waiting,
        };
    }

    fn select(&self, read: &Read) -> Rows {
        let table = self.table_at(self.wal.len(), |xid| self.invisible.contains_key(xid));
        let parse = |key: &Key| key[0].parse::<u8>().unwrap();
        let range =
            (read.lower.as_ref().map(parse), read.upper.as_ref().map(parse).map_or(Bound::Unbounded, Bound::Included));
        let selected = table.iter().filter(|(key, _)| range.contains(*key)).take(CHUNK_ROWS);
        let rows: Vec<_> =
            selected.map(|(key, (plain, toasted))| vec![text(key), plain.clone(), toasted.clone()]).collect();
        let running: Vec<String> = self.invisible.keys().map(u64::to_string).collect();
        Rows {
            cursor: rows.get(CHUNK_ROWS - 1).and_then(|row| stored_key(row, &[0])),
            end: read.upper.clone().or(table.keys().last().map(|key| vec![key.to_string()])),
            rows,
            bytes: 0,
            visibility: Visibility::parse(&format!("1:{}:{}", self.next_xid, running.join(","))).unwrap(),
            order: KeyOrder { columns: vec!["id".to_owned()], signature: String::new() },
            rows_estimated: None,
        }
    }

    /// Publishes the next record of the WAL, and commits the state with it.
    fn stream(&mut self) {
        let Some(record) = self.wal.get(self.streamed) else { return };
        match record {
            Record::Change(xid, change) => {
                let mut change = change.clone();
                if self.snapshotter.change(&self.table.name, OID, &self.table.columns, *xid as u32, &mut change) {
                    let known = |row: &[Cell]| self.topic.contains_key(&number(&row[0]));
                    let continues_history = match &change {
                        Change::Insert { new } => !known(new),
                        Change::Update { old, new } => known(old.as_ref().map_or(new, |old| &old.cells)),
                        Change::Delete { old } => known(&old.cells),
                        Change::Truncate => true,
                    };
                    assert!(continues_history || self.may_repeat, "{change:?} does not follow from the topic");
                    self.may_repeat |= matches!(&change, Change::Insert { new } | Change::Update { old: Some(_), new } if new[2] == Cell::Unchanged);
                    apply(&mut self.topic, &change);
                }
            }
            Record::Start { session, id } if *session == self.session => {
                self.snapshotter.started(*id, Lsn::new(self.streamed as u64))
            }
            Record::Watermark { session, id } if *session == self.session => {
                let current = self.table_at(self.streamed, |_| false);
                for row in self.snapshotter.watermark(*id).into_iter().flat_map(|chunk| chunk.rows) {
                    let (key, values) = (number(&row[0]), (row[1].clone(), row[2].clone()));
                    assert!(current.get(&key) == Some(&values), "row {key} is not as the stream has left it");
                    assert!(self.topic.insert(key, values).is_none() || self.may_repeat, "row {key} begins twice");
                }
            }
            Record::Start { .. } | Record::Watermark { .. } => {}
            Record::Request(request) => {
                self.may_repeat = true;
                self.snapshotter.request(request.clone()).unwrap();
            }
        }
        self.streamed += 1;
        self.stored = self.snapshotter.take_state().unwrap_or(std::mem::take(&mut self.stored));
    }

    fn finish(&mut self) {
        self.invisible.clear();
        for _ in 0..10_000 {
            if self.streamed == self.wal.len() && self.snapshotter.state.pending().count() == 0 {
                return;
            }
            self.read();
            self.stream();
        }
        panic!("the snapshot does not end");
    }
}

proptest! {
    #[test]
    fn replaying_the_topic_gives_the_table(
        actions in prop::collection::vec(action(), 0..150),
        key_type in prop::sample::select(&[23, 23, 25][..]),
        has_room: bool,
        has_moves: bool,
    ) {
        let mut model = Model::new(key_type, has_room);
        let actions = actions.into_iter().filter(|action| has_moves || !matches!(action, Action::Move(..)));
        actions.for_each(|action| model.act(action));
        model.finish();
        prop_assert!(model.topic == model.table_at(model.wal.len(), |_| false));
    }
}

#[test]
fn a_scan_is_repeated_if_too_many_keys_wait_to_be_read() {
    let mut model = Model::new(25, true);
    [Action::Read, Action::Read, Action::Read, Action::Stream, Action::Stream]
        .into_iter()
        .for_each(|action| model.act(action));
    let moved = Change::Insert { new: vec![text("k".repeat(3000)), Cell::Null, Cell::Unchanged] };
    for _ in 0..100 {
        model.snapshotter.change(&model.table.name, OID, &model.table.columns, 1, &mut moved.clone());
    }
    assert!(model.snapshotter.take_state().unwrap().len() < 10_000);
    model.snapshotter.state.job_mut(OID).position.as_mut().unwrap().moved.clear();
    model.finish();
    let notices = model.snapshotter.take_notices();
    let starts = notices.iter().filter(|(_, notice)| matches!(notice, Notice::Published { is_first: true, .. }));
    assert_eq!(starts.count(), 2);
}

#[test]
fn a_table_is_snapshotted_when_its_topic_may_lack_rows() {
    let start = |mode: &str, stored: &str, tables: &[CapturedTable], is_taken_over| {
        let mut options = SnapshotOptions::default();
        super::SETTINGS.find("snapshot.mode").unwrap().set(&mut options, mode).unwrap();
        let mut started = started(&options, State::decode(stored).unwrap_or_default(), tables, is_taken_over);
        (started.next_read(Duration::ZERO).is_some(), started.take_state().unwrap())
    };
    let items = [captured("items")];
    assert!(start("initial", "", &items, false).0);
    for (is_read, stored) in [start("never", "", &items, false), start("initial", "", &items, true)] {
        assert!(!is_read && !start("initial", &stored, &items, false).0);
        let removed = start("initial", &stored, &[], false).1;
        assert!(start("initial", &removed, &items, false).0);
        assert!(start("initial", &stored, &[captured("renamed")], false).0);
        assert!(start("initial", &stored, &[CapturedTable { publication_entry: 2, ..captured("items") }], false).0);
    }
}

#[test]
fn bad_requests_are_refused_and_waiting_ones_are_bounded() {
    let mut model = Model::new(25, true);
    let mut request = |fields: &str| {
        Request::decode(format!(r#"{{"slot":"s",{fields}}}"#).as_bytes()).and_then(|one| model.snapshotter.request(one))
    };
    for bad in [r#""table":"public.other""#, r#""table":7"#, r#""table":"public.items","where":"true""#] {
        assert!(request(bad).is_err(), "{bad}");
    }
    for key in ["[]", r#"["1","2"]"#, r#"["\u0000"]"#, &format!(r#"["{}"]"#, "9".repeat(5000))] {
        assert!(request(&format!(r#""table":"public.items","from":{key}"#)).is_err());
    }
    let mut results = (0..100).map(|from| request(&format!(r#""table":"public.items","from":["{from:01000}"]"#)));
    assert!(results.position(|result| result.is_err()).is_some_and(|accepted| accepted > 50));
    assert_eq!(request(r#""table":"public.items","stop":true"#), Ok(()));
    assert!(model.snapshotter.next_read(Duration::ZERO).is_none());
}

#[test]
fn a_stale_table_is_only_reported_where_a_snapshot_would_surprise() {
    let stage = |settings: &[(&str, &str)], state: State| {
        let mut options = SnapshotOptions::default();
        settings
            .iter()
            .for_each(|(name, value)| _ = super::SETTINGS.find(name).unwrap().set(&mut options, value).unwrap());
        let mut snapshotter = started(&options, state, &[captured("items")], true);
        snapshotter.mark_stale(OID, Cause::Default);
        let stage = snapshotter.state.stale()[&OID].1;
        assert_eq!(snapshotter.next_read(Duration::ZERO).is_some(), stage == Stage::Rows);
        snapshotter.request(Request { resync: true, ..Request::default() }).unwrap();
        assert_eq!(snapshotter.state.stale()[&OID].1, Stage::Rows);
        stage
    };
    let (earlier, held) = (|| State::decode(r#"{"versions":{},"jobs":{}}"#).unwrap(), Stage::Held(Hold::Mode));
    assert_eq!(stage(&[], State::new()), Stage::Rows);
    assert_eq!(stage(&[], earlier()), held);
    assert_eq!(stage(&[("snapshot.mode", "no_data")], State::new()), held);
    assert_eq!(stage(&[("resync.mode", "report")], State::new()), held);
    assert_eq!(stage(&[("resync.mode", "always"), ("snapshot.mode", "no_data")], earlier()), Stage::Rows);
}

#[test]
fn without_snapshots_a_table_that_returns_is_reported_although_its_topic_is_empty() {
    let options = SnapshotOptions { mode: Mode::NoData, ..SnapshotOptions::default() };
    let mut snapshotter = started(&options, State::new(), &[captured("items")], false);
    assert!(snapshotter.state.stale().is_empty());
    snapshotter.set_tables(&[], &BTreeSet::new());
    let restarted =
        started(&options, State::decode(&snapshotter.take_state().unwrap()).unwrap(), &[captured("items")], false);
    assert_eq!(restarted.state.stale()[&OID], Stale(Cause::Gap, Stage::Held(Hold::Mode)));
}

#[test]
fn one_scan_covers_a_burst_of_migrations_but_does_not_wait_forever() {
    for (migrations, start) in [(3, 18), (1000, 300)] {
        let mut snapshotter = started(&Default::default(), State::new(), &[captured("items")], true);
        let first_read = (0..1000).find(|second| {
            snapshotter.set_time(Duration::from_secs(*second));
            let is_read = snapshotter.next_read(Duration::from_secs(*second)).is_some();
            if second % 5 == 0 && second / 5 < migrations {
                snapshotter.mark_stale(OID, Cause::Default);
            }
            is_read
        });
        assert_eq!(first_read, Some(start));
    }
}

#[test]
fn a_resynchronization_does_the_work_of_all_its_causes() {
    for (causes, work) in [
        ([Cause::Columns, Cause::Default], Work::Rows),
        ([Cause::Truncated, Cause::PartitionRemoved], Work::Deletes),
        ([Cause::Truncated, Cause::Default], Work::Both),
        ([Cause::Publication, Cause::Truncated], Work::Both),
    ] {
        let mut state = State::new();
        for cause in causes {
            let mut snapshotter = started(&Default::default(), state, &[captured("items")], true);
            snapshotter.mark_stale(OID, cause);
            state = State::decode(&snapshotter.take_state().unwrap()).unwrap();
        }
        assert_eq!(state.notes(OID).work, Some(work), "{causes:?}");
    }
}

#[test]
fn deletes_without_rows_are_not_stored_as_if_the_rows_had_been_published() {
    let mut model = Model::new(23, true);
    model.finish();
    model.snapshotter.state.resyncs = true;
    model.snapshotter.mark_stale(OID, Cause::PartitionRemoved);
    [Action::Read, Action::Read, Action::Read, Action::Stream, Action::Stream].into_iter().for_each(|it| model.act(it));
    assert_eq!(model.snapshotter.due_deletes().count(), 1);
    model.act(Action::Crash);
    assert_eq!(model.snapshotter.due_deletes().count(), 0);
    assert!(model.snapshotter.next_read(model.now).is_some_and(|read| read.marks_start));
}
