//! `pillion config loggers`: what a running broker logs, shown and changed.

use std::io::Write;

use anyhow::{Result, bail};
use clap::Args;
use pillion_client::{Admin, ConfigChange, ConfigOperation, ConfigResource};
use serde_json::{Map, Value};

use crate::cli::client::ClientFlags;
use crate::cli::process::{self, Kind};
use crate::cli::text::{Table, or_dash};

/// Show or change the log levels of a running broker
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion config loggers
  pillion config loggers --set pillion_broker::network=DEBUG
  pillion config loggers --unset pillion_broker::network
  pillion config loggers -b kafka-1:9092 --broker 2 --set kafka.cluster.Partition=DEBUG

Levels are FATAL, ERROR, WARN, INFO, DEBUG and TRACE. A change applies at once and lasts until
the broker stops. Set log.level in the configuration to keep it.")]
pub(super) struct Loggers {
    /// Set a logger's level; can be repeated
    #[arg(short, long, value_name = "LOGGER=LEVEL", value_parser = assignment)]
    set: Vec<(String, String)>,
    /// Reset a logger's level; can be repeated
    #[arg(short, long, value_name = "LOGGER")]
    unset: Vec<String>,
    /// Broker id; required if the cluster has several brokers
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl Loggers {
    pub(super) fn execute(&self) -> Result<()> {
        process::run(Kind::Tool, self.show())
    }

    async fn show(&self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let admin = client.admin();
        let broker = ConfigResource::BrokerLogger(self.broker_of(&admin).await?);
        let set = self.set.iter().map(|(name, level)| (name, ConfigOperation::Set(level.to_ascii_uppercase())));
        let unset = self.unset.iter().map(|name| (name, ConfigOperation::Delete));
        let changes: Vec<_> =
            set.chain(unset).map(|(name, operation)| ConfigChange { name: name.clone(), operation }).collect();
        let changed: Vec<String> = changes.iter().map(|change| change.name.clone()).collect();
        if !changes.is_empty() {
            admin.alter_configs_incremental(broker.clone(), changes).await?;
        }
        let described = admin.describe_configs(vec![broker]).await?.into_iter().next();
        let mut loggers = described.map_or_else(|| Ok(Vec::new()), |described| described.result)?;
        loggers.retain(|logger| changed.is_empty() || changed.contains(&logger.name));
        loggers.sort_by(|one, other| one.name.cmp(&other.name));
        let mut stdout = std::io::stdout().lock();
        if self.json {
            let levels: Map<String, Value> = loggers.into_iter().map(|one| (one.name, one.value.into())).collect();
            writeln!(stdout, "{}", Value::from(levels))?;
            return Ok(());
        }
        let mut table = Table::new(["LOGGER", "LEVEL"]);
        loggers.into_iter().for_each(|logger| table.push([logger.name, or_dash(logger.value)]));
        Ok(table.write(&mut stdout)?)
    }

    async fn broker_of(&self, admin: &Admin) -> Result<i32> {
        if let Some(broker) = self.broker {
            return Ok(broker);
        }
        let brokers: Vec<i32> = admin.describe_cluster().await?.brokers.iter().map(|broker| broker.id).collect();
        match brokers.as_slice() {
            [only] => Ok(*only),
            several => bail!(
                "the cluster has several brokers, each with its own levels; choose one with --broker: {}",
                several.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            ),
        }
    }
}

fn assignment(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((logger, level)) if !logger.is_empty() && !level.is_empty() => Ok((logger.to_owned(), level.to_owned())),
        _ => Err("expected LOGGER=LEVEL".to_owned()),
    }
}
