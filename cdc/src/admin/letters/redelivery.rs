//! Builds the record that replays a share group's letter.
//!
//! Kafka cannot deliver an archived offset again, so a replay produces a copy, which every reader of the topic gets.

use bytes::Bytes;
use pillion_client::{Client, ConsumedRecord, Header, ProducerRecord};

use super::letter::SHARE_PREFIX;
use super::{Correction, Letter, LetterError, read_record};
use crate::admin::dead_letter::{ColumnValue, ReplayValues};
use crate::readback::is_unknown;

/// The most groups whose offsets are checked.
const GROUPS_MAX: usize = 1000;

/// The key and the payload that a replay of a share group's letter would produce. A record may take `memory_bytes`.
///
/// # Errors
/// If it is not such a letter, or the cluster fails.
pub async fn record_values(
    client: &Client,
    letter: Letter<'_>,
    memory_bytes: usize,
) -> Result<ReplayValues, LetterError> {
    let (_, source, position) = origin(letter)?;
    let original = Redelivery::new(client, memory_bytes).original(letter, source, position).await?;
    let record = original.as_ref().unwrap_or(letter.0);
    Ok(ReplayValues::without_row(vec![
        ColumnValue::new("key", record.key.as_deref(), false),
        ColumnValue::new("payload", record.value.as_deref(), original.is_none()),
    ]))
}

pub(super) struct Redelivery<'a> {
    client: &'a Client,
    memory_bytes: usize,
    /// The last group and topic that had no other reader.
    checked: Option<(String, String)>,
}

impl<'a> Redelivery<'a> {
    pub(super) fn new(client: &'a Client, memory_bytes: usize) -> Self {
        Self { client, memory_bytes, checked: None }
    }

    pub(super) async fn record(&mut self, letter: Letter<'_>, fix: &Correction) -> Result<ProducerRecord, LetterError> {
        let (group, source, position) = origin(letter)?;
        if !fix.columns.is_empty() {
            return refused("a share group's record has no columns; use --key, --payload or --to".into());
        }
        let topic = fix.topic.as_deref().unwrap_or(source);
        let partitions = match self.client.admin().describe_topics(&[topic.to_owned()]).await {
            Err(error) if is_unknown(&error) => return refused(format!("topic {topic} does not exist")),
            described => described?.first().map_or(0, |topic| topic.partitions.len() as i32),
        };
        self.check_isolation(group).await?;
        if fix.topic.is_none() {
            self.check_readers(group, topic).await?;
        }
        let original = self.original(letter, source, position).await?;
        let Some(ConsumedRecord { key, value, mut headers, .. }) =
            original.or_else(|| fix.payload.is_some().then(|| letter.0.clone()))
        else {
            return refused(format!(
                "the letter has no copy of its record, which {source} no longer has; give a payload"
            ));
        };
        headers.retain(|header| !header.key.starts_with(SHARE_PREFIX) && &*header.key != Letter::REPLAY_HEADER);
        headers.push(Header { key: Letter::REPLAY_HEADER.into(), value: Some(group.to_owned().into()) });
        let keeps_partition = topic == source && fix.key.is_none() && (0..partitions).contains(&position.0);
        Ok(ProducerRecord {
            topic: topic.into(),
            partition: keeps_partition.then_some(position.0),
            key: fix.key.clone().map(Bytes::from).or(key),
            value: fix.payload.clone().map(Bytes::from).or(value),
            headers,
            timestamp_ms: None,
        })
    }

    async fn original(
        &self,
        Letter(letter): Letter<'_>,
        source: &str,
        position: (i32, i64),
    ) -> Result<Option<ConsumedRecord>, LetterError> {
        if letter.key.is_some() || letter.value.is_some() {
            return Ok(Some(letter.clone()));
        }
        let record = read_record(self.client, source, position, self.memory_bytes).await?;
        // A recreated topic has another record at the position. Without the topic's id, only its time shows that.
        let Some(id) = Letter(letter).share("topic.id") else {
            return Ok(record.filter(|record| record.timestamp_ms <= letter.timestamp_ms));
        };
        let current = self.client.admin().topic_ids(&[source.to_owned()]).await?.pop().flatten();
        Ok(record.filter(|_| current.is_some_and(|current| current.simple().to_string() == id)))
    }

    async fn check_isolation(&self, group: &str) -> Result<(), LetterError> {
        let settings = self.client.admin().group_settings(group).await?;
        let level = settings.iter().find(|setting| setting.name == "share.isolation.level");
        if level.and_then(|level| level.value.as_deref()) == Some("read_committed") {
            return Ok(());
        }
        refused(format!(
            "group {group} reads uncommitted records, so an interrupted replay could reach it twice. Run `pillion group \
             config {group} --set share.isolation.level=read_committed`"
        ))
    }

    async fn check_readers(&mut self, group: &str, topic: &str) -> Result<(), LetterError> {
        let (admin, pair) = (self.client.admin(), Some((group.to_owned(), topic.to_owned())));
        if self.checked == pair {
            return Ok(());
        }
        let fix = format!(
            "Name the target topic, with --to or in the console's form: one that only {group} reads, or {topic} to accept that"
        );
        let groups = admin.list_groups().await?;
        if groups.len() > GROUPS_MAX {
            return refused(format!("other groups may read {topic}, and would get the record again. {fix}"));
        }
        for other in groups.iter().map(|other| &other.group_id).filter(|other| *other != group) {
            let is_reader = match admin.describe_group(other).await?.is_share_group() {
                true => admin.share_group_offsets(other).await?.iter().any(|offset| offset.topic == topic),
                false => admin.group_offsets(other).await?.iter().any(|offset| offset.topic == topic),
            };
            if is_reader {
                return refused(format!("group {other} also reads {topic}, and would get the record again. {fix}"));
            }
        }
        self.checked = pair;
        Ok(())
    }
}

/// The group of a letter, and the topic, partition and offset of its record.
fn origin(letter: Letter<'_>) -> Result<(&str, &str, (i32, i64)), LetterError> {
    let position = || Some((letter.share("partition")?.parse().ok()?, letter.share("offset")?.parse().ok()?));
    match (letter.group(), letter.share("topic"), position()) {
        (Some(group), Some(source), Some(position)) => Ok((group, source, position)),
        _ => refused("this is not a share group's dead letter; a row needs its connector (--config)".into()),
    }
}

fn refused<T>(reason: String) -> Result<T, LetterError> {
    Err(LetterError::Refused(reason))
}
