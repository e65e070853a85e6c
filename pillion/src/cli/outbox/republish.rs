//! `pillion outbox republish`: publishes what is still in the table once more.

use std::io::Write;

use anyhow::{Result, bail};
use clap::Args;
use pillion_cdc::admin::republish;
use pillion_cdc::admin::republish::{
    Plan, RepublishError, RepublishFrom, Republished, republish_row, republishes_older,
};
use pillion_cdc::shell_word;
use pillion_cdc::subscription::{SubscriptionConfig, recognized_age};
use pillion_console::problems::commands;
use pillion_trace_context::causes;
use serde_json::{Value, json};

use crate::cli::cluster::Cluster;
use crate::cli::connectors::{Chosen, ConnectorsFlags};
use crate::cli::process::{self, Kind};

/// Publish rows of the outbox table again, for a cluster that lost them
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion outbox republish --connector orders --from 2026-01-31T12:00:00Z --dry-run
  pillion outbox republish --connector orders --from 4bf92f35-77b3-4da6-a3ce-929d0e0e4736
  pillion outbox republish --connector orders --from 16/B374D848   (needs pg_walinspect)
  pillion outbox republish --connector orders --id 4bf92f35-77b3-4da6-a3ce-929d0e0e4736

For --from, stop the connector first. The records are the same as its own. Consumers may get an event
a second time, with the same id; an inbox table filters such duplicates. Subscriptions skip them, so
use `pillion subscription redeliver` to have a service handle an event again.

Rows are sent in commit order if the server knows it (--from LSN, or track_commit_timestamp).
Otherwise they are ordered by their insertion, which precedes their commit, so choose a --from TIME
that is earlier by the length of your longest transaction.")]
pub(super) struct Republish {
    #[command(flatten)]
    connectors: ConnectorsFlags,
    /// Start position: an event id, a time, or a WAL position (LSN)
    #[arg(long, value_name = "ID|TIME|LSN", required_unless_present = "id")]
    from: Option<RepublishFrom>,
    /// Publish only this event, after any newer ones with its key; the connector may keep running
    #[arg(long, value_name = "ID", conflicts_with = "from")]
    id: Option<String>,
    /// Publish even rows that are older than a subscription's remembered ids, so that they take effect again
    #[arg(long, conflicts_with = "id")]
    force: bool,
    /// Only report what would be published
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

impl Republish {
    pub(super) fn execute(self) -> Result<()> {
        let one = self.connectors.one_outbox()?;
        process::run(Kind::Tool, async {
            if !self.dry_run {
                Cluster::of_connector(&one.config).connect().await?.shutdown().await;
            }
            let Some(from) = &self.from else { return self.publish_row(&one).await };
            let plan = republish::plan(&one.config, from).await?;
            if !self.json {
                write_plan(&one, from, &plan)?;
            }
            if !self.dry_run && !self.force {
                self.check_subscriptions(&one, from).await?;
            }
            let done = match self.dry_run {
                true => Republished::default(),
                false => republish::republish(&one.config, from).await?,
            };
            match self.json {
                true => writeln!(std::io::stdout(), "{}", document(&plan, &done, self.dry_run))?,
                false => write_done(&done)?,
            }
            self.note_subscriptions(done.topics.keys(), |name| {
                format!("`pillion subscription redeliver {name} --since TIME`")
            })?;
            match done.left_out.len() {
                0 => Ok(()),
                count => bail!("{count} rows were skipped"),
            }
        })
    }

    /// A subscription that is known only by its group is assumed to have the default retention, and to read every topic:
    /// the group has no offsets for a topic that was lost.
    async fn check_subscriptions(&self, one: &Chosen, from: &RepublishFrom) -> Result<()> {
        let (_, mut all) = self.connectors.with_subscriptions()?;
        let client = Cluster::of_connector(&one.config).connect().await?;
        for group in client.admin().list_groups().await.unwrap_or_default() {
            if let Some(name) = group.group_id.strip_prefix("pillion-subscription-")
                && all.iter().all(|it| it.name != name)
            {
                let mut assumed = SubscriptionConfig::new(name, one.config.postgres.clone());
                assumed.pattern = Some(".*".to_owned());
                all.push(assumed);
            }
        }
        client.shutdown().await;
        for config @ SubscriptionConfig { name, .. } in &all {
            anyhow::ensure!(
                !republishes_older(&one.config, from, recognized_age(config).await, config.topic_filter()).await?,
                "some rows are older than the ids that subscription {name} remembers (deduplicate.retention.ms), so they \
                 could take effect again. Nothing was published. Choose a later --from, or add --force"
            );
        }
        Ok(())
    }

