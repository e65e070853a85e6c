//! The progress topic: how it is created, and which topic holds the progress after `progress.topic.prefix` changed.
//!
//! Invariant: of a source's progress topics, only one ends in a progress record. The transaction that copies the
//! progress to a new topic also writes `moved to <topic>` to the old one, so stale progress is never read, even by an
//! earlier release, which refuses that record.

use pillion_client::{Admin, AdminError, Client, ConfigResource, ErrorCode, Header, NewTopic};
use thiserror::Error;

use super::creation::create_topic;
use super::errors::{is_refused_setting, of_admin, of_reading};
use crate::config::{TopicCreation, TopicSettings};
use crate::progress::{self, Progress, ReadingError, SourceName, system_id_of};
use crate::publish::PublishError;

#[cfg(test)]
mod tests;

const CLEANUP_POLICY: &str = "cleanup.policy";
/// Small segments keep the topic at a few megabytes. The second size is the least that Confluent Cloud accepts.
const SEGMENT_BYTES: [&str; 2] = ["8388608", "52428800"];
/// Compact early, and remove transaction markers after a minute.
const COMPACTION: [(&str, &str); 2] = [("min.cleanable.dirty.ratio", "0.1"), ("delete.retention.ms", "60000")];

/// The progress topic cannot be used until the operator acts.
#[derive(Debug, Error)]
enum ProgressTopicError {
    #[error(
        "the cluster refuses to create the progress topic {topic} ({reason}). Create it with cleanup.policy=compact, or \
         set progress.topic.prefix and topic.creation.default.* to values that the cluster allows"
    )]
    Refused { topic: String, reason: AdminError },
    #[error(
        "topics {0} and {1} both hold progress of this connector. Set progress.topic.prefix to the prefix of the one \
         that was used last, and delete the other"
    )]
    Ambiguous(String, String),
}

/// The last committed progress record of a source.
pub(crate) struct Stored {
    pub(crate) topic: String,
    pub(crate) progress: Progress,
    pub(crate) headers: Vec<Header>,
}

/// Finds the progress of `source` in `configured`, which exists if `exists`, or else under any other prefix.
///
/// # Errors
/// [`PublishError`], also when a topic that may hold it cannot be read.
pub(super) async fn find(
    client: &Client,
    source: &SourceName,
    configured: &str,
    exists: bool,
) -> Result<Option<Stored>, PublishError> {
    let mut candidates = Vec::new();
    if exists && let Some(stored) = read(client, configured, &mut candidates).await? {
        return Ok(Some(stored));
    }
    let listed = client.admin().list_topics().await.map_err(of_admin)?.into_iter().map(|topic| topic.name);
    let own = Some(source.system_id.as_str());
    candidates.extend(listed.filter(|topic| topic != configured && system_id_of(topic, &source.slot) == own));
    let (mut found, mut visited) = (None::<Stored>, Vec::new());
    while let Some(topic) = candidates.pop() {
        // The list omits topics that the connector may not describe. Asking by name reports that as an error.
        if visited.contains(&topic) || !self::exists(&client.admin(), &topic).await.map_err(of_admin)? {
            continue;
        }
        if let Some(stored) = read(client, &topic, &mut candidates).await?
            && let Some(other) = found.replace(stored)
        {
            return Err(PublishError::Refused(ProgressTopicError::Ambiguous(other.topic, topic).into()));
        }
        visited.push(topic);
    }
    Ok(found)
}

/// Reads one topic. If its progress was moved, the new topic is added to `candidates`.
async fn read(client: &Client, topic: &str, candidates: &mut Vec<String>) -> Result<Option<Stored>, PublishError> {
    match progress::read(client, topic).await {
        Ok(last) => Ok(last.map(|(progress, headers)| Stored { topic: topic.to_owned(), progress, headers })),
        Err(ReadingError::Moved { to, .. }) => {
            candidates.push(to);
            Ok(None)
        }
        Err(error) => Err(of_reading(error)),
    }
}

pub(super) async fn exists(admin: &Admin, topic: &str) -> Result<bool, AdminError> {
    match admin.describe_topics(&[topic.to_owned()]).await {
        Ok(_) => Ok(true),
        Err(error) if error.error_code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Another database system whose progress `topic` holds under the slot name of `source`, with any prefix. Databases of
/// one server (`<system id>.<database OID>`) are the same system.
pub(crate) fn other_system<'t>(topic: &'t str, source: &SourceName) -> Option<&'t str> {
    let other = system_id_of(topic, &source.slot).or_else(|| source.other_system(topic))?;
    (other.split('.').next() != source.system_id.split('.').next()).then_some(other)
}

