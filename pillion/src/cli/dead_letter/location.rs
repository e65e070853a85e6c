//! The cluster and the topic that `list` and `show` read.

use std::io::Write;
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use pillion_cdc::admin::letters::Owner;
use pillion_client::Client;

use super::DEFAULT_TOPIC;
use crate::cli::cluster::{Cluster, ClusterFlags};
use crate::cli::configured::Configured;
use crate::cli::flags::{ConfigurationFlags, SourceFlags};
use crate::cli::text::escaped;

#[derive(Debug, Args)]
pub(super) struct LocationFlags {
    /// Dead-letter topic [default: the connector's, or outbox.dead-letter]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Use this connector's topic, and list only its letters [default: all in the first outbox's topic]
    #[arg(long, value_name = "NAME")]
    connector: Option<String>,
    /// The connector's database, as for `dead-letter replay`
    #[arg(long, value_name = "URL")]
    postgres: Option<String>,
    #[command(flatten)]
    configuration: ConfigurationFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(super) struct Location {
    pub(super) client: Client,
    pub(super) topic: String,
    /// The connector that `--connector` names.
    pub(super) owner: Option<Owner>,
}

impl LocationFlags {
    pub(super) async fn connect(&self) -> Result<Location> {
        let source = SourceFlags {
            connector: self.connector.clone(),
            postgres: self.postgres.clone(),
            ..SourceFlags::default()
        };
        let inherited = Vec::from_iter(std::env::var_os("PILLION_CONFIG").map(PathBuf::from));
        let (connectors, mut cluster) = match Configured::read(&self.cluster, &source, &self.configuration) {
            Ok((configured, cluster)) => (configured.connectors, cluster),
            // The command needs no configuration, so one that nobody passed to it must not stop it.
            Err(error) if !inherited.is_empty() && self.configuration.config == inherited => {
                writeln!(std::io::stderr(), "warning: PILLION_CONFIG is ignored: {}", escaped(&format!("{error:#}")))?;
                (Vec::new(), self.cluster.resolve()?)
            }
            Err(error) => return Err(error),
        };
        let connectors = connectors.iter().map(|(_, config)| config);
        let writers = connectors.filter(|it| self.topic.as_ref().is_none_or(|topic| *topic == it.dead_letter_topic));
        let connector = writers.min_by_key(|it| it.capture.is_enabled());
        // A section may have a cluster of its own. An address on the command line takes precedence.
        if let Some(config) = connector.filter(|it| it.bootstrap_servers != cluster.config.bootstrap_servers)
            && self.cluster.resolve_at(config.bootstrap_servers.clone())?.is_some()
        {
            cluster = Cluster::of_connector(config);
        }
        let topic = self.topic.as_deref().or(connector.map(|it| &*it.dead_letter_topic)).unwrap_or(DEFAULT_TOPIC);
        let client = cluster.connect().await?;
        let owner = match connector {
            Some(config) if self.connector.is_some() => Some(Owner::of(&client, config).await),
            _ => None,
        };
        Ok(Location { client, topic: topic.to_owned(), owner })
    }
}
