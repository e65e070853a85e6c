//! From texts to the broker's and the connector's own typed settings.

use std::path::{Path, PathBuf};

use pillion_backup::{BackupConfig, Destination, backup_settings};
use pillion_broker::BrokerConfig;
use pillion_cdc::{ConnectorConfig, PostgresUrl};
use pillion_client::{NewTopic, SecurityConfig};
use pillion_console::ConsoleConfig;
use pillion_trace_context::telemetry;

use super::closed::{self, DefaultLogins};
use super::connectors::{self, Connector};
use super::fixed::FixedSettings;
use super::keys::{self, Part};
use super::layers::{Layers, Origin, Said, Setting, Settings};
use super::listeners;
use super::problem::ConfigurationError;
use super::security::BrokerSecurity;
use super::subscriptions::{self, Subscription};

/// Which parts of pillion a command runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Parts {
    /// The broker.
    pub(crate) broker: bool,
    /// The outbox connector, which needs a database.
    pub(crate) connector: bool,
}

impl Parts {
    /// For [`Layers::add_set`].
    pub(crate) fn list(self) -> Vec<Part> {
        let broker = self.broker.then_some(Part::Broker);
        broker.into_iter().chain(self.connector.then_some(Part::Connector)).chain([Part::Process]).collect()
    }
}

/// Checked settings of the parts a command runs.
#[derive(Debug, Default)]
pub(crate) struct Configuration {
    /// Present when the command runs a broker.
    pub(crate) broker: Option<BrokerConfig>,
    /// The protection that this broker has by default.
    pub(crate) default_logins: DefaultLogins,
    /// `cluster.postgres`. Present when that broker is a member of a replica set.
    pub(crate) arbiter: Option<PostgresUrl>,
    /// That broker's backups.
    pub(crate) backup: BackupConfig,
    /// The connector of the top-level keys, unless those are only there to be inherited, and then the sections by name.
    pub(crate) connectors: Vec<Connector>,
    /// The subscriptions, which run where connectors do.
    pub(crate) subscriptions: Vec<Subscription>,
    /// Metrics, health and the page.
    pub(crate) console: ConsoleConfig,
    /// `log.level`, if it was given.
    pub(crate) log_level: Option<String>,
    /// `sidecar.ordinal`, if it was given.
    pub(crate) sidecar_ordinal: Option<u32>,
    /// The topics to create before the broker starts.
    pub(crate) initial_topics: Vec<NewTopic>,
    /// What a reload cannot change.
    pub(crate) fixed: FixedSettings,
    /// What a person should know before it starts.
    pub(crate) warnings: Vec<String>,
}

impl Configuration {
    /// Checks everything the layers say. Keys for a part that does not run are left alone, so that one file serves all
    /// commands.
    ///
    /// # Errors
    /// Every problem at once.
    pub(crate) fn read(mut layers: Layers, parts: Parts) -> Result<Self, ConfigurationError> {
        if !parts.broker {
            layers.ignore_unset_backups();
        }
        let (secrets, initial_topics) = (layers.secrets(), layers.initial_topics().to_vec());
        let context = layers.listener_context();
        let (said, problems, warnings) = layers.into_parts();
        let fixed = FixedSettings::of(&said, parts);
        let Said { plain, named, subscriptions, recurring, of_broker, has_secured_controller } = said;
        let mut reader = Reader { settings: plain, problems, warnings };
        let default_logins = parts.broker.then(|| closed::apply(&mut reader.settings, context, &mut reader.problems));
        let mut broker = parts.broker.then(|| reader.broker());
        let arbiter = broker.as_ref().and_then(|config| reader.arbiter(config));
        let backup = reader.backup(broker.as_ref().map(|config| &*config.data_directory));
        if backup.restores_if_empty && backup.destination.is_none() {
            reader.warnings.push("backup.restore has no effect without backup.url".to_owned());
        }
        if let Some(config) = &mut broker {
            let Reader { settings: plain, problems, warnings } = &mut reader;
            let has_client =
                parts.connector || named.values().chain([&*plain]).any(|own| own.contains_key(keys::SECURITY_PROTOCOL));
            BrokerSecurity { plain, of_broker: &of_broker, has_client, has_secured_controller, problems, warnings }
                .apply(config);
        }
        let Reader { settings: plain, problems, warnings } = &mut reader;
        let lacks_database = parts.connector
            && named.is_empty()
            && subscriptions.is_empty()
            && !plain.keys().any(|key| connectors::is_address(key));
        let (mut connectors, subscriptions) = match parts.connector {
            true => (
                connectors::read(plain, &named, !subscriptions.is_empty(), problems, warnings),
                subscriptions::read(plain, &subscriptions, problems),
            ),
            false => Default::default(),
        };
        if parts.connector {
            super::recurring::assign(&recurring, plain, &named, &mut connectors, problems);
        }
        let declared = plain.get("declared.topics").and_then(|list| pillion_broker::parse_declared_topics(&list.value));
        for topic in declared.iter().flatten() {
            for connector in &mut connectors {
                connector.config.kafka.declared_topics.insert(topic.name.to_owned(), topic.partitions);
            }
        }
        let console = reader.console();
        let log_level = reader.log_level();
        let sidecar_ordinal = reader.sidecar_ordinal();
        let problems: Vec<_> = reader.problems.iter().map(|problem| secrets.message(problem)).collect();
        let lacks_only_database = lacks_database && problems.len() == 1;
        ConfigurationError::unless_none(problems)
            .map_err(|error| ConfigurationError { lacks_only_database, ..error })?;
        let warnings = reader.warnings.iter().map(|warning| secrets.message(warning)).collect();
        Ok(Self {
            broker,
            default_logins: default_logins.unwrap_or_default(),
            arbiter,
            backup,
            connectors,
            subscriptions,
            console,
            log_level,
            sidecar_ordinal,
            initial_topics,
            fixed,
            warnings,
        })
    }

