//! Consumer groups: a list, and one of them with its members and its lag.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use pillion_broker::BrokerObserver;
use pillion_client::{CommittedOffset, Offset};
use serde::Deserialize;
use serde_json::json;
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
    let (total, rows) = match api.watched.broker() {
        Some(broker) => memory.run_blocking(move || own_page(&broker, &page, rows)).await??,
        None => {
            let all = api.cluster.get().await?.admin().list_groups().await?;
            let (total, shown) = page.of(all, |group| &group.group_id);
            let groups = shown.iter().map(|group| {
                json!({
                    "name": group.group_id,
                    "state": group.state,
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
    let total = broker.visit_groups(&page.filter(), page.skip, TOPICS_OF_GROUP, &mut |group, protocol_type| {
        if rows.len() == page.limit() {
            return ControlFlow::Break(());
        }
        rows.push(&json!({
            "name": group.name,
            "state": group.state,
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
    let admin = api.cluster.get().await?.admin();
    let mut group = admin.describe_group(&asked.name).await?;
    let (member_count, bytes_max) = (group.members.len(), memory.bytes() / 10);
    let members = std::mem::take(&mut group.members).into_iter().take(SHOWN_MAX).map(|member| {
        let assigned = member.assigned.iter().take(SHOWN_MAX);
        json!({
            "id": member.member_id,
            "instanceId": member.instance_id,
            "clientId": member.client_id,
            "host": member.client_host,
            "assigned": assigned.map(|one| format!("{}-{}", one.topic, one.partition)).collect::<Vec<_>>(),
        })
    });
    let members = Rows::new(bytes_max).filled(members);
    let committed = admin.group_offsets(&asked.name).await?;
    if group.state == "Dead" && committed.is_empty() {
        return Err(ApiError::missing("the consumer group does not exist"));
    }
    let summary = json!({
        "name": group.group_id,
        "state": group.state,
        "protocol": group.protocol,
        "protocolType": group.protocol_type,
        "memberCount": member_count,
    });
    Ok(respond(summary, [("members", members), ("topics", topics(&api, &memory, committed, bytes_max).await)]))
}

/// Handles `/api/topic/groups`: the groups that have committed offsets in a topic.
pub(super) async fn of_topic(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(Asked { name: topic }): Query<Asked>,
) -> Result<Response, ApiError> {
    let mut rows = Rows::new(memory.bytes() / 8);
    let Some(broker) = api.watched.broker() else { return of_remote_topic(&api, &memory, &topic, rows).await };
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
        let Ok(mut committed) = admin.group_offsets(&group.group_id).await else { continue };
        unchecked -= 1;
        committed.retain(|one| one.topic == topic);
        if committed.is_empty() {
            continue;
        }
        let lag: Option<i64> = positions(api, memory, &committed, deadline).await.iter().map(|(_, lag)| *lag).sum();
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
    let topic = offsets.first().map_or("", |first| &first.topic);
    let Ok(client) = api.cluster.for_topic(topic).await else { return vec![(None, None); offsets.len()] };
    let list = async |offset| -> HashMap<i32, i64> {
        let listed = client.admin().list_offsets_seen(topic, offset).await.unwrap_or_default();
        listed.iter().filter_map(|one| Some((one.partition, one.offset?))).collect()
    };
    let (starts, ends) = (list(Offset::Earliest).await, list(Offset::Latest).await);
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
