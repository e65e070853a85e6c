//! `pillion group reset-offsets`: puts what a group has committed elsewhere. Says what it would do, unless told to do it.

mod plan;

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::{ArgGroup, Args};
use pillion_client::{Admin, Client, CommittedOffset, ErrorCode, GroupError, GroupMetadata, Offset, TopicPartition};
use serde_json::{Value, json};

use super::delete::advised;
use super::lag::{GroupLag, offsets_of};
use super::places::Place;
use crate::cli::cluster::ClusterFlags;
use crate::cli::duration;
use crate::cli::text::{Table, ago, or_dash, write_json};

use plan::{Log, Planned, Target, planned};

/// Change a group's committed offsets, or a share group's start offsets; without --execute, only preview the change
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("target").required(true).args(["to", "shift_by", "ago"])),
    group(ArgGroup::new("what").required(true).args(["places", "all_topics"])),
    after_help = "\
Examples:
  pillion group reset-offsets billing --topic orders --to start
  pillion group reset-offsets billing --topic orders:0,2 --to 1200 --execute
  pillion group reset-offsets billing --all-topics --to 2026-01-31T12:00:00Z --execute
  pillion group reset-offsets billing --topic orders --shift-by -10 --execute
  pillion group reset-offsets billing --topic orders --ago 2h --execute

