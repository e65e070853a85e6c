//! The limits that follow from the memory budget. docs/contributing/memory.md lists them.
//!
//! A derived limit only ever lowers a default, and an explicit setting takes precedence over it.

use super::memory::{LOGIN_PERCENT, TLS_BUFFER_PERCENT};
use super::{BrokerConfig, Layer, MemoryBudget, MemoryPool, SettingsInForce, setting};

/// The memory of a partition that is written to, with one segment and one producer.
pub(crate) const PARTITION_BYTES: usize = 3 << 10;
/// The cost of an idle connection: its task, its socket and its queues.
const CONNECTION_BYTES: usize = 4 << 10;
/// The cost of a partition in a fetch session, with its share of the topic's name.
const SESSION_PARTITION_BYTES: usize = 128;
/// Bytes of the request pool for each array element that one request may have. Handling an element takes up to 400
/// bytes, and several workers handle requests at once.
const POOL_BYTES_PER_ELEMENT: usize = 1 << 10;
/// A request with one batch of the default `message.max.bytes`.
pub(crate) const FULL_BATCH_BYTES: usize = (1 << 20) + (64 << 10);
/// The percentage of the topics pool for topics and partitions. The rest is for closed segments and index entries.
const TOPICS_PERCENT: usize = 70;
/// The memory allowed for each partition of an explicit `max.partitions`, which leaves room for topic settings.
const EXPLICIT_PARTITION_BYTES: usize = 16 << 10;
/// The memory of connections that have not authenticated yet, without a budget.
const LOGIN_BYTES_MAX: usize = 64 << 20;
/// The memory of SCRAM credentials without a budget. With one, it is 1 % of the budget.
const CREDENTIAL_BYTES_MAX: usize = 64 << 20;

/// The limits of one broker. `None` means no limit.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    budget: MemoryBudget,
    /// The effective `queued.max.request.bytes`.
    pub(crate) queued_request_bytes: Option<usize>,
    /// The limits that exist only with a budget.
    pub(crate) requests: Option<RequestLimits>,
    /// The memory of all topics and partitions.
    pub(crate) topic_bytes: Option<usize>,
    /// An explicit `max.partitions`.
    pub(crate) partitions: Option<usize>,
    /// The memory of all groups and transactional ids.
    pub(crate) coordinator_bytes: Option<usize>,
    /// The memory of TLS handshakes and large SASL messages of connections that have not authenticated yet.
    pub(crate) login_bytes: usize,
    /// The memory of TLS records that have been read and not yet processed.
    pub(crate) tls_buffer_bytes: Option<usize>,
    /// The memory of SCRAM credentials.
    pub(crate) credential_bytes: usize,
}

/// The division of [`MemoryPool::Requests`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestLimits {
    /// Connections, unless `max.connections` is set.
    pub(crate) connections: usize,
    /// The largest Produce request that is buffered whole. A larger one is read batch by batch.
    pub(crate) whole_produce_bytes: usize,
    /// The largest request of any other API.
    pub(crate) other_request_bytes: usize,
    /// The largest batch that a topic's own `max.message.bytes` can allow.
    pub(crate) batch_bytes: usize,
    /// Array elements in one request.
    pub(crate) elements: usize,
    /// Decoded requests that have no response yet.
    pub(crate) pending_bytes: usize,
    /// Fetches that wait for records.
    pub(crate) parked_bytes: usize,
    /// Responses that clients have not read.
    pub(crate) response_bytes: usize,
    /// Read buffers that are not empty.
    pub(crate) buffer_bytes: usize,
    /// Partitions in all fetch sessions.
    pub(crate) session_partitions: usize,
}

