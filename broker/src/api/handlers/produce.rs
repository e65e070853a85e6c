//! Produce (0), versions 3 to 13 (advertised from 0): appends one batch to each partition.
//!
//! Batches are written inline on the worker that read them, unless the disk is slow or they must be decompressed or
//! compressed first. acks=all is answered by the thread that committed the last of its batches (`pending`); acks=1 after
//! the write; acks=0 not at all, and an error then closes the connection. A client may send the next request before the
//! last is answered; answers keep the order. What a transactional batch is asked for is in `transactional`. Left out: a
//! retry's `log_append_time_ms` is its own, not the first one's.

mod committing;
mod pending;
mod transactional;

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use pillion_wire::messages::produce::{
    BatchIndexAndErrorMessage, NodeEndpoint, PartitionProduceData, PartitionProduceResponse, TopicProduceData,
    TopicProduceResponse,
};
use pillion_wire::messages::{ProduceRequest, ProduceResponse};
use pillion_wire::records::{BatchHeader, TimestampType};
use pillion_wire::{ErrorCode, Records};
use tokio::sync::Semaphore;

use super::topology::{is_misdirected, name_leader};
use super::{off_the_loop, waiting};
use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::{check_leader, commits_blocked, has_enough_replicas, is_leader, min_in_sync};
use crate::metadata::catalogue::Topic;
use crate::partition::validate::{Admission, Allowance, Rejection, admit};
use crate::partition::{Partition, SyncGroup};
use crate::security::{Access, Denied, Operation, Resource};
use crate::spans;
use crate::state::BrokerState;
use crate::storage::decompression::WAIT_MAX;
use crate::storage::log::Appended;
use committing::WholeTransaction;
pub(crate) use pending::ProduceTimeouts;
use pending::{Awaited, answer_when_durable};
use pillion_trace_context::clock::now_ms;
use transactional::Gate;

/// Records at fault that an answer names, all batches together: a hundred bytes can hold thousands of them.
const RECORDS_NAMED_MAX: usize = 1_000;
/// The first version that names topics by id.
const BY_ID: i16 = 13;
/// The first version whose responses name the leader (KIP-951).
const LEADERS_SINCE: i16 = 10;
const ACKS_ALL: i16 = -1;
const ACKS_NONE: i16 = 0;
const ACKS_LEADER: i16 = 1;

/// Requests whose batches are decompressed or compressed at once, over all connections. This bounds threads; the
/// decompression pool bounds memory.
static UNPACKING: LazyLock<Semaphore> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    Semaphore::new(cores.clamp(2, 8))
});

/// What a request's appends wait for.
#[derive(Clone, Copy)]
enum Way {
    /// Nothing: they go through on the event loop.
    Inline,
    /// A slow disk.
    SlowDisk,
    /// Codecs.
    Unpacking,
}

/// Handles a request that may also commit its transaction. The first such request changes the data directory's format.
pub(crate) fn handle(call: Call, request: ProduceRequest) -> Flow {
    let commits = request.commits && call.broker.supports_conditional_commits();
    if !commits || call.broker.are_conditional_commits_enabled() {
        return begin(call, request, commits);
    }
    waiting(async move {
        let broker = Arc::clone(&call.broker);
        off_the_loop(move || broker.enable_conditional_commits()).await;
        let commits = call.broker.are_conditional_commits_enabled();
        if let Flow::Wait(rest) = begin(call, request, commits) {
            rest.await;
        }
    })
}

/// Appends at once, unless the disk is behind.
fn begin(call: Call, request: ProduceRequest, commits: bool) -> Flow {
    if let Some(gate) = closed_gate(&call, &request) {
        produce(call, request, gate, None, Instant::now());
        return Flow::Done;
    }
    let way = request.topic_data.iter().fold(Way::Inline, |way, data| way.and(way_of(&call, data)));
    let addition = transactional::addition(&call, &request);
    let whole = match &addition {
        Some(addition) if commits => WholeTransaction::opened_by(&call.broker, addition),
        _ => None,
    };
    let is_over = call.broker.partitions.dirty.is_over(call.bytes());
    if matches!(way, Way::Inline) && !is_over && (addition.is_none() || request.acks == ACKS_ALL) {
        let _one_sync = SyncGroup::open();
        return match addition.map_or(Ok(Gate::Verify), |addition| addition.begin(&call.broker)) {
            Ok(gate) => {
                produce(call, request, gate, whole, Instant::now());
                Flow::Done
            }
            Err(addition) => waiting(async move {
                let gate = within_timeout(&call, &request, Gate::after(addition)).await;
                go(way, call, request, gate, whole).await;
            }),
        };
    }
    waiting(async move {
        if is_over {
            call.broker.partitions.dirty.below_limit(call.bytes()).await;
        }
        let gate = match addition {
            Some(addition) => within_timeout(&call, &request, addition.take_in(&call.broker)).await,
            None => Gate::Verify,
        };
        go(way, call, request, gate, whole).await;
    })
}

