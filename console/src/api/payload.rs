//! Records as JSON: bytes that are text as text, others in hexadecimal, and no more of either than was asked for.

use std::borrow::Cow;

use pillion_client::Header;
use pillion_client::batches::{Field, FieldChunk, RecordSummary};
use serde_json::{Value, json};

use super::change::{Change, plain_key, shortened, split_schema};
use super::decoder::Decoder;

/// Bytes of a key, a value or a header shown in a list.
pub(super) const IN_LIST: usize = 2 * 1024;
/// Bytes of one shown alone.
pub(super) const ALONE: usize = 1024 * 1024;
/// Headers shown of a record.
const HEADERS_MAX: usize = 100;
/// The headers that name a record's event type: the connector's default, Debezium's usual alias, and CloudEvents'.
const EVENT_TYPE_HEADERS: [&str; 3] = ["type", "eventType", "ce_type"];
const EVENT_TYPE_BYTES_MAX: usize = 255;

/// A record's topic, partition and offset.
pub(super) type Origin = (String, i32, i64);

/// The beginning of a field, and the length of all of it.
#[derive(Debug, Default)]
struct Prefix {
    bytes: Vec<u8>,
    length: usize,
    /// An Avro field as JSON, or the reason why it is not.
    avro: Option<Result<String, String>>,
}

impl Prefix {
    fn whole(&self) -> Option<&[u8]> {
        Some(&self.bytes[..]).filter(|bytes| bytes.len() == self.length)
    }

    fn whole_text(&self) -> Option<&str> {
        self.avro.as_ref().map_or_else(|| text(self.whole()?, false), |json| json.as_deref().ok())
    }

    /// The JSON of an Avro field, or of one with Connect's schema without that.
    fn decoded(&self) -> Option<&str> {
        if self.avro.is_some() { self.whole_text() } else { Some(split_schema(self.whole_text()?)?.1) }
    }

    fn decode(&mut self, decoder: &mut Decoder) {
        self.avro = decoder.decode(&self.bytes);
    }

    fn to_json(&self, bytes_max: usize, decoded_max: usize) -> Value {
        let mut field = bytes(&self.bytes[..self.bytes.len().min(bytes_max)], self.length, bytes_max);
        if let Some(Err(reason)) = &self.avro {
            field["undecoded"] = reason.as_str().into();
        } else if let Some(json) = self.decoded() {
            field["decoded"] = json[..json.floor_char_boundary(decoded_max)].into();
            field["decodedCut"] = (json.len() > decoded_max).into();
        }
        field
    }
}

/// The part of a record that is shown, copied while the record streams past.
#[derive(Debug)]
pub(super) struct Preview {
    field_bytes_max: usize,
    /// The largest key or value that is kept whole in order to decode it, even if less is shown.
    decodable_max: usize,
    /// The most that is kept of one header, so that a large one leaves room for those after it.
    header_bytes_max: usize,
    /// Bytes that may still be kept of the key, of the value, and of all headers together.
    room: [usize; 3],
    key: Option<Prefix>,
    value: Option<Prefix>,
    headers: Vec<(Prefix, Option<Prefix>)>,
    header_count: usize,
}

impl Preview {
    /// Shows at most `field_bytes_max` of each field, and keeps [`Preview::bytes_max`] of `memory` in all.
    pub(super) fn new(field_bytes_max: usize, memory: usize) -> Self {
        let room = [memory / 64, memory / 4, memory / 64];
        let decodable_max = (memory / 32).min(ALONE);
        let header_bytes_max = field_bytes_max.min(room[2] / 4);
        Self {
            field_bytes_max,
            decodable_max,
            header_bytes_max,
            room,
            key: None,
            value: None,
            headers: Vec::new(),
            header_count: 0,
        }
    }