    async fn publish_row(&self, one: &Chosen) -> Result<()> {
        let id = self.id.as_deref().unwrap_or_default();
        // The advice of these errors is for --from.
        let topic = match republish_row(&one.config, id, self.dry_run).await {
            Err(RepublishError::NoEvent { .. }) => {
                bail!("event {id} is not in any outbox table; it may have been pruned")
            }
            Err(RepublishError::Row { source, .. }) => {
                bail!("event {id} was not published: {}", causes::text(&*source))
            }
            Err(RepublishError::Publish { source, .. }) => return Err(source.into()),
            published => published?,
        };
        let line = match (self.json, self.dry_run) {
            (true, _) => json!({ "dryRun": self.dry_run, "id": id, "topic": topic }).to_string(),
            (false, true) => format!("would publish {id} to {topic}"),
            (false, false) => format!("published {id} to {topic}"),
        };
        writeln!(std::io::stdout(), "{line}")?;
        let id = shell_word(id).unwrap_or_else(|| "ID".to_owned());
        self.note_subscriptions([&topic], |name| format!("`pillion subscription redeliver {name} --id {id}`"))
    }

    /// Says so if subscriptions skip the events of these topics that they have received before. `command` redelivers them to one.
    fn note_subscriptions<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a String>,
        command: impl Fn(&str) -> String,
    ) -> Result<()> {
        let topics = Vec::from_iter(topics);
        let is_skipping = |config: &SubscriptionConfig| {
            config.skips_repeats() && topics.iter().any(|topic| config.topic_filter()(topic))
        };
        // The variables of other services may not be set, and the events have been published by now.
        let skipping =
            self.connectors.all_subscriptions().map(|all| Vec::from_iter(all.into_iter().filter(is_skipping)));
        let name = match skipping.as_deref() {
            Ok([]) => return Ok(()),
            Ok([only]) => &only.name,
            _ => "NAME",
        };
        let note = commands::with_files(&format!(
            "A subscription skips the events that it has received before. To have its service handle them again, run \
             {}.",
            command(name)
        ));
        if self.json { Ok(writeln!(std::io::stderr(), "{note}")?) } else { Ok(writeln!(std::io::stdout(), "{note}")?) }
    }
}

fn write_plan(one: &Chosen, from: &RepublishFrom, plan: &Plan) -> Result<()> {
    let mut stdout = std::io::stdout().lock();
    let servers = one.config.bootstrap_servers.join(",");
    for table in &plan.tables {
        writeln!(stdout, "{}: {} rows from {from}, ordered by {}, to {servers}", table.table, table.rows, table.order)?;
    }
    if let Some(holder) = &plan.holder {
        writeln!(stdout, "a connector is using slot {} ({holder}); stop that connector first", one.config.slot)?;
    }
    Ok(())
}

fn write_done(done: &Republished) -> Result<()> {
    let mut stdout = std::io::stdout().lock();
    for (topic, records) in &done.topics {
        writeln!(stdout, "{topic}: {records} records")?;
    }
    for left_out in &done.left_out {
        writeln!(stdout, "skipped: {left_out}")?;
    }
    Ok(())
}

fn document(plan: &Plan, done: &Republished, is_dry: bool) -> Value {
    let tables =
        plan.tables.iter().map(|one| json!({ "table": one.table.to_string(), "rows": one.rows, "order": one.order }));
    json!({
        "dryRun": is_dry,
        "tables": Value::from_iter(tables),
        "holder": plan.holder,
        "topics": done.topics,
        "leftOut": done.left_out,
    })
}
