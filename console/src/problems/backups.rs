//! The problems of backups and of a restored directory.

use std::time::Duration;

use super::problem::age_of;
use super::{Problem, STALL_TIME, Subject, codes};
use crate::documents::Backups;

/// Long enough to inspect a restored directory.
const HOLD_TIME: Duration = Duration::from_secs(900);

/// Whether a backup should have followed the one of `newest_ms` by now.
pub fn is_backup_overdue(newest_ms: i64, interval: Duration, now_ms: i64) -> bool {
    Duration::from_millis(now_ms.abs_diff(newest_ms)) > allowed_age(interval)
}

/// The problem of a node that cannot serve from its empty data directory.
pub fn of_empty_directory(reason: String) -> Problem {
    codes::DIRECTORY_EMPTY.of(&Subject::only("broker"), reason)
}

fn allowed_age(interval: Duration) -> Duration {
    2 * interval + Duration::from_secs(60)
}

pub(super) fn problems(backups: &Backups, now_ms: i64) -> Vec<Problem> {
    let (subject, interval) = (&Subject::only("backup"), Duration::from_millis(backups.interval_ms));
    if backups.awaits_resume {
        let hold = codes::RESTORE_ON_HOLD.of(subject, "connectors, subscriptions and backups are on hold");
        return vec![hold.critical_if(backups.stops_connectors).warning_for(HOLD_TIME, 0)];
    }
    let mut problems = Vec::from_iter(backups.problems.iter().map(|error| codes::BACKUP_FAILING.of(subject, error)));
    if backups.has_conflict {
        return vec![codes::BACKUP_CONFLICT.of(subject, backups.problems.join("; "))];
    }
    match backups.newest_ms {
        _ if backups.destination.is_none() => return problems,
        Some(newest_ms) if is_backup_overdue(newest_ms, interval, now_ms) => {
            problems
                .push(codes::BACKUP_OVERDUE.of(subject, format!("the newest is {} old", age_of(newest_ms, now_ms))));
        }
        Some(_) => {}
        None => problems.push(codes::BACKUP_OVERDUE.of(subject, "none is known").after(allowed_age(interval), 0)),
    }
    for (name, _) in backups.wal.iter().filter(|(_, wal)| !wal.covers_newest) {
        let detail = "no copy of its slot reaches back to the newest backup";
        problems.push(codes::BACKUP_WAL_MISSING.of(&Subject::named("connector", name), detail).after(STALL_TIME, 0));
    }
    problems
}
