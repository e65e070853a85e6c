//! The structure of a table's keys and values: Debezium's envelope, or the flattened row.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::column::Column;
use super::error::LayoutError;
use super::metadata::{ENVELOPE, Metadata, SOURCE, TRANSACTION};
use super::options::{CaptureOptions, DeleteHandling, Format};
use super::schema::{Kind, Schema};
use super::template::{Part, Template};
use super::transforms::{FieldEdits, Plan};
use super::value::Value;
use crate::postgres::TableName;

/// The value of `source.connector`.
pub(super) const CONNECTOR: &str = "postgresql";

/// A part of a value that differs from record to record.
#[derive(Debug, Clone, Copy)]
pub(super) enum Slot {
    /// The column with this index in a row.
    Column(Row, usize),
    /// Null if the event lacks the row.
    HasRow(Row),
    /// Null if the event has no `transaction`.
    HasTransaction,
    Metadata(Metadata),
    /// The flattened row's `__deleted`.
    Deleted,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Row {
    Before,
    After,
    /// The new row, or the old one of a delete.
    Latest,
}

/// The compiled forms of a table's records. The slots of a key are column indexes.
#[derive(Debug)]
pub(super) struct Templates {
    pub(super) key: Option<Template<usize>>,
    /// The key in headers and dead letters, which transforms do not change.
    pub(super) plain_key: Template<usize>,
    pub(super) value: Template<Slot>,
    /// The value of a flattened delete that is not rewritten.
    pub(super) deleted: Option<Bytes>,
    /// `add.headers`, each with its value if that is constant.
    pub(super) headers: Vec<(Arc<str>, Metadata, Option<Value<'static>>)>,
}

impl Templates {
    pub(super) fn new(
        options: &CaptureOptions,
        database: &str,
        table: &TableName,
        plan: &Plan,
        columns: &[Column],
        key: &[usize],
    ) -> Result<Templates, LayoutError> {
        let (builder, topic) = (Builder { options, database, table, plan, columns }, &plan.topic);
        let [key_format, value_format] = options.formats();
        let key_fields = || key.iter().map(|index| builder.key_field(*index)).collect();
        let key_part = builder.record("Key", None, builder.edited(&plan.key, key_fields())?)?;
        let value_part = if options.flatten.is_enabled { builder.flattened()? } else { builder.envelope()? };
        let avro_error = |error| LayoutError::AvroName(table.clone(), error);
        let key = (!key.is_empty()).then(|| Template::new(&key_part, key_format, format!("{topic}-key")));
        // Debezium's `tombstone` mode keeps the row's schema, for which Kafka's JSON converter writes a null payload.
        let mut deleted = None;
        let writes_null = matches!(
            options.flatten.deletes(),
            Some(DeleteHandling::NullValue | DeleteHandling::NullValueWithTombstone)
        );
        if writes_null && value_format != Format::Avro {
            let null = Part::<Slot>::constant(builder.row(Row::After)?.schema, Value::Null);
            let template = Template::new(&null, value_format, String::new()).map_err(avro_error)?;
            deleted = template.write(0, |_| Ok::<_, super::avro::MismatchError>(Value::Null)).ok();
        }
        let headers =
            options.flatten.headers.named().map(|(name, field)| (name.into(), field, builder.constant(field)));
        Ok(Templates {
            key: key.transpose().map_err(avro_error)?,
            plain_key: Template::plain(&Part::record("", None, None, key_fields())),
            value: Template::new(&value_part, value_format, format!("{topic}-value")).map_err(avro_error)?,
            deleted,
            headers: headers.collect(),
        })
    }
}

/// Whether the envelope has a top-level field of this name.
pub fn is_envelope_field(name: &str) -> bool {
    ["before", "after", "source", "transaction"].contains(&name) || ENVELOPE.iter().any(|(field, _)| *field == name)
}

struct Builder<'a> {
    options: &'a CaptureOptions,
    database: &'a str,
    table: &'a TableName,
    plan: &'a Plan,
    columns: &'a [Column],
}

impl Builder<'_> {
    fn envelope(&self) -> Result<Part<Slot>, LayoutError> {
        let source = Part::record("io.debezium.connector.postgresql.Source", Some(1), None, self.metadata(&SOURCE));
        let transaction = Part::record("event.block", Some(1), Some(Slot::HasTransaction), self.metadata(&TRANSACTION));
        let (before, after) = (self.row(Row::Before)?, self.row(Row::After)?);
        let structs = [("before", before), ("after", after), ("source", source), ("transaction", transaction)];
        let fields = structs.into_iter().map(|(name, part)| (name.to_owned(), part)).chain(self.metadata(&ENVELOPE));
        let fields = self.edited(&self.plan.value, fields.collect())?;
        self.check_names(&fields)?;
        Ok(Part::record(&self.schema_name("Envelope"), Some(2), None, fields))
    }

