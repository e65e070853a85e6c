//! `pillion recover`: fills a gap from the outbox table, after showing the plan.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use pillion_broker::backup::Restore;
use pillion_broker::{Broker, RunningBroker};
use pillion_cdc::admin::doctor::activity::{Activity, activity};
use pillion_cdc::recovery::{Doubt, Plan};
use pillion_cdc::{Connector, ConnectorConfig, Delivery, recovery};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::confirmation::confirm;
use super::connectors::{Chosen, ConnectorsFlags};
use super::process::{self, Kind};
use super::status::condition::recorded;
use super::text::{ago, counted, escaped, time_or_age, write_json};
use crate::backups::copy_mark::CopyMark;
use crate::backups::empty;
use crate::backups::restored::Restored;
use crate::config::{Configuration, Parts};
use crate::own_broker;

/// Publish the outbox rows that were missed after a lost slot, a failover or an upgrade
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion recover --dry-run
  pillion recover --connector orders --yes

It compares the table with the topics, publishes the missing rows in order, and replaces the slot.
Captured tables are resynchronized instead.
Services may keep writing, and a failed connector continues at its next retry. If the process is
down, run it as the same user, because it then opens the data directory. You can repeat an
interrupted recovery.")]
pub(super) struct Arguments {
    #[command(flatten)]
    connectors: ConnectorsFlags,
    /// Do not ask
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Let subscriptions deliver the events whose transactions the database has lost
    #[arg(long)]
    keep_undone: bool,
    /// Let subscriptions skip the events since this time whose rows the outbox lacks. Name the time to which you restored the database
    #[arg(long, value_name = "TIME", value_parser = time_or_age, conflicts_with = "keep_undone")]
    undone_since: Option<i64>,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let mut chosen = self.connectors.all()?;
        if chosen.iter().any(|one| one.config.delivery == Delivery::ExactlyOnce) {
            for one in chosen.iter().filter(|one| one.config.delivery != Delivery::ExactlyOnce) {
                eprintln!("connector {}: skipped, because recovery needs delivery=exactly-once", one.name);
            }
            chosen.retain(|one| one.config.delivery == Delivery::ExactlyOnce);
        }
        if self.keep_undone {
            chosen.iter_mut().for_each(|one| one.config.recovery.skips_undone = false);
        }
        if let Some(time_ms) = self.undone_since {
            let [one] = &mut chosen[..] else {
                bail!("--undone-since applies to one database; name it with --connector")
            };
            ensure!(!one.config.capture.is_enabled(), "--undone-since needs a connector that reads an outbox");
            ensure!(time_ms <= ago(Duration::ZERO), "the time of --undone-since is in the future");
            one.config.recovery.undone_since_ms = Some(time_ms);
        }
        process::run(Kind::Tool, async {
            let directory = self.connectors.process().data_directory;
            for one in &chosen {
                let check = CopyMark::require_adopted(&directory, &one.config.postgres);
                check.await.with_context(|| format!("connector {}", one.name))?;
            }
            // An empty directory stays empty until a plan is accepted, so that it can still be restored.
            let is_refused = Restore::is_vacant(&directory) && empty::reason(&directory).is_some();
            let stand_in = is_refused.then(tempfile::tempdir).transpose()?;
            let mut broker = None;
            let outcome = self.recover_all(chosen, &mut broker, stand_in.as_ref().map(|it| it.path())).await;
            if let Some(broker) = broker {
                broker.shutdown().await.context("the broker did not stop cleanly")?;
            }
            let documents = outcome?;
            let has_gap = documents.iter().any(|document| !document["gap"].is_null());
            if self.json {
                write_json(&mut io::stdout().lock(), &Value::from(documents))?;
            }
            ensure!(
                has_gap || !self.keep_undone,
                "--keep-undone had no effect, because no connector has a gap. If an earlier recovery without it has skipped \
                 events, bring them back with `pillion subscription redeliver NAME --undone --since TIME`"
            );
            Ok(())
        })
    }

    /// The connectors share `broker`, so that a waiting node cannot take the data directory between two of them.
    async fn recover_all(
        &self,
        chosen: Vec<Chosen>,
        broker: &mut Option<RunningBroker>,
        mut stand_in: Option<&Path>,
    ) -> Result<Vec<Value>> {
        let mut documents = Vec::new();
        for mut one in chosen {
            let is_own = self.uses_own_broker(&one.config);
            if let Some(opened) = broker.as_ref().filter(|_| is_own) {
                connect_to(opened, &mut one.config);
            } else if let Some(opened) = self.reach_cluster(&mut one, stand_in).await? {
                *broker = Some(opened);
            }
            let to_replace = broker.as_mut().filter(|_| is_own && stand_in.is_some());
            if to_replace.is_some() && !self.dry_run {
                // This connector either replaces the stand-in or ends the command.
                stand_in = None;
            }
            documents
                .push(self.recover(&mut one, to_replace).await.with_context(|| format!("connector {}", one.name))?);
        }
        Ok(documents)
    }

    fn uses_own_broker(&self, connector: &ConnectorConfig) -> bool {
        let process = self.connectors.process();
        connector.bootstrap_servers == [process.first_address().unwrap_or(pillion_cdc::DEFAULT_BOOTSTRAP)]
    }

    /// Opens the data directory if the connector's own single broker is down.
    async fn reach_cluster(&self, one: &mut Chosen, stand_in: Option<&Path>) -> Result<Option<RunningBroker>> {
        let process = self.connectors.process();
        let is_own = self.uses_own_broker(&one.config);
        ensure!(
            !is_own || Restored::read(&process.data_directory).ok().flatten().is_none(),
            "the data directory was restored and is on hold; first start once with --resume-after-restore and on.gap=recover"
        );
        let unreachable = match Cluster::of_connector(&one.config).connect().await {
            Ok(client) => {
                client.shutdown().await;
                return Ok(None);
            }
            Err(error) => error,
        };
        let owned = process.data_directory.join(if stand_in.is_some() { empty::MARK } else { "meta.properties" });
        let Ok(meta) = owned.metadata() else { return Err(unreachable) };
        if !is_own || self.own()?.arbiter.is_some() {
            return Err(unreachable);
        }
        ensure!(
            std::os::unix::fs::MetadataExt::uid(&meta) == rustix::process::geteuid().as_raw(),
            "the broker is down, and another user owns {}; run this command as that user",
            process.data_directory.display()
        );
        self.open(&mut one.config, stand_in).await.map(Some).with_context(|| format!("{unreachable:#}"))
    }

    fn own(&self) -> Result<Configuration> {
        let mut layers = self.connectors.layers(|_| {});
        layers.ignore_unset_backups();
        layers.close_by_default();
        Ok(Configuration::read(layers, Parts { broker: true, connector: false })?)
    }

    /// Starts a broker that only this command can find.
    async fn open(&self, connector: &mut ConnectorConfig, stand_in: Option<&Path>) -> Result<RunningBroker> {
        let mut config = own_broker::private(&self.own()?.broker.context("no broker is configured")?);
        if let Some(directory) = stand_in {
            config.data_directory = directory.to_owned();
        }
        let broker = Broker::start(config).await?;
        connect_to(&broker, connector);
        Ok(broker)
    }

    async fn recover(
        &self,
        Chosen { name, config }: &mut Chosen,
        stand_in: Option<&mut RunningBroker>,
    ) -> Result<Value> {
        let mut out: Box<dyn Write> = if self.json { Box::new(io::stderr()) } else { Box::new(io::stdout()) };
        let connector = Connector::new(config.clone());
        let mut plan = recovery::plan(&connector).await?;
        ensure!(
            self.undone_since.is_none() || plan.as_ref().is_some_and(|plan| plan.undone_events > 0),
            "{}",
            without_undone_events(plan.as_ref())
        );
        if let Some(found @ Plan { doubts, .. }) = &plan {
            writeln!(out, "connector {name}: {}", escaped(&found.cause))?;
            write_plan(&mut out, found, config)?;
            let shown = found.cautions();
            if !self.dry_run {
                confirm(self.yes)?;
                if let Some(broker) = stand_in {
                    std::mem::replace(broker, self.open(config, None).await?).shutdown().await?;
                }
                // The reopened broker has another address.
                plan = recovery::recover(&Connector::with_status(config.clone(), connector.status), doubts).await?;
                for risk in plan.iter().flat_map(Plan::cautions).filter(|risk| !shown.contains(risk)) {
                    writeln!(out, "Caution: {}.", escaped(&risk))?;
                }
            }
        } else if let Some(broker) = stand_in {
            // Otherwise the next start would be refused again.
            writeln!(out, "Plan: begin with an empty data directory, without the records of its backups.")?;
            if !self.dry_run {
                confirm(self.yes)?;
                std::mem::replace(broker, self.open(config, None).await?).shutdown().await?;
            }
        }
        match &plan {
            None => writeln!(out, "connector {name}: {}", escaped(&self.without_plan(config).await))?,
            Some(_) if self.dry_run => {}
            Some(done) => {
                let work =
                    if config.capture.is_enabled() { "the slot".to_owned() } else { counted(done.missing_rows, "row") };
                writeln!(out, "Recovered {work}. The connector continues at its next retry or start.")?;
                if !done.doubts.is_empty() || !done.risks.is_empty() {
                    writeln!(
                        out,
                        "Check `pillion status`, which lists any remaining cautions until you dismiss them."
                    )?;
                }
            }
        }
        Ok(json!({ "connector": name, "dryRun": self.dry_run, "gap": plan }))
    }

    /// The report on a connector that a recovery cannot help. Its events may be stuck for another reason.
    async fn without_plan(&self, config: &ConnectorConfig) -> String {
        if !matches!(activity(config).await, Ok(Activity::Responsive | Activity::Connected)) {
            let state = recorded(&self.connectors.process(), &config.postgres, &config.slot)
                .unwrap_or_else(|| "is not publishing. Start it, or run `pillion doctor` if it has failed".to_owned());
            return format!(
                "it can continue where the topics end, so a recovery would change nothing. However, it {state}"
            );
        }
        "it continues where the topics end, so there is no gap to fill".to_owned()
    }
}

