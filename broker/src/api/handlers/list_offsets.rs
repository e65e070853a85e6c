//! ListOffsets (2), versions 1 to 11: offsets by timestamp, or special ones.
//!
//! −1 latest, −2 earliest, −3 the record with the largest timestamp (KIP-734, version 7), −4 earliest on local disk
//! (version 8), −5 latest in tiered storage (version 9) and −6 earliest not uploaded yet (version 11): there is no
//! tiered storage, so −4 is the earliest, and −5 and −6 are unknown. An older version or another negative number gets
//! UNSUPPORTED_VERSION, as Kafka 4.4 answers, even for a partition that is not there. What a reader of committed
//! records cannot fetch yet is not found. Looking inside batches may wait for the disk, so a request with a timestamp
//! leaves the event loop. In the committed view, a request may first [wait for open transactions](undecided).

mod undecided;

use std::collections::HashSet;
use std::time::Instant;

use pillion_wire::ErrorCode;
use pillion_wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use pillion_wire::messages::{ListOffsetsRequest, ListOffsetsResponse};

use self::undecided::Arrival;
use super::blocking;
use super::leader_epoch::check_leader_epoch;
use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::check_leader;
use crate::partition::{Isolation, Partition};
use crate::security::{Operation, Resource};
use crate::storage::log::TimestampedOffset;
use crate::storage::log::{ReadFrom, SKIPPED_EPOCHS};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// Answers at once, or from a blocking thread when records must be looked at.
pub(crate) fn handle(call: Call, request: ListOffsetsRequest) -> Flow {
    let looks_inside =
        |partition: &ListOffsetsPartition| partition.timestamp >= 0 || partition.timestamp == MAX_TIMESTAMP;
    let arrival = Arrival::of(&call, &request);
    let is_waiting = !arrival.is_decided(&call.broker);
    // The end of the committed view may have to be read from the disk too.
    let may_block = call.has_view() || request.topics.iter().flat_map(|topic| &topic.partitions).any(looks_inside);
    let respond = move |call: Call, arrival: &Arrival| {
        let response = list(&call, &request, arrival);
        call.answer(&response)
    };
    if is_waiting {
        undecided::park(call, arrival, respond)
    } else if may_block {
        blocking(move || drop(respond(call, &arrival)))
    } else {
        respond(call, &arrival)
    }
}

fn list(call: &Call, request: &ListOffsetsRequest, arrival: &Arrival) -> ListOffsetsResponse {
    let (broker, version) = (&call.broker, call.version());
    let (repeated, client) = (repeated(request), call.client_name());
    let topics = request.topics.iter().map(|asked| {
        let authorized = call.authorize(Operation::Describe, Resource::Topic(&asked.name)).map_err(ErrorCode::from);
        let topic = broker.topics.by_name(&asked.name);
        let partitions = asked.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let held = topic.as_ref().and_then(|topic| topic.partition(index));
            let found = authorized
                .and_then(|()| check_version(partition.timestamp, version))
                .and_then(|()| match repeated.contains(&(asked.name.as_str(), index)) {
                    true => Err(ErrorCode::InvalidRequest),
                    false => Ok(()),
                })
                .and_then(|()| held.ok_or(ErrorCode::UnknownTopicOrPartition))
                .and_then(|held| {
                    check_leader(broker)?;
                    check_leader_epoch(partition.current_leader_epoch, broker.leader_epoch())?;
                    let isolation = Isolation::from_level(request.isolation_level);
                    let (mut found, mut epoch) = if arrival.awaits(held) {
                        let is_decided = arrival.is_partition_decided(held, broker);
                        let Some(found) = find_after_wait(held, partition.timestamp, is_decided)? else {
                            arrival.note_failure(held, broker);
                            return Err(unavailable(version));
                        };
                        found
                    } else {
                        find(held, partition.timestamp, isolation, call.has_view() && !held.is_exempt_from_view())?
                    };
                    if let Some(rejoining) = &broker.rejoining
                        && partition.timestamp == LATEST
                        && rejoining.is_resetting(&client, &asked.name, index, Instant::now())
                    {
                        let restored = held.end_of_epoch(broker.leader_epoch() - SKIPPED_EPOCHS);
                        let end = restored.map_or(0, |(_, end)| end).max(held.offsets().log_start_offset);
                        found.offset = found.offset.min(end);
                        epoch = Some(held.epoch_at(found.offset));
                    }
                    Ok((found, epoch.unwrap_or(broker.leader_epoch())))
                });
            match found {
                Ok((found, leader_epoch)) => ListOffsetsPartitionResponse {
                    partition_index: index,
                    error_code: 0,
                    timestamp: found.timestamp,
                    offset: found.offset,
                    // The field came with version 4 and may not be dropped silently.
                    leader_epoch: if version >= 4 { leader_epoch } else { -1 },
                },
                Err(code) => ListOffsetsPartitionResponse {
                    partition_index: index,
                    error_code: code.code(),
                    ..ListOffsetsPartitionResponse::default()
                },
            }
        });
        ListOffsetsTopicResponse { name: asked.name.clone(), partitions: partitions.collect() }
    });
    ListOffsetsResponse { throttle_time_ms: 0, topics: topics.collect() }
}

