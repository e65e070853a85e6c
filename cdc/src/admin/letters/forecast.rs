//! Finds out before a replay whether the connector would fail on its row again.
//!
//! Invariant: only the connector's own checks refuse a replay. If their input cannot be read, the replay proceeds.

use pillion_client::{AclOperation, Client, ConfigResource};

use super::access;
use crate::admin::dead_letter::RowWriter;
use crate::config::ConnectorConfig;
use crate::publish::topic_rules::{TopicRules, request_refusal};

/// The reason for which the row with the `corrected` columns cannot be published, if that is certain.
pub(super) async fn failure(
    client: &Client,
    config: &ConnectorConfig,
    writer: &RowWriter<'_>,
    corrected: &[&String],
) -> Option<String> {
    let event = match writer.preview(corrected).await? {
        Ok(event) => event,
        Err(reason) => return Some(reason),
    };
    if let Some(reason) = request_refusal(&event, config.kafka.max_request_size) {
        return Some(reason);
    }
    let mut rules = rules_of(client, config, &event.topic).await?;
    if let Some(bytes) = config.raised_record_bytes().filter(|bytes| rules.needs_raising(&event, *bytes)) {
        rules.raise_size_limit(bytes);
    }
    rules.refusal(&event)
}

/// The rules of a topic, or those with which the connector would create it. No request is one that the ACLs deny.
async fn rules_of(client: &Client, config: &ConnectorConfig, topic: &str) -> Option<TopicRules> {
    if !access::is_visible(client, topic).await.ok()? {
        let is_missing = !client.admin().is_restricted().await;
        return is_missing.then(|| TopicRules::of_new_topic(&config.topic_creation.of(topic).configs));
    }
    if !access::permits(client, topic, &[AclOperation::DescribeConfigs]).await.ok()?? {
        return None;
    }
    let mut described = client.admin().describe_configs(vec![ConfigResource::Topic(topic.to_owned())]).await.ok()?;
    Some(TopicRules::of(&described.pop()?.result.ok()?))
}
