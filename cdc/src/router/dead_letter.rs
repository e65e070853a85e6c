//! The record that takes a poison row's place with `on.error=dead-letter`: enough to see what was wrong, and to
//! write the row again once it is mended.
//!
//! ```text
//! key      the key the row's record would have had, null if it cannot be read or is longer than 16 KiB
//! value    {"reason":"…","source":"pillion-7…-orders","table":"public.outbox","commitLsn":"0/1A2B3C8","ordinal":3,
//!           "row":{"id":"…","payload":"…","note":null,…},"truncated":["payload"]}
//! headers  traceparent, tracestate, baggage   as far as the row's trace context can be read
//!          id                                 the row's id, if it can be read and has at most 1 KiB
//!          pillion.dead-letter.reason, .table, .lsn, .ordinal, .source
//! ```
//!
//! Members of `row` are the table's columns in their order, each the text Postgres printed (bytea as `\x` and
//! hexadecimal digits) or null. Bytes that are not UTF-8 are shown like bytea. In place of `row` there is
//! `"message":{"content":"…"}` for `pg_logical_emit_message`.
//!
//! Invariant: a dead letter is never poison itself. Its value is at most [`DEAD_LETTER_VALUE_BYTES_MAX`] long, whatever
//! the row's size: the longest values are cut until it fits, and `truncated`, there only then, names them.

use std::borrow::Cow;
use std::fmt::Write;

use bytes::Bytes;

use super::event::{Header, OutboxEvent};
use super::json;
use super::layout::TableLayout;
use crate::postgres::Lsn;
use crate::postgres::pgoutput::Cell;

#[cfg(test)]
mod tests;

/// Longest value of a dead letter, in bytes: half of what a broker takes by default (`message.max.bytes` 1048588),
/// so that key and headers have room beside it.
pub const DEAD_LETTER_VALUE_BYTES_MAX: usize = 512 * 1024;
/// A longer key is left out: it is among the row's values.
const KEY_BYTES_MAX: usize = 16 * 1024;
/// A longer id is no header: it is among the row's values.
const ID_BYTES_MAX: usize = 1024;
/// A longer reason is cut.
const REASON_BYTES_MAX: usize = 4 * 1024;
/// Most room for the columns' names; further columns are left out, and `truncated` says how many.
const NAMES_BYTES_MAX: usize = 256 * 1024;
/// Room for everything in the value that is not the row: braces, position, a table's name of 127 bytes.
const FRAME_BYTES: usize = 4 * 1024;

/// A row that no record can be made of, or whose record the broker refuses.
#[derive(Debug, Clone, Copy)]
pub struct Poison<'a> {
    /// Whose row it is, for connectors share the topic: [`SourceName::transactional_id`](crate::SourceName::transactional_id).
    pub source: &'a str,
    /// Why, for a person to read.
    pub reason: &'a str,
    /// The table, schema-qualified, or `pg_logical_emit_message`.
    pub table: &'a str,
    /// Where the commit record of its transaction starts.
    pub commit_lsn: Lsn,
    /// Which outbox row of its transaction it is, from 1.
    pub ordinal: u64,
    /// The commit's time in milliseconds since the Unix epoch: the record's timestamp.
    pub commit_time_ms: i64,
    /// What there is of it.
    pub content: PoisonContent<'a>,
}

/// What a dead letter is made of.
#[derive(Debug, Clone, Copy)]
pub enum PoisonContent<'a> {
    /// A table's row.
    Row {
        /// Its table.
        layout: &'a TableLayout,
        /// One value per column.
        row: &'a [Cell],
    },
    /// The content of an emitted message.
    Message(&'a Bytes),
    /// The beginning of one that was too large to be kept.
    MessageCut(&'a Bytes),
}

/// A change of a captured table that cannot be published. The fields that a [`Poison`] has too mean the same.
#[derive(Debug)]
pub(crate) struct ChangePoison<'a> {
    pub(crate) source: &'a str,
    pub(crate) reason: &'a str,
    pub(crate) table: &'a str,
    pub(crate) commit_lsn: Lsn,
    pub(crate) ordinal: u64,
    pub(crate) commit_time_ms: i64,
    /// The value of the member `op`.
    pub(crate) operation: &'static str,
    /// The objects that take the place of `row`, each with its name and its columns.
    pub(crate) sections: Vec<(&'static str, Vec<(&'a str, Cell)>)>,
    pub(crate) id: Option<Bytes>,
    pub(crate) key: Option<Bytes>,
}

