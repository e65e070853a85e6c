//! The sections of recurring events, as users write them.

use crate::config::{Configuration, Layers, Part, Parts, effective};

const SERVICES: &str = r#"
    connector.orders = { postgres.url = "postgresql://u@db/orders", schedule.table = "later" }
    connector.billing = { postgres.url = "postgresql://u@db/billing", schedule.table = "later" }
    connector.mail = { postgres.url = "postgresql://u@db/mail" }
"#;
const SECTION: &str = r#"
    [recurring.invoices]
    cron = "0 3 1 * *"
    aggregate = "billing"
    type = "MonthEnded"
"#;

fn layers(file: &str, assignments: &[&str]) -> Layers {
    let (folder, mut layers) = (tempfile::tempdir().unwrap(), Layers::default());
    let path = folder.path().join("pillion.toml");
    std::fs::write(&path, file).unwrap();
    layers.add_file(&path);
    assignments.iter().for_each(|assignment| layers.add_set(assignment, &[Part::Connector]));
    layers
}

/// Each event as `connector/section/key`, or the problems.
fn events(layers: Layers) -> Result<Vec<String>, String> {
    let read = Configuration::read(layers, Parts { broker: false, connector: true }).map_err(|it| it.to_string())?;
    let events = read.connectors.iter().flat_map(|connector| {
        connector.config.schedule.recurring.iter().map(|it| format!("{}/{}/{}", connector.name(), it.name, it.key))
    });
    Ok(events.collect())
}

#[test]
fn an_event_belongs_to_the_named_service_or_to_the_only_one() {
    let file = format!("{SERVICES}{SECTION}");
    let named = layers(&file, &["recurring.invoices.service=orders", "recurring.invoices.key=all"]);
    assert_eq!(events(named).unwrap(), ["orders/invoices/all"]);
    let only = layers(&file, &["connector.orders.schedule.table=none"]);
    assert_eq!(events(only).unwrap(), ["billing/invoices/invoices"]);
    let top_level = layers(SECTION, &["postgres.url=postgresql://u@db/shop", "schedule.table=later"]);
    assert_eq!(events(top_level).unwrap(), ["default/invoices/invoices"]);
}

#[test]
fn a_selected_connector_keeps_only_its_own_events() {
    for (connector, count) in [("billing", 1), ("orders", 0), ("mail", 0)] {
        let mut layers = layers(&format!("{SERVICES}{SECTION}service = 'billing'"), &[]);
        layers.select(connector);
        assert_eq!(events(layers).unwrap().len(), count, "{connector}");
    }
}

#[test]
fn a_payload_can_be_a_table_and_the_environment_overrides_the_file() {
    let payload = "payload = { plan = 'pro', days = [1, 2.5], since = 2027-01-01, more.on = true }";
    let mut layers = layers(&format!("{SERVICES}{SECTION}service = 'billing'\n{payload}"), &[]);
    layers.add_environment([("PILLION_RECURRING_INVOICES_TIME_ZONE".to_owned(), "Asia/Tokyo".to_owned())].into_iter());
    let all = effective(layers).unwrap();
    let value = |key: &str| all.iter().find(|it| it.key == key).unwrap().value.clone().unwrap();
    assert_eq!(value("recurring.invoices.time.zone"), "Asia/Tokyo");
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&value("recurring.invoices.payload")).unwrap(),
        serde_json::json!({ "plan": "pro", "days": [1, 2.5], "since": "2027-01-01", "more": { "on": true } })
    );
}

#[test]
fn each_mistake_is_named_with_its_key() {
    let file = format!("{SERVICES}{SECTION}service = 'billing'");
    for (assignment, expected) in [
        ("cron=0 0 31 4 *", "never matches"),
        ("cron=every day", "is not a cron expression"),
        ("time.zone=Europe/Bonn", "`Europe/Bonn` is not a time zone"),
        ("time.zone=Etc/Unknown", "is not a time zone"),
        ("timezone=UTC", "its keys are cron, time.zone,"),
        ("payload={plan: 1}", "invalid JSON"),
        ("payload=[1]", "expected a JSON object"),
        (r#"payload={"scheduled_for": 1}"#, "rename yours"),
        (&format!(r#"payload={{"a": "{}"}}"#, "x".repeat(2 << 20)), "max.event.bytes"),
        ("service=shop", "no connector is named `shop`; use one of billing, orders"),
        ("service=mail", "set connector.mail.schedule.table"),
        ("aggregate=two words", "topic"),
        ("type=", "1 to 255 characters"),
    ] {
        let error = events(layers(&file, &[&format!("recurring.invoices.{assignment}")])).unwrap_err();
        let key = assignment.split('=').next().unwrap();
        assert!(error.contains(&format!("recurring.invoices.{key} (")) && error.contains(expected), "{error}");
    }
    for (file, expected) in [
        (format!("{SERVICES}[recurring.empty]"), "recurring.empty.cron: this key is required"),
        (format!("{SERVICES}{SECTION}"), "service: this key is required with several services"),
        (format!("postgres.url = 'postgresql://u@db/shop'{SECTION}"), "no connector has a table of scheduled events"),
        (format!("{file}\npayload.rate = nan"), "JSON cannot hold nan"),
        (format!("{file}\nkey = '${{env:UNSET_IN_THIS_TEST}}'"), "UNSET_IN_THIS_TEST is not set"),
        ("recurring.Monthly-Invoices.cron = '@daily'".to_owned(), "a name of 1 to 40 characters"),
    ] {
        let error = events(layers(&file, &[])).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
