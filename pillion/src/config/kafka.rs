//! Kafka's broker settings, from a `server.properties` or a container image's variables, translated to pillion's.
//!
//! A key that pillion has is taken. Keys that tune what pillion lacks (controllers, replication, thread pools) are
//! ignored, and a warning names them. Protective keys that pillion cannot enforce (plug-ins, delegation tokens, tiered
//! storage) are refused with the reason, unless they have Kafka's default. An unknown key is refused as in a TOML file.
//! Invariant: no message repeats a value, which may be a password.

mod bitnami;
pub(super) mod environment;
mod escapes;
mod jaas;
mod jvm;
mod known;
mod listeners;
mod secrets;
pub(super) mod topics;

use std::collections::BTreeMap;

use super::keys::{self, ADVERTISED_LISTENERS, LISTENERS, LOG_DIRS};
use super::properties::{self, Pairs};
use super::{debezium, redaction};
use known::Handling;

pub(super) use known::{asks_for_nothing, broker_keys, explanation};
use listeners::ListenerRoles;

/// The largest values that pillion takes, of keys that Kafka lets go higher. They are limits, so a lower one is safe.
const CEILINGS: [(&str, i64); 5] = [
    ("max.incremental.fetch.session.cache.slots", 1_000_000),
    ("num.recovery.threads.per.data.dir", 256),
    ("offset.metadata.max.bytes", 1 << 20),
    ("socket.request.max.bytes", 1 << 30),
    ("socket.send.buffer.bytes", 1 << 30),
];

/// A hundred years in milliseconds, for a timeout that is turned off.
const NEVER_MS: i64 = 100 * 365 * 24 * 3_600_000;

/// A value of Kafka's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Property {
    /// The key or variable that set it, as messages may print it.
    pub(super) name: String,
    /// The value, trimmed.
    pub(super) value: String,
}

/// Properties by Kafka's keys.
type Properties = BTreeMap<String, Property>;

/// The translation of a file or of the environment.
#[derive(Debug, Default)]
pub(super) struct Translation {
    /// Values by pillion's keys, and those of unknown keys.
    pub(super) settings: Properties,
    /// The keys that are refused, with reasons.
    pub(super) problems: Vec<String>,
    /// The keys that are ignored or adjusted.
    pub(super) warnings: Vec<String>,
}

/// The parts of Kafka's settings that apply to later layers too, because Kafka's images join them into one file.
#[derive(Debug, Default)]
pub(super) struct Context {
    pub(super) roles: ListenerRoles,
    /// `config.providers`, and the keys that start with it.
    providers: Pairs,
}

/// Translates the text of a `server.properties`.
pub(super) fn read(text: &str, context: &mut Context) -> Translation {
    let pairs = match properties::parse(text) {
        Ok(pairs) => pairs,
        Err(problem) => return Translation { problems: vec![problem], ..Translation::default() },
    };
    let property = |(key, value): (String, String)| {
        let property = Property { name: redaction::key_name(&key, &value, text), value: value.trim().to_owned() };
        (key, property)
    };
    let given: Properties = pairs.into_iter().map(property).collect();
    let cluster = other_nodes(&given);
    let mut translation = translate(given, context);
    translation.warnings.extend(cluster.into_iter().chain(properties::dropped_backslash(text)));
    translation
}

