//! Consumer groups and share groups: a list, and one of them with its members and its lag.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use pillion_broker::BrokerObserver;
use pillion_client::{CommittedOffset, GroupMember, Offset, ShareOffset, TopicPartition};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::error::ApiError;
use super::rows::{Rows, respond};
use super::{Api, Page};
use crate::memory::Reservation;

/// Topics of a group that count towards its lag in the list.
const TOPICS_OF_GROUP: usize = 1_000;
/// Topics and members shown of one group.
const SHOWN_MAX: usize = 500;
/// The time that a request may spend on finding out which partitions a group has read completely.
const PROBE_TIME_MAX: Duration = Duration::from_secs(5);

/// Which group.
#[derive(Debug, Deserialize)]
pub(super) struct Asked {
    name: String,
}

/// Answers `/api/groups`.
pub(super) async fn list(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(page): Query<Page>,
) -> Result<Response, ApiError> {
    let (skip, rows) = (page.skip, Rows::new(memory.bytes() / 3));
    // A follower runs no coordinators.
    let (total, rows) = match api.watched.broker().filter(|_| !api.watched.is_follower()) {
        Some(broker) => memory.run_blocking(move || own_page(&broker, &page, rows)).await??,
        None => {
            let all = api.cluster.for_leader().await?.admin().list_groups().await?;
            let (total, shown) = page.of(all, |group| &group.group_id);
            let groups = shown.iter().map(|group| {
                json!({
                    "name": group.group_id,
                    "state": group.state,
                    // Brokers that report no type have only classic groups.
                    "type": if group.kind.is_empty() { "classic" } else { &group.kind },
                    "protocolType": group.protocol_type,
                    "members": null,
                    "topics": null,
                    "lag": null,
                })
            });
            (total, rows.filled(groups))
        }
    };
    Ok(respond(json!({ "total": total, "skip": skip }), [("groups", rows)]))
}

/// A page of the groups of the broker in this process, and the number of matches.
fn own_page(broker: &BrokerObserver, page: &Page, mut rows: Rows) -> Result<(usize, Rows), ApiError> {
    let total =
        broker.visit_typed_groups(&page.filter(), page.skip, TOPICS_OF_GROUP, &mut |group, protocol_type, kind| {
            if rows.len() == page.limit() {
                return ControlFlow::Break(());
            }
            rows.push(&json!({
                "name": group.name,
                "state": group.state,
                "type": kind,
                "protocolType": protocol_type,
                "members": group.members,
                "topics": group.topics.len(),
                "lag": group.topics.iter().map(|topic| topic.lag).sum::<u64>(),
            }))
        });
    Ok((total.ok_or_else(ApiError::stopped)?, rows))
}

/// Answers `/api/group`.
pub(super) async fn describe(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(asked): Query<Asked>,
) -> Result<Response, ApiError> {
    let admin = api.cluster.for_leader().await?.admin();
    let mut group = admin.describe_group(&asked.name).await?;
    let (member_count, bytes_max) = (group.members.len(), memory.bytes() / 10);
    let members = std::mem::take(&mut group.members).into_iter().take(SHOWN_MAX).map(|member| member_json(&member));
    let members = Rows::new(bytes_max).filled(members);
    let topics = if group.is_share_group() {
        share_topics(&api, &admin.share_group_offsets(&asked.name).await?, bytes_max).await
    } else {
        let committed = admin.group_offsets(&asked.name).await?;
        if group.state == "Dead" && committed.is_empty() {
            return Err(ApiError::missing("the consumer group does not exist"));
        }
        topics(&api, &memory, committed, bytes_max).await
    };
    let summary = json!({
        "name": group.group_id,
        "state": group.state,
        "type": group.kind(),
        "epoch": group.epochs.map(|epochs| epochs.group),
        "assignmentEpoch": group.epochs.map(|epochs| epochs.assignment),
        "protocol": group.protocol,
        "protocolType": group.protocol_type,
        "memberCount": member_count,
    });
    Ok(respond(summary, [("members", members), ("topics", topics)]))
}

