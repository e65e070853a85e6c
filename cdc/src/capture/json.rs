//! Values as JSON, byte for byte as Kafka's JsonConverter writes them with `replace.null.with.default=false`.
//!
//! The bytes of a key decide its partition, so field order, escapes and number formats all follow Jackson and Java.

#[cfg(test)]
mod tests;

use std::fmt::{Debug, UpperExp};
use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bigdecimal::num_bigint::BigInt;

use super::schema::{Kind, Schema};
use super::value::Value;

/// JsonConverter's `decimal.format`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum DecimalFormat {
    /// The unscaled value's bytes in base64.
    #[default]
    Base64,
    /// A JSON number.
    Numeric,
}

/// Encodes the values of one schema.
#[derive(Debug, Clone)]
pub(crate) struct JsonEncoder {
    /// `{"schema":…,"payload":`, or empty without a schema.
    prefix: Vec<u8>,
    root: Node,
}

impl JsonEncoder {
    /// `with_schema` is JsonConverter's `schemas.enable`.
    pub(crate) fn new(schema: &Schema, with_schema: bool, decimals: DecimalFormat) -> JsonEncoder {
        let mut prefix = Vec::new();
        if with_schema {
            prefix = [b"{\"schema\":", &schema_text(schema, decimals)[..], b",\"payload\":"].concat();
        }
        JsonEncoder { prefix, root: Node::new(schema, decimals) }
    }

    /// Appends `value`, which must have the shape of the encoder's schema.
    pub(crate) fn encode(&self, value: &Value<'_>, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.prefix);
        self.root.write(value, out);
        if !self.prefix.is_empty() {
            out.push(b'}');
        }
    }
}

/// The part of a schema that writing a value needs.
#[derive(Debug, Clone, Default)]
struct Node {
    /// `"name":` if this is a field of a struct.
    label: Vec<u8>,
    /// The scale of a decimal that is written as a number.
    scale: Option<i32>,
    /// The fields of a struct, or the one element type of an array or a map.
    children: Vec<Node>,
}

impl Node {
    fn new(schema: &Schema, decimals: DecimalFormat) -> Node {
        let children = match &schema.kind {
            Kind::Array(element) | Kind::Map(element) => vec![Node::new(element, decimals)],
            Kind::Struct(fields) => fields
                .iter()
                .map(|field| {
                    let mut node = Node::new(&field.schema, decimals);
                    write_label(&field.name, &mut node.label);
                    node
                })
                .collect(),
            _ => Vec::new(),
        };
        let scale = schema.decimal_scale().filter(|_| decimals == DecimalFormat::Numeric);
        Node { label: Vec::new(), scale, children }
    }

    fn write(&self, value: &Value<'_>, out: &mut Vec<u8>) {
        let element = self.children.first().unwrap_or(self);
        match value {
            Value::Null => out.extend_from_slice(b"null"),
            Value::Boolean(value) => out.extend_from_slice(if *value { b"true" } else { b"false" }),
            Value::Int(number) => out.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes()),
            Value::Float32(number) => write_float(*number, out),
            Value::Float64(number) => write_float(*number, out),
            Value::String(text) => write_string(text, out),
            Value::Bytes(bytes) => match self.scale {
                Some(scale) => out.extend_from_slice(decimal_text(bytes, scale).as_bytes()),
                None => write_base64(bytes, out),
            },
            Value::Array(items) => write_list(*b"[]", items, out, |item, out| element.write(item, out)),
            Value::Map(entries) => write_list(*b"{}", entries, out, |(key, value), out| {
                write_label(key, out);
                element.write(value, out);
            }),
            Value::Struct(values) => {
                debug_assert_eq!(values.len(), self.children.len(), "a struct has one value per field");
                write_list(*b"{}", self.children.iter().zip(values), out, |(field, value), out| {
                    out.extend_from_slice(&field.label);
                    field.write(value, out);
                });
            }
        }
    }
}

/// The `schema` member of a record.
pub(crate) fn schema_text(schema: &Schema, decimals: DecimalFormat) -> Vec<u8> {
    let mut text = Vec::new();
    write_schema(schema, None, decimals, &mut text);
    text
}

/// Writes `schema`, with its name in the enclosing struct if it is a `field`.
fn write_schema(schema: &Schema, field: Option<&str>, decimals: DecimalFormat, out: &mut Vec<u8>) {
    let member = |name: &str, out: &mut Vec<u8>| {
        out.push(b',');
        write_label(name, out);
    };
    let text = |name: &str, value: Option<&str>, out: &mut Vec<u8>| {
        if let Some(value) = value {
            member(name, out);
            write_string(value, out);
        }
    };
    out.extend_from_slice(b"{\"type\":");
    write_string(type_name(&schema.kind), out);
    match &schema.kind {
        Kind::Array(items) => {
            member("items", out);
            write_schema(items, None, decimals, out);
        }
        Kind::Map(values) => {
            member("keys", out);
            write_schema(&Schema::new(Kind::String), None, decimals, out);
            member("values", out);
            write_schema(values, None, decimals, out);
        }
        Kind::Struct(fields) => {
            member("fields", out);
            write_list(*b"[]", fields, out, |field, out| write_schema(&field.schema, Some(&field.name), decimals, out));
        }
        _ => {}
    }
    member("optional", out);
    Node::default().write(&Value::Boolean(schema.is_optional), out);
    text("name", schema.name.as_deref(), out);
    if let Some(version) = schema.version {
        member("version", out);
        Node::default().write(&Value::Int(version.into()), out);
    }
    text("doc", schema.doc.as_deref(), out);
    if !schema.parameters.is_empty() {
        member("parameters", out);
        write_list(*b"{}", &schema.parameters, out, |(name, value), out| {
            write_label(name, out);
            write_string(value, out);
        });
    }
    if let Some(default) = &schema.default {
        member("default", out);
        Node::new(schema, decimals).write(default, out);
    }
    text("field", field, out);
    out.push(b'}');
}