/// The reason to refuse all batches of a request before its transaction's coordinator is asked.
fn closed_gate(call: &Call, request: &ProduceRequest) -> Option<Gate> {
    if let Err(denied) = transactional::authorize(call, request) {
        return Some(Gate::Denied(denied));
    }
    if let Err(error) = check_leader(&call.broker) {
        return Some(Gate::Unavailable(error));
    }
    let is_blocked = request.transactional_id.is_some() && commits_blocked(&call.broker);
    is_blocked.then_some(Gate::Unavailable(ErrorCode::NotEnoughReplicas))
}

/// The time that a request may wait for followers. A single node has none, and waits for its disk however long it takes.
fn timeout(call: &Call, timeout_ms: i32) -> Option<Duration> {
    call.broker.cluster.as_ref().map(|_| Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)))
}

async fn within_timeout(call: &Call, request: &ProduceRequest, gate: impl Future<Output = Gate>) -> Gate {
    let Some(timeout) = timeout(call, request.timeout_ms) else { return gate.await };
    match tokio::time::timeout(timeout, gate).await {
        _ if !is_leader(&call.broker) => Gate::Unavailable(ErrorCode::NotLeaderOrFollower),
        outcome => outcome.unwrap_or(Gate::Unavailable(ErrorCode::RequestTimedOut)),
    }
}

/// With a memory budget, a request waits at most [`WAIT_MAX`] for its turn and its memory together. After that, its
/// batches that need memory are refused.
async fn go(way: Way, call: Call, request: ProduceRequest, gate: Gate, whole: Option<WholeTransaction>) {
    let deadline = Instant::now() + WAIT_MAX;
    let _permit = match way {
        // An event loop never waits for memory, which it would need only if the topic's settings have just changed.
        Way::Inline => {
            let _one_sync = SyncGroup::open();
            return produce(call, request, gate, whole, Instant::now());
        }
        Way::SlowDisk => None,
        Way::Unpacking if call.broker.partitions.decompression.is_limited() => {
            tokio::time::timeout_at(deadline.into(), UNPACKING.acquire()).await.ok().and_then(Result::ok)
        }
        Way::Unpacking => UNPACKING.acquire().await.ok(),
    };
    off_the_loop(move || produce(call, request, gate, whole, deadline)).await;
}

impl Way {
    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Unpacking, _) | (_, Self::Unpacking) => Self::Unpacking,
            (Self::SlowDisk, _) | (_, Self::SlowDisk) => Self::SlowDisk,
            (Self::Inline, Self::Inline) => Self::Inline,
        }
    }
}

fn find_topic(broker: &BrokerState, data: &TopicProduceData) -> Option<Arc<Topic>> {
    if data.topic_id.is_nil() {
        broker.topics.by_name(&data.name)
    } else {
        broker.topics.snapshot().by_id(&data.topic_id).cloned()
    }
}

/// Authorizes writing to a topic, whether or not it exists. An unknown id has no name to authorize.
fn authorize(access: &Access, version: i16, data: &TopicProduceData, topic: Option<&Topic>) -> Result<(), Denied> {
    let name = topic.map(|topic| &*topic.name).or((version < BY_ID).then_some(&data.name));
    name.map_or(Ok(()), |name| access.authorize(Operation::Write, Resource::Topic(name)))
}

/// What one topic's appends wait for.
fn way_of(call: &Call, data: &TopicProduceData) -> Way {
    let Some(topic) = find_topic(&call.broker, data) else { return Way::Inline };
    let admission = admission(call, &topic);
    let of_partition = |data: &PartitionProduceData| match &data.records {
        Some(Records::Bytes(records)) if admission.takes_long(records) => Way::Unpacking,
        Some(Records::Bytes(records))
            if topic.partition(data.index).is_some_and(|partition| partition.may_wait(records.len())) =>
        {
            Way::SlowDisk
        }
        _ => Way::Inline,
    };
    data.partition_data.iter().fold(Way::Inline, |way, data| way.and(of_partition(data)))
}

/// What became of one partition's batch.
enum Outcome {
    Appended {
        partition: Arc<Partition>,
        appended: Appended,
        /// Milliseconds since 1970, when the topic's timestamps are the broker's; −1 when they are the producer's.
        log_append_time_ms: i64,
        span: Option<spans::Written>,
    },
    Refused(PartitionProduceResponse),
}

