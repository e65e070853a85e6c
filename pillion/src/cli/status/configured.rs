//! The cluster, connectors and subscriptions that the configuration of `pillion status` or `timeline` describes.

use anyhow::Result;
use pillion_cdc::checks::Verdict;
use pillion_cdc::internal::subscription::SubscriptionConfig;
use pillion_cdc::{ConnectorConfig, PostgresUrl};
use pillion_client::SecurityConfig;

use super::condition;
use super::look::Look;
use crate::cli::cluster::{Cluster, ClusterFlags};
use crate::cli::cluster_access::{direct, of_own_connectors};
use crate::cli::connectors::{Chosen, listed};
use crate::cli::flags::{ConfigurationFlags, SourceFlags};
use crate::config::{self, Configuration, Parts, Process};

pub(in crate::cli) struct Configured {
    pub(super) process: Process,
    pub(in crate::cli) connectors: Vec<(String, ConnectorConfig)>,
    pub(in crate::cli) subscriptions: Vec<SubscriptionConfig>,
}

impl Configured {
    pub(in crate::cli) fn read(
        cluster: &ClusterFlags,
        source: &SourceFlags,
        flags: &ConfigurationFlags,
    ) -> Result<(Self, Cluster)> {
        let mut configured = Self { process: flags.process(), connectors: Vec::new(), subscriptions: Vec::new() };
        let layers = flags.command_layers(|layers| {
            layers.add_default(config::POSTGRES_URL, config::NO_DATABASE);
            source.add_to(layers);
        });
        let mut configuration = match Configuration::read(layers, Parts { broker: false, connector: true }) {
            // The environment alone may be meant for something else.
            Err(_) if source.postgres.is_none() && flags.config.is_empty() && flags.set.is_empty() => {
                return Ok((configured, cluster.resolve()?));
            }
            read => read?,
        };
        let cluster = find_cluster(cluster, &configuration, &configured.process)?;
        of_own_connectors(&mut configuration)
            .for_each(|(servers, _)| servers.clone_from(&cluster.config.bootstrap_servers));
        configured.subscriptions = configuration.subscriptions.drain(..).map(|it| it.config).collect();
        let nowhere = config::NO_DATABASE.parse::<PostgresUrl>()?.to_string();
        for Chosen { name, mut config } in
            listed(configuration, source.connector.as_deref().unwrap_or("default").to_owned())
        {
            if config.bootstrap_servers == cluster.config.bootstrap_servers
                && config.security == SecurityConfig::default()
            {
                config.security = cluster.config.security.clone();
            }
            if config.postgres.to_string() != nowhere {
                configured.connectors.push((name, config));
            }
        }
        Ok((configured, cluster))
    }

    /// A line for each connector and subscription that may not run, unless the console of `look` reports on it.
    pub(super) async fn problems(&self, look: Option<&Look>, may_peek: bool) -> Vec<String> {
        let (console, mut problems) = (look.and_then(|look| look.console.as_ref()), Vec::new());
        for (name, config) in &self.connectors {
            // A look may have found that a URL alone means a table connector.
            let found = look.iter().flat_map(|look| &look.connectors).find(|it| it.name == *name);
            let config = found.map_or(config, |it| &it.config);
            if look.and_then(|look| look.in_console(name, config)).is_none_or(|it| it.state == "standby")
                && let Some((verdict, condition)) = condition::without_console(config, &self.process, may_peek).await
                && verdict != Verdict::Passed
            {
                problems.push(format!("connector {name}: {condition}"));
            }
        }
        for config @ SubscriptionConfig { name, .. } in &self.subscriptions {
            if !console.is_some_and(|console| console.subscriptions.iter().any(|it| it.name == *name)) {
                let cause = condition::recorded(&self.process, &config.postgres, &config.table.to_string());
                let unknown = "its state is unknown, because no console reports it; run `pillion subscription status`";
                problems.push(format!("subscription {name}: {}", cause.as_deref().unwrap_or(unknown)));
            }
        }
        problems
    }
}

/// The cluster of the flags, or else of the top-level `bootstrap.servers`, of the listeners, or of the sections.
fn find_cluster(flags: &ClusterFlags, all: &Configuration, process: &Process) -> Result<Cluster> {
    let plain = all.connector.iter().filter(|_| all.is_bootstrap_given);
    let named =
        all.named_connectors.iter().take(1).filter(|it| it.is_bootstrap_given && process.first_address().is_none());
    let external = plain.chain(named.map(|it| &it.config)).next();
    let own = process.first_address().map(|address| vec![address.to_owned()]);
    let Some(servers) = external.map(|it| it.bootstrap_servers.clone()).or(own) else { return flags.resolve() };
    let Some(mut cluster) = flags.resolve_at(servers)? else { return flags.resolve() };
    let client = &mut cluster.config;
    if client.security.protocol() == SecurityConfig::default().protocol() {
        client.security = external.or(all.connector.as_ref()).map(|it| it.security.clone()).unwrap_or_default();
        if external.is_none() {
            direct(process, &mut client.bootstrap_servers, &mut client.security);
        }
    }
    Ok(cluster)
}
