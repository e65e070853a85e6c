//! A file without the outbox event router, which becomes a connector with `capture=tables`.

use pillion_cdc::ConnectorConfig;

use super::chain::{self, FLATTEN_OPTIONS};
use super::known::{self, Handling};
use super::{Entry, Translation, formats, simple_name};
use crate::config::keys::{self, CAPTURE, SNAPSHOT_MODE, TABLE_INCLUDE_LIST, TOPIC_PREFIX, fits};

/// Keys of earlier Debezium releases, and their current names.
const RENAMED: [(&str, &str); 9] = [
    ("database.server.name", TOPIC_PREFIX),
    ("table.whitelist", TABLE_INCLUDE_LIST),
    ("table.blacklist", "table.exclude.list"),
    ("schema.whitelist", "schema.include.list"),
    ("schema.blacklist", "schema.exclude.list"),
    ("column.whitelist", "column.include.list"),
    ("column.blacklist", "column.exclude.list"),
    ("heartbeat.topics.prefix", "topic.heartbeat.prefix"),
    ("toasted.value.placeholder", "unavailable.value.placeholder"),
];

const JAVA: &str = "Java classes cannot be run; remove this key if the records are correct without it";
const PARTIAL_SNAPSHOT: &str = "pillion snapshots every row of every captured table; remove this key, or set \
                                snapshot.mode=no_data and request tables or key ranges with `pillion cdc snapshot TABLE`";

/// Keys that are refused, the endings of the values with which they are ignored instead, and the reason.
const REFUSED: &[(&str, &[&str], &str)] = &[
    ("message.prefix.include.list", &[], "pillion writes no .message topic; remove this key"),
    ("post.processors", &[], "Java plugins cannot be run; unavailable.value.mode=reselect reads TOAST values again"),
    ("sanitize.field.names", &["false"], "use field.name.adjustment.mode=avro instead of this key"),
    ("snapshot.include.collection.list", &[], PARTIAL_SNAPSHOT),
    ("snapshot.query.mode", &["select_all"], PARTIAL_SNAPSHOT),
    ("snapshot.select.statement.overrides*", &[], PARTIAL_SNAPSHOT),
    ("source.struct.version", &["v2"], "pillion writes only version 2 of source; remove this key"),
    ("sourceinfo.struct.maker", &["PostgresSourceInfoStructMaker"], JAVA),
    ("topic.naming.strategy", &["SchemaTopicNamingStrategy"], JAVA),
    ("transaction.metadata.factory", &["DefaultTransactionMetadataFactory"], JAVA),
    ("truncate.handling.mode", &["skip"], "use skipped.operations=none instead of this key"),
    ("xmin.fetch.interval.ms", &["0"], "source.xmin is always null; remove this key"),
];

/// Takes the keys whose meaning depends on others: renamed keys, transforms and converters.
pub(super) fn translate(translation: &mut Translation) {
    for (old, key) in RENAMED {
        if let Some(entry) = translation.entries.remove(old) {
            translation.load(key.to_owned(), entry);
        }
    }
    if !translation.entries.contains_key(TOPIC_PREFIX) {
        let value = Err("Debezium requires it, because the topics are named after it; add it".to_owned());
        translation.set(TOPIC_PREFIX, Entry { name: TOPIC_PREFIX.to_owned(), value });
    }
    if !translation.entries.contains_key(TABLE_INCLUDE_LIST) {
        translation.set_default(TABLE_INCLUDE_LIST, ".*");
        let warning = "table.include.list is not in the file, so every table that the other lists allow is captured";
        translation.warn(warning.to_owned());
    }
    if let Some(Entry { value: Ok(mode), .. }) = translation.entries.get_mut(SNAPSHOT_MODE) {
        *mode = match mode.to_lowercase().as_str() {
            "when_needed" | "exported" => "initial".to_owned(),
            "schema_only" => "no_data".to_owned(),
            other => other.to_owned(),
        };
    }
    if !translation
        .take("message.prefix.exclude.list")
        .is_some_and(|(_, list)| list.split(',').any(|one| one.trim() == ".*"))
    {
        let warning = "Debezium publishes logical messages (pg_logical_emit_message) to <topic.prefix>.message, but a \
                       table connector does not. If no consumer needs them, set message.prefix.exclude.list=.*";
        translation.warn(warning.to_owned());
    }
    translation.set_default(CAPTURE, "tables");
    // Debezium adjusts no names by default, even for Avro.
    translation.set_default("schema.name.adjustment.mode", "none");
    translation.set_default("field.name.adjustment.mode", "none");
    chain::translate(translation);
    formats::translate(translation);
}

/// Decides about a key that no other step has taken.
pub(super) fn handling(key: &str, value: &str) -> Handling {
    if let Some((_, harmless, reason)) = REFUSED.iter().find(|(pattern, ..)| fits(key, pattern)) {
        let is_harmless = harmless.iter().any(|harmless| harmless.eq_ignore_ascii_case(simple_name(value)));
        return if is_harmless { Handling::Ignored } else { Handling::Refused(reason) };
    }
    match key {
        // Debezium ignores a transform's option that lacks the transform's prefix.
        _ if key == "poll.interval.ms" || FLATTEN_OPTIONS.contains(&key) => Handling::Ignored,
        _ if key.starts_with("column.mask.") && key.contains("${") => {
            Handling::Refused("placeholders are not resolved in keys; write the salt itself")
        }
        "include.unknown.datatypes" => Handling::IgnoredWith("a value of an unknown type is published as its text"),
        "publish.via.partition.root" if !value.eq_ignore_ascii_case("true") => Handling::IgnoredWith(
            "a partition is published under its root's name if table.include.list selects the root",
        ),
        "replica.identity.autoset.values" => Handling::IgnoredWith("run ALTER TABLE … REPLICA IDENTITY yourself"),
        "signal.data.collection" | "signal.kafka.topic" => {
            Handling::IgnoredWith("pillion reads no signals; request snapshots with `pillion cdc snapshot TABLE`")
        }
        _ => match keys::find(key) {
            Some((key, _)) if key == CAPTURE || ConnectorConfig::is_table_option(key) => Handling::Setting(key),
            _ => known::handling(key, value),
        },
    }
}
