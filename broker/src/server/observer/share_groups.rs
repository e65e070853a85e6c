//! The lag and the counters of share groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::BrokerObserver;
use crate::metrics::GroupTopicSnapshot;
use crate::state::BrokerState;

/// Counts of records over all share groups since the broker started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareSnapshot {
    /// Deliveries, including repeated ones.
    pub deliveries: u64,
    /// Records that a consumer accepted.
    pub accepted: u64,
    /// Records that a consumer released.
    pub released: u64,
    /// Records that a consumer rejected.
    pub rejected: u64,
    /// Records whose lock timed out.
    pub expired: u64,
    /// Records written to dead-letter topics.
    pub dead_letters: u64,
}

impl BrokerObserver {
    /// The counters of share groups; `None` once the broker has stopped.
    #[must_use]
    pub fn share_groups(&self) -> Option<ShareSnapshot> {
        let (state, earlier) = self.observed.counted()?;
        Some(ShareSnapshot::of(&state, earlier.shares))
    }
}

impl ShareSnapshot {
    pub(super) fn of(state: &BrokerState, earlier: Option<Self>) -> Self {
        let counters = state.shares.counters();
        let read =
            |counter: &AtomicU64, total: fn(Self) -> u64| earlier.map_or(0, total) + counter.load(Ordering::Relaxed);
        Self {
            deliveries: read(&counters.acquired, |it| it.deliveries),
            accepted: read(&counters.accepted, |it| it.accepted),
            released: read(&counters.released, |it| it.released),
            rejected: read(&counters.rejected, |it| it.rejected),
            expired: read(&counters.expired, |it| it.expired),
            dead_letters: read(&counters.dead_letters, |it| it.dead_letters),
        }
    }
}

/// A share group's lag, by topic name. A partition without a start offset has none.
pub(super) fn lag_by_topic(state: &BrokerState, group: &Arc<str>) -> Vec<GroupTopicSnapshot> {
    let mut topics: BTreeMap<Arc<str>, u64> = BTreeMap::new();
    for progress in state.shares.lags(group, &state.groups.share_topic_ids(group)) {
        *topics.entry(progress.topic).or_default() += u64::try_from(progress.lag).unwrap_or(0);
    }
    topics
        .into_iter()
        .map(|(topic, lag)| GroupTopicSnapshot { topic: topic.to_string(), lag, uncommitted: 0 })
        .collect()
}
