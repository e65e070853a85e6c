//! One group with its members, offsets and lag, read through Kafka's protocol.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use pillion_client::lag::{PartitionLag, add_all_partitions, check_caught_up, stored_offsets, topics_read};
use pillion_client::{AclOperation, Admin, ErrorCode, GroupDescription, GroupMember, TopicPartition};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Api;
use super::error::ApiError;
use super::rows::{Rows, respond};
use crate::memory::Reservation;

/// The time that a request may spend on finding out whether only transaction markers are left for a group.
const PROBE_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
pub(super) struct Named {
    name: String,
}

/// A group and its stored offsets, by the topics that it reads.
pub(super) struct Group {
    pub(super) description: GroupDescription,
    pub(super) topics: BTreeMap<String, Vec<PartitionLag>>,
}

impl Group {
    pub(super) async fn read(admin: &Admin, name: &str) -> Result<Self, ApiError> {
        let description = admin.describe_group(name).await?;
        let stored = stored_offsets(admin, name, description.is_share_group()).await?;
        if description.state == "Dead" && !description.is_share_group() && stored.is_empty() {
            return Err(ApiError::missing("the consumer group does not exist"));
        }
        Ok(Self { topics: topics_read(&description, stored), description })
    }

    /// Passes each topic's partitions with their lag to `visit`, and returns the sum. A topic that no longer exists
    /// has no end offsets and no lag, and one that the user may not describe is omitted.
    pub(super) async fn measure(
        &mut self,
        api: &Api,
        memory: &Reservation,
        mut visit: impl FnMut(&str, &[PartitionLag]),
    ) -> Result<i64, ApiError> {
        let deadline = Instant::now() + PROBE_TIME_MAX;
        let mut lag = 0_i64;
        for (topic, mut partitions) in std::mem::take(&mut self.topics) {
            let described = api.cluster.for_leader().await?.admin().describe_topics(std::slice::from_ref(&topic)).await;
            match described.map(|topics| topics.first().map_or(0, |topic| topic.partitions.len())) {
                Ok(count) => {
                    let client = api.cluster.for_known_topic(&topic, count).await?;
                    add_all_partitions(&client.admin(), &self.description, &topic, count, &mut partitions).await?;
                    if !self.description.is_share_group() {
                        let counter = client.record_counter((memory.bytes() / 16).min(1 << 20));
                        let _ = tokio::time::timeout_at(deadline, check_caught_up(&counter, &mut partitions)).await;
                    }
                }
                Err(error) => match error.error_code() {
                    Some(ErrorCode::UnknownTopicOrPartition) => {}
                    Some(ErrorCode::TopicAuthorizationFailed) => continue,
                    _ => return Err(error.into()),
                },
            }
            lag = partitions.iter().filter_map(PartitionLag::lag).fold(lag, i64::saturating_add);
            visit(&topic, &partitions);
        }
        Ok(lag)
    }
}

/// Handles `/api/group`.
pub(super) async fn describe(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(Named { name }): Query<Named>,
) -> Result<Response, ApiError> {
    let mut group = Group::read(&api.cluster.for_leader().await?.admin(), &name).await?;
    let bytes_max = memory.bytes() / 10;
    let member_count = group.description.members.len();
    let members = std::mem::take(&mut group.description.members).into_iter().map(|member| member_json(&member));
    let members = Rows::new(bytes_max).filled(members);
    let mut topics = Rows::new(bytes_max);
    let mut topic_count = 0;
    let mut uncommitted = 0;
    let add_topic = |topic: &str, partitions: &[PartitionLag]| {
        topic_count += 1;
        let without_commit = partitions.iter().filter(|one| one.committed.is_none());
        uncommitted += without_commit.filter_map(PartitionLag::lag).sum::<i64>();
        let rows = Rows::new(bytes_max).filled(partitions.iter().map(partition_json));
        let _ = topics.push_nested(&json!({ "name": topic }), "partitions", rows);
    };
    let lag = group.measure(&api, &memory, add_topic).await?;
    let group = group.description;
    let summary = json!({
        "name": group.group_id,
        "state": group.state,
        "type": group.kind(),
        "epoch": group.epochs.map(|epochs| epochs.group),
        "assignmentEpoch": group.epochs.map(|epochs| epochs.assignment),
        "protocol": group.protocol,
        "protocolType": group.protocol_type,
        "memberCount": member_count,
        "topicCount": topic_count,
        "lag": lag,
        "uncommitted": uncommitted,
        "mayReset": AclOperation::Read.is_among(group.operations),
    });
    Ok(respond(summary, [("members", members), ("topics", topics)]))
}

fn partition_json(one: &PartitionLag) -> Value {
    let mut row =
        json!({ "partition": one.partition, "committed": null, "start": one.start, "end": one.end, "lag": one.lag() });
    row[if one.is_shared { "startOffset" } else { "committed" }] = one.committed.into();
    row
}

fn member_json(member: &GroupMember) -> Value {
    let names = |partitions: &[TopicPartition]| -> Vec<_> { partitions.iter().map(ToString::to_string).collect() };
    let state = member.reconciliation.as_ref();
    json!({
        "id": member.member_id,
        "instanceId": member.instance_id,
        "clientId": member.client_id,
        "host": member.client_host,
        "assigned": names(&member.assigned),
        "epoch": state.map(|state| state.epoch),
        "target": state.map(|state| names(&state.target)),
        "speaksClassic": state.and_then(|state| state.speaks_classic),
    })
}
