//! A connector's scheduled events, for the API and the metrics.

use std::time::Duration;

use pillion_cdc::{RecurringStatus, ScheduleStatus, State};
use pillion_trace_context::redact;

use crate::documents::{Recurring, Schedule};
use crate::viewer::Role;
use crate::watched::{Watched, WatchedConnector};

/// The delay from which a due event is a problem.
const OVERDUE: Duration = Duration::from_secs(60);

/// `None` without `schedule.table`, and on a replica set's follower.
pub(crate) fn summary(connector: &WatchedConnector, watched: &Watched) -> Option<Schedule> {
    let status = connector.status.schedule_status()?;
    let is_stale = !status.is_current();
    let ScheduleStatus { table, released, waiting, failed, overdue, error, .. } = status;
    // A connector that does not stream is a standby, or reports its own problem.
    let is_streaming = connector.status.snapshot().state == State::Streaming;
    let problems =
        connector.status.schedule_tables().into_iter().flat_map(|it| problems(it, is_streaming, watched)).collect();
    let (table, overdue_seconds, is_blocked) =
        (table.to_string(), overdue.as_secs_f64(), is_streaming && error.is_some());
    let recurring = connector.status.recurring_events().into_iter().map(|status| recurring(status, watched)).collect();
    Some(Schedule { table, released, waiting, failed, overdue_seconds, is_stale, is_blocked, problems, recurring })
}

fn recurring(status: RecurringStatus, watched: &Watched) -> Recurring {
    let RecurringStatus { name, event_type, cron, time_zone, next_run_ms, error, .. } = status;
    let error = error.map(|error| watched.shown_error(&error));
    Recurring { name, event_type, cron, time_zone, next_run_ms, error }
}

fn problems(status: ScheduleStatus, is_streaming: bool, watched: &Watched) -> Vec<String> {
    let ScheduleStatus { table, failed, failures, overdue, error, .. } = status;
    let error = if is_streaming { error } else { None };
    let mut problems = Vec::new();
    problems
        .extend(error.as_deref().map(|error| format!("scheduled events are not released: {}", redact::text(error))));
    if overdue > OVERDUE {
        problems.push(format!("a scheduled event in {table} is overdue by {} s", overdue.as_secs()));
    }
    if failed > 0 {
        // The outbox's error may quote the row.
        let example = failures.first().filter(|_| watched.permits(Role::Administrator));
        let example = example.map(|(id, error)| format!(", such as {id}: {error}")).unwrap_or_default();
        problems.push(format!(
            "the outbox rejected {failed} of the scheduled events{example}. Delete them from {table}, or fix the cause \
             and set their error to NULL, unless it says that they will be retried"
        ));
    }
    problems
}
