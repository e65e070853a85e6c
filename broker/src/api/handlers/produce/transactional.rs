//! What a transactional batch is asked before it opens a transaction in its partition (KIP-890).
//!
//! Up to version 11 the client has added the partition by AddPartitionsToTxn, and the coordinator is asked whether that
//! is so. While a transaction of the producer's epoch is open in the partition, nothing is asked.
//!
//! From version 12 on the request itself adds its partitions. The addition and the batches share one sync, and the
//! response waits for both. An open transaction therefore does not prove that the addition is durable, so every such
//! request adds all its partitions, which costs nothing when they are already in.

use std::sync::Arc;

use bytes::Bytes;
use pillion_wire::messages::ProduceRequest;
use pillion_wire::records::BatchHeader;
use pillion_wire::{ErrorCode, Records};

use super::find_topic;
use crate::api::dispatch::Call;
use crate::coordinator::transactions::coordinator::PendingAddition;
use crate::coordinator::transactions::event::{ProducerIdentity, TopicPartition};
use crate::partition::{AppendError, Partition};
use crate::security::{Denied, Operation, Resource};
use crate::state::BrokerState;
use crate::storage::log::Appended;

/// From this version on a request adds its partitions to the transaction.
const ADDS_SINCE: i16 = 12;
/// From this version on clients know TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 11;
/// How often a batch is tried whose partition gets other producers' markers all the time.
const TRIES_MAX: usize = 1_000;

/// What was found out about the request's transaction.
#[derive(Clone, Copy, Debug)]
pub(super) enum Gate {
    /// Nothing speaks against it: ask where a batch would open a transaction.
    Verify,
    /// The partitions were added, which is durable once the coordinator's partition has this high watermark.
    Pending(i64),
    /// The coordinator refused to add them.
    Refused(ErrorCode),
    /// The client may not use the transactional id, so nothing is appended.
    Denied(Denied),
    /// The replica set cannot take the request at the moment, so nothing is appended.
    Unavailable(ErrorCode),
}

impl Gate {
    pub(super) fn denial(self) -> Option<Denied> {
        if let Self::Denied(denied) = self { Some(denied) } else { None }
    }

    /// The partition and high watermark that an acknowledgement waits for, besides its batch.
    pub(super) fn awaited(self, broker: &BrokerState, transactional_id: Option<&str>) -> Option<(Arc<Partition>, i64)> {
        let Self::Pending(offset) = self else { return None };
        Some((Arc::clone(broker.transactions.shard(transactional_id?).ok()?.partition()), offset))
    }

    fn of_addition(outcome: Result<(), ErrorCode>) -> Self {
        outcome.map_or_else(Self::Refused, |()| Self::Verify)
    }

    /// Waits until an addition is durable.
    pub(super) async fn after(addition: PendingAddition) -> Self {
        Self::of_addition(addition.durable().await)
    }
}

/// Authorizes the transactional id of a request that has a transactional batch.
pub(super) fn authorize(call: &Call, request: &ProduceRequest) -> Result<(), Denied> {
    let Some(transactional_id) = &request.transactional_id else { return Ok(()) };
    let mut partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let is_transactional = partitions.any(|data| match &data.records {
        Some(Records::Bytes(records)) => BatchHeader::parse(records).is_ok_and(|header| header.is_transactional()),
        _ => false,
    });
    if is_transactional {
        call.authorize(Operation::Write, Resource::TransactionalId(transactional_id))
    } else {
        Ok(())
    }
}

/// Partitions that a request is to add to its transaction.
pub(super) struct Addition {
    pub(super) transactional_id: Arc<str>,
    pub(super) producer: ProducerIdentity,
    partitions: Vec<TopicPartition>,
}

/// What a request adds to its transaction: the partitions of its transactional batches.
pub(super) fn addition(call: &Call, request: &ProduceRequest) -> Option<Addition> {
    let transactional_id = request.transactional_id.as_ref().filter(|_| call.version() >= ADDS_SINCE)?;
    let mut producer = None;
    let mut partitions = Vec::new();
    for data in &request.topic_data {
        let Some(topic) = find_topic(&call.broker, data) else { continue };
        if !call.access().is_allowed_quietly(Operation::Write, Resource::Topic(&topic.name)) {
            continue;
        }
        for data in &data.partition_data {
            let Some(Records::Bytes(records)) = &data.records else { continue };
            let Ok(header) = BatchHeader::parse(records) else { continue };
            let of_batch = ProducerIdentity { id: header.producer_id, epoch: header.producer_epoch };
            // A request is one producer's; batches of another are refused when they are appended.
            let is_first_or_same = producer.is_none_or(|producer| producer == of_batch);
            if header.is_transactional() && is_first_or_same && topic.partition(data.index).is_some() {
                producer = Some(of_batch);
                partitions.push((Arc::clone(&topic.name), data.index));
            }
        }
    }
    let (transactional_id, producer) = (Arc::from(&**transactional_id), producer?);
    let may_write = |topic: &str| call.access().is_allowed_quietly(Operation::Write, Resource::Topic(topic));
    call.broker.transactions.reserve_if_due(&transactional_id, producer, may_write);
    Some(Addition { transactional_id, producer, partitions })
}

