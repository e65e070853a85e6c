//! The transforms of a table connector's file, which become `transform.chain` and the settings of `flatten`.

use std::collections::BTreeMap;

use pillion_cdc::{TransformOptions, check_transform, is_envelope_field};

use super::known::Handling;
use super::{Entry, Translation, simple_name};

pub(super) const KEEPS_NULL: &str = "pillion never replaces NULL with a column's default";

const DELETE_HANDLING: &str = "delete.tombstone.handling.mode";

/// The options of ExtractNewRecordState that pillion has under the same names.
pub(super) const FLATTEN_OPTIONS: [&str; 5] =
    ["add.fields", "add.fields.prefix", "add.headers", "add.headers.prefix", DELETE_HANDLING];

const FLATTEN: &str = "ExtractNewRecordState";
const LOGICAL_ROUTER: &str = "ByLogicalTableRouter";
const MASK: &str = "MaskField$Value";
const REPLACE: &str = "ReplaceField$Value";

/// The supported classes by package. Other projects have classes of the same names that behave differently.
const CLASSES: [(&str, &[&str]); 2] = [
    ("io.debezium.transforms.", &[FLATTEN, LOGICAL_ROUTER]),
    ("org.apache.kafka.connect.transforms.", &["RegexRouter", MASK, REPLACE, "ReplaceField$Key"]),
];

/// One supported transform of the file.
struct Transform {
    alias: String,
    class: &'static str,
    /// The key of its type, as the file spells it.
    type_name: String,
    options: TransformOptions,
    /// The file's keys for the options.
    names: BTreeMap<String, String>,
}

impl Transform {
    fn insert(&mut self, option: &str, name: String, value: String) {
        self.options.insert(option.to_owned(), value);
        self.names.insert(option.to_owned(), name);
    }

    /// The file's key for an option, also if the option is missing.
    fn name(&self, option: &str) -> String {
        let missing = || format!("{}{option}", self.type_name.strip_suffix("type").unwrap_or_default());
        self.names.get(option).cloned().unwrap_or_else(missing)
    }
}

