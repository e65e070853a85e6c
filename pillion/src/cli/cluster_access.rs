//! The flags with which a command reaches a connector's or a subscription's cluster in another way than configured.
//!
//! One that runs beside a secured broker has no credentials that another process could use.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use pillion_client::SecurityConfig;

use super::cluster::BOOTSTRAP_ALIASES;
use super::profile::store::Profiles;
use super::security;
use crate::config::{self, Layers};

#[derive(Debug, Args)]
pub(super) struct AccessFlags {
    /// Brokers that have the topics, separated by commas
    #[arg(short, long, aliases = BOOTSTRAP_ALIASES, value_name = "HOST[:PORT]")]
    bootstrap: Option<String>,
    /// Use the address and credentials of a saved profile instead of the configured ones
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Use the address and credentials of a Kafka client properties file instead of the configured ones
    #[arg(long, value_name = "FILE", conflicts_with = "profile")]
    command_config: Option<PathBuf>,
}

impl AccessFlags {
    /// Sets the top-level keys.
    pub(super) fn add_to(&self, layers: &mut Layers) -> Result<()> {
        if let Some(name) = &self.profile {
            for (key, value) in Profiles::load()?.get(name)?.settings() {
                layers.add_flag("--profile", key, value.to_owned());
            }
        }
        if let Some(bootstrap) = &self.bootstrap {
            layers.add_flag("--bootstrap", config::BOOTSTRAP_SERVERS, bootstrap.clone());
        }
        Ok(())
    }

    /// Replaces credentials and addresses with those of the profile or the file. A section overrides the top-level keys,
    /// and no configured credential may reach another cluster.
    pub(super) fn replace<'a>(
        &self,
        clusters: impl Iterator<Item = (&'a mut Vec<String>, &'a mut SecurityConfig)>,
    ) -> Result<()> {
        let (mut client, mut address) = (SecurityConfig::default(), None);
        if let Some(name) = &self.profile {
            let profile = Profiles::load()?.get(name)?.clone();
            (client, address) = (profile.security()?, Some(profile.bootstrap().to_owned()));
        } else if let Some(path) = &self.command_config {
            for (key, value) in config::read_properties(path).map_err(anyhow::Error::msg)? {
                if SecurityConfig::is_key(&key) {
                    security::set(&mut client, &key, &value, &path.to_string_lossy())?;
                } else if key == config::BOOTSTRAP_SERVERS {
                    address = Some(value);
                }
            }
            security::validate(&client)?;
        } else {
            return Ok(());
        }
        let address = self.bootstrap.as_ref().or(address.as_ref()).map(|list| config::bootstrap_servers(list));
        for (servers, security) in clusters {
            *security = client.clone();
            if let Some(address) = &address {
                *servers = address.split(',').map(str::to_owned).collect();
            }
        }
        Ok(())
    }
}
