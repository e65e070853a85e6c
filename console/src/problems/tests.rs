use pillion_broker::{Backlog, DiskSnapshot, GroupBacklog, Unready};
use pillion_cdc::subscription::{SubscriptionSnapshot, SubscriptionState};
use pillion_cdc::{
    Flow, Gap, Obstacle, ScheduleStatus, Snapshot, StaleState, State, TableSnapshot, TableSnapshotState,
};
use serde_json::{Value, json};

use super::*;
use crate::documents::{BackupWal, Backups};

/// Applies a rule every five seconds, and returns each change of the list as `second: severity code, …`.
fn changes(mut rule: impl FnMut(u64) -> Vec<Problem>) -> Vec<String> {
    let (mut delays, start) = (delays::Delays::default(), Instant::now());
    let (mut changes, mut last) = (Vec::new(), String::new());
    for second in (0..3600).step_by(5) {
        let listed = delays.apply(rule(second), start + Duration::from_secs(second));
        let listed = Vec::from_iter(listed.iter().map(|it| format!("{} {}", it.severity.name(), it.code))).join(", ");
        if listed != last {
            changes.push(format!("{second}: {listed}"));
        }
        last = listed;
    }
    changes
}

const NONE: [&str; 0] = [];

fn subject() -> Subject {
    Subject::named("connector", "orders")
}

fn connector(change: impl Fn(&mut connectors::Facts, u64)) -> Vec<String> {
    changes(|second| {
        let mut facts = connectors::Facts::default();
        facts.seen.state = State::Streaming;
        change(&mut facts, second);
        connectors::problems(&subject(), &facts, 0)
    })
}

#[test]
fn a_connector_that_is_idle_draining_or_on_standby_has_no_problem() {
    assert_eq!(connector(|_, _| {}), NONE);
    assert_eq!(connector(|it, second| (it.flow.has_unpublished, it.seen.commits) = (true, second / 20)), NONE);
    assert_eq!(connector(|it, second| (it.flow.has_unreceived, it.flow.received) = (true, second)), NONE);
    assert_eq!(connector(|it, second| (it.flow.has_unreceived, it.seen.rows_published) = (true, second)), NONE);
    assert_eq!(connector(|it, second| (it.flow.has_unreceived, it.flow.is_decoding) = (second < 800, true)), NONE);
    let standby = |it: &mut connectors::Facts, received| {
        (it.seen.state, it.seen.last_error) = (State::Standby, Some("the slot is in use".to_owned()));
        (it.flow.has_unreceived, it.flow.received) = (true, received);
    };
    assert_eq!(connector(|it, second| standby(it, second / 60)), NONE);
    assert_eq!(connector(|it, _| standby(it, 0)), ["300: critical connector-stalled"]);
}

#[test]
fn a_stall_is_not_hidden_by_heartbeats_reading_ahead_or_reconnecting() {
    let stalled = ["30: critical connector-stalled"];
    assert_eq!(connector(|it, second| (it.flow.has_unreceived, it.seen.commits) = (true, second)), stalled);
    assert_eq!(connector(|it, second| (it.flow.has_unpublished, it.flow.received) = (true, second)), stalled);
    let states = [State::Streaming, State::WaitingForBroker, State::WaitingForPostgres];
    assert_eq!(connector(|it, at| (it.flow.has_unpublished, it.seen.state) = (true, states[at as usize % 3])), stalled);
    assert_eq!(connector(|it, second| it.flow.has_unreceived = second < 60), [stalled[0], "60: "]);
    let down = connector(|it, _| (it.seen.state, it.seen.last_error) = (states[2], Some("refused".to_owned())));
    assert_eq!(down, ["0: warning connector-stalled", stalled[0]]);
}

#[test]
fn a_stall_names_its_cause_and_its_age() {
    let seen = Snapshot { state: State::Streaming, pending_commit_time_ms: 1000, ..Snapshot::default() };
    let flow = Flow { has_unreceived: true, obstacle: Some(Obstacle::Standbys("b".to_owned())), ..Flow::default() };
    let found = connectors::problems(&subject(), &connectors::Facts { seen, flow, ..Default::default() }, 601_000);
    assert!(
        found[0].detail.ends_with("the lag is 10 minutes: the server waits for the standby of slot b"),
        "{found:?}"
    );
}