fn produce(call: Call, request: ProduceRequest, gate: Gate, mut whole: Option<WholeTransaction>, deadline: Instant) {
    let transactional_id: Option<Arc<str>> = request.transactional_id.map(Arc::from);
    let (mut appended, mut spans) = (Vec::new(), Vec::new());
    let mut responses = Vec::with_capacity(request.topic_data.len());
    let mut records_named_left = RECORDS_NAMED_MAX;
    let access = call.access();
    let addition = gate.awaited(&call.broker, transactional_id.as_deref());
    for data in request.topic_data {
        let topic = find_topic(&call.broker, &data);
        if let Some(denied) =
            gate.denial().or_else(|| authorize(&access, call.version(), &data, topic.as_deref()).err())
        {
            responses.push(denial(data, denied));
            continue;
        }
        let mut partition_responses = Vec::with_capacity(data.partition_data.len());
        for partition_data in data.partition_data {
            let index = partition_data.index;
            let outcome = append(
                &call,
                topic.as_deref(),
                partition_data,
                request.acks,
                transactional_id.as_ref(),
                gate,
                deadline,
            );
            partition_responses.push(match outcome {
                Outcome::Refused(mut response) => {
                    response.record_errors.truncate(records_named_left);
                    records_named_left -= response.record_errors.len();
                    response
                }
                Outcome::Appended {
                    partition,
                    appended: Appended { base_offset, next_offset },
                    log_append_time_ms,
                    span,
                } => {
                    spans.extend(span);
                    whole = whole.and_then(|whole| whole.with_batch(topic.as_deref()?, &partition, next_offset - 1));
                    let log_start_offset = partition.offsets().log_start_offset;
                    let awaited = addition.clone().into_iter().chain([(partition, next_offset)]);
                    let (place, copies) =
                        ((responses.len(), partition_responses.len()), copies(&call, topic.as_deref()));
                    appended.extend(awaited.map(|(log, end)| Awaited { place, log, end, copies, is_decided: false }));
                    PartitionProduceResponse {
                        index,
                        base_offset,
                        log_append_time_ms,
                        log_start_offset,
                        ..Default::default()
                    }
                }
            });
        }
        responses.push(TopicProduceResponse { name: data.name, topic_id: data.topic_id, partition_responses });
    }
    let response = ProduceResponse { responses, ..ProduceResponse::default() };
    if whole.is_some_and(|whole| whole.commit(&call.broker, &response)) {
        appended.iter_mut().for_each(|awaited| awaited.is_decided = true);
    }
    respond(call, (request.acks, request.timeout_ms), response, appended);
    // Behind the answer in the partition's order, too.
    spans.into_iter().for_each(spans::Written::finish_when_durable);
}

/// The copies that a topic needs, if it has raised `min.insync.replicas` above the floor that every commit reaches.
fn copies(call: &Call, topic: Option<&Topic>) -> Option<usize> {
    let view = call.broker.cluster.as_ref()?.view();
    let copies = min_in_sync(&call.broker, &view, topic?.config.min_insync_replicas() as usize);
    (copies > view.floor).then_some(copies)
}

fn respond(mut call: Call, (acks, timeout_ms): (i16, i32), mut response: ProduceResponse, appended: Vec<Awaited>) {
    let timeout = timeout(&call, timeout_ms);
    // A throttle time can be written only into a response that ends without tagged fields.
    if call.broker.cluster.is_some() && call.version() >= LEADERS_SINCE && call.responder.throttle().is_none() {
        let (broker, listener) = (&call.broker, &call.session.listener);
        name_leader!(response, partition_responses, |result| is_misdirected(result.error_code), broker, listener);
    }
    let responder = call.responder;
    let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    match acks {
        ACKS_ALL => {
            let pending = answer_when_durable(responder, response, appended, &call.broker.partitions);
            if let Some((pending, timeout)) = pending.zip(timeout)
                && let Some(cluster) = &call.broker.cluster
            {
                call.resources.produce_timeouts.watch(&pending, timeout, cluster);
            }
        }
        ACKS_NONE if results.any(|result| result.error_code != 0) => responder.close(),
        ACKS_NONE => responder.silent(),
        _ => responder.answer(&response),
    }
}

