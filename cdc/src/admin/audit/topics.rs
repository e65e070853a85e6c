//! Reads the ids of committed records from the outbox's topics and the dead-letter topic.

use std::collections::BTreeMap;

use pillion_client::{Admin, AdminError, ConfigResource, ConsumedRecord, ErrorCode, Offset};
use pillion_trace_context::clock::now_ms;

use super::entries::{DEAD_LETTERS, Id, Key, Record, TopicNames};
use super::evidence::TopicLog;
use super::report::Unverifiable;
use super::{AuditError, AuditStage, Context};
use crate::admin::letters::{Letter, LetterError, LetterId, LetterState, States};
use crate::config::OnError;
use crate::progress::SourceName;
use crate::readback::{self, ReadError, Sorter, TopicReader, is_unknown};

/// A topic, and the offsets of each partition that existed after the rows were read.
struct Extent<'a> {
    name: &'a str,
    number: u32,
    partitions: readback::Extent,
    log: TopicLog,
    /// Whether a record's timestamp is at or after its row's commit.
    has_commit_times: bool,
}

/// Returns the records, and for each existing topic the ways in which it may have lost some.
pub(super) async fn read(
    context: Context<'_>,
    topics: &TopicNames,
    source: &SourceName,
) -> Result<(Sorter<Record>, BTreeMap<u32, TopicLog>), AuditError> {
    let mut extents = Vec::new();
    for (name, number) in topics.iter().chain([(context.config.dead_letter_topic.as_str(), DEAD_LETTERS)]) {
        let is_unused = number == DEAD_LETTERS && context.config.on_error != OnError::DeadLetter;
        match extent(context, name, number).await {
            Ok(extent) => extents.push(extent),
            Err(error) if is_unknown(&error) => {}
            Err(error) if is_unused && error.error_code() == Some(ErrorCode::TopicAuthorizationFailed) => {}
            Err(error) => return Err(AuditError::cluster(error)),
        }
    }
    let total = extents.iter().map(|extent| extent.partitions.offsets()).sum();
    let (source, records) = (source.transactional_id(), Sorter::new());
    let mut reader = Reader { context, source, letters: Vec::new(), is_denied: false, records, done: 0, total };
    let mut logs = BTreeMap::new();
    for mut extent in extents {
        if !reader.read(&extent).await? {
            extent.log.doubt = Some(Unverifiable::IncompleteTopic);
        }
        logs.insert(extent.number, extent.log);
    }
    reader.add_letters().await?;
    Ok((reader.records, logs))
}

/// The time of the earliest progress record that compaction has left, in microseconds since the Unix epoch.
pub(super) async fn first_progress_time(context: Context<'_>, source: &SourceName) -> Result<Option<i64>, AuditError> {
    let (admin, topic) = (context.client.admin(), context.config.kafka.progress_topic(source));
    let listed = async {
        admin.describe_topics(std::slice::from_ref(&topic)).await?;
        admin.list_offsets(&topic, Offset::Timestamp(0)).await
    };
    match listed.await {
        Ok(listed) => Ok(listed.first().and_then(|first| end_of_millisecond(first.timestamp_ms))),
        Err(error) if is_unknown(&error) => Ok(None),
        Err(error) => Err(AuditError::cluster(error)),
    }
}

async fn extent<'a>(context: Context<'_>, name: &'a str, number: u32) -> Result<Extent<'a>, AdminError> {
    let (partitions, mut log) = (readback::Extent::of(context.client, name).await?, TopicLog::default());
    log.truncated.extend(partitions.truncated().map(|partition| (partition, None)));
    let settings = settings(&context.client.admin(), name).await;
    log.doubt = match settings.get("cleanup.policy") {
        Some(policy) => policy.contains("compact").then_some(Unverifiable::Compaction),
        None => Some(Unverifiable::IncompleteTopic),
    };
    let has_commit_times = number == DEAD_LETTERS || context.config.router.event_timestamp.is_none();
    let limit = |name: &str| settings.get(name)?.parse::<i64>().ok();
    let now_ms = now_ms();
    log.expiry = limit("retention.ms").map(|ms| if ms < 0 { 0 } else { (now_ms - ms).saturating_mul(1000) });
    log.may_expire_early = !has_commit_times || limit("retention.bytes").is_some_and(|bytes| bytes >= 0);
    Ok(Extent { name, number, partitions, log, has_commit_times })
}

