//! Consuming as a member of a share group (KIP-932): records are locked for the member and acknowledged one by one.
//!
//! Records are fetched in rounds, with one request per leader, and only when none are left to deliver. Nothing is
//! prefetched, because a record's lock runs from the moment that it is acquired.
//!
//! **Invariant:** a record is acknowledged only by the caller. Cancelling a call loses nothing.

mod acquired;
mod session;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use pillion_wire::ErrorCode;
use pillion_wire::messages::ShareFetchRequest;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};

pub use acquired::{Acknowledgement, AcquiredRecord};

use session::{Partitions, Session};

use crate::client::ClientShared;
use crate::connection::{ConnectionError, Pool};
use crate::consumer::ConsumerLimits;
use crate::error::ClientError;
use crate::group::{Command, GroupConfig, GroupError, HeartbeatApi, HeartbeatTask, LastPoll, View, millis};

/// The acquire mode in which a broker keeps to `max_records` (KIP-1206).
const RECORD_LIMIT: i8 = 1;
/// The time that closing a session may take. Closing its connection has the same effect, but is not confirmed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Consecutive empty rounds after which the consumer is idle. The first does not wait for records, and a partition may
/// still be loading during the second.
const IDLE_ROUNDS: u32 = 3;

/// A member of a share group. When it is dropped, it leaves the group and its records are released.
pub struct ShareConsumer {
    client: Arc<ClientShared>,
    config: Arc<GroupConfig>,
    pool: Pool,
    limits: ConsumerLimits,
    max_records: usize,
    commands: mpsc::Sender<Command>,
    views: watch::Receiver<View>,
    last_poll: Arc<LastPoll>,
    /// By broker id.
    sessions: BTreeMap<i32, Session>,
    sessions_opened: u64,
    /// Set while a round's responses are outstanding: whether all of its requests have succeeded so far.
    round: Option<bool>,
    /// Consecutive successful rounds that acquired nothing, and consecutive failed ones.
    empty_rounds: u32,
    failures: u32,
    retry_at: Instant,
    /// An error to return once the records before it have been delivered.
    failed: Option<ClientError>,
    /// Whether a record was acknowledged after its session had ended.
    has_lost_acknowledgements: bool,
}

impl ShareConsumer {
    pub(crate) fn start(client: Arc<ClientShared>, config: GroupConfig) -> Result<Self, GroupError> {
        if let Some(what) = config.fault() {
            return Err(GroupError::Configuration { what });
        }
        let (config, last_poll) = (Arc::new(config), Arc::new(LastPoll::now()));
        let (commands, received) = mpsc::channel(1);
        let (published, views) = watch::channel(View::default());
        let task = HeartbeatTask::new(client.clone(), config.clone(), HeartbeatApi::Share);
        client.connector.tasks.spawn(task.run(last_poll.clone(), received, published));
        Ok(Self {
            pool: Pool::new(client.connector.clone()),
            limits: ConsumerLimits::default(),
            max_records: config.consumer.max_poll_records,
            client,
            config,
            commands,
            views,
            last_poll,
            sessions: BTreeMap::new(),
            sessions_opened: 0,
            round: None,
            empty_rounds: 0,
            failures: 0,
            retry_at: Instant::now(),
            failed: None,
            has_lost_acknowledgements: false,
        })
    }

    /// As [`crate::Consumer::set_limits`].
    pub fn set_limits(&mut self, limits: ConsumerLimits) {
        self.limits = limits;
    }

    /// Sets how many records a poll returns, and acquires from each broker. Kafka before 4.2 acquires whole batches.
    pub fn set_max_records(&mut self, count: usize) {
        self.max_records = count;
    }

