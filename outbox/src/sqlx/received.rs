//! Taking events in a transaction of the caller's own, with sqlx.
//!
//! Prefer [`worker`](crate::sqlx::worker). Here, nothing keeps a handler from committing the removal of an event that it has not
//! handled, and a handler cannot postpone or discard an event.
//!
//! ```no_run
//! use pillion_outbox::sqlx::{outbox, received};
//! use pillion_outbox::{Event, ReceivedEvent};
//! # type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
//!
//! async fn handle(mut transaction: sqlx::PgTransaction<'_>, event: &ReceivedEvent) -> Result<()> {
//!     let order_id = event.key_text().ok_or("the event has no key")?;
//!     let paid = Event::new("payment", order_id, "PaymentCompleted").traced_by(&event.context());
//!     outbox::insert(&mut transaction, paid).await?;
//!     Ok(transaction.commit().await?)
//! }
//!
//! # use sqlx::Connection as _;
//! # async fn work(connection: &mut sqlx::PgConnection, other_connection: &mut sqlx::PgConnection) -> Result<()> {
//! const TYPES: &[&str] = &["OrderPlaced"];
//! // Do this at the start, and every five seconds in a task of its own.
//! received::request(other_connection, TYPES).await?;
//!
//! let mut transaction = connection.begin().await?;
//! let Some(event) = received::take_types(&mut transaction, TYPES, 1).await?.pop() else { return Ok(()) };
//! // A failed handler drops the transaction, which rolls it back.
//! if let Err(error) = handle(transaction, &event).await {
//!     received::fail(connection, &event, &error.to_string()).await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! An idle worker can `LISTEN` on the table's unqualified name. It should still check every second, because retries
//! send no notification.

use ::sqlx::postgres::PgRow;
use ::sqlx::{AssertSqlSafe, PgConnection, Postgres, Row as _, Transaction};

use crate::received_event::time_of;
use crate::statement::{self, RECEIVED};
use crate::{Error, ReceivedEvent, RequestError, Table};

/// Records that this worker handles these event types. From now on, their events hold up their keys until a worker takes
/// them. Pillion then delivers a new type's earlier events from the topics.
///
/// Call it before the first [`take_types`], and then every five seconds on a connection that no handler occupies. An
/// event without a type has its topic's name. The result has messages for the log, which each call repeats.
///
/// # Errors
/// When the statement fails, or the setup has to run again.
pub async fn request(connection: &mut PgConnection, types: &[&str]) -> Result<Vec<String>, RequestError> {
    Received::new(Table::new(RECEIVED)?).request(connection, types).await
}

/// Deletes and returns up to `max_events` events of these types from the table `received_events`, at most one per topic
/// and key. It does not wait for events. A rollback returns them to the table. The types must be [requested](request()).
///
/// # Errors
/// When the statement fails, which aborts the transaction.
pub async fn take_types(
    transaction: &mut Transaction<'_, Postgres>,
    types: &[&str],
    max_events: u16,
) -> Result<Vec<ReceivedEvent>, Error> {
    Received::new(Table::new(RECEIVED)?).take_types(transaction, types, max_events).await
}

/// As [`take_types`], but for every type, and without a request. It fails once a worker has requested its types.
/// An event that the caller commits without handling it is discarded.
///
/// # Errors
/// When the statement fails, which aborts the transaction.
pub async fn take(transaction: &mut Transaction<'_, Postgres>, max_events: u16) -> Result<Vec<ReceivedEvent>, Error> {
    Received::new(Table::new(RECEIVED)?).take(transaction, max_events).await
}

/// Records a handler's failure, and delays the event and its key: for one second at first, doubling to five minutes.
/// Returns `false` if the event has been handled or discarded meanwhile.
///
/// Roll back the transaction that took the event first.
///
/// # Errors
/// When the statement fails, or the connection's transaction still holds the event.
pub async fn fail(connection: &mut PgConnection, event: &ReceivedEvent, reason: &str) -> Result<bool, Error> {
    Received::new(Table::new(RECEIVED)?).fail(connection, event, reason).await
}

/// A subscription's table of another name.
#[derive(Debug, Clone)]
pub struct Received {
    table: Table,
}

impl Received {
    /// For a table that `pillion subscription init` has created.
    pub fn new(table: Table) -> Self {
        Self { table }
    }

    /// As [`request`](request()).
    ///
    /// # Errors
    /// As [`request`](request()).
    pub async fn request(&self, connection: &mut PgConnection, types: &[&str]) -> Result<Vec<String>, RequestError> {
        let mut transaction = ::sqlx::Connection::begin_with(connection, "BEGIN ISOLATION LEVEL READ COMMITTED")
            .await
            .map_err(explain)?;
        let query = ::sqlx::query_scalar(AssertSqlSafe(statement::request(&self.table))).bind(types);
        let messages = query.fetch_all(&mut *transaction).await.map_err(explain)?;
        transaction.commit().await.map_err(explain)?;
        Ok(messages)
    }

    /// As [`take_types`](take_types()).
    ///
    /// # Errors
    /// As [`take_types`](take_types()).
    pub async fn take_types(
        &self,
        transaction: &mut Transaction<'_, Postgres>,
        types: &[&str],
        max_events: u16,
    ) -> Result<Vec<ReceivedEvent>, Error> {
        let query =
            ::sqlx::query(AssertSqlSafe(statement::take_types(&self.table))).bind(types).bind(i32::from(max_events));
        query.fetch_all(&mut **transaction).await?.iter().map(decode).collect()
    }

    /// As [`take`](take()).
    ///
    /// # Errors
    /// As [`take`](take()).
    pub async fn take(
        &self,
        transaction: &mut Transaction<'_, Postgres>,
        max_events: u16,
    ) -> Result<Vec<ReceivedEvent>, Error> {
        let query = ::sqlx::query(AssertSqlSafe(statement::take(&self.table))).bind(i32::from(max_events));
        query.fetch_all(&mut **transaction).await?.iter().map(decode).collect()
    }

    /// As [`fail`](fail()).
    ///
    /// # Errors
    /// As [`fail`](fail()).
    pub async fn fail(
        &self,
        connection: &mut PgConnection,
        event: &ReceivedEvent,
        reason: &str,
    ) -> Result<bool, Error> {
        let query = ::sqlx::query_scalar(AssertSqlSafe(statement::fail(&self.table)));
        Ok(query.bind(event.seq).bind(statement::without_nul(reason)).fetch_one(connection).await?)
    }
}

fn explain(error: ::sqlx::Error) -> RequestError {
    let is_undefined_function =
        error.as_database_error().and_then(|error| error.code()).is_some_and(|code| code == "42883");
    if is_undefined_function { RequestError::FunctionsOutdated } else { Error::from(error).into() }
}

pub(crate) fn decode(row: &PgRow) -> Result<ReceivedEvent, Error> {
    Ok(ReceivedEvent {
        seq: row.try_get("seq")?,
        id: row.try_get("id")?,
        event_type: row.try_get("type")?,
        key: row.try_get("key")?,
        payload: row.try_get("payload")?,
        headers: row.try_get("headers")?,
        topic: row.try_get("topic")?,
        attempts: row.try_get("attempts")?,
        sent_at: time_of(row.try_get("sent_at")?),
        trace_context: row.try_get("tracingspancontext")?,
    })
}