/// Empty if the cluster does not return them.
async fn settings(admin: &Admin, topic: &str) -> BTreeMap<String, String> {
    let described = admin.describe_configs(vec![ConfigResource::Topic(topic.to_owned())]).await.unwrap_or_default();
    let entries = described.into_iter().flat_map(|resource| resource.result.unwrap_or_default());
    entries.filter_map(|entry| Some((entry.name, entry.value?))).collect()
}

struct Reader<'a> {
    context: Context<'a>,
    /// The connector's name in its dead letters. Connectors share that topic.
    source: String,
    /// Dead letters whose states are not read yet.
    letters: Vec<(LetterId, Record)>,
    /// Whether the ACLs have denied reading the states.
    is_denied: bool,
    records: Sorter<Record>,
    done: u64,
    total: u64,
}

impl Reader<'_> {
    /// Returns whether every record of the topic was read.
    async fn read(&mut self, extent: &Extent<'_>) -> Result<bool, AuditError> {
        let (mut reader, mut is_complete) =
            (TopicReader::new(self.context.client, extent.name, &extent.partitions), true);
        self.done += extent.partitions.offsets();
        loop {
            match reader.next().await {
                Ok(Some(records)) => records.iter().try_for_each(|record| self.add(extent, record))?,
                Ok(None) => return Ok(is_complete && !reader.is_overtaken()),
                Err(ReadError::OpenTransaction(_)) => is_complete = false,
                Err(error) => return Err(AuditError::cluster(error)),
            }
            if self.letters.len() >= States::BATCH {
                self.add_letters().await?;
            }
            (self.context.on_progress)(AuditStage::Topics, self.done - reader.offsets_left(), self.total);
        }
    }

    async fn add_letters(&mut self) -> Result<(), AuditError> {
        let ids = self.letters.iter().map(|(id, _)| *id).filter(|_| !self.is_denied).collect();
        let states = match States::read(self.context.client, &self.context.config.dead_letter_topic, ids).await {
            Err(LetterError::Forbidden(reason)) => {
                tracing::warn!("all dead letters count as open: {reason}");
                self.is_denied = true;
                States::default()
            }
            read => read.map_err(AuditError::cluster)?,
        };
        for (id, record) in self.letters.drain(..) {
            // A replay has written the row again, so its event must be in a topic, or have another letter.
            if states.get(id) != LetterState::Replayed {
                self.records.push(Record { is_open: states.get(id) == LetterState::Open, ..record })?;
            }
        }
        Ok(())
    }

    fn add(&mut self, extent: &Extent<'_>, record: &ConsumedRecord) -> std::io::Result<()> {
        let header = |name: &str| record.headers.iter().find(|header| &*header.key == name)?.value.as_deref();
        let Some(id) = header("id") else { return Ok(()) };
        let is_expected = match header("pillion.dead-letter.source") {
            Some(source) => extent.number == DEAD_LETTERS && source == self.source.as_bytes(),
            None => extent.number != DEAD_LETTERS,
        };
        // A share group's replay is a deliberate copy, not a second delivery by the connector.
        if !is_expected || header(Letter::REPLAY_HEADER).is_some() {
            return Ok(());
        }
        let entry = Record {
            key: Key { id: Id::new(id), topic: extent.number },
            committed_by: end_of_millisecond(record.timestamp_ms).filter(|_| extent.has_commit_times),
            partition: record.partition,
            is_open: false,
        };
        if extent.number != DEAD_LETTERS {
            return self.records.push(entry);
        }
        self.letters.push((Letter(record).id(), entry));
        Ok(())
    }
}

/// The last microsecond of a Kafka timestamp, which is -1 if there is none.
fn end_of_millisecond(timestamp_ms: i64) -> Option<i64> {
    (timestamp_ms > 0).then(|| timestamp_ms.saturating_mul(1000).saturating_add(999))
}
