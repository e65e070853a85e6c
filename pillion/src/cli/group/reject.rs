//! `pillion group reject`.

use anyhow::{Result, anyhow};
use clap::Args;
use pillion_client::TopicPartition;
use serde_json::json;

use super::delete::advised;
use crate::cli::client::ClientFlags;
use crate::cli::report::Report;

/// Give up a share group's job that keeps failing
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion group reject workers --topic jobs --partition 0 --offset 17

The group never receives that record again. If the group has a dead-letter topic, the record
becomes a dead letter. The workers can keep running. Only pillion's broker supports this.")]
pub(super) struct Reject {
    /// Group name
    group: String,
    /// The job's topic
    #[arg(long)]
    topic: String,
    /// The job's partition
    #[arg(long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: i32,
    /// The job's offset
    #[arg(long, value_parser = clap::value_parser!(i64).range(0..i64::MAX))]
    offset: i64,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl Reject {
    pub(super) async fn execute(self) -> Result<()> {
        let Self { group, topic, partition, offset, .. } = &self;
        let place = TopicPartition::new(topic.clone(), *partition);
        let client = self.cluster.connect().await?;
        let rejected = client.admin().reject_share_record(group, &place, *offset).await;
        rejected.map_err(|error| anyhow!(advised(&error, group)))?;
        let document =
            json!({ "group": group, "topic": topic, "partition": partition, "offset": offset, "done": "rejected" });
        let mut report = Report::new(self.json);
        report.done(&format!("rejected offset {offset} of {place} for {group}"), document)?;
        report.finish()
    }
}
