//! Puts file, environment and flags on top of each other: the last word on each key, and who said it.

mod connector_files;
pub(super) mod databases;
mod environment;
pub(super) mod variables;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use pillion_client::NewTopic;
use toml::Value;

use super::file::{self, Format};
use super::keys::{self, Part};
use super::named::{self, Named};
use super::problem::PROBLEMS_MAX;
use super::redaction::{self, Secrets};
use super::{
    closed, connectors, debezium, derived, kafka, lists, properties, recurring, removed, security, subscriptions,
    values,
};
use crate::local_login::LocalLogin;

/// Where a value comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Nobody said anything.
    Default,
    /// This file.
    File(PathBuf),
    /// A key of a Debezium file, which may have another name than pillion's.
    Debezium {
        /// The file.
        path: PathBuf,
        /// The key in it; empty where the file is silent and Debezium's default applies.
        key: String,
    },
    /// This variable of the environment.
    Environment(String),
    /// This flag, as on the command line.
    Flag(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Debezium { key, .. } if key.is_empty() => f.write_str("Debezium's default"),
            Self::Debezium { path, key } => write!(f, "{}: {}", path.display(), redaction::without_salt(key)),
            Self::Environment(name) | Self::Flag(name) => f.write_str(&redaction::without_salt(name)),
        }
    }
}

/// A value and who gave it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Setting {
    /// As text, whatever its type.
    pub(crate) value: String,
    /// Who gave it.
    pub(crate) origin: Origin,
}

/// The last word on each key.
pub(super) type Settings = BTreeMap<&'static str, Setting>;

/// What was said.
#[derive(Debug, Clone, Default)]
pub(super) struct Said {
    /// By the plain keys.
    pub(super) plain: Settings,
    /// By keys of one connector only.
    pub(super) named: Named,
    /// The keys of each subscription.
    pub(super) subscriptions: Named,
    /// The keys of each recurring event.
    pub(super) recurring: Named,
    /// The broker's values of the TLS and SASL keys that connectors have too.
    pub(super) of_broker: Settings,
    /// Whether Kafka's settings secure a controller's listener.
    pub(super) has_secured_controller: bool,
}

/// The layers put together so far. Add the files first, then the environment, then flags.
#[derive(Debug, Default)]
pub(crate) struct Layers {
    said: Said,
    /// Whether the settings are those of `pillion run`.
    is_production: bool,
    problems: Vec<String>,
    warnings: Vec<String>,
    /// The text of the latest file, to find the line of a key.
    file_text: String,
    kafka: kafka::Context,
    initial_topics: Vec<NewTopic>,
    /// The files that are a `server.properties`.
    kafka_files: Vec<PathBuf>,
    /// Debezium's files, each with its section if `names_files` is set.
    debezium_files: Vec<(PathBuf, Option<String>)>,
    names_files: bool,
    /// The selected connector's own values of the keys that the broker has too.
    selected: Settings,
    /// The values of the TOML files as they are written, by their whole key.
    templates: BTreeMap<String, String>,
    /// The problems with values that cannot be used, by section and key. A later value removes its problem.
    unusable: BTreeMap<(Option<String>, &'static str), String>,
}

impl Layers {
    /// Adds a file: TOML, Kafka's properties, or a Debezium connector's JSON or properties. In TOML, dotted keys and
    /// tables come to the same: `num.partitions = 3`, or `partitions = 3` under `[num]`; an array stands for its elements
    /// with the key's separator between. Its keys replace those of earlier files.
    pub(crate) fn add_file(&mut self, path: &Path) {
        let (format, text) = match file::read(path) {
            Ok(read) => read,
            Err(problem) => return self.problems.push(problem),
        };
        self.file_text = text;
        match format {
            Format::Toml(table) => self.add_table("", &table, &Origin::File(path.to_owned())),
            Format::Kafka => self.add_kafka_file(path),
            Format::ConnectJson => self.add_debezium_file(path, debezium::json(&self.file_text)),
            Format::DebeziumProperties => self.add_debezium_file(path, properties::parse(&self.file_text)),
        }
    }

    /// The warnings about the given settings, for commands that have no log.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let secrets = self.secrets();
        self.warnings.iter().chain(&self.converter_warnings()).map(|warning| secrets.message(warning)).collect()
    }

    /// The secrets inside the values that messages may quote.
    pub(super) fn secrets(&self) -> Secrets {
        let sections = self.said.named.values().chain(self.said.subscriptions.values());
        let layers = sections.chain([&self.said.plain, &self.said.of_broker, &self.selected]);
        let quotable = layers.flatten().filter(|(key, _)| !is_never_quoted(key));
        redaction::secrets(quotable.map(|(_, setting)| setting.value.as_str()))
    }

