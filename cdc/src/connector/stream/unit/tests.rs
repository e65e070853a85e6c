use std::time::Duration;

use proptest::prelude::*;
use tokio::time::Instant;

use super::{BYTES_MAX, Unit};
use crate::postgres::Lsn;
use crate::progress::Progress;

const INTERVAL: Duration = Duration::from_millis(2);

fn unit() -> Unit {
    let published = Progress {
        system_id: "7".to_owned(),
        timeline: 1,
        commit_lsn: Lsn::ZERO,
        ordinal: 0,
        end_lsn: Lsn::new(5),
        last_event_id: None,
        snapshot: None,
    };
    Unit::new(published, INTERVAL, Duration::from_secs(10))
}

fn add_transaction(unit: &mut Unit, commit_lsn: u64, bytes: usize) {
    unit.begin_transaction();
    unit.add_row((Lsn::new(commit_lsn), 1), None, bytes);
    unit.end_transaction(Lsn::new(commit_lsn + 1), 0);
}

#[tokio::test(start_paused = true)]
async fn a_whole_transaction_is_ready_at_once_unless_another_is_being_committed() {
    let mut unit = unit();
    unit.begin_transaction();
    unit.add_row((Lsn::new(10), 1), None, 100);
    assert_eq!(unit.ready_at(0), None, "half a transaction");
    unit.end_transaction(Lsn::new(11), 0);
    assert_eq!(unit.ready_at(0), Some(Instant::now()));
    assert_eq!(unit.ready_at(1), None);
}

#[tokio::test(start_paused = true)]
async fn many_rows_wait_a_moment_for_more() {
    let mut unit = unit();
    for commit_lsn in 1..=100 {
        add_transaction(&mut unit, commit_lsn * 10, 100);
    }
    assert_eq!(unit.ready_at(0), Some(Instant::now() + Duration::from_millis(10)));
    unit.take(Instant::now());
    add_transaction(&mut unit, 2_000, 100);
    assert_eq!(unit.ready_at(0), Some(Instant::now() + INTERVAL), "few again, right behind a commit");
    unit.take(Instant::now());
    tokio::time::advance(2 * INTERVAL).await;
    add_transaction(&mut unit, 3_000, 100);
    assert_eq!(unit.ready_at(0), Some(Instant::now()), "on a quiet stream");
}

#[tokio::test(start_paused = true)]
async fn many_rows_of_a_backlog_wait_longer_and_a_few_do_not() {
    let mut unit = unit();
    unit.set_behind(true);
    add_transaction(&mut unit, 5, 100);
    let now = Instant::now();
    assert_eq!(unit.ready_at(0), Some(now), "a few");
    for commit_lsn in 1..=100 {
        add_transaction(&mut unit, commit_lsn * 10, 100);
    }
    assert_eq!(unit.ready_at(0), Some(now + Duration::from_millis(200)));
    assert!(!unit.is_due(now + Duration::from_millis(199), 0));
    assert!(unit.is_due(now + Duration::from_millis(200), 0));
    unit.set_behind(false);
    assert!(unit.is_due(now + Duration::from_millis(10), 0), "the end of the backlog");
}

#[tokio::test(start_paused = true)]
async fn a_busy_stream_is_committed_all_the_same() {
    let mut unit = unit();
    add_transaction(&mut unit, 10, 100);
    let now = Instant::now();
    assert!(!unit.is_due(now, 0));
    assert!(unit.is_due(now + Duration::from_millis(10), 0));
    assert!(!unit.is_due(now + Duration::from_millis(500), 1), "the one before takes its time");
    assert!(unit.is_due(now + Duration::from_secs(1), 1));
    add_transaction(&mut unit, 20, BYTES_MAX);
    assert!(unit.is_due(now, 1), "large enough");
}

#[tokio::test(start_paused = true)]
async fn half_a_transaction_is_committed_only_when_it_takes_too_long() {
    let mut unit = unit();
    unit.begin_transaction();
    unit.add_row((Lsn::new(10), 1), None, 10 * BYTES_MAX);
    let now = Instant::now();
    assert!(!unit.is_due(now + Duration::from_secs(4), 0));
    assert!(unit.is_due(now + Duration::from_secs(5), 0));
    let reached = unit.take(now);
    assert!(reached.progress.is_partial());
    assert_eq!(reached.progress.end_lsn, Lsn::new(5), "the slot is told of whole transactions only");
}

