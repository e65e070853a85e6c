//! Topics: a list, and one of them.

use std::ops::ControlFlow;

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use pillion_broker::{BrokerObserver, TopicSnapshot, topic_settings};
use pillion_cdc::SourceName;
use pillion_client::lag::offset_of;
use pillion_client::{AclOperation, Client, ConfigEntry, ConfigResource, ConfigSource, Offset, TopicListing};
use pillion_settings::Description;
use pillion_settings::masking::urls;
use pillion_trace_context::redact;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::rows::{Rows, respond};
use super::{Api, Page, produce};
use crate::memory::Reservation;

/// Which topic.
#[derive(Debug, Deserialize)]
pub(super) struct Asked {
    name: String,
}

/// The kinds of topics to list.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Shown {
    /// Omits those that pillion creates for itself.
    #[serde(default)]
    hide_internal: bool,
}

/// Whether the broker or a connector keeps its own state in this topic.
pub(super) fn is_internal(topic: &str) -> bool {
    topic.starts_with("__") || SourceName::is_progress_topic(topic)
}

/// Answers `/api/topics`.
pub(super) async fn list(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(page): Query<Page>,
    Query(Shown { hide_internal }): Query<Shown>,
) -> Result<Response, ApiError> {
    let is_shown = move |name: &str| !(hide_internal && is_internal(name));
    let mut rows = Rows::new(memory.bytes() / 3);
    let (total, rows) = match api.watched.broker() {
        Some(broker) => {
            let page = page.clone();
            memory.run_blocking(move || own_page(&broker, &page, is_shown, rows)).await??
        }
        None => {
            let mut all = api.cluster.get().await?.admin().list_topics().await?;
            all.retain(|topic| is_shown(&topic.name));
            let (total, shown) = page.of(all, |topic| &topic.name);
            for topic in shown {
                let client = api.cluster.for_known_topic(&topic.name, topic.partitions.unsigned_abs() as usize).await?;
                if rows.push(&asked_topic(&client, &topic).await).is_break() {
                    break;
                }
            }
            (total, rows)
        }
    };
    // Another cluster does not report whether a user may create some topic.
    let may_create = api.watched.broker().is_none_or(|broker| broker.may_create_topics());
    Ok(page.respond(json!({ "mayCreate": may_create }), total, "topics", rows))
}

/// A page of the topics of the broker in this process, and the number of matches.
fn own_page(
    broker: &BrokerObserver,
    page: &Page,
    is_shown: impl Fn(&str) -> bool,
    mut rows: Rows,
) -> Result<(usize, Rows), ApiError> {
    let matches = page.filter();
    let total = broker.visit_topics(&|name| is_shown(name) && matches(name), page.skip, &mut |topic| {
        if rows.len() < page.limit() { rows.push(&counted_topic(&topic)) } else { ControlFlow::Break(()) }
    });
    Ok((total.ok_or_else(ApiError::stopped)?, rows))
}

