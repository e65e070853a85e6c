//! Consumer groups and share groups: a list, and one of them with its members and its lag.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use pillion_broker::BrokerObserver;
use pillion_client::lag::{PartitionLag, add_log_ranges, check_caught_up, stored_offsets};
use pillion_client::{GroupMember, Offset, TopicPartition};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::error::ApiError;
use super::rows::{Rows, respond};
use super::topics::Shown;
use super::{Api, Page};
use crate::backlog::{uncommitted, uncommitted_total};
use crate::memory::Reservation;
use crate::problems::SUBSCRIPTION_PREFIX;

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
    Query(Shown { hide_internal }): Query<Shown>,
) -> Result<Response, ApiError> {
    let is_shown = move |name: &str| !(hide_internal && name.starts_with(SUBSCRIPTION_PREFIX));
    let rows = Rows::new(memory.bytes() / 3);
    // A follower runs no coordinators.
    let (total, rows) = match api.watched.broker().filter(|_| !api.watched.is_follower()) {
        Some(broker) => {
            let page = page.clone();
            memory.run_blocking(move || own_page(&broker, &page, is_shown, rows)).await??
        }
        None => {
            let mut all = api.cluster.for_leader().await?.admin().list_groups().await?;
            all.retain(|group| is_shown(&group.group_id));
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
    Ok(page.respond(json!({}), total, "groups", rows))
}

/// A page of the groups of the broker in this process, and the number of matches.
fn own_page(
    broker: &BrokerObserver,
    page: &Page,
    is_shown: impl Fn(&str) -> bool,
    mut rows: Rows,
) -> Result<(usize, Rows), ApiError> {
    let matches = page.filter();
    let is_wanted = |name: &str| is_shown(name) && matches(name);
    let total = broker.visit_typed_groups(&is_wanted, page.skip, TOPICS_OF_GROUP, &mut |group, protocol_type, kind| {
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
            "uncommitted": uncommitted_total(broker, &group, TOPICS_OF_GROUP),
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
    let assigned = group.members.iter().flat_map(|member| &member.assigned);
    let mut read: BTreeSet<_> = assigned.map(|one| one.topic.to_string()).collect();
    let members = std::mem::take(&mut group.members).into_iter().take(SHOWN_MAX).map(|member| member_json(&member));
    let members = Rows::new(bytes_max).filled(members);
    let stored = stored_offsets(&admin, &asked.name, group.is_share_group()).await?;
    if group.state == "Dead" && !group.is_share_group() && stored.is_empty() {
        return Err(ApiError::missing("the consumer group does not exist"));
    }
    let mut uncommitted = Rows::new(bytes_max);
    if !group.is_share_group() {
        read.extend(stored.iter().map(|one| one.topic.clone()));
        let _ = timeout(PROBE_TIME_MAX, add_uncommitted(&api, read, &stored, &mut uncommitted)).await;
    }
    let topics = topics(&api, &memory, stored, group.is_share_group(), bytes_max).await;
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
    Ok(respond(summary, [("members", members), ("topics", topics), ("uncommitted", uncommitted)]))
}

/// Lists the partitions of `topics` that have records but no committed offset, as when a group fails on the first one.
async fn add_uncommitted(api: &Api, topics: BTreeSet<String>, stored: &[PartitionLag], rows: &mut Rows) {
    for topic in topics.into_iter().take(SHOWN_MAX) {
        let Ok(admin) = api.cluster.for_topic(&topic).await.map(|client| client.admin()) else { continue };
        let listed =
            tokio::try_join!(admin.list_offsets(&topic, Offset::Earliest), admin.list_offsets(&topic, Offset::Latest));
        let Ok((starts, ends)) = listed else { continue };
        for (start, end) in starts.iter().zip(&ends).filter(|(start, end)| start.offset < end.offset) {
            let partition = end.partition;
            if stored.binary_search_by_key(&(&topic, partition), |one| (&one.topic, one.partition)).is_err() {
                let _ = rows
                    .push(&json!({ "topic": topic, "partition": partition, "start": start.offset, "end": end.offset }));
            }
        }
    }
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
            let uncommitted = uncommitted(&broker, &group, TOPICS_OF_GROUP).into_iter().find(|one| *one.0 == topic);
            rows.push(&json!({
                "name": group.name,
                "state": group.state,
                "members": group.members,
                "lag": read.lag,
                "uncommitted": uncommitted.map_or(0, |(_, offsets)| offsets),
            }))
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
        let is_share_group = group.kind == "share";
        let Ok(mut stored) = stored_offsets(&admin, &group.group_id, is_share_group).await else { continue };
        unchecked -= 1;
        stored.retain(|one| one.topic == topic);
        if stored.is_empty() {
            continue;
        }
        measure(api, memory, &mut stored, is_share_group, deadline).await;
        let lag: Option<i64> = stored.iter().map(PartitionLag::lag).sum();
        if rows.push(&json!({ "name": group.group_id, "state": group.state, "members": null, "lag": lag })).is_break() {
            break;
        }
    }
    Ok(respond(json!({ "unchecked": unchecked }), [("groups", rows)]))
}

/// The group's offsets by topic. End offsets and lag are null for topics that no longer exist.
async fn topics(
    api: &Api,
    memory: &Reservation,
    mut stored: Vec<PartitionLag>,
    is_share_group: bool,
    bytes_max: usize,
) -> Rows {
    let mut topics = Rows::new(bytes_max);
    let by_topic: Vec<_> = stored.chunk_by_mut(|one, other| one.topic == other.topic).take(SHOWN_MAX).collect();
    let deadline = Instant::now() + PROBE_TIME_MAX;
    for of_topic in by_topic {
        measure(api, memory, of_topic, is_share_group, deadline).await;
        let partitions = Rows::new(bytes_max).filled(of_topic.iter().map(|one| {
            let mut row = json!({ "partition": one.partition, "committed": null, "end": one.end, "lag": one.lag() });
            row[if is_share_group { "startOffset" } else { "committed" }] = one.committed.into();
            row
        }));
        if topics.push_nested(&json!({ "name": of_topic[0].topic }), "partitions", partitions).is_break() {
            break;
        }
    }
    topics
}

/// Adds what can be found out about the lag in one topic's partitions. No records are read after `deadline`.
async fn measure(
    api: &Api,
    memory: &Reservation,
    partitions: &mut [PartitionLag],
    is_share_group: bool,
    deadline: Instant,
) {
    let Ok(client) = api.cluster.for_topic(&partitions[0].topic).await else { return };
    if add_log_ranges(&client.admin(), partitions).await.is_ok() && !is_share_group {
        let counter = client.record_counter((memory.bytes() / 16).min(1 << 20));
        let _ = tokio::time::timeout_at(deadline, check_caught_up(&counter, partitions)).await;
    }
}
