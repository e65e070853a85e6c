//! The options of table capture, under Debezium's names.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::avro::RegistryOptions;
use super::history::History;
use super::json::DecimalFormat;
use super::mapping::TypeOptions;
use super::masks::{self, Masks};
use super::metadata::Metadata;
use super::names::{Adjustment, sanitized_topic};
use super::patterns::{Filter, Pattern, invalid};
use super::snapshot::SnapshotOptions;
use crate::postgres::TableName;
use crate::router::{OptionError, is_topic_name};

/// The type modes of `preset`: the option, its value with `debezium`, and its value with `readable`.
const PRESET_MODES: [(&str, &str, &str); 2] =
    [("decimal.handling.mode", "precise", "string"), ("time.precision.mode", "adaptive", "isostring")];

/// The options of a connector with `capture=tables`. They are set by name, in any order.
#[derive(Debug, Clone)]
pub struct CaptureOptions {
    is_enabled: bool,
    pub(crate) given: GivenOptions,
    is_readable: bool,
    /// The entries of [`PRESET_MODES`] that were set explicitly, and therefore take precedence over the preset.
    explicit_modes: [bool; PRESET_MODES.len()],
    topics: TopicOptions,
    key: Side,
    value: Side,
    has_schemas: Option<bool>,
    schema_names: Option<Adjustment>,
    field_names: Option<Adjustment>,
    schemas: Filter,
    tables: Filter,
    /// `message.key.columns`, as patterns for `schema.table.column` in the order of the key's fields.
    pub(super) key_patterns: Vec<Pattern>,
    pub(super) columns: Filter,
    pub(super) masks: Masks,
    pub(super) history: History,
    pub(super) flatten: FlattenOptions,
    /// The letters of `skipped.operations`.
    skipped: String,
    pub(super) has_tombstones: bool,
    pub(super) has_extended_headers: bool,
    pub(super) skips_unchanged: bool,
    has_transaction_metadata: bool,
    pub(super) placeholder: Vec<u8>,
    pub(super) reselects: bool,
    pub(crate) heartbeat_interval: Option<Duration>,
    pub(crate) heartbeat_query: Option<String>,
    pub(crate) types: TypeOptions,
    pub(crate) snapshot: SnapshotOptions,
    pub(crate) registry: RegistryOptions,
}

/// The names of all options that were set on the connector, without salts. They tell a given value from a default.
#[derive(Clone, Default)]
pub(crate) struct GivenOptions(pub(crate) BTreeSet<String>);

impl fmt::Debug for GivenOptions {
    /// Omits the names, so that equal settings print equally however they were set.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

#[derive(Debug, Clone)]
struct TopicOptions {
    prefix: String,
    delimiter: String,
    transaction: String,
    heartbeat_prefix: String,
    heartbeat_name: Option<String>,
}

/// The options of either keys or values.
#[derive(Debug, Clone, Copy, Default)]
struct Side {
    is_avro: bool,
    has_schemas: Option<bool>,
}

/// The serialization of keys or values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Json { with_schema: bool, decimals: DecimalFormat },
    Avro,
}

/// The options of Debezium's ExtractNewRecordState.
#[derive(Debug, Clone, Default)]
pub(super) struct FlattenOptions {
    pub(super) is_enabled: bool,
    deletes: Option<DeleteHandling>,
    pub(super) fields: AddedMetadata,
    pub(super) headers: AddedMetadata,
}

impl FlattenOptions {
    /// The handling of deletes, if records are flattened.
    pub(super) fn deletes(&self) -> Option<DeleteHandling> {
        self.is_enabled.then(|| self.deletes.unwrap_or(DeleteHandling::NullValue))
    }
}

/// `add.fields` or `add.headers`, with its prefix.
#[derive(Debug, Clone, Default)]
pub(super) struct AddedMetadata {
    prefix: Option<String>,
    entries: Vec<(String, Metadata)>,
}

impl AddedMetadata {
    pub(super) fn named(&self) -> impl Iterator<Item = (String, Metadata)> {
        self.entries.iter().map(|(name, field)| (format!("{}{name}", self.prefix.as_deref().unwrap_or("__")), *field))
    }
}

/// `delete.tombstone.handling.mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeleteHandling {
    /// `tombstone`: a delete becomes a null row. In JSON that is the text `null`, which compaction keeps.
    NullValue,
    /// `delete-to-tombstone`: a delete becomes a record without a value.
    Tombstone,
    Drop,
    /// A delete becomes the old row with `__deleted`.
    Rewrite,
    RewriteWithTombstone,
}