/// Handles `/api/topic`. Its partitions are a paged list.
pub(super) async fn describe(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(asked): Query<Asked>,
    Query(page): Query<Page>,
) -> Result<Response, ApiError> {
    let names = std::slice::from_ref(&asked.name);
    let Some(mut topic) = api.cluster.get().await?.admin().describe_topics(names).await?.pop() else {
        return Err(ApiError::missing("the topic does not exist"));
    };
    let partition_count = topic.partitions.len();
    let matches = page.filter();
    topic.partitions.retain(|one| matches(&one.partition.to_string()));
    let total = topic.partitions.len();
    let shown =
        Vec::from_iter(std::mem::take(&mut topic.partitions).iter().skip(page.skip).take(page.limit()).cloned());
    let admin = api.cluster.for_known_topic(&asked.name, partition_count).await?.admin();
    let (starts, ends, operations) = tokio::try_join!(
        admin.list_offsets_seen(&asked.name, Offset::Earliest),
        admin.list_offsets_seen(&asked.name, Offset::Latest),
        admin.topic_operations(&asked.name)
    )?;
    let partitions = shown.iter().map(|partition| {
        json!({
            "partition": partition.partition,
            "leader": partition.leader,
            "replicas": partition.replicas,
            "inSyncReplicas": partition.in_sync_replicas,
            "start": offset_of(&starts, partition.partition),
            "end": offset_of(&ends, partition.partition),
        })
    });
    let may = |operation: AclOperation| operation.is_among(operations.unwrap_or_default());
    // The broker counts each denial, and repeated ones raise an alert.
    let mut configs = Vec::new();
    if may(AclOperation::DescribeConfigs) {
        let described = admin.describe_configs(vec![ConfigResource::Topic(asked.name.clone())]).await?.pop();
        configs = described.map(|described| described.result).transpose()?.unwrap_or_default();
    }
    let broker = api.watched.broker();
    let seen = memory.run_blocking(move || broker?.topic(&asked.name)).await?;
    // Pillion's descriptions may not hold for another cluster.
    let configs = configs.iter().map(|entry| config(entry, topic_settings().filter(|_| seen.is_some())));
    let configs = Rows::new(memory.bytes() / 8).filled(configs);
    let partitions = Rows::new(memory.bytes() / 8).filled(partitions).into_page();
    let members = json!({
        "name": topic.name,
        "id": topic.topic_id.to_string(),
        "isInternal": topic.is_internal,
        "isWritable": !produce::is_protected(&topic),
        "may": {
            "read": may(AclOperation::Read),
            "write": may(AclOperation::Write),
            "delete": may(AclOperation::Delete),
            "describeConfigs": may(AclOperation::DescribeConfigs),
            "alterConfigs": may(AclOperation::AlterConfigs),
        },
        "partitionCount": partition_count,
        "total": total,
        "resume": page.resume(total, partitions.len()),
        "counted": seen.as_ref().map(counters),
    });
    Ok(respond(members, [("partitions", partitions), ("configs", configs)]))
}

/// A setting; a secret's value is never there.
pub(super) fn config(entry: &ConfigEntry, mut known: impl Iterator<Item = &'static Description>) -> Value {
    let source = match entry.source {
        ConfigSource::Topic => "topic",
        ConfigSource::Broker => "broker",
        ConfigSource::ClusterDefault => "all brokers",
        ConfigSource::StaticBroker => "file",
        ConfigSource::Default => "default",
        ConfigSource::Other => "other",
    };
    json!({
        "name": entry.name,
        "value": shown_value(entry),
        "source": source,
        "isSensitive": entry.is_sensitive,
        "description": known.find(|known| known.name == entry.name).map(|known| known.documentation),
    })
}

/// A setting's value without secrets.
pub(super) fn shown_value(entry: &ConfigEntry) -> Option<String> {
    entry.value.as_deref().filter(|_| !entry.is_sensitive).map(|value| redact::text(&urls::in_value(value)))
}

fn counted_topic(seen: &TopicSnapshot) -> Value {
    json!({
        "name": seen.name,
        "isInternal": seen.is_internal,
        "isProgress": SourceName::is_progress_topic(&seen.name),
        "partitions": seen.partitions,
        "records": seen.high_watermarks - seen.log_start_offsets,
        "counted": counters(seen),
    })
}

fn counters(seen: &TopicSnapshot) -> Value {
    json!({
        "logBytes": seen.log_bytes,
        "offlinePartitions": seen.offline_partitions,
        "appendedRecords": seen.appended_records,
        "appendedBytes": seen.appended_bytes,
        "fetchedBytes": seen.fetched_bytes,
    })
}

/// A topic of another cluster: offsets have to be asked for, sizes are not known.
async fn asked_topic(client: &Client, topic: &TopicListing) -> Value {
    let admin = client.admin();
    let asked = tokio::try_join!(
        admin.list_offsets_seen(&topic.name, Offset::Earliest),
        admin.list_offsets_seen(&topic.name, Offset::Latest)
    );
    let records = asked.ok().map(|(starts, ends)| {
        let sum = |listed: &[pillion_client::ListedOffset]| listed.iter().filter_map(|one| one.offset).sum::<i64>();
        sum(&ends) - sum(&starts)
    });
    json!({
        "name": topic.name,
        "isInternal": topic.is_internal,
        "isProgress": SourceName::is_progress_topic(&topic.name),
        "partitions": topic.partitions,
        "records": records,
        "counted": null,
    })
}
