//! Handling the events that a subscription delivers, with sqlx.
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
//! # async fn work(connection: &mut sqlx::PgConnection) -> Result<()> {
//! let mut transaction = connection.begin().await?;
//! let Some(event) = received::take(&mut transaction, 1).await?.pop() else { return Ok(()) };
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

use crate::statement::{self, RECEIVED};
use crate::{Error, ReceivedEvent, Table};

/// Deletes and returns up to `max_events` events of the table `received_events`, at most one per topic and key. It does
/// not wait for events. A rollback returns them to the table.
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

fn decode(row: &PgRow) -> Result<ReceivedEvent, Error> {
    Ok(ReceivedEvent {
        seq: row.try_get("seq")?,
        id: row.try_get("id")?,
        event_type: row.try_get("type")?,
        key: row.try_get("key")?,
        payload: row.try_get("payload")?,
        headers: row.try_get("headers")?,
        topic: row.try_get("topic")?,
        attempts: row.try_get("attempts")?,
        trace_context: row.try_get("tracingspancontext")?,
    })
}