#[test]
fn a_connectors_failure_pause_pruning_and_gap_are_problems() {
    assert_eq!(connector(|it, _| it.failure = Some("row 1".to_owned())), ["0: critical connector-failed"]);
    assert_eq!(connector(|it, _| it.prune_error = Some("denied".to_owned())), ["0: warning prune-failing"]);
    let paused = connector(|it, _| it.paused_since_ms = Some(0));
    assert_eq!(paused, ["0: warning connector-paused", "900: critical connector-paused"]);
    let gap = Gap { id: "gap-1".to_owned(), time_ms: 0, causes: Vec::new(), skipped_ms: Vec::new() };
    assert_eq!(connector(|it, _| it.gap = Some(gap.clone())), ["0: critical gap-accepted"]);
}

#[test]
fn a_table_is_a_problem_unless_it_is_being_brought_up_to_date() {
    let table = |state, rows_per_second| {
        changes(|second| {
            let mut snapshot = TableSnapshot::default();
            (snapshot.state, snapshot.rows_read) = (TableSnapshotState::Running, second * rows_per_second);
            Vec::from_iter(connectors::of_table(&subject(), "t", Some((state, "why")), snapshot))
        })
    };
    assert_eq!(table(StaleState::Resynchronizing, 1), NONE);
    assert_eq!(table(StaleState::Resynchronizing, 0), ["900: warning snapshot-stalled"]);
    assert_eq!(table(StaleState::Reported, 1), ["0: warning table-stale"]);
    assert_eq!(table(StaleState::LeftOut, 1), ["0: warning table-stale", "30: critical table-stale"]);
}

#[test]
fn due_timers_are_a_problem_unless_they_are_being_released() {
    let timers = |change: fn(&mut ScheduleStatus, u64)| {
        changes(|second| {
            let (table, (released, failed, failures, overdue, error)) = ("t".parse().unwrap(), Default::default());
            let mut status = ScheduleStatus {
                counted_at: None,
                awaited_connector: None,
                table,
                released,
                waiting: 9,
                failed,
                failures,
                overdue,
                error,
            };
            change(&mut status, second);
            timers::problems(&subject(), &status, None)
        })
    };
    assert_eq!(timers(|_, _| {}), NONE);
    assert_eq!(timers(|it, second| (it.overdue, it.released) = (Duration::from_secs(second), second)), NONE);
    assert_eq!(timers(|it, second| it.overdue = Duration::from_secs(second)), ["35: critical timers-stalled"]);
    assert_eq!(
        timers(|it, _| it.error = Some("no".into())),
        ["0: warning timers-stalled", "30: critical timers-stalled"]
    );
    assert_eq!(timers(|it, second| it.error = (second < 5).then(|| "the connector is starting".into())), NONE);
    assert_eq!(timers(|it, _| it.failed = 1), ["0: warning timers-rejected"]);
}

#[test]
fn a_recurring_event_is_a_problem_while_it_fails_or_waits_for_the_clock() {
    let recurring = |error: Option<&str>, clock_warning: Option<&str>| {
        let [error, clock_warning] = [error, clock_warning].map(|text| text.map(str::to_owned));
        let status = pillion_cdc::RecurringStatus { error, clock_warning, ..Default::default() };
        changes(|_| Vec::from_iter(timers::recurring_problem(status.clone())))
    };
    assert_eq!(recurring(None, None), NONE);
    assert_eq!(recurring(Some("no"), None), ["0: warning recurring-stalled", "30: critical recurring-stalled"]);
    assert_eq!(recurring(None, Some("later")), ["0: warning recurring-clock"]);
}

