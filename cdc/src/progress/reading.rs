//! Finds the last committed progress record of a slot, through the Kafka client.
//!
//! Called after the producer before us was fenced, whose open transaction the coordinator has ended: from then on
//! nobody but us writes to the topic, and its last stable offset is its end.

use std::time::Duration;

use bytes::Bytes;
use pillion_client::{
    AdminError, Assignment, Client, ClientError, ConsumedRecord, ConsumerConfig, Header, IsolationLevel, Offset,
};
use thiserror::Error;
use tokio::time::Instant;

use super::record::{self, RecordError};
use super::{Progress, delta};

/// Records are looked for this far before the end at first: a record and a marker a transaction, some of them aborted.
const WINDOW: i64 = 64;
/// Each further look goes this many times farther back.
const WINDOW_GROWTH: i64 = 16;
/// How long one poll waits, and how long reading may take in all.
const POLL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Begins the value of a record that says which topic the progress was moved to. No progress record begins like it.
const MOVED_TO: &str = "moved to ";

/// The progress could not be read.
#[derive(Debug, Error)]
pub(crate) enum ReadingError {
    /// The cluster.
    #[error("topic {topic} cannot be read{}", recovery_if_corrupt(.topic, .source))]
    Client {
        /// The topic.
        topic: Box<str>,
        /// Why.
        #[source]
        source: ClientError,
    },
    /// The cluster, asked where the topic ends.
    #[error("the end offset of topic {topic} is unknown")]
    Offsets {
        /// The topic.
        topic: Box<str>,
        /// Why.
        #[source]
        source: AdminError,
    },
    /// It took too long.
    #[error("topic {topic} could not be read to its end in {} s", TIMEOUT.as_secs())]
    TimedOut {
        /// The topic.
        topic: Box<str>,
    },
    /// `progress.topic.prefix` was changed, and this topic is stale.
    #[error("the progress in topic {topic} was moved to topic {to}")]
    Moved {
        /// The topic.
        topic: Box<str>,
        /// The topic that took its place.
        to: String,
    },
    /// Its last record is none of ours.
    #[error("the progress record at offset {offset} of topic {topic} cannot be used: {reason}. {}", recovery(.topic))]
    Record {
        /// The topic.
        topic: Box<str>,
        /// The record's offset.
        offset: i64,
        /// Why.
        reason: RecordError,
    },
}

/// The steps that replace a damaged progress topic.
fn recovery(topic: &str) -> String {
    format!(
        "To recover: (1) delete the topic with `pillion topic delete {topic}`; if the broker stopped with the connector, \
         run `pillion broker` on its data directory for this step. (2) Start the connector once with --adopt-slot \
         (adopt.slot=true); events that the slot has not confirmed are published again. (3) With source.mode=polling or \
         an unfinished snapshot, publish the remaining rows with `pillion outbox audit --repair --since all`"
    )
}

/// The recovery steps if the stored batch is corrupt, which no retry fixes.
fn recovery_if_corrupt(topic: &str, error: &ClientError) -> String {
    match error {
        ClientError::Records { .. } => format!(" (if this persists, it is corrupt. {})", recovery(topic)),
        _ => String::new(),
    }
}

impl Progress {
    /// The value of the record that ends a progress topic once `topic` has taken its place.
    pub(crate) fn moved_to(topic: &str) -> Bytes {
        format!("{MOVED_TO}{topic}").into()
    }
}

/// The last committed progress record of topic `topic`, which exists, and its headers; `None` when it has none.
///
/// # Errors
/// [`ReadingError`].
pub(crate) async fn read(client: &Client, topic: &str) -> Result<Option<(Progress, Vec<Header>)>, ReadingError> {
    let deadline = Instant::now() + TIMEOUT;
    let offsets = |source| ReadingError::Offsets { topic: topic.into(), source };
    let first =
        |listed: Vec<pillion_client::ListedOffset>| listed.first().and_then(|listed| listed.offset).unwrap_or(0);
    let end = first(client.admin().list_stable_offsets(topic).await.map_err(offsets)?);
    let start = first(client.admin().list_offsets(topic, Offset::Earliest).await.map_err(offsets)?);
    let last = last_before(client, topic, (start, end), |_| true, deadline).await?;
    let Some(ConsumedRecord { offset, value, headers, .. }) = last else { return Ok(None) };
    let value = value.unwrap_or_default();
    if let Some(to) = value.strip_prefix(MOVED_TO.as_bytes()) {
        return Err(ReadingError::Moved { topic: topic.into(), to: String::from_utf8_lossy(to).into() });
    }
    let decoded = if delta::is_delta(&value) {
        let base = last_before(client, topic, (start, offset), |value| !delta::is_delta(value), deadline).await?;
        delta::apply(&value, &base.and_then(|base| base.value).unwrap_or_default())
    } else {
        record::decode(&value)
    };
    let progress = decoded.map_err(|reason| ReadingError::Record { topic: topic.into(), offset, reason })?;
    Ok(Some((progress, headers)))
}

/// As [`last_between`], but searches backwards in growing windows.
async fn last_before(
    client: &Client,
    topic: &str,
    (start, end): (i64, i64),
    is_wanted: fn(&[u8]) -> bool,
    deadline: Instant,
) -> Result<Option<ConsumedRecord>, ReadingError> {
    let mut window = WINDOW;
    let mut until = end;
    while until > start {
        let from = start.max(end.saturating_sub(window));
        if let Some(record) = last_between(client, topic, (from, until), is_wanted, deadline).await? {
            return Ok(Some(record));
        }
        until = from;
        window = window.saturating_mul(WINDOW_GROWTH);
    }
    Ok(None)
}

/// The last committed record with a wanted value, at offset `from` or later and before `until`.
async fn last_between(
    client: &Client,
    topic: &str,
    (from, until): (i64, i64),
    is_wanted: fn(&[u8]) -> bool,
    deadline: Instant,
) -> Result<Option<ConsumedRecord>, ReadingError> {
    let failed = |source| ReadingError::Client { topic: topic.into(), source };
    let config = ConsumerConfig {
        isolation_level: IsolationLevel::ReadCommitted,
        fetch_max_wait: POLL,
        ..ConsumerConfig::default()
    };
    let mut consumer = client.consumer(config);
    let assignment = Assignment { topic: topic.to_owned(), partition: 0, start: Offset::At(from) };
    consumer.assign(vec![assignment]).await.map_err(failed)?;
    let mut last = None;
    loop {
        let records = consumer.poll(POLL).await.map_err(failed)?;
        let mut records = records.into_iter().filter(|record| record.offset < until);
        last = records.rfind(|record| is_wanted(record.value.as_deref().unwrap_or_default())).or(last);
        if consumer.position(topic, 0).is_some_and(|position| position >= until) {
            return Ok(last);
        }
        if Instant::now() >= deadline {
            return Err(ReadingError::TimedOut { topic: topic.into() });
        }
    }
}
