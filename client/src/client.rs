//! The client: what producers, consumers and the administrative side share.

use std::sync::Arc;
use std::time::Duration;

use pillion_wire::Request;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admin::Admin;
use crate::backoff::Backoff;
use crate::committed::{CommittedOffset, GroupMetadata};
use crate::connection::{Connector, Pool};
use crate::consumer::{Consumer, ConsumerConfig};
use crate::coordinator::Coordinators;
use crate::error::ClientError;
use crate::group;
use crate::group::{GroupConfig, GroupConsumer, GroupError, GroupProtocol};
use crate::metadata::{Broker, Metadata, Refresher};
use crate::producer::{Producer, ProducerConfig};
use crate::security::SecurityConfig;
use crate::share::ShareConsumer;
use crate::transaction::{TransactionError, TransactionalConfig, TransactionalProducer};

/// A client's settings, named as Kafka's own.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// `host:port` of some brokers, tried in turn; the others are learnt from them.
    pub bootstrap_servers: Vec<String>,
    /// What the client calls itself to brokers.
    pub client_id: String,
    /// TLS and SASL. Neither.
    pub security: SecurityConfig,
    /// How long an answer may take before its connection is given up, looked at six times in that span. 30 s.
    pub request_timeout: Duration,
    /// From a failure to the next attempt, jittered, doubling up to `retry_backoff_max`. 100 ms.
    pub retry_backoff: Duration,
    /// The longest wait between attempts. 1 s.
    pub retry_backoff_max: Duration,
    /// How old what is known of brokers and leaders may get before it is asked for anew. 5 minutes.
    pub metadata_max_age: Duration,
    /// `connections.max.idle.ms`: a connection without requests for this long is closed, and opened again when it is
    /// needed. `None` keeps it open. The default is 3 minutes, because some load balancers silently drop a connection
    /// after 4.
    pub connections_max_idle: Option<Duration>,
    /// `max.request.size`: the largest Produce request in bytes, measured before compression. A record that cannot fit
    /// fails with [`crate::ProduceError::RecordTooLarge`]. With `None`, the default, a request holds up to 8 MiB of
    /// batches, or one larger batch.
    pub max_request_size: Option<usize>,
    /// Whether the client shuts down when a broker reports another cluster id than the one it first saw. Every new
    /// connection is then checked before it is used. By default the client logs a warning and follows the new cluster.
    pub stop_on_cluster_change: bool,
    /// The most bytes of a response that are kept in memory; at least 1 KiB is. The rest of a longer response is
    /// discarded, and its request fails with [`crate::ConnectionError::Decode`]. With `None`, the default, a response
    /// may have 100 MiB.
    pub max_response_size: Option<usize>,
    /// Whether connecting fails within a second, with [`crate::ClientError::Connection`], if every bootstrap server refuses the
    /// connection or has an unknown host name, or if one lacks an API that connecting needs. By default they are retried
    /// until the request timeout. A client that has connected always retries.
    pub fail_if_unreachable: bool,
    /// Whether producers leave the creation of topics to the caller. They then never ask a broker to create one, and the
    /// records for a topic that was deleted or recreated since their first one fail with UNKNOWN_TOPIC_ID.
    pub keeps_topics: bool,
    /// Whether a pillion broker with `transaction.visibility=committed` shows this client its logs as they are.
    pub reads_whole_log: bool,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            bootstrap_servers: Vec::new(),
            client_id: "pillion".to_owned(),
            security: SecurityConfig::default(),
            request_timeout: Duration::from_secs(30),
            retry_backoff: Duration::from_millis(100),
            retry_backoff_max: Duration::from_secs(1),
            metadata_max_age: Duration::from_secs(300),
            connections_max_idle: Some(Duration::from_secs(180)),
            max_request_size: None,
            stop_on_cluster_change: false,
            max_response_size: None,
            fail_if_unreachable: false,
            keeps_topics: false,
            reads_whole_log: false,
        }
    }
}

/// A client of one cluster. Clones share connections and what is known of the cluster.
///
/// Its tasks end with [`Client::shutdown`], or once the last clone and everything made from it is dropped.
#[derive(Clone)]
pub struct Client {
    shared: Arc<ClientShared>,
}

