//! The content of a `pillion.context` message: a trace context and headers for the later changes of its transaction.
//!
//! It is a bare `traceparent`, Java properties as in an outbox row's `tracingspancontext`, or a flat JSON object. The
//! entries that are not part of the trace context become headers.

use indexmap::IndexMap;
use pillion_trace_context::{
    BAGGAGE, Propagators, TRACEPARENT, TRACESTATE, TraceContext, TraceParent, java_properties,
};
use serde_json::Value as Json;
use thiserror::Error;

use super::options::is_reserved_header;
use crate::router::Header;

/// The prefix of the logical decoding message.
pub(crate) const CONTEXT_PREFIX: &str = "pillion.context";
/// The limits of a context, which every record of the transaction repeats.
const CONTENT_BYTES_MAX: usize = 16 * 1024;
const ENTRIES_MAX: usize = 32;

/// A context that is ignored, in whole or in part. No message contains any of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(crate) enum ContextError {
    #[error("the context is ignored because it has more than {CONTENT_BYTES_MAX} bytes or {ENTRIES_MAX} entries")]
    TooLarge,
    #[error(
        "the context is ignored because it is not a traceparent, lines of name=value, or a JSON object of strings, numbers and booleans"
    )]
    Malformed,
    #[error("the context's traceparent is ignored because it is not a valid W3C traceparent")]
    TraceParent,
    #[error(
        "a header of the context is ignored; a name must consist of a-z A-Z 0-9 . _ -, and not be id or start with pillion. or __"
    )]
    HeaderName,
}

/// The trace context and headers of a transaction.
#[derive(Debug, Clone, Default)]
pub(super) struct Context {
    pub(super) trace: Option<TraceContext>,
    pub(super) headers: Vec<Header>,
}

impl Context {
    /// Replaces the context by the valid part of `content`. An earlier context never stays, because it may name another user.
    pub(super) fn replace(&mut self, content: &[u8]) -> Result<(), ContextError> {
        *self = Context::default();
        let entries = entries(content)?;
        let propagators = Propagators::in_force();
        let as_headers = || entries.iter().map(|(name, value)| (name.as_str(), Some(value.trim_end().as_bytes())));
        self.trace = propagators.extract(as_headers()).into_context();
        if let Some(baggage) = propagators.extract_baggage(as_headers()).filter(|_| self.trace.is_none()) {
            self.headers.push(Header { key: BAGGAGE.into(), value: Some(baggage.into()) });
        }
        let mut outcome = Ok(());
        for (name, value) in entries {
            let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
            match name.to_ascii_lowercase().as_str() {
                TRACEPARENT if TraceParent::parse(value.trim().as_bytes()).is_err() => {
                    outcome = Err(ContextError::TraceParent);
                }
                TRACEPARENT | TRACESTATE | BAGGAGE | "b3" => {}
                other if other.starts_with("x-b3-") => {}
                other if other.is_empty() || !other.bytes().all(is_legal) => outcome = Err(ContextError::HeaderName),
                other if other.starts_with("__") || is_reserved_header(other) => {
                    outcome = Err(ContextError::HeaderName)
                }
                _ => self.headers.push(Header { key: name.into(), value: Some(value.into()) }),
            }
        }
        outcome
    }
}

/// The names and values in their order. Of a repeated name, the last value counts.
fn entries(content: &[u8]) -> Result<IndexMap<String, String>, ContextError> {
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
        members.into_iter().filter(|(_, value)| !value.is_null()).map(entry).collect()
    } else if text.contains(['=', ':']) || text.is_empty() {
        java_properties(text).collect()
    } else {
        TraceParent::parse(text.as_bytes()).ok().map(|_| [(TRACEPARENT.to_owned(), text.to_owned())].into())
    };
    let entries = entries.ok_or(ContextError::Malformed)?;
    if entries.len() > ENTRIES_MAX { Err(ContextError::TooLarge) } else { Ok(entries) }
}
