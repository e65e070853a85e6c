//! The accounts that connections charge besides large frames. Without a memory budget none of them has a limit.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::backlog::Backlog;
use crate::accounting::{Account, WarningRate};
use crate::config::RequestLimits;

/// The memory of decoded requests, responses and read buffers, over all connections.
pub(crate) struct RequestAccounts {
    /// Requests that are being handled. While it is exceeded, new requests wait. Nothing that waits for a client may be
    /// charged here, or one client could stall all others.
    pub(crate) pending: Account,
    /// Fetches that wait for records. While it is exceeded, large fetches are answered without waiting.
    pub(crate) parked: Account,
    /// Read buffers that hold unprocessed bytes. While it is exceeded, sockets are read in small steps.
    pub(crate) buffers: Account,
    /// Responses that clients have not read.
    pub(crate) backlog: Option<Arc<Backlog>>,
    /// Held while a response of several megabytes may be built. With a budget, there is one at a time.
    pub(crate) large_responses: Semaphore,
    /// Limits the warnings about requests that are too large.
    pub(crate) size_refusals: WarningRate,
    /// Limits the warnings about refused connections.
    pub(crate) connection_refusals: WarningRate,
}

impl RequestAccounts {
    pub(crate) fn new(limits: Option<&RequestLimits>) -> Self {
        Self {
            pending: Account::new(limits.map(|limits| limits.pending_bytes)),
            parked: Account::new(limits.map(|limits| limits.parked_bytes)),
            buffers: Account::new(limits.map(|limits| limits.buffer_bytes)),
            backlog: limits.map(|limits| Arc::new(Backlog::new(limits.response_bytes))),
            large_responses: Semaphore::new(if limits.is_some() { 1 } else { Semaphore::MAX_PERMITS }),
            size_refusals: WarningRate::default(),
            connection_refusals: WarningRate::default(),
        }
    }
}