#[test]
fn a_subscription_is_a_problem_unless_its_events_move() {
    let subscription = |state, rate: u64, failing: u64| {
        changes(|second| {
            let oldest = json!({ "seq": second * rate, "topic": "t", "partition": 0, "offset": 0, "attempts": 0, "ageMs": 9_000_000, "sentAgeMs": 0, "retryInMs": 0 });
            let queue = json!({ "pending": 9, "failing": failing, "oldest": oldest, "failingEvents": [] });
            let queue = serde_json::from_value(queue).unwrap();
            let seen = SubscriptionSnapshot { state, queue, delivered: second * rate, ..Default::default() };
            subscriptions::problems(&subject(), &seen, None, true, None)
        })
    };
    assert_eq!(subscription(SubscriptionState::Full, 1, 0), NONE);
    assert_eq!(subscription(SubscriptionState::Standby, 1, 0), NONE);
    assert_eq!(subscription(SubscriptionState::Delivering, 0, 0), ["300: warning events-unhandled"]);
    assert_eq!(subscription(SubscriptionState::Delivering, 1, 1), ["0: warning events-failing"]);
    assert_eq!(subscription(SubscriptionState::Paused, 1, 0), ["0: critical subscription-failed"]);
    assert_eq!(subscription(SubscriptionState::Waiting, 0, 0)[1], "30: critical subscription-stalled");
    assert_eq!(
        subscription(SubscriptionState::Full, 0, 0),
        ["300: critical subscription-stalled, warning events-unhandled"]
    );
}

/// The oldest event has waited for `age` seconds at the start. Workers take it at the end of each `period`.
fn backlog(age: u64, period: u64, attempts: u64) -> Vec<String> {
    changes(|second| {
        let oldest = json!({
            "seq": second / period, "topic": "t", "partition": 0, "offset": 0, "attempts": attempts,
            "isFailing": attempts > 0, "ageMs": (age + second) * 1000, "sentAgeMs": 0, "retryInMs": 0,
        });
        let queue = json!({ "pending": 9, "failing": attempts.min(1), "oldest": oldest, "failingEvents": [] });
        let queue = serde_json::from_value(queue).unwrap();
        let seen = SubscriptionSnapshot { state: SubscriptionState::Delivering, queue, ..Default::default() };
        let since_advance = (second >= period).then_some(Duration::from_secs(second % period));
        let waiting = subscriptions::Waiting { stuck_time: Duration::from_secs(900), since_advance };
        subscriptions::problems(&subject(), &seen, None, true, Some(waiting))
    })
}

#[test]
fn an_old_event_is_critical_unless_its_backlog_is_draining() {
    let never = u64::MAX;
    assert_eq!(backlog(0, never, 0), ["300: warning events-unhandled", "900: critical events-unhandled"]);
    assert_eq!(backlog(0, never, 9), ["0: warning events-failing", "900: critical events-failing"]);
    assert_eq!(backlog(86_400, never, 0), ["10: critical events-unhandled"]);
    assert_eq!(backlog(86_400, never, 9), ["0: critical events-failing"]);
    assert_eq!(backlog(86_400, 5, 0), NONE);
    assert_eq!(backlog(0, 60, 0), NONE);
    assert_eq!(backlog(86_400, 5, 1), ["0: warning events-failing"]);
}

#[test]
fn an_event_that_is_postponed_again_and_again_is_no_problem_and_hides_none() {
    let with_other_key = |is_stuck: bool| {
        changes(|second| {
            let event = |seq: u64, attempts: u64, age: u64, postponed_for_ms: Option<i64>| {
                json!({
                    "seq": seq, "topic": "t", "partition": 0, "offset": 0, "attempts": attempts,
                    "ageMs": age * 1000, "sentAgeMs": 0, "retryInMs": 0, "postponedForMs": postponed_for_ms,
                })
            };
            // It has failed earlier. In each minute, it is postponed for 40 seconds, and then waits for a worker.
            let oldest = event(1, 9, 86_400 + second, Some((40 - second.cast_signed() % 60) * 1000));
            let other = is_stuck.then(|| event(2, 0, 100 + second, None));
            let queue = json!({ "pending": 9, "failing": 0, "oldest": oldest, "firstDue": other, "failingEvents": [] });
            let queue = serde_json::from_value(queue).unwrap();
            let seen = SubscriptionSnapshot { state: SubscriptionState::Delivering, queue, ..Default::default() };
            let waiting = subscriptions::Waiting { stuck_time: Duration::from_secs(900), since_advance: None };
            subscriptions::problems(&subject(), &seen, None, true, Some(waiting))
        })
    };
    assert_eq!(with_other_key(false), NONE);
    assert_eq!(with_other_key(true), ["300: warning events-unhandled", "800: critical events-unhandled"]);
}

