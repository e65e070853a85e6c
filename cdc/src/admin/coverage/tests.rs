use pillion_test_postgres::Server;

use super::*;
use crate::source::polling::window::Seen;

/// The record of a window at 1000, before which everything below 500 was seen, and behind which everything below 600
/// and 605 and 607.
fn progress(end: u64, epoch: u64) -> Progress {
    let before = Seen { horizon: (epoch << 32) + 500, ..Seen::default() };
    let ahead = [605, 607].map(|id| (epoch << 32) + id).into();
    let after = Seen { horizon: (epoch << 32) + 600, ahead };
    Progress {
        system_id: "1".to_owned(),
        timeline: 1,
        commit_lsn: Lsn::new(1000),
        ordinal: 3,
        end_lsn: Lsn::new(end),
        last_event_id: None,
        snapshot: Some(Window { number: 1000, before, after, origin: None }.to_text()),
    }
}

#[tokio::test]
async fn rows_of_windows_that_are_complete_are_published_and_no_others_on_either_side_of_a_wraparound() {
    let server = Server::start().await.unwrap();
    let client = server.connect().await.unwrap();
    for epoch in [0, 3] {
        for (end, next, row, expected) in [
            (1001, 700, 3, true),
            (1001, 700, 599, true),
            (1001, 700, 600, false),
            (1001, 700, 605, true),
            (1001, 700, 606, false),
            (1001, 700, 607, true),
            // The window is not complete: what was seen before it counts.
            (1000, 700, 499, true),
            (1000, 700, 500, false),
            (1000, 700, 605, false),
            // Younger than the rule.
            (1001, 610, 610, false),
            (1001, 610, 5000, false),
            // An outbox in which nothing has happened for long.
            (1001, (1 << 31) + 5000, 4000, false),
            (1001, (1 << 31) + 5000, (1 << 31) + 4999, false),
            (1001, (1_u64 << 32) - 1, u32::MAX - 5, false),
        ] {
            let next = (epoch << 32) + next;
            let seen = super::seen(&progress(end, epoch), next, None).unwrap();
            let rule = Coverage { horizon: i64::try_from(next).unwrap(), seen: Some(seen) };
            let query = format!("select {} from (values ('{row}'::xid)) as t (xmin)", rule.condition());
            let is_published: bool = client.query_one(&query, &[]).await.unwrap().get(0);
            assert_eq!(is_published, expected, "{row} of epoch {epoch}, next {next}, end {end}");
        }
    }
}

#[tokio::test]
async fn a_column_of_transaction_ids_is_asked_where_there_is_one_and_xmin_where_it_is_null() {
    let server = Server::start().await.unwrap();
    let client = server.connect().await.unwrap();
    for (row, expected) in [("'599'", true), ("'600'", false), ("'605'", true), ("'606'", false), ("null", false)] {
        let seen = super::seen(&progress(1001, 0), 700, Some("Written by")).unwrap();
        let rule = Coverage { horizon: 700, seen: Some(seen) };
        let query =
            format!("select {} from (values ({row}::xid8, '650'::xid)) as t (\"Written by\", xmin)", rule.condition());
        assert_eq!(client.query_one(&query, &[]).await.unwrap().get::<_, bool>(0), expected, "{row}");
    }
}

#[test]
fn a_record_of_another_history_is_refused() {
    let restored = seen(&progress(1001, 0), 599, None).unwrap_err();
    assert!(restored.to_string().contains("lost commits in a failover"), "{restored}");
    let of_a_stream = Progress { snapshot: None, ..progress(1001, 0) };
    assert!(seen(&of_a_stream, 700, None).unwrap_err().to_string().contains("not from a polling connector"));
}

#[tokio::test]
async fn transaction_numbers_are_compared_around_the_end_of_their_range() {
    let server = Server::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let horizon_in_epoch = |epoch: i64, number: i64| (epoch << 32) + number;
    for (row, horizon, expected) in [
        (99_u32, 100, true),
        (100, 100, false),
        (101, 100, false),
        (u32::MAX, horizon_in_epoch(1, 3), true),
        (5, horizon_in_epoch(1, 3), false),
        (3, i64::from(u32::MAX), false),
        (700, horizon_in_epoch(5, 800), true),
        (900, horizon_in_epoch(5, 800), false),
        (3, 3 + (1 << 31) - 1, true),
        (3, 3 + (1 << 31), true),
        (3, 3 + (1 << 31) + 1, false),
    ] {
        let rule = Coverage { horizon, seen: None };
        let query = format!("select {} from (values ('{row}'::xid)) as t (xmin)", rule.condition());
        let precedes: bool = client.query_one(&query, &[]).await.unwrap().get(0);
        assert_eq!(precedes, expected, "{row} before {horizon}");
    }
}
