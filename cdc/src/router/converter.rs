//! Keys and values as Kafka Connect's `JsonConverter` writes them, with or without their schemas.

use std::fmt::Write;

use bytes::Bytes;

use super::error::RouteError;
use super::fields::{Fields, cell};
use super::layout::{Position, TableLayout};
use super::placement::Target;
use super::record::push_json;
use super::value::{TypeModes, Value, ValueKind};
use super::{Router, expand, json};

/// The form of keys or of values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Converter {
    pub(crate) is_json: bool,
    /// `schemas.enable`, which applies only to JSON.
    pub(crate) enables_schemas: bool,
}

impl Converter {
    pub(crate) fn has_schema(self) -> bool {
        self.is_json && self.enables_schemas
    }
}

/// The options that the released [`RouterOptions`](super::RouterOptions) cannot hold.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecordFormat {
    pub(crate) key: Converter,
    pub(crate) value: Converter,
    pub(crate) types: TypeModes,
    /// Debezium's `topic.prefix`, which starts the name of an envelope's schema.
    pub(crate) schema_prefix: String,
    pub(crate) is_key_optional: bool,
    pub(crate) is_type_optional: bool,
}

impl Router {
    pub(super) fn converted_key(&self, fields: &Fields<'_>) -> Result<Option<Bytes>, RouteError> {
        let has_column = fields.row.map_or(fields.key.is_some(), |(layout, _)| layout.key.is_some());
        if !self.format.key.is_json || !has_column {
            return fields.key.map(Value::bytes).transpose();
        }
        let mut key = String::new();
        push_json(fields.key, &mut key)?;
        if self.format.key.has_schema() {
            return Ok(Some(wrapped(&schema_of(fields, fields.key, |layout| layout.key), key.as_bytes())));
        }
        Ok(Some(key.into()))
    }

    pub(super) fn converted_value(&self, fields: &Fields<'_>) -> Result<Option<Bytes>, RouteError> {
        match self.value(fields.payload, &fields.additional)? {
            Some(value) if self.format.value.has_schema() => Ok(Some(wrapped(&self.value_schema(fields)?, &value))),
            value => Ok(value),
        }
    }

    fn value_schema(&self, fields: &Fields<'_>) -> Result<String, RouteError> {
        let mut inferred = None;
        if self.options.expand_json_payload
            && let Some(payload @ Value { kind: ValueKind::Text, .. }) = fields.payload
        {
            inferred = expand::schema(payload.utf8("payload")?, &self.options, self.expansion_bytes_max)?;
        }
        let payload = inferred.unwrap_or_else(|| schema_of(fields, fields.payload, |layout| Some(layout.payload)));
        if !self.is_envelope() {
            return Ok(payload);
        }
        let mut schema = format!(r#"{{"type":"struct","fields":[{payload}"#);
        name_field(&mut schema, "payload");
        for (index, placed) in fields.additional.iter().enumerate().filter(|(_, it)| it.target == Target::Envelope) {
            schema.push(',');
            schema += &schema_of(fields, placed.value, |layout| Some(layout.additional[index].position));
            name_field(&mut schema, placed.name);
        }
        schema += r#"],"optional":false,"name":"#;
        let table = fields.row.map_or("message", |(layout, _)| &layout.table);
        let route = fields.route_by.as_ref().ok_or(RouteError::NoRoute)?.utf8("routing column")?;
        json::push_string(&mut schema, &format!("{}.{table}.{route}.Value", self.format.schema_prefix));
        let version = fields.row.and_then(|(layout, row)| cell(row, layout.schema_version?).ok()?);
        if let Some(version @ Value { kind: ValueKind::Number, .. }) = version {
            let _ = write!(schema, r#","version":{}"#, version.utf8("schema version")?);
        }
        Ok(schema + "}")
    }
}

/// Turns the schema at the end of `text` into a field of a struct.
pub(super) fn name_field(text: &mut String, name: &str) {
    text.pop();
    text.push_str(r#","field":"#);
    json::push_string(text, name);
    text.push('}');
}

/// A column's schema. A member of an emitted message has the schema of its value.
fn schema_of(
    fields: &Fields<'_>,
    value: Option<Value<'_>>,
    column: impl Fn(&TableLayout) -> Option<Position>,
) -> String {
    if let Some(schema) = fields.row.and_then(|(layout, _)| layout.schemas.get(column(layout)?.index)) {
        return schema.clone();
    }
    let kind = match value {
        Some(Value { kind: ValueKind::Boolean, .. }) => "boolean",
        Some(Value { kind: ValueKind::Number, text }) if text.iter().any(|byte| b".eE".contains(byte)) => "double",
        Some(Value { kind: ValueKind::Number, .. }) => "int64",
        _ => "string",
    };
    format!(r#"{{"type":"{kind}","optional":true}}"#)
}

fn wrapped(schema: &str, payload: &[u8]) -> Bytes {
    [br#"{"schema":"#, schema.as_bytes(), br#","payload":"#, payload, b"}"].concat().into()
}

/// The payload of a value that has a schema. No schema contains the separator, because its strings escape quotes.
pub(super) fn unwrapped(value: &[u8]) -> &[u8] {
    const SEPARATOR: &[u8] = br#"},"payload":"#;
    value.windows(SEPARATOR.len()).position(|it| it == SEPARATOR).map_or(value, |at| &value[at + SEPARATOR.len()..])
}