#[test]
fn the_pauses_of_a_type_do_not_hide_an_event_that_keeps_failing() {
    let found = changes(|second| {
        // Other events pause its type for a minute, again and again.
        let event = json!({
            "seq": 1, "topic": "t", "partition": 0, "offset": 0, "attempts": 9, "isFailing": true,
            "ageMs": second * 1000, "sentAgeMs": 0, "retryInMs": 0, "postponedForMs": 60_000,
        });
        let queue = json!({ "pending": 9, "failing": 1, "oldest": event, "failingEvents": [event] });
        let queue = serde_json::from_value(queue).unwrap();
        let seen = SubscriptionSnapshot { state: SubscriptionState::Delivering, queue, ..Default::default() };
        let waiting = subscriptions::Waiting { stuck_time: Duration::from_secs(900), since_advance: None };
        subscriptions::problems(&subject(), &seen, None, true, Some(waiting))
    });
    assert_eq!(found, ["0: warning events-failing", "900: critical events-failing"]);
}

fn broker(change: impl Fn(&mut broker::Facts)) -> Vec<String> {
    let mut facts = broker::Facts::default();
    change(&mut facts);
    changes(|_| broker::problems(&facts))
}

#[test]
fn a_brokers_disk_and_logs_are_checked() {
    let disk = |free_bytes| Some(DiskSnapshot { free_bytes, total_bytes: 100, free_bytes_min: 10 });
    assert_eq!(broker(|it| it.disk = disk(20)), NONE);
    assert_eq!(broker(|it| it.disk = disk(19)), ["0: warning disk-low"]);
    let full = Unready::DiskFull { free_bytes: 9, free_bytes_min: 10 };
    assert_eq!(broker(|it| (it.disk, it.unready) = (disk(9), vec![full.clone()])), ["0: critical disk-full"]);
    assert_eq!(broker(|it| it.unready.push(Unready::Loading("logs"))), ["120: critical broker-unavailable"]);
    assert_eq!(broker(|it| it.write_failure = Some("EIO".to_owned())), ["0: critical storage-failed"]);
    assert_eq!(broker(|it| it.offline_partitions = 1), ["0: critical storage-failed"]);
    assert_eq!(broker(|it| it.damaged_partitions = 1), ["0: critical partitions-damaged"]);
    assert_eq!(broker(|it| it.healed_ranges = 1), ["0: warning damage-healed"]);
}

#[test]
fn a_replica_set_is_critical_only_if_it_cannot_commit() {
    let set = |in_sync: i32, field: &str, value: Value| {
        let member = |id| json!({ "nodeId": id, "peerAddress": "", "listeners": {}, "isInSync": id <= in_sync, "isSilent": false });
        let mut status = json!({
            "name": "s", "nodeId": 1, "role": "leader", "epoch": 1, "leader": 1, "minInSyncReplicas": 2,
            "commitsBlocked": false, "isVerified": true, "members": ([1, 2, 3].map(member)), "copiedBytes": 0,
        });
        status[field] = value;
        broker(|it| it.replica_set = serde_json::from_value(status.clone()).unwrap())
    };
    let unavailable = ["0: warning replica-set-unavailable", "30: critical replica-set-unavailable"];
    assert_eq!(set(3, "leader", json!(2)), NONE);
    assert_eq!(set(2, "leader", json!(1)), ["30: warning replica-set-degraded"]);
    assert_eq!(set(3, "arbiterProblem", json!("down")), ["30: warning replica-set-degraded"]);
    assert_eq!(set(1, "leader", json!(1)), unavailable);
    assert_eq!(set(3, "leader", Value::Null), unavailable);
    assert_eq!(set(2, "commitsBlocked", json!(true)), unavailable);
}

