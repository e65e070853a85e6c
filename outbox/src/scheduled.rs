//! Scheduling, moving and cancelling events, with tokio-postgres.
//!
//! ```no_run
//! use std::time::Duration;
//! use pillion_outbox::{Due, Event, Selector, scheduled};
//! # async fn order(transaction: &tokio_postgres::Transaction<'_>) -> Result<(), pillion_outbox::Error> {
//!
//! let timeout = Event::new("order", 42, "PaymentTimedOut");
//! scheduled::schedule(transaction, timeout, Due::After(Duration::from_mins(15))).await?;
//! // Later, in the transaction that handles the payment:
//! scheduled::cancel(transaction, &Selector::new("order", 42, "PaymentTimedOut")).await?;
//! # Ok(())
//! # }
//! ```

use tokio_postgres::Transaction;
use tokio_postgres::types::Type;
use uuid::Uuid;

use crate::outbox::{Parameters, bind_event};
use crate::statement::{self, SCHEDULED};
use crate::{Due, Error, Event, Selector, Table};

/// Writes an event to the table `scheduled_events`, and returns its id. Pillion moves it into the outbox when it is
/// due. It carries the current span's trace context, as an outbox event does.
///
/// # Errors
/// When the statement fails, which aborts the transaction.
pub async fn schedule(transaction: &Transaction<'_>, event: Event, due: Due) -> Result<Uuid, Error> {
    Scheduled::new(Table::new(SCHEDULED)?).schedule(transaction, event, due).await
}

/// Moves waiting events to another time, and returns their number. They keep their trace context. An event that the
/// outbox has rejected is tried again at that time.
///
/// # Errors
/// As [`schedule`].
pub async fn reschedule(transaction: &Transaction<'_>, events: &Selector, due: Due) -> Result<u64, Error> {
    Scheduled::new(Table::new(SCHEDULED)?).reschedule(transaction, events, due).await
}

/// Deletes waiting events, and returns their number. An event that has been released is not counted and will be
/// published, so a timeout's handler must check the saga's state.
///
/// # Errors
/// As [`schedule`].
pub async fn cancel(transaction: &Transaction<'_>, events: &Selector) -> Result<u64, Error> {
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
    pub async fn schedule(&self, transaction: &Transaction<'_>, event: Event, due: Due) -> Result<Uuid, Error> {
        let (context, microseconds) = (event.tracing_span_context(), due.microseconds());
        let mut parameters: Parameters<'_> = vec![(&microseconds, Type::INT8)];
        bind_event(&mut parameters, &event, &context);
        transaction.execute_typed(&statement::schedule(&self.table, &event, due), &parameters).await?;
        Ok(event.id)
    }

    /// As [`reschedule`](reschedule()).
    ///
    /// # Errors
    /// As [`schedule`](schedule()).
    pub async fn reschedule(&self, transaction: &Transaction<'_>, events: &Selector, due: Due) -> Result<u64, Error> {
        let microseconds = due.microseconds();
        let mut parameters = parameters_of(events);
        parameters.push((&microseconds, Type::INT8));
        Ok(transaction.execute_typed(&statement::reschedule(&self.table, events, due), &parameters).await?)
    }

    /// As [`cancel`](cancel()).
    ///
    /// # Errors
    /// As [`schedule`](schedule()).
    pub async fn cancel(&self, transaction: &Transaction<'_>, events: &Selector) -> Result<u64, Error> {
        Ok(transaction.execute_typed(&statement::cancel(&self.table, events), &parameters_of(events)).await?)
    }
}

fn parameters_of(events: &Selector) -> Parameters<'_> {
    events.values.iter().map(|value| (value as _, Type::TEXT)).collect()
}
