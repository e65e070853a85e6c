//! The state that requests share across connections.

use crate::api::handlers::fetch::FetchState;
use crate::api::handlers::produce::ProduceTimeouts;
use crate::api::handlers::share_sessions::ShareSessions;
use crate::api::network::{RequestAccounts, RequestMemory};
use crate::state::BrokerState;

/// Fetch sessions, and the accounts that bound the memory of requests and responses.
pub(crate) struct RequestResources {
    /// Fetch sessions, and the limit on concurrent disk reads.
    pub(crate) fetches: FetchState,
    pub(crate) share_sessions: ShareSessions,
    pub(crate) produce_timeouts: ProduceTimeouts,
    /// The memory of large frames that are being received or handled.
    pub(crate) memory: RequestMemory,
    /// The memory of decoded requests, responses and read buffers.
    pub(crate) accounts: RequestAccounts,
}

impl RequestResources {
    pub(crate) fn new(broker: &BrokerState) -> Self {
        Self {
            fetches: FetchState::new(&broker.config, &broker.limits),
            share_sessions: ShareSessions::default(),
            produce_timeouts: ProduceTimeouts::default(),
            memory: RequestMemory::within(&broker.limits),
            accounts: RequestAccounts::new(&broker.limits),
        }
    }
}
