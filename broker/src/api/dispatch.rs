//! The table of APIs, and how a frame finds its handler.
//!
//! The table gives each API's key, its advertised and served versions, its route in a replica set, and its handler.
//! Handlers authorize the resources that a request names, and a test requires that of every API in the table.

pub(crate) mod forwarding;
mod resources;

use std::future::Future;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pillion_wire::frame::{API_VERSIONS_KEY, RequestHeader};
use pillion_wire::{DecodeError, Message, Reader, messages};
use thiserror::Error;
use tokio::time::Instant;

use crate::api::handlers;
use crate::api::network::session::Session;
use crate::api::network::throttle::Throttle;
use crate::api::network::{Frame, MemoryShare, Responder};
use crate::config::MemoryBudget;
use crate::security::{Access, Denied, Operation, Resource};
use crate::state::BrokerState;
use crate::state::rejoining::ClientName;
pub(crate) use resources::RequestResources;

/// The place of Produce in [`APIS`].
pub(crate) const PRODUCE: usize = 0;
/// The memory of a request that is being handled, and of each of its array elements with its part of the response.
const ELEMENT_BYTES: usize = 256;

/// One API.
pub(crate) struct Api {
    /// Its key on the wire.
    pub(crate) key: i16,
    /// Its name.
    pub(crate) name: &'static str,
    /// Versions that ApiVersions tells of.
    pub(crate) advertised: RangeInclusive<i16>,
    /// Versions that are answered.
    pub(crate) served: RangeInclusive<i16>,
    flexible_from: i16,
    pub(super) route: Route,
    handle: fn(Call) -> Result<Flow, DecodeError>,
}

/// The member of a replica set that runs an API's requests. A leader that is gated or draining counts as a follower.
///
/// Logs and the catalogue also refuse a follower's writes by themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// Any member, from its own state and its copy of the catalogue. Nothing is written.
    Local,
    /// The leader. A follower returns NOT_LEADER_OR_FOLLOWER for each partition.
    Partitions,
    /// The leader. A follower runs no coordinators, so it returns NOT_COORDINATOR and lists nothing.
    Coordinator,
    /// The leader, through [`forwarding::write`]. The handler is never called on a follower.
    Write,
    /// As `Write`, except that the handler keeps the requests that change only its own process.
    WriteOrLocal,
    /// Any member, whose handler asks the leader for what it cannot do itself, by [`forwarding::attempt`].
    Mixed,
}

impl Api {
    /// The quotas that apply to a request of `bytes` bytes.
    pub(crate) fn throttle(
        &self,
        broker: &BrokerState,
        session: &Session,
        header: &RequestHeader,
        bytes: usize,
    ) -> Option<Box<Throttle>> {
        Throttle::of(&broker.quotas, &session.principal, header, header.api_version >= self.flexible_from, bytes)
    }
}

macro_rules! api {
    ($request:ident, $route:ident, $handle:path) => {
        api!($request, $route, $handle, advertised from *messages::$request::VERSIONS.start())
    };
    ($request:ident, $route:ident, $handle:path, advertised from $first:expr) => {
        api!($request, $route, $handle, $first..=*messages::$request::VERSIONS.end())
    };
    ($request:ident, $route:ident, $handle:path, $advertised:expr) => {
        Api {
            key: <messages::$request as pillion_wire::ApiMessage>::KEY,
            name: <messages::$request as pillion_wire::ApiMessage>::API,
            advertised: $advertised,
            served: *messages::$request::VERSIONS.start()..=*$advertised.end(),
            flexible_from: messages::$request::FLEXIBLE_FROM,
            route: Route::$route,
            handle: |mut call| {
                let request = call.decode::<messages::$request>()?;
                if Route::$route == Route::Write && call.may_forward() {
                    return Ok(forwarding::write(call));
                }
                Ok($handle(call, request))
            },
        }
    };
}

