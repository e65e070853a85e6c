//! Scheduling, moving and cancelling events, with sqlx.
//!
//! ```no_run
//! use std::time::Duration;
//! use pillion_outbox::{Due, Event, Selector, sqlx::scheduled};
//! # async fn order(transaction: &mut sqlx::PgTransaction<'_>) -> Result<(), pillion_outbox::Error> {
//!
//! let timeout = Event::new("order", 42, "PaymentTimedOut");
//! scheduled::schedule(transaction, timeout, Due::After(Duration::from_mins(15))).await?;
//! // Later, in the transaction that handles the payment:
//! scheduled::cancel(transaction, &Selector::new("order", 42, "PaymentTimedOut")).await?;
//! # Ok(())
//! # }
//! ```

use ::sqlx::{AssertSqlSafe, Postgres, Transaction};
use uuid::Uuid;

use super::outbox::bind_event;
use crate::statement::{self, SCHEDULED};
use crate::{Due, Error, Event, Selector, Table};

/// Writes an event to the table `scheduled_events`, and returns its id. Pillion moves it into the outbox when it is
/// due. It carries the current span's trace context, as an outbox event does.
///
/// # Errors
/// When the statement fails, which aborts the transaction.
pub async fn schedule(transaction: &mut Transaction<'_, Postgres>, event: Event, due: Due) -> Result<Uuid, Error> {
    Scheduled::new(Table::new(SCHEDULED)?).schedule(transaction, event, due).await
}

/// Moves waiting events to another time, and returns their number. They keep their trace context. An event that the
/// outbox has rejected is tried again at that time.
///
/// # Errors
/// As [`schedule`].
pub async fn reschedule(
    transaction: &mut Transaction<'_, Postgres>,
    events: &Selector,
    due: Due,
) -> Result<u64, Error> {
    Scheduled::new(Table::new(SCHEDULED)?).reschedule(transaction, events, due).await
}

/// Deletes waiting events, and returns their number. An event that has been released is not counted and will be
/// published, so a timeout's handler must check the saga's state.
///
/// # Errors
/// As [`schedule`].
pub async fn cancel(transaction: &mut Transaction<'_, Postgres>, events: &Selector) -> Result<u64, Error> {
    Scheduled::new(Table::new(SCHEDULED)?).cancel(transaction, events).await
}

/// A table of scheduled events of another name.
#[derive(Debug, Clone)]
pub struct Scheduled {
    table: Table,
}

impl Scheduled {
    /// For a table that `pillion outbox init --scheduled` has created, with the outbox's default column names.
    pub fn new(table: Table) -> Self {
        Self { table }
    }

    /// As [`schedule`](schedule()).
    ///
    /// # Errors
    /// As [`schedule`](schedule()).
    pub async fn schedule(
        &self,
        transaction: &mut Transaction<'_, Postgres>,
        event: Event,
        due: Due,
    ) -> Result<Uuid, Error> {
        let query = ::sqlx::query(AssertSqlSafe(statement::schedule(&self.table, &event, due)));
        bind_event(query.bind(due.microseconds()), &event).execute(&mut **transaction).await?;
        Ok(event.id)
    }

    /// As [`reschedule`](reschedule()).
    ///
    /// # Errors
    /// As [`schedule`](schedule()).
    pub async fn reschedule(
        &self,
        transaction: &mut Transaction<'_, Postgres>,
        events: &Selector,
        due: Due,
    ) -> Result<u64, Error> {
        let query = ::sqlx::query(AssertSqlSafe(statement::reschedule(&self.table, events, due)));
        let query = events.values.iter().fold(query, |query, value| query.bind(value));
        Ok(query.bind(due.microseconds()).execute(&mut **transaction).await?.rows_affected())
    }

    /// As [`cancel`](cancel()).
    ///
    /// # Errors
    /// As [`schedule`](schedule()).
    pub async fn cancel(&self, transaction: &mut Transaction<'_, Postgres>, events: &Selector) -> Result<u64, Error> {
        let query = ::sqlx::query(AssertSqlSafe(statement::cancel(&self.table, events)));
        let query = events.values.iter().fold(query, |query, value| query.bind(value));
        Ok(query.execute(&mut **transaction).await?.rows_affected())
    }
}
