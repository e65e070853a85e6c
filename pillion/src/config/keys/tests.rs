use std::collections::HashSet;

use super::*;

#[test]
fn no_key_belongs_to_both_parts() {
    let distinct: HashSet<&str> = all().iter().map(|key| key.name).collect();
    assert_eq!(distinct.len(), all().len());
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
