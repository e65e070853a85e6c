//! What can go wrong on one connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use pillion_trace_context::TlsFailure;
use pillion_wire::{DecodeError, EncodeError, ErrorCode};
use thiserror::Error;

use super::{AuthenticationError, TlsAdvice};
use crate::security::TokenError;

/// A connection that could not be made or used.
///
/// It is cheap to clone: every request that waited on a lost connection gets the same one.
#[derive(Debug, Clone, Error)]
pub enum ConnectionError {
    /// The name has no address.
    #[error("cannot resolve {address}")]
    Resolve {
        /// `host:port`.
        address: String,
        /// The resolver's answer.
        #[source]
        source: Arc<io::Error>,
    },
    /// No address of the broker accepted a connection, or no OAuth token could be obtained for it.
    #[error("cannot connect to {address}")]
    Connect {
        /// `host:port`.
        address: String,
        /// What the last address answered.
        #[source]
        source: Arc<io::Error>,
    },
    /// The connection broke. Requests that were on their way may or may not have been carried out.
    #[error("the connection to {address} was lost")]
    Broken {
        /// `host:port`.
        address: String,
        /// What the socket answered.
        #[source]
        source: Arc<io::Error>,
    },
    /// The broker closed the connection.
    #[error("{address} closed the connection")]
    ClosedByBroker {
        /// `host:port`.
        address: String,
    },
    /// No answer in time; the connection is given up, for answers come in order.
    #[error("{address} did not respond to {what} within {waited:?}")]
    TimedOut {
        /// `host:port`.
        address: String,
        /// The request.
        what: &'static str,
        /// How long it was waited for.
        waited: Duration,
    },
    /// A frame length that no Kafka answer has.
    #[error(
        "{address} sent an invalid frame length of {length} bytes; check that it is a Kafka broker with a plaintext listener"
    )]
    FrameLength {
        /// `host:port`.
        address: String,
        /// The length it claimed.
        length: i32,
    },
    /// An answer to a request that was not asked.
    #[error("{address} responded with correlation id {actual} instead of {expected}")]
    CorrelationMismatch {
        /// `host:port`.
        address: String,
        /// The request whose answer was due.
        expected: i32,
        /// The request answered.
        actual: i32,
    },
    /// An answer that does not follow its schema.
    #[error("the response to {what} cannot be decoded")]
    Decode {
        /// The API.
        what: &'static str,
        /// What its bytes lack.
        #[source]
        source: DecodeError,
    },
    /// A request that its version cannot carry.
    #[error("{what} cannot be encoded")]
    Encode {
        /// The API.
        what: &'static str,
        /// What the version lacks.
        #[source]
        source: EncodeError,
    },
    /// The broker speaks no version of the API that this client speaks.
    #[error("{address} supports no version of {api} that this client supports (broker versions: {broker})")]
    UnsupportedApi {
        /// `host:port`.
        address: String,
        /// The API.
        api: &'static str,
        /// The broker's range, or `none`.
        broker: String,
    },
    /// The broker refused ApiVersions.
    #[error("{address} rejected the ApiVersions request: {code}")]
    Handshake {
        /// `host:port`.
        address: String,
        /// Its reason.
        code: ErrorCode,
    },
    /// The broker closed the connection before it had served a request.
    #[error(
        "{address} closed the connection before it served a request over {protocol}; if this persists, check that the \
         listener on this port uses that security.protocol. `pillion run` requires a login, which a command finds only in the \
         project's folder, as the user that runs pillion"
    )]
    ClosedEarly {
        /// `host:port`.
        address: String,
        /// `security.protocol`.
        protocol: &'static str,
    },
    /// A plaintext request was answered in TLS.
    #[error("{address} requires TLS; set security.protocol=SSL, or SASL_SSL if it also requires a password")]
    TlsWanted {
        /// `host:port`.
        address: String,
    },
    /// No TLS session could be made, or it was ended by an error.
    #[error("TLS with {address} failed: {}", advice.text)]
    Tls {
        /// `host:port`.
        address: String,
        /// What to do about it.
        advice: TlsAdvice,
        /// What rustls or the socket says.
        #[source]
        source: Arc<io::Error>,
    },
    /// The broker did not let the client in.
    #[error("authentication with {address} failed")]
    Authentication {
        /// `host:port`.
        address: String,
        /// Why.
        #[source]
        source: Box<AuthenticationError>,
    },
    /// This side closed the connection.
    #[error("the connection to {address} was closed by this client")]
    Closed {
        /// `host:port`.
        address: String,
    },
    /// A broker's answer that leaves out part of what was asked.
    #[error("the response to {what} is incomplete")]
    NotAnswered {
        /// The API.
        what: &'static str,
    },
    /// The broker's address is not known (any more).
    #[error("broker {node} is not in the cluster's metadata")]
    UnknownBroker {
        /// The broker's id.
        node: i32,
    },
}

impl ConnectionError {
    /// What a socket's error means while a TLS session is being made.
    pub(super) fn of_handshake(address: &str, source: io::Error) -> Self {
        let advice = TlsAdvice::of(&source);
        Self::Tls { address: address.to_owned(), advice, source: TlsFailure::explain(source).into() }
    }

    /// What a socket's error means later: an error of the TLS session, or of the socket itself.
    pub(super) fn of_socket(address: &str, source: io::Error) -> Self {
        if source.get_ref().is_some_and(|inner| inner.is::<rustls::Error>()) {
            return Self::of_handshake(address, source);
        }
        Self::Broken { address: address.to_owned(), source: source.into() }
    }

    /// Whether it will stay so until someone changes the client's settings or the cluster's: another certificate,
    /// password or protocol is needed.
    #[must_use]
    pub fn needs_other_settings(&self) -> bool {
        match self {
            Self::Tls { advice, .. } => advice.lasts,
            Self::TlsWanted { .. } | Self::Authentication { .. } => true,
            Self::Connect { source, .. } => source
                .get_ref()
                .and_then(|inner| inner.downcast_ref::<TokenError>())
                .is_some_and(|error| error.is_permanent),
            _ => false,
        }
    }

    /// Kafka's error code that says the same.
    #[must_use]
    pub fn error_code(&self) -> Option<ErrorCode> {
        match self {
            Self::Handshake { code, .. } => Some(*code),
            Self::UnsupportedApi { .. } => Some(ErrorCode::UnsupportedVersion),
            Self::TimedOut { .. } => Some(ErrorCode::RequestTimedOut),
            Self::Broken { .. } | Self::ClosedByBroker { .. } | Self::ClosedEarly { .. } => {
                Some(ErrorCode::NetworkException)
            }
            Self::Authentication { source, .. } => Some(source.error_code()),
            _ => None,
        }
    }

    /// Whether another attempt may succeed.
    pub(crate) fn is_retriable(&self) -> bool {
        let is_final = matches!(
            self,
            Self::Decode { .. } | Self::Encode { .. } | Self::UnsupportedApi { .. } | Self::Closed { .. }
        );
        !is_final && !self.needs_other_settings()
    }
}