/// Every API this broker answers, by key.
pub(crate) static APIS: &[Api] = &[
    // Versions 0 to 2 are advertised and refused: older librdkafka turns compression off otherwise (KAFKA-18659).
    api!(ProduceRequest, Partitions, handlers::produce::handle, advertised from 0),
    api!(FetchRequest, Partitions, handlers::fetch::handle),
    api!(ListOffsetsRequest, Partitions, handlers::list_offsets::handle),
    api!(MetadataRequest, Mixed, handlers::metadata::handle),
    api!(OffsetCommitRequest, Coordinator, handlers::offset_commit::handle),
    api!(OffsetFetchRequest, Coordinator, handlers::offset_fetch::handle),
    api!(FindCoordinatorRequest, Mixed, handlers::find_coordinator::handle),
    api!(JoinGroupRequest, Coordinator, handlers::join_group::handle),
    api!(HeartbeatRequest, Coordinator, handlers::heartbeat::handle),
    api!(LeaveGroupRequest, Coordinator, handlers::leave_group::handle),
    api!(SyncGroupRequest, Coordinator, handlers::sync_group::handle),
    api!(DescribeGroupsRequest, Coordinator, handlers::describe_groups::handle),
    api!(ListGroupsRequest, Coordinator, handlers::list_groups::handle),
    api!(SaslHandshakeRequest, Local, handlers::sasl_handshake::handle),
    api!(ApiVersionsRequest, Local, handlers::api_versions::handle),
    api!(CreateTopicsRequest, Write, handlers::create_topics::handle),
    api!(DeleteTopicsRequest, Write, handlers::delete_topics::handle),
    api!(DeleteRecordsRequest, Partitions, handlers::delete_records::handle),
    api!(InitProducerIdRequest, Mixed, handlers::init_producer_id::handle),
    api!(OffsetForLeaderEpochRequest, Partitions, handlers::offset_for_leader_epoch::handle),
    api!(AddPartitionsToTxnRequest, Coordinator, handlers::add_partitions_to_txn::handle),
    api!(AddOffsetsToTxnRequest, Coordinator, handlers::add_offsets_to_txn::handle),
    api!(EndTxnRequest, Coordinator, handlers::end_txn::handle),
    api!(WriteTxnMarkersRequest, Partitions, handlers::write_txn_markers::handle),
    api!(TxnOffsetCommitRequest, Coordinator, handlers::txn_offset_commit::handle),
    api!(DescribeAclsRequest, Local, handlers::describe_acls::handle),
    api!(CreateAclsRequest, Write, handlers::create_acls::handle),
    api!(DeleteAclsRequest, Write, handlers::delete_acls::handle),
    api!(DescribeConfigsRequest, Local, handlers::describe_configs::handle),
    api!(AlterConfigsRequest, Write, handlers::alter_configs::handle),
    api!(AlterReplicaLogDirsRequest, Local, handlers::alter_replica_log_dirs::handle),
    api!(DescribeLogDirsRequest, Local, handlers::describe_log_dirs::handle),
    api!(SaslAuthenticateRequest, Local, handlers::sasl_authenticate::handle),
    api!(CreatePartitionsRequest, Write, handlers::create_partitions::handle),
    api!(DeleteGroupsRequest, Coordinator, handlers::delete_groups::handle),
    api!(ElectLeadersRequest, Mixed, handlers::elect_leaders::handle),
    api!(IncrementalAlterConfigsRequest, WriteOrLocal, handlers::incremental_alter_configs::handle),
    api!(AlterPartitionReassignmentsRequest, Write, handlers::alter_partition_reassignments::handle),
    api!(ListPartitionReassignmentsRequest, Local, handlers::list_partition_reassignments::handle),
    api!(OffsetDeleteRequest, Coordinator, handlers::offset_delete::handle),
    api!(DescribeClientQuotasRequest, Local, handlers::describe_client_quotas::handle),
    api!(AlterClientQuotasRequest, Write, handlers::alter_client_quotas::handle),
    api!(DescribeUserScramCredentialsRequest, Local, handlers::describe_user_scram_credentials::handle),
    api!(AlterUserScramCredentialsRequest, Write, handlers::alter_user_scram_credentials::handle),
    api!(DescribeQuorumRequest, Local, handlers::describe_quorum::handle),
    api!(UpdateFeaturesRequest, Local, handlers::update_features::handle),
    api!(DescribeClusterRequest, Local, handlers::describe_cluster::handle),
    api!(DescribeProducersRequest, Local, handlers::describe_producers::handle),
    api!(DescribeTransactionsRequest, Coordinator, handlers::describe_transactions::handle),
    api!(ListTransactionsRequest, Coordinator, handlers::list_transactions::handle),
    api!(ConsumerGroupHeartbeatRequest, Coordinator, handlers::consumer_group_heartbeat::handle),
    api!(ConsumerGroupDescribeRequest, Coordinator, handlers::consumer_group_describe::handle),
    api!(ListConfigResourcesRequest, Local, handlers::list_config_resources::handle),
    api!(DescribeTopicPartitionsRequest, Local, handlers::describe_topic_partitions::handle),
    api!(ShareGroupHeartbeatRequest, Coordinator, handlers::share_group_heartbeat::handle),
    api!(ShareGroupDescribeRequest, Coordinator, handlers::share_group_describe::handle),
    api!(ShareFetchRequest, Partitions, handlers::share_fetch::handle),
    api!(ShareAcknowledgeRequest, Partitions, handlers::share_acknowledge::handle),
    api!(DescribeShareGroupOffsetsRequest, Coordinator, handlers::describe_share_group_offsets::handle),
    api!(AlterShareGroupOffsetsRequest, Coordinator, handlers::alter_share_group_offsets::handle),
    api!(DeleteShareGroupOffsetsRequest, Coordinator, handlers::delete_share_group_offsets::handle),
];

