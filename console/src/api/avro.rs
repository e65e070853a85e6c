//! Avro datums as JSON text, for any writer schema. Unions are unwrapped, and bytes are in Base64 as in Connect's JSON.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Buf;
use serde_json::{Value, json};

use super::change::decimal;

const DEPTH_MAX: usize = 32;

/// A schema's types, which refer to each other by index. The first is the root.
#[derive(Debug)]
pub(super) struct Schema(Vec<Type>);

#[derive(Debug)]
enum Type {
    Null,
    Boolean,
    Long,
    Float,
    Double,
    String,
    Bytes { size: Option<u64>, scale: Option<i64> },
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    Union(Vec<usize>),
    Record(Vec<(String, usize)>),
}

impl Schema {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut schema = Self(Vec::new());
        schema.add(&serde_json::from_str(text).ok()?, "", &mut HashMap::new())?;
        Some(schema)
    }

    /// `None` if `datum` is not exactly one value of this schema, or its text would far exceed `bytes_max`.
    pub(super) fn to_json(&self, datum: &[u8], bytes_max: usize) -> Option<String> {
        let mut reader = Reader { types: &self.0, input: datum, json: String::new(), bytes_max };
        reader.value(0, 0)?;
        reader.input.is_empty().then_some(reader.json)
    }

    fn add(&mut self, schema: &Value, namespace: &str, names: &mut HashMap<String, usize>) -> Option<usize> {
        let index = self.0.len();
        self.0.push(Type::Null);
        let namespace = schema["namespace"].as_str().unwrap_or(namespace);
        let qualified = |name: &str| if name.contains('.') { name.to_owned() } else { format!("{namespace}.{name}") };
        let name = schema["name"].as_str().map(qualified);
        names.extend(name.clone().map(|name| (name, index)));
        let inner = name.as_deref().and_then(|name| name.rsplit_once('.')).map_or(namespace, |(inner, _)| inner);
        let mut add = |child: &Value| self.add(child, inner, names);
        let scale = (schema["logicalType"] == "decimal").then(|| schema["scale"].as_i64().unwrap_or(0));
        self.0[index] = match schema.as_str().or(schema["type"].as_str()) {
            None => Type::Union(schema.as_array()?.iter().map(add).collect::<Option<_>>()?),
            Some("null") => Type::Null,
            Some("boolean") => Type::Boolean,
            Some("int" | "long") => Type::Long,
            Some("float") => Type::Float,
            Some("double") => Type::Double,
            Some("string") => Type::String,
            Some("bytes" | "fixed") => Type::Bytes { size: schema["size"].as_u64(), scale },
            Some("enum") => Type::Enum(schema["symbols"].as_array()?.iter().map(Value::to_string).collect()),
            Some("array") => Type::Array(add(&schema["items"])?),
            Some("map") => Type::Map(add(&schema["values"])?),
            Some("record") => {
                let field = |field: &Value| Some((field["name"].to_string(), add(&field["type"])?));
                Type::Record(schema["fields"].as_array()?.iter().map(field).collect::<Option<_>>()?)
            }
            Some(reference) => return names.get(&qualified(reference)).copied(),
        };
        Some(index)
    }
}

/// Every value adds to `json`, so `bytes_max` also bounds the time.
struct Reader<'a> {
    types: &'a [Type],
    input: &'a [u8],
    json: String,
    bytes_max: usize,
}

impl<'a> Reader<'a> {
    fn value(&mut self, index: usize, depth: usize) -> Option<()> {
        if depth > DEPTH_MAX || self.json.len() > self.bytes_max {
            return None;
        }
        let text = match &self.types[index] {
            Type::Null => "null".to_owned(),
            Type::Boolean => (self.input.try_get_u8().ok()? != 0).to_string(),
            Type::Long => self.long()?.to_string(),
            Type::Float => float(self.input.try_get_f32_le().ok()?.to_string()),
            Type::Double => float(self.input.try_get_f64_le().ok()?.to_string()),
            Type::String => self.string()?,
            Type::Bytes { size, scale } => {
                let bytes = self.bytes(*size)?;
                scale
                    .and_then(|scale| decimal(bytes, scale))
                    .unwrap_or_else(|| format!("\"{}\"", STANDARD.encode(bytes)))
            }
            Type::Enum(symbols) => symbols.get(usize::try_from(self.long()?).ok()?)?.clone(),
            Type::Array(item) => return self.blocks(*item, false, depth),
            Type::Map(item) => return self.blocks(*item, true, depth),
            Type::Union(branches) => {
                let branch = branches.get(usize::try_from(self.long()?).ok()?)?;
                return self.value(*branch, depth + 1);
            }
            Type::Record(fields) => {
                self.json.push('{');
                for (position, (name, field)) in fields.iter().enumerate() {
                    self.json.extend([if position > 0 { "," } else { "" }, name, ":"]);
                    self.value(*field, depth + 1)?;
                }
                "}".to_owned()
            }
        };
        self.json.push_str(&text);
        Some(())
    }

    fn blocks(&mut self, item: usize, is_map: bool, depth: usize) -> Option<()> {
        self.json.push(if is_map { '{' } else { '[' });
        let mut separator = "";
        while let Some(count) = Some(self.long()?).filter(|count| *count != 0) {
            // The block's size follows a negative count.
            if count < 0 {
                self.long()?;
            }
            for _ in 0..count.unsigned_abs() {
                let name = if is_map { self.string()? + ":" } else { String::new() };
                self.json.extend([std::mem::replace(&mut separator, ","), &name]);
                self.value(item, depth + 1)?;
            }
        }
        self.json.push(if is_map { '}' } else { ']' });
        Some(())
    }

    fn string(&mut self) -> Option<String> {
        Some(json!(str::from_utf8(self.bytes(None)?).ok()?).to_string())
    }

    fn bytes(&mut self, size: Option<u64>) -> Option<&'a [u8]> {
        let size = size.or_else(|| self.long()?.try_into().ok())?;
        self.input.split_off(..usize::try_from(size).ok().filter(|size| *size <= self.bytes_max)?)
    }

    fn long(&mut self) -> Option<i64> {
        let length = self.input.iter().take(10).position(|byte| *byte < 0x80)? + 1;
        let bytes = self.input.split_off(..length)?;
        let zigzag = bytes.iter().rev().fold(0_u64, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
        Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }
}

/// JSON has no NaN or infinity.
fn float(text: String) -> String {
    if text.ends_with(char::is_alphabetic) { format!("\"{text}\"") } else { text }
}
