//! The crate's errors.

/// What can go wrong. After [`Error::TokioPostgres`] or [`Error::Sqlx`] the transaction is aborted: roll it back.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The payload cannot be written as JSON. It has NaN, an infinity or a map whose keys are not strings, or its own
    /// `Serialize` has failed.
    #[error("the payload cannot be serialized as JSON")]
    Json(#[source] serde_json::Error),
    /// The name is not `table` or `schema.table`.
    #[error("{0:?} is not a valid table name; write it as table or schema.table, without quotes")]
    TableName(String),
    /// The database refused, or the connection is gone.
    #[cfg(feature = "tokio-postgres")]
    #[error("the SQL statement failed")]
    TokioPostgres(#[from] tokio_postgres::Error),
    /// The database refused, or the connection is gone.
    #[cfg(feature = "sqlx")]
    #[error("the SQL statement failed")]
    Sqlx(#[from] ::sqlx::Error),
}

/// The failure of a worker's request for its event types.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// An earlier release has installed the subscription's SQL functions, or none has.
    #[error("the SQL function for requesting event types does not exist; run `pillion setup --apply`")]
    FunctionsOutdated,
    /// Any other failure. The next request may succeed.
    #[error(transparent)]
    Other(#[from] Error),
}

/// The failure of a worker's own statements. A handler's failure is an [`Unhandled`](crate::Unhandled) instead.
///
/// After any of these, close all of the worker's connections, and open new ones a second later.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// The server is a standby, or has been made read-only as in a planned switch. It never gets another event.
    #[error("the database is read-only, so no event can be handled on this server; reconnect to reach the primary")]
    ReadOnly,
    /// An earlier release has installed the subscription's SQL functions, or none has.
    #[error("the subscription's SQL functions are missing or outdated; start pillion, or run `pillion setup --apply`")]
    FunctionsOutdated,
    /// Several sessions would run at the isolation level SERIALIZABLE. Reconnecting does not fix this.
    #[error(
        "the connection uses the isolation level SERIALIZABLE, at which concurrent handlers would keep aborting each \
         other; set the concurrency to 1, or choose a lower level"
    )]
    UnsupportedIsolation,
    /// Any other failure, such as a lost connection. An attempt that it has ended counts as failed.
    #[error(transparent)]
    Other(Error),
}

impl Error {
    /// The SQLSTATE, if the database has reported the error.
    pub(crate) fn sql_state(&self) -> Option<String> {
        match self {
            #[cfg(feature = "tokio-postgres")]
            Self::TokioPostgres(error) => Some(error.code()?.code().to_owned()),
            #[cfg(feature = "sqlx")]
            Self::Sqlx(error) => Some(error.as_database_error()?.code()?.into_owned()),
            Self::Json(_) | Self::TableName(_) => None,
        }
    }
}

impl From<Error> for WorkerError {
    fn from(error: Error) -> Self {
        match error.sql_state().as_deref() {
            Some("25006") => Self::ReadOnly,
            // The function or its schema does not exist.
            Some("42883" | "3F000") => Self::FunctionsOutdated,
            _ => Self::Other(error),
        }
    }
}

impl WorkerError {
    /// Only `_session` uses the SQLSTATE `feature_not_supported` for the isolation level.
    pub(crate) fn of_session(error: Error) -> Self {
        if error.sql_state().as_deref() == Some("0A000") { Self::UnsupportedIsolation } else { error.into() }
    }
}
