//! The keys of a Debezium file that the connector needs although they are not settings of pillion's.
//!
//! They pass through the layers under a prefix that no user can set, and `pillion config` does not list them.

use pillion_cdc::{Autocreate, CaptureOptions, ConnectorConfig, DebeziumOutbox};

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
        None => return,
        Some("all_tables") => Autocreate::AllTables,
        Some("filtered") => Autocreate::Filtered,
        Some("no_tables") => Autocreate::NoTables,
        Some(_) => Autocreate::Disabled,
    };
    if config.capture.is_enabled() {
        if value(crate::config::keys::AUTO_INIT).as_deref() != Some("false") {
            config.table_autocreate = Some(autocreate);
        }
        return;
    }
    let column_options =
        COLUMN_OPTIONS.into_iter().filter_map(|key| Some((&key[PREFIX.len()..], value(key)?))).collect();
    config.debezium =
        Some(DebeziumOutbox { name: value(NAME), topic_prefix: value(TOPIC_PREFIX), autocreate, column_options });
}

/// Whether these settings of a connector come from a Debezium file.
pub(in crate::config) fn has_file(settings: &Settings) -> bool {
    settings.contains_key(AUTOCREATE)
}

/// Takes `publication.autocreate.mode`, which applies to both kinds of connector.
pub(super) fn translate_autocreate(translation: &mut Translation) {
    let Some(Entry { name, value }) = translation.entries.remove(&AUTOCREATE[PREFIX.len()..]) else {
        return translation.set_default(AUTOCREATE, "all_tables");
    };
    let mode = value.unwrap_or_default().to_lowercase();
    if !["all_tables", "filtered", "no_tables", "disabled"].contains(&mode.as_str()) {
        translation
            .warn(format!("{name} is not all_tables, filtered, no_tables or disabled, so no publication is created"));
    }
    translation.set_default(AUTOCREATE, &mode);
}

pub(super) fn translate(translation: &mut Translation) {
    for (key, in_file) in [(NAME, "name"), (TOPIC_PREFIX, "topic.prefix"), (TOPIC_PREFIX, "database.server.name")] {
        if let Some(value) = translation.peek(in_file).map(str::to_owned) {
            translation.set_default(key, &value);
        }
    }
    for key in COLUMN_OPTIONS {
        let Some((name, value)) = translation.take(&key[PREFIX.len()..]) else { continue };
        if let Some(Err(_)) = CaptureOptions::default().set(&key[PREFIX.len()..], &value) {
            translation.refuse(&name, "the value is not valid (docs/configuration.md); correct or remove it");
            continue;
        }
        let is_applied = matches!(
            (&key[PREFIX.len()..], value.to_lowercase().as_str()),
            ("binary.handling.mode", _)
                | ("decimal.handling.mode", "string" | "double")
                | ("time.precision.mode", "connect")
        );
        if !is_applied {
            translation
                .warn(format!("{name} is ignored; the connector checks at its start that no record depends on it"));
        }
        translation.set(key, Entry { name, value: Ok(value) });
    }
}
