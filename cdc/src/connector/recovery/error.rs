//! The reasons for which a recovery does not finish.

use std::error::Error;

use pillion_client::{AdminError, ClientError};
use pillion_trace_context::causes;
use thiserror::Error;

use super::Doubt;
use crate::connector::error::ConnectorError;
use crate::postgres::ControlError;
use crate::postgres::walsender::WalsenderError;
use crate::publish::PublishError;
use crate::readback::ReadError;
use crate::source::ReplicationError;
use crate::source::stored::TableError;
use crate::undone::UndoneError;

pub(super) type Result<T> = std::result::Result<T, RecoveryError>;

/// A recovery did not finish. It can always be started again.
#[derive(Debug, Error)]
pub enum RecoveryError {
    /// A person has to decide.
    #[error("{cause}, and the gap is not filled automatically because {}. {advice}", Vec::from_iter(.doubts.iter().map(Doubt::to_string)).join("; and "))]
    Doubtful {
        /// [`Plan::cause`](super::Plan::cause).
        cause: String,
        /// [`Plan::doubts`](super::Plan::doubts).
        doubts: Vec<Doubt>,
        /// The commands between which the person chooses.
        advice: String,
    },
    /// A setting or a permission has to change.
    #[error("the gap cannot be filled: {0}")]
    Refused(String),
    /// Another attempt may succeed.
    #[error("the recovery was interrupted: {0}")]
    Interrupted(String),
    /// A row cannot be published.
    #[error(transparent)]
    Publishing(Box<ConnectorError>),
}

impl RecoveryError {
    pub(super) fn refused(error: impl Error) -> Self {
        Self::of(&error, false)
    }

    fn of(error: &dyn Error, is_transient: bool) -> Self {
        if is_transient { Self::Interrupted(causes::text(error)) } else { Self::Refused(causes::text(error)) }
    }
}

impl From<ControlError> for RecoveryError {
    fn from(error: ControlError) -> Self {
        Self::of(&error, error.is_retryable())
    }
}

impl From<tokio_postgres::Error> for RecoveryError {
    fn from(error: tokio_postgres::Error) -> Self {
        ControlError::from(error).into()
    }
}

impl From<TableError> for RecoveryError {
    fn from(error: TableError) -> Self {
        match error {
            TableError::Control(error) => error.into(),
            error => Self::of(&error, matches!(error, TableError::Altered)),
        }
    }
}

impl From<ReplicationError> for RecoveryError {
    fn from(error: ReplicationError) -> Self {
        Self::of(&error, error.is_retryable())
    }
}

impl From<WalsenderError> for RecoveryError {
    fn from(error: WalsenderError) -> Self {
        Self::of(&error, !matches!(error, WalsenderError::Refused { .. }))
    }
}

impl From<PublishError> for RecoveryError {
    fn from(error: PublishError) -> Self {
        Self::of(&error, matches!(error, PublishError::Unavailable(_)))
    }
}

impl From<ReadError> for RecoveryError {
    fn from(error: ReadError) -> Self {
        if error.is_forbidden() {
            return Self::Refused(format!("{}. Let the connector's user read its topics", causes::text(&error)));
        }
        Self::of(&error, true)
    }
}

impl From<AdminError> for RecoveryError {
    fn from(error: AdminError) -> Self {
        ReadError::from(error).into()
    }
}

impl From<ClientError> for RecoveryError {
    fn from(error: ClientError) -> Self {
        ReadError::from(error).into()
    }
}

impl From<std::io::Error> for RecoveryError {
    fn from(error: std::io::Error) -> Self {
        Self::Refused(format!(
            "a temporary file failed ({error}). Set TMPDIR to a directory with 200 bytes free per event"
        ))
    }
}

impl From<ConnectorError> for RecoveryError {
    fn from(error: ConnectorError) -> Self {
        match error {
            // The snapshot's connection was lost, or another process has taken over.
            ConnectorError::Postgres(_) | ConnectorError::Start(_) => Self::of(&error, true),
            error => Self::Publishing(Box::new(error)),
        }
    }
}

impl From<UndoneError> for RecoveryError {
    fn from(error: UndoneError) -> Self {
        match error {
            UndoneError::Unavailable(_) => Self::Interrupted(error.to_string()),
            _ => Self::Refused(format!(
                "{error}. Correct that, or let the subscriptions deliver the undone events with `pillion recover --keep-undone`"
            )),
        }
    }
}
