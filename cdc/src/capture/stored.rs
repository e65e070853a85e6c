//! Interprets the records in a table's topic, which may have been written with other columns, options or software.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::value::RawValue;

use super::avro::MismatchError;
use super::change::Rows;
use super::envelope::{Row, Slot};
use super::hash;
use super::layout::Layout;
use super::metadata::Metadata;
use super::options::DeleteHandling;
use super::records::write_key;
use super::schema::{Kind, Schema};
use super::template::Stored;
use super::value::Value;
use crate::postgres::pgoutput::Cell;
use crate::postgres::{Lsn, TableName};

pub(super) const RUN_ID_HEADER: &str = "__debezium.context.runId";
/// The lengths of the starts of a run id that identify the slot and the table, and the server too. The UUID's version says so.
const SLOT_LENGTH: usize = 8;
const SOURCE_LENGTH: usize = 15;
const SOURCE_VERSION: u8 = b'8';

type Object<'a> = BTreeMap<String, &'a RawValue>;

/// The values of a key's columns, by index.
pub(crate) type KeyValues = Vec<(usize, Value<'static>)>;

/// What a record's value says about its row.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// The fields that are not null, by name. Equal values have equal texts.
    Row(Vec<(String, String)>),
    Deleted,
    Truncated,
    /// It has an earlier Avro schema, or another format.
    Unknown,
}

/// Who wrote a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// This connector, for this table.
    Own,
    /// A connector with this slot's name on another server. With stored progress, a connector starts only after the
    /// operator has said that its server replaces that one. The LSNs of the two cannot be compared.
    FormerServer,
    /// It does not say, but looks like a record of this table, as those of Debezium and of earlier releases do.
    Similar,
    Other,
}

/// The commit LSN in a record's header `id`.
pub(crate) fn commit_lsn(id: &[u8]) -> Option<Lsn> {
    std::str::from_utf8(id).ok()?.split_once(':')?.0.parse().ok()
}

/// A UUID that starts with hashes of its source, so that a table's records can be told from those of another.
pub(super) fn run_id((system_id, slot): (&str, &str), (database, table): (&str, &TableName), run: u128) -> String {
    let slot = hash(format!("{}\0{database}\0{}", slot, table.quoted()).as_bytes());
    let (server, run) = (hash(system_id.as_bytes()) >> 16, format!("{run:032x}"));
    format!("{slot:08x}-{server:04x}-{}{}-8{}-{}", char::from(SOURCE_VERSION), &run[13..16], &run[17..20], &run[20..])
}

impl Layout {
    /// The bytes of every key apart from its values.
    pub(super) fn key_signature(&self) -> Vec<u8> {
        let Some(template) = &self.templates.key else { return Vec::new() };
        match template.subject() {
            Some(subject) => subject.schema_text().into(),
            None => template.write(0, |_| Ok::<_, MismatchError>(Value::Null)).unwrap_or_default().into(),
        }
    }

    /// Whether no two rows have the same record key.
    pub(crate) fn has_unique_key(&self) -> bool {
        let in_key = |name: &String| {
            self.key.iter().any(|index| self.columns[*index].name == *name)
                && self.details.column(name).is_some_and(|column| !column.is_nullable)
        };
        self.details.unique_indexes.iter().any(|index| index.columns.iter().all(in_key))
    }

    /// Whether the options give a delete a record.
    pub(crate) fn publishes_deletes(&self) -> bool {
        !self.options.skips("d") && self.options.flatten.deletes() != Some(DeleteHandling::Drop)
    }

    /// An estimate of the bytes that each record has apart from its row's values.
    pub(crate) fn record_overhead(&self) -> u64 {
        const HEADERS_AND_METADATA: usize = 500;
        let key = if self.templates.key.as_ref().is_some_and(|key| key.subject().is_none()) {
            self.key_signature().len()
        } else {
            0
        };
        if self.templates.value.subject().is_some() {
            return (key + HEADERS_AND_METADATA) as u64;
        }
        let empty = self.templates.value.write(0, |_| Ok::<_, MismatchError>(Value::Null)).unwrap_or_default();
        let names: usize = self.columns.iter().map(|column| column.name.len() + 8).sum();
        (key + empty.len() + names + HEADERS_AND_METADATA) as u64
    }

