//! The one list of problems, which status, doctor, the overview, `/metrics` and `/problemz` show.
//!
//! ```text
//! a part's state ─ pure rule ─ delays ─ list ─ the viewer's permissions ─ every output
//! ```
//! The list is derived from state each time, so nothing has to be cleared. To add a condition, declare its code in
//! `codes.rs` and write its rule. A check that is too slow for a request runs by itself and calls [`report`].

mod backups;
mod broker;
mod certificates;
pub mod codes;
pub mod commands;
mod connectors;
mod database;
mod delays;
mod event_types;
mod groups;
mod letters;
mod losses;
mod pages;
mod problem;
mod service_groups;
mod subscriptions;
mod timers;
mod warm_up;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pillion_trace_context::clock::now_ms;

pub use self::groups::SUBSCRIPTION_PREFIX;
pub use backups::{is_backup_overdue, of_empty_directory};
pub use database::DatabaseUsers;
pub use letters::of_connectors_letters;
pub use losses::of_loss;
pub(crate) use problem::age;
pub use problem::{Problem, Severity, Subject};

use self::warm_up::WarmUp;
use crate::viewer::{Role, Viewer};
use crate::watched::Watched;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const INSPECTION_INTERVAL: Duration = Duration::from_secs(60);
/// A person who has fixed a problem waits to see it disappear.
const REINSPECTION_INTERVAL: Duration = Duration::from_secs(15);
const STARTING_INTERVAL: Duration = Duration::from_millis(100);
/// An older verdict means that the checks hang, as they may on a failing disk.
const VERDICT_AGE_MAX: Duration = Duration::from_secs(60);
const SHOWN_PER_CODE_MAX: usize = 20;
/// The time without progress after which a part has stalled. A restart or a failover takes less.
const STALL_TIME: Duration = Duration::from_secs(30);

/// The state that is kept between checks.
#[derive(Default)]
pub(crate) struct Checks {
    delays: Mutex<delays::Delays>,
    groups: Mutex<groups::Positions>,
    service_groups: Mutex<service_groups::Presence>,
    reported: Mutex<BTreeMap<&'static str, Vec<Problem>>>,
    /// The time of the last check, if it found nothing critical.
    passed_at: Mutex<Option<Instant>>,
    warm_up: Mutex<WarmUp>,
}

/// Replaces the problems that the slow check `source` has found.
pub fn report(watched: &Watched, source: &'static str, problems: Vec<Problem>) {
    watched.checks().reported.lock().insert(source, problems);
}

/// Checks the groups and then everything else, as the console does every few seconds. It may block.
pub fn check(watched: &Watched, now: Instant) -> Vec<Problem> {
    report(watched, "groups", groups::check(watched, &mut watched.checks().groups.lock(), now));
    subscriptions::record_losses(watched);
    subscriptions::share_deletions(watched);
    let problems = list(watched, now);
    if let Some(set) = watched.replica_set() {
        // Members would otherwise keep each other's problem alive.
        let mut own = problems.iter().filter(|it| it.code != codes::MEMBER_CRITICAL.name);
        set.share_verdict(own.any(|it| it.severity == Severity::Critical));
    }
    problems
}

/// Keeps the delays and the verdict current, also while nobody asks.
pub(crate) async fn keep_checking(watched: Watched) {
    loop {
        let interval = if watched.is_starting() { STARTING_INTERVAL } else { CHECK_INTERVAL };
        let watched = watched.clone();
        let _ = tokio::task::spawn_blocking(move || check(&watched, Instant::now())).await;
        tokio::time::sleep(interval).await;
    }
}

/// Checks the certificates and the databases, more often at first.
pub(crate) async fn keep_inspecting(watched: Watched) {
    let mut interval = Duration::from_secs(1);
    loop {
        tokio::time::sleep(interval).await;
        report(&watched, "certificates", tokio::task::spawn_blocking(certificates::check).await.unwrap_or_default());
        let hazards = database::check(&watched).await;
        let limit = if hazards.is_empty() { INSPECTION_INTERVAL } else { REINSPECTION_INTERVAL };
        report(&watched, "databases", hazards);
        interval = limit.min(interval * 2);
    }
}

