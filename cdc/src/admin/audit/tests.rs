use std::collections::BTreeMap;

use proptest::prelude::*;

use super::entries::{DEAD_LETTERS, Flags, Id, Key, Place, Record, Row};
use super::evidence::TopicLog;
use super::*;

const TOPIC: u32 = 1;

fn place(time: i64, transaction: u32) -> Place {
    Place { time: Some(time), transaction, ..Place::default() }
}

fn record(topic: u32, partition: i32, committed_by: i64) -> Record {
    Record { key: Key { id: Id::new(b"found"), topic }, committed_by: Some(committed_by), partition, is_open: false }
}

fn evidence(truncated: &[(u32, i32)]) -> Evidence {
    let config = ConnectorConfig::new("postgresql://shop@localhost/shop".parse().unwrap(), Vec::new());
    let mut logs = BTreeMap::<u32, TopicLog>::new();
    for (topic, partition) in truncated {
        logs.entry(*topic).or_default().truncated.insert(*partition, None);
    }
    Evidence::new(&config, &AuditOptions::default(), logs, None)
}

fn doubt(evidence: &Evidence, place: Place) -> Option<Unverifiable> {
    match evidence.verdict(&place, TOPIC, Flags::default()) {
        Verdict::Missing => None,
        Verdict::Unverifiable(reason) => Some(reason),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn rows_are_sorted_through_several_levels_of_files(
        values in prop::collection::vec((prop::collection::vec(0..3_u8, 0..60), any::<u32>(), any::<Option<i32>>()), 0..1500),
    ) {
        let row = |(id, number, time): &(Vec<u8>, u32, Option<i32>)| {
            let [a, b, c, d] = number.to_be_bytes().map(u32::from);
            let tuple = (*number, *number as u16);
            let place = Place { table: a, time: time.map(i64::from), transaction: b, command: c, relation: d, tuple };
            Row(Key { id: Id::new(id), topic: number % 3 }, place, Flags::PENDING)
        };
        let mut expected: Vec<Row> = values.iter().map(row).collect();
        let mut sorter = Sorter::with_run_entries(2);
        expected.iter().try_for_each(|row| sorter.push(*row)).unwrap();
        let mut sorted = sorter.finish().unwrap();
        expected.sort();
        prop_assert_eq!(std::iter::from_fn(|| sorted.next().unwrap()).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn ids_that_differ_only_in_length_or_far_from_the_start_are_distinct() {
    let long = "x".repeat(100);
    assert_ne!(Id::new(b"a"), Id::new(b"a\0"));
    assert_ne!(Id::new(format!("{long}1").as_bytes()), Id::new(format!("{long}2").as_bytes()));
    assert_eq!(Id::new(long.as_bytes()).to_string(), format!("{}…", &long[..31]));
}

#[test]
fn a_row_is_missing_only_if_it_was_written_after_a_found_event_committed_or_with_it() {
    let mut evidence = evidence(&[]);
    evidence.add_handled(&place(100, 7), Some(&record(TOPIC, 0, 200)));
    assert_eq!(doubt(&evidence, place(201, 9)), None);
    assert_eq!(doubt(&evidence, place(100, 7)), None);
    assert_eq!(doubt(&evidence, place(101, 7)), None, "with clock_timestamp()");
    let overlapping = place(150, 8);
    let rewritten = place(50, 7);
    let of_another_table = Place { table: 2, ..place(201, 9) };
    for place in [overlapping, rewritten, of_another_table, Place { time: None, ..place(0, 9) }] {
        assert_eq!(doubt(&evidence, place), Some(Unverifiable::BeforeStart), "{place:?}");
    }
}

#[test]
fn row_times_that_run_ahead_of_commit_times_are_discounted() {
    let mut evidence = evidence(&[]);
    evidence.add_handled(&place(1200, 7), Some(&record(TOPIC, 0, 200)));
    assert_eq!(doubt(&evidence, place(1100, 6)), Some(Unverifiable::BeforeStart));
    assert_eq!(doubt(&evidence, place(1300, 8)), None);
}

#[test]
fn every_truncated_partition_needs_an_earlier_event() {
    let mut evidence = evidence(&[(TOPIC, 0), (TOPIC, 1)]);
    evidence.add_handled(&place(100, 1), Some(&record(TOPIC, 0, 100)));
    assert_eq!(doubt(&evidence, place(400, 4)), Some(Unverifiable::Retention));
    evidence.add_handled(&place(300, 3), Some(&record(TOPIC, 1, 300)));
    assert_eq!(doubt(&evidence, place(200, 2)), Some(Unverifiable::Retention));
    assert_eq!(doubt(&evidence, place(400, 4)), None);
}

#[test]
fn an_expired_dead_letter_explains_only_a_record_that_a_topic_may_refuse() {
    let mut evidence = evidence(&[(DEAD_LETTERS, 0)]);
    evidence.add_handled(&place(100, 1), Some(&record(TOPIC, 0, 100)));
    assert_eq!(doubt(&evidence, place(200, 2)), None);
    let verdict = evidence.verdict(&place(200, 2), TOPIC, Flags::REFUSABLE);
    assert_eq!(verdict, Verdict::Unverifiable(Unverifiable::Retention));
}

#[test]
fn an_id_that_debezium_wrote_as_json_is_the_rows_id() {
    for header in [r#""42""#, r#"{"schema":{"type":"string"},"payload":"42"}"#, r#"{"schema":null,"payload":42}"#] {
        assert_eq!(Id::new(header.as_bytes()), Id::new(b"42"), "{header}");
    }
    for other in [r#""42"#, r#"{"payload":"42"}"#] {
        assert_ne!(Id::new(other.as_bytes()), Id::new(b"42"), "{other}");
    }
}

#[test]
fn an_emptied_partition_explains_neither_a_young_row_nor_one_in_a_gap() {
    let config = ConnectorConfig::new("postgresql://shop@localhost/shop".parse().unwrap(), Vec::new());
    for may_expire_early in [false, true] {
        let log = TopicLog { doubt: None, truncated: [(0, None)].into(), expiry: Some(9000), may_expire_early };
        let mut evidence = Evidence::new(&config, &AuditOptions::default(), [(TOPIC, log)].into(), Some(5000));
        evidence.add_gap(2..3);
        assert_eq!(doubt(&evidence, place(2500, 1)), None);
        assert_eq!(doubt(&evidence, place(9001, 1)).is_some(), may_expire_early);
        assert!(evidence.is_expected(&place(9001, 1), TOPIC, Unverifiable::Retention));
        for old in [place(1500, 1), place(8000, 1)] {
            assert_eq!(doubt(&evidence, old), Some(Unverifiable::Retention));
            assert!(!evidence.is_expected(&old, TOPIC, Unverifiable::Retention));
        }
    }
}
