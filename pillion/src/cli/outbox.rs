//! `pillion outbox`: the database's side of the connector, from setting up to cleaning up.

mod audit;
pub(super) mod capture_init;
mod give_up;
pub(super) mod init;
mod prune;
mod republish;
mod status;

use anyhow::Result;
use clap::{Args, Subcommand};

/// Set up, monitor and maintain an outbox in PostgreSQL
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion outbox status --json
  pillion outbox audit   check that every event was delivered once
  pillion outbox prune --older-than 7d
  pillion outbox republish --connector orders --from 2026-01-31T12:00:00Z")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Init(init::Init),
    Status(status::Status),
    Audit(audit::Audit),
    GiveUp(give_up::GiveUp),
    Prune(prune::Prune),
    Republish(republish::Republish),
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        match self.command {
            Command::Init(init) => init.execute(),
            Command::Status(status) => status.execute(),
            Command::Audit(audit) => audit.execute(),
            Command::GiveUp(give_up) => give_up.execute(),
            Command::Prune(prune) => prune.execute(),
            Command::Republish(republish) => republish.execute(),
        }
    }
}
