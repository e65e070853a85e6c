//! How far a group has read, partition by partition, and how far it is behind.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use pillion_client::{
    Admin, AdminError, Client, CommittedOffset, ErrorCode, GroupDescription, GroupMember, Offset, RecordCounter,
    ShareOffset,
};

/// The most groups whose lag one command queries. Each takes several requests.
pub(crate) const GROUPS_MAX: usize = 200;

/// A group's members, and what it has read.
pub(crate) struct GroupLag {
    /// State and members.
    pub(crate) group: GroupDescription,
    /// `classic`, `consumer`, `share`, or what else the cluster lists it as.
    pub(crate) kind: String,
    /// Whether its members cannot be described, as those of a streams group.
    pub(crate) are_members_hidden: bool,
    /// In the order of topics and partitions: all that is committed or assigned.
    pub(crate) partitions: Vec<PartitionLag>,
}

/// One partition that a group has committed or that a member reads.
pub(crate) struct PartitionLag {
    /// The topic's name.
    pub(crate) topic: String,
    /// The partition's number.
    pub(crate) partition: i32,
    /// The committed offset, or a share group's start offset.
    pub(crate) committed: Option<CommittedOffset>,
    /// The log start offset; `None` when the topic is gone.
    pub(crate) start: Option<i64>,
    /// The high watermark; `None` when the topic is gone.
    pub(crate) end: Option<i64>,
    /// The indexes of the members that read it. Only a share group has several.
    members: Vec<usize>,
    /// The lag where it is not a difference of offsets: a share group's, or 0 if only transaction markers and aborted
    /// records follow the committed offset.
    known_lag: Option<i64>,
}

impl PartitionLag {
    /// 0 if no record is left to read, and otherwise the offsets up to the end; `None` when nothing is committed or the
    /// topic is gone.
    pub(crate) fn lag(&self) -> Option<i64> {
        if self.known_lag.is_some() {
            return self.known_lag;
        }
        Some((self.end? - self.committed.as_ref()?.offset).max(0))
    }
}

impl GroupLag {
    /// Over all partitions.
    pub(crate) fn total(&self) -> i64 {
        self.partitions.iter().filter_map(PartitionLag::lag).sum()
    }

    /// A member, if the partition has one.
    pub(crate) fn member_of(&self, partition: &PartitionLag) -> Option<&GroupMember> {
        self.members_of(partition).next()
    }

    /// All members that read the partition.
    pub(crate) fn members_of(&self, partition: &PartitionLag) -> impl Iterator<Item = &GroupMember> {
        partition.members.iter().map(|index| &self.group.members[*index])
    }
}

/// A counter for [`lag_of`], to be shared between groups.
pub(crate) fn lag_counter(client: &Client) -> RecordCounter {
    client.record_counter(1 << 20).with_fetches_max(16)
}

/// A group's members, offsets and lag.
///
/// # Errors
/// As [`offsets_of`].
pub(crate) async fn lag_of(admin: &Admin, counter: &RecordCounter, group_id: &str) -> Result<GroupLag> {
    let mut lag = offsets_of(admin, group_id).await?;
    if lag.group.is_share_group() {
        return Ok(lag);
    }
    for partitions in lag.partitions.chunk_by_mut(|one, next| one.topic == next.topic) {
        let unread =
            |one: &PartitionLag| Some((one.partition, one.committed.as_ref()?.offset.max(one.start?)..one.end?));
        let ranges: Vec<_> = partitions.iter().filter_map(unread).collect();
        // Without permission to read the topic, the lag stays a difference of offsets.
        let caught_up = counter.caught_up(&partitions[0].topic, &ranges).await.unwrap_or_default();
        for one in partitions.iter_mut().filter(|one| caught_up.binary_search(&one.partition).is_ok()) {
            one.known_lag = Some(0);
        }
    }
    Ok(lag)
}

