//! ShareAcknowledge (79), versions 1 to 2: accepts, releases, rejects or renews acquired records (KIP-932).
//!
//! Each partition's acknowledgements apply together or not at all, and are confirmed once they are durable.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::share_acknowledge::{
    AcknowledgementBatch, NodeEndpoint, OPERATOR_EPOCH, PartitionData, ShareAcknowledgeTopicResponse,
};
use pillion_wire::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use uuid::Uuid;

use super::share_sessions::{CLOSE, PartitionId, SessionKey};
use super::topology::{is_misdirected, name_leader};
use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::{has_enough_replicas, is_leader};
use crate::coordinator::share::acknowledgement::{Acknowledgement, Outcome};
use crate::coordinator::share::coordinator::{Member, Pending};
use crate::coordinator::share::key::ShareKey;
use crate::coordinator::share::{Refusal, acknowledgement};
use crate::metadata::catalogue::TopicsSnapshot;
use crate::partition::Partition;
use crate::security::{Access, Operation, Resource};
use crate::state::BrokerState;

/// The acknowledgements of a request. A partition that is named twice has the batches of both entries.
pub(super) type Batches = BTreeMap<PartitionId, Vec<AcknowledgementBatch>>;

pub(crate) fn handle(call: Call, request: ShareAcknowledgeRequest) -> Flow {
    let epoch = request.share_session_epoch;
    if epoch == OPERATOR_EPOCH {
        return reject_for_operator(call, request);
    }
    let key = SessionKey::authorize(&call, request.group_id.as_deref(), request.member_id.as_deref());
    let member = match key.and_then(|key| call.resources.share_sessions.acknowledge(&call, &key, epoch)) {
        Ok(member) => member,
        Err(refusal) => {
            let (error_code, error_message) = coded(Err(refusal));
            return call.answer(&ShareAcknowledgeResponse { error_code, error_message, ..Default::default() });
        }
    };
    let mut batches = Batches::new();
    for topic in request.topics {
        for partition in topic.partitions {
            let id = (topic.topic_id, partition.partition_index);
            batches.entry(id).or_default().extend(partition.acknowledgement_batches);
        }
    }
    let applied = Applied::of(&call.broker, &mut Readable::new(&call), &member, &batches, request.is_renew_ack);
    if epoch == CLOSE {
        call.broker.shares.release(&member);
    }
    let (acquisition_lock_timeout_ms, responder) = (lock_timeout_ms(&call.broker, &member), call.responder);
    let (broker, listener) = (call.broker, call.session.listener);
    tokio::spawn(async move {
        let partitions = applied.outcomes().await.into_iter().map(|((topic_id, partition_index), outcome)| {
            let (error_code, error_message) = coded(outcome);
            (topic_id, PartitionData { partition_index, error_code, error_message, ..PartitionData::default() })
        });
        let responses =
            by_topic(partitions, |topic_id, partitions| ShareAcknowledgeTopicResponse { topic_id, partitions });
        let mut response = ShareAcknowledgeResponse { acquisition_lock_timeout_ms, responses, ..Default::default() };
        name_leader!(response, partitions, |data| is_misdirected(data.error_code), &broker, &listener);
        responder.answer(&response);
    });
    Flow::Done
}

/// Rejects one record whose lock the client does not hold, as `pillion group reject` asks.
fn reject_for_operator(call: Call, request: ShareAcknowledgeRequest) -> Flow {
    let begin = || {
        let key = SessionKey::authorize(&call, request.group_id.as_deref(), request.member_id.as_deref());
        let group = key.map(|_| Arc::from(request.group_id.as_deref().unwrap_or_default()))?;
        let invalid = (ErrorCode::InvalidRequest, "a request without a session must reject one record");
        let [topic] = &request.topics[..] else { return Err(invalid) };
        let [partition] = &topic.partitions[..] else { return Err(invalid) };
        let offset = match acknowledgement::parse(&partition.acknowledgement_batches, false)?[..] {
            [Acknowledgement { first, last, outcome: Outcome::Reject }] if first == last => first,
            _ => return Err(invalid),
        };
        Readable::new(&call).find((topic.topic_id, partition.partition_index))?;
        let key = ShareKey { group, topic_id: topic.topic_id, partition: partition.partition_index };
        Ok(call.broker.shares.reject(&key, offset))
    };
    let pending = begin();
    super::waiting(async move {
        let (error_code, error_message) = coded(async { pending?.outcome().await }.await);
        call.answer(&ShareAcknowledgeResponse { error_code, error_message, ..Default::default() });
    })
}

