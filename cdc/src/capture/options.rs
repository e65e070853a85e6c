//! The options of table capture, under Debezium's names.

mod rows;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use pillion_settings::masking;

use super::avro::RegistryOptions;
use super::history::History;
use super::json::DecimalFormat;
use super::mapping::TypeOptions;
use super::masks::Masks;
use super::metadata::Metadata;
use super::names::{Adjustment, sanitized_topic};
use super::notices::NoticeTopic;
use super::patterns::{Filter, Pattern, invalid};
use super::snapshot::SnapshotOptions;
use super::source_types::SourceTypes;
use super::transforms::{Chain, Plan};
use crate::postgres::TableName;
use crate::router::{OptionError, set_option};
use rows::SETTINGS;
pub use rows::capture_settings;

/// The type modes of `preset`: the option, its value with `debezium`, and its value with `readable`.
const PRESET_MODES: [(&str, &str, &str); 2] =
    [("decimal.handling.mode", "precise", "string"), ("time.precision.mode", "adaptive", "isostring")];

/// The options of a connector with `capture=tables`. They are set by name, in any order.
#[derive(Debug, Clone)]
pub struct CaptureOptions {
    is_enabled: bool,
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
    /// `column.text.list`.
    pub(super) text_columns: Vec<Pattern>,
    pub(super) masks: Masks,
    pub(super) history: History,
    pub(super) flatten: FlattenOptions,
    pub(super) transforms: Chain,
    /// The letters of `skipped.operations`.
    skipped: String,
    /// `truncate.event.mode=every-partition`.
    pub(crate) truncates_every_partition: bool,
    pub(super) source_types: SourceTypes,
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
    /// The connector's share of the process's memory budget, in bytes.
    pub(crate) memory_budget: Option<usize>,
    /// The largest key or value that is built. The connector sets it when it starts.
    pub(crate) record_bytes_max: usize,
}

#[derive(Debug, Clone, Default)]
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
    /// That null row, and then a tombstone. Only the older options of ExtractNewRecordState can express it in Debezium.
    NullValueWithTombstone,
    /// `delete-to-tombstone`: a delete becomes a record without a value.
    Tombstone,
    Drop,
    /// A delete becomes the old row with `__deleted`.
    Rewrite,
    RewriteWithTombstone,
}

/// The topic of a table that has been truncated.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TruncatedTopic {
    pub(crate) partitions: usize,
    pub(crate) is_compacted: bool,
    pub(crate) has_key: bool,
}

impl Default for CaptureOptions {
    fn default() -> CaptureOptions {
        SETTINGS.with_defaults(CaptureOptions {
            is_enabled: false,
            is_readable: false,
            explicit_modes: Default::default(),
            topics: TopicOptions::default(),
            key: Side::default(),
            value: Side::default(),
            has_schemas: None,
            schema_names: None,
            field_names: None,
            schemas: Filter::default(),
            tables: Filter::default(),
            key_patterns: Vec::new(),
            columns: Filter::default(),
            text_columns: Vec::new(),
            masks: Masks::default(),
            history: History::default(),
            flatten: FlattenOptions::default(),
            transforms: Chain::default(),
            skipped: String::new(),
            truncates_every_partition: false,
            source_types: SourceTypes::default(),
            has_tombstones: false,
            has_extended_headers: false,
            skips_unchanged: false,
            has_transaction_metadata: false,
            placeholder: Vec::new(),
            reselects: false,
            heartbeat_interval: None,
            heartbeat_query: None,
            types: TypeOptions::default(),
            snapshot: SnapshotOptions::default(),
            registry: RegistryOptions::default(),
            memory_budget: None,
            record_bytes_max: usize::MAX,
        })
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
        masking::option_without_salt(name).map_or(name.into(), Cow::Owned)
    }

    /// Sets one option by its name. Returns `None` if the name is not that of a capture option, and an error if the
    /// value is invalid or not supported.
    pub fn set(&mut self, name: &str, value: &str) -> Option<Result<(), OptionError>> {
        if let Some(index) = PRESET_MODES.iter().position(|(mode, ..)| *mode == name) {
            self.explicit_modes[index] = true;
        }
        if name == "skipped.operations" {
            self.snapshot.keeps_removed_rows = value.contains('t');
            self.snapshot.skips_deletes = value.contains('d');
        }
        let result = self.masks.set(name, value).or_else(|| Some(set_option(SETTINGS.find(name)?, self, value)));
        self.snapshot.owes_truncates = self.publishes_truncates() && !self.truncates_every_partition;
        self.snapshot.needs_keyless_records = self.keyless_truncate_fix().is_some();
        result
    }