/// A group's members and offsets, without reading any records.
///
/// # Errors
/// When there is no such group, or the cluster does not respond.
pub(super) async fn offsets_of(admin: &Admin, group_id: &str) -> Result<GroupLag> {
    let (group, are_members_hidden) = described(admin, group_id).await?;
    let (committed, shared) = match group.is_share_group() {
        true => (Vec::new(), admin.share_group_offsets(group_id).await?),
        false => (admin.group_offsets(group_id).await?, Vec::new()),
    };
    if group.state == "Dead" && group.members.is_empty() && committed.is_empty() {
        bail!("group {group_id} does not exist; `pillion group list` lists the groups");
    }
    let mut found: BTreeMap<(String, i32), PartitionLag> = BTreeMap::new();
    let entry = |topic: &str, partition| PartitionLag {
        topic: topic.to_owned(),
        partition,
        committed: None,
        start: None,
        end: None,
        members: Vec::new(),
        known_lag: None,
    };
    for offset in committed {
        let place = (offset.topic.clone(), offset.partition);
        let one = found.entry(place).or_insert_with(|| entry(&offset.topic, offset.partition));
        one.committed = Some(offset);
    }
    for ShareOffset { topic, partition, start_offset, lag, .. } in shared {
        let committed = start_offset.map(|offset| CommittedOffset {
            topic: topic.clone(),
            partition,
            offset,
            leader_epoch: -1,
            metadata: None,
        });
        let one = PartitionLag { committed, known_lag: lag, ..entry(&topic, partition) };
        found.insert((topic, partition), one);
    }
    for (index, member) in group.members.iter().enumerate() {
        for held in &member.assigned {
            let place = (held.topic.clone(), held.partition);
            found.entry(place).or_insert_with(|| entry(&held.topic, held.partition)).members.push(index);
        }
    }
    let mut partitions: Vec<PartitionLag> = found.into_values().collect();
    add_logs(admin, &mut partitions).await?;
    let kind = if are_members_hidden { group.protocol.clone() } else { group.kind().to_owned() };
    Ok(GroupLag { group, kind, are_members_hidden, partitions })
}

/// State and members; of a group that is none of consumers, what the list of groups tells.
async fn described(admin: &Admin, group_id: &str) -> Result<(GroupDescription, bool)> {
    let error = match admin.describe_group(group_id).await {
        Ok(group) => return Ok((group, false)),
        Err(error) => error,
    };
    if error.error_code() != Some(ErrorCode::GroupIdNotFound) {
        return Err(error.into());
    }
    let listed = admin.list_groups().await?.into_iter().find(|listed| listed.group_id == group_id);
    let listed =
        listed.with_context(|| format!("group {group_id} does not exist; `pillion group list` lists the groups"))?;
    let group = GroupDescription {
        group_id: listed.group_id,
        state: listed.state,
        protocol_type: listed.protocol_type,
        protocol: listed.kind,
        coordinator: listed.coordinator,
        members: Vec::new(),
        epochs: None,
    };
    Ok((group, true))
}

/// Where the logs begin and end; a topic that is gone has neither.
async fn add_logs(admin: &Admin, partitions: &mut [PartitionLag]) -> Result<()> {
    let mut logs: BTreeMap<String, Option<Bounds>> = BTreeMap::new();
    for partition in partitions {
        if !logs.contains_key(&partition.topic) {
            let bounds = bounds(admin, &partition.topic).await?;
            logs.insert(partition.topic.clone(), bounds);
        }
        let Some(Some(Bounds { starts, ends })) = logs.get(&partition.topic) else { continue };
        let at = |offsets: &[Option<i64>]| *usize::try_from(partition.partition).ok().and_then(|at| offsets.get(at))?;
        (partition.start, partition.end) = (at(starts), at(ends));
    }
    Ok(())
}

/// Log start offsets and high watermarks of a topic's partitions.
struct Bounds {
    starts: Vec<Option<i64>>,
    ends: Vec<Option<i64>>,
}

/// Those of a topic; `None` when it is gone.
async fn bounds(admin: &Admin, topic: &str) -> Result<Option<Bounds>, AdminError> {
    let is_gone = |code: Option<ErrorCode>| code == Some(ErrorCode::UnknownTopicOrPartition);
    match admin.describe_topics(&[topic.to_owned()]).await {
        Ok(_) => {}
        Err(error) if is_gone(error.error_code()) => return Ok(None),
        Err(error) => return Err(error),
    }
    let offsets = |listed: Vec<pillion_client::ListedOffset>| listed.into_iter().map(|one| one.offset).collect();
    let starts = admin.list_offsets_seen(topic, Offset::Earliest).await?;
    let ends = admin.list_offsets_seen(topic, Offset::Latest).await?;
    Ok(Some(Bounds { starts: offsets(starts), ends: offsets(ends) }))
}