    /// The topics to create before the broker starts.
    pub(super) fn initial_topics(&self) -> &[NewTopic] {
        &self.initial_topics
    }

    /// Adds a `server.properties` of Kafka's.
    fn add_kafka_file(&mut self, path: &Path) {
        let read = kafka::read(&self.file_text, &mut self.kafka);
        let origin = Origin::File(path.to_owned());
        for (key, property) in read.settings {
            self.add_of_kafka(&key, property.value, origin.clone());
        }
        self.keep_kafkas_retention(origin);
        self.kafka_files.push(path.to_owned());
        self.problems.extend(read.problems.into_iter().map(|problem| format!("{}: {problem}", path.display())));
        self.warnings.extend(read.warnings.into_iter().map(|warning| format!("{}: {warning}", path.display())));
    }

    /// A broker with Kafka's settings deletes records when Kafka would, unless a layer says otherwise.
    fn keep_kafkas_retention(&mut self, origin: Origin) {
        self.said.plain.entry("log.retention.readers").or_insert(Setting { value: "ignore".to_owned(), origin });
    }

    /// Adds a broker setting of Kafka's, which never reaches a connector.
    fn add_of_kafka(&mut self, key: &str, value: String, origin: Origin) {
        let Some((key, _)) = keys::find(key).filter(|_| keys::listeners::is_shared(key)) else {
            return self.add(key, value, origin);
        };
        match values::normalized(key, value) {
            Ok(value) => drop(self.said.of_broker.insert(key, Setting { value, origin })),
            Err(reason) => self.problems.push(format!("{key} ({origin}): {reason}")),
        }
    }

    fn add_table(&mut self, prefix: &str, table: &toml::Table, origin: &Origin) {
        for (name, value) in table {
            let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
            match value {
                Value::Table(table) if recurring::is_payload(&key) => match recurring::json_of(table) {
                    Ok(json) => self.add_expanded(key, json, origin),
                    Err(reason) => self.problems.push(format!("{key} ({origin}): {reason}")),
                },
                Value::Table(table) => {
                    if prefix == "connector" && named::is_name(name) {
                        // A connector may inherit everything.
                        self.said.named.entry(name.clone()).or_default();
                    }
                    if prefix == "subscription" && named::is_name(name) {
                        self.said.subscriptions.entry(name.clone()).or_default();
                    }
                    if prefix == "recurring" && named::is_name(name) {
                        self.said.recurring.entry(name.clone()).or_default();
                    }
                    self.add_table(&key, table, origin);
                }
                value => match text_of(&key, value) {
                    Ok(text) => self.add_expanded(key, text, origin),
                    Err(reason) => {
                        let key = redaction::key_name(&key, "-", &self.file_text);
                        self.problems.push(format!("{key} ({origin}): {reason}"));
                    }
                },
            }
        }
    }

    /// Adds a flag of its own, such as `--data-dir`.
    pub(crate) fn add_flag(&mut self, flag: &str, key: &str, value: String) {
        self.add(key, value, Origin::Flag(flag.to_owned()));
    }

    /// Adds a value for a key that nobody has said anything about so far.
    pub(crate) fn add_default(&mut self, key: &'static str, value: &str) {
        self.said.plain.entry(key).or_insert_with(|| Setting { value: value.to_owned(), origin: Origin::Default });
    }

    /// Makes a listener without a protocol require a login, as `pillion run` does.
    pub(crate) fn close_by_default(&mut self) {
        self.is_production = true;
    }

    pub(super) fn listener_context(&self) -> closed::Context {
        let has_variables = self.value(keys::KAFKA_ENVIRONMENT) == Some("true");
        let directory = self.value(keys::LOG_DIRS).unwrap_or(keys::DEFAULT_DATA_DIR);
        closed::Context {
            // Some repairs start `pillion broker` on the directory of `pillion run`.
            is_production: self.is_production || LocalLogin::was_closed(Path::new(directory)),
            has_kafka_settings: has_variables || !self.kafka_files.is_empty(),
        }
    }

