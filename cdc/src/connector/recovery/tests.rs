use super::bound::Verdict::{Handled, Held, MayRepeat, Missing};
use super::bound::*;
use super::comparison::{Judge, Risk, Row};
use super::tails::Retention;
use super::*;
use crate::postgres::{ServerIdentity, SlotPosition};
use crate::progress::anchor::{Horizon, Witness, Witnesses};

const NOW: i64 = 400 * DAY_MS;
const BOUND: Bound = Bound { xid: Some(9), time_ms: NOW, since_ms: DAY_MS, published_ms: NOW + 5000, updates: None };

#[test]
fn an_absent_event_is_missing_only_if_its_topic_would_still_have_it() {
    let (week_ago, emptied) = (NOW - 7 * DAY_MS, NOW + DAY_MS);
    for (row_ms, retained_ms, is_exact, expected) in [
        (NOW + 1, week_ago, true, [Missing, Missing]),
        (NOW + 6000, emptied, true, [Missing, Missing]),
        (NOW + 1, emptied, true, [MayRepeat, MayRepeat]),
        (NOW - 1000, week_ago, false, [Missing, Missing]),
        (NOW - 1000, emptied, false, [MayRepeat, Held]),
        (NOW - 1000, emptied, true, [Held, Handled]),
        (NOW - DAY_MS / 2, week_ago, false, [MayRepeat, MayRepeat]),
        (NOW - 9000, week_ago, true, [MayRepeat, MayRepeat]),
        (week_ago - 1, week_ago, false, [Held, Handled]),
        (DAY_MS - 1, -1, true, [Held, Handled]),
    ] {
        let verdicts = [Some(9), None].map(|xid| Bound { xid, ..BOUND }.verdict(Some(row_ms), retained_ms, is_exact));
        assert_eq!(verdicts, expected, "{} {retained_ms} {is_exact}", row_ms - NOW);
    }
    assert_eq!([Some(9), None].map(|xid| Bound { xid, ..BOUND }.verdict(None, week_ago, false)), [Missing, MayRepeat]);
}

#[test]
fn only_updates_after_the_horizon_put_the_commit_times_in_doubt() {
    for (at_horizon, count, has_statistics_of_gap, expected) in [
        (None, 0, true, Updates::Excluded),
        (Some(3), 3, true, Updates::Excluded),
        (Some(3), 4, true, Updates::Counted),
        (None, 3, true, Updates::Counted),
        (Some(3), 3, false, Updates::Counted),
        (Some(0), 0, false, Updates::Unknown),
    ] {
        let updates = Bound { updates: at_horizon, ..BOUND }.updates_in_gap(count, has_statistics_of_gap);
        assert_eq!(updates, expected, "{at_horizon:?} {count} {has_statistics_of_gap}");
    }
}

#[test]
fn a_superseded_row_is_skipped_only_in_a_compacted_topic_and_a_weak_order_is_reported() {
    let judged = |is_compacted, has_exact_order| {
        let mut judge = Judge { bound: BOUND, has_exact_order, ..Judge::default() };
        for (number, key, is_found) in [(2, 1, false), (1, 1, true), (0, 1, false), (3, 2, false)] {
            let row = Row { number, key, is_found, time_ms: Some(NOW), ..Row::default() };
            judge.add(&row, &Retention { is_compacted, ..Retention::COMPLETE });
        }
        (Vec::from_iter((0..9).filter(|it| judge.missing.contains(*it))), Vec::from_iter(judge.risks.into_keys()))
    };
    assert_eq!(judged(false, true), (vec![0, 2, 3], vec![]));
    assert_eq!(judged(false, false), (vec![0, 2, 3], vec![Risk::Reordered]));
    assert_eq!(judged(true, true), (vec![2, 3], vec![Risk::Superseded]));
}

#[test]
fn a_row_before_a_published_one_is_reported_only_if_the_connector_may_have_skipped_it() {
    let is_reported = |missing: Row, later: Row, may_have_skipped, retention| {
        let mut judge = Judge { bound: BOUND, has_exact_order: true, may_have_skipped, ..Judge::default() };
        judge.add(&Row { number: 1, is_found: true, ..later }, &retention);
        judge.add(&missing, &retention);
        assert!(judge.missing.contains(0));
        judge.risks.contains_key(&Risk::Reordered)
    };
    let row = Row { key: 1, time_ms: Some(NOW), ..Row::default() };
    let since = |first_ms| Retention { first_ms, ..Retention::COMPLETE };
    let at = |time_ms| Row { time_ms, ..row };
    assert!(!is_reported(row, row, false, since(NOW - 1)));
    assert!(is_reported(row, row, false, since(NOW)));
    assert!(is_reported(row, row, true, since(0)));
    for missing in [Row { has_letter: true, ..row }, Row { is_id_taken: true, ..row }, at(Some(NOW - DAY_MS)), at(None)]
    {
        assert!(is_reported(missing, row, false, since(0)), "{missing:?}");
    }
    for later in [Row { has_late_record: true, ..row }, at(Some(BOUND.published_ms + 1)), at(None)] {
        assert!(is_reported(row, later, false, since(0)), "{later:?}");
    }
    let without_commit_times = Retention { has_commit_times: false, ..Retention::COMPLETE };
    assert!(!is_reported(row, Row { has_late_record: true, ..row }, false, without_commit_times));
}

#[test]
fn transaction_ids_hold_after_a_promotion_or_an_upgrade_but_not_after_a_dump() {
    let witnesses = |xid| Witnesses::from([("t".to_owned(), Witness { xid, ..Witness::default() })]);
    let horizon = Horizon { system: "a".to_owned(), timeline: 1, lsn: 50, ..Horizon::default() };
    let point = Point { horizon, witnesses: witnesses(7) };
    let holds = |system: &str, fork, found: Witnesses| {
        let (ancestors, slot) = (Some(vec![(1, Lsn::new(fork))]), SlotPosition::default());
        let server =
            ServerIdentity { system_id: system.to_owned(), timeline: 2, ancestors, flush_lsn: Lsn::new(99), slot };
        keeps_transactions(&point, &found, &server, true)
    };
    assert!(holds("a", 50, witnesses(8)) && holds("b", 0, witnesses(7)));
    assert!(!holds("a", 49, witnesses(7)) && !holds("b", 50, witnesses(8)) && !holds("b", 50, Witnesses::new()));
}

#[test]
fn pruning_excuses_only_an_old_witness_under_a_young_horizon() {
    let is_excused = |witness_days: i64, horizon_days: i64| {
        let anchor = Bound { time_ms: NOW - horizon_days * DAY_MS, ..BOUND }.as_anchor();
        was_pruned(&Witness { time_ms: NOW - witness_days * DAY_MS, ..Witness::default() }, &anchor, 7 * DAY_MS, NOW)
    };
    assert_eq!([is_excused(9, 1), is_excused(6, 1), is_excused(9, 8)], [true, false, false]);
}

#[test]
fn a_backup_without_a_witness_must_be_younger_than_the_outbox_retention() {
    let is_doubtful = |is_restored, days: i64| {
        may_be_pruned_unseen(&Anchor { is_restored, ..BOUND.as_anchor() }, 7 * DAY_MS, NOW + days * DAY_MS)
    };
    assert_eq!([is_doubtful(true, 8), is_doubtful(true, 6), is_doubtful(false, 8)], [true, false, false]);
}