impl Limits {
    /// Derives the limits of a configuration.
    pub(crate) fn of(config: &BrokerConfig) -> Self {
        let budget = config.memory_budget();
        let queued_request_bytes = match (budget.pool(MemoryPool::Requests), config.queued_request_bytes_max) {
            (Some(pool), Some(bytes)) if !is_explicit(config, "queued.max.request.bytes") => {
                Some(bytes.min(frames_share(pool)))
            }
            (_, bytes) => bytes,
        };
        let for_explicit = config.partitions_max.unwrap_or(0).saturating_mul(EXPLICIT_PARTITION_BYTES);
        Self {
            budget,
            queued_request_bytes,
            requests: RequestLimits::of(config, budget),
            topic_bytes: budget.pool(MemoryPool::Topics).map(|pool| (pool / 100 * TOPICS_PERCENT).max(for_explicit)),
            partitions: config.partitions_max,
            coordinator_bytes: budget.pool(MemoryPool::Coordinators),
            login_bytes: budget.share(LOGIN_PERCENT).unwrap_or(usize::MAX).min(LOGIN_BYTES_MAX),
            tls_buffer_bytes: budget.share(TLS_BUFFER_PERCENT),
            credential_bytes: budget.share(1).unwrap_or(usize::MAX).min(CREDENTIAL_BYTES_MAX),
        }
    }

    /// The effective `max.connections`, which can be set while the broker runs.
    pub(crate) fn connections(&self, settings: &SettingsInForce) -> usize {
        let configured = settings.config().connections_max;
        let Some(requests) = &self.requests else { return configured };
        let layers = [Layer::ThisBroker, Layer::EveryBroker, Layer::Start];
        let is_set = setting("max.connections")
            .is_some_and(|setting| layers.into_iter().any(|layer| settings.said(layer, setting).is_some()));
        if is_set { configured } else { configured.min(requests.connections) }
    }

    /// Logs the budget and the limits derived from it.
    pub(crate) fn log(&self, settings: &SettingsInForce) {
        let (Some(bytes), Some(requests)) = (self.budget.bytes(), &self.requests) else {
            tracing::debug!("there is no memory budget ({})", MemoryBudget::KEY);
            return;
        };
        tracing::info!(
            bytes,
            connections = self.connections(settings),
            queued_request_bytes = self.queued_request_bytes,
            request_bytes = requests.other_request_bytes,
            request_elements = requests.elements,
            partitions = self.partitions.or(self.topic_bytes.map(|bytes| bytes / PARTITION_BYTES)),
            coordinator_bytes = self.coordinator_bytes,
            "limits derived from the memory budget ({})",
            MemoryBudget::KEY
        );
    }
}

impl RequestLimits {
    fn of(config: &BrokerConfig, budget: MemoryBudget) -> Option<Self> {
        let pool = budget.pool(MemoryPool::Requests)?;
        let share = |percent: usize| pool / 100 * percent;
        let whole_produce_bytes = (frames_share(pool) / 2).max(FULL_BATCH_BYTES).min(config.request_bytes_max);
        let explicit_bytes = if is_explicit(config, "socket.request.max.bytes") { config.request_bytes_max } else { 0 };
        // A request can name every partition, each in a topic of its own, and a fetch can do so twice.
        let for_explicit = config.partitions_max.unwrap_or(0).saturating_mul(4);
        Some(Self {
            connections: share(34) / CONNECTION_BYTES,
            whole_produce_bytes,
            other_request_bytes: whole_produce_bytes.max(explicit_bytes),
            batch_bytes: usize::try_from(budget.bytes()?).unwrap_or(usize::MAX).max(explicit_bytes),
            elements: (pool / POOL_BYTES_PER_ELEMENT).max(for_explicit),
            pending_bytes: share(8),
            parked_bytes: share(8),
            response_bytes: share(18),
            buffer_bytes: share(3),
            session_partitions: share(3) / SESSION_PARTITION_BYTES,
        })
    }
}

/// The share of the request pool for large frames. With those in [`RequestLimits::of`], it adds up to 100 %.
fn frames_share(pool: usize) -> usize {
    pool / 100 * 26
}

/// Whether a setting was given, by its key or by assigning another value than the default to its field.
fn is_explicit(config: &BrokerConfig, key: &str) -> bool {
    let differs = setting(key).is_some_and(|setting| setting.show(config) != setting.show(&BrokerConfig::new("", "")));
    differs || config.given.contains(key)
}
