//! How far a group has read, partition by partition, and how far it is behind.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use pillion_client::lag::{PartitionLag, add_all_partitions, check_caught_up, stored_offsets, topics_read};
use pillion_client::{Admin, Client, ErrorCode, GroupDescription, GroupMember, RecordCounter};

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
    /// In the order of topics and partitions: every partition of the topics that the group reads.
    pub(crate) partitions: Vec<PartitionLag>,
    /// The indexes of each partition's members. Only a share group has several.
    readers: BTreeMap<(String, i32), Vec<usize>>,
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
        self.readers
            .get(&(partition.topic.clone(), partition.partition))
            .into_iter()
            .flatten()
            .map(|index| &self.group.members[*index])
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
        check_caught_up(counter, partitions).await;
    }
    Ok(lag)
}

/// A group's members and offsets, without reading any records.
///
/// # Errors
/// When there is no such group, or the cluster does not respond.
pub(super) async fn offsets_of(admin: &Admin, group_id: &str) -> Result<GroupLag> {
    let (group, are_members_hidden) = described(admin, group_id).await?;
    let stored = stored_offsets(admin, group_id, group.is_share_group()).await?;
    if group.state == "Dead" && group.members.is_empty() && stored.is_empty() {
        bail!("group {group_id} does not exist; `pillion group list` lists the groups");
    }
    let mut readers: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, member) in group.members.iter().enumerate() {
        for held in &member.assigned {
            readers.entry((held.topic.clone(), held.partition)).or_default().push(index);
        }
    }
    let mut partitions = Vec::new();
    for (topic, mut of_topic) in topics_read(&group, stored) {
        // Listing the offsets of a deleted topic would wait for it to appear.
        match admin.describe_topics(std::slice::from_ref(&topic)).await {
            Ok(described) => {
                let count = described.first().map_or(0, |described| described.partitions.len());
                add_all_partitions(admin, &group, &topic, count, &mut of_topic).await?;
            }
            Err(error) if error.error_code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            Err(error) => return Err(error.into()),
        }
        partitions.append(&mut of_topic);
    }
    let kind = if are_members_hidden { group.protocol.clone() } else { group.kind().to_owned() };
    Ok(GroupLag { group, kind, are_members_hidden, partitions, readers })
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
        operations: i32::MIN,
    };
    Ok((group, true))
}