    /// Whether the member has partitions, and its latest fetches waited for records in vain.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.empty_rounds >= IDLE_ROUNDS
    }

    /// Returns records as soon as there are some, or none after `max_wait`. Pending acknowledgements are sent before
    /// more records are fetched; call [`ShareConsumer::commit`] first to learn their outcome.
    ///
    /// # Errors
    /// [`GroupError::Client`] when the group or a topic refuses the member, or a batch cannot be read.
    pub async fn poll(&mut self, max_wait: Duration) -> Result<Vec<AcquiredRecord>, GroupError> {
        let deadline = Instant::now() + max_wait;
        self.last_poll.note();
        loop {
            let records = self.deliver();
            if !records.is_empty() {
                return Ok(records);
            }
            if let Some(error) = self.failed.take() {
                return Err(error.into());
            }
            match timeout_at(deadline, self.fetch()).await {
                Ok(fetched) => fetched?,
                Err(_) => return Ok(Vec::new()),
            }
        }
    }

    /// Notes a record's outcome, which the next commit or fetch sends.
    pub fn acknowledge(&mut self, acquired: &AcquiredRecord, acknowledgement: Acknowledgement) {
        let (partition, offset) = ((acquired.topic_id, acquired.record.partition), acquired.record.offset);
        match self.sessions.values_mut().find(|session| session.number == acquired.session) {
            Some(session) => session.pending.add(partition, offset, offset, acknowledgement as i8),
            None => self.has_lost_acknowledgements = true,
        }
    }

    /// Sends the pending acknowledgements and waits until they are durable.
    ///
    /// # Errors
    /// The first failure, such as INVALID_RECORD_STATE for an expired lock. The affected records are delivered again.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.finish_round().await;
        let mut outcome = Ok(());
        for session in self.sessions.values_mut() {
            outcome = outcome.and(session.commit(&self.client).await);
        }
        if std::mem::take(&mut self.has_lost_acknowledgements) {
            let message = Some("the connection that held the records' locks was lost".to_owned());
            return Err(ClientError::Broker {
                api: "ShareAcknowledge",
                code: ErrorCode::ShareSessionNotFound,
                message,
            });
        }
        outcome
    }

    /// Commits, releases the records that were not acknowledged, and leaves the group.
    ///
    /// # Errors
    /// As [`ShareConsumer::commit`]; the member has left regardless.
    pub async fn close(mut self) -> Result<(), ClientError> {
        let committed = self.commit().await;
        for session in self.sessions.values_mut() {
            if let Ok(Err(error)) = timeout(CLOSE_TIMEOUT, session.close(&self.client)).await {
                tracing::debug!(error = &error as &dyn std::error::Error, "the share session could not be closed");
            }
        }
        let _ = self.commands.send(Command::Leave).await;
        while self.views.changed().await.is_ok() {}
        committed
    }

    fn deliver(&mut self) -> Vec<AcquiredRecord> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for session in self.sessions.values_mut().filter(|session| !session.is_broken()) {
            while records.is_empty() || records.len() < self.max_records && bytes < self.limits.poll_bytes {
                match session.next_record(&self.limits) {
                    Ok(Some((record, size))) => {
                        records.push(record);
                        bytes += size;
                    }
                    Ok(None) => break,
                    Err(error) => self.failed = Some(error),
                }
            }
        }
        records
    }

    /// Runs one round of fetches, or waits for an assignment.
    async fn fetch(&mut self) -> Result<(), GroupError> {
        if self.round.is_none() {
            if let Err(error) = self.commit().await {
                tracing::debug!(error = &error as &dyn std::error::Error, "records were not acknowledged");
            }
            if self.failures > 0 {
                tokio::time::sleep_until(self.retry_at).await;
            }
            let view = self.views.borrow_and_update().clone();
            if let Some(error) = view.failed {
                return Err(error);
            }
            if view.out {
                let _ = self.commands.try_send(Command::Polled);
            }
            if view.assigned.is_empty() {
                self.empty_rounds = 0;
                return Ok(self.views.changed().await.map_err(|_| ClientError::Closed)?);
            }
            self.start_round(&view).await;
        }
        self.finish_round().await;
        Ok(())
    }

    async fn start_round(&mut self, view: &View) {
        self.sessions.retain(|_, session| !session.is_broken());
        let (mut by_leader, mut is_complete) = self.by_leader(view);
        for &node in by_leader.keys() {
            if let Err(error) = self.open_session(node, &view.member_id).await {
                self.note_failure(error.into());
                is_complete = false;
            }
        }
        let config = &self.config.consumer;
        // While some broker has records, an idle one must not hold up the round.
        let max_wait = if self.empty_rounds == 0 { Duration::ZERO } else { config.fetch_max_wait };
        let max_records = i32::try_from(self.max_records.max(1)).unwrap_or(i32::MAX);
        let limits = ShareFetchRequest {
            max_wait_ms: millis(max_wait),
            min_bytes: config.fetch_min_bytes,
            max_bytes: config.fetch_max_bytes,
            max_records,
            batch_size: max_records,
            share_acquire_mode: RECORD_LIMIT,
            ..ShareFetchRequest::default()
        };
        for (node, session) in &mut self.sessions {
            let partitions = by_leader.remove(node).unwrap_or_default();
            if let Err(error) = session.send_fetch(partitions, &limits, max_wait + self.client.config.request_timeout) {
                self.failed = Some(error);
            }
        }
        self.round = Some(is_complete);
    }

    async fn finish_round(&mut self) {
        if self.round.is_none() {
            return;
        }
        for node in self.sessions.keys().copied().collect::<Vec<_>>() {
            if let Some(session) = self.sessions.get_mut(&node)
                && let Err(error) = session.receive(&self.client).await
            {
                self.note_failure(error);
                self.round = Some(false);
            }
        }
        let has_succeeded = self.round.take() == Some(true);
        let has_acquired = self.sessions.values().any(Session::has_acquired);
        if !has_succeeded {
            self.client.metadata.request();
        }
        self.empty_rounds = if has_succeeded && !has_acquired { self.empty_rounds.saturating_add(1) } else { 0 };
        self.failures = if has_succeeded || has_acquired { 0 } else { self.failures.saturating_add(1) };
        self.retry_at = Instant::now() + self.client.connector.backoff.jittered(self.failures);
    }

    /// The assigned partitions by leader, and whether every one has a leader.
    fn by_leader(&self, view: &View) -> (BTreeMap<i32, Partitions>, bool) {
        let cluster = self.client.metadata.cluster();
        let (mut by_leader, mut is_complete) = (BTreeMap::<i32, Partitions>::new(), true);
        for one in view.assigned.iter() {
            match cluster.topic(&one.topic).zip(cluster.leader(&one.topic, one.partition)) {
                Some((topic, (node, _))) => {
                    by_leader.entry(node).or_default().insert((topic.id, one.partition), topic.name.clone());
                }
                None => is_complete = false,
            }
        }
        (by_leader, is_complete)
    }

    async fn open_session(&mut self, node: i32, member_id: &str) -> Result<(), ConnectionError> {
        let Entry::Vacant(entry) = self.sessions.entry(node) else { return Ok(()) };
        let cluster = self.client.metadata.cluster();
        let connection =
            self.pool.connection(cluster.brokers.get(&node).ok_or(ConnectionError::UnknownBroker { node })?).await?;
        self.sessions_opened += 1;
        entry.insert(Session::new(
            self.sessions_opened,
            connection,
            self.config.group_id.clone(),
            member_id.to_owned(),
        ));
        Ok(())
    }

    /// Keeps an error for the caller, unless a retry can succeed.
    fn note_failure(&mut self, error: ClientError) {
        tracing::debug!(error = &error as &dyn std::error::Error, "share fetch failed");
        match &error {
            ClientError::Broker { code, .. } if code.is_retriable() || *code == ErrorCode::UnknownMemberId => {}
            ClientError::Connection(error) if error.is_retriable() => {}
            _ => self.failed = Some(error),
        }
    }
}

impl std::fmt::Debug for ShareConsumer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("ShareConsumer").field("group_id", &self.config.group_id).finish_non_exhaustive()
    }
}