    fn set_preset(&mut self, is_readable: bool) -> Result<(), OptionError> {
        self.is_readable = is_readable;
        self.types.names_infinity = is_readable;
        for ((name, debezium, readable), is_explicit) in PRESET_MODES.into_iter().zip(self.explicit_modes) {
            if let Some(row) = SETTINGS.find(name).filter(|_| !is_explicit) {
                set_option(row, self, if is_readable { readable } else { debezium })?;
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
        problems.extend(NoticeTopic::transactions(self).err());
        problems.extend(NoticeTopic::heartbeats(self).err());
        problems
    }

    /// Whether the schema lists and `table.exclude.list` rule out a table that `table.include.list` selects.
    pub(crate) fn excludes(&self, table: &TableName) -> bool {
        !self.schemas.allows(&table.schema) || self.tables.excludes(&format!("{}.{}", table.schema, table.name))
    }

    /// The topic of a table's records, after all routers.
    pub(crate) fn topic(&self, table: &TableName) -> String {
        self.plan(table).topic
    }

    /// A text that changes whenever the options give tables other topics.
    pub(crate) fn topic_stem(&self) -> String {
        self.join_topic(&[&self.topics.prefix, "", ""]) + &self.transforms.routing()
    }

    pub(crate) fn routes_topics(&self) -> bool {
        !self.transforms.routing().is_empty()
    }

    /// A stable text of the field transforms that apply to a table, to be hashed and never logged. Empty without any.
    pub(crate) fn transforms_signature(&self, table: &TableName) -> String {
        self.plan(table).signature
    }

    /// The topic that a table has without routers. The names of its schemas begin with it.
    pub(super) fn unrouted_topic(&self, table: &TableName) -> String {
        self.join_topic(&[&self.topics.prefix, &table.schema, &table.name])
    }

    /// The effect of the transforms on a table's records.
    pub(super) fn plan(&self, table: &TableName) -> Plan {
        self.transforms.plan(self.unrouted_topic(table), self.flatten.is_enabled)
    }

    /// The options of a table with this plan.
    pub(super) fn for_plan(self: &Arc<Self>, plan: &Plan) -> Arc<CaptureOptions> {
        match plan.skips_flatten {
            true => Arc::new(CaptureOptions { flatten: FlattenOptions::default(), ..CaptureOptions::clone(self) }),
            false => Arc::clone(self),
        }
    }

    pub(crate) fn transaction_topic(&self) -> String {
        self.transaction_plan().topic
    }

    pub(crate) fn heartbeat_topic(&self) -> String {
        self.heartbeat_plan().topic
    }

    pub(super) fn transaction_plan(&self) -> Plan {
        self.transforms.plan(self.join_topic(&[&self.topics.prefix, &self.topics.transaction]), false)
    }

    /// Without heartbeats the transforms are not applied, so that they cannot cause a problem.
    pub(super) fn heartbeat_plan(&self) -> Plan {
        let TopicOptions { heartbeat_name, heartbeat_prefix, prefix, .. } = &self.topics;
        let topic = heartbeat_name.clone().unwrap_or_else(|| self.join_topic(&[heartbeat_prefix, prefix]));
        match self.heartbeat_interval {
            Some(_) => self.transforms.plan(topic, false),
            None => Plan { topic, ..Plan::default() },
        }
    }

    pub(crate) fn join_topic(&self, parts: &[&str]) -> String {
        sanitized_topic(&parts.join(&self.topics.delimiter))
    }

    /// Whether `skipped.operations` contains the operation with this letter.
    pub(crate) fn skips(&self, operation: &str) -> bool {
        self.skipped.contains(operation)
    }

    /// Whether truncates become records. A flattened record cannot express one.
    pub(crate) fn publishes_truncates(&self) -> bool {
        !self.skips("t") && (!self.flatten.is_enabled || self.transforms.may_skip_flatten())
    }

    /// Whether every row gets a record when it is first read, created or deleted.
    pub(crate) fn publishes_all_rows(&self) -> bool {
        self.snapshot.reads_tables() && !self.skips("c") && !self.skips("d")
    }

    /// The fix, if a truncate would need its record even in a compacted topic, which refuses records without a key.
    pub(crate) fn keyless_truncate_fix(&self) -> Option<&'static str> {
        if !self.publishes_truncates() {
            return None;
        }
        if self.truncates_every_partition {
            return Some("remove truncate.event.mode");
        }
        // Deletes can replace the record only if every row has its records.
        (!self.publishes_all_rows()).then_some("add t to skipped.operations")
    }

    /// The number of partitions, from the first, that get a truncate's record. With none, the rows get deletes instead.
    ///
    /// A sink takes each such record for a truncate of the whole table, and reads partitions in any order. The record is
    /// therefore safe only in the partition that has all of the table's records.
    pub(crate) fn truncated_partitions(&self, topic: TruncatedTopic) -> usize {
        match topic {
            _ if self.truncates_every_partition => topic.partitions,
            TruncatedTopic { is_compacted: true, .. } => 0,
            TruncatedTopic { partitions: 1, .. } | TruncatedTopic { has_key: false, .. } => 1,
            TruncatedTopic { .. } => 0,
        }
    }

    pub(crate) fn has_transaction_metadata(&self) -> bool {
        self.has_transaction_metadata
    }

    /// Whether `unavailable.value.mode` is `reselect`.
    pub(crate) fn reselects(&self) -> bool {
        self.reselects
    }

    /// Whether the column lists select a column.
    pub(crate) fn includes(&self, table: &TableName, column: &str) -> bool {
        self.columns.allows(&qualified(table, column))
    }

    /// Whether a column is masked, truncated or left out.
    pub(crate) fn hides(&self, table: &TableName, column: &str) -> bool {
        let name = qualified(table, column);
        let is_transformed = || {
            let plan = self.plan(table);
            self.flatten.is_enabled
                && !plan.skips_flatten
                && plan.value.hides(&self.adjustments()[1].field_name(column))
        };
        !self.columns.allows(&name)
            || self.masks.rule(&name).is_some()
            || (self.transforms.edits_values() && is_transformed())
    }

    /// Whether the column lists omit a column.
    pub(crate) fn omits(&self, table: &TableName, column: &str) -> bool {
        !self.columns.allows(&qualified(table, column))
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

    /// Whether every Avro schema would have an invalid name. A transform may replace that name.
    pub(crate) fn has_invalid_avro_prefix(&self) -> bool {
        self.uses_avro()
            && self.adjustments()[0].schema_name(self.topic_prefix()).contains('-')
            && !self.transforms.renames_schemas()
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
