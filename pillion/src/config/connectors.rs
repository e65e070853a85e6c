//! From texts to connectors: that of the plain keys, and one for each `connector.<name>`.

use std::collections::BTreeMap;

use pillion_cdc::backup::uses_slot;
use pillion_cdc::{ConfigError, ConnectorConfig, PostgresUrl, SnapshotMode, Status};

use super::keys::{self, Part};
use super::layers::{Origin, Settings, variables};
use super::messages;
use super::named::{self, Named};
use super::redaction::without_salt;

/// Stands for the database where none is needed to say what is wrong.
pub(crate) const NO_DATABASE: &str = "postgresql://nobody@localhost/nowhere?use_environment=false";

/// A configured connector.
#[derive(Debug, Clone)]
pub(crate) struct Connector {
    /// The name of its section, 1 to 40 of `a-z 0-9 _`; `None` for the connector of the top-level keys.
    pub(crate) section: Option<String>,
    pub(crate) config: ConnectorConfig,
    /// The status that it reports to once it runs. Clones of this record share it.
    pub(crate) status: Status,
    /// Without `bootstrap.servers`, it publishes to the process's own broker.
    pub(crate) uses_own_broker: bool,
    pub(crate) has_debezium_file: bool,
    /// Whether a setting or a Debezium file has chosen `publication.name`.
    pub(crate) has_named_publication: bool,
}

impl Connector {
    pub(crate) fn name(&self) -> &str {
        self.section.as_deref().unwrap_or("default")
    }

    /// The connector with its current settings, to run or to observe.
    pub(crate) fn handle(&self) -> pillion_cdc::Connector {
        pillion_cdc::Connector::with_status(self.config.clone(), self.status.clone())
    }

    fn new(section: Option<String>, mut config: ConnectorConfig, settings: &Settings) -> Self {
        let uses_own_broker = !settings.contains_key(keys::BOOTSTRAP_SERVERS);
        if is_given(settings, keys::SLOT_NAME) {
            config.deployment.has_named_slot = true;
        }
        if let Some(name) = &section {
            config.deployment.connector_name = Some(name.to_owned());
        }
        let has_debezium_file = super::debezium::outbox::has_file(settings);
        if has_debezium_file || uses_own_broker {
            config.topic_creation.allow_fewer_replicas();
        }
        let has_named_publication = is_given(settings, keys::PUBLICATION_NAME);
        Self { section, config, status: Status::default(), uses_own_broker, has_debezium_file, has_named_publication }
    }
}

