//! A share session: one member's fetches and acknowledgements on one broker.
//!
//! A session lives as long as its connection. When it ends, the broker releases the records that it holds.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pillion_wire::Records;
use pillion_wire::messages::share_acknowledge::AcknowledgeTopic;
use pillion_wire::messages::share_fetch::{FetchPartition, FetchTopic, ForgottenTopic};
use pillion_wire::messages::{ShareAcknowledgeRequest, ShareFetchRequest};
use tokio::sync::oneshot;

use super::acquired::{Acknowledgements, Acquired, AcquiredRecord};
use crate::client::ClientShared;
use crate::connection::{Connection, ConnectionError};
use crate::consumer::ConsumerLimits;
use crate::error::ClientError;
use crate::group::PartitionId;

/// The session epoch that closes a session.
const FINAL_EPOCH: i32 = -1;

/// Partitions with the names of their topics.
pub(super) type Partitions = BTreeMap<PartitionId, Arc<str>>;

/// A request whose response has not been read. It is stored so that a cancelled call loses nothing.
struct InFlight {
    is_fetch: bool,
    version: i16,
    response: oneshot::Receiver<Result<Bytes, ConnectionError>>,
}

pub(super) struct Session {
    /// Unique among the consumer's sessions.
    pub(super) number: u64,
    pub(super) pending: Acknowledgements,
    connection: Arc<Connection>,
    group_id: String,
    member_id: String,
    /// The epoch of the next request.
    epoch: i32,
    is_broken: bool,
    partitions: Partitions,
    in_flight: Option<InFlight>,
    acquired: VecDeque<Acquired>,
}

impl Session {
    pub(super) fn new(number: u64, connection: Arc<Connection>, group_id: String, member_id: String) -> Self {
        Self {
            number,
            pending: Acknowledgements::default(),
            connection,
            group_id,
            member_id,
            epoch: 0,
            is_broken: false,
            partitions: Partitions::new(),
            in_flight: None,
            acquired: VecDeque::new(),
        }
    }

    /// Whether the session has ended, or its state on the broker is unknown.
    pub(super) fn is_broken(&self) -> bool {
        self.is_broken || !self.connection.is_open()
    }

