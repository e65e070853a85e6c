//! PostgreSQL's types and text output as Debezium's schemas and values.
//!
//! The text must come from a session with `DateStyle=ISO`, `IntervalStyle=postgres`, `bytea_output=hex` and a positive
//! `extra_float_digits`. Any `TimeZone` and `lc_monetary` will do.

mod codec;
mod collections;
mod decimal;
mod defaults;
mod options;
mod temporal;
#[cfg(test)]
mod tests;

use md5::{Digest, Md5};
use thiserror::Error;

use super::schema::{Kind, Schema};
use super::value::Value;
use crate::catalog::{ColumnDetails, TypeCatalog, TypeKind};
use crate::postgres::pgoutput::Column;
use codec::Codec;
pub(crate) use options::{SETTINGS, TypeOptions};

/// A value that its column's schema cannot hold. The message never contains the value.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("column {column:?} of type {type_name} {problem}")]
pub(crate) struct ValueError {
    column: String,
    type_name: String,
    problem: Problem,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
enum Problem {
    #[error("has a value in an unexpected text format; add the column to column.text.list")]
    Malformed,
    #[error(
        "is NaN or infinite, which a decimal cannot hold; set decimal.handling.mode to string or double, or add the column to column.text.list"
    )]
    NotFinite,
    #[error("has a value that does not fit its schema; set decimal.handling.mode=string")]
    DecimalRange,
    #[error("has a value outside the range of a 64-bit timestamp; set time.precision.mode=isostring")]
    TimestampRange,
    #[error("is infinite or too long for 64-bit microseconds; set interval.handling.mode=string")]
    IntervalRange,
    #[error("has more than one dimension, which Debezium's format cannot hold; add the column to column.text.list")]
    Dimensions,
    #[error("has a NULL element, which Debezium's enum arrays cannot hold; add the column to column.text.list")]
    NullElement,
    #[error("has more than {0} elements; add the column to column.text.list")]
    TooManyElements(usize),
}

/// Converts the values of one column.
#[derive(Debug, Clone)]
pub(crate) struct ColumnMapper {
    column: String,
    type_name: String,
    codec: Codec,
    schema: Schema,
}

impl ColumnMapper {
    /// Without `details` the field is optional and has no default. They apply even if the column has been retyped since
    /// `column` was described: otherwise the key bytes of rows that are still to be published would change, and with them
    /// the partition.
    pub(crate) fn new(
        column: &Column,
        details: Option<&ColumnDetails>,
        types: &TypeCatalog,
        options: &TypeOptions,
    ) -> ColumnMapper {
        let (codec, mut schema) = codec::resolve(column.type_id, column.type_modifier, types, options);
        schema.is_optional = details.is_none_or(|details| details.is_nullable);
        if let Some(expression) = details.and_then(|details| details.default.as_deref())
            && let Some(declared) = types.get(column.type_id)
        {
            schema.default = defaults::derive(expression, declared, &codec);
        }
        ColumnMapper { column: column.name.clone(), type_name: type_name(column.type_id, types), codec, schema }
    }

    pub(crate) fn schema(&self) -> &Schema {
        &self.schema
    }

