//! The two layers of the environment: `PILLION_*`, and below it the variables of Kafka's container images.

use std::ffi::OsString;

use super::{Layers, Origin, Setting};
use crate::config::kafka::environment::{OWN_DATA_DIRECTORY, Variables};
use crate::config::keys::{self, ADVERTISED_LISTENERS, KAFKA_ENVIRONMENT, LISTENERS, LOG_DIRS, Variable};
use crate::config::{recurring, redaction, removed, security, subscriptions};

/// The configuration file of the default command of pillion's image.
const IMAGE_FILE: &str = "/etc/pillion/pillion.toml";

impl Layers {
    /// The variables as text, without the carriage return that an env file with CRLF line endings leaves in each. One of
    /// pillion's that is not UTF-8 is a problem.
    pub(crate) fn decode_environment(
        &mut self,
        variables: impl Iterator<Item = (OsString, OsString)>,
    ) -> Vec<(String, String)> {
        let mut decoded = Vec::new();
        for (name, value) in variables {
            let name = name.to_string_lossy().trim_start_matches('\u{feff}').to_owned();
            match value.to_str() {
                Some(value) => decoded.push((name, value.trim_end_matches('\r').to_owned())),
                None if name.starts_with("PILLION_") => {
                    self.problems.push(format!("{} is not UTF-8; save the env file as UTF-8", printable(&name)));
                }
                None => decoded.push((name, value.to_string_lossy().into_owned())),
            }
        }
        decoded
    }

    /// Adds the variables whose names begin with `PILLION_`; an empty one counts as unset, as compose files leave them.
    pub(crate) fn add_environment(&mut self, variables: impl Iterator<Item = (String, String)>) {
        for (name, value) in variables.filter(|(name, value)| name.starts_with("PILLION_") && !value.is_empty()) {
            match keys::variable(&name) {
                Variable::Key(key) => self.add(key, value, Origin::Environment(name)),
                Variable::Named(connector, key) => self.add_named(connector, key, value, Origin::Environment(name)),
                _ if let Some(key) = subscriptions::variable(&name) => self.add(&key, value, Origin::Environment(name)),
                _ if let Some(key) = recurring::variable(&name) => self.add(&key, value, Origin::Environment(name)),
                _ if let Some(key) = removed::key_of_variable(&name) => self.add(key, value, Origin::Environment(name)),
                Variable::Ignored => {}
                Variable::Unknown if !keys::resembles_setting(&name) => {
                    self.warnings.push(format!(
                        "the environment variable {} is not a setting, and is ignored",
                        printable(&name)
                    ));
                }
                Variable::Unknown => {
                    let suggestion = keys::variable_suggestion(&name);
                    self.problems
                        .push(format!("the environment variable {} is unknown; {suggestion}", printable(&name)));
                }
            }
        }
    }

    /// Adds Kafka's variables between the file and `PILLION_*`, and the images' defaults below the file. Call it last,
    /// because any layer may set `kafka.environment`.
    pub(crate) fn add_kafka_environment(&mut self, variables: &[(String, String)]) {
        let has_image = self.said.plain.get(KAFKA_ENVIRONMENT).is_some_and(|setting| setting.value == "true");
        let variables = Variables::of(variables, has_image);
        match self.said.plain.get(KAFKA_ENVIRONMENT) {
            None => self.warnings.extend(variables.unread_warning()),
            Some(setting) => match setting.value.parse() {
                Ok(true) => self.apply_kafka_variables(&variables),
                Ok(false) => {}
                Err(_) => {
                    self.problems.push(format!("{KAFKA_ENVIRONMENT} ({}): expected true or false", setting.origin))
                }
            },
        }
        self.close_controller_listeners();
        if has_image || !self.kafka_files.is_empty() {
            let implied = variables.implied(&security::protocols(&self.said.plain)).find(has_image);
            self.problems.extend(implied.problems);
            self.warnings.extend(implied.warnings);
            for (key, property) in implied.settings {
                if !self.has(&key) && !self.said.of_broker.contains_key(key.as_str()) {
                    self.add_of_kafka(&key, property.value, Origin::Environment(property.name));
                }
            }
        }
    }

    /// Removes the listeners of a `server.properties` that only a later layer has named as the controller's.
    fn close_controller_listeners(&mut self) {
        for key in [LISTENERS, ADVERTISED_LISTENERS] {
            if let Some(Setting { value, origin: Origin::File(path) }) = self.said.plain.get_mut(key)
                && self.kafka_files.contains(path)
            {
                *value = self.kafka.roles.for_clients(value, false);
            }
        }
    }

    fn apply_kafka_variables(&mut self, variables: &Variables) {
        if self.kafka_files.is_empty()
            && let Some((message, is_secured)) = variables.unread_file()
        {
            if is_secured { self.problems.push(message) } else { self.warnings.push(message) }
        }
        for key in variables.cleared_keys() {
            let is_kafkas = |path| self.kafka_files.contains(path);
            if matches!(self.said.plain.get(key), Some(Setting { origin: Origin::File(path), .. }) if is_kafkas(path)) {
                self.said.plain.remove(key);
            }
        }
        let is_member = self.has(keys::CLUSTER_POSTGRES);
        let (translation, topics) = variables.translate(&mut self.kafka, is_member);
        for (key, property) in translation.settings {
            let origin = self.said.plain.get(key.as_str()).map(|setting| &setting.origin);
            if keys::listeners::is_shared(&key) || !matches!(origin, Some(Origin::Environment(_) | Origin::Flag(_))) {
                self.add_of_kafka(&key, property.value, Origin::Environment(property.name));
            }
        }
        self.problems.extend(translation.problems);
        self.warnings.extend(translation.warnings);
        self.initial_topics = topics;
        self.keep_kafkas_retention(Origin::Environment(KAFKA_ENVIRONMENT.to_owned()));
        let advertised = self.said.plain.get(ADVERTISED_LISTENERS).map(|setting| setting.value.as_str());
        for (key, value) in variables.defaults(self.has(LISTENERS), advertised) {
            // The file in pillion's image names the image's own directory, which must not hide a volume of Kafka's.
            let is_images = |setting: &Setting| {
                key == LOG_DIRS
                    && setting.value == OWN_DATA_DIRECTORY
                    && setting.origin == Origin::File(IMAGE_FILE.into())
            };
            if self.said.plain.get(key).is_none_or(is_images) && !self.unusable.contains_key(&(None, key)) {
                self.add(key, value, Origin::Environment(KAFKA_ENVIRONMENT.to_owned()));
            }
        }
    }
}

/// A variable's name up to its first illegal character, which a value may follow: `NAME: secret=`.
fn printable(name: &str) -> String {
    let is_illegal = |character: char| !character.is_ascii_alphanumeric() && character != '_';
    redaction::without_salt(name.split(is_illegal).next().unwrap_or_default())
}