impl Addition {
    /// Adds the partitions, which is durable when this ends.
    pub(super) async fn take_in(self, broker: &BrokerState) -> Gate {
        let Self { transactional_id, producer, partitions } = self;
        Gate::of_addition(broker.transactions.add(&transactional_id, producer, partitions).await)
    }

    /// Adds the partitions for a request whose response waits for its syncs.
    ///
    /// # Errors
    /// The addition to wait for, if the batches cannot be appended yet.
    pub(super) fn begin(self, broker: &BrokerState) -> Result<Gate, PendingAddition> {
        let Self { transactional_id, producer, partitions } = self;
        let mut addition = match broker.transactions.begin_add(&transactional_id, producer, partitions) {
            Ok(addition) => addition,
            Err(error) => return Ok(Gate::Refused(error)),
        };
        let gate = addition.outcome().map(Gate::of_addition).or_else(|| addition.written_end().map(Gate::Pending));
        gate.ok_or(addition)
    }
}

/// Appends a transactional batch, if its transaction may have records in the partition.
///
/// # Errors
/// What to answer, and a word on it for people.
pub(super) fn append(
    call: &Call,
    partition: &Arc<Partition>,
    batch: &Bytes,
    header: BatchHeader,
    transactional_id: Option<&Arc<str>>,
    gate: Gate,
) -> Result<Appended, (ErrorCode, String)> {
    let version = call.version();
    let Some(transactional_id) = transactional_id else {
        let message = "the batch is transactional, but the request has no transactional id";
        return Err((ErrorCode::TransactionalIdAuthorizationFailed, message.to_owned()));
    };
    let producer = ProducerIdentity { id: header.producer_id, epoch: header.producer_epoch };
    let refuse = |error: ErrorCode| Err((in_version(error, version), reason(error).to_owned()));
    if let Gate::Refused(error) = gate {
        return refuse(error);
    }
    let failed = |error: AppendError| (ErrorCode::from(&error), error.to_string());
    for _ in 0..TRIES_MAX {
        // From before the question, so that a marker written after the answer is noticed.
        let guard = partition.guard(producer.id, producer.epoch);
        if guard.is_some() {
            // Also when it has just been added: that may have ended since, and the batch may be another producer's.
            let here = (Arc::clone(partition.topic()), partition.index());
            let shard = call.broker.transactions.shard(transactional_id);
            let verified = shard.and_then(|shard| match gate {
                Gate::Pending(_) => shard.ask(|core, _| core.verify_pending(transactional_id, producer, &here))?,
                _ => shard.verify(transactional_id, producer, &here),
            });
            if let Err(error) = verified {
                return refuse(error);
            }
            call.broker.transactions.abort_earlier(partition, producer).map_err(failed)?;
        }
        match partition.append_in_transaction(batch, header, guard) {
            Ok(appended) => return Ok(appended),
            Err(AppendError::TransactionEnded) => {}
            Err(error) => return Err(failed(error)),
        }
    }
    refuse(ErrorCode::ConcurrentTransactions)
}

/// The code a client of this version makes the right thing of: one that is to try again in older ones is
/// NOT_ENOUGH_REPLICAS, which does not send them looking for another leader.
fn in_version(error: ErrorCode, version: i16) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::InvalidTxnState if version >= ABORTABLE_SINCE => ErrorCode::TransactionAbortable,
        ErrorCode::ConcurrentTransactions if version >= ADDS_SINCE => error,
        ErrorCode::ConcurrentTransactions
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => ErrorCode::NotEnoughReplicas,
        _ => error,
    }
}

fn reason(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::InvalidTxnState => "the partition was not added to the transaction",
        ErrorCode::ProducerFenced => "the producer was fenced by a newer producer with the same transactional id",
        ErrorCode::InvalidProducerIdMapping => "the transactional id belongs to another producer id",
        _ => "the transaction coordinator cannot verify this batch right now. Retry the request",
    }
}
