//! The two syntaxes of Debezium's files: Kafka Connect's JSON and Java properties.

use pillion_trace_context::java_properties;
use serde_json::Value;

use super::{Pairs, server};
use crate::config::redaction::{is_printable_key, key_name};

/// Whether a properties file is Debezium's. Kafka's `server.properties` has none of these keys.
pub(in crate::config) fn is_properties(text: &str) -> bool {
    let is_debezium = |key: &str| matches!(key, "connector.class" | "transforms") || server::is_key(key);
    java_properties(text).flatten().any(|(key, _)| is_debezium(&key))
}

/// Reads the body of `POST /connectors` or `GET /connectors/NAME`, which wraps the keys in `config`, or that of
/// `PUT /connectors/NAME/config`, which does not.
///
/// # Errors
/// The position of a syntax error, or the key whose value is not text.
pub(in crate::config) fn json(text: &str) -> Result<Pairs, String> {
    let expected = r#"expected a Debezium connector's JSON, {"name": …, "config": {…}} or the config alone"#;
    let document = serde_json::from_str(text)
        .map_err(|error| format!("invalid JSON: {error}{}; {expected}", last_key(text, &error)))?;
    let Value::Object(mut members) = document else { return Err(expected.to_owned()) };
    if members.contains_key("error_code") {
        return Err(
            "it is an error response of Kafka Connect; export the connector again with `curl --fail`".to_owned()
        );
    }
    members.retain(|key, _| !is_comment(key));
    if let Some(config) = members.remove("config") {
        let Value::Object(mut config) = config else { return Err(expected.to_owned()) };
        config.retain(|key, _| !is_comment(key));
        let is_wrapper = |key: &&String| matches!(key.as_str(), "name" | "type" | "tasks" | "initial_state");
        if let Some(key) = members.keys().find(|key| !is_wrapper(key)) {
            let key = key_name(key, "-", text);
            return Err(format!(r#"{key}: Kafka Connect reads no settings outside "config"; move it there"#));
        }
        if let Some(name @ Value::String(_)) = members.remove("name") {
            config.entry("name").or_insert(name);
        }
        members = config;
    }
    let pair = |(key, value): (String, Value)| match plain_text(&value) {
        Some(text) => Ok((key, text)),
        None => {
            Err(format!("{}: the value is not text, a number, true or false; {expected}", key_name(&key, "-", text)))
        }
    };
    members.into_iter().map(pair).collect()
}

/// Whether a key is one of those that people use as comments, because JSON has none: `//`, `#1`, `_note`, `comment`.
pub(super) fn is_comment(key: &str) -> bool {
    let key = key.trim_start();
    key.starts_with(['/', '#', '_', '$', '-'])
        || key.get(..7).is_some_and(|start| start.eq_ignore_ascii_case("comment"))
}

/// Names the last key before a syntax error, if it may be printed.
fn last_key(text: &str, error: &serde_json::Error) -> String {
    let line_start: usize = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let before = &text[..text.floor_char_boundary(line_start + error.column())];
    let mut parts = before.rsplit('"');
    let key = parts.find(|part| part.trim_start().starts_with(':')).and_then(|_| parts.next());
    key.filter(|key| is_printable_key(key, true)).map_or_else(String::new, |key| format!(", at or after the key {key}"))
}

/// A list stands for its elements with commas between them, and null for no value.
fn plain_text(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Array(elements) => Some(elements.iter().map(plain_text).collect::<Option<Vec<_>>>()?.join(",")),
        Value::Object(_) => None,
    }
}
