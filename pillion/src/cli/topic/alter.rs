//! `pillion topic alter`: other settings, more partitions.

use anyhow::{Result, bail};
use clap::Args;
use pillion_client::{ConfigChange, ConfigOperation, ConfigResource};
use serde_json::json;

use super::{ClientFlags, assignment, explain_durations};
use crate::cli::report::Report;

/// Change the settings of topics, or add partitions
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion topic alter orders --set retention.ms=86400000
  pillion topic alter orders --unset retention.ms --partitions 6
  pillion topic alter prices --append cleanup.policy=compact --json")]
pub(super) struct Alter {
    /// Topic names
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Set a topic setting; can be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = assignment)]
    set: Vec<(String, String)>,
    /// Remove a topic setting, so that the broker's default applies; can be repeated
    #[arg(short, long, value_name = "KEY")]
    unset: Vec<String>,
    /// Add values to a list setting such as cleanup.policy; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = assignment)]
    append: Vec<(String, String)>,
    /// Remove values from a list setting; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = assignment)]
    subtract: Vec<(String, String)>,
    /// Increase the number of partitions to this total. Kafka producers then map keys to different partitions
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl Alter {
    pub(super) async fn execute(self) -> Result<()> {
        explain_durations(&self.set);
        let changes = self.changes();
        if changes.is_empty() && self.partitions.is_none() {
            bail!("nothing to alter; give --set, --unset, --append, --subtract or --partitions");
        }
        let client = self.cluster.connect().await?;
        let admin = client.admin();
        let mut report = Report::new(self.json);
        for topic in &self.topics {
            let altered = async {
                if !changes.is_empty() {
                    let resource = ConfigResource::Topic(topic.clone());
                    admin.alter_configs_incremental(resource, changes.clone()).await?;
                }
                match self.partitions {
                    Some(count) => admin.create_partitions(topic, count, self.cluster.timeout()).await,
                    None => Ok(()),
                }
            };
            match altered.await {
                Ok(()) => report.done(&format!("altered {topic}"), json!({ "topic": topic, "done": "altered" }))?,
                Err(error) => report.failed(json!({ "topic": topic }), error.to_string()),
            }
        }
        report.finish()
    }

    fn changes(&self) -> Vec<ConfigChange> {
        let change = |name: &String, operation| ConfigChange { name: name.clone(), operation };
        let set = self.set.iter().map(|(name, value)| change(name, ConfigOperation::Set(value.clone())));
        let unset = self.unset.iter().map(|name| change(name, ConfigOperation::Delete));
        let append = self.append.iter().map(|(name, value)| change(name, ConfigOperation::Append(value.clone())));
        let subtract = self.subtract.iter().map(|(name, value)| change(name, ConfigOperation::Subtract(value.clone())));
        set.chain(unset).chain(append).chain(subtract).collect()
    }
}