    /// Sends a fetch for `partitions`. `limits` supplies the request's wait time and size limits.
    pub(super) fn send_fetch(
        &mut self,
        partitions: Partitions,
        limits: &ShareFetchRequest,
        timeout: Duration,
    ) -> Result<(), ClientError> {
        if partitions.is_empty() && self.partitions.is_empty() {
            return Ok(());
        }
        let version = self.connection.version::<ShareFetchRequest>(i16::MAX)?;
        let topics = by_topic(partitions.keys()).into_iter().map(|(topic_id, indexes)| {
            let partition = |partition_index| FetchPartition { partition_index, ..FetchPartition::default() };
            FetchTopic { topic_id, partitions: indexes.into_iter().map(partition).collect() }
        });
        let forgotten = by_topic(self.partitions.keys().filter(|id| !partitions.contains_key(id))).into_iter();
        let request = ShareFetchRequest {
            group_id: Some(self.group_id.clone()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.next_epoch(),
            topics: topics.collect(),
            forgotten_topics_data: forgotten
                .map(|(topic_id, partitions)| ForgottenTopic { topic_id, partitions })
                .collect(),
            ..limits.clone()
        };
        self.partitions = partitions;
        let response = self.connection.exchange_later(&request, version, timeout);
        self.in_flight = Some(InFlight { is_fetch: true, version, response });
        Ok(())
    }

    /// Sends the pending acknowledgements and waits until the broker has stored them.
    pub(super) async fn commit(&mut self, client: &ClientShared) -> Result<(), ClientError> {
        let earlier = self.receive(client).await;
        let topics = self.pending.take();
        if topics.is_empty() {
            return earlier;
        }
        let epoch = self.next_epoch();
        self.send_acknowledge(topics, epoch, client.config.request_timeout)?;
        earlier.and(self.receive(client).await)
    }

    /// Ends the session, which releases the records that were not acknowledged.
    pub(super) async fn close(&mut self, client: &ClientShared) -> Result<(), ClientError> {
        if self.is_broken() || self.epoch == 0 {
            return Ok(());
        }
        self.send_acknowledge(Vec::new(), FINAL_EPOCH, client.config.request_timeout)?;
        self.receive(client).await
    }

    /// Waits for the response to the request in flight, if there is one, and returns its first error.
    pub(super) async fn receive(&mut self, client: &ClientShared) -> Result<(), ClientError> {
        let Some(InFlight { is_fetch, version, response }) = &mut self.in_flight else { return Ok(()) };
        let (is_fetch, version) = (*is_fetch, *version);
        let frame = response.await;
        // Only a response without a top-level error proves that both sides agree on the epoch.
        (self.in_flight, self.is_broken) = (None, true);
        let frame = frame.map_err(|_| ClientError::Closed)??;
        if !is_fetch {
            let response = self.connection.decode::<ShareAcknowledgeRequest>(&frame, version)?;
            ClientError::check("ShareAcknowledge", response.error_code, response.error_message)?;
            self.is_broken = false;
            let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
            return partitions
                .try_for_each(|one| ClientError::check("ShareAcknowledge", one.error_code, one.error_message));
        }
        let response = self.connection.decode::<ShareFetchRequest>(&frame, version)?;
        client.connector.throttling.apply(&self.connection, "ShareFetch", response.throttle_time_ms);
        ClientError::check("ShareFetch", response.error_code, response.error_message)?;
        self.is_broken = false;
        let mut outcome = Ok(());
        for topic in response.responses {
            for partition in topic.partitions {
                let id = (topic.topic_id, partition.partition_index);
                outcome = outcome.and(ClientError::check("ShareFetch", partition.error_code, partition.error_message));
                if let (Some(name), Records::Bytes(batches)) = (self.partitions.get(&id), partition.records)
                    && !partition.acquired_records.is_empty()
                {
                    self.acquired.push_back(Acquired::new(
                        name.clone(),
                        id,
                        self.number,
                        batches,
                        partition.acquired_records,
                    ));
                }
            }
        }
        outcome
    }

    /// Whether there are acquired offsets that [`Session::next_record`] has not handled yet.
    pub(super) fn has_acquired(&self) -> bool {
        !self.acquired.is_empty()
    }

    /// The next acquired record and an estimate of its memory. After an error, the rest of that partition is skipped.
    pub(super) fn next_record(
        &mut self,
        limits: &ConsumerLimits,
    ) -> Result<Option<(AcquiredRecord, usize)>, ClientError> {
        while let Some(acquired) = self.acquired.front_mut() {
            let next = acquired.next(limits, &mut self.pending);
            if matches!(next, Ok(Some(_))) {
                return next;
            }
            self.acquired.pop_front();
            next?;
        }
        Ok(None)
    }

    fn send_acknowledge(
        &mut self,
        topics: Vec<AcknowledgeTopic>,
        epoch: i32,
        timeout: Duration,
    ) -> Result<(), ClientError> {
        let version = self.connection.version::<ShareAcknowledgeRequest>(i16::MAX)?;
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group_id.clone()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: epoch,
            is_renew_ack: false,
            topics,
        };
        let response = self.connection.exchange_later(&request, version, timeout);
        self.in_flight = Some(InFlight { is_fetch: false, version, response });
        Ok(())
    }

    fn next_epoch(&mut self) -> i32 {
        let next = self.epoch.checked_add(1).unwrap_or(1);
        std::mem::replace(&mut self.epoch, next)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.connection.close();
    }
}

fn by_topic<'a>(partitions: impl Iterator<Item = &'a PartitionId>) -> BTreeMap<uuid::Uuid, Vec<i32>> {
    let mut topics: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for (topic_id, index) in partitions {
        topics.entry(*topic_id).or_default().push(*index);
    }
    topics
}