/// What a client's parts share.
pub(crate) struct ClientShared {
    pub(crate) config: ClientConfig,
    pub(crate) metadata: Arc<Metadata>,
    /// Connections for everything but produce and fetch.
    pub(crate) control: Arc<Pool>,
    pub(crate) connector: Connector,
    pub(crate) coordinators: Coordinators,
}

impl ClientShared {
    /// Asks any broker: connected ones first, then the others in turn.
    ///
    /// # Errors
    /// What the last broker failed with.
    pub(crate) async fn ask_any<R: Request + Clone>(&self, request: &R) -> Result<R::Response, ClientError> {
        self.ask_any_by(|_| request.clone()).await
    }

    /// Asks any broker, likewise, a request that depends on the version it is asked in.
    ///
    /// # Errors
    /// What the last broker failed with.
    pub(crate) async fn ask_any_by<R: Request>(&self, build: impl Fn(i16) -> R) -> Result<R::Response, ClientError> {
        let cluster = self.metadata.cluster();
        let mut brokers: Vec<_> = cluster.brokers.values().collect();
        brokers.sort_by_key(|broker| self.control.established(broker.id).is_none());
        let mut last = ClientError::Closed;
        for broker in brokers {
            let asked = async { self.control.connection(broker).await?.request_by((0, i16::MAX), &build).await };
            match asked.await {
                Ok(response) => return Ok(response),
                Err(error) => last = error.into(),
            }
        }
        self.metadata.request();
        Err(if self.connector.cancelled.is_cancelled() { ClientError::Closed } else { last })
    }

    /// Asks one broker.
    ///
    /// # Errors
    /// What the connection failed with.
    pub(crate) async fn ask<R: Request>(&self, broker: &Broker, request: &R) -> Result<R::Response, ClientError> {
        Ok(self.control.connection(broker).await?.request(request).await?)
    }
}

impl Drop for ClientShared {
    fn drop(&mut self) {
        self.connector.cancelled.cancel();
    }
}

impl Client {
    /// Connects to the first bootstrap server that answers and learns the cluster's brokers from it.
    ///
    /// # Errors
    /// [`ClientError::NoBootstrapServer`] when none answers within the request timeout;
    /// [`ClientError::InvalidBootstrapServer`], [`ClientError::Certificates`]; at once [`ClientError::Connection`] when
    /// a server is there and will not let this client in ([`crate::ConnectionError::needs_other_settings`]).
    pub async fn connect(config: ClientConfig) -> Result<Self, ClientError> {
        let connector = Connector {
            config: Arc::new(config.clone()),
            throttling: Arc::default(),
            cluster_id: Arc::default(),
            client_id: config.client_id.as_str().into(),
            security: Arc::new(config.security.read_in_background().await?),
            request_timeout: config.request_timeout,
            backoff: Backoff { first: config.retry_backoff, max: config.retry_backoff_max },
            tasks: TaskTracker::new(),
            cancelled: CancellationToken::new(),
        };
        // Each bootstrap server gets only a share of the timeout, which may be too short for the first token.
        connector.prepare_login(&config.bootstrap_servers.join(",")).await?;
        let control = Arc::new(Pool::new(connector.clone()));
        let end_unless_ready = connector.cancelled.clone().drop_guard();
        let (metadata, refresher) = Refresher::bootstrap(&config, connector.clone(), control.clone()).await?;
        connector.tasks.spawn(refresher.run());
        end_unless_ready.disarm();
        Ok(Self {
            shared: Arc::new(ClientShared {
                config,
                metadata,
                control,
                connector,
                coordinators: Coordinators::default(),
            }),
        })
    }

    /// Ends everything made from this client and waits for its tasks. What is not delivered by then fails with
    /// [`crate::ProduceError::Closed`]: flush producers first.
    pub async fn shutdown(self) {
        let tasks = self.shared.connector.tasks.clone();
        self.shared.connector.cancelled.cancel();
        drop(self);
        tasks.close();
        tasks.wait().await;
    }

