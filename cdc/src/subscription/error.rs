//! The reasons for which a subscription's session or command ends.

use pillion_client::{AdminError, ClientError};
use pillion_trace_context::causes;
use thiserror::Error;
use tokio_postgres::error::SqlState;

use crate::postgres::ControlError;
use crate::undone::UndoneError;

/// A failure of a subscription. No message contains a secret or a record's content.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SubscriptionError {
    /// The database or the cluster is unavailable, and a retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The stored token is not the one that this process wrote last.
    #[error("the stored offsets were changed by another process, a reset or a database failover")]
    Fenced,
    /// The stored positions must be compared with the logs again.
    #[error("the topics or their leaders have changed")]
    Changed,
    /// An operator has to act, and the message says how.
    #[error("{0}")]
    Fatal(String),
}

pub(super) type Result<T, E = SubscriptionError> = std::result::Result<T, E>;

impl SubscriptionError {
    /// The `error.type` of a span.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Unavailable(_) | Self::Changed => "unavailable",
            Self::Fenced => "fenced",
            Self::Fatal(_) => "refused",
        }
    }

    fn new(is_fatal: bool, message: String) -> Self {
        if is_fatal { Self::Fatal(message) } else { Self::Unavailable(message) }
    }
}

impl From<ControlError> for SubscriptionError {
    fn from(error: ControlError) -> Self {
        const TRANSIENT: [SqlState; 3] =
            [SqlState::LOCK_NOT_AVAILABLE, SqlState::QUERY_CANCELED, SqlState::READ_ONLY_SQL_TRANSACTION];
        let (is_fatal, message) = (!error.is_retryable(), error.safe_message());
        let Some(state) = error.sql_state() else { return Self::new(is_fatal, message) };
        Self::new(is_fatal && !TRANSIENT.contains(state), format!("PostgreSQL rejected a statement: {message}"))
    }
}

impl From<ClientError> for SubscriptionError {
    fn from(error: ClientError) -> Self {
        let is_fatal = match &error {
            ClientError::OffsetOutOfRange { .. } | ClientError::LogTruncated { .. } => return Self::Changed,
            ClientError::Broker { code, .. } => !code.is_retriable(),
            other => other.needs_other_settings(),
        };
        Self::new(is_fatal, causes::text(&error))
    }
}

impl From<AdminError> for SubscriptionError {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::Client(error) => error.into(),
            AdminError::Refused { code: pillion_client::ErrorCode::TopicAuthorizationFailed, .. } => {
                Self::Fatal(format!("{error}; the user needs READ on the topic"))
            }
            other => Self::new(other.error_code().is_some_and(|code| !code.is_retriable()), other.to_string()),
        }
    }
}

impl From<UndoneError> for SubscriptionError {
    fn from(error: UndoneError) -> Self {
        Self::new(!matches!(error, UndoneError::Unavailable(_)), error.to_string())
    }
}
