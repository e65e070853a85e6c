//! Subscriptions by regular expression. Matching can be slow, so it happens outside the shard: the group reports which
//! expression is out of date, and a heartbeat brings the result.

use std::sync::Arc;

use super::super::limits::GroupLimits;
use super::super::moment::{Moment, MonotonicMs};
use super::record::ModernRecord;
use super::{Change, ModernGroup, TOPIC_BYTES};
use crate::coordinator::runtime::Growth;

/// The topics that match an expression, as a group keeps them.
#[derive(Debug)]
pub(super) struct Resolution {
    pub(super) topics: Vec<Arc<str>>,
    /// The topics version and the time of the last resolution in this process.
    pub(super) checked: Option<(u64, MonotonicMs)>,
}

/// The result of matching an expression against the topics that a member may describe.
#[derive(Clone, Debug)]
pub(crate) struct Resolved {
    pub(crate) pattern: Arc<str>,
    /// Sorted. `None` if the matching failed, which keeps the previous result.
    pub(crate) topics: Option<Vec<Arc<str>>>,
    pub(crate) topics_version: u64,
}

pub(super) fn bytes(pattern: &str, topics: &[Arc<str>]) -> usize {
    TOPIC_BYTES + pattern.len() + topics.iter().map(|topic| 48 + topic.len()).sum::<usize>()
}

impl ModernGroup {
    /// The expression of a member, if it has one.
    pub(in super::super) fn regex_of(&self, member_id: &str) -> Option<&Arc<str>> {
        self.members.get(member_id)?.profile.subscription.regex.as_ref()
    }

    /// Whether the group has an up-to-date result for an expression.
    pub(in super::super) fn is_resolved(&self, pattern: &str, limits: &GroupLimits, now: Moment) -> bool {
        self.regexes.get(pattern).and_then(|resolution| resolution.checked).is_some_and(|(version, at)| {
            version == limits.cluster.topics_version() && now.monotonic < at.after(limits.modern.regex_refresh_interval)
        })
    }

    /// Stores the result for an expression that a member uses. Returns whether its topics have changed.
    pub(super) fn store_resolved(&mut self, resolved: &Resolved, change: &mut Change<'_>) -> bool {
        let known = self.regexes.get(&resolved.pattern);
        // Results can overtake each other.
        if known.and_then(|known| known.checked).is_some_and(|(version, _)| version > resolved.topics_version) {
            return false;
        }
        let new = resolved.topics.as_ref().filter(|topics| known.is_none_or(|known| known.topics != **topics));
        if let Some(topics) = new {
            let before = known.map_or(0, |known| bytes(&resolved.pattern, &known.topics));
            let growth = bytes(&resolved.pattern, topics).saturating_sub(before);
            if !change.limits.memory.admits(Growth::Replacement, growth, "more topics for a regular expression") {
                return false;
            }
            let value = (topics.clone(), change.now.wall_ms);
            self.write(ModernRecord::Regex(Arc::clone(&resolved.pattern), Some(value)), change);
        }
        if let Some(resolution) = self.regexes.get_mut(&resolved.pattern) {
            resolution.checked = Some((resolved.topics_version, change.now.monotonic));
        }
        new.is_some()
    }

    pub(super) fn remove_unused_regexes(&mut self, change: &mut Change<'_>) {
        let used = super::record::sorted(self.members.subscriptions().filter_map(|one| one.regex.as_ref()));
        let unused: Vec<_> =
            self.regexes.keys().filter(|pattern| used.binary_search(pattern).is_err()).cloned().collect();
        for pattern in unused {
            self.write(ModernRecord::Regex(pattern, None), change);
        }
    }
}
