//! `pillion group delete` and `delete-offsets`.

use anyhow::{Result, bail};
use clap::Args;
use pillion_client::{AdminError, ErrorCode};
use pillion_console::problems::commands;
use serde_json::json;

use super::lag::offsets_of;
use super::places::Place;
use crate::cli::client::ClientFlags;
use crate::cli::report::Report;

/// Delete groups that have no members, with their committed offsets
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion group delete billing
  pillion group delete billing audit --if-exists")]
pub(super) struct Delete {
    /// Group names
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Ignore groups that do not exist
    #[arg(long)]
    if_exists: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl Delete {
    pub(super) async fn execute(self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let outcomes = client.admin().delete_groups(self.groups).await?;
        let mut report = Report::new(self.json);
        for outcome in outcomes {
            let group = &outcome.group_id;
            match outcome.result {
                Ok(()) => report.done(&format!("deleted {group}"), json!({ "group": group, "done": "deleted" }))?,
                Err(error) if self.if_exists && error.error_code() == Some(ErrorCode::GroupIdNotFound) => {}
                Err(error) => report.failed(json!({ "group": group }), advised(&error, group)),
            }
        }
        report.finish()
    }
}

/// Delete a group's committed offsets for topics that it no longer reads
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion group delete-offsets billing --topic orders
  pillion group delete-offsets billing --topic orders:3

A share group must have no members, and its offsets are deleted for whole topics only.")]
pub(super) struct DeleteOffsets {
    /// Group name
    group: String,
    /// A topic, or some of its partitions; can be repeated
    #[arg(long = "topic", value_name = "TOPIC[:PARTITION,…]", required = true)]
    places: Vec<Place>,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl DeleteOffsets {
    pub(super) async fn execute(self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let admin = client.admin();
        let lag = offsets_of(&admin, &self.group).await?;
        let is_share_group = lag.group.is_share_group();
        if is_share_group && self.places.iter().any(|place| !place.partitions.is_empty()) {
            bail!("a share group's offsets can be deleted only for whole topics; give --topic without partitions");
        }
        let committed = lag.partitions.iter().filter(|one| is_share_group || one.committed.is_some());
        let chosen = committed.filter(|one| self.places.iter().any(|place| place.has(&one.topic, one.partition)));
        let partitions: Vec<_> =
            chosen.map(|one| pillion_client::TopicPartition::new(one.topic.clone(), one.partition)).collect();
        if partitions.is_empty() {
            bail!("group {} has no committed offsets for these topics", self.group);
        }
        let deleted = if is_share_group {
            let mut topics: Vec<_> = partitions.iter().map(|one| one.topic.clone()).collect();
            topics.dedup();
            admin.delete_share_group_offsets(&self.group, topics).await
        } else {
            admin.delete_group_offsets(&self.group, &partitions).await
        };
        deleted.map_err(|error| anyhow::anyhow!(advised(&error, &self.group)))?;
        let mut report = Report::new(self.json);
        for one in &partitions {
            let document = json!({
                "group": self.group, "topic": one.topic, "partition": one.partition, "done": "deleted",
            });
            report.done(&format!("deleted the offset of {} for {one}", self.group), document)?;
        }
        report.finish()
    }
}

/// The refusal, and what to do about it.
pub(super) fn advised(error: &AdminError, group: &str) -> String {
    let advice = match error.error_code() {
        Some(ErrorCode::NonEmptyGroup) => "; stop its members first: `pillion group describe GROUP` shows them",
        Some(ErrorCode::GroupIdNotFound) => "; `pillion group list` lists the groups",
        Some(ErrorCode::GroupSubscribedToTopic) => "; its members read this topic: stop them first",
        _ => "",
    };
    format!("{error}{}", commands::filled(advice, "GROUP", group))
}
