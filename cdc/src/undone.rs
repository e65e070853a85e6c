//! The topic that tells subscriptions which records a failover or a restore has undone.
//!
//! A recovery may run in another process than the subscriptions, and a receiver's database may be unreachable meanwhile.
//! So the findings are stored in the cluster, and each subscription applies them when it can. An entry follows the records
//! that it names, so a backup that has the entry has them too.
//!
//! Entries name records by position. An event that is committed again under the same id is another record, and is delivered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pillion_client::{AdminError, Client, ConsumedRecord, ErrorCode, Offset, ProducerConfig, ProducerRecord};
use pillion_trace_context::causes;
use pillion_trace_context::clock::now_ms;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

use crate::config::{ConnectorConfig, TopicCreation};
use crate::publish::{KafkaCluster, progress_topic};
use crate::readback::{Extent, ReadError, TopicReader};

/// The name of the topic. It is compacted, and each entry has its own key, so no entry expires. Readers ignore the
/// entries whose records have expired.
pub const TOPIC: &str = "__pillion-undone";
const VERSION: u32 = 1;
/// The most ranges in one entry, which keeps its record below 100 KB.
pub(crate) const ENTRY_RANGES_MAX: usize = 2000;
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// One record of the topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Entry {
    version: u32,
    pub(crate) id: String,
    pub(crate) time_ms: i64,
    pub(crate) finding: Finding,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Finding {
    /// A connector's database has lost the transactions of these records.
    Records(Records),
    /// The broker was restored from a backup.
    Restore(Restore),
}

/// Records of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Records {
    pub(crate) topic: String,
    pub(crate) topic_id: String,
    pub(crate) partition: i32,
    /// The first and the last offset of each range, in ascending order.
    pub(crate) ranges: Vec<(i64, i64)>,
    /// Their latest timestamp. A later record at such an offset belongs to a log that was truncated since.
    pub(crate) until_ms: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Restore {
    /// The end offset of each topic's partitions in the backup.
    pub(crate) ends: BTreeMap<String, Vec<i64>>,
    /// Whether a person chose an earlier time, so that the later events may be meant to stay undone.
    pub(crate) holds_events: bool,
    /// The time of the backup.
    #[serde(default)]
    pub(crate) backup_ms: Option<i64>,
}

/// The topic cannot be used.
#[derive(Debug, Error)]
pub enum UndoneError {
    /// The ACLs deny it.
    #[error("the ACLs do not allow using topic {TOPIC}")]
    Forbidden,
    /// A later release has written an entry.
    #[error("offset {0} of {TOPIC} has an unknown format; use the release of pillion that wrote it")]
    Format(i64),
    /// The cluster has refused it.
    #[error("topic {TOPIC} cannot be created: {0}")]
    Refused(String),
    /// Another attempt may succeed.
    #[error("topic {TOPIC} cannot be used: {0}")]
    Unavailable(String),
}

impl From<ReadError> for UndoneError {
    fn from(error: ReadError) -> Self {
        if error.is_forbidden() { Self::Forbidden } else { Self::Unavailable(causes::text(&error)) }
    }
}

impl From<AdminError> for UndoneError {
    fn from(error: AdminError) -> Self {
        ReadError::from(error).into()
    }
}

impl Records {
    /// The caller must have compared the topic's id.
    pub(crate) fn contains(&self, record: &ConsumedRecord) -> bool {
        *record.topic == *self.topic && self.has_position(record.partition, record.offset, record.timestamp_ms)
    }

    /// As [`contains`](Self::contains), for a record of this topic.
    pub(crate) fn has_position(&self, partition: i32, offset: i64, timestamp_ms: i64) -> bool {
        let next = self.ranges.partition_point(|(_, last)| *last < offset);
        partition == self.partition
            && timestamp_ms <= self.until_ms
            && self.ranges.get(next).is_some_and(|(first, _)| *first <= offset)
    }

    /// The offsets from the first record to the last.
    pub(crate) fn span(&self) -> std::ops::Range<i64> {
        self.ranges.first().map_or(0, |(first, _)| *first)..self.ranges.last().map_or(0, |(_, last)| last + 1)
    }
}

impl Restore {
    /// A partition that the backup lacks was empty.
    pub(crate) fn end(&self, topic: &str, partition: i32) -> i64 {
        self.ends.get(topic).and_then(|ends| ends.get(usize::try_from(partition).ok()?)).copied().unwrap_or(0)
    }
}

/// The offset after the last entry, which is 0 without the topic.
pub(crate) async fn end(client: &Client) -> Result<i64, UndoneError> {
    if client.admin().topic_ids(&[TOPIC.to_owned()]).await?.iter().all(Option::is_none) {
        return Ok(0);
    }
    Ok(client.admin().list_offsets(TOPIC, Offset::Latest).await?.first().and_then(|first| first.offset).unwrap_or(0))
}

/// Visits all entries, the oldest first, and returns the offset after the last.
pub(crate) async fn read(client: &Client, mut visit: impl FnMut(Entry)) -> Result<i64, UndoneError> {
    let end = end(client).await?;
    let mut reader = TopicReader::new(client, TOPIC, &Extent(vec![(0, 0..end)])).within(4 << 20);
    while let Some(records) = reader.next().await? {
        for record in records {
            let Some(value) = &record.value else { continue };
            let entry = serde_json::from_slice::<Entry>(value).ok().filter(|entry| entry.version == VERSION);
            visit(entry.ok_or(UndoneError::Format(record.offset))?);
        }
    }
    Ok(end)
}