    /// Reads a stored key. `None` if it has other columns or another encoding than the table's keys have now, so that its
    /// delete could match a live row.
    pub(crate) fn key_values(&self, key: &[u8]) -> Option<KeyValues> {
        let decode = |(index, stored): (usize, Stored<'_>)| match stored {
            Stored::Avro(value) => Some((index, value.into_owned())),
            Stored::Json(raw) => {
                Some((index, json_value(&self.columns[index].schema, &serde_json::from_str(raw.get()).ok()?)?))
            }
        };
        let values: KeyValues =
            self.templates.key.as_ref()?.read(key)?.into_iter().map(decode).collect::<Option<_>>()?;
        (!values
            .iter()
            .any(|(index, value)| self.has_other_scale(*index, value) || self.has_other_spelling(*index, value)))
        .then_some(values)
    }

    /// Whether `value` is a time or a UUID as text, which the column at `index` would write differently.
    fn has_other_spelling(&self, index: usize, value: &Value<'_>) -> bool {
        const DATE: u32 = 1082;
        const TIMESTAMP: u32 = 1114;
        const TIMESTAMPTZ: u32 = 1184;
        const UUID: u32 = 2950;
        let Value::String(text) = value else { return false };
        let zone = match self.relation.relation.columns[index].type_id {
            DATE | TIMESTAMP => "",
            TIMESTAMPTZ => "+00",
            UUID => return text.len() != 36 || text.bytes().any(|byte| byte.is_ascii_uppercase()),
            _ => return false,
        };
        let cell = Cell::Text(text.replace('T', " ").replace('Z', zone).into());
        !matches!(self.columns[index].value(&cell, false), Ok(Value::String(written)) if *written == **text)
    }

    /// Whether `value` is a decimal as text, with more or fewer digits after the point than the column at `index` has.
    fn has_other_scale(&self, index: usize, value: &Value<'_>) -> bool {
        const NUMERIC: u32 = 1700;
        let column = &self.relation.relation.columns[index];
        let (Value::String(text), NUMERIC, 4..) = (value, column.type_id, column.type_modifier) else { return false };
        // The modifier's lowest 11 bits are the scale, which is negative if the highest of them is set.
        let scale = Some((column.type_modifier - 4) & 0x7ff).filter(|scale| *scale < 0x400).unwrap_or(0);
        text.ends_with(|last: char| last.is_ascii_digit())
            && text.split_once('.').map_or(0, |(_, digits)| digits.len()) != scale as usize
    }

    /// The key of a whole row.
    pub(crate) fn key_of(&self, row: &[Cell]) -> Option<Bytes> {
        write_key(self, self.templates.key.as_ref()?, Rows::Read(row).images()[1]?).ok()
    }

    /// A stored key as JSON without its schema, or in hexadecimal.
    pub(crate) fn key_text(&self, key: &[u8]) -> String {
        if let Some(fields) = payload(key).flatten() {
            return serde_json::to_string(&fields).unwrap_or_default();
        }
        let Some(values) = self.key_values(key) else {
            return hex::encode(key);
        };
        let value = |index| {
            values.iter().find(|(other, _)| *other == index).map(|(_, value)| value.clone()).ok_or(MismatchError)
        };
        String::from_utf8_lossy(&self.templates.plain_key.write(0, value).unwrap_or_default()).into_owned()
    }

