//! A broker's loggers (KIP-412): levels told and changed. They are the process's, so each test has loggers of its own.

use pillion_wire::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use pillion_wire::messages::{AlterConfigsRequest, IncrementalAlterConfigsRequest, alter_configs};

use crate::support::{Client, TestBroker};

const BROKER_LOGGER: i8 = 8;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

const INVALID_CONFIG: i16 = 40;
const INVALID_REQUEST: i16 = 42;

type Change<'a> = (&'a str, i8, Option<&'a str>);

fn alter_at(client: &mut Client, node: &str, changes: &[Change<'_>], validate_only: bool) -> i16 {
    let change = |(name, config_operation, value): &Change<'_>| AlterableConfig {
        name: (*name).to_owned(),
        config_operation: *config_operation,
        value: value.map(str::to_owned),
    };
    let configs = changes.iter().map(change).collect();
    let resource = AlterConfigsResource { resource_type: BROKER_LOGGER, resource_name: node.to_owned(), configs };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only };
    client.call(&request, 1).responses[0].error_code
}

fn alter(client: &mut Client, changes: &[Change<'_>]) -> i16 {
    alter_at(client, "1", changes, false)
}

fn level(client: &mut Client, logger: &str) -> Option<String> {
    super::configs::described(client, BROKER_LOGGER, "1").get(logger).and_then(|config| config.value.clone())
}

#[test]
fn every_logger_is_told_with_its_level() {
    let broker = TestBroker::fresh(&[]);
    let mut client = broker.client();
    let loggers = super::configs::described(&mut client, BROKER_LOGGER, "1");
    for name in ["root", "pillion_broker", "pillion_broker::api::network", "pillion_cdc"] {
        let told = loggers.get(name).unwrap_or_else(|| panic!("{name} in {:?}", loggers.keys()));
        assert_eq!((told.config_source, told.read_only, told.is_sensitive), (6, false, false), "{name}");
        assert!(told.value.is_some() && told.synonyms.is_empty(), "{name}");
    }
}

#[test]
fn a_level_is_set_holds_for_what_is_below_and_is_taken_back() {
    let broker = TestBroker::fresh(&[]);
    let mut client = broker.client();
    let before = level(&mut client, "pillion_broker::coordinator::groups");
    assert_eq!(alter(&mut client, &[("pillion_broker::coordinator::groups", SET, Some("TRACE"))]), 0);
    assert_eq!(level(&mut client, "pillion_broker::coordinator::groups").as_deref(), Some("TRACE"));
    assert_eq!(
        alter(&mut client, &[("pillion_broker::coordinator::groups::shard", SET, Some("FATAL"))]),
        0,
        "no line at all"
    );
    assert_eq!(level(&mut client, "pillion_broker::coordinator::groups::shard").as_deref(), Some("FATAL"));
    let both = [
        ("pillion_broker::coordinator::groups::shard", DELETE, None),
        ("pillion_broker::coordinator::groups", DELETE, None),
    ];
    assert_eq!(alter(&mut client, &both), 0);
    assert_eq!(level(&mut client, "pillion_broker::coordinator::groups"), before);
    assert_eq!(
        level(&mut client, "pillion_broker::coordinator::groups::shard"),
        None,
        "it is no longer one of its own"
    );
}

#[test]
fn what_cannot_be_changed_changes_nothing() {
    let broker = TestBroker::fresh(&[]);
    let mut client = broker.client();
    let name = "pillion_broker::partition::sync";
    let before = level(&mut client, name);
    for (other, code) in [
        (("kafka.server.KafkaApis", SET, Some("DEBUG")), INVALID_CONFIG),
        (("pillion_broker::storage::log", SET, Some("debug")), INVALID_CONFIG),
        (("pillion_broker::storage::log", SET, Some("LOUD")), INVALID_CONFIG),
        (("pillion_broker::storage::log", SET, None), INVALID_REQUEST),
        (("pillion_broker::storage::log", APPEND, Some("DEBUG")), INVALID_REQUEST),
        (("pillion_broker::storage::log", SUBTRACT, Some("DEBUG")), INVALID_REQUEST),
        (("root", DELETE, None), INVALID_REQUEST),
        ((name, SET, Some("DEBUG")), INVALID_REQUEST),
    ] {
        assert_eq!(alter(&mut client, &[(name, SET, Some("TRACE")), other]), code, "{other:?}");
        assert_eq!(level(&mut client, name), before, "{other:?}");
    }
    for node in ["99", "", "one"] {
        assert_eq!(alter_at(&mut client, node, &[(name, SET, Some("TRACE"))], false), INVALID_REQUEST, "{node:?}");
    }
    assert_eq!(alter_at(&mut client, "1", &[(name, SET, Some("TRACE"))], true), 0, "it could be");
    assert_eq!(level(&mut client, name), before);
}

#[test]
fn levels_are_not_replaced_all_at_once() {
    let broker = TestBroker::fresh(&[]);
    let config = alter_configs::AlterableConfig { name: "root".to_owned(), value: Some("INFO".to_owned()) };
    let resource = alter_configs::AlterConfigsResource {
        resource_type: BROKER_LOGGER,
        resource_name: "1".to_owned(),
        configs: vec![config],
    };
    let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
    assert_eq!(broker.client().call(&request, 2).responses[0].error_code, INVALID_REQUEST);
}
