//! Tests of the effect that each event has on the headers.

use super::*;
use crate::postgres::Lsn;

const SINCE: i64 = 100;
const NEXT_XID: i64 = 500;

type Event = fn(&ProgressHeaders);

fn full_mark() -> Mark {
    Mark { since: SINCE, covers_all: true, scope: 7, ..Mark::default() }
}

fn started() -> ProgressHeaders {
    let headers = ProgressHeaders::default();
    headers.started(full_mark(), true);
    headers
}

fn progress() -> Progress {
    Progress {
        system_id: "1".to_owned(),
        timeline: 1,
        commit_lsn: Lsn::ZERO,
        ordinal: 0,
        end_lsn: Lsn::new(900),
        last_event_id: None,
        snapshot: None,
    }
}

#[test]
fn a_start_keeps_the_mark_only_if_it_is_continuous_and_selects_the_same_rows() {
    for (scope, is_continuous, expected_since) in [(7, true, SINCE), (7, false, NEXT_XID), (8, true, NEXT_XID)] {
        let headers = started();
        headers.started(Mark { since: NEXT_XID, scope, ..Mark::default() }, is_continuous);
        assert_eq!(headers.mark().unwrap().since, expected_since, "scope {scope}, continuous: {is_continuous}");
    }

    let headers = started();
    headers.started_without_mark();
    assert_eq!(headers.mark(), None);
}

#[test]
fn events_that_may_skip_rows_restart_the_mark() {
    let events: [Event; 3] = [
        |headers| headers.snapshot_lost_position("cause".to_owned(), NEXT_XID),
        |headers| headers.polling_assumed_published(NEXT_XID),
        |headers| headers.letters_lost(NEXT_XID, 1),
    ];
    for (index, event) in events.into_iter().enumerate() {
        let headers = started();
        event(&headers);
        assert_eq!(headers.mark(), Some(Mark { since: NEXT_XID, covers_all: false, ..full_mark() }), "event {index}");
    }
}

#[test]
fn events_that_lose_rows_record_a_gap_and_some_make_an_idle_connector_store_it() {
    let events: [(Event, bool); 9] = [
        (|headers| headers.skipped("cause".to_owned()), false),
        (|headers| headers.diverged("cause".to_owned()), false),
        (|headers| headers.recreating_slot("cause".to_owned()), false),
        (|headers| headers.snapshot_missed_rows("cause".to_owned()), false),
        (|headers| headers.snapshot_lost_position("cause".to_owned(), NEXT_XID), false),
        (|headers| headers.polling_accepted_doubt("cause".to_owned()), false),
        (|headers| headers.published_table_late("cause".to_owned()), true),
        (|headers| headers.joined_table_had_rows("cause".to_owned(), 1), true),
        (|headers| headers.added_table_had_rows("cause".to_owned()), true),
    ];
    for (index, (event, needs_commit)) in events.into_iter().enumerate() {
        let headers = started();
        event(&headers);
        assert_eq!(headers.needs_commit(), needs_commit, "event {index}");
        assert!(Gap::of(&headers.headers(&progress())).unwrap().has_skipped_rows(), "event {index}");
    }
}

#[test]
fn findings_of_pruning_are_ignored_after_the_mark_has_restarted() {
    let headers = started();
    headers.letters_lost(NEXT_XID, 1);
    let restarted = headers.mark();

    headers.earlier_rows_counted(SINCE, EarlierRows::default());
    headers.earlier_rows_gone(SINCE);
    headers.publication_observed(SINCE, 1, NEXT_XID, 1);
    assert_eq!(headers.mark(), restarted);

    headers.earlier_rows_gone(NEXT_XID);
    assert!(headers.mark().unwrap().covers_all);
}

#[test]
fn the_headers_keep_their_stored_form_through_a_restart() {
    let headers = started();
    headers.connected("db".to_owned());
    headers.key_found("outbox");
    headers.row_sent("outbox", b"a", 503, 20);
    headers.sampled(Sample { oldest_xid: 500, next_xid: 500, lsn: 800, time_ms: 10, updates: Some(3) });

    let stored = headers.headers(&progress());
    let texts = stored.iter().map(|header| (&*header.key, str::from_utf8(header.value.as_deref().unwrap()).unwrap()));
    let horizon = r#""horizon":{"system":"1","timeline":1,"lsn":800,"xid":500,"time_ms":10,"updates":3}"#;
    let current = format!(r#"{{{horizon},"witnesses":{{"outbox":{{"id":"a","xid":503,"time_ms":20}}}}}}"#);
    let earlier = format!(r#"{{{horizon},"witnesses":{{}}}}"#);
    let anchor = format!(r#"{{"address":"db","since_ms":10,"current":{current},"earlier":{earlier},"recoveries":0}}"#);
    assert_eq!(
        Vec::from_iter(texts),
        [
            ("published-since", r#"{"since":100,"has_snapshot":true,"scope":7}"#),
            ("keyed-v1", r#"["outbox"]"#),
            ("anchor", anchor.as_str()),
        ]
    );

    let resumed = ProgressHeaders::default();
    resumed.resume(&stored);
    assert_eq!(resumed.headers(&progress()), stored);
}