impl ChangePoison<'_> {
    pub(crate) fn dead_letter(&self, topic: &str) -> OutboxEvent {
        let ChangePoison { source, reason, table, commit_lsn, ordinal, commit_time_ms, .. } = *self;
        let content = PoisonContent::Message(&Bytes::new());
        let poison = Poison { source, reason, table, commit_lsn, ordinal, commit_time_ms, content };
        let sections = self.sections.iter().map(|(section, columns)| {
            (*section, columns.iter().map(|(name, cell)| Part::of_cell((*name).into(), cell)).collect())
        });
        let value = value(&poison, Some(self.operation), sections.collect());
        record(topic, &poison, Readable { id: self.id.clone(), key: self.key.clone(), ..Readable::default() }, value)
    }
}

/// A column or a member.
struct Part<'a> {
    name: Cow<'a, str>,
    /// `None` is null.
    text: Option<Cow<'a, str>>,
    /// Whether the value was too large to be kept.
    is_cut: bool,
}

/// The name of an object in the value, and its members.
type Section<'a> = (&'static str, Vec<Part<'a>>);

impl<'a> Part<'a> {
    fn of_cell(name: Cow<'a, str>, cell: &'a Cell) -> Part<'a> {
        let text = match cell {
            Cell::Null | Cell::Unchanged => None,
            Cell::Text(text) => Some(shown(text)),
            Cell::TooLarge { .. } => Some("".into()),
            Cell::Binary(bytes) => Some(hexadecimal(bytes)),
        };
        Part { name, text, is_cut: matches!(cell, Cell::TooLarge { .. } | Cell::Binary(_)) }
    }
}

/// What the row says about itself, as far as it can be read.
#[derive(Default)]
pub(super) struct Readable {
    pub(super) id: Option<Bytes>,
    pub(super) key: Option<Bytes>,
    pub(super) trace: Option<pillion_trace_context::TraceContext>,
    /// Baggage that came without a trace.
    pub(super) baggage: Option<Header>,
}

pub(super) fn build(topic: &str, poison: &Poison<'_>, readable: Readable) -> OutboxEvent {
    record(topic, poison, readable, value(poison, None, vec![section(&poison.content)]))
}

fn record(topic: &str, poison: &Poison<'_>, readable: Readable, value: String) -> OutboxEvent {
    let reason = cut(poison.reason, REASON_BYTES_MAX);
    let text = |text: String| Some(Bytes::from(text));
    let mut headers = Vec::with_capacity(7);
    headers.extend(readable.baggage);
    if let Some(id) = readable.id.filter(|id| id.len() <= ID_BYTES_MAX) {
        headers.push(Header { key: "id".into(), value: Some(id) });
    }
    headers.extend([
        Header { key: "pillion.dead-letter.reason".into(), value: text(reason.to_owned()) },
        Header { key: "pillion.dead-letter.table".into(), value: text(poison.table.to_owned()) },
        Header { key: "pillion.dead-letter.lsn".into(), value: text(poison.commit_lsn.to_string()) },
        Header { key: "pillion.dead-letter.ordinal".into(), value: text(poison.ordinal.to_string()) },
        Header { key: "pillion.dead-letter.source".into(), value: text(poison.source.to_owned()) },
    ]);
    OutboxEvent {
        topic: topic.into(),
        partition: None,
        key: readable.key.filter(|key| key.len() <= KEY_BYTES_MAX),
        value: Some(value.into()),
        headers,
        trace: readable.trace,
        starts_trace: false,
        timestamp_ms: poison.commit_time_ms,
    }
}

