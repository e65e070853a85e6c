//! Fields → record: what goes where, and what cannot.

use bytes::Bytes;

use super::context::{Context, ContextError};
use super::error::RouteError;
use super::event::{Header, OutboxEvent};
use super::fields::{Fields, PlacedValue};
use super::placement::Target;
use super::value::{BinaryMode, Value, ValueKind};
use super::{Router, converter, expand, json, timestamp};

/// An envelope up to its payload.
const ENVELOPE_START: &str = r#"{"payload":"#;

impl Router {
    /// Whether `table.expand.json.payload` is on and the payload of `event`, which this router created, stayed a JSON
    /// string because it is not an object or an array for which Debezium infers a schema.
    pub fn has_unexpanded_payload(&self, event: &OutboxEvent) -> bool {
        self.options.expand_json_payload && {
            let start = if self.is_envelope() { ENVELOPE_START.len() } else { 0 };
            let value = event.value.as_deref().unwrap_or_default();
            let value = if self.format.value.has_schema() { converter::unwrapped(value) } else { value };
            value.get(start) == Some(&b'"')
        }
    }

    pub(super) fn record(
        &self,
        fields: Fields<'_>,
        commit_time_ms: i64,
        report: impl FnOnce(ContextError),
    ) -> Result<OutboxEvent, RouteError> {
        let route_by = fields.route_by.ok_or(RouteError::NoRoute)?;
        let topic = self.topic.topic(route_by.utf8("routing column")?)?;
        let id = fields.id.ok_or(RouteError::NoId)?;
        // With room for `traceparent`.
        let mut headers = Vec::with_capacity(2 + fields.additional.len());
        let Context { trace, headers: entries, starts_trace } =
            fields.span_context.map(|column| Context::of_column(column.text, report)).unwrap_or_default();
        let is_placed =
            |name| fields.additional.iter().any(|placed| placed.target == Target::Header && *placed.name == name);
        headers.extend(entries.into_iter().filter(|entry| !is_placed(entry.key.clone())));
        headers.push(Header { key: self.id_header.clone(), value: Some(id.header()?) });
        let mut partition = None;
        for placed in &fields.additional {
            match placed.target {
                Target::Header => {
                    let value = placed.value.map(Value::header).transpose()?;
                    headers.push(Header { key: placed.name.clone(), value });
                }
                Target::Partition => partition = placed.value.map(partition_number).transpose()?,
                Target::Envelope => {}
            }
        }
        Ok(OutboxEvent {
            topic,
            partition,
            key: self.converted_key(&fields)?,
            value: self.converted_value(&fields)?,
            headers,
            trace,
            starts_trace,
            timestamp_ms: fields.timestamp.map_or(Ok(commit_time_ms), timestamp_ms)?,
        })
    }

    /// With a column placed in the envelope, also one that this table lacks, the value is one.
    pub(super) fn value(
        &self,
        payload: Option<Value<'_>>,
        additional: &[PlacedValue<'_>],
    ) -> Result<Option<Bytes>, RouteError> {
        let options = &self.options;
        if options.tombstone_on_empty_payload && payload.is_none_or(is_empty) {
            return Ok(None);
        }
        let is_envelope = self.is_envelope();
        if !is_envelope && !options.expand_json_payload && !self.format.value.is_json {
            return payload.map(Value::bytes).transpose();
        }
        let mut json = String::new();
        if !is_envelope {
            self.push_payload(payload, &mut json)?;
            return Ok(Some(json.into()));
        }
        // As Debezium's struct looks through JsonConverter.
        json.push_str(ENVELOPE_START);
        self.push_payload(payload, &mut json)?;
        for placed in additional.iter().filter(|placed| placed.target == Target::Envelope) {
            json.push(',');
            json::push_string(&mut json, placed.name);
            json.push(':');
            push_json(placed.value, &mut json)?;
        }
        json.push('}');
        Ok(Some(json.into()))
    }

    pub(super) fn is_envelope(&self) -> bool {
        self.placements.iter().any(|placement| placement.target == Target::Envelope)
    }

    /// The payload within JSON: a string that holds its text, unless it is to be expanded and can be.
    fn push_payload(&self, payload: Option<Value<'_>>, json: &mut String) -> Result<(), RouteError> {
        if self.options.expand_json_payload
            && let Some(payload @ Value { kind: ValueKind::Text, .. }) = payload
        {
            return expand::push(json, payload.utf8("payload")?, self.options.json_null, self.expansion_bytes_max);
        }
        push_json(payload, json)
    }
}

pub(super) fn push_json(value: Option<Value<'_>>, json: &mut String) -> Result<(), RouteError> {
    match value {
        Some(value) => value.push_json(json),
        None => {
            json.push_str("null");
            Ok(())
        }
    }
}

/// Whether Debezium takes a payload for empty: text that is blank in the sense of Java's `String.trim`. Neither an
/// empty bytea (`\x`) nor JSON's `{}`, `[]` or `null` is.
fn is_empty(payload: Value<'_>) -> bool {
    match payload.kind {
        ValueKind::Text => payload.text.iter().all(|byte| *byte <= b' '),
        // The other modes turn it into text first.
        ValueKind::Bytea(mode) => mode != BinaryMode::Bytes && payload.text.as_ref() == b"\\x",
        _ => false,
    }
}

fn partition_number(value: Value<'_>) -> Result<i32, RouteError> {
    let text = std::str::from_utf8(value.text).ok();
    text.and_then(|text| text.parse().ok())
        .filter(|number| *number >= 0)
        .ok_or_else(|| RouteError::Partition { value: shown(value.text) })
}

/// Milliseconds since the Unix epoch of a timestamp column, or of an integer column that holds them.
fn timestamp_ms(value: Value<'_>) -> Result<i64, RouteError> {
    let text = std::str::from_utf8(value.text).ok();
    let ms = match value.kind {
        ValueKind::Number => text.and_then(|text| text.parse().ok()),
        _ => text.and_then(timestamp::unix_micros).map(|micros| micros.div_euclid(1000)),
    };
    ms.ok_or_else(|| RouteError::Timestamp { value: shown(value.text) })
}

fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).chars().take(100).collect()
}