    fn flattened(&self) -> Result<Part<Slot>, LayoutError> {
        let mut fields = self.published(Row::Latest);
        if let Some(DeleteHandling::Rewrite | DeleteHandling::RewriteWithTombstone) = self.options.flatten.deletes() {
            fields.push(("__deleted".to_owned(), Part::slot(Schema::new(Kind::String).optional(), Slot::Deleted)));
        }
        for (name, field) in self.options.flatten.fields.named() {
            fields.push((name, self.part(field, Schema { default: None, ..field.schema().optional() })));
        }
        self.record("Value", None, self.edited(&self.plan.value, fields)?)
    }

    fn row(&self, row: Row) -> Result<Part<Slot>, LayoutError> {
        self.record("Value", Some(Slot::HasRow(row)), self.published(row))
    }

    fn published(&self, row: Row) -> Vec<(String, Part<Slot>)> {
        let indexes = (0..self.columns.len()).filter(|index| self.columns[*index].is_published);
        indexes.map(|index| self.field(index, Slot::Column(row, index))).collect()
    }

    fn field<S>(&self, index: usize, slot: S) -> (String, Part<S>) {
        let (column, [_, field_names]) = (&self.columns[index], self.options.adjustments());
        (field_names.field_name(&column.name), Part::slot(column.schema.clone(), slot))
    }

    fn key_field(&self, index: usize) -> (String, Part<usize>) {
        let (name, part) = self.field(index, index);
        (name, self.columns[index].key_schema.as_deref().map_or(part, |schema| Part::slot(schema.clone(), index)))
    }

    fn record<S>(
        &self,
        name: &str,
        condition: Option<S>,
        fields: Vec<(String, Part<S>)>,
    ) -> Result<Part<S>, LayoutError> {
        self.check_names(&fields)?;
        Ok(Part::record(&self.schema_name(name), None, condition, fields))
    }

    fn check_names<S>(&self, fields: &[(String, Part<S>)]) -> Result<(), LayoutError> {
        let mut seen = BTreeSet::new();
        if let Some((field, _)) = fields.iter().find(|(field, _)| !seen.insert(field)) {
            return Err(LayoutError::DuplicateField { table: self.table.clone(), field: field.clone() });
        }
        Ok(())
    }

    fn edited<S>(
        &self,
        edits: &FieldEdits,
        fields: Vec<(String, Part<S>)>,
    ) -> Result<Vec<(String, Part<S>)>, LayoutError> {
        edits.apply(fields).map_err(|error| LayoutError::Mask(self.table.clone(), error))
    }

    fn schema_name(&self, name: &str) -> String {
        let [schema_names, _] = self.options.adjustments();
        let routed = if name == "Key" { &self.plan.key } else { &self.plan.value }.schema_name(name);
        routed
            .unwrap_or_else(|| schema_names.schema_name(&format!("{}.{name}", self.options.unrouted_topic(self.table))))
    }

    fn metadata(&self, fields: &[(&str, Metadata)]) -> Vec<(String, Part<Slot>)> {
        fields.iter().map(|(name, field)| ((*name).to_owned(), self.part(*field, field.schema()))).collect()
    }

    fn part(&self, field: Metadata, schema: Schema) -> Part<Slot> {
        match self.constant(field) {
            Some(value) => Part::constant(schema, value),
            None => Part::slot(schema, Slot::Metadata(field)),
        }
    }

    /// The value of a field that is the same in all of the table's records.
    fn constant(&self, field: Metadata) -> Option<Value<'static>> {
        let text = match field {
            Metadata::Version => env!("CARGO_PKG_VERSION"),
            Metadata::Connector => CONNECTOR,
            Metadata::Prefix => self.options.topic_prefix(),
            Metadata::Database => self.database,
            Metadata::Schema => &self.table.schema,
            Metadata::Table => &self.table.name,
            Metadata::Xmin => return Some(Value::Null),
            _ => return None,
        };
        Some(text.to_owned().into())
    }
}