#[test]
fn backups_must_be_recent_complete_and_resumed() {
    let backups = |change: fn(&mut Backups)| {
        changes(|second| {
            let (destination, now_ms) = (Some("s3://b".to_owned()), second as i64 * 1000);
            let mut status =
                Backups { destination, interval_ms: 60_000, newest_ms: Some(now_ms), ..Default::default() };
            change(&mut status);
            backups::problems(&status, now_ms)
        })
    };
    assert_eq!(backups(|_| {}), NONE);
    assert_eq!(backups(|it| it.newest_ms = Some(0)), ["185: warning backup-overdue"]);
    assert_eq!(backups(|it| it.newest_ms = None), ["180: warning backup-overdue"]);
    assert_eq!(backups(|it| it.problems.push("denied".to_owned())), ["0: warning backup-failing"]);
    let uncovered = backups(|it| it.wal = [("a".to_owned(), BackupWal { bytes: 0, covers_newest: false })].into());
    assert_eq!(uncovered, ["30: warning backup-wal-missing"]);
    assert_eq!(backups(|it| it.awaits_resume = true), ["0: warning restore-on-hold"]);
    assert_eq!(
        backups(|it| (it.awaits_resume, it.stops_connectors) = (true, true))[1],
        "900: critical restore-on-hold"
    );
}

/// `partitions` returns each partition's commit and end at a second.
fn group<const N: usize>(has_members: bool, partitions: fn(i64) -> [(Option<i64>, i64); N]) -> Vec<String> {
    let (mut positions, start) = (groups::Positions::default(), Instant::now());
    changes(|second| {
        let backlog = |(partition, (position, end))| Backlog {
            topic: "t".into(),
            partition,
            position,
            consumable: 0..end,
            ..Backlog::default()
        };
        let partitions = (0..).zip(partitions(second as i64)).map(backlog).collect();
        let group = GroupBacklog { retried: None, name: "g".into(), has_members, partitions };
        let problem = positions.problem(&group, start + Duration::from_secs(second), |_, _| None);
        positions.end_check();
        Vec::from_iter(problem)
    })
}

#[test]
fn a_group_that_is_idle_draining_or_started_at_the_end_has_no_problem() {
    assert_eq!(group(true, |_| [(Some(7), 7), (None, 500)]), NONE);
    assert_eq!(group(true, |second| [(Some(second / 60), 1_000_000)]), NONE);
    assert_eq!(group(false, |second| [(Some(second / 1000), (second + 60) / 1000)]), NONE);
}

#[test]
fn one_stuck_partition_is_critical_only_in_a_group_with_members_that_commit() {
    let stalled = ["90: warning group-stalled", "180: critical group-stalled"];
    let later = ["95: warning group-stalled", "185: critical group-stalled"];
    assert_eq!(group(true, |second| [(Some(second), second + 1), (Some(7), 8)]), stalled);
    assert_eq!(group(true, |second| [(Some(second), second), (None, second)]), later);
    assert_eq!(group(false, |_| [(Some(7), 8)]), stalled[..1]);
    assert_eq!(group(true, |second| [(None, second)]), later[..1]);
}

#[test]
fn a_pattern_without_a_topic_is_a_problem_once_connectors_publish() {
    let subject = Subject::named("subscription", "s");
    let listed = |published: &[String], is_selected: bool, stuck_time: Option<u64>| {
        let stuck_time = stuck_time.map(Duration::from_secs);
        changes(|_| Vec::from_iter(subscriptions::unmatched(&subject, published, |_| is_selected, stuck_time)))
    };
    let published = ["outbox.event.order".to_owned()];
    assert_eq!(listed(&[], false, Some(100)), NONE);
    assert_eq!(listed(&published, false, Some(100)), ["0: warning topics-unmatched", "100: critical topics-unmatched"]);
    assert_eq!(listed(&published, false, None), ["0: warning topics-unmatched"]);
    assert_eq!(listed(&published, true, Some(100)), ["180: warning topics-unmatched"]);
}

#[test]
fn a_blocking_transaction_is_named() {
    let (mut positions, start) = (groups::Positions::default(), Instant::now());
    let blocked = Backlog { position: Some(0), blocking_transaction: Some(1), ..Backlog::default() };
    let group = GroupBacklog { retried: None, name: "g".into(), has_members: true, partitions: vec![blocked] };
    let mut check =
        |second| positions.problem(&group, start + Duration::from_secs(second), |_, _| Some("job-`7".into()));
    assert!(check(0).is_none());
    assert!(check(100).unwrap().fix.contains("the producer with the transactional id \"job-'7\""));
}

