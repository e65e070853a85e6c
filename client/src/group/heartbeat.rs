//! The task that keeps a member in a consumer group (KIP-848) or a share group (KIP-932).
//!
//! Every heartbeat carries the member's whole state, and so every response carries its whole assignment. A lost request
//! or response therefore needs no special handling.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pillion_wire::messages::consumer_group_heartbeat::TopicPartitions;
use pillion_wire::messages::{ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest};
use pillion_wire::{ErrorCode, Request};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use super::config::GroupConfig;
use super::error::GroupError;
use super::machine::View;
use super::reconciler::{PartitionId, Reconciler};
use super::requests::millis;
use super::task::{Command, LEAVE_TIMEOUT, LastPoll, Pending, ready};
use crate::client::ClientShared;
use crate::connection::Pool;
use crate::coordinator::{CoordinatorKind, wants_lookup};
use crate::error::ClientError;

/// The member epochs that leave the group: permanently, or as a static member that keeps its partitions.
const LEAVE: i32 = -1;
const LEAVE_STATIC: i32 = -2;
/// The shortest heartbeat interval that is accepted from a coordinator.
const INTERVAL_MIN_MS: i32 = 10;

/// The API that carries the heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeartbeatApi {
    Consumer,
    Share,
}

/// A successful response of either API.
struct Heartbeat {
    member_id: Option<String>,
    epoch: i32,
    interval_ms: i32,
    assignment: Option<BTreeSet<PartitionId>>,
}

/// A member's task. Its caller controls it with [`Command`]s and follows its [`View`].
pub(crate) struct HeartbeatTask {
    client: Arc<ClientShared>,
    config: Arc<GroupConfig>,
    api: HeartbeatApi,
    pool: Arc<Pool>,
    topics: Vec<String>,
    member: Reconciler,
    in_flight: Pending<Result<Heartbeat, ClientError>>,
    /// When the next heartbeat is due.
    due: Instant,
    /// Whether the coordinator has yet to be sent a change of the subscription or the owned partitions.
    has_changed: bool,
    /// Whether the coordinator may know this member.
    has_joined: bool,
    failures: u32,
}

impl HeartbeatTask {
    pub(crate) fn new(client: Arc<ClientShared>, config: Arc<GroupConfig>, api: HeartbeatApi) -> Self {
        // Kafka parses a share group's member ids as UUIDs in this encoding.
        let member_id = URL_SAFE_NO_PAD.encode(Uuid::new_v4());
        Self {
            pool: Arc::new(Pool::new(client.connector.clone())),
            topics: config.topics.clone(),
            member: Reconciler::new(member_id, api == HeartbeatApi::Consumer),
            client,
            config,
            api,
            in_flight: None,
            due: Instant::now(),
            has_changed: false,
            has_joined: false,
            failures: 0,
        }
    }

    /// Runs until the caller leaves or is dropped, the client shuts down, or the group refuses the member.
    pub(crate) async fn run(
        mut self,
        last_poll: Arc<LastPoll>,
        mut commands: mpsc::Receiver<Command>,
        views: watch::Sender<View>,
    ) {
        let cancelled = self.client.connector.cancelled.clone();
        let mut changes = self.client.metadata.changes();
        while self.member.view().failed.is_none() {
            let may_send =
                self.in_flight.is_none() && !self.member.view().out && (self.has_joined || !self.topics.is_empty());
            let due = if self.has_changed && self.failures == 0 { Instant::now() } else { self.due };
            tokio::select! {
                () = cancelled.cancelled() => return,
                command = commands.recv() => match command {
                    Some(Command::Subscribed(topics)) => (self.topics, self.has_changed) = (topics, true),
                    Some(Command::Released(number)) => self.has_changed |= self.member.released(number),
                    Some(Command::Polled) => self.member.set_out(false),
                    Some(Command::Leave) | None => break,
                },
                response = ready(&mut self.in_flight) => self.receive(response),
                () = sleep_until(due), if may_send => {
                    if last_poll.elapsed() > self.config.max_poll_interval {
                        self.member.set_out(true);
                        self.leave(&views).await;
                    } else {
                        self.send();
                    }
                }
                () = changes.next() => {}
            }
            self.reconcile();
            views.send_replace(self.member.view().clone());
        }
        self.leave(&views).await;
    }

    fn reconcile(&mut self) {
        if self.in_flight.is_some() || self.member.is_reconciled() {
            return;
        }
        let cluster = self.client.metadata.cluster();
        let has_id = |name: &str, id| cluster.topic(name).is_some_and(|topic| topic.id == id);
        self.has_changed |= self.member.reconcile(|id| self.topics.iter().find(|name| has_id(name, id)).cloned());
    }

    fn send(&mut self) {
        for topic in &self.topics {
            self.client.metadata.track(topic, false);
        }
        (self.has_changed, self.has_joined) = (false, true);
        self.in_flight = self.heartbeat(self.member.epoch());
    }