#[tokio::test(start_paused = true)]
async fn a_limit_splits_only_transactions_that_exceed_it() {
    let mut unit = unit();
    unit.set_limit(Some(1000));
    add_transaction(&mut unit, 10, 900);
    unit.begin_transaction();
    unit.add_row((Lsn::new(20), 1), None, 900);
    assert!(!unit.should_split(1, 1));
    unit.end_transaction(Lsn::new(21), 0);
    assert!(unit.is_due(Instant::now(), 1));
    unit.take(Instant::now());

    unit.begin_transaction();
    unit.add_row((Lsn::new(30), 1), None, 1000);
    assert!(unit.should_split(1, 1));
    assert!(unit.take(Instant::now()).progress.is_partial());
    unit.end_transaction(Lsn::new(31), 0);
    assert!(unit.ready_at(0).is_some(), "the end of a transaction that was split at its last row");
    let reached = unit.take(Instant::now());
    assert_eq!((reached.progress.end_lsn, reached.transactions), (Lsn::new(31), 1));
}

#[tokio::test(start_paused = true)]
async fn an_idle_position_is_due_at_once_then_seldom_and_sooner_when_the_server_waits() {
    let mut unit = unit();
    let now = Instant::now();
    unit.keep_alive(Lsn::new(5), true);
    assert!(!unit.is_idle_due(now), "nothing new");
    unit.keep_alive(Lsn::new(50), false);
    assert!(unit.is_idle_due(now));
    assert_eq!(unit.take(now).progress.end_lsn, Lsn::new(50));
    unit.keep_alive(Lsn::new(60), false);
    assert!(!unit.is_idle_due(now + Duration::from_secs(9)));
    assert!(unit.is_idle_due(now + Duration::from_secs(10)));
    unit.keep_alive(Lsn::new(60), true);
    assert!(unit.is_idle_due(now + Duration::from_secs(1)));
}

#[derive(Debug, Clone)]
enum Event {
    Transaction(u64),
    Keepalive(u64),
    Take,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![(0u64..4).prop_map(Event::Transaction), (0u64..20).prop_map(Event::Keepalive), Just(Event::Take),]
}

proptest! {
    /// Whatever comes, what is taken never goes back, covers every row added and none to come.
    #[test]
    fn progress_covers_exactly_what_was_added(events in proptest::collection::vec(event(), 0..60)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let _guard = runtime.enter();
        let mut unit = unit();
        let mut at = 10;
        let mut before = Lsn::new(5);
        let mut added = Vec::new();
        for event in events {
            match event {
                Event::Transaction(rows) => {
                    unit.begin_transaction();
                    for ordinal in 1..=rows {
                        unit.add_row((Lsn::new(at), ordinal), None, 1);
                        added.push((Lsn::new(at), ordinal));
                    }
                    unit.end_transaction(Lsn::new(at + 5), 0);
                    at += 10;
                }
                Event::Keepalive(ahead) => {
                    at += ahead;
                    unit.keep_alive(Lsn::new(at), false);
                    at += 1;
                }
                Event::Take => {
                    let progress = unit.take(Instant::now()).progress;
                    prop_assert!(progress.end_lsn >= before);
                    before = progress.end_lsn;
                    for (commit_lsn, ordinal) in &added {
                        prop_assert!(progress.covers(*commit_lsn, *ordinal));
                    }
                    prop_assert!(!progress.covers(Lsn::new(at), 1));
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_interval_spaces_the_commits_of_any_stream_within_the_transaction_timeout() {
    for (rows, timeout_s, wait_ms) in [(1, 10, 500), (200, 10, 500), (1, 1, 250)] {
        let (now, wait) = (Instant::now(), Duration::from_millis(wait_ms));
        let mut unit = Unit::new(unit().progress().clone(), Duration::from_millis(500), Duration::from_secs(timeout_s));
        unit.take(now);
        (1..=rows).for_each(|row| add_transaction(&mut unit, row * 10, 100));
        assert_eq!(unit.ready_at(0), Some(now + wait));
        assert_eq!([wait / 2, wait].map(|age| unit.is_due(now + age, 0)), [false, true]);
    }
}
