//! Debezium's configuration files, translated to pillion's keys.
//!
//! ```text
//! Connect's JSON, connector properties ─┐
//! Debezium Server's properties         ─┴─ Connect's keys, placeholders resolved ─ transforms, converters, other keys
//! ```
//! A file that defines the outbox event router becomes an outbox connector, and any other a table connector.
//!
//! Invariant: every key but a comment is translated, listed as ignored, or refused by name; where the file is silent, Debezium's
//! default applies. Messages name keys and never repeat their values, which may be secrets.

mod capture;
mod chain;
mod converters;
mod formats;
mod known;
pub(super) mod outbox;
mod placeholders;
mod server;
mod syntax;
mod tables;
mod transforms;

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::ffi::OsString;

use super::keys::{self, PUBLICATION_NAME, SLOT_NAME, SNAPSHOT};
use super::properties::Pairs;
use super::{redaction, values};
use known::Handling;
use placeholders::Environment;

pub(super) use converters::is_converter_key;
pub(super) use syntax::{is_properties, json};

/// Debezium's defaults, where they differ from pillion's.
const DEFAULTS: [(&str, &str); 2] = [(SLOT_NAME, "debezium"), (PUBLICATION_NAME, "dbz_publication")];
/// The same for an outbox. Debezium sends no `type` header and does not route emitted messages.
const OUTBOX_DEFAULTS: [(&str, &str); 3] =
    [(SNAPSHOT, "initial"), ("table.fields.additional.placement", ""), (keys::MESSAGE_PREFIX, "none")];

/// The endings of the keys for which an empty value has a meaning.
const MAY_BE_EMPTY: [&str; 3] = ["ssl.endpoint.identification.algorithm", ".add.fields.prefix", ".add.headers.prefix"];

/// The translation of a file.
#[derive(Debug, Default)]
pub(super) struct DebeziumFile {
    /// Values by pillion's keys.
    pub(super) settings: BTreeMap<&'static str, Entry>,
    /// The connector's `name`.
    pub(super) name: Option<String>,
    /// The keys that are refused, with reasons.
    pub(super) problems: Vec<String>,
    /// The keys that are ignored, and differences that the file does not settle.
    pub(super) warnings: Vec<String>,
}

/// One value of a file.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    /// The key as the file spells it; empty for a default of Debezium's.
    pub(super) name: String,
    /// The value, or the reason why it cannot be used. Flags and the environment can still replace such a value.
    pub(super) value: Result<String, String>,
}

/// Translates the keys of a Kafka Connect connector or of Debezium Server. Placeholders refer to the
/// environment of the process. `text` is the file that the pairs come from.
pub(super) fn translate(mut pairs: Pairs, text: &str) -> DebeziumFile {
    let environment = &environment();
    let is_server = pairs.keys().any(|key| server::is_key(key));
    let mut translation = Translation { is_server, text: text.to_owned(), ..Translation::default() };
    // In Debezium Server's file, such a key may be a variable.
    pairs.retain(|name, _| is_server || !syntax::is_comment(name));
    pairs.retain(|name, value| {
        let checked = values::check_single_line(value);
        checked.map_err(|reason| translation.refuse(&redaction::key_name(name, value, text), reason)).is_ok()
    });
    if is_server {
        server::load(pairs, environment, &mut translation);
    } else {
        for (name, value) in &pairs {
            let value = placeholders::resolve_connect(name, value, &pairs, environment);
            translation.load(name.clone(), Entry { name: name.clone(), value });
        }
    }
    translation.file.name = translation.peek("name").map(str::to_owned);
    translation.connector();
    outbox::translate_autocreate(&mut translation);
    translation.is_outbox = translation.defines_router();
    if translation.is_outbox {
        translation.outbox_snapshot();
        let tables = tables::translate(&mut translation);
        transforms::translate(&mut translation, &tables);
        converters::translate(&mut translation);
        outbox::translate(&mut translation);
        OUTBOX_DEFAULTS.into_iter().for_each(|(key, value)| translation.set_default(key, value));
    } else {
        capture::translate(&mut translation);
    }
    translation.other_keys();
    translation.finish()
}

/// Resolves the placeholders of Kafka's config providers in one value of `pairs`.
///
/// # Errors
/// The reason why a placeholder has no value.
pub(super) fn resolve(key: &str, value: &str, pairs: &Pairs) -> Result<String, String> {
    placeholders::resolve_connect(key, value, pairs, &environment())
}

fn environment() -> Environment {
    let as_text = |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value.into_string().ok()?));
    std::env::vars_os().filter_map(as_text).collect()
}

/// A translation in progress. Each step takes the entries that it understands.
#[derive(Default)]
struct Translation {
    is_server: bool,
    is_outbox: bool,
    /// The text of the file.
    text: String,
    /// The entries that no step has taken yet, by Kafka Connect's keys.
    entries: BTreeMap<String, Entry>,
    ignored: Vec<String>,
    /// The names of the entries that have been applied without being taken.
    applied: BTreeSet<String>,
    file: DebeziumFile,
}

impl Translation {
    /// Adds an entry. An empty value counts as unset, except for the keys of [`MAY_BE_EMPTY`].
    fn load(&mut self, key: String, mut entry: Entry) {
        if let Ok(value) = &mut entry.value {
            if !key.ends_with("password") {
                *value = value.trim().to_owned();
            }
            if value.is_empty() && !MAY_BE_EMPTY.iter().any(|ending| key.ends_with(ending)) {
                return;
            }
        }
        match self.entries.entry(key) {
            btree_map::Entry::Occupied(_) => self.ignored.push(entry.name),
            btree_map::Entry::Vacant(place) => {
                place.insert(entry);
            }
        }
    }