fn translate(mut given: Properties, Context { roles, providers }: &mut Context) -> Translation {
    let mut translation = Translation::default();
    translation.resolve_placeholders(&mut given, providers);
    rename_old_keys(&mut given);
    listeners::replace_host_and_port(&mut given);
    roles.take_from(&mut given);
    let (mut ignored, mut replicated) = (Vec::new(), Vec::new());
    // Confluent's brokers have a schema registry too. In pillion, only a connector that captures tables has one.
    let has_capture = given.keys().any(|key| key.rsplit('.').next() == Some(keys::CAPTURE));
    for (key, mut property) in given {
        let is_for_registry = !has_capture && key.starts_with("schema.registry.");
        let handling = if roles.is_for_controller(&key) || is_for_registry {
            Handling::Ignored
        } else {
            known::handling(&key, &property.value)
        };
        match handling {
            Handling::Setting => {
                if key == LISTENERS || key == ADVERTISED_LISTENERS {
                    property.value = roles.for_clients(&property.value, key == ADVERTISED_LISTENERS);
                }
                translation.adjust_number(&key, &mut property);
                translation.settings.insert(key, property);
            }
            Handling::Satisfied => {}
            Handling::Ignored => ignored.push(property.name),
            Handling::SingleCopy => replicated.push(property.name),
            Handling::Refused(reason) => translation.problems.push(format!("{}: {reason}", property.name)),
        }
    }
    for (names, reason) in [
        (ignored, "ignored, because they tune parts of Kafka that pillion does not have"),
        (replicated, "pillion keeps one copy of each partition, or with --cluster one on each member, despite"),
    ] {
        if !names.is_empty() {
            translation.warnings.push(format!("{reason}: {}", names.join(", ")));
        }
    }
    translation
}

impl Translation {
    /// Resolves `${provider:…}` (KIP-421), which Kafka does only if `config.providers` is set.
    fn resolve_placeholders(&mut self, given: &mut Properties, providers: &mut Pairs) {
        let own = given.iter().filter(|(key, _)| key.starts_with("config.providers"));
        providers.extend(own.map(|(key, property)| (key.clone(), property.value.clone())));
        if providers.get("config.providers").is_none_or(String::is_empty) {
            return;
        }
        given.retain(|key, property| {
            let resolved = debezium::resolve(key, &property.value, providers);
            let resolved = resolved.map_err(|reason| self.problems.push(format!("{}: {reason}", property.name)));
            resolved.map(|value| value.trim().clone_into(&mut property.value)).is_ok()
        });
    }

    /// Maps a number that Kafka takes and pillion does not to pillion's nearest.
    fn adjust_number(&mut self, key: &str, property: &mut Property) {
        let Ok(number) = property.value.parse::<i64>() else { return };
        let ceiling = CEILINGS.iter().find(|(known, ceiling)| *known == key && number > *ceiling);
        let adjusted = match (key, ceiling) {
            (_, Some(&(_, ceiling))) => {
                self.warnings.push(format!("{} is lowered to {ceiling}, pillion's maximum", property.name));
                ceiling
            }
            ("connections.max.idle.ms", _) if !(0..=NEVER_MS).contains(&number) => NEVER_MS,
            ("queued.max.request.bytes", _) if !(1..=1 << 40).contains(&number) => -1,
            ("log.retention.ms" | "log.retention.minutes" | "log.retention.hours", _) => number.max(-1),
            _ => return,
        };
        property.value = adjusted.to_string();
    }
}

/// `broker.id` and `log.dir` apply where `node.id` and `log.dirs` are not set. An id of -1 leaves the choice to the broker.
fn rename_old_keys(given: &mut Properties) {
    for (old, new) in [("broker.id", "node.id"), ("log.dir", LOG_DIRS)] {
        if let Some(property) = given.remove(old).filter(|property| property.value != "-1") {
            given.entry(new.to_owned()).or_insert(property);
        }
    }
}

/// The message for settings that describe one node of several.
fn other_nodes(given: &Properties) -> Option<String> {
    let quorum = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"];
    let several =
        quorum.iter().filter_map(|key| given.get(*key)).find(|list| list.value.trim_matches(',').contains(','))?;
    Some(format!(
        "{} lists several nodes, but pillion has no controller quorum; remove this setting, and run one broker or form \
         a replica set (see `pillion cluster --help`)",
        several.name
    ))
}

/// Whether `key` is a key of pillion's broker.
fn is_own_broker_key(key: &str) -> bool {
    keys::listeners::is_shared(key) || keys::find(key).is_some_and(|(_, part)| part == keys::Part::Broker)
}

#[cfg(test)]
mod tests;
