//! Outbox row → Kafka record, as Debezium's outbox event router makes it. Pure: a row, the options and the commit
//! time in, one [`OutboxEvent`] out.
//!
//! Between `pgoutput` (which decodes rows) and publishing. The options have Debezium's names and, unless said
//! otherwise here, its results. Differences, with their reasons:
//!
//! - A header `type` is added by default (`type:header`): a consumer of a topic with several event types needs it.
//! - A record's timestamp is the commit time, not the time at which the row was read: it says when it happened.
//! - A bare `traceparent` in the tracing column is understood, and `baggage` is passed on.
//! - A topic name that Kafka would refuse is an error of that row, found before anything is sent.
//! - A payload to expand that is half JSON, or too large when expanded, is an error of its row.
//!
//! `docs/debezium.md` has all of them, option by option.
//!
//! Invariant: the same row gives the same event, whatever was routed before it.

pub(crate) mod context;
mod converter;
mod dead_letter;
mod error;
mod event;
mod expand;
mod fields;
mod json;
mod layout;
mod options;
mod placement;
mod record;
pub(crate) mod timestamp;
mod topic;
pub(crate) mod value;

#[cfg(test)]
mod tests;

pub(crate) use converter::{Converter, RecordFormat};
pub(crate) use dead_letter::ChangePoison;
pub use dead_letter::{DEAD_LETTER_VALUE_BYTES_MAX, Poison, PoisonContent};
pub use error::RouteError;
pub(crate) use error::SIZE_LIMITS;
pub use event::{Header, OutboxEvent};
pub use layout::{LayoutError, TableLayout};
pub use options::{InvalidOperation, JsonNull, OptionError, RouterOptions};
pub(crate) use options::{OPERATION_NAME, SETTINGS, set_option};
pub use placement::{Placement, PlacementError, Target};
pub(crate) use topic::{TopicRoute, is_legal as is_topic_name};
pub use topic::{TopicRouteError, matches_whole};

use std::sync::Arc;

use bytes::Bytes;
use pillion_trace_context::TraceContext;

use crate::postgres::pgoutput::{Cell, Relation};
use context::{Context, ContextError, column_names};
use dead_letter::Readable;
use fields::{Fields, Members};
use placement::NamedPlacement;
use value::Value;

/// Memory that expanding one payload may take, in bytes: the default of `max.row.bytes`.
const EXPANSION_BYTES_DEFAULT: usize = 16 * 1024 * 1024;

/// Routes rows by one set of options.
#[derive(Debug)]
pub struct Router {
    options: RouterOptions,
    pub(crate) format: RecordFormat,
    topic: TopicRoute,
    placements: Vec<NamedPlacement>,
    /// `id`, the header every record has.
    id_header: Arc<str>,
    /// Memory that expanding one payload may take, in bytes.
    expansion_bytes_max: usize,
}

impl Router {
    /// Checks the options against each other.
    ///
    /// # Errors
    /// [`TopicRouteError`] when `route.topic.regex` or `route.topic.replacement` cannot be used.
    pub fn new(options: RouterOptions) -> Result<Router, TopicRouteError> {
        let topic = TopicRoute::new(&options.topic_regex, &options.topic_replacement)?;
        let placements = options.placements().iter().map(Placement::named).collect();
        Ok(Router {
            options,
            format: RecordFormat::default(),
            topic,
            placements,
            id_header: "id".into(),
            expansion_bytes_max: EXPANSION_BYTES_DEFAULT,
        })
    }

    /// Raises the memory limit of `table.expand.json.payload` from 16 MiB to `max.row.bytes`, if that is larger.
    #[must_use]
    pub fn with_row_bytes_max(self, bytes: usize) -> Router {
        Router { expansion_bytes_max: bytes.max(EXPANSION_BYTES_DEFAULT), ..self }
    }

    /// The options it was made with.
    pub fn options(&self) -> &RouterOptions {
        &self.options
    }

    /// Finds the columns the options name in a table. Done once for each description of a table.
    ///
    /// # Errors
    /// [`LayoutError`] names the column that is missing and the option that asks for it.
    pub fn layout(&self, relation: &Relation) -> Result<TableLayout, LayoutError> {
        TableLayout::new(self, relation)
    }

