//! The problems of a connector and of its captured tables.

use std::time::Duration;

use pillion_cdc::{
    Flow, Gap, GapCause, Obstacle, Snapshot, StaleState, Staleness, State, TableSnapshot, TableSnapshotState,
    UnreadableContexts, UnusedPartitions,
};

use super::problem::age_of;
use super::{Problem, STALL_TIME, Subject, codes};
use crate::watched::{Watched, WatchedConnector};

/// The time for work that shows no progress: decoding a large transaction, a snapshot's chunk, or a person's pause.
const LONG_WORK_TIME: Duration = Duration::from_secs(900);
/// A standby sees only the slot's position, which does not move within a transaction.
const HOLDER_TIME: Duration = Duration::from_secs(300);
/// The time that a planned switch may take.
const SWITCH_TIME: Duration = Duration::from_secs(60);
/// The time for which an unreadable trace context is reported.
const CONTEXT_TIME_MS: i64 = 3_600_000;
const TABLE_PROBLEMS_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Facts {
    pub(super) seen: Snapshot,
    pub(super) flow: Flow,
    pub(super) failure: Option<String>,
    pub(super) paused_since_ms: Option<i64>,
    pub(super) prune_error: Option<String>,
    pub(super) ignored_messages: u64,
    pub(super) contexts: UnreadableContexts,
    pub(super) unused_partitions: Vec<UnusedPartitions>,
    pub(super) gap: Option<Gap>,
    pub(super) captures_tables: bool,
}

pub(super) fn check(
    WatchedConnector { name, handle }: &WatchedConnector,
    watched: &Watched,
    now_ms: i64,
) -> Vec<Problem> {
    let (status, config) = (&handle.status, &handle.config);
    let mut facts = Facts {
        seen: status.snapshot(),
        flow: status.flow(),
        failure: status.pause().map(|pause| pause.reason),
        paused_since_ms: status.suspended_since_ms(),
        prune_error: status.prune_error(),
        ignored_messages: status.ignored_messages(),
        contexts: status.unreadable_contexts(),
        unused_partitions: status.unused_partitions(),
        gap: status.accepted_gap(),
        captures_tables: config.capture.is_enabled(),
    };
    let errors = [
        &mut facts.failure,
        &mut facts.seen.last_error,
        &mut facts.prune_error,
        &mut facts.flow.other_consumer,
        &mut facts.flow.read_only,
    ]
    .into_iter()
    .flatten();
    for error in errors {
        *error = watched.shown_error(error);
    }
    for cause in facts.gap.iter_mut().flat_map(|gap| &mut gap.causes) {
        *cause = watched.shown_error(&String::from(cause.clone())).into();
    }
    let subject = Subject::named("connector", name);
    let mut problems = problems(&subject, &facts, now_ms);
    let no_key = |table| format!("table {table} has no column {}", config.router.event_key);
    problems.extend(status.keyless_table().map(|table| codes::KEY_MISSING.of(&subject, no_key(table))));
    if facts.seen.state == State::Streaming {
        let of_tables = status.tables().filter_map(|table| {
            let stale = table.stale.as_ref().map(|Staleness { state, reason, .. }| (*state, reason.as_str()));
            Some(
                of_table(&subject, &table.table.to_string(), stale, table.snapshot)?
                    .revealing(Some(&table.topic), None),
            )
        });
        problems.extend(of_tables.take(TABLE_PROBLEMS_MAX));
    }
    problems
}

pub(super) fn problems(subject: &Subject, facts: &Facts, now_ms: i64) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Some(since_ms) = facts.paused_since_ms {
        let paused = codes::CONNECTOR_PAUSED.of(subject, format!("it was paused {} ago", age_of(since_ms, now_ms)));
        problems.push(paused.warning_for(LONG_WORK_TIME, facts.flow.received));
    } else if let Some(consumer) = &facts.flow.other_consumer {
        problems.push(codes::SLOT_TAKEN.of(subject, consumer));
    } else if let Some(reason) = &facts.failure {
        problems.push(codes::CONNECTOR_FAILED.of(subject, reason));
    } else {
        problems.extend(stall(subject, facts, now_ms));
    }
    if let Some(detail) = facts.flow.read_only.as_ref().filter(|_| facts.seen.state == State::Streaming) {
        problems.push(codes::DATABASE_READ_ONLY.of(subject, detail).warning_for(SWITCH_TIME, 0));
    }
    problems.extend(facts.prune_error.as_ref().map(|error| codes::PRUNE_FAILING.of(subject, error)));
    if facts.seen.rows_skipped > 0 {
        problems
            .push(codes::ROWS_SKIPPED.of(subject, format!("{} since the process started", facts.seen.rows_skipped)));
    }
    let UnreadableContexts { count, last_time_ms, last_reason } = &facts.contexts;
    if *count > 0 && now_ms - last_time_ms < CONTEXT_TIME_MS {
        let detail = format!("{count} since the process started, last in {last_reason}");
        problems.push(codes::CONTEXT_UNREADABLE.of(subject, detail));
    }
    if facts.ignored_messages > 0 {
        problems
            .push(codes::MESSAGES_IGNORED.of(subject, format!("{} since the process started", facts.ignored_messages)));
    }
    for UnusedPartitions { topic, used, total, obstacle } in &facts.unused_partitions {
        let detail = format!("only {used} of the {total} partitions of {topic} get events");
        let problem = match obstacle {
            _ if facts.captures_tables => codes::PARTITIONS_UNUSED.of(subject, detail).with_fix(
                "A captured row always stays in its partition. To use them all, delete the topic; the table is then published again.",
            ),
            Some(obstacle) => codes::PARTITIONS_UNUSED
                .of(subject, format!("{detail}, because {obstacle}"))
                .with_fix("Let those groups catch up, or delete the unused ones, and restart pillion."),
            None => codes::PARTITIONS_UNUSED.of(subject, detail),
        };
        problems.push(problem.revealing(Some(topic), None));
    }
    if let Some(gap @ Gap { id, time_ms, .. }) = &facts.gap {
        let detail = format!("{} ago, {}", age_of(*time_ms, now_ms), gap.descriptions().join("; later, "));
        let is_of_recovery = gap.causes.iter().all(|cause| matches!(cause, GapCause::Recovery(_)));
        let has_added_table = gap.has_added_table();
        let mut gap = codes::GAP_ACCEPTED.of(subject, detail);
        if facts.captures_tables {
            gap = gap.with_fix("Remove any flag, and run `pillion cdc audit --repair`.");
        } else if has_added_table {
            gap = gap.with_fix(subject.complete(
                "If `table.include.list` lacks the table, add it and restart pillion. Delete the rows that your own code has sent, and \
                 publish the others with `pillion outbox audit --repair --since all`.",
            ));
        } else if is_of_recovery {
            gap = gap.with_fix(subject.complete(
                "Check the effects of the events that it names. `pillion outbox audit` shows whether any row is unpublished.",
            ));
        }
        problems.push(gap.until_dismissed(id));
    }
    problems
}