    /// The total time for which brokers have throttled this client's Produce and Fetch requests (KIP-219).
    #[must_use]
    pub fn throttle_time(&self) -> Duration {
        self.shared.connector.throttling.total()
    }

    /// A new producer with connections and producer id of its own.
    #[must_use]
    pub fn producer(&self, config: ProducerConfig) -> Producer {
        Producer::start(self.shared.clone(), config, None)
    }

    /// A new producer of transactions. Takes its transactional id over: a producer that had it is fenced from here on,
    /// and a transaction it left open is aborted.
    ///
    /// # Errors
    /// [`TransactionError::TimedOut`] when no coordinator answers; [`TransactionError::Refused`],
    /// [`TransactionError::Unsupported`] where another configuration is needed.
    pub async fn transactional_producer(
        &self,
        config: TransactionalConfig,
    ) -> Result<TransactionalProducer, TransactionError> {
        TransactionalProducer::start(self.shared.clone(), config).await
    }

    /// The administrative side.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.shared.clone())
    }

    /// A reader of undecoded batches with connections of its own, which keeps at most `response_bytes_max` of a response.
    #[must_use]
    pub fn batch_reader(&self, response_bytes_max: usize) -> crate::batches::BatchReader {
        crate::batches::BatchReader::new(self.shared.clone(), response_bytes_max)
    }

    /// A counter of records with connections of its own. It keeps at most `memory_bytes` of a response, and uses as much
    /// again to decompress a compacted batch.
    #[must_use]
    pub fn record_counter(&self, memory_bytes: usize) -> crate::RecordCounter {
        crate::RecordCounter::new(self.shared.clone(), memory_bytes)
    }

    /// A new consumer with connections of its own and nothing assigned.
    #[must_use]
    pub fn consumer(&self, config: ConsumerConfig) -> Consumer {
        Consumer::new(self.shared.clone(), config)
    }

    /// The number of partitions by which the client's producers place a topic's keys; `None` before its first record.
    #[must_use]
    pub fn known_partitions(&self, topic: &str) -> Option<usize> {
        self.shared.metadata.cluster().topic(topic).map(|topic| topic.partitions.len())
    }

    /// Updates [`known_partitions`] now.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn refresh_metadata(&self) -> Result<(), ClientError> {
        let metadata = &self.shared.metadata;
        metadata.served(metadata.request()).await.map(drop)
    }
}

impl Client {
    /// A new member of a consumer group, which joins at once.
    ///
    /// # Errors
    /// [`GroupError::Configuration`].
    pub fn group_consumer(&self, config: GroupConfig) -> Result<GroupConsumer, GroupError> {
        self.group_consumer_with(config, GroupProtocol::Classic)
    }

    /// [`Client::group_consumer`] with a choice of the rebalance protocol.
    ///
    /// # Errors
    /// [`GroupError::Configuration`].
    pub fn group_consumer_with(
        &self,
        config: GroupConfig,
        protocol: GroupProtocol,
    ) -> Result<GroupConsumer, GroupError> {
        GroupConsumer::start(self.shared.clone(), config, protocol)
    }

    /// A new member of a share group (KIP-932), which joins at once. The start position and the isolation level are
    /// settings of the group, so `config.isolation_level` is not used.
    ///
    /// # Errors
    /// [`GroupError::Configuration`].
    pub fn share_consumer(
        &self,
        group_id: &str,
        topics: Vec<String>,
        config: ConsumerConfig,
    ) -> Result<ShareConsumer, GroupError> {
        ShareConsumer::start(
            self.shared.clone(),
            GroupConfig { consumer: config, ..GroupConfig::new(group_id, topics) },
        )
    }

    /// Commits offsets for a group, as a member or from outside ([`GroupMetadata::outside`]); brokers refuse the latter
    /// while the group has members.
    ///
    /// # Errors
    /// As [`GroupConsumer::commit`].
    pub async fn commit_offsets(&self, group: &GroupMetadata, offsets: Vec<CommittedOffset>) -> Result<(), GroupError> {
        group::commit(&self.shared, group, &offsets, self.shared.config.request_timeout).await
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Client").field("config", &self.shared.config).finish_non_exhaustive()
    }
}