/// A request on its way to its handler.
pub(crate) struct Call {
    pub(crate) broker: Arc<BrokerState>,
    pub(crate) resources: Arc<RequestResources>,
    pub(crate) session: Session,
    pub(crate) header: RequestHeader,
    pub(crate) responder: Responder,
    pub(super) body: Bytes,
    /// Whether it came through [`forwarding`], so that it must run here or not at all.
    is_forwarded: bool,
    /// A large request's share of the memory for requests; free again once the handler has done with the call.
    _memory: Option<MemoryShare>,
}

impl Call {
    fn decode<M: Message>(&mut self) -> Result<M, DecodeError> {
        let elements_max = self.broker.limits.requests.map_or(usize::MAX, |limits| limits.elements);
        let mut reader = Reader::for_request(&self.body).with_elements_max(elements_max);
        let request = M::read(&mut reader, self.header.api_version)?;
        // Records stay in their frame, which is charged separately. Strings are copied, and most return in the response.
        let text_bytes = if M::API_KEY == messages::ProduceRequest::API_KEY { 0 } else { 2 * self.body.len() };
        let bytes = (1 + reader.elements()) * ELEMENT_BYTES + text_bytes;
        self.responder.hold(self.resources.accounts.pending.charge(bytes));
        Ok(request)
    }

    /// The size of the request's body.
    pub(crate) fn bytes(&self) -> usize {
        self.body.len()
    }

    /// Whether the broker is a member of a replica set, and the request came straight from its client.
    pub(super) fn may_forward(&self) -> bool {
        self.broker.cluster.is_some() && !self.is_forwarded
    }

    /// The request's version.
    pub(crate) fn version(&self) -> i16 {
        self.header.api_version
    }

    pub(crate) fn client_name(&self) -> ClientName {
        ClientName { id: self.header.client_id.clone(), address: self.session.peer.ip() }
    }

