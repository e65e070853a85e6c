//! The table of the options of table capture. As in Debezium, choices ignore case.

use std::time::Duration;

use pillion_settings::Kind::{Boolean, List, Long, Text};
use pillion_settings::{
    Description, Form, Parser, Setting, Table, boolean, choice_in_any_case as any_case, field, number, password, text,
};

use super::{CaptureOptions, DeleteHandling};
use crate::capture::metadata::Metadata;
use crate::capture::names::Adjustment;
use crate::capture::patterns::{Pattern, invalid};
use crate::capture::transforms::Chain;
use crate::capture::{mapping, snapshot};
use crate::router::{OptionError, is_topic_name};

const PATTERNS: &str = "comma-separated regular expressions";
const COLUMNS: &str = "comma-separated regular expressions for schema.table.column";
const FIELDS: &str = "comma-separated [source.|transaction.]field[:name]";

type Row = Setting<CaptureOptions, OptionError>;

/// The rows of masks are only descriptions: a mask's name holds its parameters, so `Masks` parses it.
#[rustfmt::skip]
pub(super) static SETTINGS: Table<CaptureOptions, OptionError> = Table::new(|| [vec![
    Row::new("capture", any_case(&[("outbox", false), ("tables", true)]), "outbox", field!(is_enabled),
        "whether to publish the rows of an outbox, or the changes of ordinary tables"),
    Row::custom("table.exclude.list", patterns(PATTERNS),
        "", |options, name, list| Pattern::list(name, &list).map(|list| options.tables.exclude = list),
        "the tables to remove from those that table.include.list selects"),
    Row::custom("schema.include.list", patterns(PATTERNS),
        "", |options, name, list| Pattern::list(name, &list).map(|list| options.schemas.include = list),
        "the only schemas whose tables are captured"),
    Row::custom("schema.exclude.list", patterns(PATTERNS),
        "", |options, name, list| Pattern::list(name, &list).map(|list| options.schemas.exclude = list),
        "the schemas whose tables are not captured"),
    Row::custom("column.include.list", patterns(COLUMNS),
        "", |options, name, list| Pattern::list(name, &list).map(|list| options.columns.include = list),
        "the only columns that values contain"),
    Row::custom("column.exclude.list", patterns(COLUMNS),
        "", |options, name, list| Pattern::list(name, &list).map(|list| options.columns.exclude = list),
        "the columns that values omit"),
    Row::custom("column.text.list", patterns(COLUMNS),
        "", |options, name, list| Pattern::list(name, &list).map(|list| options.text_columns = list),
        "the columns that are published as PostgreSQL's text, which holds any value, such as NaN or an array of several dimensions"),
    Row::custom("column.propagate.source.type", patterns(COLUMNS),
        "", |options, name, list| Pattern::list(name, &list).map(|list| options.source_types.columns = list),
        "the columns whose schemas name their PostgreSQL type, length and scale, from which a sink creates its columns"),
    Row::custom("datatype.propagate.source.type", patterns("comma-separated regular expressions for schema.table.type"),
        "", |options, name, list| Pattern::list(name, &list).map(|list| options.source_types.types = list),
        "the same, for all columns of these types"),
    Row::checked("column.mask.with.N.chars", patterns(COLUMNS), "", "the columns whose values are replaced by N asterisks"),
    Row::checked("column.mask.hash.v2.ALGORITHM.with.salt.SALT", patterns(COLUMNS), "",
        "the columns whose values are replaced by a salted hash, such as SHA-256; the salt is never printed, and keeps its letter case in a variable's name"),
    Row::checked("column.truncate.to.N.chars", patterns(COLUMNS), "",
        "the columns whose values are truncated to N characters"),
    Row::custom("message.key.columns", text("schema.table:column,column with semicolons between tables").verbatim().form(Form::List(';')),
        "", |options, name, list| key_patterns(name, &list).map(|list| options.key_patterns = list),
        "the columns of the record key; default: the primary key"),
], snapshot::SETTINGS.nested(field!(snapshot)), vec![
    Row::new("topic.prefix", topic_part(), "pillion", field!(topics.prefix),
        "the start of the topic names, which are PREFIX.SCHEMA.TABLE"),
    Row::new("topic.delimiter", topic_part(), ".", field!(topics.delimiter),
        "the separator between the parts of a topic name"),
    Row::new("provide.transaction.metadata", boolean(), "false", field!(has_transaction_metadata),
        "whether to publish BEGIN and END records, and each event's position in its transaction"),
    Row::new("topic.transaction", topic_part(), "transaction", field!(topics.transaction),
        "the name of the transaction topic, after topic.prefix"),
    Row::new("heartbeat.interval.ms", heartbeat_interval(), "0", field!(heartbeat_interval),
        "the time between heartbeat records; an idle slot advances without them"),
    Row::new("heartbeat.action.query", text("SQL").verbatim().map(|sql| (!sql.trim().is_empty()).then_some(sql)),
        "", field!(heartbeat_query), "the statement to run with each heartbeat"),
    Row::new("topic.heartbeat.prefix", topic_part(), "__debezium-heartbeat", field!(topics.heartbeat_prefix),
        "the name of the heartbeat topic, before topic.prefix"),
    Row::new("topic.heartbeat.name", topic_part().optional(), "", field!(topics.heartbeat_name),
        "the whole name of the heartbeat topic"),
    Row::new("skipped.operations", operations(), "t", field!(skipped),
        "the operations that are not published: inserts, updates, deletes or truncates; while it is not set, a truncate is published as a delete for each row"),
    Row::new("truncate.event.mode", any_case(&[("auto", false), ("every-partition", true)]), "auto", field!(truncates_every_partition),
        "the form of a truncate that is not skipped: auto publishes deletes if the table's topic is compacted, or has several partitions and still holds a record of every row; every-partition is only for consumers that clear one partition's rows"),
    Row::new("skip.messages.without.change", boolean(), "false", field!(skips_unchanged),
        "whether to skip an update that changes no published column; it needs REPLICA IDENTITY FULL"),
    Row::new("tombstones.on.delete", boolean(), "true", field!(has_tombstones),
        "whether a record with a null value follows each delete"),
    Row::new("extended.headers.enabled", boolean(), "true", field!(has_extended_headers),
        "whether records have Debezium's __debezium.context headers"),
    Row::new("unavailable.value.mode", any_case(&[("placeholder", false), ("reselect", true)]),
        "reselect", field!(reselects),
        "the replacement of an unchanged TOAST value that PostgreSQL did not send; reselect reads the current value"),
    Row::new("unavailable.value.placeholder", placeholder(), "__debezium_unavailable_value", field!(placeholder),
        "the placeholder for an unchanged TOAST value"),
    Row::new("flatten", boolean(), "false", field!(flatten.is_enabled),
        "whether the value is the new row instead of the envelope, as with ExtractNewRecordState"),
    Row::new("delete.tombstone.handling.mode", any_case(&DELETE_HANDLING).optional(), "", field!(flatten.deletes),
        "the form of a delete with flatten=true; default: tombstone"),
    Row::custom("add.fields", list(FIELDS),
        "", |options, name, list| Metadata::parse_list(name, &list).map(|list| options.flatten.fields.entries = list),
        "the envelope's fields to add to a flattened value"),
    Row::new("add.fields.prefix", text("text").optional(), "", field!(flatten.fields.prefix),
        "the prefix of their names; default: two underscores; quote this key in TOML"),
    Row::custom("add.headers", list(FIELDS),
        "", |options, name, list| Metadata::parse_list(name, &list).map(|list| options.flatten.headers.entries = list),
        "the envelope's fields to add to a flattened record as headers"),
    Row::new("add.headers.prefix", text("text").optional(), "", field!(flatten.headers.prefix),
        "the prefix of their names; default: two underscores; quote this key in TOML"),
    Row::custom("transform.chain", text("a JSON array of transforms").verbatim(),
        "", |options, name, list| Chain::parse(name, &list).map(|chain| options.transforms = chain),
        "the transforms that route topics and mask, remove or rename fields; a Debezium file's are translated to it"),
    Row::custom("preset", any_case(&[("debezium", false), ("readable", true)]),
        "debezium", |options, _, is_readable| options.set_preset(is_readable),
        "the defaults of the next three keys; readable chooses JSON without schemas, decimal strings and ISO 8601 times"),
    Row::new("schemas.enable", boolean().optional(), "", field!(has_schemas),
        "whether JSON is wrapped in schema and payload; default: true"),
], mapping::SETTINGS.nested(field!(types)), vec![
    Row::new("key.format", any_case(&FORMATS), "json", field!(key.is_avro), "the format of record keys"),
    Row::new("value.format", any_case(&FORMATS), "json", field!(value.is_avro), "the format of record values"),
    Row::new("key.schemas.enable", boolean().optional(), "", field!(key.has_schemas),
        "the value of schemas.enable for keys only"),
    Row::new("value.schemas.enable", boolean().optional(), "", field!(value.has_schemas),
        "the value of schemas.enable for values only"),
    Row::new("schema.name.adjustment.mode", any_case(&ADJUSTMENTS).optional(), "", field!(schema_names),
        "the replacement of characters that Avro forbids in schema names; default: avro with Avro, otherwise none"),
    Row::new("field.name.adjustment.mode", any_case(&ADJUSTMENTS).optional(), "", field!(field_names),
        "the same for field names"),
    Row::custom("schema.registry.url", list("comma-separated http:// or https:// URLs"), "", set_registry,
        "the Confluent-compatible schema registry, which Avro requires"),
    Row::custom("basic.auth.user.info", password("user:password"), "", set_registry,
        "the credentials for the schema registry"),
    Row::custom("basic.auth.credentials.source", text("URL or USER_INFO"), "", set_registry,
        "Confluent's choice of credentials; it has no effect, because basic.auth.user.info always takes precedence"),
    Row::custom("schema.registry.ssl.ca.location", text("a PEM file").form(Form::Path), "", set_registry,
        "the CA certificates of the schema registry; default: the system's"),
    Row::custom("auto.register.schemas", text("true or false").kind(Boolean), "true", set_registry,
        "whether to register new schemas; if false, they are only looked up"),
]].into_iter().flatten().collect());