fn type_name(kind: &Kind) -> &'static str {
    match kind {
        Kind::Boolean => "boolean",
        Kind::Int16 => "int16",
        Kind::Int32 => "int32",
        Kind::Int64 => "int64",
        Kind::Float32 => "float",
        Kind::Float64 => "double",
        Kind::String => "string",
        Kind::Bytes => "bytes",
        Kind::Array(_) => "array",
        Kind::Map(_) => "map",
        Kind::Struct(_) => "struct",
    }
}

pub(super) fn write_list<T>(
    [open, close]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    mut write_item: impl FnMut(T, &mut Vec<u8>),
) {
    out.push(open);
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_item(item, out);
    }
    out.push(close);
}

fn write_label(name: &str, out: &mut Vec<u8>) {
    write_string(name, out);
    out.push(b':');
}

/// Appends `text` in quotes. Jackson escapes characters beyond U+FFFF as surrogate pairs, with upper-case digits.
pub(crate) fn write_string(text: &str, out: &mut Vec<u8>) {
    write_escaped::<0xF0>(text, out);
}

/// Appends `text` in quotes as Jackson writes it to a Java string, where characters beyond U+FFFF are not escaped.
pub(super) fn write_nested_string(text: &str, out: &mut Vec<u8>) {
    write_escaped::<0xFF>(text, out);
}

/// Besides JSON's own escapes, this escapes the characters whose first byte is at least `LIMIT`.
fn write_escaped<const LIMIT: u8>(mut text: &str, out: &mut Vec<u8>) {
    let needs_escape = |byte: u8| !(0x20..LIMIT).contains(&byte) | (byte == b'"') | (byte == b'\\');
    out.reserve(text.len() + 2);
    out.push(b'"');
    // Most text needs no escapes, and a check without an early exit is vectorised.
    if text.bytes().fold(false, |found, byte| found | needs_escape(byte)) {
        while let Some(at) = text.bytes().position(needs_escape) {
            out.extend_from_slice(&text.as_bytes()[..at]);
            let mut rest = text[at..].chars();
            write_escape(rest.next().unwrap_or_default(), out);
            text = rest.as_str();
        }
    }
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

/// The length of UTF-8 `text` as [`write_escaped`] writes it, without the quotes.
pub(super) fn escaped_len<const LIMIT: u8>(text: &[u8]) -> usize {
    let length = |byte: &u8| match *byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 0x08 | 0x0C => 2,
        ..0x20 => 6,
        // With its three other bytes, a surrogate pair.
        byte if byte >= LIMIT => 9,
        _ => 1,
    };
    text.iter().map(length).sum()
}

fn write_escape(character: char, out: &mut Vec<u8>) {
    let letter = match character {
        '"' => b'"',
        '\\' => b'\\',
        '\n' => b'n',
        '\r' => b'r',
        '\t' => b't',
        '\u{8}' => b'b',
        '\u{c}' => b'f',
        other => {
            for unit in other.encode_utf16(&mut [0; 2]) {
                let _ = write!(out, "\\u{unit:04X}");
            }
            return;
        }
    };
    out.extend_from_slice(&[b'\\', letter]);
}

fn write_base64(bytes: &[u8], out: &mut Vec<u8>) {
    let start = out.len() + 1;
    // The fill leaves a quote on either side of the encoded bytes.
    out.resize(start + bytes.len().div_ceil(3) * 4 + 1, b'"');
    STANDARD.encode_slice(bytes, &mut out[start..]).expect("the buffer has the encoded length");
}

/// Java's `Double.toString` or `Float.toString`. Jackson quotes the values that JSON has no number for.
fn write_float<F: Copy + Debug + UpperExp + Into<f64>>(number: F, out: &mut Vec<u8>) {
    let wide: f64 = number.into();
    let start = out.len();
    if wide.is_nan() {
        write_string("NaN", out);
    } else if wide.is_infinite() {
        write_string(if wide > 0.0 { "Infinity" } else { "-Infinity" }, out);
    } else if wide == 0.0 || (1e-3..1e7).contains(&wide.abs()) {
        let _ = write!(out, "{number:?}");
    } else {
        let _ = write!(out, "{number:E}");
        if !out[start..].contains(&b'.') {
            // Java writes at least two digits, and the closest two: 4.9E-324, not 5.0E-324.
            out.truncate(start);
            let _ = write!(out, "{number:.1E}");
        }
    }
}

/// Java's `BigDecimal.toString`, which uses an exponent for a negative scale and below 10⁻⁶.
fn decimal_text(unscaled: &[u8], scale: i32) -> String {
    let text = BigInt::from_signed_bytes_be(unscaled).to_string();
    let (sign, digits) = text.split_at(usize::from(text.starts_with('-')));
    let exponent = digits.len() as i64 - 1 - i64::from(scale);
    match usize::try_from(scale) {
        Ok(0) => text,
        Ok(scale) if exponent >= -6 => {
            let padded = format!("{}{digits}", "0".repeat((scale + 1).saturating_sub(digits.len())));
            let (whole, fraction) = padded.split_at(padded.len() - scale);
            format!("{sign}{whole}.{fraction}")
        }
        _ => {
            let (first, rest) = digits.split_at(1);
            let point = if rest.is_empty() { "" } else { "." };
            format!("{sign}{first}{point}{rest}E{exponent:+}")
        }
    }
}
