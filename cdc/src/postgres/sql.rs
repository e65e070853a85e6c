//! The SQL client of a control connection.
//!
//! Each call is one round trip and uses no named prepared statement, so it also works through a connection pooler in
//! transaction mode, which may run consecutive statements on different server connections.

use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Error, Row, RowStream, SimpleQueryMessage, SimpleQueryStream};

/// Lifts `transaction_timeout`, which exists from PostgreSQL 17, for the current transaction. Returns no row.
pub(crate) const NO_TRANSACTION_TIMEOUT: &str =
    "SELECT WHERE CASE WHEN current_setting('transaction_timeout', true) <> '0'
    THEN set_config('transaction_timeout', '0', true) IS NULL END;";

/// Statement parameters. All have the type `text`; a statement casts those that need another type.
type Parameters<'a> = &'a [&'a (dyn ToSql + Sync)];

/// The subset of [`tokio_postgres::Client`] that is safe through a pooler.
pub(crate) struct Client(tokio_postgres::Client);

impl Client {
    pub(crate) fn new(client: tokio_postgres::Client) -> Client {
        Client(client)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    pub(crate) async fn query(&self, query: &str, parameters: Parameters<'_>) -> Result<Vec<Row>, Error> {
        self.0.query_typed(query, &typed(parameters)).await
    }

    /// Returns the rows as they arrive. A [`Row`] takes many times the memory of its values.
    pub(crate) async fn query_stream(&self, query: &str, parameters: Parameters<'_>) -> Result<RowStream, Error> {
        self.0.query_typed_raw(query, typed(parameters)).await
    }

    pub(crate) async fn query_one(&self, query: &str, parameters: Parameters<'_>) -> Result<Row, Error> {
        self.0.query_typed_one(query, &typed(parameters)).await
    }

    /// [`query_one`](Self::query_one) with parameters of other types than `text`.
    pub(crate) async fn query_typed_one(
        &self,
        query: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Row, Error> {
        self.0.query_typed_one(query, parameters).await
    }

    pub(crate) async fn query_opt(&self, query: &str, parameters: Parameters<'_>) -> Result<Option<Row>, Error> {
        self.0.query_typed_opt(query, &typed(parameters)).await
    }

    /// Returns the number of rows that the statement changed.
    pub(crate) async fn execute(&self, statement: &str, parameters: Parameters<'_>) -> Result<u64, Error> {
        self.0.execute_typed(statement, &typed(parameters)).await
    }

    pub(crate) async fn batch_execute(&self, statements: &str) -> Result<(), Error> {
        self.0.batch_execute(statements).await
    }

    pub(crate) async fn simple_query(&self, query: &str) -> Result<Vec<SimpleQueryMessage>, Error> {
        self.0.simple_query(query).await
    }

    pub(crate) async fn simple_query_raw(&self, query: &str) -> Result<SimpleQueryStream, Error> {
        self.0.simple_query_raw(query).await
    }
}

fn typed<'a>(parameters: Parameters<'a>) -> Vec<(&'a (dyn ToSql + Sync), Type)> {
    parameters.iter().map(|parameter| (*parameter, Type::TEXT)).collect()
}
