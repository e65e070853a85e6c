//! `pillion group describe`: members, and how far the group has read of each partition.

use std::io::Write;

use anyhow::Result;
use clap::Args;
use pillion_client::lag::PartitionLag;
use pillion_client::{GroupEpochs, GroupMember, TopicPartition};
use serde_json::{Value, json};

use super::lag::{GroupLag, lag_counter, lag_of};
use crate::cli::client::ClientFlags;
use crate::cli::text::{Table, counted, escaped, or_dash, write_json};

/// Show a group's members, and its offsets and lag by partition
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion group describe billing
  pillion group describe billing audit --json

LAG is 0 when the group has read every record. Otherwise it is END minus COMMITTED, a difference
of offsets that includes transaction markers, aborted records and compacted records. It counts
from the partition's start if nothing is committed, or if the committed offset has been deleted.
For a share group, every record before START is finished, and LAG counts the unfinished offsets
from START to END.")]
pub(super) struct Describe {
    /// Group names
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl Describe {
    pub(super) async fn execute(self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let (admin, counter) = (client.admin(), lag_counter(&client));
        let mut described = Vec::with_capacity(self.groups.len());
        for group in &self.groups {
            described.push(lag_of(&admin, &counter, group).await?);
        }
        let mut stdout = std::io::stdout().lock();
        if self.json {
            write_json(&mut stdout, &Value::from_iter(described.iter().map(document)))?;
            return Ok(());
        }
        for (number, group) in described.iter().enumerate() {
            if number > 0 {
                writeln!(stdout)?;
            }
            write_group(&mut stdout, group)?;
        }
        Ok(())
    }
}

fn write_group(out: &mut impl Write, lag: &GroupLag) -> Result<()> {
    let group = &lag.group;
    let protocol = if group.protocol.is_empty() { String::new() } else { format!("  {}", escaped(&group.protocol)) };
    let members = match lag.are_members_hidden {
        true => "members not shown: not a consumer group".to_owned(),
        false => counted(group.members.len(), "member"),
    };
    let epochs =
        group.epochs.map(|GroupEpochs { group, assignment }| format!("  epoch {group}, assignment epoch {assignment}"));
    let epochs = epochs.unwrap_or_default();
    writeln!(
        out,
        "group {}  {}{protocol}  {members}{epochs}  type {}  coordinator {}  lag {}",
        escaped(&group.group_id),
        escaped(&group.state),
        escaped(&lag.kind),
        group.coordinator,
        lag.total()
    )?;
    if group.is_share_group() {
        return write_share_group(out, lag);
    }
    if !lag.partitions.is_empty() {
        let mut table = Table::new(["TOPIC", ">PARTITION", ">COMMITTED", ">END", ">LAG", "MEMBER", "HOST"]);
        for one in &lag.partitions {
            let member = lag.member_of(one);
            table.push([
                one.topic.clone(),
                one.partition.to_string(),
                or_dash(one.committed),
                or_dash(one.end),
                or_dash(one.lag()),
                or_dash(member.map(name)),
                or_dash(member.map(|member| &member.client_host)),
            ]);
        }
        table.write(out)?;
    }
    write_members(out, &group.members)?;
    let idle: Vec<String> =
        group.members.iter().filter(|member| member.assigned.is_empty()).map(|member| escaped(name(member))).collect();
    if !idle.is_empty() {
        writeln!(out, "members without partitions: {}", idle.join(", "))?;
    }
    Ok(())
}

fn write_share_group(out: &mut impl Write, lag: &GroupLag) -> Result<()> {
    if !lag.partitions.is_empty() {
        let mut table = Table::new(["TOPIC", ">PARTITION", ">START", ">END", ">LAG", ">MEMBERS"]);
        for one in &lag.partitions {
            table.push([
                one.topic.clone(),
                one.partition.to_string(),
                or_dash(one.committed),
                or_dash(one.end),
                or_dash(one.lag()),
                lag.members_of(one).count().to_string(),
            ]);
        }
        table.write(out)?;
    }
    if !lag.group.members.is_empty() {
        let mut table = Table::new(["MEMBER", "CLIENT", "HOST", ">EPOCH", "ASSIGNED"]);
        for member in &lag.group.members {
            table.push([
                member.member_id.clone(),
                member.client_id.clone(),
                member.client_host.clone(),
                or_dash(member.reconciliation.as_ref().map(|state| state.epoch)),
                places(&member.assigned),
            ]);
        }
        table.write(out)?;
    }
    Ok(())
}

/// Members of the newer protocol, each on its own way to its target; those of the classic one stand in the table above.
fn write_members(out: &mut impl Write, members: &[GroupMember]) -> Result<()> {
    let reconciling: Vec<_> = members.iter().filter_map(|one| Some((one, one.reconciliation.as_ref()?))).collect();
    if reconciling.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(["MEMBER", "CLIENT", "HOST", ">EPOCH", "ASSIGNED", "TARGET"]);
    for (member, way) in &reconciling {
        table.push([
            name(member).to_owned(),
            member.client_id.clone(),
            member.client_host.clone(),
            way.epoch.to_string(),
            places(&member.assigned),
            places(&way.target),
        ]);
    }
    table.write(out)?;
    let classic = reconciling.iter().filter(|(_, way)| way.speaks_classic == Some(true));
    let classic: Vec<String> = classic.map(|(member, _)| escaped(name(member))).collect();
    if !classic.is_empty() {
        writeln!(out, "members on the classic protocol: {}", classic.join(", "))?;
    }
    Ok(())
}

/// Partitions as Kafka's tool has them: `orders:0,2;payments:1`.
fn places(held: &[TopicPartition]) -> String {
    let mut text = String::new();
    let mut topic = None;
    for one in held {
        let separator = if topic == Some(&one.topic) {
            ",".to_owned()
        } else {
            format!("{}{}:", if text.is_empty() { "" } else { ";" }, one.topic)
        };
        text.push_str(&format!("{separator}{}", one.partition));
        topic = Some(&one.topic);
    }
    if text.is_empty() { "-".to_owned() } else { text }
}

/// What a member is told by: its fixed identity, else the id its coordinator gave it.
fn name(member: &GroupMember) -> &str {
    member.instance_id.as_deref().unwrap_or(&member.member_id)
}

fn document(lag: &GroupLag) -> Value {
    let group = &lag.group;
    let member = |member: &GroupMember| {
        let way = member.reconciliation.as_ref();
        json!({
            "id": member.member_id,
            "instanceId": member.instance_id,
            "clientId": member.client_id,
            "host": member.client_host,
            "assigned": places_document(&member.assigned),
            "epoch": way.map(|way| way.epoch),
            "target": way.map(|way| places_document(&way.target)),
            "subscribedTopics": way.map(|way| &way.topics),
            "subscribedPattern": way.and_then(|way| way.pattern.as_ref()),
            "speaksClassic": way.and_then(|way| way.speaks_classic),
        })
    };
    let partition = |one: &PartitionLag| {
        let offset = one.committed;
        json!({
            "topic": one.topic,
            "partition": one.partition,
            "committedOffset": offset.filter(|_| !group.is_share_group()),
            "startOffset": offset.filter(|_| group.is_share_group()),
            "committedMetadata": one.metadata,
            "logStartOffset": one.start,
            "endOffset": one.end,
            "lag": one.lag(),
            "member": lag.member_of(one).map(|member| &member.member_id),
            "members": lag.members_of(one).map(|member| &member.member_id).collect::<Vec<_>>(),
        })
    };
    json!({
        "group": group.group_id,
        "state": group.state,
        "type": lag.kind,
        "protocolType": group.protocol_type,
        "protocol": group.protocol,
        "coordinator": group.coordinator,
        "lag": lag.total(),
        "epoch": group.epochs.map(|epochs| epochs.group),
        "assignmentEpoch": group.epochs.map(|epochs| epochs.assignment),
        "members": if lag.are_members_hidden { Value::Null } else { group.members.iter().map(member).collect() },
        "partitions": lag.partitions.iter().map(partition).collect::<Vec<_>>(),
    })
}

fn places_document(held: &[TopicPartition]) -> Value {
    held.iter().map(|one| json!({ "topic": one.topic, "partition": one.partition })).collect()
}
