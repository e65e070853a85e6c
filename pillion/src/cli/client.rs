//! `--config` for the commands that need only the broker, the console or the data directory, and no database.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use pillion_client::{Client, SecurityConfig};

use super::cluster::{Cluster, ClusterFlags};
use super::configured::find_cluster;
use super::flags::ConfigurationFlags;
use crate::config::{self, Configuration, Parts, Process};

#[derive(Debug, Args)]
pub(super) struct FileFlag {
    /// Use the pillion that runs with this configuration file; can be repeated
    #[arg(long = "config", value_name = "FILE", value_parser = file)]
    pub(super) configuration_files: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(super) struct ClientFlags {
    #[command(flatten)]
    pub(super) file: FileFlag,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

impl FileFlag {
    /// `PILLION_CONFIG` is not read: scripts that inherit it from a server rely on the default addresses.
    pub(super) fn read(&self) -> Result<Option<(Configuration, Process)>> {
        if self.configuration_files.is_empty() {
            return Ok(None);
        }
        read(self.configuration_files.clone()).map(Some)
    }
}

impl ClientFlags {
    pub(super) fn timeout(&self) -> Duration {
        self.cluster.timeout()
    }

    pub(super) async fn connect(&self) -> Result<Client> {
        self.resolve()?.connect().await
    }

    pub(super) fn resolve(&self) -> Result<Cluster> {
        Ok(self.resolve_with_process()?.0)
    }

    /// The cluster, and the process that runs with the same configuration.
    pub(super) fn resolve_with_process(&self) -> Result<(Cluster, Process)> {
        match self.file.read()? {
            Some((configuration, process)) => {
                let default = Some(pillion_cdc::DEFAULT_BOOTSTRAP);
                Ok((find_cluster(&self.cluster, &configuration, &process, default)?, process))
            }
            None => Ok((self.cluster.resolve()?, ConfigurationFlags::default().process())),
        }
    }
}

fn read(config: Vec<PathBuf>) -> Result<(Configuration, Process)> {
    let flags = ConfigurationFlags { config, set: Vec::new() };
    let mut layers = flags.command_layers(|_| {});
    layers.replace_databases(|it| Some(format!("postgresql://nobody@{0}/{0}?use_environment=false", it.name)));
    layers.ignore_unset(|key| {
        let places = [config::BOOTSTRAP_SERVERS, config::LISTENERS, config::LOG_DIRS, "ui.listen"];
        places.contains(&key) || SecurityConfig::is_key(key)
    });
    layers.add_default(config::POSTGRES_URL, config::NO_DATABASE);
    Ok((Configuration::read(layers, Parts { broker: false, connector: true })?, flags.process()))
}

/// Kafka's tools use this flag for a topic's settings, which are translated once it has refused them.
fn file(text: &str) -> Result<PathBuf, &'static str> {
    if text.contains('=') && !Path::new(text).exists() { Err("expected a file") } else { Ok(text.into()) }
}