    /// The value that PostgreSQL printed as `text`. It is never null.
    pub(crate) fn convert<'a>(&self, text: &'a str) -> Result<Value<'a>, ValueError> {
        self.codec.convert(text).map_err(|problem| ValueError {
            column: self.column.clone(),
            type_name: self.type_name.clone(),
            problem,
        })
    }

    /// Whether the value is a string that contains JSON with the text's strings in it.
    pub(crate) fn is_nested_json(&self) -> bool {
        let mut codec = &self.codec;
        while let Codec::Array { element, .. } = codec {
            codec = element;
        }
        matches!(codec, Codec::Hstore { is_map: false })
    }

    /// Whether the beginning of the value depends only on the beginning of the text.
    pub(crate) fn is_sequential(&self) -> bool {
        matches!(self.codec, Codec::Text | Codec::Binary(_))
    }

    /// The value of a column that an old row lacks: null if the field is optional, otherwise its default or a zero.
    pub(crate) fn zero(&self) -> Value<'static> {
        if self.schema.is_optional {
            return Value::Null;
        }
        self.schema.default.clone().unwrap_or_else(|| self.codec.zero())
    }

    /// Whether the column has the type `json` or `jsonb`.
    pub(crate) fn is_json(&self) -> bool {
        self.schema.name.as_deref() == Some(codec::JSON) && !matches!(self.codec, Codec::Hstore { .. })
    }

    /// The stand-in for an unchanged TOAST value, made from `unavailable.value.placeholder`.
    pub(crate) fn unavailable(&self, placeholder: &[u8]) -> Value<'static> {
        match self.codec {
            Codec::Hstore { is_map } => {
                let text = String::from_utf8_lossy(placeholder);
                collections::hstore_value(vec![(text.clone(), Value::String(text))], is_map).into_owned()
            }
            _ => placeholder_value(&self.schema, placeholder),
        }
    }
}

/// Whether a type of this name has a mapping or is built-in text, and so is not an enum.
pub(super) fn is_known_name(name: &str) -> bool {
    matches!(name, "text" | "varchar" | "bpchar") || codec::resolve_base(name, -1, &TypeOptions::default()).is_some()
}

/// The name of a type for messages.
fn type_name(id: u32, types: &TypeCatalog) -> String {
    match types.get(id) {
        Some(details) => match details.kind {
            TypeKind::Array { element, .. } => format!("{}[]", type_name(element, types)),
            _ => details.name.clone(),
        },
        None => format!("OID {id}"),
    }
}

/// Debezium has placeholders for text, bytes, and arrays of these, of UUIDs and of integers. Its rules are extended to
/// the other types, for which it publishes a null that a consumer would take for data.
fn placeholder_value(schema: &Schema, placeholder: &[u8]) -> Value<'static> {
    let each_byte = |value: fn(i8) -> Value<'static>| {
        Value::Array(placeholder.iter().map(|byte| value(byte.cast_signed())).collect())
    };
    let text = || String::from_utf8_lossy(placeholder).into_owned();
    match &schema.kind {
        Kind::String if schema.name.as_deref() == Some(codec::UUID) => name_based_uuid(placeholder).into(),
        Kind::String => text().into(),
        Kind::Bytes => placeholder.to_vec().into(),
        Kind::Boolean => Value::Boolean(false),
        Kind::Int16 | Kind::Int32 | Kind::Int64 => Value::Int(0),
        Kind::Float32 => Value::Float32(f32::NAN),
        Kind::Float64 => Value::Float64(f64::NAN),
        Kind::Map(_) => Value::Map(vec![(text().into(), text().into())]),
        Kind::Struct(fields) => {
            Value::Struct(fields.iter().map(|field| placeholder_value(&field.schema, placeholder)).collect())
        }
        Kind::Array(element) => match element.kind {
            Kind::Boolean => each_byte(|byte| Value::Boolean(byte & 1 == 1)),
            Kind::Int16 | Kind::Int32 | Kind::Int64 => each_byte(|byte| Value::Int(byte.into())),
            Kind::Float32 => each_byte(|byte| Value::Float32(byte.into())),
            Kind::Float64 => each_byte(|byte| Value::Float64(byte.into())),
            _ => Value::Array(vec![placeholder_value(element, placeholder)]),
        },
    }
}

/// Java's `UUID.nameUUIDFromBytes`: version 3 without a namespace.
fn name_based_uuid(name: &[u8]) -> String {
    let mut bytes: [u8; 16] = Md5::digest(name).into();
    bytes[6] = bytes[6] & 0x0F | 0x30;
    bytes[8] = bytes[8] & 0x3F | 0x80;
    let hex = format!("{:032x}", u128::from_be_bytes(bytes));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
