//! `pillion config`: every key, its value in force, and where that comes from; a check; and the table of all keys.

mod conflicts;
mod loggers;
mod markdown;
mod rehearsal;

use std::io::Write;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use pillion_cdc::recurring_settings;
use pillion_cdc::subscription::subscription_settings;
use pillion_settings::Change;
use serde_json::{Value, json};

use super::connectors::print_warnings;
use super::flags::{BrokerFlags, ConfigurationFlags, ConnectorFlags, ReplicaSetFlags};
use super::project;
use super::text::Table;
use crate::config::{self, Layers, Part, Parts};

const EVERYTHING: Parts = Parts { broker: true, connector: true };
const IS_FOLDER: &str = "pillion.toml is a folder, and was not read. Docker creates one if it mounts a missing file";

/// Show the effective settings and their sources
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  pillion config                                  all settings with their effective values
  pillion config --changed                        only those that differ from the defaults
  pillion config --set num.partitions=3 --json
  pillion config check --config server.properties report every problem in a configuration
  pillion config keys                             describe every setting
  pillion config loggers --set pillion_cdc=DEBUG  change a running broker's log level

This command accepts the flags of `pillion run`. Passwords are not shown."
)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    source: Source,
    /// Show only settings that differ from the defaults
    #[arg(long)]
    changed: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    Check(Box<Check>),
    Keys(Keys),
    Loggers(Box<loggers::Loggers>),
}

/// Where settings come from: what `pillion run` takes.
#[derive(Debug, Args)]
struct Source {
    #[command(flatten)]
    broker: BrokerFlags,
    #[command(flatten)]
    replica_set: ReplicaSetFlags,
    #[command(flatten)]
    connector: ConnectorFlags,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

/// Check a configuration without starting anything
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion config check
  pillion config check --config debezium-connector.json
  pillion config check --config /etc/kafka/server.properties --json

Every problem is reported. The exit code is 1 if there is any.")]
struct Check {
    #[command(flatten)]
    source: Source,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

/// List every setting with its type, default and description
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion config keys
  pillion config keys --markdown > docs/configuration.md")]
struct Keys {
    /// Print the reference page, docs/configuration.md
    #[arg(long)]
    markdown: bool,
    /// Print JSON
    #[arg(short = 'J', long, conflicts_with = "markdown")]
    json: bool,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        match &self.command {
            Some(Command::Check(check)) => check.execute(),
            Some(Command::Keys(keys)) => keys.execute(),
            Some(Command::Loggers(loggers)) => loggers.execute(),
            None => self.show(),
        }
    }

    fn show(&self) -> Result<()> {
        let layers = self.source.layers();
        print_warnings(&layers)?;
        let mut effective = config::effective(layers)?;
        effective.retain(|setting| !self.changed || setting.origin != config::Origin::Default);
        let mut stdout = std::io::stdout().lock();
        if self.json {
            let list = effective.iter().map(
                |setting| json!({ "key": setting.key, "value": setting.value, "origin": setting.origin.to_string() }),
            );
            writeln!(stdout, "{}", Value::from_iter(list))?;
            return Ok(());
        }
        let mut table = Table::new(["KEY", "VALUE", "SOURCE"]);
        for setting in effective {
            table.push([setting.key, setting.value.unwrap_or_default(), setting.origin.to_string()]);
        }
        Ok(table.write(&mut stdout)?)
    }
}

impl Source {
    fn layers(&self) -> Layers {
        self.configuration.layers(EVERYTHING, |layers| {
            self.broker.add_to(layers);
            self.replica_set.add_to(layers);
            self.connector.add_to(layers);
        })
    }
}

impl Check {
    fn execute(&self) -> Result<()> {
        let flags = &self.source.configuration;
        let mut layers = self.source.layers();
        // A container may be configured by its environment alone.
        let misses_file =
            flags.config.is_empty() && (layers.is_empty() || std::path::Path::new(project::FILE).exists());
        layers.add_default(config::POSTGRES_URL, config::NO_DATABASE);
        let (problems, mut warnings) = match rehearsal::check(layers) {
            Ok(warnings) => (Vec::new(), warnings),
            Err(problems) => (problems, Vec::new()),
        };
        if flags.config.is_empty() && std::path::Path::new(project::FILE).is_dir() {
            warnings.push(IS_FOLDER.to_owned());
        }

        let mut stdout = std::io::stdout().lock();
        if self.json {
            let files =
                Vec::from_iter(flags.config.iter().map(|path| config::redaction::masked(&path.to_string_lossy())));
            let document =
                json!({ "usable": problems.is_empty(), "problems": problems, "warnings": warnings, "files": files });
            writeln!(stdout, "{document}")?;
        } else {
            warnings.iter().try_for_each(|warning| writeln!(stdout, "warning: {warning}"))?;
            problems.iter().try_for_each(|problem| writeln!(stdout, "problem: {problem}"))?;
            if problems.is_empty() && misses_file {
                writeln!(stdout, "no file was read; the environment and the flags have no problem")?;
            } else if problems.is_empty() {
                writeln!(stdout, "the configuration is valid")?;
            }
        }
        match problems.len() {
            0 => Ok(()),
            1 => bail!("the configuration has one problem"),
            count => bail!("the configuration has {count} problems"),
        }
    }
}

impl Keys {
    fn execute(&self) -> Result<()> {
        let mut stdout = std::io::stdout().lock();
        if self.markdown {
            write!(stdout, "{}", markdown::document())?;
            return Ok(());
        }
        let plain = config::keys().iter().map(|key| (key.name.to_owned(), part(key.part), key.description));
        let all = plain
            .chain(subscription_settings().map(|key| (format!("subscription.NAME.{}", key.name), "subscription", key)))
            .chain(recurring_settings().map(|key| (format!("recurring.NAME.{}", key.name), "recurring", key)));
        if self.json {
            let list = all.map(|(name, part, key)| {
                json!({
                    "key": name,
                    "for": part,
                    "type": key.kind.name(),
                    "takes": key.expected,
                    "default": key.default_value(),
                    "change": change(key.change),
                    "purpose": key.documentation,
                    "environment": config::environment_name(&name),
                })
            });
            writeln!(stdout, "{}", Value::from_iter(list))?;
            return Ok(());
        }
        let mut table = Table::new(["KEY", "TYPE", "DEFAULT", "APPLIES", "DESCRIPTION"]);
        for (name, _, key) in all {
            let default = key.default_value().unwrap_or("-");
            let texts = [&name, key.kind.name(), default, change(key.change), key.documentation];
            table.push(texts.map(str::to_owned));
        }
        Ok(table.write(&mut stdout)?)
    }
}

fn part(part: Part) -> &'static str {
    match part {
        Part::Broker => "broker",
        Part::Connector => "connector",
        Part::Process => "process",
    }
}

fn change(change: Change) -> &'static str {
    match change {
        Change::AtStart => "at start",
        Change::AtRunTime | Change::Never => "at run time",
        Change::OnReload => "SIGHUP",
    }
}
