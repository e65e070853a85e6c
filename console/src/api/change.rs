//! Reads Connect's JSON: a key or value without its schema, and a table's change as its operation and columns.
//!
//! Values stay slices of the text, so no number is rounded and no tree is built.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use memchr::memmem;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserializer, Serialize};
use serde_json::value::RawValue;

/// PostgreSQL's limit on a table's columns.
const MEMBERS_MAX: usize = 1600;
const COLUMNS_SHOWN_MAX: usize = 200;
const COLUMN_BYTES_MAX: usize = 200;
/// The length of 128 bits in Base64.
const DECIMAL_BASE64_MAX: usize = 24;
/// The default placeholder for a TOASTed value that an update did not change.
const UNCHANGED: &str = "\"__debezium_unavailable_value\"";

/// A Debezium change event.
#[derive(Debug, Serialize)]
pub(super) struct Change {
    pub(super) operation: &'static str,
    /// An update has only the changed columns if the old row is known, which needs `REPLICA IDENTITY FULL`. A delete has
    /// only those of the key, if there is one: without that identity, the others hold defaults that look like values.
    columns: Vec<Column>,
    /// The number of further columns.
    omitted: usize,
    pub(super) summary: String,
}

#[derive(Debug, Serialize)]
struct Column {
    name: String,
    before: Option<String>,
    after: Option<String>,
}

impl Change {
    /// `None` if `json` is not a change event. The columns take about `bytes_max`.
    pub(super) fn parse(key: &str, json: &str, bytes_max: usize) -> Option<Self> {
        let (schema, payload) = split_schema(json).unwrap_or(("", json));
        let envelope = Members::of(payload);
        envelope.get("source")?;
        let operation = match envelope.get("op")?.trim_matches('"') {
            "c" => "insert",
            "u" => "update",
            "d" => "delete",
            "r" => "snapshot",
            "t" => "truncate",
            _ => return None,
        };
        let [before, after] = ["before", "after"].map(|name| Members::of(envelope.get(name).unwrap_or_default()));
        let schemas = fields(fields(schema).get("after").unwrap_or_default());
        let mut change = Self { operation, columns: Vec::new(), omitted: 0, summary: String::new() };
        let key = Members::of(split_schema(key).map_or(key, |(_, payload)| payload));
        for (name, _) in [&after, &key, &before].into_iter().find(|row| !row.0.is_empty()).map_or(&[][..], |row| &row.0)
        {
            let (old, new) = (before.get(name), after.get(name));
            if old == new || new == Some(UNCHANGED) || (old, new) == (Some("null"), None) {
                continue;
            }
            if change.summary.len() >= bytes_max / 2 || change.columns.len() == COLUMNS_SHOWN_MAX {
                change.omitted += 1;
                continue;
            }
            let shown = |value| shortened(&readable(value, schemas.get(name)), COLUMN_BYTES_MAX);
            let column = Column { name: shortened(name, 64), before: old.map(shown), after: new.map(shown) };
            let values: Vec<_> = column.before.iter().chain(&column.after).map(String::as_str).collect();
            let separator = if change.columns.is_empty() { "" } else { ", " };
            change.summary.extend([separator, &column.name, ": ", &values.join(" → ")]);
            change.columns.push(column);
        }
        Some(change)
    }

