//! `pillion generate`: files for a service, and completions and manual pages for packages.

mod sources;
mod worker;

use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, CommandFactory, Subcommand};
use clap_complete::Shell;
use pillion_cdc::ConnectorConfig;
use pillion_cdc::setup::schemas::{MANAGED_SCHEMA, is_managed_schema};
use pillion_cdc::setup::{Setup, outbox_steps, script};

use super::CommandLine;
use crate::config;

/// Write a service's worker, the tables for its unit tests, shell completions or manual pages
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion generate worker python
  pillion generate test-tables > tests/pillion.sql
  pillion generate completions bash > /etc/bash_completion.d/pillion
  pillion generate man /usr/local/share/man/man1")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Worker(worker::Worker),
    TestTables(TestTables),
    Completions(Completions),
    Man(Man),
}

/// Print the SQL with which a test's database accepts events while no pillion runs
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion generate test-tables > tests/pillion.sql
  pillion generate test-tables --schema pillion_orders

It creates the outbox, the table of scheduled events, and the functions that write to them. It
needs no superuser and no logical replication. See docs/testing.md.")]
struct TestTables {
    /// Schema of the service's tables
    #[arg(long, value_name = "NAME", default_value = MANAGED_SCHEMA, value_parser = managed_schema)]
    schema: String,
}

fn managed_schema(name: &str) -> Result<String, &'static str> {
    is_managed_schema(name).then(|| name.to_owned()).ok_or("expected pillion, or pillion_ and a service's name")
}

impl TestTables {
    fn execute(self) -> Result<()> {
        let mut config = ConnectorConfig::new(config::NO_DATABASE.parse()?, Vec::new());
        config.set(config::TABLE_INCLUDE_LIST, &format!("{}.outbox", self.schema))?;
        config.set(config::SCHEDULE_TABLE, &format!("{}.scheduled_events", self.schema))?;
        let steps = outbox_steps(&config, &Setup::default())?;
        Ok(write!(std::io::stdout(), "{}", script(steps.iter().filter(|step| step.object.is_for_sending())))?)
    }
}

/// Write completions for a shell to standard output
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion generate completions bash > /etc/bash_completion.d/pillion
  pillion generate completions zsh > ~/.zfunc/_pillion
  pillion generate completions fish > ~/.config/fish/completions/pillion.fish")]
struct Completions {
    /// Shell to write completions for
    shell: Shell,
}

/// Write a manual page for each command into a directory
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion generate man /usr/local/share/man/man1")]
struct Man {
    /// Output directory; it is created if it is missing
    directory: PathBuf,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let mut command = CommandLine::command();
        match self.command {
            Command::Worker(worker) => worker.execute(),
            Command::TestTables(tables) => tables.execute(),
            Command::Completions(Completions { shell }) => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut command, "pillion", &mut script);
                Ok(std::io::stdout().lock().write_all(&script)?)
            }
            Command::Man(Man { directory }) => {
                let failed = || format!("cannot write manual pages to {}", directory.display());
                std::fs::create_dir_all(&directory).with_context(failed)?;
                clap_mangen::generate_to(command, &directory).with_context(failed)
            }
        }
    }
}
