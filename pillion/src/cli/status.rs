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
use std::pin::pin;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use futures_util::future::{Either, select};
use pillion_client::Client;
use pillion_console::problems::{Problem, codes};
use tokio_util::sync::CancellationToken;

use self::condition::Probing;
use self::console::ConsoleAccess;
use self::look::Look;
use self::rates::Rates;
use super::cluster::{Cluster, ClusterFlags, console_address};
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
/// The search for the cause begins when connecting has taken this long, so that both waits overlap.
const SLOW_CONNECTION: Duration = Duration::from_secs(1);

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let (mut configured, mut cluster) = Configured::read(&self.cluster, &self.source, &self.configuration)?;
        cluster.retries |= self.watch;
        configured.process.console = self.console.clone().or(configured.process.console);
        let console = ConsoleAccess::new(self.console.as_deref(), &cluster.config, &configured.process);
        process::run(Kind::Tool, async {
            let stop = signals::stop_on_signal()?;
            let client = match self.connect(&cluster, &configured).await {
                Ok(client) => client,
                Err((error, found)) => return explain(error, &found),
            };
            let shown = self.show(&client, &configured, &console, &stop).await;
            client.shutdown().await;
            match shown {
                Err(error) if !error.is::<std::io::Error>() => {
                    explain(error, &problems::all(&configured, None, self.probing(true)).await)
                }
                shown => shown,
            }
        })
    }

    fn probing(&self, may_peek: bool) -> Probing {
        Probing { may_peek, timeout: self.cluster.timeout() }
    }

    /// An error comes with the problems that can be found without the cluster.
    async fn connect(
        &self,
        cluster: &Cluster,
        configured: &Configured,
    ) -> Result<Client, (anyhow::Error, Vec<Problem>)> {
        let mut connecting = pin!(cluster.connect());
        // A process that the command waits for may be starting, and must find its slots free.
        let diagnosis = pin!(problems::all(configured, None, self.probing(!cluster.retries)));
        let first = match tokio::time::timeout(SLOW_CONNECTION, &mut connecting).await {
            Ok(connected) => Either::Left((connected, diagnosis)),
            Err(_) => select(connecting, diagnosis).await,
        };
        match first {
            Either::Left((Ok(client), _)) => Ok(client),
            Either::Left((Err(error), diagnosis)) => Err((error, diagnosis.await)),
            Either::Right((found, connecting)) => connecting.await.map_err(|error| (error, found)),
        }
    }

    async fn show(
        &self,
        client: &Client,
        configured: &Configured,
        console: &ConsoleAccess,
        stop: &CancellationToken,
    ) -> Result<()> {
        // The first look is only the baseline of the rates, so it reads no database.
        let mut before = Look::take(client, Vec::new(), console).await?;
        super::cluster::note_restriction(client, "topics and groups").await;
        let mut interval = FIRST_INTERVAL;
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = tokio::time::sleep(interval) => {}
            }
            // The databases come first, so that waiting for one does not make the other figures old.
            let looking = async {
                let connectors = before.read_connectors(&configured.connectors, self.cluster.timeout()).await?;
                Look::take(client, connectors, console).await
            };
            let mut now = tokio::select! {
                () = stop.cancelled() => return Ok(()),
                look = looking => look?,
            };
            now.problems = problems::all(configured, Some(&now), self.probing(!self.watch)).await;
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

/// Prints the problems that may have caused `error`, and fails.
fn explain(error: anyhow::Error, found: &[Problem]) -> Result<()> {
    problems::write(&mut std::io::stderr(), found)?;
    // The usual error would advise starting a second pillion.
    if found.iter().any(|problem| problem.code == codes::DIRECTORY_EMPTY.name) {
        anyhow::bail!("pillion is running, but its broker is not available until the problem above has ended");
    }
    Err(error)
}
