//! A line of `--json`: an object as `pillion consume --json` prints it.
//!
//! Invariant: nothing in a line is dropped, apart from the record's old place. A null value must be written out.

use std::fmt;

use bytes::Bytes;
use pillion_client::Header;
use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

const EXPECTED: &str = r#"--json reads one {"key": …, "value": …, "headers": …} per line, with "value": null for a tombstone; omit --json to send the line itself as the value"#;

/// The parts of a record that a line has.
#[derive(Default)]
pub(super) struct Fields {
    pub(super) key: Option<Bytes>,
    pub(super) value: Option<Bytes>,
    pub(super) timestamp_ms: Option<i64>,
    pub(super) headers: Vec<Header>,
}

/// Parses a line.
///
/// # Errors
/// The cause, and the form that is expected.
pub(super) fn parse(line: &[u8]) -> Result<Fields, String> {
    let text = std::str::from_utf8(line)
        .map_err(|error| format!("byte {} is not UTF-8; convert the input to UTF-8", error.valid_up_to() + 1))?;
    // Serde would also fill the fields from an array.
    if !text.trim_start().starts_with('{') {
        return Err(format!("it is not a JSON object; {EXPECTED}"));
    }
    let document: Document = serde_json::from_str(text).map_err(|error| {
        let reason: String = without_position(&error).chars().take(200).collect();
        format!("{reason} at column {}; {EXPECTED}", error.column())
    })?;
    // From 2001 to 2286 in seconds, but early 1970 in milliseconds.
    if let Some(timestamp @ 1_000_000_000..10_000_000_000) = document.timestamp {
        static WARNED: std::sync::Once = std::sync::Once::new();
        WARNED.call_once(|| tracing::warn!("timestamp {timestamp} is in 1970; give milliseconds instead of seconds"));
    }
    Ok(Fields { key: document.key, value: document.value, timestamp_ms: document.timestamp, headers: document.headers })
}

/// The parser counts lines from the start of its text, which is not the input's.
fn without_position(error: &serde_json::Error) -> String {
    let message = error.to_string();
    message.rsplit_once(" at line ").map_or(message.as_str(), |(reason, _)| reason).to_owned()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default, deserialize_with = "bytes")]
    key: Option<Bytes>,
    /// Required, because a missing value would delete the key from a compacted topic.
    #[serde(deserialize_with = "bytes")]
    value: Option<Bytes>,
    #[serde(default, deserialize_with = "headers")]
    headers: Vec<Header>,
    #[serde(default, deserialize_with = "timestamp")]
    timestamp: Option<i64>,
    #[serde(default, rename = "topic")]
    _topic: IgnoredAny,
    #[serde(default, rename = "partition")]
    _partition: IgnoredAny,
    #[serde(default, rename = "offset")]
    _offset: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = r#"a header, {"key": …, "value": …}"#)]
struct ListedHeader {
    key: String,
    #[serde(default, deserialize_with = "bytes")]
    value: Option<Bytes>,
}

#[derive(Deserialize)]
struct HeaderValue(#[serde(deserialize_with = "bytes")] Option<Bytes>);

/// Bytes that are not text. The web console's JSON adds their number, and whether they were truncated.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Hexadecimal {
    hex: String,
    #[serde(default, rename = "bytes")]
    _length: Option<u64>,
    #[serde(default)]
    cut: bool,
}

/// A string stands for its text and `{"hex": "…"}` for bytes. Any other JSON is taken exactly as it is written.
fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Bytes>, D::Error> {
    let Some(json) = Option::<&RawValue>::deserialize(deserializer)?.map(RawValue::get) else { return Ok(None) };
    if json.starts_with('"') {
        let text: String = serde_json::from_str(json).map_err(|error| D::Error::custom(without_position(&error)))?;
        return Ok(Some(text.into()));
    }
    let Some(Ok(Hexadecimal { hex, cut, .. })) = json.starts_with('{').then(|| serde_json::from_str(json)) else {
        return Ok(Some(Bytes::copy_from_slice(json.as_bytes())));
    };
    if cut {
        return Err(D::Error::custom(
            "hex holds only the start of the bytes; export the record with `pillion consume TOPIC --json`",
        ));
    }
    let byte = |pair: &[u8]| {
        let digit = |byte: u8| char::from(byte).to_digit(16);
        let [high, low] = pair else { return None };
        u8::try_from(digit(*high)? * 16 + digit(*low)?).ok()
    };
    let decoded: Option<Vec<u8>> = hex.as_bytes().chunks(2).map(byte).collect();
    decoded
        .map(|bytes| Some(bytes.into()))
        .ok_or_else(|| D::Error::custom("hex needs an even number of hexadecimal digits"))
}

fn timestamp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<i64>, D::Error> {
    Option::deserialize(deserializer).map_err(|_| D::Error::custom("timestamp must be whole milliseconds since 1970"))
}

/// A list of headers, or an object. Both keep their order and repeated names.
fn headers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Header>, D::Error> {
    deserializer.deserialize_any(HeadersVisitor)
}

struct HeadersVisitor;

impl<'de> Visitor<'de> for HeadersVisitor {
    type Value = Vec<Header>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"headers as {"NAME": VALUE} or [{"key": NAME, "value": VALUE}]"#)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut headers = Vec::new();
        while let Some(ListedHeader { key, value }) = list.next_element()? {
            headers.push(Header { key: key.as_str().into(), value });
        }
        Ok(headers)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut headers = Vec::new();
        while let Some((key, HeaderValue(value))) = object.next_entry::<String, _>()? {
            headers.push(Header { key: key.as_str().into(), value });
        }
        Ok(headers)
    }
}
