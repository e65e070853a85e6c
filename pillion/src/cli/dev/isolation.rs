//! Turns a deployment's settings into ones that reach nothing outside `pillion dev`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use pillion_client::SecurityConfig;

use crate::config::{self, BOOTSTRAP_SERVERS, Layers, Origin};
use crate::embedded_postgres::EmbeddedPostgres;

const ADVERTISED: &str = "advertised.listeners";
const REGISTRY: &str = "schema.registry.url";
/// The settings that lead outside, each with the prefix of the keys that are ignored together with it.
const OUTSIDE: [(&str, &str); 4] = [
    (config::BACKUP_URL, "backup."),
    (config::CLUSTER_POSTGRES, "cluster."),
    (BOOTSTRAP_SERVERS, BOOTSTRAP_SERVERS),
    (ADVERTISED, ADVERTISED),
];

/// The changes to a configuration.
#[derive(Default)]
pub(super) struct Isolation {
    /// The database for each variable of the file.
    pub(super) variables: BTreeMap<String, String>,
    /// The keys that are ignored, and the sections whose own URL is.
    pub(super) ignored: BTreeSet<String>,
}

impl Isolation {
    /// `server` is a URL without its database. Flags stay in effect, and so do the sections and keys in `kept`.
    pub(super) fn apply(layers: &mut Layers, server: &str, kept: &[String]) -> Result<Self> {
        let (mut isolation, is_kept) = (Self::default(), |name: &str| kept.iter().any(|it| it == name));
        let mut known = Vec::from_iter(OUTSIDE.iter().map(|(key, _)| *key).chain([REGISTRY]).map(str::to_owned));
        layers.replace_databases(|database| {
            known.extend(database.section.clone());
            if database.section.as_deref().is_some_and(|section| database.is_from_flag || is_kept(section)) {
                return None;
            }
            match database.variable {
                Some(variable) => drop(isolation.variables.insert(variable, database.name.clone())),
                None => isolation.ignored.extend(database.section.map(|name| format!("the database of {name}"))),
            }
            Some(EmbeddedPostgres::connector_url(&format!("{server}{}", database.name)))
        });
        ensure!(kept.iter().all(|name| known.contains(name)), "--keep expects one of: {}", known.join(", "));
        for (_, settings) in layers.sections() {
            let is_ignored = |key, origin: &Origin| !is_kept(key) && !matches!(origin, Origin::Flag(_));
            for (key, prefix) in OUTSIDE {
                if settings.get(key).is_some_and(|it| is_ignored(key, &it.origin)) {
                    settings.retain(|other, _| !other.starts_with(prefix));
                    isolation.ignored.insert(key.to_owned());
                }
            }
            if isolation.ignored.contains(BOOTSTRAP_SERVERS) && !settings.contains_key(BOOTSTRAP_SERVERS) {
                settings.retain(|key, _| !SecurityConfig::is_key(key));
            }
            if let Some(listeners) = settings.get_mut(config::LISTENERS)
                && listeners.value.contains('=')
                && is_ignored(ADVERTISED, &listeners.origin)
            {
                listeners.value =
                    Vec::from_iter(listeners.value.split(',').flat_map(|it| it.split('=').next())).join(",");
                isolation.ignored.insert(ADVERTISED.to_owned());
            }
            let is_local = |url: &str| url.contains("//localhost:") || url.contains("//127.0.0.1:");
            ensure!(
                !settings.get(REGISTRY).is_some_and(|it| is_ignored(REGISTRY, &it.origin) && !is_local(&it.value)),
                "`pillion dev` would register schemas at {REGISTRY}. Name a local one with --set, or pass --keep {REGISTRY}"
            );
        }
        Ok(isolation)
    }
}
