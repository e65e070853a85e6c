//! Finds the groups whose records wait. Each partition is timed, because one bad record stops only its own.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pillion_broker::{Backlog, GroupBacklog, RetriedRecord};
use pillion_cdc::subscription::SubscriptionState::{Degraded, Delivering, Standby};
use pillion_cdc::subscription::partition_lag;

use super::problem::age;
use super::service_groups::Check;
use super::{Problem, Subject, codes};
use crate::watched::Watched;

/// The start of the name of the group to which a subscription copies its offsets.
pub const SUBSCRIPTION_PREFIX: &str = "pillion-subscription-";

/// Longer than the usual intervals between commits, which is 60 s in Kafka Connect.
const WARNING_TIME: Duration = Duration::from_secs(90);
/// A hung consumer leaves its group after `max.poll.interval.ms`, 300 s by default, and must be reported before that.
const CRITICAL_TIME: Duration = Duration::from_secs(180);
/// The checks after a group's arrival within which a fetch of the first record is attributed to it.
const ARRIVAL_CHECKS: u8 = 4;
/// They take about 700 kB.
const PARTITIONS_MAX: usize = 14_000;
const FAILING_DELIVERIES_MIN: i16 = 5;
const PROBLEMS_MAX: usize = 50;
const SHOWN_ID_CHARS_MAX: usize = 200;

/// The partitions in which a group has a backlog or no commit, by a hash of the group and the partition.
#[derive(Default)]
pub(super) struct Positions(HashMap<u64, Position>);

struct Position {
    offset: i64,
    cause: Option<Cause>,
    /// The time since which records have waited at `offset` for `cause`.
    since: Instant,
    checks: u8,
    has_fetched_start: bool,
    is_current: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Unread,
    /// The records are older than the group, which seems to have fetched them. Another consumer may have done that.
    Uncommitted,
    /// With the low bits of its last offset, which changes while its producer writes.
    OpenTransaction(u16),
}

struct Wait {
    time: Duration,
    cause: Cause,
}

pub(super) fn check(watched: &Watched, positions: &mut Positions, now: Instant) -> Vec<Problem> {
    let Some(broker) = watched.broker() else { return Vec::new() };
    let (subscriptions, mut problems) = (watched.subscriptions(), Vec::new());
    let mut presence = watched.checks().service_groups.lock();
    let mut services = Check::begin(watched, &mut presence, now);
    broker.visit_backlogs(&mut |mut group| {
        // A subscription commits without joining its group. In its other states, it reports its own problem.
        if let Some(own) = subscriptions.iter().find(|it| it.config.group() == *group.name) {
            let includes = own.config.topic_filter();
            let lag = |it: &Backlog| partition_lag(it.position, &it.consumable);
            own.status.set_lag(group.partitions.iter().filter(|it| includes(&it.topic)).map(lag).sum());
            group.has_members = matches!(own.status.snapshot().state, Delivering | Degraded | Standby);
            group.partitions.retain(|it| group.has_members && includes(&it.topic));
        }
        let mut problem =
            positions.problem(&group, now, |topic, partition| broker.oldest_transactional_id(topic, partition));
        if let Some(name) = group.name.strip_prefix(SUBSCRIPTION_PREFIX) {
            problem = problem.map(|problem| of_subscription(problem, name, group.has_members, watched));
        } else if let Some(services) = &mut services {
            // A job or a one-off consumer is expected to have no members.
            let of_members = if group.has_members { problem } else { None };
            problem = services.problem(&broker, &group).or(of_members);
        }
        for problem in problem.into_iter().chain(failing_job(&group, watched.stuck_time())) {
            problems.push(problem);
            problems.sort_by_key(|problem| problem.severity);
            problems.truncate(PROBLEMS_MAX);
        }
    });
    positions.end_check();
    if let Some(services) = services {
        services.end(&broker);
    }
    problems
}

pub(super) fn failing_job(group: &GroupBacklog, stuck_time: Option<Duration>) -> Option<Problem> {
    let RetriedRecord { topic, partition, offset, deliveries } =
        group.retried.as_ref().filter(|record| record.deliveries >= FAILING_DELIVERIES_MIN)?;
    let detail = format!("offset {offset} in partition {partition} of {topic} has been delivered {deliveries} times");
    let problem = codes::JOB_FAILING
        .of(&Subject::named("group", &group.name), detail)
        .filled("TOPIC", topic)
        .filled("PARTITION", &partition.to_string())
        .filled("OFFSET", &offset.to_string())
        .revealing(Some(topic), Some(&group.name));
    Some(match stuck_time {
        Some(time) => problem.warning_for(time, 0),
        None => problem.critical_if(false),
    })
}

/// Replaces the advice to delete the group, which would leave the subscription's tables.
fn of_subscription(problem: Problem, name: &str, is_running: bool, watched: &Watched) -> Problem {
    if is_running {
        return problem;
    }
    let has_connector = watched
        .connectors()
        .iter()
        .any(|it| [name, "default"].contains(&&*it.name) || it.config.slot == format!("pillion_{name}"));
    let fix =
        "Start the process that runs this subscription. If you have removed it, run `pillion remove PART SERVICE`.";
    problem.with_fix(fix).filled("PART", if has_connector { "subscription" } else { "service" }).filled("SERVICE", name)
}

