//! The keys of an outbox's file that the connector needs although they are not settings of pillion's.
//!
//! They pass through the layers under a prefix that no user can set, and `pillion config` does not list them.

use pillion_cdc::internal::{Autocreate, DebeziumOutbox};
use pillion_cdc::{CaptureOptions, ConnectorConfig};

use super::{Entry, Translation};
use crate::config::layers::Settings;

const PREFIX: &str = "file:";
const NAME: &str = "file:name";
const TOPIC_PREFIX: &str = "file:topic.prefix";
const AUTOCREATE: &str = "file:publication.autocreate.mode";
const COLUMN_OPTIONS: [&str; 7] = [
    "file:binary.handling.mode",
    "file:decimal.handling.mode",
    "file:hstore.handling.mode",
    "file:interval.handling.mode",
    "file:time.precision.mode",
    "file:column.include.list",
    "file:column.exclude.list",
];

pub(in crate::config) fn is_internal(key: &str) -> bool {
    key.starts_with(PREFIX)
}

/// Gives a connector the keys of its file, if it has one.
pub(in crate::config) fn apply(settings: &Settings, config: &mut ConnectorConfig) {
    let value = |key| settings.get(key).map(|setting| setting.value.clone());
    let autocreate = match value(AUTOCREATE).map(|mode| mode.to_lowercase()).as_deref() {
        _ if config.capture.is_enabled() => return,
        None => return,
        Some("all_tables") => Autocreate::AllTables,
        Some("filtered") => Autocreate::Filtered,
        Some("no_tables") => Autocreate::NoTables,
        Some(_) => Autocreate::Disabled,
    };
    let column_options =
        COLUMN_OPTIONS.into_iter().filter_map(|key| Some((&key[PREFIX.len()..], value(key)?))).collect();
    DebeziumOutbox { name: value(NAME), topic_prefix: value(TOPIC_PREFIX), autocreate, column_options }
        .apply_to(config);
}

pub(super) fn translate(translation: &mut Translation) {
    for (key, in_file) in [(NAME, "name"), (TOPIC_PREFIX, "topic.prefix"), (TOPIC_PREFIX, "database.server.name")] {
        if let Some(value) = translation.peek(in_file).map(str::to_owned) {
            translation.set_default(key, &value);
        }
    }
    // A placeholder without a value allows nothing.
    let mode = translation.entries.remove(&AUTOCREATE[PREFIX.len()..]).map(|entry| entry.value.unwrap_or_default());
    translation.set_default(AUTOCREATE, mode.as_deref().unwrap_or("all_tables"));
    for key in COLUMN_OPTIONS {
        let Some((name, value)) = translation.take(&key[PREFIX.len()..]) else { continue };
        if let Some(Err(_)) = CaptureOptions::default().set(&key[PREFIX.len()..], &value) {
            translation.refuse(&name, "the value is not valid (docs/configuration.md); correct or remove it");
            continue;
        }
        translation.warn(format!("{name} is ignored; the connector checks at its start that no record depends on it"));
        translation.set(key, Entry { name, value: Ok(value) });
    }
}