    /// `header` finds a header by name.
    pub(crate) fn origin<'h>(&self, header: impl Fn(&str) -> Option<&'h [u8]>, value: &[u8]) -> Origin {
        if let Some(source) = header(RUN_ID_HEADER)
            .and_then(|id| id.get(..SOURCE_LENGTH))
            .filter(|source| source.last() == Some(&SOURCE_VERSION))
        {
            let starts = [(source, Origin::Own), (&source[..SLOT_LENGTH], Origin::FormerServer)];
            return starts
                .iter()
                .find(|(start, _)| self.run_id.starts_with(start))
                .map_or(Origin::Other, |found| found.1);
        }
        let (prefix, name) = (self.options.topic_prefix(), &self.name);
        let envelope = payload(value).flatten().filter(|_| !self.options.flatten.is_enabled);
        let is_similar = match envelope.and_then(|envelope| object(envelope.get("source")?.get().as_bytes())?) {
            Some(source) => [("name", prefix), ("db", &self.database), ("schema", &name.schema), ("table", &name.name)]
                .iter()
                .all(|(field, expected)| string(&source, field).as_deref() == Some(expected)),
            None => match header("__debezium.context.connectorLogicalName") {
                Some(name) => name == prefix.as_bytes(),
                None => header("id").and_then(commit_lsn).is_some(),
            },
        };
        if is_similar { Origin::Similar } else { Origin::Other }
    }

    pub(crate) fn content(&self, value: Option<&[u8]>) -> Content {
        let Some(value) = value else { return Content::Deleted };
        let content =
            if self.templates.value.subject().is_some() { self.avro_content(value) } else { self.json_content(value) };
        content.unwrap_or(Content::Unknown)
    }

    fn json_content(&self, value: &[u8]) -> Option<Content> {
        let Some(mut row) = payload(value)? else { return Some(Content::Deleted) };
        if self.options.flatten.is_enabled {
            let deleted = self.final_name("__deleted".to_owned());
            if string(&row, &deleted).as_deref() == Some("true") {
                return Some(Content::Deleted);
            }
            row.remove(&deleted);
            self.options.flatten.fields.named().for_each(|(name, _)| _ = row.remove(&self.final_name(name)));
        } else {
            match string(&row, "op")?.as_str() {
                "d" => return Some(Content::Deleted),
                "t" => return Some(Content::Truncated),
                _ => row = object(row.get("after")?.get().as_bytes())??,
            }
        }
        let fields = row.into_iter().filter(|(_, value)| value.get() != "null");
        Some(Content::Row(fields.map(|(name, value)| (name, value.get().to_owned())).collect()))
    }

    fn avro_content(&self, value: &[u8]) -> Option<Content> {
        let mut fields = Vec::new();
        for (slot, stored) in self.templates.value.read(value)? {
            let Stored::Avro(value) = stored else { return None };
            match slot {
                Slot::Metadata(Metadata::Operation) if value == "d".into() => return Some(Content::Deleted),
                Slot::Metadata(Metadata::Operation) if value == "t".into() => return Some(Content::Truncated),
                Slot::Deleted if value == "true".into() => return Some(Content::Deleted),
                Slot::Column(Row::After | Row::Latest, index) if value != Value::Null => {
                    fields.push((self.field_name(index), format!("{value:?}")))
                }
                _ => {}
            }
        }
        Some(Content::Row(fields))
    }

    /// The name of the field of the column at `index`.
    fn field_name(&self, index: usize) -> String {
        self.final_name(self.options.adjustments()[1].field_name(&self.columns[index].name))
    }

    /// The name of a row's field after ReplaceField, which sees rows only if they are flattened.
    pub(super) fn final_name(&self, field: String) -> String {
        let renamed = self.value_edits.name(&field).filter(|_| self.options.flatten.is_enabled);
        renamed.map(str::to_owned).unwrap_or(field)
    }
}

/// The members of a JSON object; `Some(None)` for null.
fn object(json: &[u8]) -> Option<Option<Object<'_>>> {
    serde_json::from_slice(json).ok()
}

/// As [`object`], for a key or value with or without its schema.
fn payload(json: &[u8]) -> Option<Option<Object<'_>>> {
    match object(json)? {
        Some(outer)
            if outer.keys().eq(["payload", "schema"]) && outer["schema"].get().starts_with(r#"{"type":"struct""#) =>
        {
            object(outer["payload"].get().as_bytes())
        }
        other => Some(other),
    }
}

fn string(object: &Object<'_>, name: &str) -> Option<String> {
    serde_json::from_str(object.get(name)?.get()).ok()
}

/// A value of a key; `None` if it has another type than `schema`.
fn json_value(schema: &Schema, json: &serde_json::Value) -> Option<Value<'static>> {
    Some(match &schema.kind {
        _ if json.is_null() && schema.is_optional => Value::Null,
        Kind::Boolean => Value::Boolean(json.as_bool()?),
        Kind::Int16 | Kind::Int32 | Kind::Int64 => Value::Int(json.as_i64()?),
        Kind::Float32 => Value::Float32(json.as_f64()? as f32),
        Kind::Float64 => Value::Float64(json.as_f64()?),
        Kind::String => json.as_str()?.to_owned().into(),
        Kind::Bytes => STANDARD.decode(json.as_str()?).ok()?.into(),
        Kind::Array(element) => {
            Value::Array(json.as_array()?.iter().map(|item| json_value(element, item)).collect::<Option<_>>()?)
        }
        Kind::Struct(fields) => Value::Struct(
            fields.iter().map(|field| json_value(&field.schema, json.get(&field.name)?)).collect::<Option<_>>()?,
        ),
        Kind::Map(_) => return None,
    })
}