    /// The most bytes that it can still come to hold.
    pub(super) fn bytes_max(&self) -> usize {
        let kept = self.field_bytes_max.max(self.decodable_max);
        self.room[0].min(kept) + self.room[1].min(kept) + self.room[2]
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
        let is_decodable = matches!(chunk.field, Field::Key | Field::Value) && chunk.length <= self.decodable_max;
        let wanted = match chunk.field {
            _ if is_decodable => chunk.length,
            Field::Key | Field::Value => self.field_bytes_max,
            _ => self.header_bytes_max,
        };
        let kept = chunk.bytes.len().min(*room).min(wanted - prefix.bytes.len());
        prefix.bytes.extend_from_slice(&chunk.bytes[..kept]);
        prefix.length = chunk.length;
        *room -= kept;
    }

    pub(super) fn decode_key(&mut self, decoder: &mut Decoder) {
        self.key.iter_mut().for_each(|key| key.decode(decoder));
    }

    pub(super) fn decode_value(&mut self, decoder: &mut Decoder) {
        self.value.iter_mut().for_each(|value| value.decode(decoder));
    }

    pub(super) fn key_error(&self) -> Option<&String> {
        self.key.as_ref()?.avro.as_ref()?.as_ref().err()
    }

    pub(super) fn is_key_null(&self) -> bool {
        self.key.is_none()
    }

    /// The whole key, if its bytes are text.
    pub(super) fn key_text(&self) -> Option<&str> {
        text(self.key.as_ref()?.whole()?, false)
    }

    /// The key as a person types it. A binary one is in hexadecimal.
    pub(super) fn plain_key(&self) -> Option<Cow<'_, str>> {
        let key = self.key.as_ref()?;
        key.whole_text().map(plain_key).or_else(|| Some(format!("0x{}", hex::encode(key.whole()?)).into()))
    }

    /// A number also matches the bytes of Kafka's `IntegerSerializer` and `LongSerializer`, even if those happen to be
    /// text.
    pub(super) fn has_key(&self, plain: &str) -> bool {
        let number = self.key.as_ref().filter(|key| !matches!(key.avro, Some(Ok(_)))).and_then(|key| {
            let long = key.whole()?.try_into().map(i64::from_be_bytes).ok();
            long.or(key.whole()?.try_into().map(|bytes| i32::from_be_bytes(bytes).into()).ok())
        });
        // A key with a control character is shown in hexadecimal, but is also found by its text.
        let text = self.key.as_ref().and_then(|key| str::from_utf8(key.whole()?).ok());
        text == Some(plain)
            || self.plain_key().is_some_and(|own| own == plain)
            || number.is_some_and(|number| plain.parse() == Ok(number))
    }

    /// The kept part of the value, decoded if possible.
    pub(super) fn value_text(&self) -> Cow<'_, str> {
        let Some(value) = &self.value else { return "null".into() };
        match (value.decoded().or_else(|| text(&value.bytes, true)), &value.avro) {
            (Some(text), _) => text.into(),
            (None, Some(Err(reason))) => format!("{} bytes, not decoded: {reason}", value.length).into(),
            (None, _) => format!("{} bytes of binary data", value.length).into(),
        }
    }

    /// Whether `text` is in the value only as it is shown: in decoded Avro, or in the digits of a decimal column.
    pub(super) fn shows(&self, text: &str) -> bool {
        let avro = self.value.as_ref().and_then(|value| value.avro.as_ref()?.as_ref().ok());
        let [key, value] =
            [&self.key, &self.value].map(|it| it.as_ref().and_then(Prefix::whole_text).unwrap_or_default());
        avro.is_some_and(|json| json.contains(text)) || Change::has_decimal(key, value, text)
    }

    pub(super) fn is_tombstone(&self) -> bool {
        self.value.is_none()
    }

    pub(super) fn change(&self) -> Option<Change> {
        let key = self.key.as_ref().and_then(Prefix::whole_text).unwrap_or_default();
        Change::parse(key, self.value.as_ref()?.whole_text()?, self.field_bytes_max)
    }

    /// The kept part of the first header with this name, if it is text.
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let value = self.headers.iter().find(|(own, _)| own.whole() == Some(name.as_bytes()))?.1.as_ref()?;
        text(&value.bytes, value.whole().is_none())
    }

    pub(super) fn whole_headers(&self) -> Vec<Header> {
        let header = |(name, value): &(Prefix, Option<Prefix>)| {
            Some(Header {
                key: name.whole_text()?.to_owned().into(),
                value: Some(value.as_ref()?.whole()?.to_vec().into()),
            })
        };
        self.headers.iter().filter_map(header).collect()
    }

    pub(super) fn event_id(&self) -> Option<&str> {
        self.header("id").or_else(|| self.header("ce_id"))
    }

    pub(super) fn event_type(&self) -> Option<&str> {
        self.event_type_header().map(|header| &header[..header.floor_char_boundary(EVENT_TYPE_BYTES_MAX)])
    }

    fn event_type_header(&self) -> Option<&str> {
        EVENT_TYPE_HEADERS.iter().find_map(|name| self.header(name))
    }

    pub(super) fn trace_id(&self) -> Option<String> {
        let mut traceparents = self.headers.iter().filter(|(name, _)| name.whole() == Some(b"traceparent"));
        traceparents.find_map(|(_, value)| trace_id(&value.as_ref()?.bytes))
    }

    /// The original record of a share group's dead letter.
    pub(super) fn origin(&self) -> Option<Origin> {
        let partition = self.header("__dlq.errors.partition")?.parse().ok()?;
        Some((self.header("__dlq.errors.topic")?.into(), partition, self.header("__dlq.errors.offset")?.parse().ok()?))
    }

    pub(super) fn into_json(self, partition: i32, summary: &RecordSummary) -> Value {
        let decoded_max = self.field_bytes_max.min(self.decodable_max);
        let field =
            |prefix: Option<Prefix>| prefix.map_or(Value::Null, |it| it.to_json(self.field_bytes_max, decoded_max));
        let header = |(name, value): (Prefix, Option<Prefix>)| {
            let kept = String::from_utf8_lossy(&name.bytes);
            let name = match name.whole() {
                Some(_) => kept,
                None => format!("{}…", kept.trim_end_matches(char::REPLACEMENT_CHARACTER)).into(),
            };
            json!({ "name": name, "value": field(value) })
        };
        let mut record = json!({
            "partition": partition,
            "offset": summary.offset,
            "timestampMs": summary.timestamp,
            "headerCount": summary.header_count,
            "traceId": self.trace_id(),
            "eventType": self.event_type_header().map(|header| shortened(header, EVENT_TYPE_BYTES_MAX)),
            "plainKey": self.plain_key().filter(|key| key.len() <= IN_LIST / 2),
            "change": self.change(),
        });
        // `json!` would copy these.
        record["key"] = field(self.key);
        record["value"] = field(self.value);
        record["headers"] = self.headers.into_iter().map(header).collect();
        record
    }
}

