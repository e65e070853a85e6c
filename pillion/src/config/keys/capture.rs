//! The keys that only a connector with `capture=tables` has.

use super::Key;
use super::connector::{SWITCH, key, with};

const PATTERNS: &str = "comma-separated regular expressions";
const COLUMNS: &str = "comma-separated regular expressions for schema.table.column";
const TOPIC_PART: &str = "characters from a-z A-Z 0-9 . _ -";
const FIELDS: &str = "comma-separated [source.|transaction.]field[:name]";
const ADJUSTMENT: &str = "none, avro or avro_unicode";

/// A text with a default.
const fn text(name: &'static str, expected: &'static str, default: &'static str, purpose: &'static str) -> Key {
    with(key(name, "text", expected, purpose), default)
}

/// A boolean with a default.
const fn switch(name: &'static str, default: &'static str, purpose: &'static str) -> Key {
    with(key(name, "boolean", SWITCH, purpose), default)
}

/// The rows: selection, snapshots, topics, records, types, formats.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    key("table.exclude.list", "list", PATTERNS, "the tables to remove from those that table.include.list selects"),
    key("schema.include.list", "list", PATTERNS, "the only schemas whose tables are captured"),
    key("schema.exclude.list", "list", PATTERNS, "the schemas whose tables are not captured"),
    key("column.include.list", "list", COLUMNS, "the only columns that values contain"),
    key("column.exclude.list", "list", COLUMNS, "the columns that values omit"),
    key("column.mask.with.N.chars", "list", COLUMNS, "the columns whose values are replaced by N asterisks"),
    key("column.mask.hash.v2.ALGORITHM.with.salt.SALT", "list", COLUMNS,
        "the columns whose values are replaced by a salted hash, such as SHA-256; the salt is never printed, and keeps its letter case in a variable's name"),
    key("column.truncate.to.N.chars", "list", COLUMNS, "the columns whose values are truncated to N characters"),
    key("message.key.columns", "text", "schema.table:column,column with semicolons between tables",
        "the columns of the record key; default: the primary key"),
    text("snapshot.mode", "initial, initial_only or no_data", "initial",
        "whether a table's existing rows are published when it is first captured; initial_only publishes no changes after that"),
    key("incremental.snapshot.chunk.size", "int", "1 or more",
        "the maximum number of rows that a snapshot reads at a time; chunks are also limited in bytes"),
    text("topic.prefix", TOPIC_PART, "pillion", "the start of the topic names, which are PREFIX.SCHEMA.TABLE"),
    text("topic.delimiter", TOPIC_PART, ".", "the separator between the parts of a topic name"),
    switch("provide.transaction.metadata", "false",
        "whether to publish BEGIN and END records, and each event's position in its transaction"),
    text("topic.transaction", TOPIC_PART, "transaction", "the name of the transaction topic, after topic.prefix"),
    with(key("heartbeat.interval.ms", "long", "milliseconds, or 0 for none",
        "the time between heartbeat records; an idle slot advances without them"), "0"),
    key("heartbeat.action.query", "text", "SQL", "the statement to run with each heartbeat"),
    text("topic.heartbeat.prefix", TOPIC_PART, "__debezium-heartbeat", "the name of the heartbeat topic, before topic.prefix"),
    key("topic.heartbeat.name", "text", TOPIC_PART, "the whole name of the heartbeat topic"),
    with(key("skipped.operations", "list", "none, or comma-separated c, u, d and t",
        "the operations that are not published: inserts, updates, deletes or truncates"), "t"),
    switch("skip.messages.without.change", "false",
        "whether to skip an update that changes no published column; it needs REPLICA IDENTITY FULL"),
    switch("tombstones.on.delete", "true", "whether a record with a null value follows each delete"),
    switch("extended.headers.enabled", "true", "whether records have Debezium's __debezium.context headers"),
    text("unavailable.value.mode", "placeholder or reselect", "placeholder",
        "the replacement of an unchanged TOAST value that PostgreSQL did not send; reselect reads the current value"),
    text("unavailable.value.placeholder", "text, or hex: and hexadecimal digits", "__debezium_unavailable_value",
        "the placeholder for an unchanged TOAST value"),
    switch("flatten", "false", "whether the value is the new row instead of the envelope, as with ExtractNewRecordState"),
    key("delete.tombstone.handling.mode", "text", "tombstone, drop, rewrite, rewrite-with-tombstone or delete-to-tombstone",
        "the form of a delete with flatten=true; default: tombstone"),
    key("add.fields", "list", FIELDS, "the envelope's fields to add to a flattened value"),
    key("add.fields.prefix", "text", "text", "the prefix of their names; default: two underscores; quote this key in TOML"),
    key("add.headers", "list", FIELDS, "the envelope's fields to add to a flattened record as headers"),
    key("add.headers.prefix", "text", "text", "the prefix of their names; default: two underscores; quote this key in TOML"),
    text("preset", "debezium or readable", "debezium",
        "the defaults of the next three keys; readable chooses JSON without schemas, decimal strings and ISO 8601 times"),
    key("schemas.enable", "boolean", SWITCH, "whether JSON is wrapped in schema and payload; default: true"),
    key("decimal.handling.mode", "text", "precise, double or string", "the form of numeric and money values; default: precise"),
    key("time.precision.mode", "text", "adaptive, adaptive_time_microseconds, connect, isostring, microseconds or nanoseconds",
        "the form of dates, times and timestamps without a time zone; default: adaptive"),
    text("interval.handling.mode", "numeric or string", "numeric", "the form of intervals: microseconds or ISO 8601 text"),
    text("binary.handling.mode", "bytes, base64, base64-url-safe or hex", "bytes", "the form of bytea values"),
    text("hstore.handling.mode", "json or map", "json", "the form of hstore values"),
    with(key("money.fraction.digits", "int", "0 to 10", "the scale of money values"), "2"),
    text("decimal.format", "base64 or numeric", "base64", "the JSON form of a precise decimal in a value, as in Kafka's JsonConverter"),
    text("key.format", "json or avro", "json", "the format of record keys"),
    text("value.format", "json or avro", "json", "the format of record values"),
    key("key.schemas.enable", "boolean", SWITCH, "the value of schemas.enable for keys only"),
    key("value.schemas.enable", "boolean", SWITCH, "the value of schemas.enable for values only"),
    key("schema.name.adjustment.mode", "text", ADJUSTMENT,
        "the replacement of characters that Avro forbids in schema names; default: avro with Avro, otherwise none"),
    key("field.name.adjustment.mode", "text", ADJUSTMENT, "the same for field names"),
    key("schema.registry.url", "list", "comma-separated http:// or https:// URLs",
        "the Confluent-compatible schema registry, which Avro requires"),
    key("basic.auth.user.info", "password", "user:password", "the credentials for the schema registry"),
    key("basic.auth.credentials.source", "text", "URL or USER_INFO",
        "Confluent's choice of credentials; it has no effect, because basic.auth.user.info always takes precedence"),
    key("schema.registry.ssl.ca.location", "text", "a PEM file",
        "the CA certificates of the schema registry; default: the system's"),
    switch("auto.register.schemas", "true", "whether to register new schemas; if false, they are only looked up"),
];

/// Whether a key has the form of a column mask, whose name holds its parameters.
pub(super) fn is_mask(key: &str) -> bool {
    key.starts_with("column.mask.") || key.starts_with("column.truncate.")
}

/// The mask that a variable's name stands for, without its prefix. A salt is taken as it is written.
pub(in crate::config) fn mask_of_variable(name: &str) -> Option<String> {
    let key = match name.strip_prefix("COLUMN_MASK_HASH_V2_").and_then(|rest| rest.split_once("_WITH_SALT_")) {
        Some((algorithm, salt)) => {
            let algorithm = algorithm.replace("512_256", "512/256").replace('_', "-");
            format!("column.mask.hash.v2.{algorithm}.with.salt.{salt}")
        }
        // Lowering the case of a salt would change every hash.
        None if name.to_ascii_uppercase().starts_with("COLUMN_MASK_HASH_") => return None,
        None => name.to_ascii_lowercase().replace('_', "."),
    };
    is_mask(&key).then_some(key)
}
