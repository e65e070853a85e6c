//! The accounts that connections charge besides large frames. Without a memory budget none of them has a limit.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::backlog::Backlog;
use super::login_memory::LoginMemory;
use crate::accounting::{Account, WarningRate};
use crate::config::Limits;

/// The memory of decoded requests, responses and read buffers, over all connections.
pub(crate) struct RequestAccounts {
    /// Requests that are being handled. While it is exceeded, new requests wait. Nothing that waits for a client may be
    /// charged here, or one client could stall all others.
    pub(crate) pending: Account,
    /// Fetches that wait for records. While it is exceeded, large fetches are answered without waiting.
    pub(crate) parked: Account,
    /// Read buffers that hold unprocessed bytes. While it is exceeded, sockets are read in small steps.
    pub(crate) buffers: Account,
    /// TLS records that have been read and not yet processed. While it is exceeded, a large record is read only for a
    /// frame that has its memory already.
    pub(crate) tls_buffers: Account,
    /// Connections that have not authenticated yet.
    pub(crate) logins: LoginMemory,
    /// Responses that clients have not read.
    pub(crate) backlog: Option<Arc<Backlog>>,
    /// Held while a response of several megabytes may be built. With a budget, there is one at a time.
    pub(crate) large_responses: Semaphore,
    /// Limits the warnings about requests that are too large.
    pub(crate) size_refusals: WarningRate,
    /// Limits the warnings about refused connections.
    pub(crate) connection_refusals: WarningRate,
    /// Limits the warnings about clients that use the wrong protocol for a listener.
    pub(crate) wrong_protocols: WarningRate,
    /// Limits the warnings about failed authentication.
    pub(crate) login_failures: WarningRate,
    /// Limits the warnings about administrative writes that found no leader.
    pub(crate) failed_writes: WarningRate,
}

impl RequestAccounts {
    pub(crate) fn new(all: &Limits) -> Self {
        let limits = all.requests.as_ref();
        Self {
            tls_buffers: Account::new(all.tls_buffer_bytes),
            logins: LoginMemory::new(all.login_bytes),
            wrong_protocols: WarningRate::default(),
            login_failures: WarningRate::default(),
            failed_writes: WarningRate::default(),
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