A time selects the first record written at or after it. An offset outside a partition's range
becomes its start or end. Stop the group's members first; an active group cannot be reset.
Resetting a share group also discards its acknowledgements and delivery counts in those partitions."
)]
pub(super) struct ResetOffsets {
    /// Group name; the group is created if it does not exist
    group: String,
    /// A topic, or some of its partitions; can be repeated
    #[arg(long = "topic", value_name = "TOPIC[:PARTITION,…]")]
    places: Vec<Place>,
    /// Reset every partition for which the group has a committed offset
    #[arg(long)]
    all_topics: bool,
    /// New position: start, end, current, an offset, or a time (UTC unless it has an offset, or @MILLISECONDS)
    #[arg(long, value_name = "POSITION")]
    to: Option<Target>,
    /// Move by this many offsets; a negative number moves back
    #[arg(long, value_name = "±N", allow_hyphen_values = true)]
    shift_by: Option<i64>,
    /// Move to the first record written within this duration, such as 2h
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    ago: Option<Duration>,
    /// If the group does not exist, create a share group instead of a consumer group
    #[arg(long)]
    share: bool,
    /// Commit the new offsets
    #[arg(long)]
    execute: bool,
    /// Only preview the change (the default)
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl ResetOffsets {
    pub(super) async fn execute(self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let admin = client.admin();
        let lag = self.group(&admin).await?;
        if let Some(lag) = &lag
            && !["Empty", "Dead", ""].contains(&lag.group.state.as_str())
        {
            bail!(
                "group {} has members ({}): stop them first, `pillion group describe` shows them; nothing was changed",
                self.group,
                lag.group.state
            );
        }
        let is_share_group = lag.as_ref().map_or(self.share, |lag| lag.group.is_share_group());
        if self.share && !is_share_group {
            bail!("group {} exists and is not a share group; omit --share, or choose another name", self.group);
        }
        let planned = self.plan(&admin, lag.as_ref()).await?;
        if planned.is_empty() {
            bail!("the group has no committed offsets for these topics, so there is nothing to reset");
        }
        if self.execute && is_share_group {
            let offset = |one: &Planned| (TopicPartition::new(&one.topic, one.partition), one.offset);
            let offsets: Vec<_> = planned.iter().map(offset).collect();
            admin.alter_share_group_offsets(&self.group, &offsets).await.map_err(|error| anyhow!(advised(&error)))?;
        } else if self.execute {
            self.commit(&client, &planned).await?;
        }
        self.write(&planned, is_share_group)
    }

    /// What there is of the group; `None` when there is none yet.
    async fn group(&self, admin: &Admin) -> Result<Option<GroupLag>> {
        let is_there = admin.list_groups().await?.into_iter().any(|listed| listed.group_id == self.group);
        if is_there { offsets_of(admin, &self.group).await.map(Some) } else { Ok(None) }
    }

    async fn plan(&self, admin: &Admin, lag: Option<&GroupLag>) -> Result<Vec<Planned>> {
        let committed: BTreeMap<(String, i32), i64> = lag
            .iter()
            .flat_map(|lag| &lag.partitions)
            .filter_map(|one| Some(((one.topic.clone(), one.partition), one.committed.as_ref()?.offset)))
            .collect();
        let mut topics: Vec<&str> = self.places.iter().map(|place| place.topic.as_str()).collect();
        if self.all_topics {
            topics.extend(committed.keys().map(|(topic, _)| topic.as_str()));
        }
        topics.sort_unstable();
        topics.dedup();
        let target = self.target();
        let mut all = Vec::new();
        for topic in topics {
            let logs = logs(admin, topic, &target).await?;
            for place in self.places.iter().filter(|place| place.topic == topic) {
                let missing = place.partitions.iter().find(|wanted| logs.iter().all(|log| log.partition != **wanted));
                if let Some(missing) = missing {
                    bail!("topic {topic} has no partition {missing}");
                }
            }
            for log in logs {
                let current = committed.get(&(topic.to_owned(), log.partition)).copied();
                let is_meant = match self.all_topics {
                    true => current.is_some(),
                    false => self.places.iter().any(|place| place.has(topic, log.partition)),
                };
                if is_meant {
                    all.extend(planned(topic, &log, current, &target));
                }
            }
        }
        Ok(all)
    }

    fn target(&self) -> Target {
        let ago = self.ago.map(|age| Target::Time(ago(age)));
        let shift = self.shift_by.map(Target::Shift);
        self.to.or(shift).or(ago).unwrap_or(Target::Current)
    }

    async fn commit(&self, client: &Client, planned: &[Planned]) -> Result<()> {
        let offset = |one: &Planned| CommittedOffset {
            topic: one.topic.clone(),
            partition: one.partition,
            offset: one.offset,
            leader_epoch: -1,
            metadata: None,
        };
        let outside = GroupMetadata::outside(&self.group);
        match client.commit_offsets(&outside, planned.iter().map(offset).collect()).await {
            Ok(()) => Ok(()),
            Err(GroupError::NotOfGeneration { code } | GroupError::NotCommitted { code })
                if matches!(code, ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup) =>
            {
                bail!("group {} has members now: stop them first; nothing was changed", self.group)
            }
            Err(error) => Err(error.into()),
        }
    }

    fn write(&self, planned: &[Planned], is_share_group: bool) -> Result<()> {
        let mut stdout = std::io::stdout().lock();
        if self.json {
            let one = |one: &Planned| {
                json!({
                    "topic": one.topic,
                    "partition": one.partition,
                    "committedOffset": one.current,
                    "newOffset": one.offset,
                    "note": one.note,
                })
            };
            let partitions: Vec<Value> = planned.iter().map(one).collect();
            let document = json!({ "group": self.group, "executed": self.execute, "partitions": partitions });
            write_json(&mut stdout, &document)?;
            return Ok(());
        }
        let current = if is_share_group { ">START" } else { ">COMMITTED" };
        let mut table = Table::new(["TOPIC", ">PARTITION", current, ">NEW", "NOTE"]);
        for one in planned {
            let note = one.note.unwrap_or_default().to_owned();
            let numbers = (one.partition.to_string(), or_dash(one.current), one.offset.to_string());
            table.push([one.topic.clone(), numbers.0, numbers.1, numbers.2, note]);
        }
        table.write(&mut stdout)?;
        if !self.execute {
            writeln!(stdout, "\nnothing was changed; add --execute to commit these offsets")?;
        }
        Ok(())
    }
}

/// The logs of a topic's partitions, and what the target comes to in each where the cluster must be asked.
async fn logs(admin: &Admin, topic: &str, target: &Target) -> Result<Vec<Log>> {
    let starts = admin.list_offsets(topic, Offset::Earliest).await?;
    let ends = admin.list_offsets(topic, Offset::Latest).await?;
    let found = match target {
        Target::Time(ms) => Some(admin.list_offsets(topic, Offset::Timestamp(*ms)).await?),
        _ => None,
    };
    let log = |(index, (start, end)): (usize, (&pillion_client::ListedOffset, &pillion_client::ListedOffset))| Log {
        partition: end.partition,
        start: start.offset.unwrap_or(0),
        end: end.offset.unwrap_or(0),
        at_time: found.as_ref().and_then(|found| found.get(index)?.offset),
    };
    Ok(starts.iter().zip(&ends).enumerate().map(log).collect())
}
