//! The router's options under Debezium's names, typed.

use pillion_settings::{Kind, Parser, Setting, Table, choice, exact_boolean, field, text};
use thiserror::Error;

use super::placement::{Placement, PlacementError, Target};

#[cfg(test)]
mod tests;

/// What to do with an UPDATE or TRUNCATE of an outbox table (`table.op.invalid.behavior`). A DELETE is the normal
/// way of emptying an outbox and is always ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum InvalidOperation {
    /// Log a warning and go on.
    #[default]
    Warn,
    /// Log an error and go on.
    Error,
    /// Stop the connector.
    Fatal,
}

/// What becomes of a null within a payload that is expanded (`table.json.payload.null.behavior`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum JsonNull {
    /// The member is left out.
    #[default]
    Ignore,
    /// It stays a null.
    OptionalBytes,
}

/// Which columns mean what, and how topics are named. The defaults are Debezium's but for `additional`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouterOptions {
    /// `table.field.event.id`: the event's unique id, sent as header `id`. Default `id`.
    pub event_id: String,
    /// `table.field.event.key`: the record's key, NULL for none. Default `aggregateid`.
    pub event_key: String,
    /// `table.field.event.type`: the kind of event, which the default placement sends as header `type`. Default `type`.
    pub event_type: String,
    /// `table.field.event.payload`: the record's value. Default `payload`.
    pub event_payload: String,
    /// `table.field.event.timestamp`: a timestamp or bigint (milliseconds) column for the record's timestamp, in
    /// place of the commit time. Default none.
    pub event_timestamp: Option<String>,
    /// `table.field.event.schema.version`: must exist if named; with a schemaless value it changes nothing. Default none.
    pub schema_version: Option<String>,
    /// `table.fields.additional.placement`. `None` is the default placement: the event type as header `type`.
    pub additional: Option<Vec<Placement>>,
    /// `table.field.additional.missing`: with `error` (default) a placed column the table lacks stops the connector,
    /// with `ignore` it is left out. Also read under its older name, `table.fields.additional.error.on.missing`.
    pub additional_error_on_missing: bool,
    /// `route.by.field`: the column the topic is named by. Default `aggregatetype`.
    pub route_by: String,
    /// `route.topic.regex`: must match the whole of that column's value, or the value itself is the topic.
    pub topic_regex: String,
    /// `route.topic.replacement`: the topic; `$1` and `${name}` are the regex's groups.
    /// Default `outbox.event.${routedByValue}`.
    pub topic_replacement: String,
    /// `table.expand.json.payload`: the value is the payload's JSON as Debezium's JsonConverter writes it, not its text.
    pub expand_json_payload: bool,
    /// `table.json.payload.null.behavior`, for a payload that is expanded.
    pub json_null: JsonNull,
    /// `route.tombstone.on.empty.payload`: a payload that is NULL or blank text becomes a null value, also where it
    /// would be expanded or enveloped. Without either, a NULL one always does.
    pub tombstone_on_empty_payload: bool,
    /// `table.op.invalid.behavior`.
    pub invalid_operation: InvalidOperation,
    /// `tracing.span.context.field`: the column with the trace context; may be missing. Default `tracingspancontext`.
    pub span_context: String,
}

/// An option that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OptionError {
    /// Not one of the router's options.
    #[error("`{0}` is not an option of the outbox router")]
    Unknown(String),
    /// Its value is not one it can have.
    #[error("{name} = `{value}`: expected {expected}")]
    Value {
        /// The option.
        name: String,
        /// What was given.
        value: String,
        /// What it may be.
        expected: &'static str,
    },
    /// A part of `table.fields.additional.placement`.
    #[error("table.fields.additional.placement")]
    Placement(#[from] PlacementError),
    /// Known to Debezium and not built here: ignoring it would change what consumers or traces show.
    #[error("{name} = `{value}` is not supported; remove it")]
    Unsupported {
        /// The option.
        name: String,
        /// What was given.
        value: String,
    },
}

/// Debezium's default `route.topic.regex`.
pub(super) const DEFAULT_TOPIC_REGEX: &str = "(?<routedByValue>.*)";
/// An option of Debezium's that is refused, because spans are named by OpenTelemetry's conventions.
pub(crate) const OPERATION_NAME: &str = "tracing.operation.name";

type Action = InvalidOperation;
type Row = Setting<RouterOptions, OptionError>;