impl Default for CaptureOptions {
    fn default() -> CaptureOptions {
        CaptureOptions {
            is_enabled: false,
            given: GivenOptions::default(),
            is_readable: false,
            explicit_modes: Default::default(),
            topics: TopicOptions {
                prefix: "pillion".to_owned(),
                delimiter: ".".to_owned(),
                transaction: "transaction".to_owned(),
                heartbeat_prefix: "__debezium-heartbeat".to_owned(),
                heartbeat_name: None,
            },
            key: Side::default(),
            value: Side::default(),
            has_schemas: None,
            schema_names: None,
            field_names: None,
            schemas: Filter::default(),
            tables: Filter::default(),
            key_patterns: Vec::new(),
            columns: Filter::default(),
            masks: Masks::default(),
            history: History::default(),
            flatten: FlattenOptions::default(),
            skipped: "t".to_owned(),
            has_tombstones: true,
            has_extended_headers: true,
            skips_unchanged: false,
            has_transaction_metadata: false,
            placeholder: b"__debezium_unavailable_value".to_vec(),
            reselects: false,
            heartbeat_interval: None,
            heartbeat_query: None,
            types: TypeOptions::default(),
            snapshot: SnapshotOptions::default(),
            registry: RegistryOptions::default(),
        }
    }
}

impl CaptureOptions {
    /// Whether the connector captures tables (`capture=tables`) instead of reading an outbox.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// `topic.prefix`. Default `pillion`.
    pub fn topic_prefix(&self) -> &str {
        &self.topics.prefix
    }

