//! Kafka Connect's chain of transforms, and their predicates (KIP-585).
//!
//! Pillion has one transform, the outbox event router. A chain is accepted if the router sees every outbox row and no
//! other transform changes one.

use pillion_cdc::router::{OptionError, RouterOptions, matches_whole};

use super::known::{self, Handling};
use super::tables::Tables;
use super::{Entry, Translation, simple_name};
use crate::config::keys;

/// The router's options whose values Debezium reads in any case.
const CASE_INSENSITIVE: [&str; 7] = [
    "route.tombstone.on.empty.payload",
    "table.expand.json.payload",
    "table.field.additional.missing",
    "table.fields.additional.error.on.missing",
    "table.json.payload.null.behavior",
    "table.op.invalid.behavior",
    "tracing.with.context.field.only",
];

/// Takes the transforms that `transforms` lists. Connect ignores the keys of others, and so does the last step.
pub(super) fn translate(translation: &mut Translation, tables: &Tables) {
    let prefix = if translation.is_server { "debezium." } else { "" };
    let (list_name, list) = translation.take("transforms").unwrap_or((format!("{prefix}transforms"), String::new()));
    let mut is_routed = false;
    for alias in list.split(',').map(str::trim).filter(|alias| !alias.is_empty()) {
        let key = |option: &str| format!("transforms.{alias}.{option}");
        let Some((type_name, class)) = translation.take(&key("type")) else {
            translation.refuse(&list_name, &format!("it lists {alias}, but {prefix}{} is not set", key("type")));
            continue;
        };
        let applies = applies(translation, alias, tables);
        if class == "io.debezium.transforms.outbox.EventRouter" && !is_routed {
            is_routed = true;
            translation.entries.remove(&key("negate"));
            if let Some(predicate) = translation.entries.remove(&key("predicate"))
                && applies != Some(true)
            {
                let reason = "pillion routes every table of table.include.list, and this predicate may exclude one; \
                              list only outbox tables there, and remove this key";
                translation.refuse(&predicate.name, reason);
            }
            router_options(translation, &key(""));
        } else if simple_name(&class) == "ActivateTracingSpan" || (applies == Some(false) && !is_routed) {
            translation.ignored.push(type_name);
        } else {
            let hint = match simple_name(&class) {
                "RegexRouter" | "ByLogicalTableRouter" => "name topics with route.topic.replacement, and remove",
                _ => "remove",
            };
            let reason = format!(
                "the transform {class} is not supported, only Debezium's outbox EventRouter is; {hint} {alias} from \
                 {list_name}"
            );
            translation.refuse(&type_name, &reason);
        }
    }
    if !is_routed {
        let reason = "it lists no io.debezium.transforms.outbox.EventRouter, although the file defines a router. List \
                      it if the table is an outbox, or remove its keys to publish Debezium's change events";
        translation.refuse(&list_name, reason);
    }
}

/// Whether `key` is an option of the outbox event router.
pub(super) fn is_router_option(key: &str) -> bool {
    !matches!(RouterOptions::default().set(key, ""), Err(OptionError::Unknown(_)))
}

fn router_options(translation: &mut Translation, prefix: &str) {
    let key_column = translation.peek(&format!("{prefix}table.field.event.key")).unwrap_or("aggregateid").to_owned();
    for (option, Entry { name, value }) in translation.take_prefixed(prefix) {
        match keys::find(&option).filter(|_| is_router_option(&option)) {
            Some((key, _)) => translation.set(key, Entry { name, value: value.map(|value| normalized(key, value)) }),
            // It names one of Debezium's spans.
            None if option == "tracing.operation.name" => translation.ignored.push(name),
None if option == "field.name.adjustment.mode" => {
let handling = known::handling(&option, value.as_deref().unwrap_or_default());
translation.apply(Entry { name, value }, handling);
}
            None if option == "table.field.event.payload.id" => match value {
                Ok(column) if column == key_column => translation.ignored.push(name),
                _ => translation.warn(format!("{name} is ignored, as in current Debezium; the key is column {key_column}. If an older Debezium took the key from it, set table.field.event.key")),
            },
            None => translation.apply(Entry { name, value }, Handling::Unknown),
        }
    }
}

/// The value in the case that pillion's router expects.
fn normalized(key: &str, value: String) -> String {
    if key == "table.fields.additional.placement" {
        let placement = |placement: &str| {
            let part = |(index, part): (usize, &str)| if index == 1 { part.to_lowercase() } else { part.to_owned() };
            placement.split(':').enumerate().map(part).collect::<Vec<_>>().join(":")
        };
        return value.split(',').map(placement).collect::<Vec<_>>().join(",");
    }
    if CASE_INSENSITIVE.contains(&key) { value.to_lowercase() } else { value }
}

/// Whether a transform applies to all rows that have not been routed yet, or to none; `None` if that is not certain.
fn applies(translation: &Translation, alias: &str, tables: &Tables) -> Option<bool> {
    let Some(predicate) = translation.entries.get(&format!("transforms.{alias}.predicate")) else { return Some(true) };
    let predicate = predicate.value.as_deref().ok()?;
    let option = |option: &str| translation.peek(&format!("predicates.{predicate}.{option}"));
    let holds = match simple_name(option("type")?) {
        "RecordIsTombstone" => false,
        "TopicNameMatches" => {
            let prefix = translation.peek("topic.prefix").or(translation.peek("database.server.name"))?;
            let delimiter = translation.peek("topic.delimiter").unwrap_or(".");
            let topic = |table: &str| format!("{prefix}{delimiter}{}", table.replacen('.', delimiter, 1));
            let pattern = option("pattern")?;
            let mut matches = tables.names()?.into_iter().map(|table| matches_whole(pattern, &topic(table)));
            let first = matches.next()??;
            matches.all(|other| other == Some(first)).then_some(first)?
        }
        _ => return None,
    };
    let negate = translation.peek(&format!("transforms.{alias}.negate"));
    Some(holds != negate.is_some_and(|negate| negate.eq_ignore_ascii_case("true")))
}
