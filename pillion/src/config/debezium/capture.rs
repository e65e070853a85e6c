//! A file without the outbox event router, which becomes a connector with `capture=tables`.

use pillion_cdc::ConnectorConfig;

use super::known::{self, Handling};
use super::{Entry, Translation, formats, simple_name};
use crate::config::keys::{self, CAPTURE, SNAPSHOT_MODE, TABLE_INCLUDE_LIST, TOPIC_PREFIX, fits};

/// Keys of earlier Debezium releases, and their current names.
const RENAMED: [(&str, &str); 8] = [
    ("database.server.name", TOPIC_PREFIX),
    ("table.whitelist", TABLE_INCLUDE_LIST),
    ("table.blacklist", "table.exclude.list"),
    ("schema.whitelist", "schema.include.list"),
    ("schema.blacklist", "schema.exclude.list"),
    ("column.whitelist", "column.include.list"),
    ("column.blacklist", "column.exclude.list"),
    ("heartbeat.topics.prefix", "topic.heartbeat.prefix"),
];

const DELETE_HANDLING: &str = "delete.tombstone.handling.mode";

/// The options of ExtractNewRecordState that pillion has under the same names.
const FLATTEN_OPTIONS: [&str; 5] =
    ["add.fields", "add.fields.prefix", "add.headers", "add.headers.prefix", DELETE_HANDLING];

const JAVA: &str = "Java classes cannot be run; remove this key if the records are correct without it";
const PARTIAL_SNAPSHOT: &str = "pillion snapshots every row of every captured table; remove this key, or set \
                                snapshot.mode=no_data and request tables or key ranges with `pillion cdc snapshot`";
pub(super) const KEEPS_NULL: &str = "pillion never replaces NULL with a column's default";

/// Keys that are refused, the endings of the values with which they are ignored instead, and the reason.
const REFUSED: &[(&str, &[&str], &str)] = &[
    ("*.propagate.source.type", &[], "pillion adds no source types to schemas; remove this key if no sink needs them"),
    ("message.prefix.include.list", &[], "pillion writes no .message topic; remove this key"),
    ("post.processors", &[], "Java plugins cannot be run; unavailable.value.mode=reselect reads TOAST values again"),
    ("sanitize.field.names", &["false"], "use field.name.adjustment.mode=avro instead of this key"),
    ("snapshot.include.collection.list", &[], PARTIAL_SNAPSHOT),
    ("snapshot.query.mode", &["select_all"], PARTIAL_SNAPSHOT),
    ("snapshot.select.statement.overrides*", &[], PARTIAL_SNAPSHOT),
    ("sourceinfo.struct.maker", &["PostgresSourceInfoStructMaker"], JAVA),
    ("topic.naming.strategy", &["SchemaTopicNamingStrategy"], JAVA),
    ("transaction.metadata.factory", &["DefaultTransactionMetadataFactory"], JAVA),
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
    transforms(translation);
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
            Handling::IgnoredWith("pillion reads no signals; request snapshots with `pillion cdc snapshot`")
        }
        _ => match keys::find(key) {
            Some((key, _)) if key == CAPTURE || ConnectorConfig::is_table_option(key) => Handling::Setting(key),
            _ => known::handling(key, value),
        },
    }
}

/// Accepts a chain whose only effective transform is ExtractNewRecordState.
fn transforms(translation: &mut Translation) {
    let Some((list_name, list)) = translation.take("transforms") else { return };
    let mut is_flattened = false;
    for alias in list.split(',').map(str::trim).filter(|alias| !alias.is_empty()) {
        let prefix = format!("transforms.{alias}.");
        let Some((name, class)) = translation.take(&format!("{prefix}type")) else {
            translation.refuse(&list_name, &format!("it lists {alias}, but {prefix}type is not set"));
            continue;
        };
        if class == "io.debezium.transforms.ExtractNewRecordState" && !is_flattened {
            is_flattened = true;
            translation.set("flatten", Entry { name, value: Ok("true".to_owned()) });
            flatten_options(translation, &prefix);
        } else if simple_name(&class) == "ActivateTracingSpan" {
            translation
                .warn(format!("{name} is ignored: pillion takes the trace context from pillion.context messages"));
        } else {
            let reason = format!(
                "the transform {class} is not supported, only Debezium's ExtractNewRecordState and outbox EventRouter \
                 are; remove {alias} from {list_name}, and apply it in the sink connector if it is needed"
            );
            translation.refuse(&name, &reason);
        }
    }
}

fn flatten_options(translation: &mut Translation, prefix: &str) {
    let option = |name: &str| translation.peek(&format!("{prefix}{name}")).map(str::to_lowercase);
    // What the two deprecated options mean. Later releases ignore them, and so use `tombstone`.
    let keeps_tombstones = option("drop.tombstones").as_deref() == Some("false");
    let deprecated = match (option("delete.handling.mode").as_deref(), keeps_tombstones) {
        _ if option(DELETE_HANDLING).is_some() => None,
        (Some("rewrite"), true) => Some("rewrite-with-tombstone"),
        (Some("rewrite"), false) => Some("rewrite"),
        (Some("none"), _) | (_, true) => None,
        (_, false) => Some("drop"),
    };
    for (option, entry) in translation.take_prefixed(prefix) {
        if let Some(key) = FLATTEN_OPTIONS.into_iter().find(|key| *key == option) {
            translation.set(key, entry);
            continue;
        }
        let is_off = entry.value.as_ref().is_ok_and(|value| value.eq_ignore_ascii_case("false"));
        match (option.as_str(), deprecated) {
            ("drop.tombstones" | "delete.handling.mode", Some(mode)) => {
                let reason = format!(
                    "only older Debezium releases apply this option; replace it with {prefix}{DELETE_HANDLING}={mode} \
                     to keep their behaviour, or remove it"
                );
                translation.refuse(&entry.name, &reason);
            }
            ("replace.null.with.default", _) if !is_off => translation.apply(entry, Handling::IgnoredWith(KEEPS_NULL)),
            ("drop.tombstones" | "delete.handling.mode" | "replace.null.with.default" | "plugin.version", _) => {
                translation.apply(entry, Handling::Ignored);
            }
            _ => translation.refuse(&entry.name, "flatten=true does not support this option; remove it"),
        }
    }
}
