//! A record as JSON, and spread out for a person.

use std::io::{self, Write};

use pillion_client::ConsumedRecord;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::cli::text::{escaped, instant, is_colour_wanted, write_escaped};

/// Deeper levels are indented no further, which keeps the output proportional to the input.
const INDENTED_LEVELS_MAX: usize = 128;

/// One record as JSON, which `pillion produce --json` reads. Bytes that are not UTF-8 become `{"hex": "…"}`; headers
/// keep their order and may repeat.
pub(crate) fn json(record: &ConsumedRecord) -> Value {
    let headers =
        record.headers.iter().map(|header| json!({ "key": &*header.key, "value": text(header.value.as_deref()) }));
    json!({
        "topic": &*record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestamp": record.timestamp_ms,
        "key": text(record.key.as_deref()),
        "value": text(record.value.as_deref()),
        "headers": headers.collect::<Vec<_>>(),
    })
}

fn text(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    match std::str::from_utf8(bytes) {
        Ok(text) => Value::from(text),
        Err(_) => json!({ "hex": hex::encode(bytes) }),
    }
}

/// Writes a record over several lines: where it stands, its headers, and its value indented if it is JSON.
pub(crate) fn write_pretty(out: &mut impl Write, record: &ConsumedRecord) -> io::Result<()> {
    let (bold, plain) = if is_colour_wanted() { ("\u{1b}[1m", "\u{1b}[0m") } else { ("", "") };
    let (topic, time) = (escaped(&record.topic), instant(record.timestamp_ms));
    write!(out, "{bold}{topic}[{}] @ {}{plain}  {time}  key ", record.partition, record.offset)?;
    write_line(out, record.key.as_deref())?;
    for header in &record.headers {
        write!(out, "  ")?;
        write_escaped(out, header.key.as_bytes(), &[])?;
        write!(out, ": ")?;
        write_line(out, header.value.as_deref())?;
    }
    write!(out, "  ")?;
    match record.value.as_deref().filter(|value| is_json_container(value)) {
        Some(value) => write_indented(out, value)?,
        None => write_line(out, record.value.as_deref())?,
    }
    writeln!(out)
}

fn is_json_container(bytes: &[u8]) -> bool {
    matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'['))
        && std::str::from_utf8(bytes).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
}

/// Indents valid JSON and leaves its tokens alone, so that numbers, escapes and the order of keys stay as written.
fn write_indented(out: &mut impl Write, json: &[u8]) -> io::Result<()> {
    let (mut rest, mut depth, mut previous) = (json.trim_ascii(), 1, b' ');
    while let Some(&first) = rest.first() {
        let (opened, closes) = (matches!(previous, b'{' | b'['), matches!(first, b'}' | b']'));
        depth = depth + usize::from(opened) - usize::from(closes);
        if previous == b',' || opened != closes {
            write!(out, "\n{:1$}", "", 2 * depth.min(INDENTED_LEVELS_MAX))?;
        } else if previous == b':' {
            write!(out, " ")?;
        }
        let (token, after) = rest.split_at(if first == b'"' { string_length(rest) } else { 1 });
        write_escaped(out, token, &[])?;
        (rest, previous) = (after.trim_ascii_start(), first);
    }
    writeln!(out)
}

/// The length of the JSON string at the start of `json`, with its quotes.
fn string_length(json: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = json.get(at).filter(|byte| **byte != b'"') {
        at += if *byte == b'\\' { 2 } else { 1 };
    }
    json.len().min(at + 1)
}

/// Writes text with its control characters escaped, and other bytes in hexadecimal.
fn write_line(out: &mut impl Write, bytes: Option<&[u8]>) -> io::Result<()> {
    match bytes {
        None => write!(out, "null")?,
        Some(text) if std::str::from_utf8(text).is_ok() => write_escaped(out, text, &[])?,
        Some(bytes) => {
            write!(out, "0x")?;
            bytes.chunks(4096).try_for_each(|chunk| out.write_all(hex::encode(chunk).as_bytes()))?;
        }
    }
    writeln!(out)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use pillion_client::Header;
    use pillion_wire::records::TimestampType;

    use super::*;

    fn record(key: &'static [u8], value: &'static [u8]) -> ConsumedRecord {
        let header =
            |key: &str, value: Option<&'static [u8]>| Header { key: key.into(), value: value.map(Bytes::from_static) };
        ConsumedRecord {
            topic: "orders".into(),
            partition: 2,
            offset: 41,
            leader_epoch: 0,
            timestamp_ms: 1_700_000_000_000,
            timestamp_type: TimestampType::CreateTime,
            key: Some(Bytes::from_static(key)),
            value: Some(Bytes::from_static(value)),
            headers: vec![header("id", Some(b"7")), header("gone", None)],
        }
    }

    fn pretty(key: &'static [u8], value: &'static [u8]) -> String {
        let mut out = Vec::new();
        write_pretty(&mut out, &record(key, value)).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn json_keeps_headers_in_order_and_shows_bytes_that_are_no_text() {
        let value = json(&record(b"k\xff", b"v"));
        assert_eq!(value["key"], serde_json::json!({ "hex": "6bff" }));
        assert_eq!(value["value"], Value::from("v"));
        assert_eq!(value["headers"][0], serde_json::json!({ "key": "id", "value": "7" }));
        assert_eq!(value["headers"][1], serde_json::json!({ "key": "gone", "value": null }));
        assert_eq!((&value["offset"], &value["topic"]), (&Value::from(41), &Value::from("orders")));
    }

    #[test]
    fn indentation_is_the_usual_one() {
        let value = br#" {"a" : [ ], "b":[{},[1,true],{"c":"\\\"{,: ]"}],"d":null} "#;
        let usual = serde_json::to_string_pretty(&serde_json::from_slice::<Value>(value).unwrap()).unwrap();
        let text = pretty(b"", value);
        assert!(text.ends_with(&format!("  {}\n\n", usual.replace('\n', "\n  "))), "{text}");
    }

    #[test]
    fn a_value_of_json_is_spread_out_and_no_bytes_reach_the_terminals_controls() {
        let text = pretty(b"42", br#"{"total":100}"#);
        let expected =
            "orders[2] @ 41  2023-11-14T22:13:20.000Z  key 42\n  id: 7\n  gone: null\n  {\n    \"total\": 100\n  }\n\n";
        assert_eq!(text, expected);
        assert!(
            pretty(b"a\x1b[2J", b"\xff").contains("key a\\u{1b}[2J\n") && pretty(b"", b"\xff").contains("  0xff\n")
        );
    }
}