const FORMATS: [(&str, bool); 2] = [("json", false), ("avro", true)];
const ADJUSTMENTS: [(&str, Adjustment); 3] =
    [("none", Adjustment::None), ("avro", Adjustment::Avro), ("avro_unicode", Adjustment::AvroUnicode)];
const DELETE_HANDLING: [(&str, DeleteHandling); 6] = [
    ("tombstone", DeleteHandling::NullValue),
    ("drop", DeleteHandling::Drop),
    ("rewrite", DeleteHandling::Rewrite),
    ("rewrite-with-tombstone", DeleteHandling::RewriteWithTombstone),
    ("delete-to-tombstone", DeleteHandling::Tombstone),
    ("null-with-tombstone", DeleteHandling::NullValueWithTombstone),
];

/// The settings of table capture. The first is `capture` itself, which every connector has.
pub fn capture_settings() -> impl Iterator<Item = &'static Description> {
    SETTINGS.descriptions()
}

fn set_registry(options: &mut CaptureOptions, name: &'static str, value: String) -> Result<(), OptionError> {
    options.registry.set(name, &value).unwrap_or_else(|| Err(OptionError::Unknown(name.to_owned())))
}

fn list(expected: &str) -> Parser<String> {
    text(expected).kind(List).verbatim()
}

