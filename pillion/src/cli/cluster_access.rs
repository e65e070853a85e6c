//! The flags with which a command reaches a connector's or a subscription's cluster in another way than configured.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Once;

use anyhow::Result;
use clap::{Args, FromArgMatches};
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_client::SecurityConfig;

use super::cluster::ClusterFlags;
use super::flags::BOOTSTRAP_ALIASES;
use super::security;
use super::security::profiles::Profiles;
use crate::config::{self, Layers, Process, Subscription};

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
    /// These flags as those of a command that needs no connector, such as `pillion status`.
    pub(super) fn cluster_flags(&self) -> Result<ClusterFlags> {
        let file = self.command_config.as_ref().map(|path| path.to_string_lossy().into_owned());
        let flags = [("bootstrap", &self.bootstrap), ("profile", &self.profile), ("command-config", &file)];
        let flags = flags.iter().filter_map(|(name, value)| Some(format!("--{name}={}", value.as_ref()?)));
        let command = ClusterFlags::augment_args(clap::Command::new("pillion").no_binary_name(true));
        Ok(ClusterFlags::from_arg_matches(&command.try_get_matches_from(flags)?)?)
    }

    pub(super) fn is_given(&self) -> bool {
        self.bootstrap.is_some() || self.profile.is_some() || self.command_config.is_some()
    }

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

    /// Points a client without `bootstrap.servers` at the process's broker.
    pub(super) fn direct(&self, process: &Process, servers: &mut Vec<String>, security: &mut SecurityConfig) {
        match process.first_address() {
            Some(address) if self.command_config.is_some() => *servers = vec![address.to_owned()],
            _ => direct(process, servers, security),
        }
    }

    /// Replaces credentials and addresses with those of the profile or the file. A section overrides the top-level keys,
    /// and no configured credential may reach another cluster.
    pub(super) fn replace<'a>(
        &self,
        process: &Process,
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
            clusters.for_each(|(servers, security)| _ = process.log_in(servers, security));
            return Ok(());
        }
        let address = self.bootstrap.as_ref().or(address.as_ref()).map(|list| config::bootstrap_servers(list));
        for (servers, security) in clusters {
            *security = client.clone();
            if let Some(address) = &address {
                *servers = address.split(',').map(str::to_owned).collect();
            }
            process.redirect(servers, security);
        }
        Ok(())
    }
}

/// [`Process::direct`], with a warning if it finds no credentials.
pub(super) fn direct(process: &Process, servers: &mut Vec<String>, security: &mut SecurityConfig) {
    static WARNED: Once = Once::new();
    if !process.direct(servers, security) {
        let warning = "the broker is secured, and its settings have no credentials that this command can use; pass \
                       --command-config FILE or --profile NAME";
        WARNED.call_once(|| drop(writeln!(std::io::stderr(), "warning: {warning}")));
    }
}

/// The subscriptions of `layers`, for a command that also reads their cluster.
pub(super) fn with_access(
    mut layers: Layers,
    access: &AccessFlags,
    process: &Process,
) -> Result<Vec<SubscriptionConfig>> {
    access.add_to(&mut layers)?;
    let mut all = Vec::new();
    for Subscription { mut config, uses_own_broker } in config::subscriptions(layers)? {
        if uses_own_broker {
            access.direct(process, &mut config.bootstrap_servers, &mut config.security);
        }
        all.push(config);
    }
    access.replace(process, all.iter_mut().map(|config| (&mut config.bootstrap_servers, &mut config.security)))?;
    Ok(all)
}
