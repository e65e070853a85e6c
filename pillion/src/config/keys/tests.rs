use std::collections::HashSet;

use pillion_cdc::{ConfigError, ConnectorConfig};
use pillion_client::SecurityConfig;

use super::*;

#[test]
fn no_key_belongs_to_both_parts() {
    let distinct: HashSet<&str> = all().iter().map(|key| key.name).collect();
    assert_eq!(distinct.len(), all().len());
}

/// Keys of the connector that it knows nothing of: they are read before it.
fn is_read_before(key: &str) -> bool {
    [POSTGRES_URL, AUTO_INIT].contains(&key) || DATABASE_KEYS.iter().any(|(own, _)| *own == key)
}

fn connector_keys() -> impl Iterator<Item = &'static Key> {
    all().iter().filter(|key| key.part == Part::Connector && !is_read_before(key.name))
}

fn connector() -> ConnectorConfig {
    ConnectorConfig::new("postgresql://somebody@localhost/shop".parse().unwrap(), vec![DEFAULT_BOOTSTRAP.to_owned()])
}

#[test]
fn the_connector_knows_every_key_listed_for_it() {
    let mut config = connector();
    for key in connector_keys() {
        let outcome = config.set(key.name, "1");
        assert!(
            !matches!(outcome, Err(ConfigError::Unknown(_))),
            "{} is listed and the connector refuses it",
            key.name
        );
    }
    let security: Vec<&str> = security::KEYS.iter().map(|key| key.name).collect();
    assert_eq!(security, SecurityConfig::keys().collect::<Vec<_>>());
}

#[test]
fn the_connector_falls_back_to_the_defaults_of_the_table() {
    // Rules for topics are kept as they were given.
    for key in connector_keys().filter(|key| !key.name.starts_with("topic.creation.")) {
        let Some(default) = key.default else { continue };
        let mut config = connector();
        config.set(key.name, default).unwrap();
        assert_eq!(format!("{config:?}"), format!("{:?}", connector()), "{}", key.name);
    }
    assert_eq!(connector().topic_creation.of("any").partitions.to_string(), "-1");
    assert!(!connector().auto_init);
}

#[test]
fn a_key_that_is_secret_is_listed_as_a_password() {
    for key in security::KEYS {
        assert_eq!(key.kind == "password", SecurityConfig::is_secret(key.name), "{}", key.name);
    }
}

#[test]
fn keys_are_found_by_their_name_in_the_environment() {
    assert_eq!(variable("PILLION_NUM_PARTITIONS"), Variable::Key("num.partitions"));
    assert_eq!(variable("PILLION_ROUTE_TOPIC_REPLACEMENT"), Variable::Key("route.topic.replacement"));
    assert_eq!(variable("PILLION_DATA_DIR"), Variable::Key(LOG_DIRS));
    assert_eq!(variable("PILLION_NUM_PARTITONS"), Variable::Unknown);
    let of_topics = Variable::Key("topic.creation.default.retention.ms");
    assert_eq!(variable("PILLION_TOPIC_CREATION_DEFAULT_RETENTION_MS"), of_topics);
    assert_eq!(variable("PILLION_LOG"), Variable::Ignored);
}

#[test]
fn a_mask_in_the_environment_keeps_the_case_of_its_salt() {
    let hash = "column.mask.hash.v2.SHA-256.with.salt.Ab_c";
    assert_eq!(variable("PILLION_COLUMN_MASK_HASH_V2_SHA_256_WITH_SALT_Ab_c"), Variable::Key(hash));
    let named = variable("PILLION_CONNECTOR_A_B_COLUMN_MASK_HASH_V2_SHA_256_WITH_SALT_Ab_c");
    assert_eq!(named, Variable::Named("a_b".to_owned(), hash));
    assert_eq!(variable("PILLION_COLUMN_TRUNCATE_TO_8_CHARS"), Variable::Key("column.truncate.to.8.chars"));
    assert_eq!(variable("PILLION_column_mask_hash_v2_MD5_with_salt_Ab"), Variable::Unknown);
    assert!(capture::KEYS.iter().all(|key| ConnectorConfig::is_table_option(key.name)));
}

#[test]
fn what_kubernetes_adds_for_a_service_called_pillion_is_ignored() {
    for name in [
        "PILLION_BROKER_SERVICE_HOST",
        "PILLION_BROKER_SERVICE_PORT_KAFKA",
        "PILLION_BROKER_PORT",
        "PILLION_BROKER_PORT_9092_TCP_ADDR",
        "PILLION_SERVICE_HOST",
        "PILLION_SERVICE_PORT",
        "PILLION_SERVICE_PORT_KAFKA",
        "PILLION_PORT",
        "PILLION_PORT_9092_TCP",
        "PILLION_PORT_9092_TCP_ADDR",
    ] {
        assert_eq!(variable(name), Variable::Ignored, "{name}");
    }
    assert_eq!(variable("PILLION_PORTS"), Variable::Unknown);
    assert_eq!(variable("PILLION_PORT_RANGE"), Variable::Unknown);
}

#[test]
fn a_mistyped_key_is_answered_with_the_nearest() {
    assert_eq!(suggestion("num.partitons"), "did you mean num.partitions?");
    assert_eq!(suggestion("publication"), "did you mean publication.name?");
    assert_eq!(variable_suggestion("PILLION_DATADIR"), "did you mean PILLION_DATA_DIR?");
    assert_eq!(suggestion("zookeeper"), "`pillion config` lists every key");
}

#[test]
fn every_variable_that_our_own_deployments_set_is_known() {
    let deployments = [
        include_str!("../../../../deploy/systemd/pillion.service"),
        include_str!("../../../../deploy/kubernetes/sidecar.yaml"),
        include_str!("../../../../deploy/kubernetes/shared-broker.yaml"),
    ];
    let words = deployments.iter().flat_map(|text| text.split(|c: char| !c.is_ascii_uppercase() && c != '_'));
    for name in words.filter(|word| word.strip_prefix("PILLION_").is_some_and(|rest| !rest.is_empty())) {
        assert_ne!(variable(name), Variable::Unknown, "{name}");
    }
}