    /// The connector of the top-level keys.
    pub(crate) fn plain_connector(&self) -> Option<&ConnectorConfig> {
        self.connectors.iter().find(|it| it.section.is_none()).map(|it| &it.config)
    }

    /// Lets `direct` set the address and the credentials of each connector that uses the process's own broker.
    pub(crate) fn direct_connectors(&mut self, direct: impl Fn(&mut Vec<String>, &mut SecurityConfig)) {
        for Connector { config, .. } in self.connectors.iter_mut().filter(|it| it.uses_own_broker) {
            direct(&mut config.bootstrap_servers, &mut config.security);
        }
    }
}

/// `cluster.postgres` and `cluster.name`. The other settings are not checked, because a
/// member's file may be complete only with that member's flags, and on its machine.
///
/// # Errors
/// Every problem at once.
pub(crate) fn replica_set_access(
    mut layers: Layers,
) -> Result<(Option<PostgresUrl>, BrokerConfig), ConfigurationError> {
    layers.ignore_unset_backups();
    let secrets = layers.secrets();
    let (Said { plain, .. }, problems, warnings) = layers.into_parts();
    let mut reader = Reader { settings: plain, problems, warnings };
    let mut config = BrokerConfig::new(keys::DEFAULT_DATA_DIR, "");
    if let Some((key, setting)) = reader.settings.get_key_value("cluster.name")
        && let Err(error) = config.set(key, &setting.value)
    {
        reader.problems.push(format!("{error} ({})", setting.origin));
    }
    let url = reader.arbiter(&config);
    ConfigurationError::unless_none(reader.problems.iter().map(|problem| secrets.message(problem)).collect())?;
    Ok((url, config))
}

/// The settings of backups, and the data directory. The others are not checked, so a restore needs none of their files.
///
/// # Errors
/// Every problem at once.
pub(crate) fn backup_access(layers: Layers) -> Result<(BackupConfig, PathBuf), ConfigurationError> {
    let secrets = layers.secrets();
    let (Said { plain, .. }, problems, warnings) = layers.into_parts();
    let mut reader = Reader { settings: plain, problems, warnings };
    let directory = reader.data_directory();
    let config = reader.backup(Some(&directory));
    ConfigurationError::unless_none(reader.problems.iter().map(|problem| secrets.message(problem)).collect())?;
    Ok((config, directory))
}

struct Reader {
    settings: Settings,
    problems: Vec<String>,
    warnings: Vec<String>,
}

impl Reader {
    fn broker(&mut self) -> BrokerConfig {
        let data_directory = self.data_directory();
        let mut config = BrokerConfig::new(data_directory, "");
        self.listeners(&mut config);
        let known: Vec<&str> = config.settings().into_iter().map(|(key, _)| key).collect();
        for (key, setting) in self.settings.iter().filter(|(key, _)| known.contains(key)) {
            if let Err(error) = config.set(key, &setting.value) {
                self.problems.push(format!("{error} ({})", setting.origin));
            }
        }
        config
    }

