//! Fits a tool's consumer into the memory limit of its container.

use pillion_broker::MemoryBudget;
use pillion_client::{Client, ClientError, ConsumerConfig, ConsumerLimits, GroupError, IsolationLevel, RecordCounter};

/// The tool's memory budget divided by `divisor`; unlimited outside a cgroup with a memory limit.
pub(crate) fn budget_share(divisor: u64) -> usize {
    let bytes = MemoryBudget::detect().bytes();
    bytes.and_then(|bytes| usize::try_from(bytes / divisor).ok()).unwrap_or(usize::MAX)
}

/// The default settings, with responses of which two fit into a quarter of the budget.
pub(crate) fn consumer_config(isolation_level: IsolationLevel) -> ConsumerConfig {
    let defaults = ConsumerConfig::default();
    let fetch_max_bytes = defaults.fetch_max_bytes.min(i32::try_from(budget_share(8)).unwrap_or(i32::MAX));
    ConsumerConfig { isolation_level, fetch_max_bytes, ..defaults }
}

/// The default limits, lowered to the budget. Headers are skipped unless the tool `reads_headers`.
pub(crate) fn consumer_limits(reads_headers: bool) -> ConsumerLimits {
    let mut limits = ConsumerLimits::default();
    limits.poll_bytes = limits.poll_bytes.min(budget_share(16));
    limits.field_bytes = limits.field_bytes.min(budget_share(4));
    limits.decoder_bytes = limits.decoder_bytes.min(budget_share(4));
    limits.headers = limits.headers.filter(|_| reads_headers).map(|headers| headers.min(budget_share(4096)));
    limits
}

/// A counter that reads at most 256 MiB of a partition in one call.
pub(super) fn record_counter(client: &Client) -> RecordCounter {
    client.record_counter(budget_share(16).min(8 << 20)).with_fetches_max(1024)
}

/// Adds the way forward to the error of a batch or record that cannot be read.
pub(crate) fn with_advice(error: impl Into<anyhow::Error>) -> anyhow::Error {
    let error = error.into();
    let of_group = matches!(error.downcast_ref(), Some(GroupError::Client(ClientError::Records { .. })));
    if !of_group && !matches!(error.downcast_ref(), Some(ClientError::Records { .. })) {
        return error;
    }
    anyhow::anyhow!(
        "{error:#}. If it is too large, raise this command's memory limit or print no headers. Otherwise check the \
         broker's data with `pillion log verify`. With --from OFFSET, this command continues at a later offset"
    )
}
