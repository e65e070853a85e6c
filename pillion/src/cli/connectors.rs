//! Which connectors of a configuration a command is about.

use std::cell::Cell;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use clap::Args;
use pillion_cdc::{ConnectorConfig, PostgresUrl};
use pillion_client::SecurityConfig;

use super::cluster::BOOTSTRAP_ALIASES;
use super::flags::{ConfigurationFlags, SourceFlags};
use super::profile::store::Profiles;
use super::security;
use crate::config::{self, Configuration, Layers, Parts};

/// The database, the cluster and the settings of one connector or several.
#[derive(Debug, Args)]
pub(super) struct ConnectorsFlags {
    #[command(flatten)]
    source: SourceFlags,
    /// Brokers that the connector publishes to, separated by commas
    #[arg(short, long, aliases = BOOTSTRAP_ALIASES, value_name = "HOST[:PORT]")]
    bootstrap: Option<String>,
    /// Use the address and credentials of a saved profile instead of the configured ones
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Use the address and credentials of a Kafka client properties file instead of the configured ones
    #[arg(long, value_name = "FILE", conflicts_with = "profile")]
    command_config: Option<PathBuf>,
    #[command(flatten)]
    configuration: ConfigurationFlags,
    /// Whether the configuration's warnings were printed.
    #[arg(skip)]
    has_warned: Cell<bool>,
}

/// A connector by name.
pub(super) struct Chosen {
    /// Its name in the file, or `default`.
    pub(super) name: String,
    /// Its settings.
    pub(super) config: ConnectorConfig,
}

impl ConnectorsFlags {
    /// All that are meant, one at least.
    pub(super) fn all(&self) -> Result<Vec<Chosen>> {
        self.read(&self.source)
    }

    /// Those that are meant and read an outbox, one at least.
    pub(super) fn outboxes(&self) -> Result<Vec<Chosen>> {
        let mut chosen = self.all()?;
        chosen.retain(|one| !one.config.capture.is_enabled());
        if chosen.is_empty() {
            bail!(
                "this command works only on an outbox, and the connector has capture=tables. To publish a captured \
                 table's rows again, run `pillion cdc snapshot`"
            );
        }
        Ok(chosen)
    }

    /// The configuration's connectors with `capture=tables`, also those that `--connector` leaves out.
    pub(super) fn table_connectors(&self) -> Result<Vec<Chosen>> {
        let mut all = match self.source.connector {
            // The others need not be valid here: their secrets may be missing, for example.
            Some(_) => self
                .read(&SourceFlags { postgres: self.source.postgres.clone(), ..SourceFlags::default() })
                .unwrap_or_default(),
            None => self.all()?,
        };
        all.retain(|one| one.config.capture.is_enabled());
        Ok(all)
    }

    /// The settings, including those that are not the connectors'.
    pub(super) fn layers(&self, add_flags: impl FnOnce(&mut Layers)) -> Layers {
        self.configuration.layers(Parts { broker: false, connector: true }, add_flags)
    }

    fn read(&self, source: &SourceFlags) -> Result<Vec<Chosen>> {
        let parts = Parts { broker: false, connector: true };
        let profile = self.profile.as_ref().map(|name| Profiles::load()?.get(name).cloned()).transpose()?;
        let layers = self.configuration.layers(parts, |layers| {
            source.add_to(layers);
            for (key, value) in profile.iter().flat_map(|profile| profile.settings()) {
                layers.add_flag("--profile", key, value.to_owned());
            }
            if let Some(bootstrap) = &self.bootstrap {
                layers.add_flag("--bootstrap", config::BOOTSTRAP_SERVERS, bootstrap.clone());
            }
        });
        if !self.has_warned.replace(true) {
            print_warnings(&layers)?;
        }
        let configuration = Configuration::read(layers, parts)?;
        let plain = self.source.connector.clone().unwrap_or_else(|| "default".to_owned());
        let mut chosen = listed(configuration, plain);
        if let Some(profile) = &profile {
            // A connector's own section overrides flags, and no configured credential may reach the profile's cluster.
            let servers = config::bootstrap_servers(self.bootstrap.as_deref().unwrap_or(profile.bootstrap()));
            for Chosen { config, .. } in &mut chosen {
                config.bootstrap_servers = servers.split(',').map(str::to_owned).collect();
                config.security = profile.security()?;
            }
        }
        if let Some(path) = &self.command_config {
            self.use_client_file(path, &mut chosen)?;
        }
        if chosen.is_empty() {
            bail!("the configuration has no connector; name a database with --postgres URL");
        }
        Ok(chosen)
    }

    /// Replaces the connectors' credentials, and their address if the file has one. A connector that runs beside a
    /// secured broker has no credentials that another process could use.
    fn use_client_file(&self, path: &Path, chosen: &mut [Chosen]) -> Result<()> {
        let (mut client, mut servers) = (SecurityConfig::default(), None);
        for (key, value) in config::read_properties(path).map_err(anyhow::Error::msg)? {
            if SecurityConfig::is_key(&key) {
                security::set(&mut client, &key, &value, &path.to_string_lossy())?;
            } else if key == config::BOOTSTRAP_SERVERS {
                servers = Some(value);
            }
        }
        security::validate(&client)?;
        let servers = self.bootstrap.as_ref().or(servers.as_ref()).map(|list| config::bootstrap_servers(list));
        for Chosen { config, .. } in chosen {
            config.security = client.clone();
            if let Some(servers) = &servers {
                config.bootstrap_servers = servers.split(',').map(str::to_owned).collect();
            }
        }
        Ok(())
    }

    /// The one that is meant and reads an outbox.
    pub(super) fn one_outbox(&self) -> Result<Chosen> {
        Self::only(self.outboxes()?)
    }

    pub(super) fn only(mut chosen: Vec<Chosen>) -> Result<Chosen> {
        match chosen.pop() {
            Some(one) if chosen.is_empty() => Ok(one),
            last => {
                let names: Vec<&str> = chosen.iter().chain(&last).map(|one| one.name.as_str()).collect();
                bail!("the configuration has several connectors; name one with --connector: {}", names.join(", "))
            }
        }
    }
}

/// Refuses a `--postgres` that the connector's own section overrides, so that a command never acts on another database.
pub(super) fn check_database(source: &SourceFlags, Chosen { name, config }: &Chosen) -> Result<()> {
    let given = source.postgres.as_deref().and_then(|url| url.parse::<PostgresUrl>().ok());
    if given.is_some_and(|given| given.to_string() != config.postgres.to_string()) {
        bail!(
            "--postgres does not apply to connector {name}, which has its own database, {}. Remove --postgres, or add \
             --connector {name} to override that database",
            config.postgres
        );
    }
    Ok(())
}

/// Prints the warnings about Kafka's and Debezium's settings to standard error.
pub(super) fn print_warnings(layers: &Layers) -> Result<()> {
    let mut stderr = std::io::stderr().lock();
    Ok(layers.warnings().iter().try_for_each(|warning| writeln!(stderr, "warning: {warning}"))?)
}

pub(super) fn listed(configuration: Configuration, plain: String) -> Vec<Chosen> {
    let plain = configuration.connector.map(|config| Chosen { name: plain, config });
    let named = configuration.named_connectors.into_iter();
    plain.into_iter().chain(named.map(|named| Chosen { name: named.name, config: named.config })).collect()
}
