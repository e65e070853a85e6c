//! `pillion remove`: deletes what a former subscription or connector has left in its database and in the cluster.
//!
//! It never removes anything that the configuration still uses, so the section is deleted from the file first.

mod cluster;
mod database;

use std::io::{self, Write};

use anyhow::{Result, bail, ensure};
use clap::{Args, ValueEnum};
use pillion_cdc::removal::{Object, Plan, Removal};
use pillion_cdc::{SourceName, TableName};
use serde_json::json;

use self::cluster::ClusterRemoval;
use super::cluster::{Cluster, ClusterFlags};
use super::configured::Configured;
use super::confirmation::confirm;
use super::flags::{ConfigurationFlags, SourceFlags};
use super::process::{self, Kind};
use super::status::condition;
use super::text::{escaped, write_json};

/// Remove the tables, slots and group of a subscription or connector that you no longer use
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion remove subscription orders
  pillion remove connector orders --dry-run
  pillion remove service shipping --postgres URL --yes

First delete the section from the file, and restart pillion. Then run this command with the
same variables as pillion. It shows what would be lost, and asks. It never drops a table of
the service, and the events in the topics stay. It can be repeated.")]
pub(super) struct Arguments {
    /// The part to remove
    part: Part,
    /// The name that its section had
    #[arg(value_parser = section_name)]
    name: String,
    /// Its database [default: NAME_DATABASE_URL, and the configured databases]
    #[arg(long, value_name = "URL")]
    postgres: Option<String>,
    /// The subscription's table, if it has never run [default: pillion.received_events]
    #[arg(long, value_name = "[SCHEMA.]TABLE")]
    table: Option<TableName>,
    /// The connector's slot, if its section named one [default: pillion_NAME]
    #[arg(long, value_name = "NAME")]
    slot: Option<String>,
    /// Do not ask
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    configuration: ConfigurationFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Its tables, functions and consumer group
    Subscription,
    /// Its slots, publication, progress, scheduled events and pillion.outbox
    Connector,
    /// Both the subscription and the connector
    Service,
}

/// The database in which the service's objects were found.
struct Found {
    /// The URL without a password.
    address: String,
    removal: Removal,
    /// The connector's name in the cluster, if a connector is removed.
    source: Option<SourceName>,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, self.remove())
    }

    async fn remove(self) -> Result<()> {
        let (configured, cluster) =
            Configured::read_complete(&self.cluster, &SourceFlags::default(), &self.configuration)?;
        self.require_unused(&configured, &cluster).await?;
        let found = database::find(&self, &configured).await?;
        // A configured subscription may have left its former table.
        let has_section =
            self.part != Part::Connector && configured.subscriptions.iter().any(|it| it.name == self.name);
        if has_section
            && (self.part == Part::Service || found.as_ref().is_none_or(|it| it.removal.plan.objects.is_empty()))
        {
            bail!(still_configured("subscription", &self.name));
        }
        let subscription = (self.part != Part::Connector && !has_section).then_some(&*self.name);
        let source = found.as_ref().and_then(|it| it.source.as_ref());
        let in_cluster = ClusterRemoval::find(&cluster, &configured, subscription, source).await?;
        let mut plan = found.as_ref().map(|it| it.removal.plan.clone()).unwrap_or_default();
        in_cluster.describe(&mut plan);
        let address = found.as_ref().map(|it| &*it.address);
        let mut out: Box<dyn Write> = if self.json { Box::new(io::stderr()) } else { Box::new(io::stdout()) };
        write_plan(&mut out, address, &plan)?;
        let has_work = !plan.objects.is_empty() || !plan.losses.is_empty();
        let is_applied = has_work && !self.dry_run;
        if is_applied {
            confirm(self.yes)?;
            if let Some(Found { removal, .. }) = &found {
                let is_unchanged = self.yes
                    || database::find(&self, &configured).await?.is_some_and(|it| it.removal.plan == removal.plan);
                ensure!(
                    is_unchanged,
                    "the service still uses these tables, so nothing was changed; stop the service, and run this command again"
                );
                removal.apply().await?;
            }
            in_cluster.apply().await?;
            writeln!(out, "Removed.")?;
        }
        if self.json {
            write_json(
                &mut io::stdout().lock(),
                &json!({ "name": self.name, "database": address, "plan": plan, "applied": is_applied }),
            )?;
        }
        Ok(())
    }

    /// The slot of the connector to remove, if one is to be removed.
    fn slot(&self) -> Option<String> {
        (self.part != Part::Subscription).then(|| self.slot.clone().unwrap_or_else(|| format!("pillion_{}", self.name)))
    }

    /// A connector that has failed or is paused does not hold its slot, so the database cannot show that it still runs.
    async fn require_unused(&self, configured: &Configured, cluster: &Cluster) -> Result<()> {
        let Some(slot) = self.slot() else { return Ok(()) };
        for (name, config) in &configured.connectors {
            ensure!(*name != self.name, still_configured("connector", name));
            ensure!(config.slot != slot, "connector {name} uses slot {slot}, so nothing was changed");
        }
        let is_running = condition::runs_connector(&configured.process, &cluster.config, &self.name).await;
        ensure!(!is_running, "pillion still runs connector {}; restart it without that section first", self.name);
        Ok(())
    }
}

fn still_configured(kind: &str, name: &str) -> String {
    format!(
        "{kind} {name} is still configured. Delete [{kind}.{name}] from the file, restart pillion, and run this command again"
    )
}

fn section_name(text: &str) -> Result<String, &'static str> {
    let name = text.to_ascii_lowercase().replace('-', "_");
    let is_valid = !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    is_valid.then_some(name).ok_or("expected letters, digits and _")
}

fn write_plan(out: &mut impl Write, database: Option<&str>, plan: &Plan) -> io::Result<()> {
    match database {
        Some(address) => writeln!(out, "Database: {}", escaped(address))?,
        None => writeln!(out, "No database with its objects was found. If one still exists, name it with --postgres.")?,
    }
    let objects = Vec::from_iter(plan.objects.iter().map(Object::to_string));
    for (heading, lines) in [("This removes:", &objects), ("This keeps:", &plan.kept), ("This loses:", &plan.losses)] {
        if !lines.is_empty() {
            writeln!(out, "{heading}")?;
            lines.iter().try_for_each(|line| writeln!(out, "  {}", escaped(line)))?;
        }
    }
    if plan.objects.iter().any(|object| matches!(object, Object::Table(_))) {
        writeln!(out, "Any statement of the service that still uses these tables will fail.")?;
    } else if plan.objects.is_empty() {
        writeln!(out, "Nothing was found to remove.")?;
    }
    Ok(())
}
