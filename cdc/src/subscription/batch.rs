//! Turns records into the columns of one call of the delivery function. PostgreSQL can reject no value in them.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use opentelemetry::KeyValue;
use opentelemetry::trace::{Link, Span as _, SpanBuilder, SpanKind, Status};
use opentelemetry_sdk::trace::Span;
use pillion_client::{ConsumedRecord, Header};
use pillion_trace_context::conventions::SUBSCRIPTION_ATTRIBUTE;
use pillion_trace_context::conventions::{self, operation_type};
use pillion_trace_context::telemetry::{RecordTracer, record_tracer_provider};
use pillion_trace_context::{Propagators, TracingSpanContext, format_baggage};
use ring::digest::{Context, SHA256};
use serde::Serialize;
use tokio_postgres::types::{ToSql, Type};
use uuid::Uuid;

use super::config::SubscriptionConfig;
use super::error::Result;

/// The size that each header counts in addition to its bytes.
pub(super) const HEADER_OVERHEAD_BYTES: usize = 128;
/// The last day of the year 9999, after which drivers such as psycopg cannot read a row.
const TIMESTAMP_MS_MAX: u64 = 253_402_214_400_000;
const ATTRIBUTE_BYTES_MAX: usize = 1024;

/// Events in order, as one array per column.
#[derive(Default)]
pub(super) struct Batch<'a> {
    seen: HashSet<Uuid>,
    keeps_repeats: bool,
    hashes: Vec<Uuid>,
    ids: Vec<Option<&'a str>>,
    types: Vec<Option<&'a str>>,
    keys: Vec<Option<Cow<'a, str>>>,
    payloads: Vec<Option<Cow<'a, str>>>,
    encodings: Vec<&'static str>,
    headers: Vec<String>,
    contexts: Vec<Option<String>>,
    topics: Vec<&'a str>,
    partitions: Vec<i32>,
    offsets: Vec<i64>,
    times: Vec<Option<SystemTime>>,
    lanes: Vec<Option<i64>>,
    /// Each with its event's index from 1.
    spans: Vec<(i64, Span)>,
}

/// A key and a value as text: both unchanged, or both in Base64.
#[derive(Serialize)]
struct Pair<'a> {
    key: Option<Cow<'a, str>>,
    value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
}

/// The headers that identify an event, and the hash by which it is remembered.
pub(super) struct Identity<'a> {
    id: Option<&'a [u8]>,
    event_type: Option<&'a [u8]>,
    pub(super) hash: Uuid,
}

impl<'a> Identity<'a> {
    pub(super) fn of(record: &'a ConsumedRecord, config: &SubscriptionConfig) -> Self {
        let (id, event_type) = (Self::id_of(record, config), type_header(record));
        let hash = match id {
            Some(id) if config.id_header.is_some() => event_hash(record, id, event_type),
            _ => record_hash(record),
        };
        Self { id, event_type, hash }
    }

    pub(super) fn id_of(record: &'a ConsumedRecord, config: &SubscriptionConfig) -> Option<&'a [u8]> {
        header(record, config.id_header.as_deref().unwrap_or("id")).filter(|id| !id.is_empty())
    }
}

impl<'a> Batch<'a> {
    /// A batch that keeps further records of an event, so that the delivery function can note them as repeats.
    pub(super) fn with_repeats() -> Self {
        Self { keeps_repeats: true, ..Self::default() }
    }

    /// Adds a record, unless the batch has its event already and keeps no repeats.
    pub(super) fn push(
        &mut self,
        record: &'a ConsumedRecord,
        config: &SubscriptionConfig,
        tracer: Option<&RecordTracer>,
    ) {
        let key = record.key.as_deref();
        let Identity { id, event_type, hash } = Identity::of(record, config);
        if !self.keeps_repeats && !self.seen.insert(hash) {
            return;
        }
        let (id, event_type) = (id.and_then(text), event_type.and_then(text));
        let pair = Pair::new(key, record.value.as_deref(), text);
        let headers = record.headers.iter().map(|Header { key, value }| (&**key, value.as_deref()));
        let pairs: Vec<_> =
            headers.clone().map(|(key, value)| Pair::new(Some(key.as_bytes()), value, header_text)).collect();
        let time_ms = u64::try_from(record.timestamp_ms).ok().filter(|time_ms| *time_ms < TIMESTAMP_MS_MAX);
        let mut context = Propagators::in_force().extract(headers.clone()).into_context();
        let span = tracer.zip(context.as_mut()).and_then(|(tracer, context)| {
            let producer = context.traceparent;
            let links = || vec![Link::with_context(producer.to_span_context())];
            tracer.start_child(context, || describe(record, config, id, event_type).with_links(links()))
        });
        let baggage = || Propagators::in_force().extract_baggage(headers).as_deref().map(format_baggage);
        self.hashes.push(hash);
        self.ids.push(id);
        self.types.push(event_type);
        self.keys.push(pair.key);
        self.payloads.push(pair.value);
        self.encodings.push(pair.encoding.unwrap_or("utf8"));
        self.headers.push(serde_json::to_string(&pairs).expect("texts can be serialized"));
        self.contexts.push(context.as_ref().map(TracingSpanContext::format).or_else(baggage));
        self.topics.push(&record.topic);
        self.partitions.push(record.partition);
        self.offsets.push(record.offset);
        self.times.push(time_ms.map(|time_ms| UNIX_EPOCH + Duration::from_millis(time_ms)));
        self.lanes.push(lane(record));
        self.spans.extend(span.map(|span| (self.hashes.len() as i64, span)));
    }

