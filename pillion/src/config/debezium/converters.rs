//! The converters of an outbox's file. Headers are always written as SimpleHeaderConverter writes them.

use super::{Entry, Translation, simple_name};

const KEYS: [&str; 2] = ["key.converter", "key.converter.schemas.enable"];
const VALUES: [&str; 2] = ["value.converter", "value.converter.schemas.enable"];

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

pub(in crate::config) fn is_converter_key(key: &str) -> bool {
    KEYS.contains(&key) || VALUES.contains(&key)
}

/// Takes the converters; their other options are ignored by the last step.
pub(super) fn translate(translation: &mut Translation) {
    let placements = translation.setting("table.fields.additional.placement").unwrap_or_default();
    let is_struct = translation.setting("table.expand.json.payload") == Some("true")
        || placements.split(',').any(|placement| placement.trim().split(':').nth(1) == Some("envelope"));
    translate_one(translation, KEYS, false);
    translate_one(translation, VALUES, is_struct);
    check_headers(translation);
}

/// Refuses a header converter that does not write plain text.
pub(super) fn check_headers(translation: &mut Translation) {
    if translation.is_server && !translation.entries.contains_key("header.converter") {
        let warning = "debezium.format.header is not in the file: Debezium Server then writes headers as JSON, but \
                       pillion writes plain text. Check that consumers accept that";
        translation.warn(warning.to_owned());
    }
    if let Some((name, class)) = translation.take("header.converter")
        && Converter::named(&class) != Converter::Text
    {
        translation.refuse(&name, "pillion writes headers as plain text; once consumers accept that, remove this key");
    }
}

/// As in Kafka Connect, a converter that the file names takes none of the worker's options.
fn translate_one(translation: &mut Translation, [key, schemas_key]: [&'static str; 2], is_struct: bool) {
    let Some((name, class)) = translation.take(key) else { return };
    let (mut converter, mut option) = (Converter::named(&class), schemas_key.to_owned());
    // BinaryDataConverter hands whatever is not bytes to another converter.
    let delegate_key = format!("{key}.delegate.converter.type");
    if converter == Converter::Bytes
        && let Some(delegate) = translation.peek(&delegate_key).map(Converter::named)
    {
        if is_struct {
            (converter, option) = (delegate, format!("{delegate_key}.schemas.enable"));
        } else if delegate == Converter::Json {
            translation.warn(format!(
                "{name}: its delegate is ignored; unless the column is bytea and binary.handling.mode is bytes, name JsonConverter itself"
            ));
        }
    }
    if translation.is_server && !translation.entries.contains_key(&option) {
        "converter.schemas.enable".clone_into(&mut option);
    }
    let mut has_schemas = true;
    if converter == Converter::Json
        && let Some(Entry { name, value }) = translation.entries.get(&option).cloned()
    {
        match value.map(|value| value.to_lowercase().parse()) {
            Ok(Ok(is_enabled)) => has_schemas = is_enabled,
            Ok(Err(_)) => translation.refuse(&name, "expected true or false"),
            Err(reason) => translation.refuse(&name, &reason),
        }
        translation.applied.insert(name);
    }
    let form = match converter {
        // The plain form of a struct is its JSON.
        Converter::Json if is_struct && !has_schemas => "plain",
        Converter::Json => "json",
        Converter::Text | Converter::Bytes if !is_struct => "plain",
        _ => {
            let forms =
                if is_struct { "an expanded or enveloped payload only as JSON" } else { "only text, bytes or JSON" };
            return translation
                .refuse(&name, &format!("pillion writes {forms}; once consumers accept that, name such a converter"));
        }
    };
    translation.set(key, Entry { name: name.clone(), value: Ok(form.to_owned()) });
    translation.set(schemas_key, Entry { name, value: Ok(has_schemas.to_string()) });
}
