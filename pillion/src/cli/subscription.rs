//! `pillion subscription`: sets up and operates the delivery of topics into a PostgreSQL table.

mod discarded;
mod event_types;
mod events;
mod init;
mod redeliver;
mod reset;
mod status;

use anyhow::{Result, anyhow};
use clap::{Args, Subcommand};
use pillion_cdc::subscription::SubscriptionConfig;

use super::flags::ConfigurationFlags;
use super::process::{self, Kind};
use crate::config::{self, Layers};

pub(super) use status::Inspection;

/// Set up and operate the delivery of topics into a PostgreSQL table
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion subscription status
  pillion subscription failing billing
  pillion subscription redeliver billing --key 42

A subscription runs in `pillion run`, `dev` or `cdc`. Your service's workers take its events with
SQL, in the transaction that handles them. See docs/subscriptions.md.")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Init(init::Init),
    #[command(aliases = ["list", "ls"])]
    Status(status::Status),
    Failing(events::Failing),
    Discarded(discarded::Discarded),
    Retry(events::Retry),
    Discard(events::Discard),
    Ignore(event_types::Ignore),
    Redeliver(redeliver::Redeliver),
    #[command(alias = "reset-offsets")]
    Reset(reset::Reset),
}

/// The flags of every subcommand.
#[derive(Debug, Args)]
struct CommonFlags {
    /// Database that has the subscription's tables, instead of the configured one
    #[arg(long, value_name = "URL")]
    postgres: Option<String>,
    /// Table of events, instead of the configured one [default: public.received_events]
    #[arg(long, value_name = "[SCHEMA.]TABLE", requires = "name")]
    table: Option<String>,
    #[command(flatten)]
    configuration: ConfigurationFlags,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, async {
            match self.command {
                Command::Init(init) => init.execute().await,
                Command::Status(status) => status.execute().await,
                Command::Failing(failing) => failing.execute().await,
                Command::Discarded(discarded) => discarded.execute().await,
                Command::Retry(retry) => retry.execute().await,
                Command::Discard(discard) => discard.execute().await,
                Command::Ignore(ignore) => ignore.execute().await,
                Command::Redeliver(redeliver) => Box::pin(redeliver.execute()).await,
                Command::Reset(reset) => reset.execute().await,
            }
        })
    }
}

impl CommonFlags {
    /// The settings of one subscription, or of all.
    fn layers(&self, name: Option<&str>) -> Layers {
        self.configuration.command_layers(|layers| {
            name.into_iter().for_each(|name| layers.select_subscription(name));
            let prefix = name.map(|name| format!("subscription.{name}.")).unwrap_or_default();
            for (flag, key, value) in
                [("--postgres", config::POSTGRES_URL, &self.postgres), ("--table", "table", &self.table)]
            {
                value.iter().for_each(|value| layers.add_flag(flag, &format!("{prefix}{key}"), value.clone()));
            }
        })
    }

    fn one(&self, name: &str) -> Result<SubscriptionConfig> {
        only(config::subscriptions(self.layers(Some(name)))?.into_iter().map(|it| it.config).collect())
    }
}

fn only(mut selected: Vec<SubscriptionConfig>) -> Result<SubscriptionConfig> {
    selected.pop().ok_or_else(|| anyhow!("no subscription has this name"))
}
