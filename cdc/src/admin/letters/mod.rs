//! Dead letters of connectors and share groups, and their states.
//!
//! The states of a dead-letter topic are in a compacted topic of their own, so its consumers see only dead letters, and
//! any Kafka cluster can store them. [`States`] reads that topic, and a [`Resolver`] writes it.

pub(super) mod access;
mod copies;
mod erasure;
mod forecast;
mod letter;
mod owner;
mod redelivery;
mod resolver;
mod results;
mod states;

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;
use std::ops::RangeInclusive;
use std::time::Duration;

use pillion_client::{
    AclOperation, AdminError, Client, ClientError, ConsumedRecord, ErrorCode, ProduceError, TransactionError,
};
use pillion_trace_context::causes;
use thiserror::Error;

pub(super) use self::erasure::erase_closed;
pub use self::letter::{Letter, LetterId};
pub use self::owner::{Owner, slot_of};
pub use self::redelivery::record_values;
pub use self::resolver::{Correction, Outcome, Resolver, destination};
pub use self::results::ReplayResult;
pub use self::states::{LetterState, States, state_topic, transactional_id};
use super::dead_letter::WriteBackError;
use crate::config::{ConnectorConfig, OnError};
use crate::progress::mark::{LetterPosition, letter_position};
use crate::publish::KafkaCluster;
use crate::readback::{Extent, ReadError, TopicReader, is_unknown};

/// Enough memory to read any dead letter of a connector, and states.
const READ_BYTES: usize = 2 << 20;
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// Dead letters or their states could not be read or changed.
#[derive(Debug, Error)]
pub enum LetterError {
    /// This letter cannot be replayed as requested. Others may.
    #[error("{0}")]
    Refused(String),
    /// This letter's row was not written.
    #[error(transparent)]
    Row(#[from] WriteBackError),
    /// The ACLs deny a request.
    #[error("{0}")]
    Forbidden(String),
    /// Another resolver has fenced this one.
    #[error("another replay or dismissal interrupted this one; it is safe to repeat it")]
    Interrupted,
    /// Any other error of the cluster.
    #[error("{0}")]
    Cluster(String),
}

impl LetterError {
    fn of(code: Option<ErrorCode>, error: &dyn std::error::Error) -> LetterError {
        match code {
            Some(
                ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::TransactionalIdAuthorizationFailed,
            ) => LetterError::Forbidden(causes::text(error)),
            Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch) => LetterError::Interrupted,
            _ => LetterError::Cluster(causes::text(error)),
        }
    }

    /// Adds the fix to a denial that concerns the states of `topic`.
    fn with_grant(self, topic: &str) -> LetterError {
        if let LetterError::Forbidden(_) = self { LetterError::denied(topic) } else { self }
    }

    fn denied(topic: &str) -> LetterError {
        LetterError::Forbidden(format!(
            "the ACLs do not allow access to the states of the letters in {topic}. Allow it with `pillion acl grant USER \
             --dead-letters {topic}`"
        ))
    }
}

macro_rules! from_client_errors {
    ($($error:ty),*) => {$(
        impl From<$error> for LetterError {
            fn from(error: $error) -> LetterError {
                LetterError::of(error.error_code(), &error)
            }
        }
    )*};
}
from_client_errors!(AdminError, ClientError, ProduceError, TransactionError);

impl From<ReadError> for LetterError {
    fn from(error: ReadError) -> LetterError {
        LetterError::of(error.is_forbidden().then_some(ErrorCode::TopicAuthorizationFailed), &error)
    }
}

/// Passes each committed record of a topic to `each`; a missing topic has none. A record may take `memory_bytes`.
///
/// # Errors
/// If the topic cannot be read, or `each` fails.
pub async fn scan(
    client: &Client,
    topic: &str,
    memory_bytes: usize,
    mut each: impl FnMut(&ConsumedRecord) -> Result<(), LetterError>,
) -> Result<(), LetterError> {
    let mut reader = TopicReader::new(client, topic, &extent_of(client, topic).await?).within(memory_bytes);
    while let Some(records) = reader.next().await? {
        records.iter().try_for_each(&mut each)?;
    }
    Ok(())
}