fn write_plan(out: &mut impl Write, plan: &Plan, config: &ConnectorConfig) -> io::Result<()> {
    if config.capture.is_enabled() {
        writeln!(out, "Plan: resume from the slot, and resynchronize the tables.")?;
    } else {
        writeln!(out, "Plan: publish {} from the table, and resume after them.", counted(plan.missing_rows, "row"))?;
    }
    if plan.undone_events > 0 {
        let events = counted(plan.undone_events, "published event");
        writeln!(out, "The database lacks {events}, which the subscriptions will skip. --keep-undone prevents that.")?;
    }
    plan.cautions().iter().try_for_each(|caution| writeln!(out, "Caution: {}.", escaped(caution)))
}

/// The reason for refusing `--undone-since`. After a recovery, the flag could no longer be used.
fn without_undone_events(plan: Option<&Plan>) -> String {
    let Some(plan) = plan else {
        return "--undone-since applies only during a recovery, and this connector has no gap".to_owned();
    };
    match plan.doubts.iter().find(|doubt| matches!(doubt, Doubt::UnclearLosses(_))) {
        Some(doubt) => format!("nothing was changed: {doubt}"),
        None => {
            "nothing was changed, because no event since the time of --undone-since lacks its row. Check the time and \
                 its zone, or use --keep-undone if no event is undone"
                .to_owned()
        }
    }
}

fn connect_to(broker: &RunningBroker, connector: &mut ConnectorConfig) {
    let access = own_broker::cluster(broker);
    (connector.bootstrap_servers, connector.security) = (access.bootstrap_servers, access.security);
}
