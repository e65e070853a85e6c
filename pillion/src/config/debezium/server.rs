//! Debezium Server's `application.properties`: Quarkus profiles, overrides from the environment, and the prefixes
//! under which it has Kafka Connect's keys.

use pillion_cdc::ConnectorConfig;

use super::placeholders::{self, Environment, environment_name};
use super::{Entry, Pairs, Translation};
use crate::config::keys;

/// The profile that Debezium Server runs with.
const PROFILE: &str = "%prod.";

/// The sections that variables such as `DEBEZIUM_SOURCE_DATABASE_PASSWORD` override.
const SECTIONS: [&str; 5] =
    ["debezium.source.", "debezium.sink.", "debezium.format.", "debezium.transforms", "debezium.predicates"];

/// Debezium Server's prefixes and Kafka Connect's. The first that fits counts.
const PREFIXES: [(&str, &str); 8] = [
    ("debezium.source.", ""),
    ("debezium.transforms", "transforms"),
    ("debezium.predicates", "predicates"),
    ("debezium.sink.kafka.producer.", "producer.override."),
    ("debezium.format.key", "key.converter"),
    ("debezium.format.value", "value.converter"),
    ("debezium.format.header", "header.converter"),
    ("debezium.format.", "converter."),
];

/// Whether only Debezium Server has this key.
pub(super) fn is_key(key: &str) -> bool {
    let key = key.strip_prefix(PROFILE).unwrap_or(key);
    SECTIONS.iter().any(|section| key.starts_with(section))
}

/// Loads the file's entries under Kafka Connect's keys.
pub(super) fn load(pairs: Pairs, environment: &Environment, translation: &mut Translation) {
    let pairs = effective(pairs, environment);
    // In an outbox's file, a key such as `topic.prefix` without Debezium's prefix is a variable of the file's own.
    let is_outbox = pairs.values().any(|value| value.trim().ends_with("EventRouter"));
    let is_for_tables = |name: &str| name == keys::CAPTURE || ConnectorConfig::is_table_option(name);
    let is_pillions = |name: &str| {
        keys::find(name).is_some() && !super::is_converter_key(name) && !(is_outbox && is_for_tables(name))
    };
    for (name, value) in &pairs {
        let entry = Entry { name: name.clone(), value: placeholders::resolve_server(name, value, &pairs, environment) };
        let renamed = PREFIXES.iter().find_map(|(own, connect)| Some(format!("{connect}{}", name.strip_prefix(own)?)));
        match renamed {
            Some(key) => translation.load(key, entry),
            None if name == "debezium.sink.type" => {
                if !entry.value.is_ok_and(|sink| sink.trim().eq_ignore_ascii_case("kafka")) {
                    translation.refuse(name, "pillion publishes to Kafka only; set it to kafka");
                }
            }
            None if is_pillions(name) => translation.load(name.clone(), entry),
            None if name.starts_with("debezium.") && !is_key(name) => translation.load(name.clone(), entry),
            // Quarkus' settings, other profiles, other sinks, and the user's own variables.
            None => {
                let name = translation.printable_name(&entry);
                translation.ignored.push(name);
            }
        }
    }
}

/// Applies the profile, and then the environment, to the file's keys.
fn effective(pairs: Pairs, environment: &Environment) -> Pairs {
    let (profile, mut pairs): (Pairs, Pairs) = pairs.into_iter().partition(|(key, _)| key.starts_with(PROFILE));
    pairs.extend(profile.into_iter().map(|(key, value)| (key[PROFILE.len()..].to_owned(), value)));
    for (variable, value) in environment {
        let dotted = variable.to_lowercase().replace('_', ".");
        if is_key(&dotted) {
            let in_file = pairs.keys().find(|key| environment_name(key) == *variable).cloned();
            pairs.insert(in_file.unwrap_or(dotted), value.clone());
        }
    }
    pairs
}