    /// Checks the broker's settings for a member of a replica set, or warns of those that a single node ignores.
    fn arbiter(&mut self, config: &BrokerConfig) -> Option<PostgresUrl> {
        let Some(Setting { value, origin }) = self.settings.get(keys::CLUSTER_POSTGRES) else {
            for (key, Setting { value, origin }) in &self.settings {
                let reason = match *key {
                    "min.insync.replicas" if value.trim() != "1" => "and acknowledges a record that has one copy",
                    _ if key.starts_with("cluster.") || *key == "replica.lag.time.max.ms" => {
                        "because --cluster is not set"
                    }
                    _ => continue,
                };
                self.warnings.push(format!("{key} ({origin}) has no effect: pillion is a single node, {reason}"));
            }
            return None;
        };
        self.problems.extend(config.validate_membership().err().map(|error| error.to_string()));
        // The value may hold a password, so it is not repeated.
        value.parse().map_err(|error| self.problems.push(format!("cluster.postgres ({origin}): {error}"))).ok()
    }

    /// Without a broker and its data directory, only the settings of the slots' copies apply.
    fn backup(&mut self, data_directory: Option<&Path>) -> BackupConfig {
        let mut config = BackupConfig::default();
        let rows = backup_settings().filter(|row| data_directory.is_some() || row.name.starts_with("backup.slot."));
        for (key, setting) in rows.filter_map(|row| self.settings.get_key_value(row.name)) {
            if let Err(error) = config.set(key, &setting.value) {
                self.problems.push(format!("{key} ({}): {error}", setting.origin));
            }
        }
        if let Some(Destination::Directory(path)) = &config.destination
            && let Some(data_directory) = data_directory
            && std::path::absolute(data_directory)
                .is_ok_and(|data| path.starts_with(&data) && !path.starts_with(data.join("..")))
        {
            self.problems.push("backup.url is inside the data directory; choose a place on another disk".to_owned());
        }
        config
    }

    fn console(&mut self) -> ConsoleConfig {
        let mut config = ConsoleConfig::default();
        for key in pillion_console::console_settings().map(|row| row.name) {
            let Some(setting) = self.settings.get(key) else { continue };
            if let Err(error) = config.set(key, &setting.value) {
                self.problems.push(format!("{key} ({}): {error}", setting.origin));
            }
        }
        config
    }

    fn log_level(&mut self) -> Option<String> {
        let setting = self.settings.get(keys::LOG_LEVEL)?;
        if let Err(reason) = telemetry::check_log_filter(&setting.value) {
            self.problems.push(format!("log.level ({}): {reason}", setting.origin));
        }
        Some(setting.value.clone())
    }

    fn sidecar_ordinal(&mut self) -> Option<u32> {
        // Kubernetes passes an empty value to a pod without an index.
        let setting = self.settings.get(keys::SIDECAR_ORDINAL).filter(|setting| !setting.value.is_empty())?;
        let ordinal = setting.value.trim().parse().ok();
        if ordinal.is_none() {
            self.problems.push(format!("sidecar.ordinal ({}): expected a whole number from 0", setting.origin));
        }
        ordinal
    }

    fn data_directory(&mut self) -> PathBuf {
        let Some(setting) = self.settings.get(keys::LOG_DIRS) else { return PathBuf::from(keys::DEFAULT_DATA_DIR) };
        if setting.value.contains(',') || setting.value.is_empty() {
            self.problems.push(format!("log.dirs ({}): expected exactly one directory", setting.origin));
        }
        PathBuf::from(&setting.value)
    }

    fn listeners(&mut self, config: &mut BrokerConfig) {
        let default = Setting { value: keys::DEFAULT_LISTENER.to_owned(), origin: Origin::Default };
        let given = self.settings.get(keys::LISTENERS).unwrap_or(&default);
        let advertised = self.settings.get(keys::ADVERTISED_LISTENERS);
        match listeners::read(given, advertised, listeners::resolvable_host_name) {
            Ok(read) => {
                config.listeners = read.listeners;
                self.warnings.extend(read.warnings);
            }
            Err(problems) => self.problems.extend(problems),
        }
    }
}

#[cfg(test)]
mod tests;
