//! The rules for hazards to a database.

use super::*;

const URL: &str = "postgresql://app@db:5432/shop";
const COPY: &str = "pillion_backup_0123abcd_7";

fn slot(name: &str, mebibytes: u64) -> Slot {
    Slot { name: name.into(), retained_bytes: mebibytes << 20, ..Slot::default() }
}

fn primary(slots: impl Into<Vec<Slot>>) -> Inventory {
    Inventory { urls: vec![URL.into()], slots: slots.into(), ..Inventory::default() }
}

/// The problems of connector `a` with these settings, a subscription, and connector `b` of another database.
fn found(settings: &[(&str, &str)], slots_without_backups: Vec<&str>, databases: &[Inventory]) -> String {
    let [mut own, other] =
        [URL, "postgresql://app@other/shop"].map(|url| ConnectorConfig::new(url.parse().unwrap(), Vec::new()));
    settings.iter().for_each(|(key, value)| own.set(key, value).unwrap());
    let subscription = SubscriptionConfig::new("s", own.postgres.clone());
    let users = DatabaseUsers {
        connectors: vec![("a", &own), ("b", &other)],
        subscriptions: vec![&subscription],
        slots_without_backups,
    };
    let line = |one: &Problem| {
        format!("{} {} {}{}", one.severity.name(), one.code, one.subject, one.delay.map_or("", |_| " later"))
    };
    Vec::from_iter(users.problems(databases).iter().map(line)).join("; ")
}

fn of_slots(slots: impl Into<Vec<Slot>>) -> String {
    found(&[], Vec::new(), &[primary(slots)])
}

#[test]
fn retained_wal_is_reported_once_for_its_connector() {
    let warning = "warning wal-retained connector a";
    assert_eq!(of_slots([slot("pillion", 1000), slot(COPY, 1000)]), "");
    assert_eq!(of_slots([slot("pillion", 1), slot(COPY, 2000)]), warning);
    assert_eq!(of_slots([slot("pillion", 2000), slot(COPY, 3000)]), warning);
    let near = Slot { spare_bytes: Some(10 << 20), ..slot("pillion", 90) };
    assert_eq!(of_slots([near, slot(COPY, 3000)]), "critical wal-retained connector a");
    let standby = Inventory { is_standby: true, ..primary([slot("pillion", 2000), slot("pillion_other", 1)]) };
    assert_eq!(found(&[], Vec::new(), &[primary([slot("pillion", 1)]), standby]), warning);
}

#[test]
fn a_slot_is_not_abandoned_while_another_process_uses_it_or_restarts() {
    let copy = || slot("pillion_x_backup_0123abcd_1", 1);
    let idle = |idle_seconds| Slot { idle_seconds, ..slot("pillion_x", 1) };
    assert_eq!(of_slots([Slot { is_active: true, ..slot("pillion_x", 2000) }, copy(), slot("debezium", 2000)]), "");
    assert_eq!(of_slots([idle(Some(30)), copy()]), "");
    assert_eq!(of_slots([idle(Some(600))]), "warning slot-abandoned slot pillion_x");
    assert_eq!(of_slots([idle(None)]), "warning slot-abandoned slot pillion_x later");
}

#[test]
fn a_slot_is_abandoned_in_a_database_that_has_left_the_configuration() {
    let other = |name| Slot { other_database: Some("billing".into()), idle_seconds: Some(600), ..slot(name, 1) };
    let used = Slot { is_active: true, ..other("pillion_staging") };
    let other_slots = vec![other("pillion_billing"), other("debezium"), used];
    let databases = [Inventory { other_slots, ..primary([slot("pillion", 1)]) }];
    assert_eq!(found(&[], Vec::new(), &databases), "warning slot-abandoned slot pillion_billing");
}

#[test]
fn a_connector_abandons_its_slot_by_polling_and_its_copy_by_taking_no_backups() {
    let polling = [("source.mode", "polling"), ("slot.name", "own")];
    assert_eq!(found(&polling, Vec::new(), &[primary([slot("own", 2000)])]), "warning slot-abandoned slot own later");
    let abandoned = format!("warning slot-abandoned slot {COPY} later");
    assert_eq!(found(&[], vec!["pillion"], &[primary([slot("pillion", 1), slot(COPY, 2000)])]), abandoned);
    assert_eq!(of_slots([slot(COPY, 1)]), abandoned);
}

#[test]
fn a_table_is_reported_unless_this_process_or_another_serves_it() {
    for (name, outbox, idle_seconds, expected) in [
        ("received_events", None, Some(600), ""),
        ("t", None, Some(30), ""),
        ("t", None, Some(600), "warning subscription-missing table public.t"),
        ("t", None, None, "warning subscription-missing table public.t later"),
        ("timers", Some("public.outbox"), Some(600), ""),
        ("second", Some("public.outbox"), Some(600), ""),
        ("t", Some("public.outbox"), Some(0), "warning timers-unconfigured table public.t"),
        ("t", Some("public.outbox"), Some(600), "critical timers-unconfigured table public.t"),
        ("t", Some("other.outbox"), Some(30), ""),
        ("t", Some("other.outbox"), Some(600), "warning timers-unconfigured table public.t"),
    ] {
        let table = Table {
            schema: "public".into(),
            name: name.into(),
            outbox: outbox.map(Into::into),
            idle_seconds,
            subscription: None,
        };
        let database = Inventory { tables: vec![table], ..primary([]) };
        let setting = if name == "t" { "none" } else { "timers" };
        assert_eq!(found(&[("schedule.table", setting)], Vec::new(), &[database]), expected);
    }
}

#[test]
fn a_second_table_for_the_same_outbox_is_reported() {
    let outbox = || Some("public.outbox".into());
    let table = |name: &str| Table {
        schema: "public".into(),
        name: name.into(),
        outbox: outbox(),
        idle_seconds: Some(0),
        subscription: None,
    };
    let database = Inventory { tables: vec![table("timers"), table("old")], ..primary([]) };
    assert_eq!(
        found(&[("schedule.table", "timers")], Vec::new(), &[database]),
        "warning timers-unconfigured table public.old"
    );
}