    /// Routes one row of a table. `commit_time_ms` is milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// [`RouteError`] says what this row has that no record can be made of.
    pub fn route(&self, layout: &TableLayout, row: &[Cell], commit_time_ms: i64) -> Result<OutboxEvent, RouteError> {
        self.route_reporting(layout, row, commit_time_ms, drop)
    }

    /// [`route`](Self::route), which also reports a context that cannot be read.
    pub(crate) fn route_reporting(
        &self,
        layout: &TableLayout,
        row: &[Cell],
        commit_time_ms: i64,
        report: impl FnOnce(ContextError),
    ) -> Result<OutboxEvent, RouteError> {
        self.record(Fields::of_row(layout, row)?, commit_time_ms, report)
    }

    /// Routes the content of `pg_logical_emit_message(true, 'outbox', …)`: a JSON object whose members are the
    /// outbox table's columns. A member that is not a string counts as the text it has in the content, so
    /// `payload` may be an object.
    ///
    /// # Errors
    /// As [`route`](Self::route), and when the content is not such an object.
    pub fn route_emitted(&self, content: &Bytes, commit_time_ms: i64) -> Result<OutboxEvent, RouteError> {
        self.route_emitted_reporting(content, commit_time_ms, drop)
    }

    /// [`route_emitted`](Self::route_emitted), which also reports a context that cannot be read.
    pub(crate) fn route_emitted_reporting(
        &self,
        content: &Bytes,
        commit_time_ms: i64,
        report: impl FnOnce(ContextError),
    ) -> Result<OutboxEvent, RouteError> {
        let members = Members::parse(content, |name| self.reads(name))?;
        self.record(Fields::of_message(&self.options, &self.placements, &members)?, commit_time_ms, report)
    }

    /// The record that takes a poison row's place on `topic`, with `on.error=dead-letter`. It can always be made, is
    /// never larger than half of what a broker takes by default, and says what it leaves out:
    ///
    /// - key: the key the row's record would have had, null if it cannot be read or is longer than 16 KiB,
    /// - value: `{"reason":"…","source":"…","table":"public.outbox","commitLsn":"0/1A2B3C8","ordinal":3,"row":{"id":"…","note":null,…}}`,
    ///   with `message` in place of `row` for an emitted message, and `"truncated":["payload"]` after it where values
    ///   were cut,
    /// - headers: the row's trace and `id` if they can be read, then `pillion.dead-letter.reason`, `.table`, `.lsn` and
    ///   `.ordinal`.
    pub fn dead_letter(&self, topic: &str, poison: &Poison<'_>) -> OutboxEvent {
        dead_letter::build(topic, poison, self.readable(&poison.content))
    }

    /// The trace of a row that cannot be routed.
    pub(crate) fn trace_of(&self, content: &PoisonContent<'_>) -> Option<TraceContext> {
        self.readable(content).trace
    }

    fn readable(&self, content: &PoisonContent<'_>) -> Readable {
        match *content {
            PoisonContent::Row { layout, row } => {
                let value = |position| fields::cell(row, position).ok().flatten();
                readable(
                    value(layout.id),
                    layout.key.and_then(value),
                    layout.span_context.iter().copied().find_map(value),
                )
            }
            PoisonContent::MessageCut(_) => Readable::default(),
            PoisonContent::Message(content) => match Members::parse(content, |name| self.reads(name)) {
                Ok(members) => readable(
                    members.get(&self.options.event_id),
                    members.get(&self.options.event_key),
                    column_names(&self.options.span_context).find_map(|name| members.get(name)),
                ),
                Err(_) => Readable::default(),
            },
        }
    }

    /// Whether an option names this column, or this member of an emitted message.
    pub(crate) fn reads(&self, name: &str) -> bool {
        let RouterOptions { event_id, event_key, event_payload, event_timestamp, route_by, span_context, .. } =
            &self.options;
        let placed = self.placements.iter().map(|placement| &placement.column);
        let fixed = [event_id, event_key, event_payload, route_by];
        fixed.into_iter().chain(event_timestamp).chain(placed).any(|column| column == name)
            || column_names(span_context).any(|column| column == name)
    }
}

fn readable(id: Option<Value<'_>>, key: Option<Value<'_>>, context: Option<Value<'_>>) -> Readable {
    let context = context.map(|column| Context::of_column(column.text, drop)).unwrap_or_default();
    let (baggage, trace) = (context.baggage(), context.trace);
    Readable { id: id.and_then(|id| id.header().ok()), key: key.and_then(|key| key.bytes().ok()), trace, baggage }
}
