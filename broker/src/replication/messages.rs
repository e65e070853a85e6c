//! The contents of frames.
//!
//! A request is a byte for its kind and an opaque body; its response is an opaque body. A [`FETCH`] request, whose body is
//! the leader epoch, turns the connection into an incremental fetch session. The follower then sends Kafka's
//! FetchRequest and the leader Kafka's FetchResponse, but neither waits for the other: the leader sends batches as they
//! are appended, and the follower sends its positions as they are synced. Each side names only the logs that changed, and
//! sends an empty message as a heartbeat.

use std::time::Duration;

use bytes::Bytes;
use pillion_wire::messages::fetch::{
    EpochEndOffset, FetchPartition, FetchTopic, FetchableTopicResponse, ForgottenTopic, PartitionData,
};
use pillion_wire::messages::{FetchRequest, FetchResponse};
use pillion_wire::{Chunk, Codec, ErrorCode, Message, Reader, Records, Writer};
use tokio::time::{Interval, MissedTickBehavior};

use super::PeerError;
use super::connection::FrameWriter;
use crate::metadata::catalogue::CATALOGUE_ID;
use crate::partition::{FetchPosition, LogKey};
use crate::state::BrokerState;

/// The largest request or response, other than a FetchResponse.
pub(super) const REQUEST_BYTES_MAX: usize = 4 << 20;
/// The listener closes a connection that has had no request for this long.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The logs in one message of a fetch session.
pub(super) const LOGS_MAX: usize = 500;
/// After a frame of this size, a task yields so that the other direction of its connection is served.
pub(super) const BULK_BYTES: usize = 64 << 10;
/// The kind of request that starts a fetch session.
pub(super) const FETCH: u8 = 0;
pub(super) const CATALOGUE: LogKey = (CATALOGUE_ID, 0);
const FETCH_VERSION: i16 = 18;

/// The purpose of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// An exchange between the members' state machines.
    Status = 1,
    /// An operator's command.
    Command = 2,
    /// A client's request that only the leader can serve.
    Forward = 3,
    /// A member's request for batches that are damaged in its own copy.
    Heal = 4,
    /// An elected member's request for the ends of the logs, or for the batches that it lacks.
    Recover = 5,
    /// A follower's request to create the SCRAM users of its configuration.
    Users = 6,
}

impl RequestKind {
    pub(super) fn of(code: u8) -> Option<Self> {
        [Self::Status, Self::Command, Self::Forward, Self::Heal, Self::Recover, Self::Users]
            .into_iter()
            .find(|kind| *kind as u8 == code)
    }
}

/// The timer of a fetch session's heartbeats.
pub(super) fn heartbeats(session_timeout: Duration) -> Interval {
    let period = (session_timeout / 8).clamp(Duration::from_millis(1), Duration::from_millis(250));
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

/// A follower's message about one log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Report {
    /// Asks for the batches from this position on. It is the first report, and the one after a truncation or restart.
    Open(FetchPosition),
    /// Acknowledges batches, and asks for nothing: the leader has already sent further ones.
    Synced(FetchPosition),
    /// Removes the log from the session.
    Close,
}

/// Whether `position` supersedes `other`. The completions of two syncs can overtake each other.
pub(super) fn is_later(position: FetchPosition, other: FetchPosition) -> bool {
    (position.offset, position.log_start_offset) > (other.offset, other.log_start_offset)
}

/// A log's name in messages.
pub(super) fn log_name(broker: &BrokerState, (topic_id, partition): LogKey) -> String {
    match broker.topics.snapshot().by_id(&topic_id) {
        Some(topic) => format!("{}-{partition}", topic.name),
        None if topic_id == CATALOGUE_ID => "the catalogue".to_owned(),
        None => format!("{topic_id}-{partition}"),
    }
}

/// The leader's message about one log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Update {
    /// The whole batches, if any, that continue the log at `offset`.
    Batches { offset: i64, records: Records, high_watermark: i64, log_start_offset: i64, cleaned_offset: i64 },
    /// The follower must truncate the log, and open it again.
    Truncate { epoch: i32, end_offset: i64 },
    /// The follower must empty the log, and open it again.
    Restart { log_start_offset: i64 },
}

pub(super) async fn write_reports(writer: &mut FrameWriter, reports: &[(LogKey, Report)]) -> Result<(), PeerError> {
    let mut request = FetchRequest::default();
    for &((topic_id, partition), report) in reports {
        let (position, partition_max_bytes) = match report {
            Report::Open(position) => (position, i32::MAX),
            Report::Synced(position) => (position, 0),
            Report::Close => {
                let topic = ForgottenTopic { topic_id, partitions: vec![partition], ..ForgottenTopic::default() };
                request.forgotten_topics_data.push(topic);
                continue;
            }
        };
        let partition = FetchPartition {
            partition,
            fetch_offset: position.offset,
            last_fetched_epoch: position.last_epoch,
            log_start_offset: position.log_start_offset,
            partition_max_bytes,
            ..FetchPartition::default()
        };
        request.topics.push(FetchTopic { topic_id, partitions: vec![partition], ..FetchTopic::default() });
    }
    writer.write(&[&pillion_wire::frame::encode_body(&request, FETCH_VERSION)?]).await
}

