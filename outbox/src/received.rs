//! Taking events in a transaction of the caller's own, with tokio-postgres.
//!
//! Prefer [`worker`](crate::worker). Here, nothing keeps a handler from committing the removal of an event that it has not
//! handled, and a handler cannot postpone or discard an event.
//!
//! ```no_run
//! use pillion_outbox::{Event, ReceivedEvent, outbox, received};
//! # type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
//!
//! async fn handle(transaction: tokio_postgres::Transaction<'_>, event: &ReceivedEvent) -> Result<()> {
//!     let order_id = event.key_text().ok_or("the event has no key")?;
//!     let paid = Event::new("payment", order_id, "PaymentCompleted").traced_by(&event.context());
//!     outbox::insert(&transaction, paid).await?;
//!     Ok(transaction.commit().await?)
//! }
//!
//! # async fn work(client: &mut tokio_postgres::Client, other_client: &mut tokio_postgres::Client) -> Result<()> {
//! const TYPES: &[&str] = &["OrderPlaced"];
//! // Do this at the start, and every five seconds in a task of its own.
//! received::request(other_client, TYPES).await?;
//!
//! let transaction = client.transaction().await?;
//! let Some(event) = received::take_types(&transaction, TYPES, 1).await?.pop() else { return Ok(()) };
//! // A failed handler drops the transaction, which rolls it back.
//! if let Err(error) = handle(transaction, &event).await {
//!     received::fail(client, &event, &error.to_string()).await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! An idle worker can `LISTEN` on the table's unqualified name. It should still check every second, because retries
//! send no notification.

use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, IsolationLevel, Row, Transaction};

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
pub async fn request(client: &mut Client, types: &[&str]) -> Result<Vec<String>, RequestError> {
    Received::new(Table::new(RECEIVED)?).request(client, types).await
}

/// Deletes and returns up to `max_events` events of these types from the table `received_events`, at most one per topic
/// and key. It does not wait for events. A rollback returns them to the table. The types must be [requested](request()).
///
/// # Errors
/// When the statement fails, which aborts the transaction.
pub async fn take_types(
    transaction: &Transaction<'_>,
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
pub async fn take(transaction: &Transaction<'_>, max_events: u16) -> Result<Vec<ReceivedEvent>, Error> {
    Received::new(Table::new(RECEIVED)?).take(transaction, max_events).await
}

/// Records a handler's failure, and delays the event and its key: for one second at first, doubling to five minutes.
/// Returns `false` if the event has been handled or discarded meanwhile.
///
/// Roll back the transaction that took the event first.
///
/// # Errors
/// When the statement fails, or the connection's transaction still holds the event.
pub async fn fail(client: &Client, event: &ReceivedEvent, reason: &str) -> Result<bool, Error> {
    Received::new(Table::new(RECEIVED)?).fail(client, event, reason).await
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
    pub async fn request(&self, client: &mut Client, types: &[&str]) -> Result<Vec<String>, RequestError> {
        let transaction =
            client.build_transaction().isolation_level(IsolationLevel::ReadCommitted).start().await.map_err(explain)?;
        let rows = transaction
            .query_typed(&statement::request(&self.table), &[(&types, Type::TEXT_ARRAY)])
            .await
            .map_err(explain)?;
        transaction.commit().await.map_err(explain)?;
        rows.iter().map(|row| row.try_get(0).map_err(explain)).collect()
    }

    /// As [`take_types`](take_types()).
    ///
    /// # Errors
    /// As [`take_types`](take_types()).
    pub async fn take_types(
        &self,
        transaction: &Transaction<'_>,
        types: &[&str],
        max_events: u16,
    ) -> Result<Vec<ReceivedEvent>, Error> {
        let (take, max_events) = (statement::take_types(&self.table), i32::from(max_events));
        let rows = transaction.query_typed(&take, &[(&types, Type::TEXT_ARRAY), (&max_events, Type::INT4)]).await;
        rows?.iter().map(decode).collect()
    }

    /// As [`take`](take()).
    ///
    /// # Errors
    /// As [`take`](take()).
    pub async fn take(&self, transaction: &Transaction<'_>, max_events: u16) -> Result<Vec<ReceivedEvent>, Error> {
        let (take, max_events) = (statement::take(&self.table), i32::from(max_events));
        transaction.query_typed(&take, &[(&max_events, Type::INT4)]).await?.iter().map(decode).collect()
    }

    /// As [`fail`](fail()).
    ///
    /// # Errors
    /// As [`fail`](fail()).
    pub async fn fail(&self, client: &Client, event: &ReceivedEvent, reason: &str) -> Result<bool, Error> {
        let (fail, reason) = (statement::fail(&self.table), statement::without_nul(reason));
        Ok(client.query_typed_one(&fail, &[(&event.seq, Type::INT8), (&reason, Type::TEXT)]).await?.try_get(0)?)
    }
}

fn explain(error: tokio_postgres::Error) -> RequestError {
    if error.code() == Some(&SqlState::UNDEFINED_FUNCTION) {
        RequestError::FunctionsOutdated
    } else {
        Error::from(error).into()
    }
}

pub(crate) fn decode(row: &Row) -> Result<ReceivedEvent, Error> {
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