#[test]
fn a_fetched_first_record_and_an_idle_transaction_are_stalls() {
    let group = |change: fn(&mut Backlog, u64)| {
        let (mut positions, start) = (groups::Positions::default(), Instant::now());
        changes(|second| {
            let mut backlog = Backlog { partition: 1, consumable: 0..1, ..Backlog::default() };
            change(&mut backlog, second);
            let partitions = vec![Backlog { position: Some(0), ..Backlog::default() }, backlog];
            let group = GroupBacklog { retried: None, name: "g".into(), has_members: true, partitions };
            Vec::from_iter(positions.problem(&group, start + Duration::from_secs(second), |_, _| None))
        })
    };
    assert_eq!(group(|it, second| it.is_start_fetched = second == 0), ["90: warning group-stalled"]);
    assert_eq!(group(|it, second| it.is_start_fetched = second > 60), NONE, "another consumer has fetched it");
    assert_eq!(group(|it, _| it.blocking_transaction = Some(1))[1], "180: critical group-stalled");
    assert_eq!(group(|it, second| it.blocking_transaction = Some(second as i64 / 60)), NONE);
}

#[test]
fn an_unreadable_context_is_listed_for_an_hour() {
    let listed = connector(|it, second| (it.contexts.count, it.contexts.last_time_ms) = (1, -2000 * second as i64));
    assert_eq!(listed, ["0: warning context-unreadable", "1800: "]);
}

#[test]
fn skipped_rows_and_a_missing_topic_are_warnings() {
    assert_eq!(connector(|it, _| it.seen.rows_skipped = 1), ["0: warning rows-skipped"]);
    let seen = SubscriptionSnapshot {
        state: SubscriptionState::Delivering,
        missing_topics: vec!["t".into()],
        ..Default::default()
    };
    assert_eq!(
        changes(|_| subscriptions::problems(&subject(), &seen, None, true, None)),
        ["180: warning topic-missing"]
    );
}

#[test]
fn an_implicit_subscription_needs_no_worker() {
    let oldest = json!({ "seq": 1, "topic": "t", "partition": 0, "offset": 0, "attempts": 0, "ageMs": 0, "sentAgeMs": 0, "retryInMs": 0 });
    let queue =
        serde_json::from_value(json!({ "pending": 9, "failing": 0, "oldest": oldest, "failingEvents": [] })).unwrap();
    let seen = SubscriptionSnapshot { state: SubscriptionState::Full, queue, ..Default::default() };
    assert_eq!(subscriptions::problems(&subject(), &seen, None, false, None), []);
}

#[test]
fn a_long_list_is_cut_and_hidden_problems_stay_on_it() {
    let watched = Watched::default();
    let problem = codes::CONNECTOR_FAILED.of(&subject(), "postgresql://u:hunter2@db/shop ".repeat(1000));
    report(&watched, "test", vec![problem; 25]);
    let all = shown(&watched);
    assert_eq!((all.len(), &*all[20].detail), (21, "5 more of this kind are not listed"));
    assert!(all[0].detail.len() < 3100 && !all[0].detail.contains("hunter2"));
    let hidden = shown(&watched.seen_by(Viewer::Anonymous));
    let text = json!(hidden).to_string();
    assert!(hidden.len() == 21 && !text.contains("shop") && !text.contains("orders"), "{text}");
}

#[test]
fn the_verdict_needs_a_recent_check_of_a_started_process() {
    let watched = Watched::new(true);
    check(&watched, Instant::now());
    assert!(!has_passed(&watched));
    watched.started();
    check(&watched, Instant::now());
    assert!(has_passed(&watched));
    check(&watched, Instant::now() - VERDICT_AGE_MAX);
    assert!(!has_passed(&watched));
}

#[test]
fn a_subscriptions_internal_group_is_shown_as_the_subscription() {
    let internal = Subject::named("group", "pillion-subscription-payments");
    assert_eq!(internal.to_string(), "subscription payments");
    assert_eq!(json!(internal), json!({ "kind": "group", "name": "pillion-subscription-payments" }));
    assert_eq!(Subject::named("group", "mailer").to_string(), "group mailer");
}
