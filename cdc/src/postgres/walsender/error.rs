//! The errors of a replication connection.

use std::io;

use thiserror::Error;
use tokio_postgres::error::SqlState;

use crate::postgres::pgoutput::DecodeError;

/// A replication connection could not be opened, refused a command, or has ended.
#[derive(Debug, Error)]
pub(crate) enum WalsenderError {
    /// The server is unreachable, restarting, or out of connections. Another attempt may succeed.
    #[error("reading from PostgreSQL failed")]
    Lost(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Another connection holds the slot.
    #[error("the replication slot is in use: {reason}")]
    SlotBusy { reason: String },
    /// The server refuses permanently. `hint` gives the fix, or is empty.
    #[error("{reason}{hint}")]
    Refused { reason: String, hint: &'static str, state: Option<SqlState> },
    /// A message that is not `pgoutput`.
    #[error("a message from PostgreSQL cannot be decoded")]
    Decode(#[from] DecodeError),
}

impl WalsenderError {
    /// Whether the server cannot decode the slot's WAL: an object or a file is missing, the data is corrupt or exceeds a
    /// limit, or the slot is invalid. A refusal of the login or of a privilege says nothing about the slot.
    pub(crate) fn is_unreadable_slot(&self) -> bool {
        ["42704", "58P01", "55000", "54", "22", "0A", "XX"].iter().any(|class| self.sql_state().starts_with(class))
    }

    /// The server's error code for a refusal; otherwise empty.
    pub(crate) fn sql_state(&self) -> &str {
        if let WalsenderError::Refused { state: Some(state), .. } = self { state.code() } else { "" }
    }
}

impl From<io::Error> for WalsenderError {
    fn from(error: io::Error) -> WalsenderError {
        WalsenderError::Lost(match error.kind() {
            io::ErrorKind::UnexpectedEof => "the server closed the connection without an error message. Check the server log; if it shows `terminating walsender process due to replication timeout`, raise wal_sender_timeout".into(),
            _ => error.into(),
        })
    }
}
