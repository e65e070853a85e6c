//! What all shards share: settings, memory and counters.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use crate::config::group::GroupConfig;
use crate::coordinator::runtime::CoordinatorMemory;

/// Looks up a group's settings without I/O.
pub(crate) type ConfigSource = Box<dyn Fn(&str) -> Arc<GroupConfig> + Send + Sync>;

pub(crate) struct ShareLimits {
    pub(crate) config_of: ConfigSource,
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub(crate) updates_per_snapshot: u32,
    /// The bytes that a shard writes, at least, before it snapshots everything and lets the older records go.
    pub(crate) checkpoint_bytes: usize,
    pub(crate) memory: CoordinatorMemory,
    pub(crate) counters: Arc<ShareCounters>,
}

/// Records of all share groups since the broker started.
#[derive(Debug, Default)]
pub(crate) struct ShareCounters {
    /// Deliveries, including repeated ones.
    pub(crate) acquired: AtomicU64,
    pub(crate) accepted: AtomicU64,
    pub(crate) released: AtomicU64,
    pub(crate) rejected: AtomicU64,
    /// Locks that timed out.
    pub(crate) expired: AtomicU64,
    /// Dead letters that are durable.
    pub(crate) dead_letters: AtomicU64,
}