    /// An option's name as it may be shown: the salt in the name of a hash mask is replaced by `***`.
    pub fn redacted_key(name: &str) -> Cow<'_, str> {
        masks::redacted(name)
    }

    /// Sets one option by its name. Returns `None` if the name is not that of a capture option, and an error if the
    /// value is invalid or not supported.
    pub fn set(&mut self, name: &str, value: &str) -> Option<Result<(), OptionError>> {
        if let Some(index) = PRESET_MODES.iter().position(|(mode, ..)| *mode == name) {
            self.explicit_modes[index] = true;
        }
        let own = |outcome: Result<bool, OptionError>| outcome.map(|is_own| is_own.then_some(())).transpose();
        own(self.set_own(name, value))
            .or_else(|| own(self.types.set(name, value)))
            .or_else(|| own(self.snapshot.set(name, value)))
            .or_else(|| self.registry.set(name, value))
            .or_else(|| self.masks.set(name, value))
    }

    fn set_own(&mut self, name: &str, value: &str) -> Result<bool, OptionError> {
        let switch = || choice(name, value, "true or false", [("true", true), ("false", false)]);
        let is_avro = || choice(name, value, "json or avro", [("json", false), ("avro", true)]);
        let topic = || match value.trim() {
            part if is_topic_name(&format!("_{part}")) && !part.is_empty() => Ok(part.to_owned()),
            _ => Err(invalid(name, value, "1 to 248 characters from a-z A-Z 0-9 . _ -")),
        };
        match name {
            "capture" => {
                self.is_enabled = choice(name, value, "outbox or tables", [("outbox", false), ("tables", true)])?
            }
            "preset" => self.set_preset(value)?,
            "topic.prefix" => self.topics.prefix = topic()?,
            "topic.delimiter" => self.topics.delimiter = topic()?,
            "topic.transaction" => self.topics.transaction = topic()?,
            "topic.heartbeat.prefix" => self.topics.heartbeat_prefix = topic()?,
            "topic.heartbeat.name" => self.topics.heartbeat_name = Some(topic()?),
            "key.format" => self.key.is_avro = is_avro()?,
            "value.format" => self.value.is_avro = is_avro()?,
            "schemas.enable" => self.has_schemas = Some(switch()?),
            "key.schemas.enable" => self.key.has_schemas = Some(switch()?),
            "value.schemas.enable" => self.value.has_schemas = Some(switch()?),
            "schema.name.adjustment.mode" => self.schema_names = Some(adjustment(name, value)?),
            "field.name.adjustment.mode" => self.field_names = Some(adjustment(name, value)?),
            "schema.include.list" => self.schemas.include = Pattern::list(name, value)?,
            "schema.exclude.list" => self.schemas.exclude = Pattern::list(name, value)?,
            "table.exclude.list" => self.tables.exclude = Pattern::list(name, value)?,
            "column.include.list" => self.columns.include = Pattern::list(name, value)?,
            "column.exclude.list" => self.columns.exclude = Pattern::list(name, value)?,
            "message.key.columns" => self.key_patterns = key_patterns(name, value)?,
            "skipped.operations" => self.skipped = skipped_operations(name, value)?,
            "tombstones.on.delete" => self.has_tombstones = switch()?,
            "extended.headers.enabled" => self.has_extended_headers = switch()?,
            "skip.messages.without.change" => self.skips_unchanged = switch()?,
            "provide.transaction.metadata" => self.has_transaction_metadata = switch()?,
            "unavailable.value.placeholder" => self.placeholder = placeholder(name, value)?,
            "unavailable.value.mode" => {
                let modes = [("placeholder", false), ("reselect", true)];
                self.reselects = choice(name, value, "placeholder or reselect", modes)?;
            }
            "heartbeat.interval.ms" => {
                let millis: u32 = value.trim().parse().map_err(|_| invalid(name, value, "0 to 4294967295"))?;
                self.heartbeat_interval = (millis > 0).then(|| Duration::from_millis(millis.into()));
            }
            "heartbeat.action.query" => self.heartbeat_query = (!value.trim().is_empty()).then(|| value.to_owned()),
            "flatten" => self.flatten.is_enabled = switch()?,
            "add.fields" => self.flatten.fields.entries = Metadata::parse_list(name, value)?,
            "add.headers" => self.flatten.headers.entries = Metadata::parse_list(name, value)?,
            "add.fields.prefix" => self.flatten.fields.prefix = Some(value.trim().to_owned()),
            "add.headers.prefix" => self.flatten.headers.prefix = Some(value.trim().to_owned()),
            "delete.tombstone.handling.mode" => self.flatten.deletes = Some(delete_handling(name, value)?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn set_preset(&mut self, value: &str) -> Result<(), OptionError> {
        self.is_readable = choice("preset", value, "debezium or readable", [("debezium", false), ("readable", true)])?;
        for ((name, debezium, readable), is_explicit) in PRESET_MODES.into_iter().zip(self.explicit_modes) {
            if !is_explicit {
                self.types.set(name, if self.is_readable { readable } else { debezium })?;
            }
        }
        Ok(())
    }

    /// The options that contradict each other.
    pub(crate) fn problems(&self) -> Vec<OptionError> {
        let mut problems = Vec::new();
        let lists = [("schema.exclude.list", &self.schemas), ("column.exclude.list", &self.columns)];
        for (name, filter) in lists.into_iter().filter(|(_, filter)| !filter.include.is_empty()) {
            let expected = "either an include list or an exclude list, not both";
            problems.extend(filter.exclude.first().map(|pattern| invalid(name, &pattern.text, expected)));
        }
        let FlattenOptions { is_enabled, deletes, fields, headers } = &self.flatten;
        if !is_enabled && (deletes.is_some() || !fields.entries.is_empty() || !headers.entries.is_empty()) {
            let expected = "true, which add.fields, add.headers and delete.tombstone.handling.mode require";
            problems.push(invalid("flatten", "false", expected));
        }
        if let Some((name, _)) = headers.named().find(|(name, _)| is_reserved_header(name)) {
            problems.push(invalid("add.headers", &name, "a header that the connector does not write itself"));
        }
        if self.heartbeat_query.is_some() && self.heartbeat_interval.is_none() {
            problems.push(invalid("heartbeat.interval.ms", "0", "more than 0, which heartbeat.action.query requires"));
        }
        if self.uses_avro() && !self.registry.is_set() {
            problems.push(invalid("schema.registry.url", "", "the URL of a schema registry, which Avro requires"));
        }
        problems
    }

    /// Whether the schema lists and `table.exclude.list` rule out a table that `table.include.list` selects.
    pub(crate) fn excludes(&self, table: &TableName) -> bool {
        !self.schemas.allows(&table.schema) || self.tables.excludes(&format!("{}.{}", table.schema, table.name))
    }

    /// The topic of a table's records.
    pub(crate) fn topic(&self, table: &TableName) -> String {
        self.join_topic(&[&self.topics.prefix, &table.schema, &table.name])
    }

    pub(crate) fn transaction_topic(&self) -> String {
        self.join_topic(&[&self.topics.prefix, &self.topics.transaction])
    }

    pub(crate) fn heartbeat_topic(&self) -> String {
        let TopicOptions { heartbeat_name, heartbeat_prefix, prefix, .. } = &self.topics;
        heartbeat_name.clone().unwrap_or_else(|| self.join_topic(&[heartbeat_prefix, prefix]))
    }

    fn join_topic(&self, parts: &[&str]) -> String {
        sanitized_topic(&parts.join(&self.topics.delimiter))
    }

    /// Whether `skipped.operations` contains the operation with this letter.
    pub(crate) fn skips(&self, operation: &str) -> bool {
        self.skipped.contains(operation)
    }

    /// Whether truncates become records. A flattened record cannot express one.
    pub(crate) fn publishes_truncates(&self) -> bool {
        !self.skips("t") && !self.flatten.is_enabled
    }

    pub(crate) fn has_transaction_metadata(&self) -> bool {
        self.has_transaction_metadata
    }

    /// Whether `unavailable.value.mode` is `reselect`.
    pub(crate) fn reselects(&self) -> bool {
        self.reselects
    }

    /// Whether a column is masked, truncated or left out.
    pub(crate) fn hides(&self, table: &TableName, column: &str) -> bool {
        let column = qualified(table, column);
        !self.columns.allows(&column) || self.masks.rule(&column).is_some()
    }

    pub(crate) fn uses_avro(&self) -> bool {
        self.key.is_avro || self.value.is_avro
    }

    /// The formats of keys and of values.
    pub(super) fn formats(&self) -> [Format; 2] {
        [(self.key, DecimalFormat::Base64), (self.value, self.types.decimal_format)].map(|(side, decimals)| {
            let with_schema = side.has_schemas.or(self.has_schemas).unwrap_or(!self.is_readable);
            if side.is_avro { Format::Avro } else { Format::Json { with_schema, decimals } }
        })
    }

    /// The adjustments of schema names and of field names. With Avro, names are adjusted unless the options say otherwise.
    pub(super) fn adjustments(&self) -> [Adjustment; 2] {
        let default = if self.uses_avro() { Adjustment::Avro } else { Adjustment::None };
        [self.schema_names, self.field_names].map(|mode| mode.unwrap_or(default))
    }

    /// The columns of a table's record key: those that `message.key.columns` selects, or else its `default`.
    pub(crate) fn key_columns(&self, table: &TableName, columns: &[&str], default: &[String]) -> Vec<String> {
        let mut key: Vec<String> = Vec::new();
        for pattern in &self.key_patterns {
            for column in columns.iter().filter(|column| pattern.matches(&qualified(table, column))) {
                if !key.iter().any(|known| known == column) {
                    key.push((*column).to_owned());
                }
            }
        }
        if key.is_empty() { default.to_vec() } else { key }
    }
}

/// `schema.table.column`, which the column options match.
pub(super) fn qualified(table: &TableName, column: &str) -> String {
    format!("{}.{}.{column}", table.schema, table.name)
}

/// Whether consumers rely on the connector being the only one to write this header.
pub(super) fn is_reserved_header(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name == "id" || name.starts_with("pillion.") || name.starts_with("__debezium.")
}

fn choice<T, const N: usize>(
    name: &str,
    value: &str,
    expected: &'static str,
    choices: [(&str, T); N],
) -> Result<T, OptionError> {
    let found = choices.into_iter().find(|(text, _)| text.eq_ignore_ascii_case(value.trim()));
    found.map(|(_, choice)| choice).ok_or_else(|| invalid(name, value, expected))
}

fn adjustment(name: &str, value: &str) -> Result<Adjustment, OptionError> {
    let modes = [("none", Adjustment::None), ("avro", Adjustment::Avro), ("avro_unicode", Adjustment::AvroUnicode)];
    choice(name, value, "none, avro or avro_unicode", modes)
}

fn delete_handling(name: &str, value: &str) -> Result<DeleteHandling, OptionError> {
    let modes = [
        ("tombstone", DeleteHandling::NullValue),
        ("delete-to-tombstone", DeleteHandling::Tombstone),
        ("drop", DeleteHandling::Drop),
        ("rewrite", DeleteHandling::Rewrite),
        ("rewrite-with-tombstone", DeleteHandling::RewriteWithTombstone),
    ];
    choice(name, value, "tombstone, drop, rewrite, rewrite-with-tombstone or delete-to-tombstone", modes)
}

fn skipped_operations(name: &str, value: &str) -> Result<String, OptionError> {
    let letters = value.split(',').map(str::trim);
    match value.trim() {
        "none" | "" => Ok(String::new()),
        _ if letters.clone().all(|letter| ["c", "u", "d", "t"].contains(&letter)) => Ok(letters.collect()),
        _ => Err(invalid(name, value, "none, or a comma-separated list of c, u, d and t")),
    }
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

fn placeholder(name: &str, value: &str) -> Result<Vec<u8>, OptionError> {
    let Some(digits) = value.strip_prefix("hex:") else { return Ok(value.into()) };
    let digit = |byte: Option<&u8>| char::from(*byte?).to_digit(16);
    let byte = |pair: &[u8]| u8::try_from(digit(pair.first())? * 16 + digit(pair.get(1))?).ok();
    let bytes: Option<Vec<u8>> = digits.as_bytes().chunks(2).map(byte).collect();
    bytes.ok_or_else(|| invalid(name, value, "pairs of hexadecimal digits after hex:"))
}