/// The settings to create a progress topic with, best first: topic policies may refuse all but the last.
pub(super) fn alternatives(topic: &str, creation: &TopicCreation) -> Vec<NewTopic> {
    let TopicSettings { partitions, replication_factor, configs: of_events } = creation.of(topic);
    let durability = creation.durability_of(topic);
    let with = |partitions, extra: &[(&str, &str)]| {
        let own = [(CLEANUP_POLICY, "compact")].into_iter().chain(extra.iter().copied());
        let mut configs: Vec<_> = own.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        configs.extend(durability.iter().cloned());
        NewTopic { partitions, replication_factor, configs, ..NewTopic::new(topic) }
    };
    let tuned = |bytes| with(1, &[("segment.bytes", bytes), COMPACTION[0], COMPACTION[1]]);
    // Whatever the policy demands of event topics. Retention does not apply to a topic that is only compacted, and only
    // partition 0 is used.
    let is_extra = |name: &String| name != CLEANUP_POLICY && durability.iter().all(|(durable, _)| durable != name);
    let extra = of_events.iter().filter(|(name, _)| is_extra(name));
    let extra: Vec<_> = extra.map(|(name, value)| (name.as_str(), value.as_str())).collect();
    vec![tuned(SEGMENT_BYTES[0]), tuned(SEGMENT_BYTES[1]), with(1, &[]), with(partitions, &extra)]
}

/// Creates the topic with the first settings that the cluster accepts, or with `validate_only` only asks whether it could.
///
/// # Errors
/// The cluster's last refusal, including TOPIC_ALREADY_EXISTS.
pub(crate) async fn create(
    admin: &Admin,
    topic: &str,
    creation: &TopicCreation,
    validate_only: bool,
) -> Result<(), AdminError> {
    let mut result = Ok(());
    for wanted in alternatives(topic, creation) {
        result = create_topic(admin, wanted, creation, validate_only).await;
        if !result.as_ref().is_err_and(is_refused_setting) {
            break;
        }
    }
    result
}

/// Creates the topic if it is missing, and warns about the settings of one that exists. Returns whether it was missing.
///
/// # Errors
/// [`PublishError`].
pub(super) async fn ensure(admin: &Admin, topic: &str, creation: &TopicCreation) -> Result<bool, PublishError> {
    let Err(reason) = create(admin, topic, creation, false).await else { return Ok(true) };
    let code = reason.error_code();
    // Producing may be allowed where creating is not.
    let may_exist = matches!(reason, AdminError::Refused { .. });
    if code == Some(ErrorCode::TopicAlreadyExists) || (may_exist && matches!(exists(admin, topic).await, Ok(true))) {
        if let Some(warning) = unsafe_settings(admin, topic, creation).await {
            tracing::warn!("{warning}");
        }
        return Ok(false);
    }
    if is_refused_setting(&reason) || code == Some(ErrorCode::InvalidTopicException) {
        return Err(PublishError::Refused(ProgressTopicError::Refused { topic: topic.to_owned(), reason }.into()));
    }
    Err(of_admin(reason))
}

/// Describes the settings of an existing progress topic that could lose its record.
pub(crate) async fn unsafe_settings(admin: &Admin, topic: &str, creation: &TopicCreation) -> Option<String> {
    let described = admin.describe_configs(vec![ConfigResource::Topic(topic.to_owned())]).await;
    let actual = described.ok()?.pop()?.result.ok()?;
    let wanted = [(CLEANUP_POLICY.to_owned(), "compact".to_owned())].into_iter().chain(creation.durability_of(topic));
    let differing: Vec<String> = wanted
        .filter_map(|(name, wanted)| {
            let value = actual.iter().find(|entry| entry.name == name)?.value.as_ref()?;
            (!value.eq_ignore_ascii_case(&wanted)).then(|| format!("{name}={wanted} (it is {value})"))
        })
        .collect();
    let differing = (!differing.is_empty()).then(|| differing.join(", "))?;
    Some(format!("the progress topic {topic} could lose its record. Change the topic's configuration to {differing}"))
}