/// The undone records that their topics still retain. A recovery limits their number.
pub(crate) async fn current_records(client: &Client) -> Result<Vec<Records>, UndoneError> {
    if end(client).await? == 0 {
        return Ok(Vec::new());
    }
    let topics = client.admin().list_topics().await?;
    let exists =
        |it: &Records| topics.iter().any(|topic| topic.name == it.topic && topic.topic_id.to_string() == it.topic_id);
    let mut names = BTreeSet::new();
    read_records(client, |records| names.extend(exists(&records).then_some(records.topic))).await?;
    let mut extents = BTreeMap::new();
    for name in names {
        let extent = Extent::of(client, &name).await?;
        extents.insert(name, extent.0);
    }

    let has_expired = |records: &Records| {
        let mut logs = extents.get(&records.topic).into_iter().flatten();
        logs.any(|(partition, offsets)| *partition == records.partition && offsets.start >= records.span().end)
    };
    let mut current = Vec::new();
    read_records(client, |records| current.extend(Some(records).filter(|it| exists(it) && !has_expired(it)))).await?;
    Ok(current)
}

async fn read_records(client: &Client, mut visit: impl FnMut(Records)) -> Result<(), UndoneError> {
    let visit_entry = |entry: Entry| {
        if let Finding::Records(records) = entry.finding {
            visit(records);
        }
    };
    read(client, visit_entry).await.map(drop)
}

/// Stores the findings durably, and creates the topic if it is missing.
pub(crate) async fn write(client: &Client, rules: &TopicCreation, findings: Vec<Finding>) -> Result<(), UndoneError> {
    match progress_topic::create(&client.admin(), TOPIC, rules, false).await {
        Err(error) if error.error_code() == Some(ErrorCode::TopicAlreadyExists) => {}
        // Producing may be allowed where creating is not.
        Err(error @ AdminError::Refused { .. })
            if !matches!(client.admin().topic_ids(&[TOPIC.to_owned()]).await.as_deref(), Ok([Some(_)])) =>
        {
            return Err(UndoneError::Refused(causes::text(&error)));
        }
        Err(AdminError::Refused { .. }) | Ok(()) => {}
        Err(error) => return Err(error.into()),
    }

    let producer = client.producer(ProducerConfig::default());
    let time_ms = now_ms();
    for finding in findings {
        let entry = Entry { version: VERSION, id: Uuid::from_u128(rand::random()).to_string(), time_ms, finding };
        let record = ProducerRecord {
            topic: TOPIC.into(),
            partition: Some(0),
            key: Some(entry.id.clone().into()),
            value: Some(serde_json::json!(entry).to_string().into()),
            headers: Vec::new(),
            timestamp_ms: None,
        };
        let sent = tokio::time::timeout(WRITE_TIMEOUT, async { producer.send(record).await?.await }).await;
        let sent = sent.map_err(|elapsed| UndoneError::Unavailable(elapsed.to_string()))?;
        sent.map_err(|error| UndoneError::Unavailable(causes::text(&error)))?;
    }
    Ok(())
}

/// Records where the topics of a restored broker end. It must precede the start of `connectors`, which use that broker.
/// `is_chosen_time` means that a person has restored an earlier time than that of the newest backup, and `backup_ms`
/// is the time of the restored backup.
///
/// # Errors
/// When the broker cannot be used.
pub async fn record_restore(
    connectors: &[&ConnectorConfig],
    is_chosen_time: bool,
    backup_ms: Option<i64>,
) -> Result<(), UndoneError> {
    let Some(config) = connectors.first() else { return Ok(()) };
    let connected = KafkaCluster::new(config).command_client().await;
    let client = connected.map_err(|error| UndoneError::Unavailable(causes::text(&error)))?;

    let mut ends = BTreeMap::new();
    for topic in client.admin().list_topics().await?.into_iter().filter(|topic| !topic.name.starts_with("__")) {
        let offsets = client.admin().list_offsets(&topic.name, Offset::Latest).await?;
        ends.insert(topic.name, Vec::from_iter(offsets.iter().map(|end| end.offset.unwrap_or(0))));
    }

    let holds_events = is_chosen_time && connectors.iter().any(|config| config.recovery.skips_undone);
    let finding = Finding::Restore(Restore { ends, holds_events, backup_ms });
    let written = write(&client, &config.topic_creation, vec![finding]).await;
    client.shutdown().await;
    written
}

#[cfg(test)]
mod tests {
    use pillion_wire::records::TimestampType;

    use super::*;

    const STORED: &str = r#"{"version":1,"id":"a","timeMs":7,"finding":{"records":
        {"topic":"t","topicId":"b","partition":1,"ranges":[[3,4],[9,9]],"untilMs":100}}}"#;

    #[test]
    fn an_entry_names_only_its_offsets_and_no_later_record_at_them() {
        let Finding::Records(records) = serde_json::from_str::<Entry>(STORED).unwrap().finding else { panic!() };
        let record = |partition, offset, timestamp_ms| ConsumedRecord {
            topic: "t".into(),
            partition,
            offset,
            leader_epoch: 0,
            timestamp_ms,
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        assert_eq!(Vec::from_iter((0..12).filter(|offset| records.contains(&record(1, *offset, 100)))), [3, 4, 9]);
        assert!(!records.contains(&record(0, 3, 100)) && !records.contains(&record(1, 3, 101)));
        assert_eq!(records.span(), 3..10);
    }
}