/// With an `operation`, the names in `truncated` have their section as a prefix.
fn value(poison: &Poison<'_>, operation: Option<&str>, mut sections: Vec<Section<'_>>) -> String {
    // A name that is cut stands in `truncated` too, so it counts twice.
    let name_length = |name: &str| 2 * json::string_length(name) + operation.map_or(16, |_| 24);
    let (mut names, mut left_out) = (0, 0);
    for (_, parts) in &mut sections {
        let mut has_room = |part: &Part<'_>| {
            names += name_length(&part.name);
            names <= NAMES_BYTES_MAX
        };
        let named = parts.iter().take_while(|part| has_room(part)).count();
        left_out += parts.split_off(named).len();
    }
    let mut json = String::from("{\"reason\":");
    json::push_string(&mut json, cut(poison.reason, REASON_BYTES_MAX));
    json.push_str(",\"source\":");
    json::push_string_cut(&mut json, poison.source, FRAME_BYTES / 4);
    json.push_str(",\"table\":");
    json::push_string_cut(&mut json, poison.table, FRAME_BYTES / 4);
    // Writing to a String cannot fail.
    let _ = write!(json, ",\"commitLsn\":\"{}\",\"ordinal\":{}", poison.commit_lsn, poison.ordinal);
    json.extend(operation.map(|operation| format!(",\"op\":\"{operation}\"")));
    let room = DEAD_LETTER_VALUE_BYTES_MAX - 6 * REASON_BYTES_MAX - FRAME_BYTES - names.min(NAMES_BYTES_MAX);
    let texts = sections.iter().flat_map(|(_, parts)| parts).map(|part| part.text.as_deref());
    let share = fair_share(texts.map(|text| text.map_or(0, json::string_length)).collect(), room);
    let mut truncated = Vec::new();
    for (section, parts) in sections {
        let _ = write!(json, ",\"{section}\":{{");
        for (position, Part { name, text, is_cut }) in parts.into_iter().enumerate() {
            if position > 0 {
                json.push(',');
            }
            json::push_string(&mut json, &name);
            json.push(':');
            match text {
                None => json.push_str("null"),
                Some(text) => {
                    if json::push_string_cut(&mut json, &text, share) || is_cut {
                        truncated.push(if operation.is_some() { format!("{section}.{name}").into() } else { name });
                    }
                }
            }
        }
        json.push('}');
    }
    let left_out = (left_out > 0).then(|| Cow::Owned(format!("{left_out} more")));
    truncated.extend(left_out);
    if !truncated.is_empty() {
        json.push_str(",\"truncated\":[");
        for (position, name) in truncated.iter().enumerate() {
            if position > 0 {
                json.push(',');
            }
            json::push_string(&mut json, name);
        }
        json.push(']');
    }
    json.push('}');
    json
}

/// What the value shows, each part with its name, and the name of all of them.
fn section<'a>(content: &PoisonContent<'a>) -> Section<'a> {
    let message = |text, is_cut| ("message", vec![Part { name: "content".into(), text: Some(text), is_cut }]);
    match *content {
        PoisonContent::Row { layout, row } => {
            let name = |index: usize| match layout.columns.get(index) {
                Some(name) => Cow::Borrowed(&**name),
                None => Cow::Owned(format!("column {}", index + 1)),
            };
            ("row", row.iter().enumerate().map(|(index, cell)| Part::of_cell(name(index), cell)).collect())
        }
        PoisonContent::Message(content) => message(shown(content), false),
        PoisonContent::MessageCut(begun) => message(String::from_utf8_lossy(begun), true),
    }
}

/// The largest length `share` for which the sum of all lengths, each cut to `share`, is at most `room`.
fn fair_share(mut lengths: Vec<usize>, room: usize) -> usize {
    lengths.sort_unstable();
    let mut left = room;
    for (position, length) in lengths.iter().enumerate() {
        let share = left / (lengths.len() - position);
        if *length > share {
            return share;
        }
        left -= length;
    }
    usize::MAX
}

fn shown(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map_or_else(|_| hexadecimal(bytes), Cow::Borrowed)
}

/// As Postgres prints bytea; no more than can be shown.
fn hexadecimal(bytes: &[u8]) -> Cow<'_, str> {
    let bytes = &bytes[..bytes.len().min(DEAD_LETTER_VALUE_BYTES_MAX)];
    format!("\\x{}", hex::encode(bytes)).into()
}

fn cut(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}
