//! The checker accepts a correct topic, and rejects it after each kind of damage.

use serde_json::json;

use super::history::{Change, History, Row, row};
use super::topics::{Event, Record};

fn version(id: u32, version: u32) -> Row {
    row(&json!({ "id": id, "version": version, "body": "long" }))
}

/// Rows 1 and 2 exist at the start. Row 1 is updated twice around its snapshot, and row 3 is created and deleted.
fn correct() -> (History, Vec<Record>) {
    let changes = [('c', 1, 0), ('c', 2, 0), ('u', 1, 1), ('u', 1, 2), ('c', 3, 0), ('d', 3, 0)];
    let changes = changes.into_iter().zip(1..).map(|((operation, id, number), position)| Change {
        position,
        operation,
        key: id.to_string(),
        row: (operation != 'd').then(|| version(id, number)),
    });
    let history = History {
        changes: changes.collect(),
        captured_after: 2,
        requested_after: 0,
        rows: [("1".to_owned(), version(1, 2)), ("2".to_owned(), version(2, 0))].into(),
        columns: version(0, 0).into_keys().collect(),
    };
    let records = [('u', 1, 1), ('r', 1, 1), ('r', 2, 0), ('u', 1, 2), ('c', 3, 0), ('d', 3, 0), ('-', 3, 0)];
    let records = records.into_iter().zip(1..).map(|((operation, id, number), position)| {
        let unavailable = if operation == 'u' { vec!["body".to_owned()] } else { Vec::new() };
        let mut row = version(id, number);
        let columns = row.keys().cloned().collect();
        row.retain(|column, _| operation != 'd' && !unavailable.contains(column));
        let event = (operation != '-').then_some(Event { operation, row, columns, unavailable });
        Record { id: (10 * position, 0, 0), key: id.to_string(), event }
    });
    (history, records.collect())
}

#[test]
fn the_checker_reports_each_planted_fault() {
    type Fault = fn(&mut History, &mut Vec<Record>);
    let faults: [(&str, Fault); 11] = [
        ("an event is missing", |_, records| drop(records.remove(0))),
        ("an event is missing", |_, records| records.truncate(4)),
        ("follows", |_, records| records.insert(1, records[0].clone())),
        ("follows", |_, records| records.swap(0, 3)),
        ("is the wrong event", |_, records| records.push(Record { id: (99, 0, 0), ..records[3].clone() })),
        ("is stale", |_, records| records.push(Record { id: (99, 0, 0), ..records[1].clone() })),
        ("a snapshot of a deleted row", |_, records| {
            records.push(Record { id: (99, 0, 0), key: "3".to_owned(), ..records[1].clone() })
        }),
        ("has no tombstone", |_, records| drop(records.pop())),
        ("the replay lacks key", |_, records| drop(records.remove(2))),
        // Only the snapshot has the TOAST value of row 1.
        ("the replay has id=1 version=2 instead", |_, records| drop(records.remove(1))),
        ("the requested snapshot lacks", |history, _| history.requested_after = 35),
    ];
    let (history, records) = correct();
    history.check(&[records]).unwrap();
    for (expected, plant) in faults {
        let (mut history, mut records) = correct();
        plant(&mut history, &mut records);
        let error = format!("{:#}", history.check(&[records]).expect_err(expected));
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
