//! Flags that several commands share, and how they become configuration.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Arg, Args};

use crate::config::{self, Configuration, Layers, Parts, Process};

/// Other tools' names for `--bootstrap`.
pub(super) const BOOTSTRAP_ALIASES: [&str; 4] = ["bootstrap-server", "bootstrap-servers", "broker-list", "brokers"];

const EVERYTHING: Parts = Parts { broker: true, connector: true };

/// The values of `--capture`.
pub(super) const CAPTURE_KINDS: [&str; 2] = ["outbox", "tables"];

/// Where settings come from.
#[derive(Debug, Args, Default)]
pub(super) struct ConfigurationFlags {
    /// Read settings from a TOML file, a Kafka server.properties, a Debezium connector file or a directory of
    /// connector files; can be repeated. Later files, PILLION_* variables and flags override it
    #[arg(long, value_name = "FILE", env = "PILLION_CONFIG", global = false)]
    pub(super) config: Vec<PathBuf>,
    /// Override one setting (`pillion config keys` lists them); can be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(super) set: Vec<String>,
}

impl ConfigurationFlags {
    /// Puts file, environment and flags on top of each other; `add_flags` adds those of the command itself.
    pub(super) fn read(&self, parts: Parts, add_flags: impl FnOnce(&mut Layers)) -> Result<Configuration> {
        Ok(Configuration::read(self.layers(parts, add_flags), parts)?)
    }

    /// The layers, values not looked at yet.
    pub(super) fn layers(&self, parts: Parts, add_flags: impl FnOnce(&mut Layers)) -> Layers {
        self.layers_accepting(parts, parts, add_flags)
    }

    /// The layers for a command beside the process, which takes the same `--set` flags as the process.
    pub(super) fn command_layers(&self, add_flags: impl FnOnce(&mut Layers)) -> Layers {
        self.layers_accepting(Parts { broker: false, connector: true }, EVERYTHING, add_flags)
    }