    /// Whether the client is one of pillion's connectors or subscriptions.
    pub(crate) fn reads_whole_log(&self) -> bool {
        self.session.reads_whole_log.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Whether the client is shown the committed view of the topics that are not internal.
    pub(crate) fn has_view(&self) -> bool {
        self.broker.config.has_committed_view() && !self.reads_whole_log()
    }

    /// The connection's permissions, for filtering listings and for checks after the call is gone.
    pub(crate) fn access(&self) -> Access {
        Access::new(self.broker.authorizer.as_ref(), &self.session.principal, self.session.peer.ip())
    }

    /// Whether the connection may perform the operation. A denial is logged and counted.
    pub(crate) fn is_allowed(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.access().is_allowed(operation, resource)
    }

    /// As [`Call::is_allowed`], with Kafka's error for the type of resource.
    pub(crate) fn authorize(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Denied> {
        self.access().authorize(operation, resource)
    }

    /// Answers at once.
    pub(crate) fn answer<M: pillion_wire::ApiMessage>(self, response: &M) -> Flow {
        self.responder.answer(response);
        Flow::Done
    }
}

/// How a connection goes on after a handler returns.
pub(crate) enum Flow {
    /// With the next request: this one is answered, or someone holds its responder.
    Done,
    /// After this work, before the next request is read.
    Wait(Pin<Box<dyn Future<Output = ()> + Send>>),
    /// With the next request after a pause: this one is answered.
    Pause(Duration),
    /// With the next request, minding this one's deadline.
    Parked(Arc<dyn Parked>),
}

/// A request that waits for something, at most until a deadline.
pub(crate) trait Parked: Send + Sync {
    /// When it must be answered with what there is.
    fn deadline(&self) -> Instant;
    /// Whether it has been answered.
    fn is_done(&self) -> bool;
    /// Answers it with what there is.
    fn expire(&self);
    /// Gives it up: its connection is gone.
    fn abandon(&self);
}

/// A frame that no handler gets; the connection is closed.
#[derive(Debug, Error)]
pub(crate) enum DispatchError {
    /// The header does not parse.
    #[error("invalid request header: {0}")]
    Header(#[source] DecodeError),
    /// No such API here.
    #[error("unknown API key {0}")]
    UnknownApi(i16),
    /// Not a version of it.
    #[error("{api} version {version} is not supported")]
    UnsupportedVersion {
        /// The API's name.
        api: &'static str,
        /// The version asked for.
        version: i16,
    },
    /// A Produce request that is read batch by batch does not parse.
    #[error("Produce: {0}")]
    StreamedProduce(#[source] DecodeError),
    /// The body's arrays are too large.
    #[error("a {0} request has too many array elements; send smaller requests, or raise {key}", key = MemoryBudget::KEY)]
    TooManyElements(&'static str),
    /// The frame is too large for the memory budget.
    #[error("a request of {size} bytes exceeds the limit of {max}; raise {key} or set socket.request.max.bytes", key = MemoryBudget::KEY)]
    TooLarge {
        /// The frame's size.
        size: usize,
        /// The limit.
        max: usize,
    },
    /// The body does not parse.
    #[error("{api} version {version}: {source}")]
    Body {
        /// The API's name.
        api: &'static str,
        /// The version claimed.
        version: i16,
        /// What is wrong with it.
        #[source]
        source: DecodeError,
    },
}

/// What a frame asks for, its body not yet read.
pub(crate) struct Parsed {
    /// Its header.
    pub(crate) header: RequestHeader,
    /// Its API, which need not be served in the version asked for.
    pub(crate) api: &'static Api,
    /// Its place in the table.
    pub(crate) place: usize,
    /// Where the body begins, in a version that is served.
    pub(crate) body: Option<Bytes>,
}

/// Reads a frame's header, and its tagged fields where the version is served.
///
/// # Errors
/// [`DispatchError::Header`], [`DispatchError::UnknownApi`].
pub(crate) fn parse(frame: &Bytes) -> Result<Parsed, DispatchError> {
    let mut reader = Reader::for_request(frame);
    let header = RequestHeader::decode(&mut reader).map_err(DispatchError::Header)?;
    let found = APIS.iter().enumerate().find(|(_, api)| api.key == header.api_key);
    let (place, api) = found.ok_or(DispatchError::UnknownApi(header.api_key))?;
    if !api.served.contains(&header.api_version) {
        return Ok(Parsed { header, api, place, body: None });
    }
    if header.api_version >= api.flexible_from {
        RequestHeader::skip_tagged_fields(&mut reader).map_err(DispatchError::Header)?;
    }
    let body = Some(frame.slice(reader.position()..));
    Ok(Parsed { header, api, place, body })
}

/// Parses a frame and calls its handler.
///
/// # Errors
/// [`DispatchError`]; the connection must be closed then.
pub(crate) fn dispatch(
    broker: &Arc<BrokerState>,
    resources: &Arc<RequestResources>,
    session: &Session,
    queue: &Arc<crate::api::network::ResponseQueue>,
    frame: Frame,
) -> Result<Flow, DispatchError> {
    let Parsed { header, api, place, body } = parse(&frame.bytes)?;
    let version = header.api_version;
    let responder = || Responder::new(Arc::clone(queue), place, header.correlation_id, version);
    let Some(body) = body else {
        if api.key == API_VERSIONS_KEY {
            // A client newer than this broker is told in version 0 what it may ask (KIP-511).
            handlers::api_versions::answer_unsupported(responder());
            return Ok(Flow::Done);
        }
        return Err(DispatchError::UnsupportedVersion { api: api.name, version });
    };
    let throttle = api.throttle(broker, session, &header, frame.bytes.len());
    let timed = throttle.as_ref().map(|throttle| (Arc::clone(throttle.meter()), Instant::now()));
    let responder = responder().with_throttle(throttle);
    let (broker, resources, session) = (Arc::clone(broker), Arc::clone(resources), session.clone());
    let call = Call { broker, resources, session, responder, header, body, is_forwarded: false, _memory: frame.memory };
    let has_budget = call.broker.limits.requests.is_some();
    let flow = (api.handle)(call);
    if let Some((meter, began)) = timed {
        meter.record_time(began.elapsed());
    }
    flow.map_err(|source| match source {
        DecodeError::TooLarge if has_budget => DispatchError::TooManyElements(api.name),
        source => DispatchError::Body { api: api.name, version, source },
    })
}

/// Calls the produce handler with one batch of a request that is read batch by batch. `frame` holds the batch.
pub(crate) fn dispatch_batch(
    broker: &Arc<BrokerState>,
    resources: &Arc<RequestResources>,
    session: &Session,
    (header, request): (RequestHeader, messages::ProduceRequest),
    mut responder: Responder,
    frame: Frame,
) -> Flow {
    responder.hold(resources.accounts.pending.charge(3 * ELEMENT_BYTES));
    let (broker, resources, session) = (Arc::clone(broker), Arc::clone(resources), session.clone());
    handlers::produce::handle(
        Call {
            broker,
            resources,
            session,
            responder,
            header,
            body: frame.bytes,
            is_forwarded: false,
            _memory: frame.memory,
        },
        request,
    )
}

/// Calls the handler of a forwarded request; `None` if the request is not valid.
pub(super) fn dispatch_forwarded(
    broker: &Arc<BrokerState>,
    resources: &Arc<RequestResources>,
    session: Session,
    (api, header, body): (&Api, RequestHeader, Bytes),
    responder: Responder,
) -> Option<Flow> {
    let responder = responder.with_throttle(api.throttle(broker, &session, &header, body.len()));
    let (broker, resources) = (Arc::clone(broker), Arc::clone(resources));
    (api.handle)(Call { broker, resources, session, responder, header, body, is_forwarded: true, _memory: None }).ok()
}