/// Finds the partitions of one request that its connection may read.
pub(super) struct Readable {
    topics: Arc<TopicsSnapshot>,
    access: Access,
    /// Each topic is authorized once.
    is_allowed: HashMap<Uuid, bool>,
    /// The reason that this member serves no share partition at the moment.
    pub(super) unavailable: Option<Refusal>,
}

impl Readable {
    pub(super) fn new(call: &Call) -> Self {
        let unavailable = if !is_leader(&call.broker) {
            Some((ErrorCode::NotLeaderOrFollower, "this broker is not the leader"))
        } else if !has_enough_replicas(&call.broker, None) {
            Some((ErrorCode::CoordinatorNotAvailable, "too few members are in sync to store acknowledgements"))
        } else {
            None
        };
        Self { topics: call.broker.topics.snapshot(), access: call.access(), is_allowed: HashMap::new(), unavailable }
    }

    pub(super) fn find(&mut self, (topic_id, index): PartitionId) -> Result<Arc<Partition>, Refusal> {
        let topic = self.topics.by_id(&topic_id).ok_or((ErrorCode::UnknownTopicId, "no topic has this id"))?;
        let authorize = || self.access.is_allowed(Operation::Read, Resource::Topic(&topic.name));
        if !*self.is_allowed.entry(topic_id).or_insert_with(authorize) {
            return Err((ErrorCode::TopicAuthorizationFailed, "the principal needs the Read permission on the topic"));
        }
        let partition =
            topic.partition(index).ok_or((ErrorCode::UnknownTopicOrPartition, "the topic has no such partition"))?;
        self.unavailable.map_or_else(|| Ok(Arc::clone(partition)), Err)
    }
}

/// Acknowledgements that are applied or refused, and may not be durable yet.
pub(super) struct Applied(Vec<(PartitionId, Result<Option<Pending>, Refusal>)>);

impl Applied {
    pub(super) fn of(
        broker: &BrokerState,
        readable: &mut Readable,
        member: &Member,
        batches: &Batches,
        is_renewal: bool,
    ) -> Self {
        let mut apply = |(topic_id, partition): PartitionId, batches: &[AcknowledgementBatch]| {
            let acknowledgements = acknowledgement::parse(batches, is_renewal)?;
            readable.find((topic_id, partition))?;
            let key = ShareKey { group: Arc::clone(&member.group), topic_id, partition };
            Ok((!batches.is_empty()).then(|| broker.shares.acknowledge(&key, member.owner, &acknowledgements)))
        };
        Self(batches.iter().map(|(id, batches)| (*id, apply(*id, batches))).collect())
    }

    /// Each partition's outcome, once it is durable.
    pub(super) async fn outcomes(self) -> BTreeMap<PartitionId, Result<(), Refusal>> {
        let mut outcomes = BTreeMap::new();
        for (id, applied) in self.0 {
            let outcome = match applied {
                Ok(Some(pending)) => pending.outcome().await,
                other => other.map(|_| ()),
            };
            outcomes.insert(id, outcome);
        }
        outcomes
    }
}

pub(super) fn lock_timeout_ms(broker: &BrokerState, member: &Member) -> i32 {
    i32::try_from(broker.group_configs.get(&member.group).share.lock_duration.as_millis()).unwrap_or(i32::MAX)
}

/// An outcome as responses have it. Share consumers do not expect a coordinator's errors from a partition's leader.
pub(super) fn coded(outcome: Result<(), Refusal>) -> (i16, Option<String>) {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    let Err((code, message)) = outcome else { return (ErrorCode::None.code(), None) };
    let is_unavailable = matches!(code, CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator);
    (if is_unavailable { ErrorCode::KafkaStorageError } else { code }.code(), Some(message.to_owned()))
}

/// Groups partitions that are sorted by topic.
pub(super) fn by_topic<P, T>(partitions: impl Iterator<Item = (Uuid, P)>, topic: impl Fn(Uuid, Vec<P>) -> T) -> Vec<T> {
    let mut topics: Vec<(Uuid, Vec<P>)> = Vec::new();
    for (topic_id, partition) in partitions {
        match topics.last_mut() {
            Some((last, partitions)) if *last == topic_id => partitions.push(partition),
            _ => topics.push((topic_id, vec![partition])),
        }
    }
    topics.into_iter().map(|(topic_id, partitions)| topic(topic_id, partitions)).collect()
}
