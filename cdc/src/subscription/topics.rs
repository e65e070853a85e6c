//! The subscribed topics as the cluster has them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pillion_client::{Admin, Client, ClientConfig, Offset};
use regex_lite::Regex;
use uuid::Uuid;

use super::config::SubscriptionConfig;
use super::error::{Result, SubscriptionError};
use super::position::Log;
use super::store::Positions;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The most partitions that a pattern may add to those of the named topics.
const MATCHED_PARTITIONS_MAX: usize = 2000;

/// A client that reads the real logs, with their transaction markers.
pub(super) async fn connect(config: &SubscriptionConfig) -> Result<Client> {
    connect_with(config, true).await
}

/// A client for which a partition ends where it does for other consumers.
pub(super) async fn connect_as_consumer(config: &SubscriptionConfig) -> Result<Client> {
    connect_with(config, false).await
}

async fn connect_with(config: &SubscriptionConfig, reads_whole_log: bool) -> Result<Client> {
    let config = ClientConfig {
        bootstrap_servers: config.bootstrap_servers.clone(),
        client_id: config.group(),
        security: config.security.clone(),
        request_timeout: REQUEST_TIMEOUT,
        reads_whole_log,
        ..ClientConfig::default()
    };
    Ok(Client::connect(config).await?)
}

/// The report of deleted topics, with one command that fixes all of them.
pub(super) fn deletion(topics: &[String], subscription: &str) -> Option<String> {
    let (subject, command) = match topics {
        [] => return None,
        [topic] => (
            format!("topic {topic} was"),
            format!("`pillion subscription reset {subscription} --topic {topic} --to start --execute`"),
        ),
        [topic, rest @ ..] => (
            format!("topic {topic} and {} more were", rest.len()),
            format!("`pillion subscription reset {subscription} --deleted-topics --to start --execute`"),
        ),
    };
    Some(format!(
        "{subject} deleted or lost in a restore, with any events that were not delivered. If a connector waits for a \
         recovery, finish that first. To accept the loss, run {command}"
    ))
}

pub(super) struct Topics {
    /// Those that are named or have been read before. They are requested by name, because a listing hides a missing ACL.
    expected: Vec<String>,
    pattern: Option<Regex>,
    existing: Existing,
}

/// The id and the partition count of each topic.
type Existing = BTreeMap<String, (Uuid, usize)>;

impl Topics {
    pub(super) async fn list(admin: &Admin, config: &SubscriptionConfig, positions: &Positions) -> Result<Self> {
        let pattern = Regex::new(&config.selection())
            .map_err(|error| SubscriptionError::Fatal(format!("topics.pattern cannot be used: {error}")))?;
        let read = positions.keys().map(|(topic, _)| topic).filter(|topic| pattern.is_match(topic));
        let expected = read.chain(&config.topics).collect::<BTreeSet<_>>().into_iter().cloned().collect();
        let topics = Self { expected, pattern: config.pattern.is_some().then_some(pattern), existing: Existing::new() };
        Ok(Self { existing: topics.find(admin).await?, ..topics })
    }

    /// Fails if the pattern selects too much.
    pub(super) fn check_size(&self, config: &SubscriptionConfig) -> Result<()> {
        let matched: usize =
            self.existing.iter().filter(|(name, _)| !config.topics.contains(name)).map(|(_, it)| it.1).sum();
        if matched > MATCHED_PARTITIONS_MAX {
            return Err(SubscriptionError::Fatal(format!(
                "subscription.{}.topics.pattern selects {matched} partitions, and the limit is {MATCHED_PARTITIONS_MAX}. \
                 Narrow the pattern, or name topics in `topics`",
                config.name
            )));
        }
        Ok(())
    }

    pub(super) async fn have_changed(&self, admin: &Admin) -> Result<bool> {
        Ok(self.find(admin).await? != self.existing)
    }

    /// The expected topics that do not exist.
    pub(super) fn missing(&self) -> Vec<String> {
        self.expected.iter().filter(|name| !self.existing.contains_key(*name)).cloned().collect()
    }

    /// The missing topics that have been read before.
    pub(super) fn deleted(&self, positions: &Positions) -> Vec<String> {
        self.missing().into_iter().filter(|topic| positions.contains_key(&(topic.clone(), 0))).collect()
    }

    async fn find(&self, admin: &Admin) -> Result<Existing> {
        let ids = if self.expected.is_empty() { Vec::new() } else { admin.topic_ids(&self.expected).await? };
        let names: Vec<_> = self.expected.iter().zip(ids).filter_map(|(name, id)| id.map(|_| name.clone())).collect();
        let named = admin.describe_topics(&names).await?.into_iter();
        let mut topics: Existing = named.map(|it| (it.name, (it.topic_id, it.partitions.len()))).collect();
        if let Some(pattern) = &self.pattern {
            let listed = admin.list_topics().await?.into_iter();
            let matching =
                listed.filter(|it| !it.is_internal && !it.name.starts_with("__") && pattern.is_match(&it.name));
            topics.extend(matching.map(|it| (it.name, (it.topic_id, it.partitions as usize))));
        }
        Ok(topics)
    }

    /// All partitions, sorted by topic and index.
    pub(super) async fn logs(&self, admin: &Admin) -> Result<Vec<Log>> {
        let mut logs = Vec::new();
        for (topic, &(topic_id, count)) in &self.existing {
            let starts = admin.list_offsets(topic, Offset::Earliest).await?;
            let ends = admin.list_offsets(topic, Offset::Latest).await?;
            let described = admin.describe_topics(std::slice::from_ref(topic)).await?.pop();
            let partitions = described.filter(|it| it.topic_id == topic_id).map(|it| it.partitions).unwrap_or_default();
            if partitions.len() != count || starts.len() != count || ends.len() != count {
                return Err(SubscriptionError::Changed);
            }
            for ((first, last), current) in starts.iter().zip(ends).zip(partitions) {
                let (start, end) = first.offset.zip(last.offset).ok_or(SubscriptionError::Changed)?;
                logs.push(Log {
                    topic: topic.clone(),
                    partition: first.partition,
                    topic_id,
                    leader_epoch: current.leader_epoch,
                    start_epoch: first.leader_epoch,
                    start,
                    end,
                });
            }
        }
        Ok(logs)
    }
}
