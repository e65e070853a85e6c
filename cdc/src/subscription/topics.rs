//! The subscribed topics as the cluster has them.

use std::collections::BTreeMap;
use std::time::Duration;

use pillion_client::{Admin, Client, ClientConfig, Offset};
use regex_lite::Regex;
use uuid::Uuid;

use super::config::SubscriptionConfig;
use super::error::{Result, SubscriptionError};
use super::position::Log;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn connect(config: &SubscriptionConfig) -> Result<Client> {
    let config = ClientConfig {
        bootstrap_servers: config.bootstrap_servers.clone(),
        client_id: config.group(),
        security: config.security.clone(),
        request_timeout: REQUEST_TIMEOUT,
        ..ClientConfig::default()
    };
    Ok(Client::connect(config).await?)
}

/// The id and the partition count of each subscribed topic that exists.
#[derive(PartialEq, Eq)]
pub(super) struct Topics(BTreeMap<String, (Uuid, usize)>);

impl Topics {
    pub(super) async fn list(admin: &Admin, config: &SubscriptionConfig) -> Result<Self> {
        let mut names = Vec::new();
        if !config.topics.is_empty() {
            let ids = admin.topic_ids(&config.topics).await?;
            names.extend(config.topics.iter().zip(ids).filter_map(|(name, id)| id.map(|_| name.clone())));
        }
        // Unlike a listing, a description reports a missing ACL.
        let named = admin.describe_topics(&names).await?.into_iter();
        let mut topics: BTreeMap<_, _> = named.map(|it| (it.name, (it.topic_id, it.partitions.len()))).collect();
        if config.pattern.is_some() {
            let pattern = Regex::new(&config.selection())
                .map_err(|error| SubscriptionError::Fatal(format!("topics.pattern cannot be used: {error}")))?;
            let listed = admin.list_topics().await?.into_iter();
            let matching =
                listed.filter(|it| !it.is_internal && !it.name.starts_with("__") && pattern.is_match(&it.name));
            topics.extend(matching.map(|it| (it.name, (it.topic_id, it.partitions as usize))));
        }
        Ok(Self(topics))
    }

    /// The named topics that do not exist.
    pub(super) fn missing(&self, config: &SubscriptionConfig) -> Vec<String> {
        config.topics.iter().filter(|name| !self.0.contains_key(*name)).cloned().collect()
    }

    /// All partitions, sorted by topic and index.
    pub(super) async fn logs(&self, admin: &Admin) -> Result<Vec<Log>> {
        let mut logs = Vec::new();
        for (topic, &(topic_id, count)) in &self.0 {
            let starts = admin.list_offsets(topic, Offset::Earliest).await?;
            let ends = admin.list_offsets(topic, Offset::Latest).await?;
            if starts.len() != count || ends.len() != count {
                return Err(SubscriptionError::Changed);
            }
            for (first, last) in starts.iter().zip(ends) {
                let (start, end) = first.offset.zip(last.offset).ok_or(SubscriptionError::Changed)?;
                logs.push(Log { topic: topic.clone(), partition: first.partition, topic_id, start, end });
            }
        }
        Ok(logs)
    }
}