/// Removes the problem of a former subscription's group if its table is listed.
pub(super) fn hide_explained(problems: &mut Vec<Problem>) {
    let tables = problems.iter().filter(|it| it.code == codes::SUBSCRIPTION_MISSING.name);
    let groups = Vec::from_iter(tables.map(|it| it.reveals.group.clone()).filter(Option::is_some));
    problems.retain(|it| it.code != codes::GROUP_STALLED.name || !groups.contains(&it.reveals.group));
}

/// A client chooses its transactional id, so that is shortened and cannot end its quotes or mark a command.
fn open_transaction_fix(transactional_id: Option<&str>) -> String {
    let producer = match transactional_id {
        Some(id) => {
            let shown = String::from_iter(id.chars().take(SHOWN_ID_CHARS_MAX)).replace('`', "'");
            format!("the producer with the transactional id {shown:?}")
        }
        None => "its producer".to_owned(),
    };
    format!("An open Kafka transaction holds them back. Restart {producer}, or wait for its timeout.")
}

impl Positions {
    /// `transactional_id` names the oldest open transaction of a topic's partition.
    pub(super) fn problem(
        &mut self,
        group: &GroupBacklog,
        now: Instant,
        transactional_id: impl FnOnce(&str, i32) -> Option<Arc<str>>,
    ) -> Option<Problem> {
        let waits = group.partitions.iter().filter_map(|it| Some((self.wait(group, it, now)?, it)));
        let (Wait { time, cause }, Backlog { topic, partition, position, .. }) = waits
            .filter(|(wait, _)| wait.time >= WARNING_TIME)
            .max_by_key(|(wait, _)| (wait.cause != Cause::Uncommitted, wait.time))?;
        let place =
            position.map_or("where it has committed nothing".to_owned(), |offset| format!("at offset {offset}"));
        let members = if group.has_members { "" } else { "it has no members, and " };
        let detail =
            format!("{members}records have waited for {} in partition {partition} of {topic}, {place}", age(time));
        // Consumers that never commit may keep their offsets elsewhere.
        let commits = group.partitions.iter().any(|it| it.position.is_some());
        let is_critical = group.has_members && commits && cause != Cause::Uncommitted && time >= CRITICAL_TIME;
        let mut problem = codes::GROUP_STALLED.of(&Subject::named("group", &group.name), detail);
        if let Cause::OpenTransaction(_) = cause {
            problem = problem.with_fix(open_transaction_fix(transactional_id(topic, *partition).as_deref()));
        } else if group.has_members {
            problem = problem.with_fix("Fix or restart its consumers. `pillion group describe NAME` lists them.");
        }
        Some(problem.critical_if(is_critical).revealing(Some(topic), Some(&group.name)))
    }

    /// Forgets the partitions that have caught up or are gone.
    pub(super) fn end_check(&mut self) {
        self.0.retain(|_, position| std::mem::take(&mut position.is_current));
    }

    /// The time for which records have waited in a partition.
    fn wait(&mut self, group: &GroupBacklog, backlog: &Backlog, now: Instant) -> Option<Wait> {
        let Backlog { topic, partition, position: committed, consumable, is_start_fetched, blocking_transaction } =
            backlog;
        let has_records_from = |offset: i64| offset.max(consumable.start) < consumable.end;
        let key = self.0.hasher().hash_one((&group.name, topic, partition));
        // Half of the room is kept for the partitions that can become critical.
        let room = if group.has_members && committed.is_some() { PARTITIONS_MAX } else { PARTITIONS_MAX / 2 };
        if committed.is_some_and(|offset| !has_records_from(offset) && blocking_transaction.is_none())
            || self.0.len() >= room && !self.0.contains_key(&key)
        {
            return None;
        }
        // Without a commit, the consumer may have started at the end, so only later records count.
        let position = self.0.entry(key).or_insert(Position {
            offset: consumable.end,
            cause: None,
            since: now,
            checks: 0,
            has_fetched_start: false,
            is_current: true,
        });
        position.has_fetched_start |= *is_start_fetched && group.has_members && position.checks < ARRIVAL_CHECKS;
        (position.checks, position.is_current) = (position.checks.saturating_add(1), true);
        let offset = committed.unwrap_or(position.offset);
        let cause = match blocking_transaction {
            _ if has_records_from(offset) => Some(Cause::Unread),
            Some(last_offset) => Some(Cause::OpenTransaction(*last_offset as u16)),
            None => (position.has_fetched_start && !consumable.is_empty()).then_some(Cause::Uncommitted),
        };
        if (offset, cause) != (position.offset, position.cause) {
            (position.offset, position.cause, position.since) = (offset, cause, now);
        }
        Some(Wait { time: now.duration_since(position.since), cause: cause? })
    }
}