/// `{"text": …}` or `{"hex": …}` for the beginning of a field of `length` bytes; `cut` when not all of them are shown.
pub(super) fn bytes(prefix: &[u8], length: usize, bytes_max: usize) -> Value {
    let (name, shown, shown_bytes) = match text(prefix, length > prefix.len()) {
        Some(text) => ("text", text.to_owned(), prefix.len()),
        None => {
            let shown = &prefix[..prefix.len().min(bytes_max / 2)];
            ("hex", hex::encode(shown), shown.len())
        }
    };
    let mut field = json!({ "bytes": length, "cut": length > shown_bytes });
    field[name] = shown.into();
    field
}

/// The text that bytes are; of cut ones what is whole. Control characters make it binary, except in JSON.
fn text(shown: &[u8], is_cut: bool) -> Option<&str> {
    let text = match std::str::from_utf8(shown) {
        Ok(text) => text,
        Err(error) if is_cut && error.error_len().is_none() => {
            std::str::from_utf8(&shown[..error.valid_up_to()]).ok()?
        }
        Err(_) => return None,
    };
    let is_plain = |character: char| !character.is_control() || matches!(character, '\n' | '\r' | '\t');
    let is_json = ["{\"", "[\"", "[{"].iter().any(|start| text.starts_with(start));
    (is_json || text.chars().all(is_plain)).then_some(text)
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
