//! Consumer groups and share groups: type, members, and lag by topic.

use pillion_broker::{BrokerSnapshot, ShareSnapshot};

use super::declared;
use crate::exposition::Exposition;

/// Writes the groups' numbers. `types` has an entry for each group.
pub(super) fn write(exposition: &mut Exposition, seen: &BrokerSnapshot, types: &[&str]) {
    let mut info = exposition.family(declared::GROUP_INFO);
    for (group, group_type) in seen.groups.iter().zip(types) {
        info.series(&[("group", &group.name), ("type", group_type)], 1);
    }
    let mut members = exposition.family(declared::GROUP_MEMBERS);
    for group in &seen.groups {
        members.series(&[("group", &group.name)], group.members);
    }
    let mut lag = exposition.family(declared::GROUP_LAG_RECORDS);
    for group in &seen.groups {
        for topic in &group.topics {
            lag.series(&[("group", &group.name), ("topic", &topic.topic)], topic.lag);
        }
    }
    let mut uncommitted = exposition.family(declared::GROUP_UNCOMMITTED_RECORDS);
    for group in &seen.groups {
        for topic in group.topics.iter().filter(|topic| topic.uncommitted > 0) {
            uncommitted.series(&[("group", &group.name), ("topic", &topic.topic)], topic.uncommitted);
        }
    }
    exposition.single(declared::GROUPS_WITHOUT_SERIES, seen.group_count.saturating_sub(seen.groups.len()));
}

/// Writes the counters that cover all share groups.
pub(super) fn write_share_totals(exposition: &mut Exposition, seen: &ShareSnapshot) {
    exposition.single(declared::SHARE_DELIVERIES_TOTAL, seen.deliveries);
    let mut outcomes = exposition.family(declared::SHARE_OUTCOMES_TOTAL);
    let ShareSnapshot { accepted, released, rejected, expired, .. } = *seen;
    for (outcome, count) in
        [("accepted", accepted), ("released", released), ("rejected", rejected), ("expired", expired)]
    {
        outcomes.series(&[("outcome", outcome)], count);
    }
    exposition.single(declared::SHARE_DEAD_LETTERS_TOTAL, seen.dead_letters);
}