/// Whether a recent check has found no critical problem. It never blocks.
pub(crate) fn has_passed(watched: &Watched) -> bool {
    watched.checks().passed_at.lock().is_some_and(|time| time.elapsed() < VERDICT_AGE_MAX)
}

/// Whether the process has started so recently that the list may lack a problem from before the start.
pub(crate) fn is_warming_up(watched: &Watched) -> bool {
    *watched.checks().warm_up.lock() != WarmUp::Ended
}

/// Every problem, the critical ones first. The viewer decides only whether a detail quotes users' data. It may block.
pub(crate) fn list(watched: &Watched, now: Instant) -> Vec<Problem> {
    let (checks, is_starting, now_ms) = (watched.checks(), watched.is_starting(), now_ms());
    // Held throughout, so that an older reading never follows a newer one.
    let mut delays = checks.delays.lock();
    let has_unread_table = watched.subscriptions().iter().any(subscriptions::is_unread);
    let mut conditions = broker::check(&watched.seen_by(Viewer::Unrestricted));
    let ledger = watched.broker().map(|broker| broker.losses());
    conditions.extend(ledger.iter().flatten().map(|loss| of_loss(loss, now_ms)));
    for connector in watched.connectors() {
        conditions.extend(connectors::check(&connector, watched, now_ms));
        conditions.extend(timers::check(&connector, watched));
    }
    conditions.extend(watched.subscriptions().iter().flat_map(|it| subscriptions::check(it, watched, now)));
    conditions.extend(event_types::check(watched));
    conditions.extend(watched.backups().iter().flat_map(|it| backups::problems(it, now_ms)));
    conditions.extend(watched.empty_directory().map(of_empty_directory));
    conditions.extend(watched.idle().map(|idle| codes::SIDECAR_IDLE.of(&Subject::only("process"), idle.reason())));
    conditions.extend(letters::check(watched, now_ms));
    conditions.extend(checks.reported.lock().values().flatten().cloned());
    let mut problems = delays.apply(conditions, now);
    if !is_starting {
        let mut warm_up = checks.warm_up.lock();
        *warm_up = warm_up.after_check(has_unread_table || delays.is_undecided(), now);
    }
    groups::hide_explained(&mut problems);
    problems.sort_by(|one, other| (one.severity, &one.code).cmp(&(other.severity, &other.code)));
    let has_passed = !is_starting && problems.iter().all(|problem| problem.severity != Severity::Critical);
    *checks.passed_at.lock() = has_passed.then_some(now);
    problems
}

/// The list for the viewer. A problem that it may not see loses its subject and cause, but stays on the list.
pub(crate) fn shown(watched: &Watched) -> Vec<Problem> {
    let mut shown = Vec::new();
    for same in list(watched, Instant::now()).chunk_by(is_same_kind) {
        for problem in same.iter().take(SHOWN_PER_CODE_MAX) {
            shown.push(if may_see(watched, problem) {
                Problem { page: pages::of(problem), ..problem.clone() }
            } else {
                anonymized(problem, "your user may not see the details".to_owned()).with_fix("Ask an administrator.")
            });
        }
        if let Some(next) = same.get(SHOWN_PER_CODE_MAX) {
            let detail = format!("{} more of this kind are not listed", same.len() - SHOWN_PER_CODE_MAX);
            shown.push(anonymized(next, detail).with_fix("Resolve the listed ones to see them."));
        }
    }
    shown
}

fn is_same_kind(one: &Problem, other: &Problem) -> bool {
    one.code == other.code && one.severity == other.severity
}

fn anonymized(problem: &Problem, detail: String) -> Problem {
    Problem { subject: Subject::only(&problem.subject.kind), detail, loss_id: None, ..problem.clone() }
}

pub(crate) fn may_see(watched: &Watched, problem: &Problem) -> bool {
    let problem::Reveals { topic, group } = &problem.reveals;
    let may_describe = watched.broker().is_none_or(|broker| {
        topic.as_ref().is_none_or(|topic| broker.topic(topic).is_some())
            && group.as_ref().is_none_or(|group| broker.may_describe_group(group))
    });
    let is_denied = topic.is_some() && watched.viewer().denied().hides(topic.as_deref());
    !is_denied && (watched.permits(Role::Operator) || watched.permits(Role::Monitor) && may_describe)
}

#[cfg(test)]
mod tests;
