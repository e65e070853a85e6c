//! The cluster, connectors and subscriptions that a configuration describes, for commands that need no database.

use anyhow::Result;
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_cdc::{ConnectorConfig, PostgresUrl};
use pillion_client::SecurityConfig;

use super::cluster::{Cluster, ClusterFlags};
use super::cluster_access::direct;
use super::flags::{ConfigurationFlags, SourceFlags};
use crate::config::{self, Configuration, Layers, Parts, Process};

/// The host that stands in for a database whose variable is not set.
pub(super) const UNSET_HOST: &str = "unset.invalid";

pub(super) struct Configured {
    pub(super) process: Process,
    pub(super) connectors: Vec<(String, ConnectorConfig)>,
    pub(super) subscriptions: Vec<SubscriptionConfig>,
    /// The top-level `postgres.replication.url`, for a database that has left the configuration.
    pub(super) replication_login: Option<PostgresUrl>,
}

impl Configured {
    pub(super) fn read(
        cluster: &ClusterFlags,
        source: &SourceFlags,
        flags: &ConfigurationFlags,
    ) -> Result<(Self, Cluster)> {
        Self::read_with(cluster, source, flags, skip_unset_databases)
    }

    /// As [`Self::read`], but it fails if a database's variable is not set.
    pub(super) fn read_complete(
        cluster: &ClusterFlags,
        source: &SourceFlags,
        flags: &ConfigurationFlags,
    ) -> Result<(Self, Cluster)> {
        Self::read_with(cluster, source, flags, |_| {})
    }

    fn read_with(
        cluster: &ClusterFlags,
        source: &SourceFlags,
        flags: &ConfigurationFlags,
        adjust: fn(&mut Layers),
    ) -> Result<(Self, Cluster)> {
        let mut layers = flags.command_layers(|layers| {
            layers.add_default(config::POSTGRES_URL, config::NO_DATABASE);
            source.add_to(layers);
        });
        let replication_login = layers.value(config::REPLICATION_URL).and_then(|url| url.parse().ok());
        let mut configured =
            Self { process: flags.process(), connectors: Vec::new(), subscriptions: Vec::new(), replication_login };
        adjust(&mut layers);
        let mut configuration = match Configuration::read(layers, Parts { broker: false, connector: true }) {
            // The environment alone may be meant for something else.
            Err(_) if source.postgres.is_none() && flags.config.is_empty() && flags.set.is_empty() => {
                return Ok((configured, cluster.resolve()?));
            }
            read => read?,
        };
        // The current profile must not take the place of the file's own broker.
        let default = flags.has_own_file().then_some(pillion_cdc::DEFAULT_BOOTSTRAP);
        let cluster = find_cluster(cluster, &configuration, &configured.process, default)?;
        configuration.direct_connectors(|servers, _| servers.clone_from(&cluster.config.bootstrap_servers));
        configured.subscriptions = configuration.subscriptions.drain(..).map(|it| it.config).collect();
        configured.subscriptions.retain(|config| config.postgres.host() != UNSET_HOST);
        let nowhere = config::NO_DATABASE.parse::<PostgresUrl>()?.to_string();
        for connector in configuration.connectors {
            let name = source.connector.as_deref().unwrap_or(connector.name()).to_owned();
            let mut config = connector.config;
            if config.bootstrap_servers == cluster.config.bootstrap_servers
                && config.security == SecurityConfig::default()
            {
                config.security = cluster.config.security.clone();
            }
            configured.process.redirect(&mut config.bootstrap_servers, &mut config.security);
            if config.postgres.to_string() != nowhere && config.postgres.host() != UNSET_HOST {
                configured.connectors.push((name, config));
            }
        }
        Ok((configured, cluster))
    }
}

/// A project's file is read without being named, so its variables must not stop a command that can do without databases.
fn skip_unset_databases(layers: &mut Layers) {
    let mut unset = std::collections::BTreeSet::new();
    layers.replace_databases(|database| {
        unset.insert(database.unset?);
        Some(format!("postgresql://nobody@{UNSET_HOST}/{}?use_environment=false", database.name))
    });
    if !unset.is_empty() {
        eprintln!(
            "warning: databases are skipped, because their variables are not set: {}",
            Vec::from_iter(unset).join(", ")
        );
    }
}

/// The cluster of the flags, or else of the top-level `bootstrap.servers`, of the listeners, of the sections, or `default`.
pub(super) fn find_cluster(
    flags: &ClusterFlags,
    all: &Configuration,
    process: &Process,
    default: Option<&str>,
) -> Result<Cluster> {
    let plain = all.connectors.iter().find(|it| it.section.is_none());
    let named = all.connectors.iter().find(|it| it.section.is_some() && process.first_address().is_none());
    let external = plain.into_iter().chain(named).find(|it| !it.uses_own_broker).map(|it| &it.config);
    let own = process.first_address().or(default).map(|address| vec![address.to_owned()]);
    let servers = external.map(|it| it.bootstrap_servers.clone()).or(own);
    let Some(mut cluster) = servers.map(|servers| flags.resolve_at(servers)).transpose()?.flatten() else {
        let mut cluster = flags.resolve()?;
        process.log_in(&cluster.config.bootstrap_servers, &mut cluster.config.security);
        return Ok(cluster);
    };
    let client = &mut cluster.config;
    if client.security.protocol() == SecurityConfig::default().protocol() {
        client.security = external.or(all.plain_connector()).map(|it| it.security.clone()).unwrap_or_default();
        if external.is_none() {
            direct(process, &mut client.bootstrap_servers, &mut client.security);
        }
    }
    process.redirect(&mut client.bootstrap_servers, &mut client.security);
    Ok(cluster)
}
