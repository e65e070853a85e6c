//! Avro records as Confluent's `AvroConverter` writes them: a frame with the schema's id, then the binary datum.

mod options;
mod schema;
#[cfg(test)]
mod tests;

pub(crate) use options::{RegistryOptions, RegistryServer};
pub(crate) use schema::{NameError, schema_text};

use apache_avro::Schema as AvroSchema;
use apache_avro::schema::{Name, NamesRef, RecordField, RecordSchema, UnionSchema};
use serde::ser::{Error as _, SerializeTupleStruct};
use serde::{Serialize, Serializer};
use thiserror::Error;

use super::schema::{Kind, Schema};
use super::value::Value;

/// The binary encoding contains no names, so the encoder gives this one to every record.
const RECORD_NAME: &str = "Record";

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
    /// The types and union branches of [`schema_text`], without its names and annotations.
    encoding: AvroSchema,
}

impl AvroEncoder {
    pub(crate) fn new(schema: &Schema) -> AvroEncoder {
        AvroEncoder { schema: schema.clone(), encoding: encoding(schema) }
    }

    /// Appends `value` without a frame. After an error, `out` may end in a part of it.
    pub(crate) fn encode_datum(&self, value: &Value<'_>, out: &mut Vec<u8>) -> Result<(), MismatchError> {
        let datum = Datum { schema: &self.schema, value };
        // The library's error is dropped, because it may quote the value.
        apache_avro::write_avro_datum_ref(&self.encoding, &NamesRef::new(), &datum, out).map_err(|_| MismatchError)?;
        Ok(())
    }
}

fn encoding(schema: &Schema) -> AvroSchema {
    let required = match &schema.kind {
        Kind::Boolean => AvroSchema::Boolean,
        Kind::Int16 | Kind::Int32 => AvroSchema::Int,
        Kind::Int64 => AvroSchema::Long,
        Kind::Float32 => AvroSchema::Float,
        Kind::Float64 => AvroSchema::Double,
        Kind::String => AvroSchema::String,
        Kind::Bytes => AvroSchema::Bytes,
        Kind::Array(items) => AvroSchema::array(encoding(items)).build(),
        Kind::Map(values) => AvroSchema::map(encoding(values)).build(),
        Kind::Struct(fields) => {
            let fields = fields
                .iter()
                .map(|field| RecordField::builder().name(&field.name).schema(encoding(&field.schema)).build());
            let name = Name::new(RECORD_NAME).expect("the name is valid");
            AvroSchema::Record(RecordSchema::builder().name(name).fields(fields.collect()).build())
        }
    };
    if !schema.is_optional {
        return required;
    }
    let branches = schema::union_branches(schema, AvroSchema::Null, required);
    AvroSchema::Union(UnionSchema::new(branches.into()).expect("null and one other type form a union"))
}

/// A value with its schema, which the library serializes without building a tree of its own.
struct Datum<'a> {
    schema: &'a Schema,
    value: &'a Value<'a>,
}

/// A [`Datum`] whose union branch, if it has one, is already written.
struct Present<'a>(&'a Datum<'a>);

impl Serialize for Datum<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.value {
            Value::Null if self.schema.is_optional => serializer.serialize_none(),
            _ if self.schema.is_optional => serializer.serialize_some(&Present(self)),
            _ => Present(self).serialize(serializer),
        }
    }
}

impl Serialize for Present<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (&self.0.schema.kind, self.0.value) {
            (Kind::Boolean, Value::Boolean(value)) => serializer.serialize_bool(*value),
            (Kind::Int16 | Kind::Int32, Value::Int(value)) => {
                serializer.serialize_i32(i32::try_from(*value).map_err(S::Error::custom)?)
            }
            (Kind::Int64, Value::Int(value)) => serializer.serialize_i64(*value),
            (Kind::Float32, Value::Float32(value)) => serializer.serialize_f32(*value),
            (Kind::Float64, Value::Float64(value)) => serializer.serialize_f64(*value),
            (Kind::String, Value::String(text)) => serializer.serialize_str(text),
            (Kind::Bytes, Value::Bytes(bytes)) => serializer.serialize_bytes(bytes),
            (Kind::Array(schema), Value::Array(items)) => {
                serializer.collect_seq(items.iter().map(|value| Datum { schema, value }))
            }
            (Kind::Map(schema), Value::Map(entries)) => {
                serializer.collect_map(entries.iter().map(|(key, value)| (key, Datum { schema, value })))
            }
            (Kind::Struct(fields), Value::Struct(values)) => {
                let mut record = serializer.serialize_tuple_struct(RECORD_NAME, values.len())?;
                for (field, value) in fields.iter().zip(values) {
                    record.serialize_field(&Datum { schema: &field.schema, value })?;
                }
                record.end()
            }
            _ => Err(S::Error::custom(MismatchError)),
        }
    }
}