fn patterns(expected: &str) -> Parser<String> {
    list(expected).form(Form::Patterns)
}

fn topic_part() -> Parser<String> {
    text("characters from a-z A-Z 0-9 . _ -")
        .reporting("1 to 248 characters from a-z A-Z 0-9 . _ -")
        .matching(|part| !part.is_empty() && is_topic_name(&format!("_{part}")))
}

fn heartbeat_interval() -> Parser<Option<Duration>> {
    let millis = number::<u32>(0..=u32::MAX.into()).kind(Long).expecting("milliseconds, or 0 for none");
    millis.reporting("0 to 4294967295").map(|millis| (millis > 0).then(|| Duration::from_millis(millis.into())))
}

/// The letters of operations, without separators.
fn operations() -> Parser<String> {
    let parse = |list: &str| match list {
        "none" | "" => Some(String::new()),
        _ => list
            .split(',')
            .map(|letter| ["c", "u", "d", "t"].into_iter().find(|known| *known == letter.trim()))
            .collect(),
    };
    Parser::new(List, "none, or comma-separated c, u, d and t", parse)
        .reporting("none, or a comma-separated list of c, u, d and t")
}

fn placeholder() -> Parser<Vec<u8>> {
    let parse = |value: &str| -> Option<Vec<u8>> {
        let Some(digits) = value.strip_prefix("hex:") else { return Some(value.into()) };
        let digit = |byte: Option<&u8>| char::from(*byte?).to_digit(16);
        let byte = |pair: &[u8]| u8::try_from(digit(pair.first())? * 16 + digit(pair.get(1))?).ok();
        digits.as_bytes().chunks(2).map(byte).collect()
    };
    Parser::new(Text, "text, or hex: and hexadecimal digits", parse)
        .reporting("pairs of hexadecimal digits after hex:")
        .verbatim()
}

fn key_patterns(name: &str, value: &str) -> Result<Vec<Pattern>, OptionError> {
    let mut patterns = Vec::new();
    for entry in value.split(';').filter(|entry| !entry.trim().is_empty()) {
        let malformed = || invalid(name, entry, "SCHEMA.TABLE:COLUMN,COLUMN, with a semicolon between tables");
        let (table, columns) = entry.split_once(':').ok_or_else(malformed)?;
        for column in columns.split(',').map(str::trim) {
            if column.is_empty() || table.trim().is_empty() {
                return Err(malformed());
            }
            patterns.push(Pattern::new(name, &format!("{}.{column}", table.trim()))?);
        }
    }
    Ok(patterns)
}