    /// Whether `json` is a change with a decimal column whose digits contain `text`.
    pub(super) fn has_decimal(key: &str, json: &str, text: &str) -> bool {
        if !text.bytes().all(|byte| byte.is_ascii_digit() || b"-.".contains(&byte)) {
            return false;
        }
        // Parsing takes ten times as long as the search, so some string must first be such a number in Base64.
        let digits = text.replace(['-', '.'], "");
        let payload = &json[memmem::find(json.as_bytes(), br#""payload":"#).unwrap_or(0)..];
        let strings = payload.split('"').filter(|it| it.len() % 4 == 0 && it.len() <= DECIMAL_BASE64_MAX);
        let mut numbers = strings.filter_map(|it| decimal(&STANDARD.decode(it).ok()?, 0));
        let has_text = |column: &Column| column.before.iter().chain(&column.after).any(|it| it.contains(text));
        numbers.any(|number| number.contains(digits.trim_start_matches('0')))
            && Self::parse(key, json, usize::MAX).is_some_and(|change| change.columns.iter().any(has_text))
    }
}

/// The parts of `{"schema":…,"payload":…}`.
pub(super) fn split_schema(json: &str) -> Option<(&str, &str)> {
    let members = Some(Members::of(json)).filter(|members| members.0.len() == 2)?;
    members.get("schema").zip(members.get("payload"))
}

/// A key as a person types it: `42` for `"42"` and `{"id":42}`, and `7,42` for a key of two columns.
pub(super) fn plain_key(key: &str) -> Cow<'_, str> {
    let (schema, payload) = split_schema(key).unwrap_or(("", key));
    let columns = Members::of(payload).0;
    if columns.is_empty() {
        return unquoted(payload);
    }
    let schemas = fields(if schema.contains("Decimal") { schema } else { "" });
    let values = columns.iter().map(|(name, value)| unquoted(&readable(value, schemas.get(name))).into_owned());
    values.collect::<Vec<_>>().join(",").into()
}

/// The digits of a big-endian two's complement number with `scale` decimal places, if it fits into 128 bits.
pub(super) fn decimal(bytes: &[u8], scale: i64) -> Option<String> {
    let scale = usize::try_from(scale).ok().filter(|scale| *scale <= 64 && bytes.len() <= 16)?;
    let number = bytes.iter().fold(-i128::from(*bytes.first()? >> 7), |sum, byte| sum << 8 | i128::from(*byte));
    let digits = format!("{:01$}", number.unsigned_abs(), scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    Some([if number < 0 { "-" } else { "" }, whole, if scale > 0 { "." } else { "" }, fraction].concat())
}

pub(super) fn shortened(text: &str, bytes_max: usize) -> String {
    match text.char_indices().find(|(index, _)| *index >= bytes_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

fn unquoted(json: &str) -> Cow<'_, str> {
    json.starts_with('"').then(|| serde_json::from_str(json).ok()).flatten().map_or(json.into(), Cow::Owned)
}

/// A column's value, with a decimal as digits instead of Base64.
fn readable<'a>(value: &'a str, schema: Option<&str>) -> Cow<'a, str> {
    let digits = || {
        let variable = Members::of(value);
        let (scale, bytes) = match variable.0.len() {
            2 => variable.get("scale").zip(variable.get("value"))?,
            _ => (Members::of(Members::of(schema?).get("parameters")?).get("scale")?, value),
        };
        decimal(&STANDARD.decode(bytes.strip_prefix('"')?.strip_suffix('"')?).ok()?, unquoted(scale).parse().ok()?)
    };
    digits().map_or(value.into(), Cow::Owned)
}

/// The schemas of a struct's fields, by name.
fn fields(schema: &str) -> Members<'_> {
    let list = Members::of(schema).get("fields");
    let list = list.and_then(|list| serde_json::Deserializer::from_str(list).deserialize_seq(Members::default()).ok());
    list.unwrap_or_default()
}

/// An object's names and the JSON texts of their values, in order.
#[derive(Default)]
struct Members<'a>(Vec<(String, &'a str)>);

impl<'a> Members<'a> {
    /// Empty unless `json` is an object of at most [`MEMBERS_MAX`].
    fn of(json: &'a str) -> Self {
        if !json.starts_with('{') {
            return Self::default();
        }
        let mut parser = serde_json::Deserializer::from_str(json);
        parser.deserialize_map(Self::default()).ok().filter(|_| parser.end().is_ok()).unwrap_or_default()
    }

    fn get(&self, wanted: &str) -> Option<&'a str> {
        self.0.iter().find(|(name, _)| name == wanted).map(|(_, value)| *value)
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object, or a list of fields")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while self.0.len() < MEMBERS_MAX
            && let Some((name, value)) = map.next_entry::<String, &RawValue>()?
        {
            self.0.push((name, value.get()));
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while self.0.len() < MEMBERS_MAX
            && let Some(field) = list.next_element::<&RawValue>()?
        {
            self.0.push((unquoted(Self::of(field.get()).get("field").unwrap_or_default()).into(), field.get()));
        }
        Ok(self)
    }
}