/// Partitions that a request names more than once, which Kafka refuses: each may take a look into a batch.
fn repeated(request: &ListOffsetsRequest) -> HashSet<(&str, i32)> {
    let mut seen = HashSet::new();
    let named = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.name.as_str(), partition.partition_index)));
    named.filter(|partition| !seen.insert(*partition)).collect()
}

/// Whether the special number was known in this version.
fn check_version(timestamp: i64, version: i16) -> Result<(), ErrorCode> {
    let since = match timestamp {
        LATEST | EARLIEST | 0.. => 1,
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => return Err(ErrorCode::UnsupportedVersion),
    };
    if version < since { Err(ErrorCode::UnsupportedVersion) } else { Ok(()) }
}

/// The retriable error for an offset that is not known yet, which Kafka returns after an election (KIP-207).
fn unavailable(version: i16) -> ErrorCode {
    if version >= 5 { ErrorCode::OffsetNotAvailable } else { ErrorCode::LeaderNotAvailable }
}

/// As [`find`], for a request that has waited. Returns `None` if the result depends on a transaction that is still open.
///
/// The end is the present one, and not that of the arrival, because clients compare it with a later `read_committed` end.
fn find_after_wait(
    partition: &Partition,
    timestamp: i64,
    is_decided: bool,
) -> Result<Option<(TimestampedOffset, Option<i32>)>, ErrorCode> {
    if !is_decided && timestamp < 0 {
        return Ok(None);
    }
    let (found, epoch) = find(partition, timestamp, Isolation::ReadCommitted, true)?;
    Ok((is_decided || found.offset >= 0).then_some((found, epoch)))
}

/// The offset and the epoch of the record there, −1 for what there is not; no epoch where no record ever was, for there
/// the current one holds.
fn find(
    partition: &Partition,
    timestamp: i64,
    isolation: Isolation,
    has_view: bool,
) -> Result<(TimestampedOffset, Option<i32>), ErrorCode> {
    if partition.is_offline() {
        return Err(ErrorCode::KafkaStorageError);
    }
    let offsets = partition.offsets();
    let end = match isolation {
        Isolation::ReadUncommitted => offsets.high_watermark,
        Isolation::ReadCommitted => offsets.last_stable_offset,
    };
    let at = |offset| TimestampedOffset { offset, timestamp: -1 };
    let known = |epoch: i32| Some(epoch).filter(|epoch| *epoch >= 0);
    let found = match timestamp {
        LATEST if has_view => match partition.listed_end(isolation, ReadFrom::Disk) {
            Ok(end) => return Ok((at(end), known(partition.latest_epoch()))),
            Err(error) => Err(error),
        },
        MAX_TIMESTAMP if has_view => partition.visible_with_max_timestamp(isolation),
        0.. if has_view => partition.first_visible_at_or_after(timestamp, isolation),
        LATEST => return Ok((at(end), known(partition.latest_epoch()))),
        EARLIEST | EARLIEST_LOCAL => {
            return Ok((at(offsets.log_start_offset), known(partition.epoch_at(offsets.log_start_offset))));
        }
        MAX_TIMESTAMP => partition.with_max_timestamp(isolation),
        timestamp if timestamp >= 0 => partition.first_at_or_after(timestamp, isolation),
        _ => Ok(None),
    };
    match found {
        Ok(Some(found)) => Ok((found, Some(partition.epoch_at(found.offset)))),
        Ok(None) => Ok((at(-1), Some(-1))),
        Err(error) => {
            let (topic, index) = (partition.topic(), partition.index());
            tracing::error!(%topic, partition = index, %error, "cannot look up an offset by timestamp");
            Err((&error).into())
        }
    }
}
