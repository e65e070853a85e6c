//! Scheduled events: rows that wait in their own table, and move into the outbox when they are due.
//!
//! A release is one transaction, so a crash needs no recovery, and the row lock decides between it and a cancellation.
//! Its failures never stop the connector: the events wait in their table, and the status gives the reason.
//!
//! The events need their own table because a due time in the outbox would hold back the slot, and could not be
//! cancelled in a transaction. Each run of a recurring event becomes a row of that table when it is due.

mod listing;
mod peers;
mod plan;
mod quiet;
mod recurring;
mod release;
mod report;
mod runs;
mod scheduler;
mod unconfigured;

use pillion_trace_context::causes;
use tokio_postgres::error::SqlState;

use crate::config::ConnectorConfig;
use crate::postgres::Control;
use crate::setup::scheduled::ScheduleError;

pub use listing::{Timer, timers};
pub use peers::is_awaited_by_timers;
pub use recurring::advance_recurring;
pub use report::inspect_schedule;
pub(crate) use report::{Diagnosis, diagnose};
pub(crate) use scheduler::run;
pub(crate) use unconfigured::further_tables;

async fn connected(connection: Option<Control>, config: &ConnectorConfig) -> Result<Control, ScheduleError> {
    match connection {
        Some(control) if !control.client().is_closed() => Ok(control),
        _ => Ok(Control::connect(&config.postgres).await?),
    }
}

/// The safe message of an error, with a hint if there is one.
fn reason(error: &ScheduleError) -> String {
    let ScheduleError::Postgres(error) = error else { return causes::text(error) };
    let hint = match error.sql_state() {
        Some(&SqlState::DATATYPE_MISMATCH) => Some("Give the column the same type in both tables"),
        _ => error.rejection().and_then(|response| response.hint()),
    };
    error.safe_message() + &hint.map(|hint| format!(". {hint}")).unwrap_or_default()
}
