//! A member's responses to an elected member that recovers its logs.

use bytes::Bytes;
use serde::Serialize;
use uuid::Uuid;

use super::{Ends, Envelope, LogEnd, Read, Request, Step};
use crate::membership::Standing;
use crate::partition::{Agreement, FetchPosition, ReplicaLog};
use crate::replication::messages::CATALOGUE;
use crate::state::BrokerState;
use crate::storage::log::ReadFrom;

const PAGE_LOGS: usize = 2_000;
/// The bytes of batches in one response. Its first batch may exceed this.
const READ_BYTES: usize = 1 << 20;

/// Responds for a member that has stopped following the epochs before `own_epoch`. `broker` is `None` if its logs do not
/// open. Returns `None` if the request is of another epoch. Blocks.
pub(crate) fn respond(
    broker: Option<&BrokerState>,
    own_epoch: i32,
    standing: Standing,
    request: &[u8],
) -> Option<Bytes> {
    let (epoch, needs_fence, request): Envelope<Request> = serde_json::from_slice(request).ok()?;
    match request {
        _ if epoch < own_epoch || (needs_fence && epoch != own_epoch) => None,
        Request::Ends { skip } => {
            let nothing = Ends { standing: Standing::InDoubt, logs: Vec::new(), damaged: Vec::new(), next: None };
            line(&broker.map_or(nothing, |broker| ends(broker, epoch, standing, skip))).map(Bytes::from)
        }
        Request::Read { log, position, cleaned_offset } => {
            let (offset, last_epoch, log_start_offset) = position;
            let log = broker?.replica_log(Uuid::from_u128(log.0), log.1)?;
            read(&*log, FetchPosition { offset, last_epoch, log_start_offset }, cleaned_offset)
        }
    }
}

/// One page of the logs. Damaged ones are listed separately, and put the member in doubt.
fn ends(broker: &BrokerState, epoch: i32, standing: Standing, skip: usize) -> Ends {
    let topics = broker.topics.snapshot();
    let partitions =
        topics.all().flat_map(|topic| topic.partitions.iter().map(|it| ((topic.id, it.index()), Some(it))));
    let mut all = [(CATALOGUE, None)].into_iter().chain(partitions).skip(skip);
    let mut ends = Ends { standing, logs: Vec::new(), damaged: Vec::new(), next: None };
    for ((topic_id, index), partition) in all.by_ref().take(PAGE_LOGS) {
        let log = broker.replica_log(topic_id, index).filter(|_| !partition.is_some_and(|it| it.is_damaged()));
        match log.and_then(|log| log.positions().ok()).filter(|log| log.latest_epoch < epoch) {
            Some(log) => ends.logs.push(LogEnd {
                log: (topic_id.as_u128(), index),
                start: log.log_start_offset,
                high_watermark: log.high_watermark,
                end: log.log_end_offset,
                epoch: log.latest_epoch,
            }),
            None => {
                ends.standing = Standing::InDoubt;
                ends.damaged.extend(partition.map(|it| ((topic_id.as_u128(), index), it.committed_checkpoint())));
            }
        }
    }
    Ends { next: all.next().map(|_| skip + PAGE_LOGS), ..ends }
}

fn read(log: &dyn ReplicaLog, position: FetchPosition, known_cleaned_offset: Option<i64>) -> Option<Bytes> {
    let is_protected = known_cleaned_offset == Some(log.positions().ok()?.cleaned_offset);
    let (mut slice, agreement) = (None, log.agreement(position, is_protected).ok()?);
    let step = match agreement {
        Agreement::Matches => {
            // A response without batches tells the caller that this copy is damaged.
            let found = log.read_for_follower(position.offset, READ_BYTES, ReadFrom::Disk);
            slice = found.or_else(|error| if error.is_damage() { Ok(None) } else { Err(error) }).ok()?;
            Step::Append
        }
        Agreement::Diverges { epoch, end_offset } => Step::Truncate { epoch, end_offset },
        Agreement::Restart { log_start_offset } => Step::Restart { log_start_offset },
    };
    let mut response = line(&Read { cleaned_offset: log.positions().ok()?.cleaned_offset, step })?;
    if let Some(slice) = slice {
        let start = response.len();
        response.resize(start + slice.length, 0);
        let read = slice.file.read_at(slice.position, &mut response[start..]).unwrap_or(0);
        response.truncate(start + read);
    }
    Some(response.into())
}

fn line(message: &impl Serialize) -> Option<Vec<u8>> {
    let mut line = serde_json::to_vec(message).ok()?;
    line.push(b'\n');
    Some(line)
}