/// Reads the connector of the plain keys and the named ones, in the order of their names. Where there are named ones,
/// the plain keys make a connector only if they name a database (`postgres.url` or `database.dbname`); else they are
/// there to be inherited.
pub(super) fn read(
    plain: &Settings,
    named: &Named,
    has_subscriptions: bool,
    problems: &mut Vec<String>,
    warnings: &mut Vec<String>,
) -> Vec<Connector> {
    let is_alone = named.is_empty() && !has_subscriptions;
    // A command that needs no database may have put a stand-in into such a template.
    let is_template = !is_alone && !names_database(plain);
    let is_inherited_only = is_template && !has_stand_in(plain);
    if is_inherited_only && is_given(plain, keys::SCHEDULE_TABLE) {
        problems
            .push("schedule.table is not inherited; set it in the section of each connector that has one".to_owned());
    }
    let url = if is_inherited_only { NO_DATABASE.parse().ok() } else { postgres_url(plain, problems) };
    let (mut connectors, mut inherited_problems) = (Vec::new(), Vec::new());
    if let Some(url) = url {
        let (mut config, unset) = typed(url, &own_plain_keys(plain, named));
        problems.extend(add_replication_login(&mut config, plain).err());
        problems.extend(unset.into_iter().map(|(_, problem)| problem));
        let mut errors = config.validate().err().unwrap_or_default();
        if is_template && config.capture.is_enabled() {
            // Each connector may complete it, with its tables for example. Only an outbox's keys cannot be completed.
            errors.retain(|error| matches!(error, ConfigError::Value { name: keys::CAPTURE, .. }));
        }
        inherited_problems = errors.iter().map(ToString::to_string).collect();
        problems.extend(inherited_problems.iter().cloned());
        if !is_inherited_only {
            connectors.push(Connector::new(None, config, plain));
        }
    }
    let stand_ins = if is_template { connectors.len() } else { 0 };
    for (name, own) in named {
        let settings = named::inherited(plain, name, own);
        let mut found = Vec::new();
        if let Some(url) = postgres_url(&settings, &mut found) {
            // What is wrong with the plain keys has been said.
            let (mut config, unset) = typed(url, &settings);
            found.extend(add_replication_login(&mut config, &settings).err());
            let is_new =
                |key: &str| own.contains_key(key) || named::is_for_other_kind(key, named::captures_tables(plain));
            found.extend(unset.into_iter().filter(|(key, _)| is_new(key)).map(|(_, problem)| problem));
            found.extend(invalid(&config).into_iter().filter(|problem| !inherited_problems.contains(problem)));
            connectors.push(Connector::new(Some(name.clone()), config, &settings));
        }
        problems.extend(found.into_iter().map(|problem| format!("connector {name}: {problem}")));
    }
    pillion_cdc::introduce(connectors[stand_ins..].iter_mut().map(|it| &mut it.config).collect());
    problems.extend(clashes(&connectors[stand_ins..]));
    problems.extend(share_publications(&mut connectors[stand_ins..]));
    warnings.extend(shared_outboxes(&connectors[stand_ins..]));
    warnings.extend(messages::assign(&mut connectors, |connector| {
        let own = connector.section.as_ref().and_then(|name| named.get(name));
        own.unwrap_or(plain).contains_key(keys::MESSAGE_PREFIX)
    }));
    connectors
}

/// Whether the key is part of a database's address.
pub(crate) fn is_address(key: &str) -> bool {
    key == keys::POSTGRES_URL || keys::DATABASE_KEYS.iter().any(|(known, _)| *known == key)
}

/// The plain keys without those that are only there for a named connector of the other kind to inherit.
pub(super) fn own_plain_keys(plain: &Settings, named: &Named) -> Settings {
    let has_tables = named::captures_tables(plain);
    let is_other_kind = |own: &Settings| own.contains_key(keys::CAPTURE) && named::captures_tables(own) != has_tables;
    let mut settings = plain.clone();
    if named.values().any(is_other_kind) {
        settings.retain(|key, _| !named::is_for_other_kind(key, has_tables));
    }
    settings
}

fn is_given(plain: &Settings, key: &str) -> bool {
    plain.get(key).is_some_and(|setting| setting.origin != Origin::Default)
}

pub(super) fn names_database(plain: &Settings) -> bool {
    is_given(plain, keys::POSTGRES_URL) || is_given(plain, keys::DATABASE_NAME)
}

fn has_stand_in(plain: &Settings) -> bool {
    plain.contains_key(keys::POSTGRES_URL) && !keys::DATABASE_KEYS.iter().any(|(key, _)| is_given(plain, key))
}