/// All causes share one delay, so a connector that alternates between them has stalled too.
fn stall(subject: &Subject, Facts { seen, flow, .. }: &Facts, now_ms: i64) -> Option<Problem> {
    let cause = match seen.state {
        State::Starting => "it is starting",
        State::WaitingForPostgres => "it is waiting for PostgreSQL",
        State::WaitingForBroker => "it is waiting for the broker",
        State::Stopped => "it has stopped",
        State::Standby if flow.has_unreceived => "the client that holds its slot confirms nothing",
        State::Streaming if flow.has_unpublished => "the broker has not committed its rows",
        State::Streaming if flow.has_unreceived => "PostgreSQL does not deliver its changes",
        State::Standby | State::Streaming => return None,
    };
    let mut detail = cause.to_owned();
    if seen.pending_commit_time_ms != 0 {
        detail += &format!(", and the lag is {}", age_of(seen.pending_commit_time_ms, now_ms));
    }
    let is_connected = matches!(seen.state, State::Streaming | State::Standby);
    let problem = match (&flow.obstacle, &seen.last_error) {
        (Some(obstacle), _) if is_connected => blocked(subject, &detail, obstacle),
        (_, Some(error)) => codes::CONNECTOR_STALLED.of(subject, format!("{detail}: {error}")),
        _ => codes::CONNECTOR_STALLED.of(subject, detail),
    };
    // Heartbeats commit while the source is blocked, and the source is read ahead while the broker is.
    let progress = if flow.has_unpublished { seen.commits } else { flow.received.wrapping_add(seen.rows_passed()) };
    Some(match seen.state {
        _ if is_connected && flow.is_decoding => problem.after(LONG_WORK_TIME, progress),
        State::Standby => problem.after(HOLDER_TIME, progress),
        _ if seen.last_error.is_some() => problem.warning_for(STALL_TIME, progress),
        _ => problem.after(STALL_TIME, progress),
    })
}

fn blocked(subject: &Subject, detail: &str, obstacle: &Obstacle) -> Problem {
    let (cause, fix) = match obstacle {
        Obstacle::Standbys(slots) => (
            format!("the server waits for the standby of slot {slots}"),
            "Start that standby, or remove its slot from synchronized_standby_slots.",
        ),
        Obstacle::SynchronousStandby => (
            "a commit waits for a synchronous standby".to_owned(),
            "Start that standby, or remove it from synchronous_standby_names.",
        ),
        Obstacle::Lock => ("its walsender waits for a lock".to_owned(), "End the session that holds it; see pg_locks."),
        Obstacle::OpenTransaction(id) => {
            (format!("polling waits for transaction {id}"), "End that transaction; see pg_stat_activity.backend_xid.")
        }
    };
    codes::CONNECTOR_STALLED.of(subject, format!("{detail}: {cause}")).with_fix(fix)
}

pub(super) fn of_table(
    subject: &Subject,
    table: &str,
    stale: Option<(StaleState, &str)>,
    snapshot: TableSnapshot,
) -> Option<Problem> {
    let problem = |reason| codes::TABLE_STALE.of(subject, format!("{table}: {reason}"));
    match stale {
        // A migration may add a new table's key in its next step.
        Some((StaleState::LeftOut, reason)) => Some(problem(reason).warning_for(STALL_TIME, 0)),
        Some((StaleState::Reported, reason)) => Some(problem(reason).critical_if(false)),
        _ if matches!(snapshot.state, TableSnapshotState::Running | TableSnapshotState::Blocked) => {
            let stalled =
                codes::SNAPSHOT_STALLED.of(subject, format!("it has read {} rows of {table}", snapshot.rows_read));
            Some(stalled.after(LONG_WORK_TIME, snapshot.rows_read))
        }
        _ => None,
    }
}
