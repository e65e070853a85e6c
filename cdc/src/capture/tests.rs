//! Changes in, records out. Expected records are those of Debezium 3.6, except where a test says that they differ.

mod envelope;
mod keys;
mod masks;
mod options;
mod transactions;
mod transforms;

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value as Json;

use super::error::ChangeError;
use super::*;
use crate::catalog::{CapturedTable, ColumnDetails, Identity, TableDetails, TypeDetails, TypeKind, UniqueIndex};
use crate::postgres::Lsn;
use crate::postgres::pgoutput::{Cell, Column, OldRow};
use crate::router::OutboxEvent;

const TYPES: [(&str, u32); 6] =
    [("int4", 23), ("text", 25), ("varchar", 1043), ("bytea", 17), ("numeric", 1700), ("jsonb", 3802)];
const CUSTOMERS: &str = "id:int4! name:text! note:text";
const COMMIT_TIME_MICROS: i64 = 1_700_000_000_123_456;
const NOW_MICROS: i64 = 1_700_000_001_654_321;

/// Options from `name=value` pairs between spaces. JSON has no schemas unless they say so.
fn options(settings: &str) -> CaptureOptions {
    let mut options = CaptureOptions::default();
    for setting in ["schemas.enable=false"].into_iter().chain(settings.split_whitespace()) {
        let (name, value) = setting.split_once('=').unwrap();
        assert_eq!(options.set(name, value), Some(Ok(())), "{setting}");
    }
    options
}

/// `public.customers` with columns `name:type`, `!` for `NOT NULL`, and the first one as its primary key. A `varchar`
/// has 12 characters.
fn table(columns: &str) -> CapturedTable {
    let column = |(text, number): (&str, i16)| {
        let (name, declared) = text.trim_end_matches('!').split_once(':').unwrap();
        let (_, type_id) = TYPES.into_iter().find(|(known, _)| *known == declared).unwrap();
        let (type_modifier, is_nullable) = (if declared == "varchar" { 16 } else { -1 }, !text.ends_with('!'));
        ColumnDetails { name: name.into(), number, type_id, type_modifier, is_nullable, ..ColumnDetails::default() }
    };
    let mut details = TableDetails::named(1, "public.customers".parse().unwrap());
    details.columns = columns.split(' ').zip(1..).map(column).collect();
    details.primary_key = vec![details.columns[0].name.clone()];
    details.unique_indexes = vec![index("customers_pkey", &details.columns[0].name, true)];
    let types = TYPES.map(|(name, id)| (id, TypeDetails { name: name.into(), kind: TypeKind::Base }));
    details.types = Arc::new(types.into_iter().collect());
    let sent = |column: &ColumnDetails| Column {
        name: column.name.clone(),
        type_id: column.type_id,
        type_modifier: column.type_modifier,
    };
    CapturedTable {
        name: details.name.clone(),
        columns: details.columns.iter().map(sent).collect(),
        details: Arc::new(details),
        is_partitioned: false,
        partitions: Vec::new(),
        secret_columns: Vec::new(),
        excluded_columns: Vec::new(),
        row_filter: "true".into(),
        publication_entry: 0,
        storage: Arc::default(),
    }
}

fn index(name: &str, column: &str, is_identity: bool) -> UniqueIndex {
    UniqueIndex { name: name.into(), columns: vec![column.into()], is_deferrable: false, is_identity }
}

fn altered(mut table: CapturedTable, alter: impl FnOnce(&mut TableDetails)) -> CapturedTable {
    alter(Arc::make_mut(&mut table.details));
    table
}

fn full_identity(columns: &str) -> CapturedTable {
    altered(table(columns), |details| details.identity = Identity::Full)
}

/// Cells between `|`, with `-` for NULL and `~` for an unchanged TOAST value.
fn row(cells: &str) -> Vec<Cell> {
    let cell = |text| match text {
        "-" => Cell::Null,
        "~" => Cell::Unchanged,
        text => Cell::Text(Bytes::copy_from_slice(str::as_bytes(text))),
    };
    cells.split('|').map(cell).collect()
}

fn old_key(cells: &str) -> OldRow {
    OldRow { is_key_only: true, cells: row(cells) }
}

fn old_row(cells: &str) -> OldRow {
    OldRow { is_key_only: false, cells: row(cells) }
}

fn change(rows: Rows<'_>) -> Change<'_> {
    Change { rows, lsn: Lsn::new(200), ordinal: 3, number: 0 }
}

/// One table in one transaction.
struct Fixture {
    capture: Capture,
    layout: Layout,
    transaction: Transaction,
}

impl Fixture {
    fn new(settings: &str, table: &CapturedTable) -> Fixture {
        Fixture::lagging(&options(settings), table, table).unwrap()
    }

    /// The stream describes the table as it was `then`, and the catalog as it is `now`.
    fn lagging(options: &CaptureOptions, then: &CapturedTable, now: &CapturedTable) -> Result<Fixture, LayoutError> {
        let capture = Capture::new(options, "shop", 1);
        let layout = capture.layout(&Table { name: &now.name, relation: &describe(then), details: &now.details })?;
        capture.subjects().chain(layout.subjects()).for_each(|subject| subject.set_id(7));
        let transaction = Transaction::new(9, Lsn::new(150), Lsn::new(0x100), COMMIT_TIME_MICROS, Some(Lsn::new(100)));
        Ok(Fixture { capture, layout, transaction })
    }

    fn try_records(&mut self, rows: Rows<'_>) -> Result<Vec<OutboxEvent>, ChangeError> {
        let (change, mut records) = (change(rows), Vec::new());
        if let Some(relaxed) = self.capture.relaxed(&self.layout, &change) {
            self.layout = relaxed;
        }
        let outcome = self.capture.records(&self.layout, &change, &self.transaction, NOW_MICROS, &mut records);
        assert!(outcome.is_ok() || records.is_empty(), "a failed change left records");
        outcome?;
        self.transaction.count(&self.layout, &change);
        Ok(records)
    }

    fn records(&mut self, rows: Rows<'_>) -> Vec<OutboxEvent> {
        self.try_records(rows).unwrap()
    }

    fn insert(&mut self, cells: &str) -> OutboxEvent {
        self.records(Rows::Insert(&row(cells))).remove(0)
    }

    fn update(&mut self, old: Option<OldRow>, new: &str) -> Vec<OutboxEvent> {
        self.records(Rows::Update { old: old.as_ref(), new: &row(new) })
    }
}

/// The bytes as text; `none` if there are none.
fn text(bytes: &Option<Bytes>) -> &str {
    bytes.as_deref().map_or("none", |bytes| std::str::from_utf8(bytes).unwrap())
}

fn value(record: &OutboxEvent) -> Json {
    record.value.as_deref().map_or(Json::Null, |bytes| serde_json::from_slice(bytes).unwrap())
}

/// The last header of this name.
fn header<'a>(record: &'a OutboxEvent, name: &str) -> Option<&'a str> {
    record.headers.iter().rfind(|header| &*header.key == name).map(|header| text(&header.value))
}

/// Each record's key and operation; `-` for a tombstone.
fn outline(records: &[OutboxEvent]) -> Vec<String> {
    let line = |record: &OutboxEvent| format!("{} {}", text(&record.key), value(record)["op"].as_str().unwrap_or("-"));
    records.iter().map(line).collect()
}
