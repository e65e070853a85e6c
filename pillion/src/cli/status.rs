//! `pillion status`: a cluster and its connectors on one screen.
//!
//! ```text
//! Kafka's protocol ─┐
//! Postgres         ─┼─ look ─ two of them, a moment apart: rates ─ screen or JSON
//! console (HTTP)   ─┘
//! ```
//! What a cluster of Kafka's cannot tell (memory, uptime, last errors) comes from the console of a pillion beside it, and
//! only if that is the same cluster.

pub(super) mod condition;
pub(super) mod console;
mod document;
mod event_types;
mod look;
pub(super) mod problems;
mod rates;
mod screen;
mod subscriptions;

use std::io::{IsTerminal, Write};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use pillion_client::Client;
use pillion_console::problems::codes;
use tokio_util::sync::CancellationToken;

use self::console::ConsoleAccess;
use self::look::Look;
use self::rates::Rates;
use super::cluster::{ClusterFlags, console_address};
use super::configured::Configured;
use super::duration;
use super::flags::{ConfigurationFlags, SourceFlags};
use super::process::{self, Kind};
use crate::signals;

/// Show an overview of brokers, disks, topics, groups, connectors and subscriptions
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion status   the local broker
  pillion status --watch
  pillion status --json
  pillion status -b kafka-1:9092 --all

OFFSETS is the end offset minus the start offset, so it includes transaction markers. LAG is 0
when a group has read every record, and otherwise a difference of offsets. Uptime, memory,
captured tables, subscriptions, scheduled events and most problems are shown if pillion's web
console responds. Problems do not change the exit code; use `pillion doctor` or `pillion health`
for that.")]
pub(super) struct Arguments {
    /// Refresh until stopped
    #[arg(short, long)]
    watch: bool,
    /// Refresh interval of --watch
    #[arg(long, alias = "interval", value_name = "DURATION", default_value = "2s", value_parser = duration::parse)]
    every: Duration,
    /// Show all topics and groups, not only the busiest, with the connectors' progress topics and the subscriptions' groups
    #[arg(long)]
    all: bool,
    /// Print JSON; with --watch, one object per line
    #[arg(short = 'J', long)]
    json: bool,
    /// Address of pillion's web console (ui.listen). If it has a login, the cluster's user and password are used
    /// [default: ui.listen, or 127.0.0.1:9180]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = console_address)]
    console: Option<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

/// How long the first two looks are apart.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let (mut configured, mut cluster) = Configured::read(&self.cluster, &self.source, &self.configuration)?;
        cluster.retries |= self.watch;
        configured.process.console = self.console.clone().or(configured.process.console);
        let console = ConsoleAccess::new(self.console.as_deref(), &cluster.config, &configured.process);
        process::run(Kind::Tool, async {
            let stop = signals::stop_on_signal()?;
            let shown = match cluster.connect().await {
                Ok(client) => {
                    let shown = self.show(&client, &configured, &console, &stop).await;
                    client.shutdown().await;
                    shown
                }
                Err(error) => Err(error),
            };
            if shown.as_ref().is_err_and(|error| !error.is::<std::io::Error>()) {
                let found = problems::all(&configured, None, true).await;
                problems::write(&mut std::io::stderr(), &found)?;
                // The usual error would advise starting a second pillion.
                if found.iter().any(|problem| problem.code == codes::DIRECTORY_EMPTY.name) {
                    anyhow::bail!(
                        "pillion is running, but its broker is not available until the problem above has ended"
                    );
                }
            }
            shown
        })
    }

    async fn show(
        &self,
        client: &Client,
        configured: &Configured,
        console: &ConsoleAccess,
        stop: &CancellationToken,
    ) -> Result<()> {
        let connectors = &configured.connectors;
        let mut before = Look::take(client, connectors, console).await?;
        super::cluster::note_restriction(client, "topics and groups").await;
        let mut interval = FIRST_INTERVAL;
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = tokio::time::sleep(interval) => {}
            }
            let mut now = tokio::select! {
                () = stop.cancelled() => return Ok(()),
                look = Look::take(client, connectors, console) => look?,
            };
            now.problems = problems::all(configured, Some(&now), !self.watch).await;
            self.write(&now, &Rates::between(&before, &now))?;
            if !self.watch {
                return Ok(());
            }
            (before, interval) = (now, self.every.max(Duration::from_millis(200)));
        }
    }

    fn write(&self, look: &Look, rates: &Rates) -> Result<()> {
        let mut text = Vec::new();
        if self.json {
            super::text::write_json(&mut text, &document::document(look, rates))?;
        } else {
            if self.watch && std::io::stdout().is_terminal() {
                // To the upper left, and nothing of what was below.
                write!(text, "\u{1b}[H\u{1b}[2J")?;
            }
            screen::write(&mut text, look, rates, self.all)?;
            if self.watch && !std::io::stdout().is_terminal() {
                writeln!(text)?;
            }
        }
        let mut stdout = std::io::stdout().lock();
        stdout.write_all(&text)?;
        Ok(stdout.flush()?)
    }
}