#[rustfmt::skip]
pub(crate) static SETTINGS: Table<RouterOptions, OptionError> = Table::new(|| vec![
    Row::new("table.field.event.id", column(), "id", field!(event_id),
        "the column with the event id, sent as the header id"),
    Row::new("table.field.event.key", text("a column name, or empty for no key").verbatim(), "aggregateid", field!(event_key),
        "the column with the record key; the table needs it only if this is set"),
    Row::new("table.field.event.type", column(), "type", field!(event_type),
        "the column with the event type, sent as the header type; the table needs it only if this is set"),
    Row::new("table.field.event.payload", column(), "payload", field!(event_payload),
        "the column with the record value"),
    Row::new("table.field.event.timestamp", column().optional(), "", field!(event_timestamp),
        "the column with the record timestamp; default: the commit time"),
    Row::new("table.field.event.schema.version", column().optional(), "", field!(schema_version),
        "the column with the schema version; it must exist, and appears only in an envelope's schema"),
    Row::custom("table.fields.additional.placement", text("column:header|envelope|partition[:alias]").kind(Kind::List).verbatim(),
        "", |options, _, list| Ok(Placement::parse_list(&list).map(|list| options.additional = Some(list))?),
        "additional columns to send with the payload; default: the event type as the header type"),
    Row::new("table.fields.additional.error.on.missing", switch(), "true", field!(additional_error_on_missing),
        "the older name of table.field.additional.missing"),
    Row::new("route.by.field", column(), "aggregatetype", field!(route_by), "the column whose value selects the topic"),
    Row::new("route.topic.regex", text("a regular expression").verbatim(), DEFAULT_TOPIC_REGEX, field!(topic_regex),
        "the pattern that must match the whole route.by.field value; a value that does not match is used as the topic name"),
    Row::new("route.topic.replacement", text("text with $1 or ${name}").verbatim(),
        "outbox.event.${routedByValue}", field!(topic_replacement), "the template for the topic name"),
    Row::new("table.field.additional.missing", choice(&[("error", true), ("ignore", false)]).verbatim(),
        "error", field!(additional_error_on_missing),
        "the action when a column in table.fields.additional.placement is missing"),
    Row::new("route.tombstone.on.empty.payload", switch(), "false", field!(tombstone_on_empty_payload),
        "whether an empty payload becomes a null value"),
    Row::new("table.op.invalid.behavior", choice(&[("warn", Action::Warn), ("error", Action::Error), ("fatal", Action::Fatal)]).verbatim(),
        "warn", field!(invalid_operation), "the action when an outbox row is updated"),
    Row::new("tracing.span.context.field", column(), "tracingspancontext", field!(span_context),
        "the column with the trace context; the table does not need to have it"),
    Row::custom("tracing.with.context.field.only", switch().expecting("true").reporting("true or false"),
        "true", |_, name, is_on| if is_on { Ok(()) } else { Err(unsupported(name, "false")) },
        "whether only rows with a trace context are traced; always true"),
    Row::new("table.expand.json.payload", switch(), "false", field!(expand_json_payload),
        "whether to send the payload as Debezium's JsonConverter writes it, instead of the column's text"),
    Row::new("table.json.payload.null.behavior", choice(&[("ignore", JsonNull::Ignore), ("optional_bytes", JsonNull::OptionalBytes)]).verbatim(),
        "ignore", field!(json_null), "the handling of null values in an expanded payload"),
]);

/// Sets an option of the router or of table capture.
pub(crate) fn set_option<C>(
    row: &'static Setting<C, OptionError>,
    options: &mut C,
    value: &str,
) -> Result<(), OptionError> {
    let invalid =
        || OptionError::Value { name: row.name.to_owned(), value: value.to_owned(), expected: row.reported() };
    row.set(options, value).map(drop).map_err(|own| own.unwrap_or_else(invalid))
}

impl Default for RouterOptions {
    fn default() -> RouterOptions {
        SETTINGS.with_defaults(RouterOptions {
            event_id: String::new(),
            event_key: String::new(),
            event_type: String::new(),
            event_payload: String::new(),
            event_timestamp: None,
            schema_version: None,
            additional: None,
            additional_error_on_missing: false,
            route_by: String::new(),
            topic_regex: String::new(),
            topic_replacement: String::new(),
            expand_json_payload: false,
            json_null: JsonNull::default(),
            tombstone_on_empty_payload: false,
            invalid_operation: InvalidOperation::default(),
            span_context: String::new(),
        })
    }
}

impl RouterOptions {
    /// Sets one option by Debezium's name.
    ///
    /// # Errors
    /// [`OptionError`] when the name is unknown, the value impossible, or the option not supported.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), OptionError> {
        if name == OPERATION_NAME {
            return Err(unsupported(name, value));
        }
        let row = SETTINGS.find(name).ok_or_else(|| OptionError::Unknown(name.to_owned()))?;
        set_option(row, self, value)
    }

    /// The placements in force: those asked for, or the event type as header `type`.
    pub fn placements(&self) -> Vec<Placement> {
        self.additional.clone().unwrap_or_else(|| {
            vec![Placement { column: self.event_type.clone(), target: Target::Header, alias: Some("type".to_owned()) }]
        })
    }
}

fn column() -> Parser<String> {
    text("a column name").verbatim().matching(|name| !name.is_empty())
}

fn switch() -> Parser<bool> {
    exact_boolean().verbatim()
}

fn unsupported(name: &str, value: &str) -> OptionError {
    OptionError::Unsupported { name: name.to_owned(), value: value.to_owned() }
}