/// Passes each committed letter of a topic to `each`, with its state if `state_reader` may read that. A record may take
/// `memory_bytes`. Returns the reason for which the states are missing, if they are.
///
/// # Errors
/// If the topic cannot be read.
pub async fn scan_with_states(
    (client, state_reader): (&Client, &Client),
    topic: &str,
    memory_bytes: usize,
    mut each: impl FnMut(&ConsumedRecord, Option<LetterState>),
) -> Result<Option<String>, LetterError> {
    let (extent, mut denial) = (extent_of(client, topic).await?, None);
    let mut ahead = TopicReader::new(client, topic, &extent).within(memory_bytes);
    loop {
        // Each batch is read twice, so that only its ids are in memory while the states are read.
        let (mut ids, mut batch) = (Vec::new(), Extent::default());
        while ids.len() < States::BATCH
            && let Some(records) = ahead.next().await?
        {
            for record in &records {
                ids.push(Letter(record).id());
                match batch.0.last_mut() {
                    Some((partition, range)) if *partition == record.partition => range.end = record.offset + 1,
                    _ => batch.0.push((record.partition, record.offset..record.offset + 1)),
                }
            }
        }
        if ids.is_empty() {
            return Ok(denial);
        }
        let states = match States::read(state_reader, topic, ids).await {
            Err(LetterError::Forbidden(reason)) => {
                denial = Some(reason);
                None
            }
            read => Some(read?),
        };
        let mut reader = TopicReader::new(client, topic, &batch).within(memory_bytes);
        while let Some(records) = reader.next().await? {
            records.iter().for_each(|record| each(record, states.as_ref().map(|states| states.of(record))));
        }
    }
}

/// A missing topic has no partitions.
pub(super) async fn extent_of(client: &Client, topic: &str) -> Result<Extent, LetterError> {
    match Extent::of(client, topic).await {
        Err(error) if is_unknown(&error) => Ok(Extent::default()),
        extent => Ok(extent?),
    }
}

/// The committed record at a partition and offset, if there is one. It may take `memory_bytes`.
///
/// # Errors
/// If the topic cannot be read.
pub async fn read_record(
    client: &Client,
    topic: &str,
    (partition, offset): (i32, i64),
    memory_bytes: usize,
) -> Result<Option<ConsumedRecord>, LetterError> {
    let mut extent = extent_of(client, topic).await?;
    extent.0.retain(|(index, range)| *index == partition && range.contains(&offset));
    extent.0.iter_mut().for_each(|(_, range)| *range = offset..offset + 1);
    let records = TopicReader::new(client, topic, &extent).within(memory_bytes).next().await?;
    Ok(records.and_then(|mut records| records.pop()))
}

/// Connects to a connector's cluster as its user.
///
/// # Errors
/// If the cluster is unreachable.
pub async fn connect(config: &ConnectorConfig) -> Result<Client, LetterError> {
    Ok(KafkaCluster::new(config).command_client().await?)
}

/// The letters in a connector's dead-letter topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    /// The connector's letters in any state.
    pub total: u64,
    /// The connector's open letters.
    pub open: u64,
    /// The open letters of unknown connectors.
    pub unclaimed: u64,
    /// The connector's oldest open letter.
    pub oldest_open: Option<OpenLetter>,
    /// The oldest open letter of an unknown connector.
    pub oldest_unclaimed: Option<OpenLetter>,
}

/// The time and the position of an open letter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpenLetter {
    /// The timestamp of its event's first letter.
    pub time_ms: i64,
    /// The record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
}

/// The time of each replayed event's first letter, by a hash of its id. A replay that fails again must not reset its age.
#[derive(Default)]
struct Replays(HashMap<u64, i64>);

impl Replays {
    const EVENTS_MAX: usize = 10_000;

    fn first_failure_ms(&mut self, record: &ConsumedRecord, state: Option<LetterState>) -> i64 {
        let Some(id) = Letter(record).event_id() else { return record.timestamp_ms };
        let key = self.0.hasher().hash_one((Letter(record).source(), id));
        let time_ms = self.0.remove(&key).unwrap_or(record.timestamp_ms);
        if state == Some(LetterState::Replayed) && self.0.len() < Self::EVENTS_MAX {
            self.0.insert(key, time_ms);
        }
        time_ms
    }
}

