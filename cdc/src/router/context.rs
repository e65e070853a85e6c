//! A trace context and headers, from an outbox row's column or from a transaction's `pillion.context` message.
//!
//! It is a bare `traceparent`, Java properties, or a flat JSON object. The entries that are not part of the trace context
//! become headers.

use indexmap::IndexMap;
use pillion_trace_context::{
    BAGGAGE, Propagators, TRACEPARENT, TRACEPARENT_LENGTH, TRACESTATE, TraceContext, TraceParent, TracingSpanContext,
    java_properties,
};
use serde_json::Value as Json;
use thiserror::Error;

use super::event::Header;

/// The prefix of the logical decoding message.
pub(crate) const CONTEXT_PREFIX: &str = "pillion.context";
/// The limits of a context, which every record of the transaction repeats.
const CONTENT_BYTES_MAX: usize = 16 * 1024;
const ENTRIES_MAX: usize = 32;
/// Spring's JSON deserializer finds a record's class in these headers. Other names that start with `__` are Debezium's.
const SPRING_HEADERS: [&str; 3] = ["__TypeId__", "__ContentTypeId__", "__KeyTypeId__"];

/// A context that is ignored, in whole or in part. No message contains any of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(crate) enum ContextError {
    #[error("the context is ignored because it has more than {CONTENT_BYTES_MAX} bytes or {ENTRIES_MAX} entries")]
    TooLarge,
    #[error(
        "the context is ignored because it is not a traceparent, lines of name=value, or a JSON object of strings, numbers and booleans"
    )]
    Malformed,
    #[error("a member of the context is ignored because it is an object or an array")]
    NestedMember,
    #[error("the context's traceparent is ignored because it is not a valid W3C traceparent")]
    TraceParent,
    #[error(
        "a header of the context is ignored; a name must consist of a-z A-Z 0-9 . _ -, and not be id or start with pillion. or __"
    )]
    HeaderName,
    #[error("the context's baggage is ignored because it has control characters or more than 8192 bytes")]
    Baggage,
}

/// The trace context and headers of a row or a transaction.
#[derive(Debug, Clone, Default)]
pub(crate) struct Context {
    pub(crate) trace: Option<TraceContext>,
    pub(crate) headers: Vec<Header>,
    /// Whether a column holds an empty string, which leaves a trace on purpose.
    pub(crate) starts_trace: bool,
}

impl Context {
    /// Reads the valid part of an outbox row's column, and reports the rest.
    pub(super) fn of_column(content: &[u8], report: impl FnOnce(ContextError)) -> Context {
        if matches!(content, b"" | br#""""#) {
            return Context { starts_trace: true, ..Context::default() };
        }
        let text = String::from_utf8_lossy(content);
        // A JSON column may hold null, or any of the forms as a string.
        let is_scalar = text.starts_with('"') || text == "null";
        let unquoted = if is_scalar { serde_json::from_str::<Option<String>>(&text).ok() } else { None };
        let text = unquoted.map_or(text, |inner| inner.unwrap_or_default().into());
        let mut context = Context::default();
        // The usual forms need no allocation.
        let bare = text.trim().trim_start_matches("traceparent=");
        if bare.len() == TRACEPARENT_LENGTH
            && let Ok(parent) = TraceParent::parse(bare.as_bytes())
        {
            context.trace = Propagators::in_force().reads_trace_context().then(|| parent.into());
        } else if let Err(error) = context.replace(text.as_bytes()) {
            report(error);
            if matches!(error, ContextError::TooLarge | ContextError::Malformed) {
                // Properties keep their trace and baggage despite other entries.
                context.set(TracingSpanContext::parse(&text), TracingSpanContext::baggage(&text));
            }
        } else if context.trace.is_none() && context.headers.iter().any(|header| is_foreign_id(&header.key)) {
            report(ContextError::TraceParent);
        }
        context
    }

    /// The header of baggage that came without a trace.
    pub(crate) fn baggage(&self) -> Option<Header> {
        self.headers.iter().find(|header| &*header.key == BAGGAGE).cloned()
    }