    /// Whether one of the files is pillion's own, and not Kafka's or Debezium's.
    pub(super) fn has_own_file(&self) -> bool {
        self.config.iter().any(|path| path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml")))
    }

    /// The process that runs with these settings.
    pub(super) fn process(&self) -> Process {
        Process::of(&self.layers(EVERYTHING, |_| {}))
    }

    fn layers_accepting(&self, parts: Parts, accepted: Parts, add_flags: impl FnOnce(&mut Layers)) -> Layers {
        let mut layers = Layers::default();
        layers.add_files(&self.config);
        let variables = layers.decode_environment(std::env::vars_os());
        layers.add_environment(variables.iter().cloned());
        for assignment in &self.set {
            layers.add_set(assignment, &accepted.list());
        }
        add_flags(&mut layers);
        if parts.broker {
            layers.add_kafka_environment(&variables);
        }
        layers
    }
}

/// The broker's flags.
#[derive(Debug, Args, Default)]
pub(super) struct BrokerFlags {
    /// Directory for the broker's data [default: ./pillion-data]
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
    /// Address to listen on; port 0 picks a free port. The bound address is the first line on standard output
    /// [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(super) listen: Option<String>,
    /// Additional listener, with the address that it advertises to clients; can be repeated
    #[arg(long = "listener", value_name = "NAME://HOST:PORT[=ADVERTISED]")]
    pub(super) listeners: Vec<String>,
    /// Let a restored data directory replace the original: rewind the replication slots, and start connectors,
    /// subscriptions and backups. Use it once, then remove it
    #[arg(long)]
    pub(super) resume_after_restore: bool,
}

impl BrokerFlags {
    pub(super) fn add_to(&self, layers: &mut Layers) {
        if let Some(directory) = &self.data_dir {
            layers.add_flag("--data-dir", config::LOG_DIRS, directory.to_string_lossy().into_owned());
        }
        if self.resume_after_restore {
            layers.add_flag("--resume-after-restore", "resume.after.restore", "true".to_owned());
        }
        let listen = self.listen.as_deref().map(|address| config::with_port(address, config::KAFKA_PORT));
        let listeners: Vec<&str> = listen.iter().chain(&self.listeners).map(String::as_str).collect();
        if !listeners.is_empty() {
            let flag = if self.listen.is_some() { "--listen" } else { "--listener" };
            layers.add_flag(flag, config::LISTENERS, listeners.join(","));
        }
    }
}

/// The flag that names a replica set's database.
#[derive(Debug, Args, Default)]
pub(super) struct ReplicaSetFlags {
    /// Database that decides which member of a replica set leads: postgresql://user:password@host:port/database
    #[arg(long, value_name = "URL")]
    cluster: Option<String>,
}

impl ReplicaSetFlags {
    pub(super) fn add_to(&self, layers: &mut Layers) {
        if let Some(url) = &self.cluster {
            layers.add_flag("--cluster", config::CLUSTER_POSTGRES, url.clone());
        }
    }
}

/// The connector's flags.
#[derive(Debug, Args, Default)]
pub(super) struct ConnectorFlags {
    #[command(flatten)]
    pub(super) source: SourceFlags,
    /// Brokers to publish to, separated by commas
    #[arg(short, long, aliases = BOOTSTRAP_ALIASES, value_name = "HOST[:PORT]")]
    pub(super) bootstrap: Option<String>,
    /// Create the publication, the replication slot and the outbox table if they are missing
    #[arg(long)]
    pub(super) auto_init: bool,
    /// Start from the slot's current position if the stored progress is missing or older. Earlier events are not
    /// published. Use it once, then remove it
    #[arg(long)]
    pub(super) adopt_slot: bool,
    /// Continue after a failover or restore that lost commits, or on another database server. Use it once, then
    /// remove it
    #[arg(long)]
    pub(super) accept_timeline: bool,
}

impl ConnectorFlags {
    pub(super) fn add_to(&self, layers: &mut Layers) {
        self.source.add_to(layers);
        if let Some(bootstrap) = &self.bootstrap {
            layers.add_flag("--bootstrap", config::BOOTSTRAP_SERVERS, bootstrap.clone());
        }
        for (is_set, flag, key) in [
            (self.auto_init, "--auto-init", config::AUTO_INIT),
            (self.adopt_slot, "--adopt-slot", "adopt.slot"),
            (self.accept_timeline, "--accept-timeline", "accept.timeline"),
        ] {
            if is_set {
                layers.add_flag(flag, key, "true".to_owned());
            }
        }
    }
}

/// Which database, and what of it.
#[derive(Debug, Args, Default)]
pub(super) struct SourceFlags {
    /// Use only this connector of the configuration
    #[arg(long, value_name = "NAME")]
    pub(super) connector: Option<String>,
    /// Database to read from: postgresql://user:password@host:port/database
    #[arg(long, value_name = "URL")]
    pub(super) postgres: Option<String>,
    /// Publish the rows of an outbox, or the changes of ordinary tables [default: outbox]
    #[arg(long, value_name = "KIND", value_parser = CAPTURE_KINDS)]
    pub(super) capture: Option<String>,
    /// Replication slot [default: pillion, or pillion_tables with --capture tables]
    #[arg(long, value_name = "NAME")]
    pub(super) slot: Option<String>,
    /// Publication [default: pillion_outbox, or pillion_tables with --capture tables]
    #[arg(long, value_name = "NAME")]
    pub(super) publication: Option<String>,
    /// Outbox table [default: public.outbox], or table to capture; can be repeated
    #[arg(long = "table", value_name = "[SCHEMA.]TABLE")]
    pub(super) tables: Vec<String>,
}

impl SourceFlags {
    pub(super) fn add_to(&self, layers: &mut Layers) {
        if let Some(name) = &self.connector {
            layers.select(name);
        }
        let single = [
            ("--postgres", config::POSTGRES_URL, &self.postgres),
            ("--capture", config::CAPTURE, &self.capture),
            ("--slot", config::SLOT_NAME, &self.slot),
            ("--publication", config::PUBLICATION_NAME, &self.publication),
        ];
        for (flag, key, value) in single {
            if let Some(value) = value {
                layers.add_flag(flag, key, value.clone());
            }
        }
        if !self.tables.is_empty() {
            layers.add_flag("--table", config::TABLE_INCLUDE_LIST, self.tables.join(","));
        }
    }
}

/// Gives a flag of [`SourceFlags`] the help for a command that works only on table connectors.
pub(super) fn with_table_help(flag: Arg) -> Arg {
    match flag.get_id().as_str() {
        "capture" => flag.hide(true),
        "slot" => flag.help("Replication slot [default: pillion_tables]"),
        "publication" => flag.help("Publication [default: pillion_tables]"),
        "tables" => flag.help("Table to capture; can be repeated"),
        _ => flag,
    }
}