    fn receive(&mut self, response: Result<Heartbeat, ClientError>) {
        self.in_flight = None;
        let error = match response {
            Ok(Heartbeat { member_id, epoch, interval_ms, assignment }) => {
                self.member.accept(member_id, epoch, assignment);
                if !self.member.is_reconciled() {
                    // The assignment may name a topic or partition that is newer than the metadata.
                    self.client.metadata.request();
                }
                let interval = Duration::from_millis(interval_ms.max(INTERVAL_MIN_MS).unsigned_abs().into());
                (self.due, self.failures) = (Instant::now() + interval, 0);
                return;
            }
            Err(error) => error,
        };
        tracing::debug!(error = &error as &dyn std::error::Error, "heartbeat failed");
        self.failures = self.failures.saturating_add(1);
        self.due = Instant::now() + self.client.connector.backoff.jittered(self.failures);
        match error {
            ClientError::Broker { code, .. } => match code {
                ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => self.member.lose(),
                // The group was deleted. For a joining member, this code means that the group is of another type.
                ErrorCode::GroupIdNotFound if self.member.epoch() > 0 => self.member.lose(),
                ErrorCode::FencedInstanceId | ErrorCode::UnreleasedInstanceId => self.fail(GroupError::InstanceFenced),
                code if wants_lookup(code) => self.forget_coordinator(),
                code if code.is_retriable() => {}
                _ => self.fail(error.into()),
            },
            ClientError::Connection(error) if !error.is_retriable() => self.fail(error.into()),
            _ => self.forget_coordinator(),
        }
    }

    fn fail(&mut self, error: GroupError) {
        self.has_joined = self.member.epoch() > 0;
        self.member.fail(error);
    }

    /// Takes the partitions from the caller, and then tells the coordinator.
    async fn leave(&mut self, views: &watch::Sender<View>) {
        self.in_flight = None;
        self.member.lose();
        views.send_replace(self.member.view().clone());
        if std::mem::take(&mut self.has_joined) {
            let mut leave = self.heartbeat(if self.config.group_instance_id.is_some() { LEAVE_STATIC } else { LEAVE });
            if let Ok(Err(error)) = tokio::time::timeout(LEAVE_TIMEOUT, ready(&mut leave)).await {
                tracing::debug!(error = &error as &dyn std::error::Error, "the member could not leave the group");
            }
        }
    }

    fn forget_coordinator(&self) {
        self.client.coordinators.forget_any(CoordinatorKind::Group, &self.config.group_id);
    }

    fn heartbeat(&self, member_epoch: i32) -> Pending<Result<Heartbeat, ClientError>> {
        let (client, pool, group) = (self.client.clone(), self.pool.clone(), self.config.group_id.clone());
        let (group_id, member_id) = (group.clone(), self.member.view().member_id.clone());
        let subscribed_topic_names = Some(self.topics.clone());
        if self.api == HeartbeatApi::Share {
            let request =
                ShareGroupHeartbeatRequest { group_id, member_id, member_epoch, rack_id: None, subscribed_topic_names };
            return Some(Box::pin(async move {
                let response = exchange(&client, &pool, &group, &request).await?;
                ClientError::check("ShareGroupHeartbeat", response.error_code, response.error_message)?;
                let topics = response.assignment.map(|assignment| assignment.topic_partitions.into_iter());
                let assignment = topics.map(|topics| flatten(topics.map(|topic| (topic.topic_id, topic.partitions))));
                let (epoch, interval_ms) = (response.member_epoch, response.heartbeat_interval_ms);
                Ok(Heartbeat { member_id: response.member_id, epoch, interval_ms, assignment })
            }));
        }
        let owned = self.member.owned();
        let by_topic = owned.chunk_by(|one, next| one.0 == next.0).map(|partitions| TopicPartitions {
            topic_id: partitions[0].0,
            partitions: partitions.iter().map(|(_, index)| *index).collect(),
        });
        let request = ConsumerGroupHeartbeatRequest {
            group_id,
            member_id,
            member_epoch,
            instance_id: self.config.group_instance_id.clone(),
            rebalance_timeout_ms: millis(self.config.max_poll_interval),
            subscribed_topic_names,
            topic_partitions: Some(by_topic.collect()),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        Some(Box::pin(async move {
            let response = exchange(&client, &pool, &group, &request).await?;
            ClientError::check("ConsumerGroupHeartbeat", response.error_code, response.error_message)?;
            let topics = response.assignment.map(|assignment| assignment.topic_partitions.into_iter());
            let assignment = topics.map(|topics| flatten(topics.map(|topic| (topic.topic_id, topic.partitions))));
            let (epoch, interval_ms) = (response.member_epoch, response.heartbeat_interval_ms);
            Ok(Heartbeat { member_id: response.member_id, epoch, interval_ms, assignment })
        }))
    }
}

async fn exchange<R: Request>(
    client: &ClientShared,
    pool: &Pool,
    group_id: &str,
    request: &R,
) -> Result<R::Response, ClientError> {
    let coordinator = client.coordinators.find(client, CoordinatorKind::Group, group_id).await?;
    Ok(pool.connection(&coordinator).await?.request(request).await?)
}

fn flatten(topics: impl Iterator<Item = (Uuid, Vec<i32>)>) -> BTreeSet<PartitionId> {
    topics.flat_map(|(topic_id, partitions)| partitions.into_iter().map(move |index| (topic_id, index))).collect()
}
