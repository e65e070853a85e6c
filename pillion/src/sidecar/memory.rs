//! Applies the memory budget to the connectors and subscriptions, and warns if they do not fit.

use pillion_broker::{BrokerConfig, MemoryBudget};
use pillion_cdc::memory::{needed_bytes, share};
use pillion_trace_context::telemetry;

use crate::config::Configuration;

const MIB: usize = 1 << 20;
/// The default budget is this part of a container's memory limit.
const BUDGET_PERCENT: usize = 60;

pub(super) fn share_budget(configuration: &mut Configuration) {
    let budget = configuration.broker.as_ref().map_or_else(MemoryBudget::detect, BrokerConfig::memory_budget);
    let Some(bytes) = budget.bytes().and_then(|bytes| usize::try_from(bytes).ok()) else { return };
    crate::allocator::fit_to(budget);
    let connectors = configuration.connectors.len();
    let subscriptions = configuration.subscriptions.len();
    share(bytes, connectors, subscriptions);
    if let Some(warning) = shortage(bytes, connectors, subscriptions) {
        tracing::warn!("{warning}");
        // The process may be killed before the log's queue is written.
        telemetry::flush_logs();
    }
    let configs = configuration.connectors.iter_mut().map(|connector| &mut connector.config);
    let table_connectors: Vec<_> = configs.filter(|config| config.capture.is_enabled()).collect();
    if let Some(share) = bytes.checked_div(table_connectors.len()) {
        table_connectors.into_iter().for_each(|config| config.set_memory_budget(share));
    }
}

fn shortage(budget_bytes: usize, connectors: usize, subscriptions: usize) -> Option<String> {
    let needed = needed_bytes(connectors + subscriptions);
    if needed <= budget_bytes {
        return None;
    }
    let needed_mib = needed.div_ceil(MIB);
    let limit_mib = (needed_mib * 100 / BUDGET_PERCENT + 1).next_multiple_of(16);
    Some(format!(
        "the connectors ({connectors}) and subscriptions ({subscriptions}) need a memory budget of {needed_mib} MiB, but it is {} MiB, so \
         the process may be killed. Raise the container's memory limit to {limit_mib} MiB, and raise {} if you have set it",
        budget_bytes / MIB,
        MemoryBudget::KEY
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_names_a_limit_that_ends_it() {
        let budget = |limit_mib: usize| limit_mib * MIB / 100 * BUDGET_PERCENT;
        assert_eq!(shortage(budget(64), 20, 20), None);
        assert!(shortage(budget(64), 50, 50).is_some_and(|warning| warning.contains("limit to 144 MiB")));
        assert_eq!(shortage(budget(144), 50, 50), None);
    }
}
