//! Checks every key against `tests/outcomes.jsonl`, the record of its outcome for valid, boundary and invalid values.
//!
//! A line is `[scope, key, {outcome: [value, …]}]`. The outcome is the value as it is shown, or `error:` and the
//! messages. To record a new key, add a line with any outcome, and copy the line that the failing test prints.

mod forms;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pillion_broker::{Broker, BrokerConfig};
use pillion_cdc::ConnectorConfig;
use pillion_client::{
    Admin, AdminError, Client, ClientConfig, ConfigChange, ConfigOperation, ConfigResource, NewTopic,
};

use super::{Layers, Part, effective, keys};

/// The name of the topic and of the group whose settings are changed.
const RESOURCE: &str = "recorded";

type Outcomes = BTreeMap<String, BTreeSet<String>>;

fn recorded() -> Vec<(String, String, Outcomes)> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/config/tests/outcomes.jsonl");
    std::fs::read_to_string(path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The outcome of `pillion config --set key=value`.
fn configure(key: &str, value: &str) -> Result<String, String> {
    let tables = ["capture=tables", "table.include.list=orders"].into_iter();
    let assignment = format!("{key}={value}");
    let mut layers = Layers::default();
    if key.starts_with("database.") && key != "database.user" {
        // Without a user, the outcome would depend on whether the environment has a login name.
        layers.add_set("database.user=shop", &[Part::Connector]);
    }
    for assignment in tables.filter(|_| ConnectorConfig::is_table_option(key)).chain([assignment.as_str()]) {
        layers.add_set(assignment, &[Part::Broker, Part::Connector, Part::Process]);
    }
    let settings = effective(layers).map_err(|error| error.problems.join(" | "))?;
    let name = super::redaction::without_salt(key);
    Ok(settings.into_iter().find(|setting| setting.key == name).unwrap().value.unwrap_or_default())
}

/// The outcome of IncrementalAlterConfigs, as DescribeConfigs shows it. The key is deleted again.
async fn alter(admin: &Admin, scope: &str, key: &str, value: &str) -> Result<String, String> {
    let topic = || ConfigResource::Topic(RESOURCE.to_owned());
    let apply = async |operation| {
        let changes = vec![ConfigChange { name: key.to_owned(), operation }];
        match scope {
            "topic" => admin.alter_configs_incremental(topic(), changes).await,
            _ => admin.alter_group_settings(RESOURCE, changes).await,
        }
    };
    apply(ConfigOperation::Set(value.to_owned())).await.map_err(|error| match error {
        AdminError::Refused { code, message, .. } => format!("{code:?}: {}", message.unwrap_or_default()),
        other => panic!("{other}"),
    })?;
    let shown = if scope == "topic" {
        let entries = admin.describe_configs(vec![topic()]).await.unwrap().remove(0).result.unwrap();
        entries.into_iter().find(|entry| entry.name == key).unwrap().value
    } else {
        admin.group_settings(RESOURCE).await.unwrap().into_iter().find(|entry| entry.name == key).unwrap().value
    };
    apply(ConfigOperation::Delete).await.unwrap();
    Ok(shown.unwrap_or_default())
}

/// Replaces the key and the value with placeholders, so that similar outcomes share an entry.
fn generalized(outcome: Result<String, String>, key: &str, value: &str) -> String {
    match outcome {
        Ok(shown) if shown == value => "$value".to_owned(),
        Ok(shown) => shown,
        Err(message) => format!("error: {}", message.replace(key, "$key"))
            .replace(&format!("`{value}`"), "`$value`")
            .replace(&format!("={value} is"), "=$value is")
            .replace(&format!("value {value} of"), "value $value of"),
    }
}

#[tokio::test]
async fn every_key_has_its_recorded_outcomes() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = BrokerConfig::new(directory.path(), "127.0.0.1:0");
    config.free_bytes_min = Some(0);
    let broker = Broker::start(config).await.unwrap();
    let config = ClientConfig { bootstrap_servers: vec![broker.address().to_string()], ..ClientConfig::default() };
    let client = Client::connect(config).await.unwrap();
    let admin = client.admin();
    admin.create_topics(vec![NewTopic::new(RESOURCE)], Duration::from_secs(30)).await.unwrap();

    let mut changed = Vec::new();
    for (scope, key, expected) in recorded() {
        let mut actual = Outcomes::new();
        for value in expected.values().flatten() {
            let outcome =
                if scope == "config" { configure(&key, value) } else { alter(&admin, &scope, &key, value).await };
            actual.entry(generalized(outcome, &key, value)).or_default().insert(value.clone());
        }
        if actual != expected {
            changed.push(serde_json::to_string(&(scope, key, actual)).unwrap());
        }
    }
    client.shutdown().await;
    broker.shutdown().await.unwrap();
    assert!(changed.is_empty(), "these outcomes differ from the record:\n{}\n", changed.join("\n"));
}

/// These rows only describe their keys, which other code applies.
#[test]
fn the_connector_has_the_defaults_that_its_descriptive_rows_declare() {
    let declared = |name: &str| keys().iter().find(|key| key.name == name).unwrap().default;
    let config = ConnectorConfig::new("postgresql://app@localhost/shop".parse().unwrap(), Vec::new());
    let topic = config.topic_creation.of("any");
    assert_eq!(config.auto_init.to_string(), declared("auto.init"));
    assert_eq!(topic.partitions.to_string(), declared("topic.creation.default.partitions"));
    assert_eq!(topic.replication_factor.to_string(), declared("topic.creation.default.replication.factor"));
}

#[test]
fn every_key_is_recorded() {
    let recorded: Vec<_> = recorded().into_iter().filter(|(scope, ..)| scope == "config").collect();
    for key in keys() {
        assert!(recorded.iter().any(|(_, name, _)| name == key.name), "{} is not in outcomes.jsonl", key.name);
    }
}
