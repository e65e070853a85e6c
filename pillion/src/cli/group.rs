//! `pillion group`: list, describe, configure, reset and delete the groups of pillion's broker or of any Kafka cluster.

mod config;
mod delete;
mod describe;
mod lag;
mod list;
mod places;
mod reject;
mod reset;

use anyhow::Result;
use clap::{Args, Subcommand};

use super::process::{self, Kind};

pub(super) use lag::{GROUPS_MAX, GroupLag, lag_counter, lag_of};
pub(super) use places::Place;
pub(super) use reset::{parse_target, plan_document, write_plan};

/// List, describe, configure, reset and delete consumer groups and share groups
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion group list
  pillion group describe billing                                       members, and lag by partition
  pillion group reset-offsets billing --topic orders --to start        preview only
  pillion group reset-offsets billing --topic orders --to start --execute
  pillion group config workers --set share.redelivery.backoff.ms=5000
  pillion group delete billing -b kafka-1:9092")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(alias = "ls")]
    List(list::List),
    #[command(visible_alias = "lag", aliases = ["show", "info"])]
    Describe(describe::Describe),
    Config(config::Config),
    ResetOffsets(reset::ResetOffsets),
    DeleteOffsets(delete::DeleteOffsets),
    Reject(reject::Reject),
    #[command(alias = "rm")]
    Delete(delete::Delete),
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, async {
            match self.command {
                Command::List(list) => list.execute().await,
                Command::Describe(describe) => describe.execute().await,
                Command::Config(config) => config.execute().await,
                Command::ResetOffsets(reset) => reset.execute().await,
                Command::DeleteOffsets(delete) => delete.execute().await,
                Command::Reject(reject) => reject.execute().await,
                Command::Delete(delete) => delete.execute().await,
            }
        })
    }
}
