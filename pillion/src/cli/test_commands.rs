//! `pillion test`: the commands with which a test in any language controls `pillion dev`.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};

use super::dev::test_control::{self, Address, Command};
use super::process::{self, Kind};
use super::project::{self, Candidate};
use crate::config;

/// Control a running `pillion dev` from a test
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion test make-due --type PaymentTimedOut
  pillion test wait orders payments

The commands reach the `pillion dev` of the project in this folder, or the one that
PILLION_TEST_CONTROL names. They affect only its embedded databases. See docs/testing.md.")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Wait(Wait),
    MakeDue(MakeDue),
}

/// Wait until services have handled every event, including those that handlers send
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion test wait
  pillion test wait orders --timeout 2m

After the timeout, it names an unfinished event and its handler's error, and exits with 1. It also
fails if an event has become a dead letter.")]
struct Wait {
    /// Services to wait for [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Longest time to wait; 0s checks once
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = wait_time)]
    timeout: Duration,
}

/// Make scheduled, recurring and postponed events due now, and print their number
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion test make-due
  pillion test make-due --type PaymentTimedOut --key 42")]
struct MakeDue {
    /// Only the events of this type
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// Only the events with this key
    #[arg(long)]
    key: Option<String>,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let command = match self.command {
            Action::Wait(Wait { services, timeout }) => Command::Wait { services, timeout },
            Action::MakeDue(MakeDue { event_type, key }) => Command::MakeDue { event_type, key },
        };
        process::run(Kind::Tool, async {
            if let Some(count) = test_control::send(&find_address()?, command).await? {
                writeln!(std::io::stdout(), "{count}")?;
            }
            Ok(())
        })
    }
}

fn wait_time(text: &str) -> Result<Duration, String> {
    match text.parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).map_err(|_| "expected a time such as 30s".to_owned()),
        Err(_) => super::duration::parse(text),
    }
}

fn find_address() -> Result<Address> {
    if let Some(text) = config::variable(test_control::VARIABLE) {
        return text.parse().with_context(|| format!("{} is invalid", test_control::VARIABLE));
    }
    let file = Candidate::find().map(|(Candidate::Here(file) | Candidate::Above(file))| file);
    let directory = file.and_then(|file| project::running_dev_directory(file.parent()?));
    let directory = directory.context("no `pillion dev` runs the project in this folder. Start it first")?;
    let text =
        config::read_text(&directory.join(test_control::FILE)).ok().context("`pillion dev` is still starting")?;
    text.parse()
}