/// Counts a connector's letters. `known_slots` are those of the other connectors that are counted in this topic.
///
/// # Errors
/// If they or their states cannot be read within ten seconds.
pub async fn count(config: &ConnectorConfig, known_slots: &[&str]) -> Result<Count, LetterError> {
    let counting = async {
        let (mut count, topic) = (Count::default(), &config.dead_letter_topic);
        let client = connect(config).await?;
        if !has_letters(&client, config).await? {
            return Ok(count);
        }
        // Without the states, the letters would be read for nothing.
        access::check_states(&client, topic, &[AclOperation::Read]).await?;
        let owner = Owner::of(&client, config).await;
        let mut replays = Replays::default();
        let denial = scan_with_states((&client, &client), topic, READ_BYTES, |record, state| {
            let (source, open) = (Letter(record).source(), u64::from(state == Some(LetterState::Open)));
            let time_ms = replays.first_failure_ms(record, state);
            let letter = OpenLetter { time_ms, partition: record.partition, offset: record.offset };
            let older = |known: Option<OpenLetter>| known.into_iter().chain((open > 0).then_some(letter)).min();
            if owner.owns(source) {
                count.oldest_open = older(count.oldest_open);
                (count.total, count.open) = (count.total + 1, count.open + open);
            } else if source.is_some_and(|source| !known_slots.contains(&slot_of(source))) {
                count.unclaimed += open;
                count.oldest_unclaimed = older(count.oldest_unclaimed);
            }
        });
        denial.await?.map_or(Ok(count), |reason| Err(LetterError::Forbidden(reason)))
    };
    let counted = tokio::time::timeout(COUNT_TIMEOUT, counting).await;
    counted.unwrap_or_else(|_| Err(LetterError::Cluster("counting the dead letters timed out".into())))
}

/// Passes each open letter in a connector's dead-letter topic to `each`. If the states may not be read, every letter
/// counts as open, and the reason is returned.
pub(super) async fn each_open(
    client: &Client,
    config: &ConnectorConfig,
    mut each: impl FnMut(Letter<'_>),
) -> Result<Option<String>, LetterError> {
    let topic = &config.dead_letter_topic;
    if !has_letters(client, config).await? {
        return Ok(None);
    }
    if access::permits(client, topic, &[AclOperation::Read]).await? == Some(false) {
        return Err(LetterError::denied(topic));
    }
    let pass_open = |record: &ConsumedRecord, state: Option<LetterState>| {
        if state.is_none_or(|state| state == LetterState::Open) {
            each(Letter(record));
        }
    };
    scan_with_states((client, client), topic, READ_BYTES, pass_open).await
}

/// Counts the letters, in any state or deleted after they were closed, that the connector named `source` wrote for the rows at `positions`.
pub(super) async fn count_sent(
    client: &Client,
    config: &ConnectorConfig,
    source: &str,
    positions: RangeInclusive<LetterPosition>,
) -> Result<u64, LetterError> {
    let _turn = erasure::TURN.lock().await;
    let mut count = 0;
    if has_letters(client, config).await? {
        let add = |record: &ConsumedRecord| {
            let position = position_of(record);
            let is_sent = Letter(record).source() == Some(source) && position.is_some_and(|it| positions.contains(&it));
            count += u64::from(is_sent);
            Ok(())
        };
        scan(client, &config.dead_letter_topic, READ_BYTES, add).await?;
    }
    if has_topic(client, config).await? && extent_of(client, &config.dead_letter_topic).await?.truncated().count() > 0 {
        count += erasure::count_erased(client, &config.dead_letter_topic, source, &positions).await?;
    }
    Ok(count)
}

fn position_of(record: &ConsumedRecord) -> Option<LetterPosition> {
    letter_position(|name| record.headers.iter().find(|it| &*it.key == name)?.value.as_deref())
}

/// A time after every letter that was removed from a connector's topic; `None` if no remaining letter shows one.
pub(super) async fn removed_before_ms(client: &Client, config: &ConnectorConfig) -> Result<Option<i64>, LetterError> {
    let (topic, mut firsts) = (&config.dead_letter_topic, BTreeMap::new());
    let note = |record: &ConsumedRecord| {
        firsts.entry(record.partition).or_insert(record.timestamp_ms);
        Ok(())
    };
    scan(client, topic, READ_BYTES, note).await?;
    let is_known = extent_of(client, topic).await?.truncated().all(|partition| firsts.contains_key(&partition));
    Ok(if is_known { firsts.into_values().max() } else { None })
}

async fn has_letters(client: &Client, config: &ConnectorConfig) -> Result<bool, LetterError> {
    Ok(has_topic(client, config).await? && extent_of(client, &config.dead_letter_topic).await?.offsets() > 0)
}

/// Whether a connector's dead-letter topic exists. One that writes no letters needs no permission for it.
pub(super) async fn has_topic(client: &Client, config: &ConnectorConfig) -> Result<bool, LetterError> {
    match config.on_error {
        OnError::DeadLetter => Ok(access::permits(client, &config.dead_letter_topic, &[]).await?.is_some()),
        _ => access::is_visible(client, &config.dead_letter_topic).await,
    }
}
