//! Records as JSON: bytes that are text as text, others in hexadecimal, and no more of either than was asked for.

use std::fmt::Write as _;

use pillion_client::batches::{Field, FieldChunk, RecordSummary};
use serde_json::{Value, json};

/// Bytes of a key, a value or a header shown in a list.
pub(super) const IN_LIST: usize = 2 * 1024;
/// Bytes of one shown alone.
pub(super) const ALONE: usize = 1024 * 1024;
/// Headers shown of a record.
const HEADERS_MAX: usize = 100;
/// The headers that name a record's event type: the connector's default, Debezium's usual alias, and CloudEvents'.
const EVENT_TYPE_HEADERS: [&[u8]; 3] = [b"type", b"eventType", b"ce_type"];
const EVENT_TYPE_BYTES_MAX: usize = 255;

/// The beginning of a field, and the length of all of it.
#[derive(Debug, Default)]
struct Prefix {
    bytes: Vec<u8>,
    length: usize,
}

/// The part of a record that is shown, copied while the record streams past.
#[derive(Debug)]
pub(super) struct Preview {
    field_bytes_max: usize,
    /// Bytes that may still be kept of the key, of the value, and of all headers together.
    room: [usize; 3],
    key: Option<Prefix>,
    value: Option<Prefix>,
    headers: Vec<(Prefix, Option<Prefix>)>,
    header_count: usize,
}

impl Preview {
    /// Keeps at most `field_bytes_max` of each field, and [`Preview::bytes_max`] of `memory` in all.
    pub(super) fn new(field_bytes_max: usize, memory: usize) -> Self {
        let room = [memory / 64, memory / 4, memory / 64];
        Self { field_bytes_max, room, key: None, value: None, headers: Vec::new(), header_count: 0 }
    }

    /// The most bytes that it can still come to hold.
    pub(super) fn bytes_max(&self) -> usize {
        self.room[0].min(self.field_bytes_max) + self.room[1].min(self.field_bytes_max) + self.room[2]
    }

    pub(super) fn push(&mut self, chunk: &FieldChunk<'_>) {
        if chunk.field == Field::HeaderKey && chunk.position == 0 {
            self.header_count += 1;
            self.headers.resize_with(self.header_count.min(HEADERS_MAX), Default::default);
        }
        let [key_room, value_room, header_room] = &mut self.room;
        let header = self.headers.get_mut(self.header_count.wrapping_sub(1));
        let (prefix, room) = match (chunk.field, header) {
            (Field::Key, _) => (self.key.get_or_insert_default(), key_room),
            (Field::Value, _) => (self.value.get_or_insert_default(), value_room),
            (Field::HeaderKey, Some((name, _))) => (name, header_room),
            (Field::HeaderValue, Some((_, value))) => (value.get_or_insert_default(), header_room),
            _ => return,
        };
        let kept = chunk.bytes.len().min(*room).min(self.field_bytes_max - prefix.bytes.len());
        prefix.bytes.extend_from_slice(&chunk.bytes[..kept]);
        prefix.length = chunk.length;
        *room -= kept;
    }

    /// The value, which is empty for a tombstone; `None` if it was truncated.
    pub(super) fn into_whole_value(self) -> Option<Vec<u8>> {
        let value = self.value.unwrap_or_default();
        (value.bytes.len() == value.length).then_some(value.bytes)
    }

    pub(super) fn into_json(self, partition: i32, summary: &RecordSummary) -> Value {
        let field = |prefix: Option<Prefix>| {
            prefix.map_or(Value::Null, |prefix| bytes(&prefix.bytes, prefix.length, self.field_bytes_max))
        };
        let traceparents =
            self.headers.iter().filter(|(name, _)| name.bytes == b"traceparent" && name.length == name.bytes.len());
        let trace = traceparents.filter_map(|(_, value)| value.as_ref()).find_map(|value| trace_id(&value.bytes));
        let event_type = EVENT_TYPE_HEADERS.iter().find_map(|wanted| {
            let (_, value) =
                self.headers.iter().find(|(name, _)| name.bytes == *wanted && name.length == wanted.len())?;
            let value = value.as_ref()?;
            let shown = &value.bytes[..value.bytes.len().min(EVENT_TYPE_BYTES_MAX)];
            text(shown, value.length > shown.len())
        });
        let header = |(name, value): (Prefix, Option<Prefix>)| {
            let ellipsis = if name.length > name.bytes.len() { "…" } else { "" };
            json!({ "name": String::from_utf8_lossy(&name.bytes) + ellipsis, "value": field(value) })
        };
        let mut record = json!({
            "partition": partition,
            "offset": summary.offset,
            "timestampMs": summary.timestamp,
            "headerCount": summary.header_count,
            "traceId": trace,
            "eventType": event_type,
        });
        // `json!` would copy these.
        record["key"] = field(self.key);
        record["value"] = field(self.value);
        record["headers"] = self.headers.into_iter().map(header).collect();
        record
    }
}

/// `{"text": …}` or `{"hex": …}` for the beginning of a field of `length` bytes; `cut` when not all of them are shown.
fn bytes(prefix: &[u8], length: usize, bytes_max: usize) -> Value {
    let (name, shown, shown_bytes) = match text(prefix, length > prefix.len()) {
        Some(text) => ("text", text.to_owned(), prefix.len()),
        None => {
            let shown = &prefix[..prefix.len().min(bytes_max / 2)];
            ("hex", hex(shown), shown.len())
        }
    };
    let mut field = json!({ "bytes": length, "cut": length > shown_bytes });
    field[name] = shown.into();
    field
}

/// The text that bytes are; of cut ones what is whole. Control characters make it something else.
fn text(shown: &[u8], is_cut: bool) -> Option<&str> {
    let text = match std::str::from_utf8(shown) {
        Ok(text) => text,
        Err(error) if is_cut && error.error_len().is_none() => {
            std::str::from_utf8(&shown[..error.valid_up_to()]).ok()?
        }
        Err(_) => return None,
    };
    let is_plain = |character: char| !character.is_control() || matches!(character, '\n' | '\r' | '\t');
    text.chars().all(is_plain).then_some(text)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(2 * bytes.len()), |mut text, byte| {
        // Writing to a String does not fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// The trace a W3C `traceparent` is of: `00-<32 digits>-<16 digits>-<2 digits>`.
fn trace_id(traceparent: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(traceparent).ok()?;
    let id = text.split('-').nth(1)?;
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) && id.bytes().any(|b| b != b'0');
    is_id.then(|| id.to_ascii_lowercase())
}

#[cfg(test)]
mod tests;
