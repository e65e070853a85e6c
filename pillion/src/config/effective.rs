//! Every key with the value in force, for `pillion config`.

use pillion_cdc::subscription::subscription_settings;
use pillion_cdc::{ConnectorConfig, PostgresUrl, SnapshotMode, recurring_settings};

use super::connectors::{Connector, NO_DATABASE};
use super::layers::{Layers, Origin, Said, Setting, Settings};
use super::problem::ConfigurationError;
use super::redaction::{HIDDEN, masked, without_salt};
use super::subscriptions::Subscription;
use super::typed::{Configuration, Parts};
use super::{keys, named};

/// What is listed of a connector with a name though it does not say it: nothing else it inherits is its own.
const LISTED: [&str; 4] = [keys::POSTGRES_URL, keys::SLOT_NAME, keys::PUBLICATION_NAME, keys::CLIENT_ID];

/// A key, its value and who gave it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EffectiveSetting {
    /// The key; of a connector with a name, `connector.<name>.<key>`.
    pub(crate) key: String,
    /// Its value as text; `None` when it has none, or one that only the connector's defaults know.
    pub(crate) value: Option<String>,
    /// Who gave it.
    pub(crate) origin: Origin,
}

/// Checks the layers as `pillion run` would, and lists every key; of each connector with a name, what it says itself
/// and what only it has. A missing database is no problem here.
///
/// # Errors
/// Every problem at once.
pub(crate) fn effective(layers: Layers) -> Result<Vec<EffectiveSetting>, ConfigurationError> {
    let Said { plain, named, subscriptions, recurring, of_broker, .. } = layers.said();
    let (process, mut layers) = (super::Process::of(&layers), layers);
    layers.add_default(keys::POSTGRES_URL, NO_DATABASE);
    layers.close_by_default();
    let configuration = Configuration::read(layers, Parts { broker: true, connector: true })?;
    let broker_values = configuration.broker.as_ref().map(pillion_broker::BrokerConfig::settings).unwrap_or_default();
    let mut effective = Vec::with_capacity(keys::all().len());
    for (key, default) in keys::all().iter().map(|key| (key.name, key.default_value())) {
        let setting = of_broker.get(key).or(plain.get(key));
        let from_broker = broker_values.iter().find(|(known, _)| *known == key).map(|(_, value)| value.clone());
        let shown = from_broker.or_else(|| shown(key, setting, configuration.plain_connector()));
        let own_broker = process.first_address().filter(|_| key == keys::BOOTSTRAP_SERVERS);
        let shown = shown.or(own_broker.map(str::to_owned));
        let applies = !named::is_for_other_kind(key, named::captures_tables(&plain));
        let value = shown.or_else(|| default.map(str::to_owned)).filter(|_| applies || setting.is_some());
        effective.push(EffectiveSetting { key: key.to_owned(), value, origin: origin_of(setting) });
    }
    let listed =
        |key: &&str| super::debezium::outbox::is_internal(key) || keys::all().iter().any(|known| known.name == *key);
    for (key, setting) in plain.iter().filter(|(key, _)| !listed(key)) {
        let (key, value, origin) = (without_salt(key), shown(key, Some(setting), None), setting.origin.clone());
        effective.push(EffectiveSetting { key, value, origin });
    }
    for Connector { section, config, .. } in &configuration.connectors {
        let Some(name) = section else { continue };
        let own = named.get(name).cloned().unwrap_or_default();
        let all = named::inherited(&plain, name, &own);
        let unlisted = own.keys().copied().filter(|key| !listed(key));
        let all_keys = keys::all().iter().map(|key| key.name).chain(unlisted);
        let is_turned_off = |key: &str| {
            key == keys::MESSAGE_PREFIX && all.get(key).is_some_and(|given| given.value != config.message_prefix)
        };
        for key in all_keys.filter(|key| own.contains_key(key) || LISTED.contains(key) || is_turned_off(key)) {
            let setting = all.get(key);
            let value = shown(key, setting, Some(config));
            effective.push(EffectiveSetting {
                key: format!("connector.{name}.{}", without_salt(key)),
                value,
                origin: origin_of(setting),
            });
        }
    }
    for (Subscription { config, .. }, own) in configuration.subscriptions.iter().zip(subscriptions.values()) {
        let defaults = subscription_settings().filter(|row| !own.contains_key(row.name));
        for (key, default) in
            own.keys().map(|key| (*key, None)).chain(defaults.map(|row| (row.name, row.default_value())))
        {
            let setting = own.get(key).or(plain.get(key).filter(|_| key == keys::AUTO_INIT));
            let url = (key == keys::POSTGRES_URL).then(|| masked(&config.postgres.to_string()));
            let value = url.or_else(|| shown(key, setting, None)).or(default.map(str::to_owned));
            let key = format!("subscription.{}.{key}", config.name);
            effective.push(EffectiveSetting { key, value, origin: origin_of(setting) });
        }
    }
    effective.extend(recurring.iter().flat_map(|(name, own)| of_recurring_event(name, own)));
    Ok(effective)
}

fn of_recurring_event(name: &str, own: &Settings) -> impl Iterator<Item = EffectiveSetting> {
    recurring_settings().map(move |row| {
        let setting = own.get(row.name);
        let default = if row.name == "key" { Some(name) } else { row.default_value() };
        let value = shown(row.name, setting, None).or(default.map(str::to_owned));
        EffectiveSetting { key: format!("recurring.{name}.{}", row.name), value, origin: origin_of(setting) }
    })
}

fn origin_of(setting: Option<&Setting>) -> Origin {
    setting.map_or(Origin::Default, |setting| setting.origin.clone())
}

/// What was said, without secrets.
fn shown(key: &str, setting: Option<&Setting>, connector: Option<&ConnectorConfig>) -> Option<String> {
    // These may differ from what was given, or from the table's defaults.
    match (key, connector) {
        (keys::SLOT_NAME, Some(connector)) => return Some(connector.slot.clone()),
        (keys::PUBLICATION_NAME, Some(connector)) => return Some(masked(&connector.publication)),
        (keys::DEAD_LETTER_TOPIC, Some(connector)) => return Some(connector.dead_letter_topic.clone()),
        (keys::MESSAGE_PREFIX, Some(connector)) => return Some(masked(&connector.message_prefix)),
        ("on.gap", Some(connector)) if !connector.recovers() => return Some("stop".to_owned()),
        (keys::SNAPSHOT, Some(connector)) if connector.source_options.snapshot == SnapshotMode::Never => {
            return Some("never".to_owned());
        }
        _ => {}
    }
    let setting = setting?;
    match key {
        keys::POSTGRES_URL => connector.map(|connector| masked(&connector.postgres.to_string())),
        keys::REPLICATION_URL if setting.value.is_empty() => None,
        keys::REPLICATION_URL => {
            Some(setting.value.parse().map_or(HIDDEN.to_owned(), |url: PostgresUrl| url.to_string()))
        }
        key if keys::is_secret(key) => Some(HIDDEN.to_owned()),
        _ => Some(masked(&setting.value)),
    }
}

#[cfg(test)]
mod tests;
