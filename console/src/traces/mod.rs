//! Recent traces for development: an OTLP receiver and the store that the console's trace view reads.
//!
//! ```text
//! services, own process ─ POST /v1/traces ─ receiver ─ intake ─ store ─ view ─ console: /api/traces, /api/trace
//! ```
//! The receiver has its own listener, because it accepts requests that the console's guard refuses. It speaks OTLP over
//! HTTP with protobuf, which every OpenTelemetry SDK can export.
//!
//! Invariant: the store is bounded, whatever it is sent. Idle polls are evicted first, then the oldest trace.

pub(crate) mod advice;
mod intake;
mod receiver;
mod store;
pub(crate) mod view;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use axum::Router;
use parking_lot::Mutex;

use store::Store;

/// The most recent traces, in memory. Clones share them.
#[derive(Clone)]
pub struct TraceStore {
    shared: Arc<Shared>,
}

struct Shared {
    store: Mutex<Store>,
    receiver: SocketAddr,
    console: OnceLock<AttachedConsole>,
}

/// The console that shows the traces.
struct AttachedConsole {
    url: String,
    has_login: bool,
}

impl TraceStore {
    /// An empty store whose receiver will listen on `receiver`, which should be a loopback address.
    #[must_use]
    pub fn new(receiver: SocketAddr) -> Self {
        Self { shared: Arc::new(Shared { store: Mutex::default(), receiver, console: OnceLock::new() }) }
    }

    /// The routes of the receiver, for [`serve_routes`](crate::serve_routes): `POST /v1/traces`, the traces as JSON
    /// under `/api/traces`, and redirects from `/traces` to the console. They accept only loopback host names.
    pub fn receiver_routes(&self) -> Router {
        receiver::router(self.clone())
    }

    /// The value for `OTEL_EXPORTER_OTLP_ENDPOINT`.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.shared.receiver)
    }

    /// Records the console that shows the traces, and lowers the store's size limit to `bytes_max`.
    pub(crate) fn attach(&self, url: String, has_login: bool, bytes_max: usize) {
        self.shared.console.get_or_init(|| AttachedConsole { url, has_login });
        self.shared.store.lock().limit_to(bytes_max);
    }
}

impl std::fmt::Debug for TraceStore {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("TraceStore").field("receiver", &self.shared.receiver).finish_non_exhaustive()
    }
}
