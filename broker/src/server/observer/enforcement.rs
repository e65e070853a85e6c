//! Counts of what the ACLs and the quotas have held back.

use std::time::Duration;

use super::BrokerObserver;
use crate::state::BrokerState;

/// The effect of ACLs and quotas since the broker started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EnforcementSnapshot {
    /// Operations that the authorizer denied. Filtered listings do not count.
    pub denials: u64,
    /// Requests that exceeded a quota.
    pub throttled_requests: u64,
    /// The sum of their throttle times.
    pub throttle_time: Duration,
}

impl BrokerObserver {
    /// The counts of denials and of throttling; `None` once the broker has stopped.
    #[must_use]
    pub fn enforcement(&self) -> Option<EnforcementSnapshot> {
        let (state, earlier) = self.observed.counted()?;
        Some(EnforcementSnapshot::of(&state, earlier.enforcement))
    }
}

impl EnforcementSnapshot {
    pub(super) fn of(state: &BrokerState, earlier: Option<Self>) -> Self {
        let earlier = earlier.unwrap_or(Self { denials: 0, throttled_requests: 0, throttle_time: Duration::ZERO });
        let (throttled_requests, throttle_time) = state.quotas.throttled();
        Self {
            denials: earlier.denials + state.authorizer.as_ref().map_or(0, |authorizer| authorizer.denials()),
            throttled_requests: earlier.throttled_requests + throttled_requests,
            throttle_time: earlier.throttle_time + throttle_time,
        }
    }
}
