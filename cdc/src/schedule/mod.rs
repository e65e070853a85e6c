//! Scheduled events: rows that wait in their own table, and move into the outbox when they are due.
//!
//! A release is one transaction, so a crash needs no recovery, and the row lock decides between it and a cancellation.
//! Its failures never stop the connector: the events wait in their table, and the status gives the reason.
//!
//! The events need their own table because a due time in the outbox would hold back the slot, and could not be
//! cancelled in a transaction.

mod plan;
mod release;
mod report;
mod scheduler;
mod unconfigured;

use pillion_trace_context::causes;

use crate::postgres::ControlError;
use crate::setup::scheduled::ScheduleError;

pub use report::inspect_schedule;
pub(crate) use report::{Diagnosis, diagnose};
pub(crate) use scheduler::run;

/// The start of each transaction on the table. A queue's statistics are often stale, so the planner is left only the
/// indexes. The cost that it gives to a disabled sort would turn on JIT compilation. The lock timeout is below the
/// default `deadlock_timeout`, so that the release gives way to a migration.
const SETTINGS: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL row_security = off;
    SET LOCAL lock_timeout = '500ms'; SET LOCAL statement_timeout = '15s'; SET LOCAL jit = off;
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off;";

/// The text of an error, without PostgreSQL's DETAIL, which can contain a whole row.
fn reason(error: &ScheduleError) -> String {
    if let ScheduleError::Postgres(ControlError::Query(query)) = error
        && let Some(response) = query.as_db_error()
    {
        let hint = match response.code().code() {
            "42804" => Some("Give the column the same type in both tables"),
            _ => response.hint(),
        };
        return [response.message()].into_iter().chain(hint).collect::<Vec<_>>().join(". ");
    }
    causes::text(error)
}