pub(super) fn decode_reports(frame: &Bytes) -> Result<Vec<(LogKey, Report)>, PeerError> {
    let request = FetchRequest::read(&mut Reader::for_request(frame), FETCH_VERSION)?;
    let mut reports = Vec::new();
    for topic in request.topics {
        for partition in topic.partitions {
            let position = FetchPosition {
                offset: partition.fetch_offset,
                last_epoch: partition.last_fetched_epoch,
                log_start_offset: partition.log_start_offset,
            };
            let report = if partition.partition_max_bytes > 0 { Report::Open } else { Report::Synced };
            reports.push(((topic.topic_id, partition.partition), report(position)));
        }
    }
    for topic in request.forgotten_topics_data {
        reports.extend(topic.partitions.iter().map(|partition| ((topic.topic_id, *partition), Report::Close)));
    }
    Ok(reports)
}

/// What a FetchResponse does not say about a log's batches.
#[derive(Clone, Message)]
struct Extension {
    offset: i64,
    cleaned_offset: i64,
}

/// The leader's measurement of a follower, which ends each of its messages.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Measurement {
    pub(super) lag_records: i64,
    /// Whether the follower has all that the leader had when the session began.
    pub(super) is_verified: bool,
}

/// Writes a FetchResponse, followed by an [`Extension`] for each log and by the [`Measurement`]. The id of
/// [`Records::External`] is a position in `batches`.
pub(super) async fn write_updates(
    writer: &mut FrameWriter,
    updates: Vec<(LogKey, Update)>,
    batches: &[u8],
    measurement: Measurement,
) -> Result<(), PeerError> {
    let (mut response, mut extensions) = (FetchResponse::default(), vec![Extension::default(); updates.len()]);
    for (((topic_id, partition_index), update), extension) in updates.into_iter().zip(&mut extensions) {
        let empty = PartitionData { partition_index, ..PartitionData::default() };
        let partitions = vec![match update {
            Update::Batches { offset, records, high_watermark, log_start_offset, cleaned_offset } => {
                *extension = Extension { offset, cleaned_offset };
                PartitionData { records: Some(records), high_watermark, log_start_offset, ..empty }
            }
            Update::Truncate { epoch, end_offset } => {
                PartitionData { diverging_epoch: EpochEndOffset { epoch, end_offset }, ..empty }
            }
            Update::Restart { log_start_offset } => {
                PartitionData { error_code: ErrorCode::OffsetOutOfRange.code(), log_start_offset, ..empty }
            }
        }];
        response.responses.push(FetchableTopicResponse { topic_id, partitions, ..FetchableTopicResponse::default() });
    }
    let mut encoded = Writer::new();
    response.write(&mut encoded, FETCH_VERSION)?;
    extensions.encode(&mut encoded, FETCH_VERSION)?;
    encoded.put_i64(measurement.lag_records);
    encoded.put_i8(measurement.is_verified.into());
    let chunks = encoded.into_chunks();
    let parts = chunks.iter().map(|chunk| match chunk {
        Chunk::Bytes(bytes) => &bytes[..],
        Chunk::External { id, length } => &batches[*id as usize..][..*length as usize],
    });
    writer.write(&parts.collect::<Vec<_>>()).await
}

pub(super) fn decode_updates(frame: &Bytes) -> Result<(Vec<(LogKey, Update)>, Measurement), PeerError> {
    let mut reader = Reader::new(frame);
    let response = FetchResponse::read(&mut reader, FETCH_VERSION)?;
    let mut extensions = Vec::<Extension>::decode(&mut reader, FETCH_VERSION)?.into_iter();
    let mut updates = Vec::new();
    for topic in response.responses {
        for data in topic.partitions {
            let PartitionData { high_watermark, log_start_offset, .. } = data;
            let EpochEndOffset { epoch, end_offset } = data.diverging_epoch;
            let Extension { offset, cleaned_offset } = extensions.next().ok_or(PeerError::Malformed)?;
            let update = match data.records {
                Some(records) => Update::Batches { offset, records, high_watermark, log_start_offset, cleaned_offset },
                None if end_offset >= 0 => Update::Truncate { epoch, end_offset },
                None if data.error_code == ErrorCode::OffsetOutOfRange.code() => Update::Restart { log_start_offset },
                None => return Err(PeerError::Malformed),
            };
            updates.push(((topic.topic_id, data.partition_index), update));
        }
    }
    let lag_records = reader.get_i64()?;
    Ok((updates, Measurement { lag_records, is_verified: reader.get_i8()? != 0 }))
}
