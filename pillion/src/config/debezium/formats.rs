//! The converters of a table connector's file: Kafka's JsonConverter and Confluent's AvroConverter.

use std::collections::BTreeMap;

use super::chain::KEEPS_NULL;
use super::known::Handling;
use super::{Entry, Translation, converters, simple_name};
use crate::config::keys::fits;

/// A record's keys or values: the converter's key, and pillion's keys for the format and the JSON schemas.
const SIDES: [(&str, &str, &str); 2] = [
    ("key.converter", "key.format", "key.schemas.enable"),
    ("value.converter", "value.format", "value.schemas.enable"),
];

/// The AvroConverter's options that pillion has, with pillion's keys.
const REGISTRY_OPTIONS: [(&str, &str); 6] = [
    ("schema.registry.url", "schema.registry.url"),
    ("auto.register.schemas", "auto.register.schemas"),
    ("basic.auth.user.info", "basic.auth.user.info"),
    ("schema.registry.basic.auth.user.info", "basic.auth.user.info"),
    ("basic.auth.credentials.source", "basic.auth.credentials.source"),
    ("schema.registry.ssl.truststore.location", "schema.registry.ssl.ca.location"),
];

/// Its other options that are ignored: with this value, or with any if there is none.
const HARMLESS_AVRO_OPTIONS: [(&str, Option<&str>); 12] = [
    ("*.subject.name.strategy", Some("TopicNameStrategy")),
    ("connect.meta.data", Some("true")),
    ("normalize.schemas", Some("false")),
    ("scrub.invalid.names", Some("false")),
    ("use.latest.version", Some("false")),
    ("schema.registry.ssl.truststore.type", Some("PEM")),
    ("enhanced.avro.schema.support", None),
    ("ignore.default.for.nullables", None),
    ("max.schemas.per.subject", None),
    ("plugin.version", None),
    ("schemas.cache.*", None),
    ("schemas.enable", None),
];

/// Takes the converters and their options.
pub(super) fn translate(translation: &mut Translation) {
    // Debezium Server's options for keys and values alike.
    let shared = if translation.is_server { translation.take_prefixed("converter.") } else { Vec::new() };
    for (converter, format_key, schemas_key) in SIDES {
        let Some(is_avro) = format(translation, converter, format_key) else { continue };
        let mut options: BTreeMap<_, _> = shared.iter().cloned().collect();
        options.extend(translation.take_prefixed(&format!("{converter}.")));
        let has_store_type = options.contains_key("schema.registry.ssl.truststore.type");
        for (option, entry) in options {
            let value = entry.value.as_deref().unwrap_or_default();
            let handling = match is_avro {
                true => avro_option(&option, value, has_store_type),
                false => json_option(&option, value, schemas_key),
            };
            match handling {
                Handling::Setting(key) if translation.setting(key).is_some_and(|other| other != value) => {
                    translation.refuse(&entry.name, "keys and values share this setting; give both the same value");
                }
                handling => translation.apply(entry, handling),
            }
        }
    }
    converters::check_headers(translation);
}

/// Takes a converter's class, and returns whether it writes Avro; `None` if it is refused.
fn format(translation: &mut Translation, converter: &str, format_key: &'static str) -> Option<bool> {
    let Some((name, class)) = translation.take(converter) else {
        if !translation.is_server {
            translation.warn(format!(
                "{converter} is not in the file, so Debezium uses the Connect worker's; pillion assumes JSON with \
                 schemas. If the worker has another converter or schemas.enable=false, copy its settings to the file"
            ));
            // Connect ignores the options of a converter that the connector does not name.
            let options = translation.take_prefixed(&format!("{converter}."));
            options.into_iter().for_each(|(_, entry)| translation.apply(entry, Handling::Ignored));
        }
        return Some(false);
    };
    let format = match class.to_lowercase().as_str() {
        "io.confluent.connect.avro.avroconverter" | "avro" => "avro",
        class if matches!(simple_name(class), "jsonconverter" | "json" | "jsonbytearray") => "json",
        _ => {
            let reason = "pillion writes change events only as Kafka's JsonConverter or Confluent's AvroConverter does; \
                          once consumers accept one of them, set it here";
            translation.refuse(&name, reason);
            return None;
        }
    };
    translation.set(format_key, Entry { name, value: Ok(format.to_owned()) });
    Some(format == "avro")
}

fn json_option(option: &str, value: &str, schemas_key: &'static str) -> Handling {
    match option {
        "schemas.enable" => Handling::Setting(schemas_key),
        "decimal.format" if schemas_key.starts_with("value") => Handling::Setting("decimal.format"),
        "decimal.format" if !value.eq_ignore_ascii_case("base64") => {
            Handling::Refused("pillion writes the decimals of a key in base64; set the format for values only")
        }
        "replace.null.with.default" if !value.eq_ignore_ascii_case("false") => Handling::IgnoredWith(KEEPS_NULL),
        // The JsonConverter ignores options that it does not know.
        _ => Handling::Ignored,
    }
}

/// `has_store_type` is whether the trust store's type is given. Java's default is JKS, and only PEM is accepted.
fn avro_option(option: &str, value: &str, has_store_type: bool) -> Handling {
    let is_harmless = |(pattern, harmless): &(&str, Option<&str>)| {
        fits(option, pattern) && harmless.is_none_or(|harmless| harmless.eq_ignore_ascii_case(simple_name(value)))
    };
    match REGISTRY_OPTIONS.iter().find(|(known, _)| *known == option) {
        Some((_, key)) if has_store_type || !option.contains("truststore") => Handling::Setting(key),
        _ if HARMLESS_AVRO_OPTIONS.iter().any(is_harmless) => Handling::Ignored,
        _ if option.contains("truststore") => Handling::Refused(
            "pillion reads the registry's CA certificates from a PEM file; export them with keytool -exportcert -rfc, \
             and set schema.registry.ssl.ca.location instead of this key",
        ),
        _ => Handling::Refused(
            "pillion registers the AvroConverter's default schemas as TOPIC-key and TOPIC-value, with basic \
             authentication at most; remove this key if the registry and the consumers accept that",
        ),
    }
}
