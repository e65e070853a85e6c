//! `pillion subscription reset`: moves the stored offsets.

use std::io::Write;

use anyhow::{Result, bail};
use clap::{ArgGroup, Args};
use pillion_cdc::subscription::{ResetMode, expired_before, offsets, reset};
use pillion_client::reset::Target;
use serde_json::json;

use super::redeliver::write_expired;
use super::{CommonFlags, only};
use crate::cli::cluster_access::{AccessFlags, with_access};
use crate::cli::group::{Place, parse_target, plan_document, write_plan};
use crate::cli::text::write_json;

/// Move a subscription's offsets; without --execute, only preview the change
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("what").required(true).args(["places", "all_topics", "deleted_topics"])),
    after_help = "\
Examples:
  pillion subscription reset billing --topic orders:0 --to start --execute
  pillion subscription reset billing --all-topics --to current --execute

The subscription may be running. Events that are already in its table stay there, unless they are
delivered again. To handle events again, use `pillion subscription redeliver` instead."
)]
pub(super) struct Reset {
    /// Subscription name
    name: String,
    /// A topic, or some of its partitions; can be repeated
    #[arg(long = "topic", value_name = "TOPIC[:PARTITION,…]")]
    places: Vec<Place>,
    /// Reset every subscribed topic
    #[arg(long)]
    all_topics: bool,
    /// Forget the subscribed topics that no longer exist, and change no other
    #[arg(long)]
    deleted_topics: bool,
    /// New position: start, end, current, an offset, or a time (UTC unless it has an offset, or @MILLISECONDS)
    #[arg(long, value_name = "POSITION", value_parser = parse_target)]
    to: Target,
    /// Forget the delivered events of these topics, so that those after the new position take effect again
    #[arg(long)]
    forget_ids: bool,
    /// Go back even beyond the remembered events, so that older ones take effect again
    #[arg(long)]
    force: bool,
    /// Store the new offsets
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    access: AccessFlags,
    #[command(flatten)]
    common: CommonFlags,
}

impl Reset {
    pub(super) async fn execute(self) -> Result<()> {
        let config = only(with_access(
            self.common.layers(Some(&self.name)),
            &self.access,
            &self.common.configuration.process(),
        )?)?;
        let missing = if self.deleted_topics { offsets(&config).await?.missing_topics } else { Vec::new() };
        let is_selected = |topic: &str, index| {
            self.all_topics || missing.iter().any(|it| it == topic) || self.places.iter().any(|it| it.has(topic, index))
        };
        let mut planned = reset(&config, &is_selected, self.to, ResetMode::Preview).await?;
        for Place { topic, partitions } in &self.places {
            let found: Vec<_> = planned.iter().filter(|it| it.topic == *topic).map(|it| it.partition).collect();
            if found.is_empty() || partitions.iter().any(|partition| !found.contains(partition)) {
                bail!(
                    "topic {topic} is not subscribed, does not exist, or lacks a named partition; nothing was changed"
                );
            }
        }
        if planned.is_empty() && self.deleted_topics {
            bail!("the subscription has no offsets in a deleted topic, so there is nothing to reset");
        }
        if planned.is_empty() {
            bail!("none of the subscribed topics exists, so there is nothing to reset");
        }
        let expired = expired_before(&config, &is_selected, self.to).await?;
        if self.execute {
            let mode = if self.forget_ids {
                ResetMode::MoveAndForget
            } else if self.force {
                ResetMode::Force
            } else {
                ResetMode::Move
            };
            planned = reset(&config, &is_selected, self.to, mode).await?;
        }
        let mut stdout = std::io::stdout().lock();
        if self.common.json {
            let partitions = plan_document(&planned);
            let document = json!({ "subscription": self.name, "executed": self.execute, "partitions": partitions, "expired": expired });
            return Ok(write_json(&mut stdout, &document)?);
        }
        write_plan(&mut stdout, &planned, ">STORED", self.execute)?;
        if !self.forget_ids && !self.deleted_topics && planned.iter().any(|plan| plan.current > Some(plan.offset)) {
            writeln!(
                stdout,
                "\nevents that were delivered within deduplicate.retention.ms are skipped, unless you add --forget-ids. \
                 To repeat only chosen events, see `pillion subscription redeliver --help`"
            )?;
        }
        Ok(write_expired(&mut stdout, &expired)?)
    }
}
