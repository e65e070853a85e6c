//! The problems of a connector's scheduled events.

use std::time::Duration;

use pillion_cdc::{RecurringStatus, ScheduleStatus, State};

use super::problem::age;
use super::{Problem, STALL_TIME, Subject, codes};
use crate::viewer::Role;
use crate::watched::{Watched, WatchedConnector};

pub(super) fn check(connector: &WatchedConnector, watched: &Watched) -> Vec<Problem> {
    // A connector that does not stream is a standby, or has a problem of its own.
    if connector.status.snapshot().state != State::Streaming {
        return Vec::new();
    }
    let of_table = |(index, mut status): (usize, ScheduleStatus)| {
        // The outbox's error may quote the row.
        if !watched.permits(Role::Administrator) {
            status.failures.clear();
        }
        match index {
            0 => problems(&Subject::named("connector", &connector.name), &status, watched.stuck_time()),
            _ => problems(&Subject::named("table", &status.table.to_string()), &status, watched.stuck_time()),
        }
    };
    let tables = connector.status.schedule_tables().into_iter().enumerate().flat_map(of_table);
    tables.chain(connector.status.recurring_events().into_iter().filter_map(recurring_problem)).collect()
}

pub(super) fn recurring_problem(status: RecurringStatus) -> Option<Problem> {
    let subject = Subject::named("recurring event", &status.name);
    match status.error {
        Some(error) => Some(codes::RECURRING_STALLED.of(&subject, error).warning_for(STALL_TIME, 0)),
        None => Some(codes::RECURRING_CLOCK.of(&subject, status.clock_warning?)),
    }
}

pub(super) fn problems(subject: &Subject, status: &ScheduleStatus, stuck_time: Option<Duration>) -> Vec<Problem> {
    let ScheduleStatus { table, released, failed, failures, overdue, error, .. } = status;
    let mut problems = Vec::new();
    let delay = format!("an event in {table} is overdue by {}", age(*overdue));
    if let Some(error) = error {
        let detail = if overdue.is_zero() { error.clone() } else { format!("{delay}: {error}") };
        let stalled = codes::TIMERS_STALLED.of(subject, detail);
        problems.push(match overdue.is_zero() && status.awaits_connector() {
            true => stalled.after(STALL_TIME, *released),
            false => stalled.warning_for(STALL_TIME, *released),
        });
    } else if let Some(other) = status.awaited_connector.as_ref().filter(|_| !overdue.is_zero()) {
        let held = codes::TIMERS_STALLED.of(subject, format!("{delay}, because connector {other} is catching up"));
        let fix = "The events are released when that connector has caught up, or after five minutes.";
        problems.push(held.with_fix(fix).critical_if(false).after(STALL_TIME, *released));
    } else if !overdue.is_zero() {
        problems.push(codes::TIMERS_STALLED.of(subject, delay).after(STALL_TIME, *released));
    }
    if *failed > 0 {
        let example = failures.first().map(|(id, error)| format!(", such as {id}: {error}")).unwrap_or_default();
        let rejected = codes::TIMERS_REJECTED.of(subject, format!("{table} has {failed} of them{example}"));
        problems.push(rejected.warning_for(stuck_time.unwrap_or(Duration::MAX), 0));
    }
    problems
}
