//! Which connectors of a configuration a command is about.

use std::cell::Cell;
use std::io::Write;

use anyhow::{Result, bail};
use clap::Args;
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_cdc::{ConnectorConfig, PostgresUrl};

use super::cluster_access::{AccessFlags, with_access};
use super::configured::Configured;
use super::flags::{ConfigurationFlags, SourceFlags};
use crate::config::{BOOTSTRAP_SERVERS, Configuration, Connector, Layers, Parts, Process};

/// The database, the cluster and the settings of one connector or several.
#[derive(Debug, Args)]
pub(super) struct ConnectorsFlags {
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    access: AccessFlags,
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
        let chosen = self.read(&self.source)?;
        if chosen.is_empty() {
            bail!("the configuration has no connector; name a database with --postgres URL");
        }
        Ok(chosen)
    }

    /// The connectors that are meant and, without `--connector`, the subscriptions. One of the lists may be empty.
    pub(super) fn with_subscriptions(&self) -> Result<(Vec<Chosen>, Vec<SubscriptionConfig>)> {
        let layers = self.layers(|layers| self.source.add_to(layers));
        Ok((self.read(&self.source)?, with_access(layers, &self.access, &self.process())?))
    }

    /// All configured subscriptions, even if `--connector` names one connector.
    pub(super) fn all_subscriptions(&self) -> Result<Vec<SubscriptionConfig>> {
        with_access(self.layers(|_| {}), &self.access, &self.process())
    }

    /// As [`Self::all`], but none if the command was given no database and no configuration with one.
    pub(super) fn configured(&self) -> Result<Vec<Chosen>> {
        let is_named = !self.configuration.config.is_empty() || self.source.connector.is_some();
        let has_database = self.layers(|layers| self.source.add_to(layers)).has("postgres.url");
        if !is_named && !has_database {
            return Ok(Vec::new());
        }
        let is_broker_only = || !has_database && self.without_connector().is_ok_and(|(it, _)| it.connectors.is_empty());
        self.all().or_else(|error| if is_broker_only() { Ok(Vec::new()) } else { Err(error) })
    }

    /// The cluster for a command that found no connector.
    pub(super) fn cluster_without_connector(&self) -> Result<super::cluster::Cluster> {
        Ok(self.without_connector()?.1)
    }

    fn without_connector(&self) -> Result<(Configured, super::cluster::Cluster)> {
        Configured::read(&self.access.cluster_flags()?, &self.source, &self.configuration)
    }

    /// Those that are meant and read an outbox, one at least.
    pub(super) fn outboxes(&self) -> Result<Vec<Chosen>> {
        let mut chosen = self.all()?;
        chosen.retain(|one| !one.config.capture.is_enabled());
        if chosen.is_empty() {
            bail!(
                "this command works only on an outbox, and the connector has capture=tables. To publish a captured \
                 table's rows again, run `pillion cdc snapshot TABLE`"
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
        self.configuration.command_layers(add_flags)
    }

    /// Whether the user has named a cluster, or a configuration that has or runs one.
    pub(super) fn has_cluster(&self) -> bool {
        let layers = self.layers(|layers| self.source.add_to(layers));
        let has_address =
            self.access.is_given() || layers.has(BOOTSTRAP_SERVERS) || self.process().first_address().is_some();
        has_address || !self.configuration.config.is_empty()
    }

    /// Whether `--connector` leaves out the configuration's other parts.
    pub(super) fn is_partial(&self) -> bool {
        self.source.connector.is_some()
    }

    /// The process that runs these connectors.
    pub(super) fn process(&self) -> Process {
        self.configuration.process()
    }

    fn read(&self, source: &SourceFlags) -> Result<Vec<Chosen>> {
        let parts = Parts { broker: false, connector: true };
        let mut layers = self.layers(|layers| source.add_to(layers));
        self.access.add_to(&mut layers)?;
        if !self.has_warned.replace(true) {
            print_warnings(&layers)?;
        }
        let (mut configuration, process) = (Configuration::read(layers, parts)?, self.process());
        configuration.direct_connectors(|servers, security| self.access.direct(&process, servers, security));
        let mut chosen = listed(configuration, self.source.connector.as_deref());
        self.access.replace(
            &process,
            chosen.iter_mut().map(|one| (&mut one.config.bootstrap_servers, &mut one.config.security)),
        )?;
        Ok(chosen)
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

/// `selected` is the section that `--connector` has turned into the top-level keys.
pub(super) fn listed(configuration: Configuration, selected: Option<&str>) -> Vec<Chosen> {
    let chosen = |it: Connector| Chosen {
        name: it.section.as_deref().or(selected).unwrap_or(it.name()).to_owned(),
        config: it.config,
    };
    configuration.connectors.into_iter().map(chosen).collect()
}