    pub(super) fn has_events(&self) -> bool {
        !self.hashes.is_empty()
    }

    /// The arrays in the order of the function's parameters.
    pub(super) fn columns(&self) -> [(&(dyn ToSql + Sync), Type); 13] {
        [
            (&self.hashes, Type::UUID_ARRAY),
            (&self.ids, Type::TEXT_ARRAY),
            (&self.types, Type::TEXT_ARRAY),
            (&self.keys, Type::TEXT_ARRAY),
            (&self.payloads, Type::TEXT_ARRAY),
            (&self.encodings, Type::TEXT_ARRAY),
            (&self.headers, Type::TEXT_ARRAY),
            (&self.contexts, Type::TEXT_ARRAY),
            (&self.topics, Type::TEXT_ARRAY),
            (&self.partitions, Type::INT4_ARRAY),
            (&self.offsets, Type::INT8_ARRAY),
            (&self.times, Type::TIMESTAMPTZ_ARRAY),
            (&self.lanes, Type::INT8_ARRAY),
        ]
    }

    /// Ends the spans with the function's result, and returns the number of new events.
    pub(super) async fn finish(self, duplicates: Result<Vec<i64>>) -> Result<usize> {
        if let Some(spans) = record_tracer_provider() {
            spans.wait_for_room(self.spans.len()).await;
        }
        for (index, mut span) in self.spans {
            match &duplicates {
                Ok(all) if all.contains(&index) => span.set_attribute(KeyValue::new("pillion.duplicate", true)),
                Ok(_) => {}
                Err(error) => {
                    span.set_attribute(KeyValue::new(conventions::ERROR_TYPE, error.kind()));
                    span.set_status(Status::error(error.to_string()));
                }
            }
        }
        Ok(self.hashes.len().saturating_sub(duplicates?.len()))
    }
}

impl<'a> Pair<'a> {
    fn new(key: Option<&'a [u8]>, value: Option<&'a [u8]>, text: fn(&[u8]) -> Option<&str>) -> Self {
        let encoded = |bytes: &[u8]| Cow::Owned(BASE64_STANDARD.encode(bytes));
        match (key.map(text), value.map(text)) {
            (Some(None), _) | (_, Some(None)) => {
                Self { key: key.map(encoded), value: value.map(encoded), encoding: Some("base64") }
            }
            (key, value) => {
                Self { key: key.flatten().map(Cow::from), value: value.flatten().map(Cow::from), encoding: None }
            }
        }
    }
}

/// The hash of the position after a record. After a restore, an event may be republished at its old offset but after
/// other records, and then only its leader epoch differs.
pub(super) fn record_anchor(record: &ConsumedRecord) -> String {
    digest(&[Some(record_hash(record).as_bytes()), Some(&record.leader_epoch.to_be_bytes())]).to_string()
}

/// The hash of a position that no readable record precedes.
pub(super) fn batch_anchor(batch: [i64; 3]) -> String {
    digest(&[Some(batch.map(i64::to_be_bytes).as_flattened())]).to_string()
}

/// Identifies a record at its place in a log. The hashes are stored, so their input must never change.
fn record_hash(record: &ConsumedRecord) -> Uuid {
    let numbers = [record.partition.into(), record.offset, record.timestamp_ms].map(i64::to_be_bytes);
    let (key, value) = (record.key.as_deref(), record.value.as_deref());
    digest(&[Some(record.topic.as_bytes()), Some(numbers.as_flattened()), key, value, header(record, "id")])
}

/// The number that the events of one topic and key share. A record without a key has none.
pub(super) fn lane(record: &ConsumedRecord) -> Option<i64> {
    let key = record.key.as_deref()?;
    Some(digest(&[Some(record.topic.as_bytes()), Some(key)]).as_u64_pair().0.cast_signed())
}

/// The name under which workers request a record: its type, or else its topic.
pub(super) fn type_name(record: &ConsumedRecord) -> &[u8] {
    type_header(record).filter(|name| !name.is_empty() && text(name).is_some()).unwrap_or(record.topic.as_bytes())
}

fn type_header(record: &ConsumedRecord) -> Option<&[u8]> {
    header(record, "type").or_else(|| header(record, "eventType"))
}

/// The size that `max.record.bytes` limits.
pub(super) fn record_bytes(record: &ConsumedRecord) -> usize {
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record.headers.iter().map(|header| HEADER_OVERHEAD_BYTES + header.key.len() + length(&header.value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// Identifies an event by its id and content, because producers reuse ids, and so does a database that has lost commits.
/// A captured change's payload has the time of its publication, so its commit time takes the payload's place.
fn event_hash(record: &ConsumedRecord, id: &[u8], event_type: Option<&[u8]>) -> Uuid {
    let time = record.timestamp_ms.to_be_bytes();
    let is_change = id.iter().filter(|byte| !byte.is_ascii_hexdigit()).eq(b"/::");
    let content = if is_change { Some(&time[..]) } else { record.value.as_deref() };
    digest(&[Some(record.topic.as_bytes()), record.key.as_deref(), Some(id), event_type, content])
}

/// SQL for [`event_hash`] of a delivered row `e` that has an id.
pub(super) const EVENT_HASH: &str = "(
    SELECT encode(substr(sha256(string_agg(coalesce(int4send(length(part)) || part, int4send(-1)), '' ORDER BY place)), 1, 16), 'hex')::uuid
    FROM unnest(ARRAY[
        convert_to(e.topic, 'UTF8'),
        CASE e.encoding WHEN 'base64' THEN decode(e.key, 'base64') ELSE convert_to(e.key, 'UTF8') END,
        convert_to(e.id, 'UTF8'),
        convert_to(e.type, 'UTF8'),
        CASE WHEN regexp_replace(e.id, '[0-9a-fA-F]', '', 'g') = '/::' THEN int8send((1000 * extract(epoch FROM e.record_time))::int8)
            WHEN e.encoding = 'base64' THEN decode(e.payload, 'base64') ELSE convert_to(e.payload, 'UTF8') END
    ]) WITH ORDINALITY parts (part, place))";

/// JSON would escape each control character with six bytes.
fn header_text(bytes: &[u8]) -> Option<&str> {
    text(bytes).filter(|text| text.bytes().all(|byte| byte >= b' ' || byte.is_ascii_whitespace()))
}

fn digest(parts: &[Option<&[u8]>]) -> Uuid {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&part.map_or(u32::MAX, |bytes| bytes.len() as u32).to_be_bytes());
        context.update(part.unwrap_or_default());
    }
    Uuid::from_bytes(*context.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

fn header<'a>(record: &'a ConsumedRecord, name: &str) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|header| *header.key == *name)?.value.as_deref()
}

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

