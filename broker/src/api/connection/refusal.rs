//! The reasons for which a connection ends during authentication, and how they are logged and counted.

use std::io;

use pillion_trace_context::TlsFailure;

use crate::api::dispatch::RequestResources;
use crate::api::network::session::Session;
use crate::state::BrokerState;

pub(super) enum Refusal {
    /// The client went away, as a health check does, or the reason has been reported already.
    Closed,
    /// The client does not use the listener's security protocol.
    WrongProtocol(String),
    /// The client has sent a request without logging in.
    NoLogin(String),
    Failed(String),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData => Self::Failed(format!("TLS: {}", TlsFailure::explain(error))),
            _ => Self::Closed,
        }
    }
}

impl Refusal {
    /// Counts it, and logs it as a warning unless one of its kind was logged a moment ago.
    pub(super) fn report(&self, broker: &BrokerState, resources: &RequestResources, session: &Session) {
        let (counter, rate, reason) = match self {
            Self::Closed => return,
            Self::WrongProtocol(reason) => {
                (&broker.metrics.protocol_errors, &resources.accounts.wrong_protocols, reason)
            }
            Self::NoLogin(reason) => {
                *broker.metrics.last_client_without_login.lock() = Some((session.peer.ip(), std::time::Instant::now()));
                (&broker.metrics.protocol_errors, &resources.accounts.wrong_protocols, reason)
            }
            Self::Failed(reason) => {
                (&broker.metrics.authentication_failures, &resources.accounts.login_failures, reason)
            }
        };
        counter.add(1);
        let (peer, listener) = (session.peer, session.listener.name.as_str());
        if rate.is_due() {
            tracing::warn!(%peer, listener, "authentication failed: {reason}");
        } else {
            tracing::debug!(%peer, listener, "authentication failed: {reason}");
        }
    }
}
