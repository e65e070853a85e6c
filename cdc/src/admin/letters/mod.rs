//! Dead letters of connectors and share groups, and their states.
//!
//! The states of a dead-letter topic are in a compacted topic of their own, so its consumers see only dead letters, and
//! any Kafka cluster can store them. [`States`] reads that topic, and a [`Resolver`] writes it.

mod letter;
mod redelivery;
mod resolver;
mod states;

use std::time::Duration;

use pillion_client::{AdminError, Client, ClientError, ConsumedRecord, ErrorCode, ProduceError, TransactionError};
use pillion_trace_context::causes;
use thiserror::Error;

pub use self::letter::{Letter, LetterId};
pub use self::resolver::{Correction, Outcome, Resolver};
pub use self::states::{LetterState, States, state_topic, transactional_id};
use super::dead_letter::WriteBackError;
use crate::config::ConnectorConfig;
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
            Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch) => {
                LetterError::Cluster("another replay or dismissal interrupted this one; it is safe to repeat it".into())
            }
            _ => LetterError::Cluster(causes::text(error)),
        }
    }

    /// Adds the fix to a denial that concerns the states of `topic`.
    fn with_grant(self, topic: &str) -> LetterError {
        let LetterError::Forbidden(_) = self else { return self };
        LetterError::Forbidden(format!(
            "the ACLs deny access to the dead letters' states in {}. Allow it with `pillion acl grant USER \
             --dead-letters {topic}`",
            state_topic(topic)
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
    let extent = match Extent::of(client, topic).await {
        Err(error) if is_unknown(&error) => return Ok(()),
        extent => extent?,
    };
    let mut reader = TopicReader::new(client, topic, &extent).within(memory_bytes);
    while let Some(records) = reader.next().await? {
        records.iter().try_for_each(&mut each)?;
    }
    Ok(())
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
    let mut extent = match Extent::of(client, topic).await {
        Err(error) if is_unknown(&error) => return Ok(None),
        extent => extent?,
    };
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

/// Counts the open letters in a connector's dead-letter topic.
///
/// # Errors
/// If they or their states cannot be read within ten seconds.
pub async fn count_open(config: &ConnectorConfig) -> Result<u64, LetterError> {
    let counting = async {
        let mut open = 0;
        each_open(config, |_| open += 1).await?;
        Ok(open)
    };
    let counted = tokio::time::timeout(COUNT_TIMEOUT, counting).await;
    counted.unwrap_or_else(|_| Err(LetterError::Cluster("counting the dead letters timed out".into())))
}

/// Passes each open letter in a connector's dead-letter topic to `each`.
pub(super) async fn each_open(config: &ConnectorConfig, mut each: impl FnMut(Letter<'_>)) -> Result<(), LetterError> {
    let (client, topic) = (connect(config).await?, &config.dead_letter_topic);
    // Without letters, no permission for their states is needed.
    match Extent::of(&client, topic).await {
        Ok(extent) if extent.offsets() > 0 => {}
        Err(error) if !is_unknown(&error) => return Err(error.into()),
        _ => return Ok(()),
    }
    let states = States::read(&client, topic).await?;
    scan(&client, topic, READ_BYTES, |record| {
        if states.of(record) == LetterState::Open {
            each(Letter(record));
        }
        Ok(())
    })
    .await
}