fn append(
    call: &Call,
    topic: Option<&Topic>,
    data: PartitionProduceData,
    acks: i16,
    transactional_id: Option<&Arc<str>>,
    gate: Gate,
    deadline: Instant,
) -> Outcome {
    let index = data.index;
    let refuse = |code: ErrorCode, message: Option<String>| Outcome::Refused(refusal(index, code, message));
    if !matches!(acks, ACKS_ALL | ACKS_NONE | ACKS_LEADER) {
        return refuse(ErrorCode::InvalidRequiredAcks, None);
    }
    let Some(topic) = topic else {
        let by_id = call.version() >= BY_ID;
        return refuse(if by_id { ErrorCode::UnknownTopicId } else { ErrorCode::UnknownTopicOrPartition }, None);
    };
    if topic.is_internal() {
        let message = "clients cannot produce to an internal topic".to_owned();
        return refuse(ErrorCode::InvalidTopicException, Some(message));
    }
    let Some(partition) = topic.partition(index) else { return refuse(ErrorCode::UnknownTopicOrPartition, None) };
    let records = match data.records {
        Some(Records::Bytes(bytes)) => bytes,
        _ => Bytes::new(),
    };
    if let Some(code) = unavailability(call, topic, acks, gate) {
        BatchHeader::parse(&records).iter().for_each(|header| partition.note_refusal(header));
        return refuse(code, explanation(code));
    }
    let admission = admission(call, topic);
    let allowance = Allowance { pool: &call.broker.partitions.decompression, deadline };
    let (header, batch) = match admit(&records, &admission, allowance) {
        Ok(admitted) => admitted,
        Err(rejection) => {
            if let (ErrorCode::RequestTimedOut, Ok(header)) = (rejection.code, BatchHeader::parse(&records)) {
                partition.note_refusal(&header);
            }
            return Outcome::Refused(rejected(index, rejection));
        }
    };
    let log_append_time_ms = match header.timestamp_type() {
        TimestampType::CreateTime => -1,
        TimestampType::LogAppendTime => header.max_timestamp,
    };
    let begun = call.broker.spans.begin(&header, &batch);
    let appended = if header.is_transactional() {
        transactional::append(call, partition, &batch, header, transactional_id, gate)
    } else {
        partition.append(&batch, header).map_err(|error| (ErrorCode::from(&error), error.to_string()))
    };
    match appended {
        Ok(appended) => Outcome::Appended {
            partition: Arc::clone(partition),
            span: begun.map(|begun| begun.written(partition, appended)),
            appended,
            log_append_time_ms,
        },
        Err((code, message)) => {
            if matches!(code, ErrorCode::KafkaStorageError | ErrorCode::NotEnoughReplicas) {
                partition.note_refusal(&header);
            }
            if code == ErrorCode::KafkaStorageError {
                tracing::warn!(topic = %topic.name, partition = index, error = message, "cannot append a batch");
            }
            refuse(code, Some(message))
        }
    }
}

/// The reason that a replica set cannot take a topic's batches at the moment.
fn unavailability(call: &Call, topic: &Topic, acks: i16, gate: Gate) -> Option<ErrorCode> {
    match gate {
        Gate::Unavailable(code) => Some(code),
        _ if acks == ACKS_ALL && !has_enough_replicas(&call.broker, Some(topic)) => Some(ErrorCode::NotEnoughReplicas),
        _ => None,
    }
}

fn explanation(code: ErrorCode) -> Option<String> {
    let message = match code {
        ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend => {
            "too few members of the replica set are in sync. Check `pillion cluster status` and min.insync.replicas"
        }
        ErrorCode::RequestTimedOut => "a follower has not acknowledged in time. Check `pillion cluster status`",
        _ => return None,
    };
    Some(message.to_owned())
}

fn admission(call: &Call, topic: &Topic) -> Admission {
    Admission {
        batch_bytes_max: topic.config.batch_bytes_max(),
        decompressed_bytes_max: topic.config.decompressed_bytes_max(),
        keys_required: topic.config.is_compacted(),
        timestamp_type: topic.config.timestamp_type(),
        timestamp_before_ms_max: topic.config.timestamp_before_ms_max(),
        timestamp_after_ms_max: topic.config.timestamp_after_ms_max(),
        compression: topic.config.compression(),
        compression_level: topic.config.compression_level(),
        now_ms: now_ms(),
        produce_version: call.version(),
    }
}

fn refusal(index: i32, code: ErrorCode, message: Option<String>) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        error_code: code.code(),
        base_offset: -1,
        error_message: message,
        ..PartitionProduceResponse::default()
    }
}

fn denial(data: TopicProduceData, denied: Denied) -> TopicProduceResponse {
    let partitions = data.partition_data.iter().map(|data| refusal(data.index, denied.into(), denied.message()));
    TopicProduceResponse { partition_responses: partitions.collect(), name: data.name, topic_id: data.topic_id }
}

fn rejected(index: i32, rejection: Rejection) -> PartitionProduceResponse {
    let of_record = |batch_index: i32| BatchIndexAndErrorMessage {
        batch_index,
        batch_index_error_message: Some(rejection.message.clone()),
    };
    let record_errors = rejection.records.iter().copied().map(of_record).collect();
    PartitionProduceResponse { record_errors, ..refusal(index, rejection.code, Some(rejection.message.clone())) }
}