    /// Whether somebody has said anything about a key.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.said.plain.contains_key(key)
    }

    /// The value that a layer has given to a key.
    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        self.said.plain.get(key).map(|setting| setting.value.as_str())
    }

    /// Adds one `--set key=value`; the key must be for one of `parts`.
    pub(crate) fn add_set(&mut self, assignment: &str, parts: &[Part]) {
        let Some((key, value)) = assignment.split_once('=') else {
            return self.problems.push(format!("{}: expected key=value", set_flag(assignment.trim(), false)));
        };
        let (key, origin) = (key.trim(), Origin::Flag(set_flag(key.trim(), !value.is_empty())));
        let part = match named::split(key) {
            Some(_) => Some(Part::Connector),
            None if subscriptions::find(key).is_some() || recurring::find(key).is_some() => Some(Part::Connector),
            None if keys::listeners::is_shared(key) => None,
            None => keys::find(key).map(|(_, part)| part),
        };
        match part {
            Some(part) if !parts.contains(&part) => {
                let owner = if part == Part::Connector { "the connector" } else { "the broker" };
                self.problems.push(format!("{origin}: this setting is for {owner}, which this command does not run"));
            }
            _ => self.add(key, value.trim().to_owned(), origin),
        }
    }

    /// Leaves one connector only: what `connector.<name>` says and inherits takes the place of the plain keys.
    pub(crate) fn select(&mut self, name: &str) {
        recurring::select(&mut self.said, name, &mut self.problems);
        match self.said.named.remove(name) {
            Some(mut own) => {
                self.selected = own.extract_if(.., |key, _| keys::listeners::is_shared(key)).collect();
                self.said.plain = named::inherited(&self.said.plain, name, &own);
            }
            None if name == "default" => {
                self.said.plain = connectors::own_plain_keys(&self.said.plain, &self.said.named)
            }
            None => {
                let known: Vec<&str> = self.said.named.keys().map(String::as_str).collect();
                let known = if known.is_empty() {
                    "no named connectors are configured".to_owned()
                } else {
                    format!("the configured connectors are {}", known.join(", "))
                };
                let name = redaction::masked(name);
                self.problems.push(format!("--connector {name}: no connector has this name; {known}"));
            }
        }
        let unusable = std::mem::take(&mut self.unusable).into_iter();
        let own = unusable.filter(|((section, _), _)| section.as_ref().is_none_or(|section| section == name));
        self.unusable = own.map(|((_, key), problem)| ((None, key), problem)).collect();
        self.said.named.clear();
        self.said.subscriptions.clear();
    }

    /// Whether a subscription is configured.
    pub(crate) fn has_subscriptions(&self) -> bool {
        !self.said.subscriptions.is_empty()
    }

    /// Leaves one subscription only. If none is configured, it gets the defaults.
    pub(crate) fn select_subscription(&mut self, name: &str) {
        let mut all = std::mem::take(&mut self.said.subscriptions);
        match all.remove(name).or_else(|| (all.is_empty() && named::is_name(name)).then(Settings::new)) {
            Some(own) => drop(self.said.subscriptions.insert(name.to_owned(), own)),
            None if all.is_empty() => {
                self.problems.push("a subscription's name has 1 to 40 characters from a-z 0-9 _".to_owned())
            }
            None => {
                let known = all.into_keys().collect::<Vec<_>>().join(", ");
                self.problems.push(format!("no subscription has this name; the configured ones are {known}"));
            }
        }
    }

    /// Whether no layer has a setting.
    pub(crate) fn is_empty(&self) -> bool {
        let Said { plain, named, subscriptions, recurring, of_broker, .. } = &self.said;
        plain.is_empty() && of_broker.is_empty() && [named, subscriptions, recurring].iter().all(|all| all.is_empty())
    }

    fn add(&mut self, key: &str, value: String, origin: Origin) {
        let reason = match (named::split(key), keys::find(key)) {
            _ if let Some(advice) = removed::warning(key, &value) => {
                return self.warnings.push(format!("{key} ({origin}): {advice}"));
            }
            _ if let Some((name, reason)) = removed::find(key) => {
                return self.problems.push(format!("{name} ({origin}): {reason}"));
            }
            (Some((name, own)), _) => match named::find(name, own) {
                Ok(own) => return self.add_named(name.to_owned(), own, value, origin),
                Err(reason) => reason,
            },
            (None, Some((key, _))) => return self.add_plain(key, value, origin),
            (None, None) if self.problems.len() >= PROBLEMS_MAX => return,
            (None, None) if let Some(found) = subscriptions::find(key) => {
                match found.and_then(|(name, own)| Ok((name, own, values::normalized(own, value.clone())?))) {
                    Ok((name, own, value)) => {
                        self.said
                            .subscriptions
                            .entry(name.to_owned())
                            .or_default()
                            .insert(own, Setting { value, origin });
                        return;
                    }
                    Err(reason) => reason,
                }
            }
            (None, None) if let Some(found) = recurring::find(key) => match found {
                Ok((name, own)) => {
                    self.said.recurring.entry(name.to_owned()).or_default().insert(own, Setting { value, origin });
                    return;
                }
                Err(reason) => reason,
            },
            (None, None) => match kafka::explanation(key, &value) {
                Some(reason) => reason.to_owned(),
                None => format!("unknown key; {}", keys::suggestion(key)),
            },
        };
        let text = if matches!(origin, Origin::File(_)) { self.file_text.as_str() } else { "" };
        self.problems.push(format!("{} ({origin}): {reason}", redaction::key_name(key, &value, text)));
    }

    fn add_plain(&mut self, key: &'static str, value: String, origin: Origin) {
        // These stand for the Connect worker's converters, which a connector's own replace.
        if debezium::is_converter_key(key) && self.said.plain.get(key).is_some_and(Setting::is_debeziums) {
            return;
        }
        self.pass_to_files(key, &origin);
        if key == keys::POSTGRES_URL {
            self.replace_debezium_database(None, &origin);
        }
        if matches!(origin, Origin::File(_)) {
            // A later file replaces the value of an earlier `server.properties`.
            self.said.of_broker.remove(key);
        }
        self.unusable.remove(&(None, key));
        match values::normalized(key, value) {
            Ok(value) => drop(self.said.plain.insert(key, Setting { value, origin })),
            Err(reason) => drop(self.unusable.insert((None, key), format!("{key} ({origin}): {reason}"))),
        }
    }

    fn add_named(&mut self, name: String, key: &'static str, value: String, origin: Origin) {
        if key == keys::POSTGRES_URL {
            self.replace_debezium_database(Some(&name), &origin);
        }
        self.unusable.remove(&(Some(name.clone()), key));
        match values::normalized(key, value) {
            Ok(value) => drop(self.said.named.entry(name).or_default().insert(key, Setting { value, origin })),
            Err(reason) => self.problems.push(format!("connector.{name}.{key} ({origin}): {reason}")),
        }
    }

    /// What was said so far, defaults not among it.
    pub(super) fn said(&self) -> Said {
        self.assigned().0
    }

    /// What was said, with the keys that broker and connectors share assigned to one of them, and a warning about that.
    fn assigned(&self) -> (Said, Option<String>) {
        let mut said = Said { has_secured_controller: self.kafka.roles.has_secured_controller(), ..self.said.clone() };
        let warning = security::assign_shared_keys(&mut said);
        said.plain.extend(self.selected.clone());
        derived::apply(&mut said);
        (said, warning)
    }

    /// The settings, with everything wrong and everything worth knowing so far.
    pub(super) fn into_parts(mut self) -> (Said, Vec<String>, Vec<String>) {
        self.report_unset();
        let (said, warning) = self.assigned();
        self.warnings.extend(self.converter_warnings());
        self.problems.extend(self.unusable.into_values());
        self.warnings.extend(warning);
        (said, self.problems, self.warnings)
    }

    /// The settings.
    ///
    /// # Errors
    /// Everything wrong with them as texts; values are not looked at.
    #[cfg(test)]
    pub(super) fn finish(self) -> Result<Settings, super::problem::ConfigurationError> {
        super::problem::ConfigurationError::unless_none(self.problems)?;
        Ok(self.said.plain)
    }
}