/// The key is omitted, because a captured table's key consists of column values.
fn describe(
    record: &ConsumedRecord,
    config: &SubscriptionConfig,
    id: Option<&str>,
    event_type: Option<&str>,
) -> SpanBuilder {
    let mut attributes = vec![
        KeyValue::new(conventions::MESSAGING_SYSTEM, conventions::KAFKA),
        KeyValue::new(conventions::MESSAGING_OPERATION_NAME, "deliver"),
        KeyValue::new(conventions::MESSAGING_OPERATION_TYPE, operation_type::PROCESS),
        KeyValue::new(conventions::MESSAGING_CONSUMER_GROUP_NAME, config.group()),
        KeyValue::new(SUBSCRIPTION_ATTRIBUTE, config.name.clone()),
        KeyValue::new(conventions::MESSAGING_DESTINATION_NAME, Arc::clone(&record.topic)),
        KeyValue::new(conventions::MESSAGING_DESTINATION_PARTITION_ID, record.partition.to_string()),
        KeyValue::new(conventions::MESSAGING_KAFKA_OFFSET, record.offset),
    ];
    for (name, value) in [(conventions::MESSAGING_MESSAGE_ID, id), (conventions::PILLION_EVENT_TYPE, event_type)] {
        let value = value.filter(|value| value.len() <= ATTRIBUTE_BYTES_MAX);
        attributes.extend(value.map(|value| KeyValue::new(name, value.to_owned())));
    }
    let builder = SpanBuilder::from_name(conventions::span_name("deliver", &record.topic));
    builder.with_kind(SpanKind::Consumer).with_attributes(attributes)
}
