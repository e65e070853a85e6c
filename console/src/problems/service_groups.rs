//! Finds the services whose Kafka consumers have gone while records wait for them.
//!
//! A group counts as a service's once it has had members for long without a break. The broker stores that, and the start of
//! each wait, because the deployment that breaks a consumer often restarts pillion too.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use pillion_broker::{Backlog, BrokerObserver, GroupBacklog, ServiceGroup};
use pillion_trace_context::clock::now_ms;

use super::problem::{age_of, time_since};
use super::{Problem, Subject, codes};
use crate::watched::Watched;

/// Members that stay for this long, or for four times a shorter stuck time, belong to a service.
const SERVICE_TIME: Duration = Duration::from_secs(3600);
/// A group that returns this often without staying is a job, whose first run may have been long.
const JOB_RETURNS: i32 = 3;
const GROUPS_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 255;

/// The time since which each group has had members at every check.
#[derive(Default)]
pub(super) struct Presence(HashMap<Arc<str>, Instant>);

/// One pass over all groups.
pub(super) struct Check<'a> {
    presence: &'a mut Presence,
    earlier: Presence,
    /// The stored groups that have not been visited yet.
    unvisited: BTreeMap<String, ServiceGroup>,
    stored_count: usize,
    changes: Vec<(String, Option<ServiceGroup>)>,
    stuck_time: Duration,
    now: Instant,
}

/// A group at one check.
struct Observation {
    /// The time for which it has had members; `None` if it has none.
    present_for: Option<Duration>,
    has_unread: bool,
    offset_sum: i64,
    now_ms: i64,
}

impl<'a> Check<'a> {
    /// Returns `None` without a stuck time, and on a node that coordinates no groups.
    pub(super) fn begin(watched: &Watched, presence: &'a mut Presence, now: Instant) -> Option<Self> {
        let earlier = std::mem::take(presence);
        let stuck_time = watched.stuck_time()?;
        if watched.is_follower() {
            return None;
        }
        let unvisited = watched.broker()?.service_groups()?;
        Some(Self { presence, earlier, stored_count: unvisited.len(), unvisited, changes: Vec::new(), stuck_time, now })
    }

    pub(super) fn problem(&mut self, broker: &BrokerObserver, group: &GroupBacklog) -> Option<Problem> {
        let name = &group.name;
        let since = self.earlier.0.get(name).copied().unwrap_or(self.now);
        if group.has_members && self.presence.0.len() < GROUPS_MAX && name.len() <= NAME_BYTES_MAX {
            self.presence.0.insert(Arc::clone(name), since);
        }
        // Members that have committed nothing in a partition may have started at its end.
        let is_unread = |it: &&Backlog| {
            (it.position.is_some() || !group.has_members)
                && it.position.unwrap_or(0).max(it.consumable.start) < it.consumable.end
        };
        let unread = group.partitions.iter().find(is_unread);
        let seen = Observation {
            present_for: group.has_members.then(|| self.now.duration_since(since)),
            has_unread: unread.is_some(),
            offset_sum: group.partitions.iter().filter_map(|it| it.position).fold(0, i64::wrapping_add),
            now_ms: now_ms(),
        };
        let stored = self.unvisited.remove(&**name);
        let state = next_state(stored.clone(), &seen, self.stuck_time);
        if stored.is_some() || state.is_some() {
            broker.retain_for_service(group, state.is_some());
        }
        if state != stored && (stored.is_some() || self.stored_count < GROUPS_MAX) {
            self.stored_count += usize::from(stored.is_none());
            self.changes.push((name.to_string(), state.clone()));
        }
        let state = state.filter(|state| is_stuck(state, seen.now_ms, self.stuck_time))?;
        let topic = &unread?.topic;
        let members = if group.has_members {
            "its members have committed nothing since their return"
        } else {
            "it has no members"
        };
        let detail = format!(
            "{members}, and records have waited for {} in {topic}",
            age_of(state.waiting_since_ms, seen.now_ms)
        );
        Some(codes::GROUP_STALLED.of(&Subject::named("group", name), detail).revealing(Some(topic), Some(name)))
    }

    /// Stores the changes, and forgets the groups that were deleted. It may block.
    pub(super) fn end(mut self, broker: &BrokerObserver) {
        let deleted = self.unvisited.into_keys().filter(|name| broker.is_group_deleted(name));
        self.changes.extend(deleted.map(|name| (name, None)));
        broker.store_service_groups(self.changes);
    }
}

/// The state to store; `None` if the group is not a service's.
fn next_state(stored: Option<ServiceGroup>, seen: &Observation, stuck_time: Duration) -> Option<ServiceGroup> {
    if seen.present_for.is_some_and(|time| time >= SERVICE_TIME.min(stuck_time.saturating_mul(4))) {
        return Some(ServiceGroup { waiting_since_ms: 0, offset_sum: 0, returns: 0 });
    }
    let mut state = stored?;
    // Only progress ends a wait, because a consumer that keeps crashing joins its group again and again.
    if state.waiting_since_ms != 0 && (!seen.has_unread || seen.offset_sum != state.offset_sum) {
        state.returns += i32::from(is_stuck(&state, seen.now_ms, stuck_time) && seen.offset_sum > state.offset_sum);
        state.waiting_since_ms = 0;
    }
    if state.waiting_since_ms == 0 && seen.has_unread && seen.present_for.is_none() {
        state.waiting_since_ms = seen.now_ms;
        state.offset_sum = seen.offset_sum;
    }
    (state.returns < JOB_RETURNS).then_some(state)
}

fn is_stuck(state: &ServiceGroup, now_ms: i64, stuck_time: Duration) -> bool {
    state.waiting_since_ms != 0 && time_since(state.waiting_since_ms, now_ms) >= stuck_time
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minutes of a day at which the alarm starts or ends. Records always wait.
    fn alarm_changes(has_members: fn(i64) -> bool, commits: fn(i64) -> bool) -> Vec<i64> {
        let stuck_time = Duration::from_secs(900);
        let mut seen = Observation { present_for: None, has_unread: true, offset_sum: 0, now_ms: 0 };
        let mut state = None;
        let mut changes = Vec::new();
        for minute in 0..1440 {
            seen.now_ms += 60_000;
            seen.present_for =
                has_members(minute).then(|| seen.present_for.unwrap_or_default() + Duration::from_secs(60));
            seen.offset_sum += i64::from(has_members(minute) && commits(minute));
            state = next_state(state, &seen, stuck_time);
            if state.as_ref().is_some_and(|it| is_stuck(it, seen.now_ms, stuck_time)) != (changes.len() % 2 == 1) {
                changes.push(minute);
            }
        }
        changes
    }

    #[test]
    fn a_service_is_critical_from_the_stuck_time_until_it_commits_again() {
        assert_eq!(alarm_changes(|minute| !(100..200).contains(&minute), |_| true), [115, 200]);
        assert_eq!(alarm_changes(|minute| minute < 100 || minute % 5 == 1, |minute| minute < 100), [115]);
    }

    #[test]
    fn a_deployment_a_job_and_a_short_consumer_raise_nothing() {
        assert!(alarm_changes(|minute| minute % 100 < 90, |_| true).is_empty());
        assert!(alarm_changes(|minute| minute % 60 < 20, |_| true).is_empty());
        assert!(alarm_changes(|minute| minute < 59, |_| true).is_empty());
    }

    #[test]
    fn a_job_with_a_long_first_run_is_recognized() {
        assert_eq!(alarm_changes(|minute| minute < 90 || minute % 60 == 0, |_| true), [105, 120, 136, 180, 196, 240]);
    }
}
