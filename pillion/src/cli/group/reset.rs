//! `pillion group reset-offsets`: puts what a group has committed elsewhere. Says what it would do, unless told to do it.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{ArgGroup, Args};
use pillion_client::lag::PartitionLag;
use pillion_client::reset::{Planned, ResetError, Target};
use pillion_client::{Admin, IsolationLevel, reset};
use serde_json::{Value, json};

use super::delete::advised;
use super::lag::{GroupLag, offsets_of};
use super::places::Place;
use crate::cli::client::ClientFlags;
use crate::cli::duration;
use crate::cli::text::{Table, ago, or_dash, time_or_age, write_json};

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
    #[arg(long, value_name = "POSITION", value_parser = parse_target)]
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
    cluster: ClientFlags,
}

impl ResetOffsets {
    pub(super) async fn execute(self) -> Result<()> {
        if let Some(name) = self.group.strip_prefix("pillion-subscription-") {
            bail!(
                "this group has only a copy of a subscription's offsets; use `pillion subscription reset {name} --all-topics --to POSITION`"
            );
        }
        let client = self.cluster.connect().await?;
        let admin = client.admin();
        let lag = self.group(&admin).await?;
        if let Some(lag) = &lag
            && !["Empty", "Dead", ""].contains(&lag.group.state.as_str())
        {
            bail!("group {} has members ({}): stop them first; nothing was changed", self.group, lag.group.state);
        }
        let is_share_group = lag.as_ref().map_or(self.share, |lag| lag.group.is_share_group());
        if self.share && !is_share_group {
            bail!("group {} exists and is not a share group; omit --share, or choose another name", self.group);
        }
        let planned = self.plan(&admin, lag.as_ref().map_or(&[], |lag| &lag.partitions)).await?;
        if planned.is_empty() {
            bail!("the group has no committed offsets for these topics, so there is nothing to reset");
        }
        if self.execute {
            match reset::apply(&client, &self.group, is_share_group, &planned).await {
                Ok(()) => {}
                Err(ResetError::HasMembers) => {
                    bail!("group {} has members now: stop them first; nothing was changed", self.group)
                }
                Err(ResetError::Commit(error)) => return Err(error.into()),
                Err(ResetError::Share(error)) => bail!(advised(&error, &self.group)),
            }
        }
        self.write(&planned, is_share_group)
    }

    /// What there is of the group; `None` when there is none yet.
    async fn group(&self, admin: &Admin) -> Result<Option<GroupLag>> {
        let is_there = admin.list_groups().await?.into_iter().any(|listed| listed.group_id == self.group);
        if !is_there {
            // Unlike the listing, this fails for a group that the ACLs hide.
            admin.group_offsets(&self.group).await?;
        }
        if is_there { offsets_of(admin, &self.group).await.map(Some) } else { Ok(None) }
    }

    async fn plan(&self, admin: &Admin, stored: &[PartitionLag]) -> Result<Vec<Planned>> {
        let mut topics: Vec<&str> = self.places.iter().map(|place| place.topic.as_str()).collect();
        if self.all_topics {
            topics.extend(stored.iter().filter(|one| one.committed.is_some()).map(|one| one.topic.as_str()));
        }
        topics.sort_unstable();
        topics.dedup();
        let (target, mut all) = (self.target(), Vec::new());
        for topic in topics {
            // As in kafka-consumer-groups.sh, the end is the high watermark.
            let plans = reset::plan(admin, topic, target, IsolationLevel::ReadUncommitted, stored).await?;
            let mut named = self.places.iter().filter(|place| place.topic == topic).flat_map(|place| &place.partitions);
            if let Some(missing) = named.find(|partition| **partition as usize >= plans.len()) {
                bail!("topic {topic} has no partition {missing}");
            }
            all.extend(plans.into_iter().flatten().filter(|one| match self.all_topics {
                true => one.current.is_some(),
                false => self.places.iter().any(|place| place.has(topic, one.partition)),
            }));
        }
        Ok(all)
    }

    fn target(&self) -> Target {
        let ago = self.ago.map(|age| Target::Time(ago(age)));
        let shift = self.shift_by.map(Target::Shift);
        self.to.or(shift).or(ago).unwrap_or(Target::Current)
    }

    fn write(&self, planned: &[Planned], is_share_group: bool) -> Result<()> {
        let mut stdout = std::io::stdout().lock();
        if self.json {
            let document =
                json!({ "group": self.group, "executed": self.execute, "partitions": plan_document(planned) });
            return Ok(write_json(&mut stdout, &document)?);
        }
        write_plan(&mut stdout, planned, if is_share_group { ">START" } else { ">COMMITTED" }, self.execute)
    }
}

pub(crate) fn plan_document(planned: &[Planned]) -> Value {
    let one = |one: &Planned| {
        json!({
            "topic": one.topic,
            "partition": one.partition,
            "committedOffset": one.current,
            "newOffset": one.offset,
            "note": one.note,
        })
    };
    planned.iter().map(one).collect()
}

/// `current` is the heading of the offsets before the reset.
pub(crate) fn write_plan(
    out: &mut impl Write,
    planned: &[Planned],
    current: &'static str,
    is_executed: bool,
) -> Result<()> {
    let mut table = Table::new(["TOPIC", ">PARTITION", current, ">NEW", "NOTE"]);
    for one in planned {
        let note = one.note.unwrap_or_default().to_owned();
        let numbers = (one.partition.to_string(), or_dash(one.current), one.offset.to_string());
        table.push([one.topic.clone(), numbers.0, numbers.1, numbers.2, note]);
    }
    table.write(out)?;
    if !is_executed {
        writeln!(out, "\nnothing was changed; add --execute to commit these offsets")?;
    }
    Ok(())
}

pub(crate) fn parse_target(text: &str) -> Result<Target, String> {
    match text {
        "start" | "earliest" => Ok(Target::Start),
        "end" | "latest" => Ok(Target::End),
        "current" => Ok(Target::Current),
        _ => match text.parse::<i64>() {
            Ok(offset) if offset >= 0 => Ok(Target::At(offset)),
            Ok(_) => Err("an offset cannot be negative; use --shift-by to move back".to_owned()),
            Err(_) => time_or_age(text).map(Target::Time).map_err(|_| {
                "expected start, end, current, an offset, or a time such as 2026-01-31T12:00:00Z".to_owned()
            }),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_read_as_people_write_them() {
        for (text, target) in [
            ("start", Target::Start),
            ("latest", Target::End),
            ("7", Target::At(7)),
            ("1970-01-01T00:00:01Z", Target::Time(1_000)),
            ("@5", Target::Time(5)),
        ] {
            assert_eq!(parse_target(text), Ok(target));
        }
        assert!(parse_target("-5").is_err() && parse_target("soon").is_err());
    }
}