    /// Replaces the context by the valid part of `content`. An earlier context never stays, because it may name another user.
    pub(crate) fn replace(&mut self, content: &[u8]) -> Result<(), ContextError> {
        *self = Context::default();
        let mut outcome = Ok(());
        let entries = entries(content, |error| outcome = Err(error))?;
        let propagators = Propagators::in_force();
        let as_headers = || entries.iter().map(|(name, value)| (name.as_str(), Some(value.trim_end().as_bytes())));
        self.set(propagators.extract(as_headers()).into_context(), propagators.extract_baggage(as_headers()));
        let has_trace = self.trace.is_some() || TraceContext::from_headers(as_headers()).is_some();
        let has_baggage = Propagators::DEFAULT.extract_baggage(as_headers()).is_some();
        for (name, value) in entries {
            let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
            match name.to_ascii_lowercase().as_str() {
                TRACEPARENT if TraceParent::parse(value.trim().as_bytes()).is_err() => {
                    outcome = Err(ContextError::TraceParent);
                }
                "b3" | "x-b3-traceid" if !has_trace && value.len() > 1 => outcome = Err(ContextError::TraceParent),
                BAGGAGE if !has_baggage && !value.trim().is_empty() => outcome = Err(ContextError::Baggage),
                TRACEPARENT | TRACESTATE | BAGGAGE | "b3" => {}
                other if other.starts_with("x-b3-") => {}
                other if other.is_empty() || !other.bytes().all(is_legal) => outcome = Err(ContextError::HeaderName),
                other
                    if other == "id"
                        || (other.starts_with("__") && !SPRING_HEADERS.contains(&&*name))
                        || other.starts_with("pillion.") =>
                {
                    outcome = Err(ContextError::HeaderName)
                }
                _ => self.headers.push(Header { key: name.into(), value: Some(value.into()) }),
            }
        }
        outcome
    }

    fn set(&mut self, trace: Option<TraceContext>, baggage: Option<String>) {
        if let (None, Some(baggage)) = (&trace, baggage) {
            self.headers.push(Header { key: BAGGAGE.into(), value: Some(baggage.into()) });
        }
        self.trace = trace;
    }
}

/// The columns that may hold a row's context, given `tracing.span.context.field`. The first that is not null counts.
pub(crate) fn column_names(configured: &str) -> impl Iterator<Item = &str> {
    std::iter::once(configured).chain((configured == "tracingspancontext").then_some(TRACEPARENT))
}

/// Whether an entry comes from ids in a form that no propagator reads, such as `{"traceId":…}` or `trace:span:0:1`.
fn is_foreign_id(name: &str) -> bool {
    ["traceid", "trace_id"].iter().any(|known| name.eq_ignore_ascii_case(known))
        || (name.len() >= 16 && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// The names and values in their order. Of a repeated name, the last value counts.
fn entries(content: &[u8], report: impl FnOnce(ContextError)) -> Result<IndexMap<String, String>, ContextError> {
    if content.len() > CONTENT_BYTES_MAX {
        return Err(ContextError::TooLarge);
    }
    let text = std::str::from_utf8(content).map_err(|_| ContextError::Malformed)?.trim();
    let entries: Option<IndexMap<String, String>> = if text.starts_with('{') {
        let members: serde_json::Map<String, Json> = serde_json::from_str(text).map_err(|_| ContextError::Malformed)?;
        let entry = |(name, value)| match value {
            Json::String(text) => Some((name, text)),
            Json::Number(_) | Json::Bool(_) => Some((name, value.to_string())),
            _ => None,
        };
        if members.values().any(|value| value.is_object() || value.is_array()) {
            report(ContextError::NestedMember);
        }
        Some(members.into_iter().filter_map(entry).collect())
    } else if text.contains(['=', ':']) || text.is_empty() {
        java_properties(text).collect()
    } else {
        TraceParent::parse(text.as_bytes()).ok().map(|_| [(TRACEPARENT.to_owned(), text.to_owned())].into())
    };
    let entries = entries.ok_or(ContextError::Malformed)?;
    if entries.len() > ENTRIES_MAX { Err(ContextError::TooLarge) } else { Ok(entries) }
}