/// The connector, and the keys whose values it does not take, with the reason.
fn typed(url: PostgresUrl, settings: &Settings) -> (ConnectorConfig, Vec<(&'static str, String)>) {
    let mut config = ConnectorConfig::new(url, vec![keys::DEFAULT_BOOTSTRAP.to_owned()]);
    let mut problems = Vec::new();
    for (&key, setting) in settings {
        if is_address(key)
            || key == keys::REPLICATION_URL
            || keys::find(key).is_none_or(|(_, part)| part != Part::Connector)
        {
            continue;
        }
        let outcome = match key {
            keys::AUTO_INIT => switch(&setting.value).map(|on| config.auto_init = on),
            key => config.set(key, &setting.value).map_err(|error| error.to_string()),
        };
        if let Err(reason) = outcome {
            problems.push((key, format!("{} ({}): {reason}", without_salt(key), setting.origin)));
        }
    }
    super::debezium::outbox::apply(settings, &mut config);
    // Debezium's `initial` means "unless there is an offset", and these two settings continue from its offset.
    let is_debezium = settings.get(keys::SNAPSHOT).is_some_and(|mode| matches!(mode.origin, Origin::Debezium { .. }));
    if is_debezium && (config.slot_start_lsn.is_some() || config.adopt_slot) {
        config.source_options.snapshot = SnapshotMode::Never;
    }
    (config, problems)
}

/// Gives a connector that uses a slot the login of `postgres.replication.url`, if that is set.
fn add_replication_login(config: &mut ConnectorConfig, settings: &Settings) -> Result<(), String> {
    let key = keys::REPLICATION_URL;
    let Some(setting) = settings.get(key).filter(|setting| !setting.value.trim().is_empty()) else { return Ok(()) };
    if !uses_slot(config) || NO_DATABASE.parse().is_ok_and(|url: PostgresUrl| url == config.postgres) {
        return Ok(());
    }
    let login = setting.value.trim().parse().map_err(|error| format!("{key} ({}): {error}", setting.origin))?;
    config.postgres.set_replication_login(login).map_err(|reason| {
        format!(
            "{key} ({}): {reason}. Write the server in the same way in both URLs. A connector on another server needs \
             its own {key}, which is empty if it has only one login",
            setting.origin
        )
    })
}

fn invalid(config: &ConnectorConfig) -> Vec<String> {
    let errors = config.validate().err().unwrap_or_default();
    errors.iter().map(ToString::to_string).collect()
}

/// The names that two connectors must not share.
fn clashes(connectors: &[Connector]) -> Vec<String> {
    let all = connectors.iter().map(|it| (it.section.as_deref().unwrap_or("with the top-level settings"), &it.config));
    let all: Vec<_> = all.collect();
    let mut problems = Vec::new();
    for (index, (name, config)) in all.iter().enumerate() {
        for (key, what, is_shared) in exclusive_names(config) {
            if let Some((owner, _)) = all[..index].iter().rfind(|(_, other)| is_shared(config, other)) {
                problems.push(format!(
                    "connector {name}: {what} is already used by the connector {owner}; give one of them another {key}"
                ));
            }
        }
    }
    problems
}

/// Marks the outboxes and table connectors that have one publication. Returns a problem if an outbox has not asked for that,
/// because its default publication has only inserts.
fn share_publications(connectors: &mut [Connector]) -> Vec<String> {
    fn location(config: &ConnectorConfig) -> (String, u16, &str, &str) {
        (config.postgres.host(), config.postgres.port(), config.postgres.database(), &config.publication)
    }
    let mut problems = Vec::new();
    for index in 0..connectors.len() {
        let own = &connectors[index];
        let is_outbox = !own.config.capture.is_enabled();
        let sharing = || connectors.iter().filter(|it| location(&it.config) == location(&own.config));
        let Some(other) = sharing().find(|it| it.config.capture.is_enabled() == is_outbox) else { continue };
        let outboxes =
            sharing().filter(|it| !it.config.capture.is_enabled()).flat_map(|it| it.config.tables.clone()).collect();
        if is_outbox && !own.has_named_publication {
            problems.push(format!(
                "connector {}: publication {} is the default one of the outbox connector {}; give the table connector \
                 another publication.name",
                other.name(),
                own.config.publication,
                own.name()
            ));
        }
        connectors[index].config.deployment.shared_outboxes = Some(outboxes);
    }
    problems
}

/// A warning for each connector that publishes an outbox table to the same cluster as an earlier one.
fn shared_outboxes(connectors: &[Connector]) -> Vec<String> {
    let (mut readers, mut warnings) = (BTreeMap::new(), Vec::new());
    for Connector { section, config, .. } in connectors.iter().filter(|it| !it.config.capture.is_enabled()) {
        let name = section.as_deref().unwrap_or("default (from the top-level database settings)");
        let (url, database) = (&config.postgres, config.postgres.database());
        for table in &config.tables {
            let route = (url.host().to_lowercase(), url.port(), database, table, &config.bootstrap_servers);
            let first = *readers.entry(route).or_insert(name);
            if first != name {
                warnings.push(format!(
                    "the connectors {first} and {name} both publish table {table} of database {database} to the same \
                     cluster, so each event is published twice. Remove one of them, or change its table.include.list"
                ));
            }
        }
    }
    warnings
}

/// Whether two connectors share a name.
type IsShared = fn(&ConnectorConfig, &ConnectorConfig) -> bool;

/// A connector's names that may clash, each with its key and its description.
fn exclusive_names(config: &ConnectorConfig) -> [(&'static str, String, IsShared); 3] {
    fn server(config: &ConnectorConfig) -> (String, u16) {
        (config.postgres.host(), config.postgres.port())
    }
    let (host, port) = server(config);
    [
        // PostgreSQL has one set of slot names for all its databases.
        (keys::SLOT_NAME, format!("slot {} on {host}:{port}", config.slot), |one, other| {
            (server(one), &one.slot) == (server(other), &other.slot)
        }),
        // As in Debezium. Changes of tables with the same name would be mixed, and so would transaction records.
        (keys::TOPIC_PREFIX, format!("the topic prefix {}", config.capture.topic_prefix()), |one, other| {
            (one.capture.is_enabled() && other.capture.is_enabled())
                && (&one.bootstrap_servers, one.capture.topic_prefix())
                    == (&other.bootstrap_servers, other.capture.topic_prefix())
        }),
        // Only an outbox's dead letters can be replayed.
        (keys::DEAD_LETTER_TOPIC, format!("topic {}", config.dead_letter_topic), |one, other| {
            one.capture.is_enabled() != other.capture.is_enabled()
                && (&one.bootstrap_servers, &one.dead_letter_topic)
                    == (&other.bootstrap_servers, &other.dead_letter_topic)
        }),
    ]
}

/// From `postgres.url`, or from Debezium's `database.*`.
pub(super) fn postgres_url(settings: &Settings, problems: &mut Vec<String>) -> Option<PostgresUrl> {
    let mut address = settings.iter().filter(|(key, _)| is_address(key));
    if let Some(problem) = address.find_map(|(key, setting)| variables::problem(key, setting)) {
        problems.push(problem);
        return None;
    }
    let given = keys::DATABASE_KEYS.iter().filter_map(|(key, name)| Some((*key, *name, settings.get(key)?)));
    let given: Vec<_> = given.collect();
    // A stand-in that a command put there gives way to whatever was said.
    let url = settings.get(keys::POSTGRES_URL);
    let url = url.filter(|url| url.origin != Origin::Default || given.is_empty());
    let (text, origin) = match (url, given.first()) {
        (Some(url), None) => (url.value.clone(), url.origin.clone()),
        (None, Some((_, _, first))) => {
            let pairs = given.iter().map(|(_, name, setting)| format!("{name}={}", quoted(&setting.value)));
            (pairs.collect::<Vec<_>>().join(" "), first.origin.clone())
        }
        (Some(url), Some((key, _, other))) => {
            problems.push(format!(
                "postgres.url ({}) and {key} ({}) are both set; use only one of them",
                url.origin, other.origin
            ));
            return None;
        }
        (None, None) => {
            problems.push(
                "no database is configured; pass --postgres postgresql://user:password@host:port/database, set \
                 PILLION_POSTGRES_URL, or set postgres.url in the configuration file"
                    .to_owned(),
            );
            return None;
        }
    };
    match text.parse() {
        Ok(url) => Some(url),
        Err(error) => {
            // The text may hold a password and is not repeated.
            problems.push(format!("postgres.url ({origin}): {error}"));
            None
        }
    }
}

/// A value of libpq's `key=value` form.
fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
}

fn switch(value: &str) -> Result<bool, String> {
    value.parse().map_err(|_| format!("`{value}`: expected true or false"))
}

#[cfg(test)]
mod tests;
