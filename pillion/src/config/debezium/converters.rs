//! Checks that the file's converters write the bytes that pillion writes.
//!
//! Pillion writes keys as StringConverter does and headers as SimpleHeaderConverter does. It writes a value as the
//! column has it, or as JsonConverter without schemas does if the router's options turn it into a struct.

use super::{Translation, simple_name};

/// The kinds of converter, by Kafka Connect's classes and Debezium Server's formats.
#[derive(PartialEq, Eq)]
enum Converter {
    Text,
    Bytes,
    Json,
    Other,
}

impl Converter {
    fn named(name: &str) -> Converter {
        match simple_name(name).to_lowercase().trim_end_matches("converter") {
            "string" | "simplestring" | "simpleheader" => Converter::Text,
            "bytearray" | "bytebuffer" | "binarydata" | "binary" => Converter::Bytes,
            "json" | "jsonbytearray" => Converter::Json,
            _ => Converter::Other,
        }
    }
}

/// Takes the converters; their other options are ignored by the last step.
pub(super) fn check(translation: &mut Translation) {
    let text = if translation.is_server { "simplestring" } else { "org.apache.kafka.connect.storage.StringConverter" };
    let (key, value) = (translation.take("key.converter"), translation.take("value.converter"));
    let header = translation.take("header.converter");
    warn_of_defaults(translation, [key.is_none(), value.is_none(), header.is_none()]);
    if let Some((name, class)) = key
        && !matches!(Converter::named(&class), Converter::Text | Converter::Bytes)
    {
        let reason = format!(
            "pillion writes keys as plain text, so keys would hash to different partitions; let consumers finish the \
             topics (docs/debezium.md), then set it to {text}"
        );
        translation.refuse(&name, &reason);
    }
    check_headers(translation, header);
    if let Some((name, class)) = value
        && let Some(reason) = value_difference(translation, &class, text)
    {
        translation.refuse(&name, &reason);
    }
}

/// Refuses a header converter, given by its key's name and its class, that does not write plain text.
pub(super) fn check_headers(translation: &mut Translation, converter: Option<(String, String)>) {
    if let Some((name, class)) = converter
        && Converter::named(&class) != Converter::Text
    {
        translation.refuse(&name, "pillion writes headers as plain text; once consumers accept that, remove this key");
    }
}

/// How pillion's values differ from the converter's, with the fix.
fn value_difference(translation: &Translation, class: &str, text: &str) -> Option<String> {
    let placements = translation.setting("table.fields.additional.placement").unwrap_or_default();
    let is_struct = translation.setting("table.expand.json.payload") == Some("true")
        || placements.split(',').any(|placement| placement.trim().split(':').nth(1) == Some("envelope"));
    // BinaryDataConverter hands whatever is not bytes to another converter.
    let delegate = translation.peek("value.converter.delegate.converter.type");
    let (class, schemas_key) = match delegate.filter(|_| is_struct && Converter::named(class) == Converter::Bytes) {
        Some(delegate) => (delegate, "value.converter.delegate.converter.type.schemas.enable"),
        None => (class, "value.converter.schemas.enable"),
    };
    let for_all = translation.peek("converter.schemas.enable").filter(|_| translation.is_server);
    let has_schemas = !translation.peek(schemas_key).or(for_all).is_some_and(|on| on.eq_ignore_ascii_case("false"));
    let json = match translation.is_server {
        true => "json, with debezium.format.value.schemas.enable=false",
        false => "org.apache.kafka.connect.json.JsonConverter, with value.converter.schemas.enable=false",
    };
    let difference = match (Converter::named(class), is_struct) {
        (Converter::Text | Converter::Bytes, false) => return None,
        (Converter::Json, true) if !has_schemas => return None,
        (Converter::Json, _) if has_schemas => "it wraps each value in a schema, which pillion does not",
        (Converter::Json, _) => "it writes the payload as a quoted JSON string, but pillion writes the payload itself",
        (Converter::Text | Converter::Bytes, true) => "pillion writes an expanded or enveloped payload as JSON",
        (Converter::Other, _) => "pillion writes the payload itself, without a schema or a registry",
    };
    Some(format!("{difference}; once consumers accept that, set it to {}", if is_struct { json } else { text }))
}

/// Converters that the file does not name are set elsewhere, where pillion cannot check them.
fn warn_of_defaults(translation: &mut Translation, are_unset: [bool; 3]) {
    let (names, source): (&[&str], _) = match translation.is_server {
        true => (
            &["debezium.format.key", "debezium.format.value", "debezium.format.header"],
            "Debezium Server's default is JSON with schemas",
        ),
        // A worker's default for headers is what pillion writes.
        false => (
            &["key.converter", "value.converter"],
            "Debezium then uses the Connect worker's converters, which are often JSON",
        ),
    };
    let unset: Vec<&str> =
        names.iter().zip(are_unset).filter(|(_, is_unset)| *is_unset).map(|(name, _)| *name).collect();
    if !unset.is_empty() {
        translation.warn(format!(
            "not in the file: {}. {source}; pillion writes keys, payloads and headers unchanged, without quotes or \
             schemas. Check that consumers accept that (docs/debezium.md)",
            unset.join(", ")
        ));
    }
}