fn member_json(member: &GroupMember) -> Value {
    let names = |partitions: &[TopicPartition]| -> Vec<_> {
        partitions.iter().take(SHOWN_MAX).map(ToString::to_string).collect()
    };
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

/// A share group's start offsets and lag by topic.
async fn share_topics(api: &Api, offsets: &[ShareOffset], bytes_max: usize) -> Rows {
    let mut topics = Rows::new(bytes_max);
    for offsets in offsets.chunk_by(|one, other| one.topic == other.topic).take(SHOWN_MAX) {
        let ends = list_offsets(api, &offsets[0].topic, Offset::Latest).await;
        let partitions = offsets.iter().map(|one| {
            let (start, end) = (one.start_offset, ends.get(&one.partition));
            let lag = one.lag.or_else(|| Some(end?.saturating_sub(start?).max(0)));
            json!({ "partition": one.partition, "committed": null, "startOffset": start, "end": end, "lag": lag })
        });
        let partitions = Rows::new(bytes_max).filled(partitions);
        if topics.push_nested(&json!({ "name": offsets[0].topic }), "partitions", partitions).is_break() {
            break;
        }
    }
    topics
}

/// A topic's offsets by partition; none if they cannot be listed.
async fn list_offsets(api: &Api, topic: &str, offset: Offset) -> HashMap<i32, i64> {
    let Ok(client) = api.cluster.for_topic(topic).await else { return HashMap::new() };
    let listed = client.admin().list_offsets_seen(topic, offset).await.unwrap_or_default();
    listed.iter().filter_map(|one| Some((one.partition, one.offset?))).collect()
}

/// Handles `/api/topic/groups`: the groups that have committed offsets in a topic.
pub(super) async fn of_topic(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(Asked { name: topic }): Query<Asked>,
) -> Result<Response, ApiError> {
    let mut rows = Rows::new(memory.bytes() / 8);
    let broker = api.watched.broker().filter(|_| !api.watched.is_follower());
    let Some(broker) = broker else { return of_remote_topic(&api, &memory, &topic, rows).await };
    let visit = move || {
        let total = broker.visit_groups(&|_| true, 0, TOPICS_OF_GROUP, &mut |group, _| {
            let Some(read) = group.topics.iter().find(|read| read.topic == topic) else {
                return ControlFlow::Continue(());
            };
            rows.push(&json!({ "name": group.name, "state": group.state, "members": group.members, "lag": read.lag }))
        });
        total.map(|_| respond(json!({ "unchecked": 0 }), [("groups", rows)]))
    };
    memory.run_blocking(visit).await?.ok_or_else(ApiError::stopped)
}

/// Another cluster has to be asked for each group's offsets. `unchecked` counts the groups for which there was no time.
async fn of_remote_topic(api: &Api, memory: &Reservation, topic: &str, mut rows: Rows) -> Result<Response, ApiError> {
    let admin = api.cluster.for_topic(topic).await?.admin();
    let mut groups = admin.list_groups().await?;
    let mut unchecked = groups.len();
    groups.truncate(SHOWN_MAX);
    groups.shrink_to_fit();
    let deadline = Instant::now() + PROBE_TIME_MAX;
    for group in groups.iter().take_while(|_| Instant::now() < deadline) {
        let lags: Vec<Option<i64>> = if group.kind == "share" {
            let Ok(offsets) = admin.share_group_offsets(&group.group_id).await else { continue };
            offsets.iter().filter(|one| one.topic == topic).map(|one| one.lag).collect()
        } else {
            let Ok(mut committed) = admin.group_offsets(&group.group_id).await else { continue };
            committed.retain(|one| one.topic == topic);
            positions(api, memory, &committed, deadline).await.into_iter().map(|(_, lag)| lag).collect()
        };
        unchecked -= 1;
        if lags.is_empty() {
            continue;
        }
        let lag: Option<i64> = lags.into_iter().sum();
        if rows.push(&json!({ "name": group.group_id, "state": group.state, "members": null, "lag": lag })).is_break() {
            break;
        }
    }
    Ok(respond(json!({ "unchecked": unchecked }), [("groups", rows)]))
}

/// The group's committed offsets by topic. End offsets and lag are null for topics that no longer exist.
async fn topics(api: &Api, memory: &Reservation, mut committed: Vec<CommittedOffset>, bytes_max: usize) -> Rows {
    committed.sort_unstable_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
    let mut topics = Rows::new(bytes_max);
    let by_topic: Vec<_> = committed.chunk_by(|one, other| one.topic == other.topic).take(SHOWN_MAX).collect();
    let deadline = Instant::now() + PROBE_TIME_MAX;
    for offsets in by_topic {
        let positions = positions(api, memory, offsets, deadline).await;
        let partitions = offsets.iter().zip(positions).map(|(committed, (end, lag))| {
            json!({ "partition": committed.partition, "committed": committed.offset, "end": end, "lag": lag })
        });
        let partitions = Rows::new(bytes_max).filled(partitions);
        if topics.push_nested(&json!({ "name": offsets[0].topic }), "partitions", partitions).is_break() {
            break;
        }
    }
    topics
}

/// The end offset and the lag for each of a topic's committed offsets. The lag is a difference of offsets, or 0 if only
/// transaction markers and aborted records remain. That is not checked after `deadline`.
async fn positions(
    api: &Api,
    memory: &Reservation,
    offsets: &[CommittedOffset],
    deadline: Instant,
) -> Vec<(Option<i64>, Option<i64>)> {
    let Some(topic) = offsets.first().map(|first| first.topic.as_str()) else { return Vec::new() };
    let Ok(client) = api.cluster.for_topic(topic).await else { return vec![(None, None); offsets.len()] };
    let starts = list_offsets(api, topic, Offset::Earliest).await;
    let ends = list_offsets(api, topic, Offset::Latest).await;
    let unread: Vec<_> = offsets
        .iter()
        .filter_map(|one| {
            Some((one.partition, one.offset.max(*starts.get(&one.partition)?)..*ends.get(&one.partition)?))
        })
        .collect();
    let counter = client.record_counter((memory.bytes() / 16).min(1 << 20));
    let probed = tokio::time::timeout_at(deadline, counter.caught_up(topic, &unread)).await;
    let caught_up = probed.ok().and_then(Result::ok).unwrap_or_default();
    let position = |committed: &CommittedOffset| {
        let end = ends.get(&committed.partition).copied();
        let is_caught_up = caught_up.binary_search(&committed.partition).is_ok();
        (end, end.map(|end| if is_caught_up { 0 } else { end.saturating_sub(committed.offset).max(0) }))
    };
    offsets.iter().map(position).collect()
}
