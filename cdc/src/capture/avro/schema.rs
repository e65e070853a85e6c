//! Translates a Connect schema to the Avro schema that Confluent's `AvroConverter` registers for it.
//!
//! A registry compares the order of annotations too, so they keep the converter's order. A subject that Debezium has
//! filled then returns the id that it already has, and the keys keep their bytes and their partitions.

use std::collections::HashSet;

use serde_json::json;
use thiserror::Error;

use crate::capture::schema::{Field, Kind, Schema};
use crate::capture::value::Value;

/// The converter's name for a struct that has none.
const DEFAULT_RECORD_NAME: &str = "io.confluent.connect.avro.ConnectDefault";
/// The converter's precision for a decimal that has none.
const DEFAULT_PRECISION: &str = "64";

/// A name that Avro does not allow.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum NameError {
    #[error(
        "{0:?} is not a valid Avro record name: each part must consist of letters, digits and underscores. Set schema.name.adjustment.mode=avro"
    )]
    Record(String),
    #[error(
        "{0:?} is not a valid Avro field name: it must consist of letters, digits and underscores, and not start with a digit. Set field.name.adjustment.mode=avro"
    )]
    Field(String),
}

/// The Avro schema of `schema`, as JSON text.
pub(crate) fn schema_text(schema: &Schema) -> Result<String, NameError> {
    Translation::default().translate(schema, "")
}

/// The branches of an optional schema's union, in order. Avro requires the first one to be the type of the default.
pub(super) fn union_branches<T>(schema: &Schema, null: T, required: T) -> [T; 2] {
    if default_of(schema).is_some() { [required, null] } else { [null, required] }
}

/// The members of a JSON object in order, with their values as JSON text.
type Members<'a> = Vec<(&'a str, String)>;

#[derive(Default)]
struct Translation<'a> {
    /// Avro defines a record once, and refers to it by name afterwards.
    defined: HashSet<&'a str>,
}

impl<'a> Translation<'a> {
    fn translate(&mut self, schema: &'a Schema, namespace: &str) -> Result<String, NameError> {
        let primitive = |name: &str| annotate(vec![("type", quote(name))], schema);
        let required = match &schema.kind {
            Kind::Boolean => primitive("boolean"),
            Kind::Int16 | Kind::Int32 => primitive("int"),
            Kind::Int64 => primitive("long"),
            Kind::Float32 => primitive("float"),
            Kind::Float64 => primitive("double"),
            Kind::String => primitive("string"),
            Kind::Bytes => primitive("bytes"),
            Kind::Array(items) => {
                annotate(vec![("type", quote("array")), ("items", self.translate(items, namespace)?)], schema)
            }
            Kind::Map(values) => {
                annotate(vec![("type", quote("map")), ("values", self.translate(values, namespace)?)], schema)
            }
            Kind::Struct(fields) => self.record(schema, fields, namespace)?,
        };
        if !schema.is_optional {
            return Ok(required);
        }
        Ok(format!("[{}]", union_branches(schema, quote("null"), required).join(",")))
    }

    fn record(&mut self, schema: &'a Schema, fields: &'a [Field], enclosing: &str) -> Result<String, NameError> {
        let connect_name = schema.name.as_deref().unwrap_or(DEFAULT_RECORD_NAME);
        // Debezium's adjustment leaves a digit after a dot, as for the table `2024_orders`. Avro does not allow that.
        let prefix = |part: &str| if part.starts_with(|first: char| first.is_ascii_digit()) { "_" } else { "" };
        let full_name = connect_name.split('.').map(|part| [prefix(part), part].concat()).collect::<Vec<_>>().join(".");
        if !full_name.split('.').all(is_name) {
            return Err(NameError::Record(connect_name.to_owned()));
        }
        let (namespace, name) = full_name.rsplit_once('.').unwrap_or(("", &full_name));
        if !self.defined.insert(connect_name) {
            return Ok(quote(if namespace == enclosing { name } else { &full_name }));
        }
        let mut members = vec![("type", quote("record")), ("name", quote(name))];
        if namespace != enclosing {
            members.push(("namespace", quote(namespace)));
        }
        let fields = fields.iter().map(|field| self.field(field, namespace)).collect::<Result<Vec<_>, _>>()?;
        members.push(("fields", format!("[{}]", fields.join(","))));
        Ok(annotate(members, schema))
    }

    fn field(&mut self, Field { name, schema }: &'a Field, namespace: &str) -> Result<String, NameError> {
        if !is_name(name) {
            return Err(NameError::Field(name.clone()));
        }
        let mut members = vec![("name", quote(name)), ("type", self.translate(schema, namespace)?)];
        let default = default_of(schema).or_else(|| schema.is_optional.then(|| "null".to_owned()));
        members.extend(default.map(|text| ("default", text)));
        Ok(object(&members))
    }
}

/// Completes a type with the annotations from which a sink restores the Connect schema, and with Avro's logical type.
fn annotate(mut members: Members<'_>, schema: &Schema) -> String {
    let scale = schema.decimal_scale();
    if let Some(scale) = scale {
        let precision = schema.parameter("connect.decimal.precision").unwrap_or(DEFAULT_PRECISION);
        members.extend([("scale", scale.to_string()), ("precision", precision.to_owned())]);
    }
    let parameters: Members<'_> = schema.parameters.iter().map(|(key, value)| (key.as_str(), quote(value))).collect();
    let logical_type = match schema.name.as_deref() {
        Some("org.apache.kafka.connect.data.Date") => Some("date"),
        Some("org.apache.kafka.connect.data.Time") => Some("time-millis"),
        Some("org.apache.kafka.connect.data.Timestamp") => Some("timestamp-millis"),
        _ => scale.map(|_| "decimal"),
    };
    let annotations = [
        ("connect.doc", schema.doc.as_deref().map(quote)),
        ("connect.version", schema.version.map(|version| version.to_string())),
        ("connect.parameters", (!parameters.is_empty()).then(|| object(&parameters))),
        ("connect.default", default_of(schema)),
        ("connect.name", schema.name.as_deref().map(quote)),
        ("connect.type", (schema.kind == Kind::Int16).then(|| quote("int16"))),
        ("logicalType", logical_type.map(quote)),
    ];
    members.extend(annotations.into_iter().filter_map(|(key, text)| Some((key, text?))));
    match members.as_slice() {
        [(_, primitive)] => primitive.clone(),
        _ => object(&members),
    }
}

/// The default as JSON text. JSON has no NaN or infinity, and Debezium gives defaults only to scalar columns.
fn default_of(schema: &Schema) -> Option<String> {
    match schema.default.as_ref()? {
        Value::Boolean(value) => Some(value.to_string()),
        Value::Int(value) => Some(value.to_string()),
        Value::Float32(value) if value.is_finite() => serde_json::to_string(value).ok(),
        Value::Float64(value) if value.is_finite() => serde_json::to_string(value).ok(),
        Value::String(text) => Some(quote(text)),
        Value::Bytes(bytes) => Some(quote(&bytes.iter().copied().map(char::from).collect::<String>())),
        _ => None,
    }
}

/// The rule of Avro's Java library, which allows the letters of every script.
fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|character| character.is_alphanumeric() || character == '_')
}

fn quote(text: &str) -> String {
    json!(text).to_string()
}

fn object(members: &Members<'_>) -> String {
    let members: Vec<String> = members.iter().map(|(key, text)| format!("{}:{text}", quote(key))).collect();
    format!("{{{}}}", members.join(","))
}
