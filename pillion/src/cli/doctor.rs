//! `pillion doctor`: what keeps a connector from running, and what will, each with its fix.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use pillion_cdc::checks::{self, Finding, Verdict};
use pillion_cdc::{ConnectorConfig, ReplicaSetTable};
use serde_json::{Value, json};

use super::connectors::ConnectorsFlags;
use super::flags::ReplicaSetFlags;
use super::process::{self, Kind};
use super::status::condition;
use super::subscription::Inspection;
use super::text::{counted, row, without_library_terms, write_columns};
use crate::config::{BACKUP_URL, CLUSTER_POSTGRES, Layers, Process};

const ARBITER_TIMEOUT: Duration = Duration::from_secs(30);
/// The start of the error for a configuration whose only problem is that it has no connector.
const NO_CONNECTOR: &str = "the configuration cannot be used: no database is configured";

/// A finding's check, verdict and message.
type Line = (&'static str, Verdict, String);

/// Check the database, the replication slot and the broker, and show how to fix problems
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion doctor --postgres URL -b 127.0.0.1:9092
  pillion doctor --config pillion.toml                 check every connector and subscription
  pillion doctor --config pillion.toml --json          for a deployment pipeline
  pillion doctor --config pillion.toml --command-config client.properties   as another user
  pillion doctor --cluster URL                         check a replica set's database

Doctor changes nothing and does not disturb a running connector. It checks the database even if
no broker is running. The exit code is 1 if a check failed; warnings do not change it.")]
pub(super) struct Arguments {
    #[command(flatten)]
    connectors: ConnectorsFlags,
    #[command(flatten)]
    replica_set: ReplicaSetFlags,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let layers = self.connectors.layers(|layers| self.replica_set.add_to(layers));
        let (chosen, subscriptions) = match self.connectors.with_subscriptions() {
            Err(error)
                if (layers.has(CLUSTER_POSTGRES) || layers.has(BACKUP_URL))
                    && error.to_string().starts_with(NO_CONNECTOR) =>
            {
                Default::default()
            }
            chosen => chosen?,
        };
        let running = self.connectors.process();
        process::run(Kind::Tool, async {
            let (mut examined, has_several) =
                (Vec::with_capacity(chosen.len()), chosen.len() + subscriptions.len() > 1);
            for one in chosen {
                if has_several && !self.json {
                    let blank = if examined.is_empty() { "" } else { "\n" };
                    writeln!(std::io::stdout(), "{blank}connector {}", one.name)?;
                }
                examined.push((json!({ "connector": one.name }), of_connector(&one.config, &running, self.json).await));
            }
            for config in subscriptions {
                let name = config.name.clone();
                let lines = Inspection::of(config, &running).await.findings();
                if !self.json {
                    writeln!(std::io::stdout(), "{}subscription {name}", if examined.is_empty() { "" } else { "\n" })?;
                    lines.iter().for_each(print);
                }
                examined.push((json!({ "connector": null, "subscription": name }), lines));
            }
            let failures = examined.iter().flat_map(|(_, lines)| lines).filter(|line| line.1 == Verdict::Failed);
            let mut failed = failures.count();
            for line in of_broker(layers).await {
                failed += usize::from(line.1 == Verdict::Failed);
                if !self.json {
                    print(&line);
                }
                if examined.is_empty() {
                    examined.push((json!({ "connector": null }), Vec::new()));
                }
                // Every connector of this broker depends on it.
                examined.iter_mut().for_each(|(_, lines)| lines.push(line.clone()));
            }
            if self.json {
                writeln!(std::io::stdout(), "{}", document(&examined))?;
            }
            match failed {
                0 => Ok(()),
                1 => bail!("one check failed"),
                count => bail!("{count} checks failed"),
            }
        })
    }
}

/// Prints each finding as soon as it is known, unless `is_json`.
async fn of_connector(config: &ConnectorConfig, process: &Process, is_json: bool) -> Vec<Line> {
    let show = |line: &Line| {
        if !is_json {
            print(line)
        }
    };
    let mut lines: Vec<_> = checks::examine_with(config, &|found| show(&line(found))).await.iter().map(line).collect();
    let failed: Vec<_> = lines.iter().filter(|line| line.1 == Verdict::Failed).collect();
    if failed.iter().any(|line| line.0 == checks::Check::Connection.name()) {
        return lines;
    }
    // A failed check of the database already says why it does not run.
    let is_explained = failed.iter().any(|line| line.0 != checks::Check::Broker.name());
    let is_usable = failed.is_empty();
    let condition =
        condition::of_connector(config, process).await.filter(|it| !is_explained || it.0 == Verdict::Failed);
    lines.extend(condition.map(|(verdict, message)| ("connector", verdict, message)).inspect(show));
    if is_usable {
        lines.extend(open_letters(config).await.inspect(show));
    }
    lines
}

/// A warning about the events that were set aside and are still unpublished.
async fn open_letters(config: &ConnectorConfig) -> Option<Line> {
    let health = pillion_cdc::outbox::health(config).await.ok()?;
    let open = super::dead_letter::open_letters(config, &health).await.filter(|open| *open > 0)?;
    let message = format!("{} not published; see `pillion dead-letter list`", counted(open, "event"));
    Some(("dead letters", Verdict::Warning, message))
}

/// The findings about the replica set and the backups.
async fn of_broker(layers: Layers) -> Vec<Line> {
    let mut lines = Vec::new();
    if let Some(url) = layers.value(CLUSTER_POSTGRES) {
        lines.push(match check_arbiter(url, layers.value("cluster.name").unwrap_or("pillion")).await {
            Ok(message) => ("replica set", Verdict::Passed, message),
            Err(error) => ("replica set", Verdict::Failed, format!("{error:#}")),
        });
    }
    lines.extend(super::backup::check(layers).await.map(|(verdict, message)| ("backup", verdict, message)));
    lines
}

/// Checks that a member could read and write the row of the replica set `name`.
async fn check_arbiter(url: &str, name: &str) -> Result<String> {
    let table = ReplicaSetTable::new(url.parse().context(CLUSTER_POSTGRES)?, name);
    let checking = async {
        let (_, row) = table.read().await?;
        table.check_privileges().await?;
        Ok(match row {
            Some(_) => format!("the row of {name} can be read and written; `pillion cluster status` shows the members"),
            None => format!("{name} has no row; the first member creates it, or running members restore it"),
        })
    };
    tokio::time::timeout(ARBITER_TIMEOUT, checking).await.ok().context("the database in --cluster does not respond")?
}

fn line(found: &Finding) -> Line {
    (found.check.name(), found.verdict, found.message.clone())
}

fn document(examined: &[(Value, Vec<Line>)]) -> Value {
    let finding =
        |(check, verdict, message): &Line| json!({ "check": check, "result": verdict.to_string(), "message": message });
    let one = |(subject, lines): &(Value, Vec<Line>)| {
        let mut document = subject.clone();
        document["ready"] = lines.iter().all(|(_, verdict, _)| *verdict < Verdict::Skipped).into();
        document["checks"] = lines.iter().map(finding).collect();
        document
    };
    examined.iter().map(one).collect()
}

/// Prints one finding. The columns have fixed widths, because the later rows are not known yet.
fn print((check, verdict, message): &Line) {
    let (verdict, check) = (format!("{:7}", verdict.to_string()), format!("{check:12}"));
    // The exit code still reports the result if nobody reads the output.
    let _ = write_columns(&mut std::io::stdout().lock(), &[row([&verdict, &check, &without_library_terms(message)])]);
}