/// Takes the transforms that `transforms` lists. Connect ignores the keys of others, and so does the last step.
pub(super) fn translate(translation: &mut Translation) {
    let Some((list_name, list)) = translation.take("transforms") else { return };
    let mut chain: Vec<Transform> = Vec::new();
    for alias in list.split(',').map(str::trim).filter(|alias| !alias.is_empty()) {
        let prefix = format!("transforms.{alias}.");
        let Some((type_name, class)) = translation.take(&format!("{prefix}type")) else {
            translation.refuse(&list_name, &format!("it lists {alias} twice, or {prefix}type is not set"));
            continue;
        };
        let find = |(package, names): (&str, &[&'static str])| {
            names.iter().copied().find(|name| class.strip_prefix(package) == Some(name))
        };
        match CLASSES.into_iter().find_map(find) {
            Some(FLATTEN) if chain.iter().any(|earlier| earlier.class == FLATTEN) => {
                translation.refuse(&type_name, "pillion applies ExtractNewRecordState only once; merge the two");
            }
            Some(class) => {
                let options = [("type".to_owned(), class.to_owned())].into();
                let transform =
                    Transform { alias: alias.to_owned(), class, type_name, options, names: BTreeMap::new() };
                chain.extend(with_options(translation, transform, &prefix));
            }
            None if simple_name(&class) == "ActivateTracingSpan" => translation
                .warn(format!("{type_name} is ignored: pillion takes the trace context from pillion.context messages")),
            None => {
                let supported: Vec<&str> = CLASSES.iter().flat_map(|(_, names)| *names).copied().collect();
                let reason = format!(
                    "the transform {class} is not supported, only Debezium's and Kafka's {} are; remove {alias} from \
                     {list_name}, and apply it in the sink connector if it is needed",
                    supported.join(", ")
                );
                translation.refuse(&type_name, &reason);
            }
        }
    }
    check_envelope_edits(translation, &chain);
    // `flatten=true` says all about a chain of one plain ExtractNewRecordState.
    if chain.iter().any(|transform| transform.class != FLATTEN || transform.options.len() > 1) {
        let steps = chain.into_iter().map(|transform| serde_json::Value::from_iter(transform.options));
        let value = Ok(steps.collect::<serde_json::Value>().to_string());
        translation.set("transform.chain", Entry { name: list_name, value });
    }
}

/// Takes a transform's predicate and options; `None` if one is refused.
fn with_options(translation: &mut Translation, mut transform: Transform, prefix: &str) -> Option<Transform> {
    let problems = translation.file.problems.len();
    take_predicate(translation, &mut transform, prefix);
    if transform.class == FLATTEN {
        translation.set("flatten", Entry { name: transform.type_name.clone(), value: Ok("true".to_owned()) });
        take_older_delete_options(translation, prefix);
    }
    let mut options = translation.take_prefixed(prefix);
    // The current name of an option takes precedence over its older one, so it comes last.
    options.sort_by_key(|(option, _)| !matches!(option.as_str(), "whitelist" | "blacklist"));
    for (option, entry) in options {
        let is_off = entry.value.as_ref().is_ok_and(|value| value.eq_ignore_ascii_case("false"));
        let option = match option.as_str() {
            "whitelist" => "include",
            "blacklist" => "exclude",
            other => other,
        };
        let handling = match option {
            "replace.null.with.default" if !is_off => Handling::IgnoredWith(KEEPS_NULL),
            "replace.null.with.default" | "plugin.version" | "logical.table.cache.size" => Handling::Ignored,
            // Kafka has no option of this name, and `transform.chain` uses it for the predicate.
            "topics" => Handling::Ignored,
            _ if transform.class == FLATTEN => flatten_option(option, is_off),
            _ => {
                match entry.value {
                    Ok(value) => transform.insert(option, entry.name, value),
                    Err(reason) => translation.refuse(&entry.name, &reason),
                }
                continue;
            }
        };
        translation.apply(entry, handling);
    }
    if translation.file.problems.len() > problems {
        return None;
    }
    let unused = check_transform(&transform.options)
        .map_err(|(option, expected)| translation.refuse(&transform.name(option), &format!("expected {expected}")));
    for option in unused.ok()? {
        let entry = Entry { name: transform.name(&option), value: Ok(transform.options.remove(&option)?) };
        translation.apply(entry, Handling::Unknown);
    }
    Some(transform)
}

/// Kafka Connect's predicates (KIP-585).
fn take_predicate(translation: &mut Translation, transform: &mut Transform, prefix: &str) {
    let Some((name, predicate)) = translation.take(&format!("{prefix}predicate")) else {
        let negate = translation.entries.remove(&format!("{prefix}negate"));
        translation.ignored.extend(negate.map(|entry| entry.name));
        return;
    };
    translation.entries.remove("predicates");
    let negate = translation.take(&format!("{prefix}negate"));
    let is_negated = negate.as_ref().is_some_and(|(_, negate)| negate.eq_ignore_ascii_case("true"));
    // Several transforms may share a predicate, so its keys stay, and are marked as read.
    let mut read = |option: &str| {
        let entry = translation.entries.get(&format!("predicates.{predicate}.{option}")).cloned()?;
        translation.applied.insert(entry.name.clone());
        Some(entry)
    };
    let class = read("type").and_then(|entry| entry.value.ok());
    let class =
        class.as_deref().and_then(|class| class.strip_prefix("org.apache.kafka.connect.transforms.predicates."));
    match (class, read("pattern")) {
        (Some("TopicNameMatches"), Some(Entry { name, value: Ok(pattern) })) => {
            transform.insert("topics", name, pattern);
            negate.into_iter().for_each(|(name, value)| transform.insert("negate", name, value));
        }
        (Some("TopicNameMatches"), Some(Entry { name, value: Err(reason) })) => translation.refuse(&name, &reason),
        // A tombstone has no value to edit.
        (Some("RecordIsTombstone"), _) if is_negated && [MASK, REPLACE].contains(&transform.class) => {}
        _ => {
            let reason = format!(
                "predicates.{predicate} must be Kafka's TopicNameMatches with a pattern, or a negated RecordIsTombstone \
                 on a transform of values; correct it, or remove this key"
            );
            translation.refuse(&name, &reason);
        }
    }
}

fn flatten_option(option: &str, is_off: bool) -> Handling {
    match FLATTEN_OPTIONS.into_iter().find(|key| *key == option) {
        Some(key) => Handling::Setting(key),
        None if option.starts_with("drop.fields.") && is_off => Handling::Ignored,
        None if option.starts_with("drop.fields.") || option == "route.by.field" => {
            Handling::Refused("flatten=true does not support this option; remove it")
        }
        None => Handling::Unknown,
    }
}

/// `delete.handling.mode` and `drop.tombstones`, with the meaning that they had up to Debezium 3.1.
fn take_older_delete_options(translation: &mut Translation, prefix: &str) {
    let [mode, drops] =
        ["delete.handling.mode", "drop.tombstones"].map(|key| translation.take(&format!("{prefix}{key}")));
    let names: Vec<String> = mode.iter().chain(&drops).map(|(name, _)| name.clone()).collect();
    if names.is_empty() || translation.entries.contains_key(&format!("{prefix}{DELETE_HANDLING}")) {
        return translation.ignored.extend(names);
    }
    let keeps_tombstones = match drops.map(|(name, value)| (name, value.to_lowercase().parse::<bool>())) {
        Some((name, Err(_))) => return translation.refuse(&name, "expected true or false"),
        Some((_, Ok(drops))) => !drops,
        None => false,
    };
    let has_tombstones = !translation.peek("tombstones.on.delete").is_some_and(|has| has.eq_ignore_ascii_case("false"));
    let mode = mode.map_or_else(|| "drop".to_owned(), |(_, mode)| mode.to_lowercase());
    let value = match (mode.as_str(), keeps_tombstones && has_tombstones) {
        ("drop", false) => "drop",
        ("drop", true) => "delete-to-tombstone",
        ("rewrite", false) => "rewrite",
        ("rewrite", true) => "rewrite-with-tombstone",
        ("none", false) => "tombstone",
        ("none", true) => "null-with-tombstone",
        _ => return translation.refuse(&names[0], "expected drop, rewrite or none"),
    };
    translation.warn(format!(
        "{}: applied as in Debezium 3.1 and earlier, which is {DELETE_HANDLING}={value}. Later releases ignore these \
         options; to continue from one, remove them",
        names.join(", ")
    ));
    translation.set(DELETE_HANDLING, Entry { name: names[0].clone(), value: Ok(value.to_owned()) });
}

/// Refuses a transform that sees the envelope, but is meant for columns or precedes one that needs the whole envelope.
fn check_envelope_edits(translation: &mut Translation, chain: &[Transform]) {
    for (index, transform) in chain.iter().enumerate().take_while(|(_, transform)| transform.class != FLATTEN) {
        if ![MASK, REPLACE].contains(&transform.class) {
            continue;
        }
        let later = chain[index..].iter().rfind(|later| [FLATTEN, LOGICAL_ROUTER].contains(&later.class));
        let lists = ["fields", "exclude"].into_iter().filter_map(|option| transform.options.get(option));
        let mut hidden = lists.flat_map(|list| list.split(',')).map(str::trim).filter(|field| !field.is_empty());
        if let Some(later) = later {
            let (alias, class, other) = (&transform.alias, later.class, &later.alias);
            let reason = format!("pillion cannot change the envelope before {class}; list {alias} after {other}");
            translation.refuse(&transform.type_name, &reason);
        } else if !hidden.all(is_envelope_field) {
            let reason = "without an earlier ExtractNewRecordState this transform sees only the envelope's own fields, \
                          so it hides no column, in Debezium either. Use column.mask.with.N.chars or \
                          column.exclude.list instead";
            translation.refuse(&transform.type_name, reason);
        }
    }
}
