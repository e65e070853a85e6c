//! Avro records as Confluent's `AvroConverter` writes them: a frame with the schema's id, then the binary datum.

mod options;
mod read;
mod schema;
#[cfg(test)]
mod tests;

pub(crate) use options::{RegistryOptions, RegistryServer};
pub(crate) use schema::{NameError, schema_text};

use thiserror::Error;

use super::schema::{Kind, Schema};
use super::value::Value;

/// The bytes that precede a datum: a zero and the id of its schema in the registry.
pub(crate) fn frame(schema_id: u32) -> [u8; 5] {
    let [a, b, c, d] = schema_id.to_be_bytes();
    [0, a, b, c, d]
}

/// A value of another type than its schema's, or a null where none is allowed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the value does not match its Avro schema")]
pub(crate) struct MismatchError;

/// Writes the values of one schema in Avro's binary encoding.
#[derive(Debug, Clone)]
pub(crate) struct AvroEncoder {
    schema: Schema,
}

impl AvroEncoder {
    pub(crate) fn new(schema: &Schema) -> AvroEncoder {
        AvroEncoder { schema: schema.clone() }
    }

    /// Appends `value` without a frame. After an error, `out` may end in a part of it.
    pub(crate) fn encode_datum(&self, value: &Value<'_>, out: &mut Vec<u8>) -> Result<(), MismatchError> {
        write_datum(&self.schema, value, out)
    }

    /// Takes one value from the start of `bytes`.
    pub(crate) fn decode_datum<'a>(&self, bytes: &mut &'a [u8]) -> Option<Value<'a>> {
        read::datum(&self.schema, bytes)
    }
}

fn write_datum(schema: &Schema, value: &Value<'_>, out: &mut Vec<u8>) -> Result<(), MismatchError> {
    let is_null = matches!(value, Value::Null);
    if schema.is_optional {
        let [is_first_null, _] = schema::union_branches(schema, true, false);
        write_long(i64::from(is_null != is_first_null), out);
    }
    match (&schema.kind, value) {
        (_, Value::Null) if schema.is_optional => {}
        (Kind::Boolean, Value::Boolean(value)) => out.push(u8::from(*value)),
        (Kind::Int16 | Kind::Int32, Value::Int(value)) if i32::try_from(*value).is_ok() => write_long(*value, out),
        (Kind::Int64, Value::Int(value)) => write_long(*value, out),
        (Kind::Float32, Value::Float32(value)) => out.extend(value.to_le_bytes()),
        (Kind::Float64, Value::Float64(value)) => out.extend(value.to_le_bytes()),
        (Kind::String, Value::String(text)) => write_bytes(text.as_bytes(), out),
        (Kind::Bytes, Value::Bytes(bytes)) => write_bytes(bytes, out),
        (Kind::Array(schema), Value::Array(items)) => {
            write_block(items, out, |item, out| write_datum(schema, item, out))?
        }
        (Kind::Map(schema), Value::Map(entries)) => write_block(entries, out, |(key, value), out| {
            write_bytes(key.as_bytes(), out);
            write_datum(schema, value, out)
        })?,
        (Kind::Struct(fields), Value::Struct(values)) if fields.len() == values.len() => {
            fields.iter().zip(values).try_for_each(|(field, value)| write_datum(&field.schema, value, out))?;
        }
        _ => return Err(MismatchError),
    }
    Ok(())
}

/// An array or a map is one block with a count, unless it is empty, and then a count of 0.
fn write_block<T>(
    items: &[T],
    out: &mut Vec<u8>,
    write: impl Fn(&T, &mut Vec<u8>) -> Result<(), MismatchError>,
) -> Result<(), MismatchError> {
    if !items.is_empty() {
        write_long(items.len() as i64, out);
    }
    items.iter().try_for_each(|item| write(item, out))?;
    write_long(0, out);
    Ok(())
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

/// Zigzag encoding in groups of seven bits.
fn write_long(value: i64, out: &mut Vec<u8>) {
    let mut rest = ((value << 1) ^ (value >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