/// `--set KEY`, without a key that may be a secret.
fn set_flag(key: &str, has_value: bool) -> String {
    let is_known = keys::find(key).is_some()
        || removed::find(key).is_some()
        || named::split(key).is_some_and(|(name, own)| named::find(name, own).is_ok());
    let is_printable = is_known || redaction::is_printable_key(key, has_value);
    if is_printable { format!("--set {}", redaction::without_salt(key)) } else { "--set".to_owned() }
}

/// Whether no message repeats the value of this key. Masking its parts would only alter examples in messages.
fn is_never_quoted(key: &str) -> bool {
    key == keys::POSTGRES_URL || key == keys::REPLICATION_URL || keys::is_secret(key)
}

/// A known key without its section.
fn own_key(key: &str) -> Option<&'static str> {
    match (named::split(key), subscriptions::find(key)) {
        (Some((_, own)), _) => keys::find(own).map(|(own, _)| own),
        (None, Some(found)) => found.ok().map(|(_, own)| own),
        (None, None) => keys::find(key).map(|(own, _)| own),
    }
}

/// The text of a value that is not a table.
fn text_of(key: &str, value: &Value) -> Result<String, &'static str> {
    let scalar = |value: &Value| match value {
        Value::String(text) => Ok(text.clone()),
        Value::Integer(number) => Ok(number.to_string()),
        Value::Float(number) => Ok(number.to_string()),
        Value::Boolean(switch) => Ok(switch.to_string()),
        Value::Array(_) | Value::Datetime(_) | Value::Table(_) => Err("expected text, a number, true or false"),
    };
    let Value::Array(elements) = value else { return scalar(value) };
    let entries = elements.iter().map(scalar).collect::<Result<Vec<_>, _>>()?;
    // An unknown key is reported as such.
    own_key(key).map_or_else(|| Ok(entries.join(",")), |own| lists::joined(own, &entries))
}

#[cfg(test)]
mod tests;
