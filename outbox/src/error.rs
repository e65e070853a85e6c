//! The crate's errors.

/// What can go wrong. After [`Error::TokioPostgres`] or [`Error::Sqlx`] the transaction is aborted: roll it back.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The payload cannot be written as JSON: a map whose keys are no strings, or its own `Serialize` refused.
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