    /// The value of an entry, which stays for a later step.
    fn peek(&self, key: &str) -> Option<&str> {
        self.entries.get(key)?.value.as_deref().ok()
    }

    /// Takes an entry whose value the translation depends on: its name in the file, and its value.
    fn take(&mut self, key: &str) -> Option<(String, String)> {
        let Entry { name, value } = self.entries.remove(key)?;
        let value = value.map_err(|reason| self.refuse(&name, &reason)).ok()?;
        Some((name, value))
    }

    /// Takes the entries whose keys start with `prefix`, and returns them by the rest of their keys.
    fn take_prefixed(&mut self, prefix: &str) -> Vec<(String, Entry)> {
        let taken = self.entries.extract_if(.., |key, _| key.starts_with(prefix));
        taken.map(|(key, entry)| (key[prefix.len()..].to_owned(), entry)).collect()
    }

    /// The translated value of one of pillion's keys.
    fn setting(&self, key: &str) -> Option<&str> {
        self.file.settings.get(key)?.value.as_deref().ok()
    }

    fn set(&mut self, key: &'static str, entry: Entry) {
        self.file.settings.insert(key, entry);
    }

    fn set_default(&mut self, key: &'static str, value: &str) {
        self.file.settings.entry(key).or_insert_with(|| Entry { name: String::new(), value: Ok(value.to_owned()) });
    }

    /// The name of an entry whose key is unknown, as a message may print it.
    fn printable_name(&self, entry: &Entry) -> String {
        redaction::key_name(&entry.name, entry.value.as_deref().unwrap_or("-"), &self.text)
    }

    fn refuse(&mut self, name: &str, reason: &str) {
        self.file.problems.push(format!("{}: {reason}", redaction::without_salt(name)));
    }

    fn warn(&mut self, warning: String) {
        self.file.warnings.push(warning);
    }

    /// The keys that choose the connector.
    fn connector(&mut self) {
        if let Some((name, class)) = self.take("connector.class")
            && !matches!(simple_name(&class), "PostgresConnector" | "Postgres")
        {
            self.refuse(&name, "only Debezium's PostgreSQL connector is supported");
        }
        if !self.take("plugin.name").is_some_and(|(_, plugin)| plugin.eq_ignore_ascii_case("pgoutput")) {
            self.warn(
                "plugin.name is not pgoutput, the only plugin that pillion reads; to continue from Debezium's slot, \
                 move Debezium to a pgoutput slot first"
                    .to_owned(),
            );
        }
    }

    /// Whether a transform is the outbox router. One that `transforms` does not list counts too, and is refused later:
    /// publishing an outbox as a table is not what such a file's author means.
    fn defines_router(&self) -> bool {
        let is_type = |key: &&String| keys::fits(key, "transforms.*.type");
        self.entries.keys().filter(is_type).filter_map(|key| self.peek(key)).any(|class| class.ends_with("EventRouter"))
    }

    fn outbox_snapshot(&mut self) {
        if let Some(Entry { name, value }) = self.entries.remove("snapshot.mode") {
            let value = value.and_then(|mode| match mode.to_lowercase().as_str() {
                "initial" | "exported" | "when_needed" => Ok("initial".to_owned()),
                "no_data" | "never" | "schema_only" => Ok("never".to_owned()),
                _ => {
                    Err("pillion takes a snapshot only at the first start, or never; use initial or no_data".to_owned())
                }
            });
            self.set(SNAPSHOT, Entry { name, value });
        }
    }

    /// Everything that no step has taken.
    fn other_keys(&mut self) {
        let handling = if self.is_outbox { known::handling } else { capture::handling };
        for (key, entry) in std::mem::take(&mut self.entries) {
            if !self.applied.contains(&entry.name) {
                let handling = handling(&key, entry.value.as_deref().unwrap_or_default());
                self.apply(entry, handling);
            }
        }
    }

    fn apply(&mut self, entry: Entry, handling: Handling) {
        match handling {
            Handling::Setting(key) => self.set(key, entry),
            Handling::Unusable(key, reason) => self.set(key, Entry { value: Err(reason.to_owned()), ..entry }),
            Handling::Ignored => self.ignored.push(entry.name),
            Handling::IgnoredWith(note) => self.warn(format!("{} is ignored: {note}", entry.name)),
            Handling::Unknown => {
                let name = self.printable_name(&entry);
                self.warn(format!("{name} is ignored, as in Debezium, which has no such key; check its spelling"));
            }
            Handling::Refused(known::UNCERTAIN) => self.refuse(&self.printable_name(&entry), known::UNCERTAIN),
            Handling::Refused(reason) => self.refuse(&entry.name, reason),
        }
    }

    fn finish(mut self) -> DebeziumFile {
        for (key, value) in DEFAULTS {
            self.set_default(key, value);
        }
        if self.file.settings.contains_key("database.hostname") {
            // Debezium does not read PGPORT.
            self.set_default("database.port", "5432");
        }
        if !self.ignored.is_empty() {
            self.ignored.sort();
            self.ignored.dedup();
            let keys: Vec<String> = self.ignored.iter().map(|name| redaction::without_salt(name)).collect();
            let records = if self.is_outbox { "the outbox's records" } else { "the records" };
            self.warn(format!("ignored, because they do not change {records}: {}", keys.join(", ")));
        }
        self.file
    }
}

/// A Java class's name without its package.
fn simple_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}
