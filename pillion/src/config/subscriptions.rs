//! Subscriptions: `subscription.<name>.<key>`, or `PILLION_SUBSCRIPTION_<NAME>_<KEY>` in the environment.
//!
//! A subscription inherits the top-level database, cluster, TLS and SASL settings, and `auto.init`.

use pillion_cdc::subscription::{SubscriptionConfig, subscription_settings};
use pillion_client::SecurityConfig;

use super::connectors::{is_address, postgres_url};
use super::keys;
use super::layers::{Layers, Origin, Settings};
use super::named::{self, Named};
use super::problem::ConfigurationError;

/// A configured subscription.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) config: SubscriptionConfig,
    /// Without `bootstrap.servers`, it reads from the process's own broker.
    pub(crate) uses_own_broker: bool,
}

/// The subscriptions for a command that does not run them. They need no topics, and other parts are not checked.
pub(crate) fn for_command(mut layers: Layers) -> Result<Vec<Subscription>, ConfigurationError> {
    layers.ignore_unset_backups();
    let secrets = layers.secrets();
    let (said, mut problems, _) = layers.into_parts();
    let all = said.subscriptions.iter().filter_map(|(name, own)| typed(name, &said.plain, own, &mut problems));
    let all = all.collect();
    ConfigurationError::unless_none(problems.iter().map(|problem| secrets.message(problem)).collect())?;
    Ok(all)
}

/// The subscriptions to run, in the order of their names.
pub(super) fn read(plain: &Settings, sections: &Named, problems: &mut Vec<String>) -> Vec<Subscription> {
    let mut all: Vec<Subscription> = Vec::new();
    for (name, own) in sections {
        let Some(subscription) = typed(name, plain, own, problems) else { continue };
        let config = &subscription.config;
        if config.topics.is_empty() && config.pattern.is_none() {
            problems.push(format!("subscription {name} has no topics; set subscription.{name}.topics"));
        }
        let place = |SubscriptionConfig { postgres, table, .. }: &SubscriptionConfig| {
            (postgres.host(), postgres.port(), postgres.database().to_owned(), table.clone())
        };
        if let Some(other) = all.iter().find(|other| place(&other.config) == place(config)) {
            problems.push(format!(
                "subscription {name}: table {} is already used by the subscription {}; set subscription.{name}.table. \
                 Services that share a database each need their own schema, as in docs/services.md",
                config.table, other.config.name
            ));
        }
        all.push(subscription);
    }
    all
}

/// The name and the key in `subscription.<name>.<key>`, or the problem with them. `None` for any other key.
pub(super) fn find(key: &str) -> Option<Result<(&str, &'static str), String>> {
    let rest = key.strip_prefix("subscription.")?;
    Some(match rest.split_once('.').filter(|(name, _)| named::is_name(name)) {
        Some((name, own)) => known_keys().find(|known| *known == own).map(|own| (name, own)).ok_or_else(|| {
            if keys::find(own).is_some() {
                return format!("unknown key for a subscription; move {own} above the file's first section");
            }
            format!("unknown key for a subscription; {}", keys::nearest(own, known_keys().map(str::to_owned)))
        }),
        None => Err("expected subscription.NAME.KEY, with a name of 1 to 40 characters from a-z 0-9 _".to_owned()),
    })
}

/// The key that an environment variable stands for. If two keys fit, the longer one counts.
pub(super) fn variable(name: &str) -> Option<String> {
    let rest = name.strip_prefix("PILLION_SUBSCRIPTION_")?;
    let fitting = known_keys()
        .filter_map(|key| Some((rest.strip_suffix(keys::environment_name(key).strip_prefix("PILLION")?)?, key)));
    let (name, key) = fitting.max_by_key(|(_, key)| key.len())?;
    Some(format!("subscription.{}.{key}", name.to_lowercase()))
}

fn known_keys() -> impl Iterator<Item = &'static str> {
    let inherited = keys::all().iter().map(|key| key.name).filter(|key| is_inherited(key));
    subscription_settings().map(|setting| setting.name).chain(inherited)
}

fn is_inherited(key: &str) -> bool {
    let is_client = SecurityConfig::is_key(key) && matches!(keys::find(key), Some((_, keys::Part::Connector)));
    is_client || is_address(key) || [keys::BOOTSTRAP_SERVERS, keys::AUTO_INIT].contains(&key)
}

fn typed(name: &str, plain: &Settings, own: &Settings, problems: &mut Vec<String>) -> Option<Subscription> {
    let mut settings = plain.clone();
    settings.retain(|key, _| is_inherited(key));
    named::override_with(&mut settings, own);
    if own.get(keys::POSTGRES_URL).is_some_and(|url| matches!(url.origin, Origin::Flag(_))) {
        settings.retain(|key, _| *key == keys::POSTGRES_URL || !is_address(key));
    }
    if !settings.keys().any(|key| is_address(key)) {
        problems.push(format!(
            "subscription {name} has no database; set subscription.{name}.postgres.url, or pass --postgres"
        ));
        return None;
    }
    let mut found = Vec::new();
    let config = postgres_url(&settings, &mut found).map(|url| {
        let mut config = SubscriptionConfig::new(name, url);
        for (&key, setting) in settings.iter().filter(|(key, _)| !is_address(key)) {
            let outcome = match key {
                keys::BOOTSTRAP_SERVERS => {
                    config.bootstrap_servers = setting.value.split(',').map(|it| it.trim().to_owned()).collect();
                    let is_valid = !config.bootstrap_servers.iter().any(String::is_empty);
                    is_valid.then_some(()).ok_or_else(|| "expected a comma-separated list of host:port".to_owned())
                }
                _ if SecurityConfig::is_key(key) => {
                    config.security.set(key, &setting.value).map_err(|it| it.to_string())
                }
                _ => config.set(key, &setting.value),
            };
            found.extend(outcome.err().map(|reason| format!("{key} ({}): {reason}", setting.origin)));
        }
        found.extend(config.security.validate().err().into_iter().flatten().map(|error| error.to_string()));
        config
    });
    problems.extend(found.iter().map(|problem| format!("subscription {name}: {problem}")));
    let uses_own_broker = !settings.contains_key(keys::BOOTSTRAP_SERVERS);
    config.filter(|_| found.is_empty()).map(|mut config| {
        config.uses_own_broker = uses_own_broker;
        Subscription { config, uses_own_broker }
    })
}
