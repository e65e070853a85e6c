//! Consumer groups and share groups: type, members, and lag by topic.

use std::sync::Arc;

use pillion_broker::{BrokerSnapshot, ShareSnapshot};

use crate::exposition::{Exposition, Kind};

/// The facts about a group that a snapshot lacks.
pub(super) struct Details {
    pub(super) group_type: &'static str,
    pub(super) uncommitted: Vec<(Arc<str>, i64)>,
}

/// Writes the groups' numbers. `details` has an entry for each group.
pub(super) fn write(exposition: &mut Exposition, seen: &BrokerSnapshot, details: &[Details]) {
    let mut info = exposition.family(
        Kind::Gauge,
        "pillion_group_info",
        "Always 1. The type label is classic, consumer (KIP-848) or share.",
    );
    for (group, Details { group_type, .. }) in seen.groups.iter().zip(details) {
        info.series(&[("group", &group.name), ("type", group_type)], 1);
    }
    let mut members =
        exposition.family(Kind::Gauge, "pillion_group_members", "Number of members in the consumer group.");
    for group in &seen.groups {
        members.series(&[("group", &group.name)], group.members);
    }
    let mut lag = exposition.family(
        Kind::Gauge,
        "pillion_group_lag_records",
        "Consumer lag as a difference of offsets, summed over the topic's partitions. Trailing transaction markers and \
         aborted records are excluded, so a group that has read everything has lag 0. For a share group, the \
         offsets that are not finished yet.",
    );
    for group in &seen.groups {
        for topic in &group.topics {
            lag.series(&[("group", &group.name), ("topic", &topic.topic)], topic.lag);
        }
    }
    let mut uncommitted = exposition.family(
        Kind::Gauge,
        "pillion_group_uncommitted_records",
        "For a group without members, the offsets in the topic's partitions where it has committed nothing. The lag \
         omits them.",
    );
    for (group, details) in seen.groups.iter().zip(details) {
        for (topic, offsets) in &details.uncommitted {
            uncommitted.series(&[("group", &group.name), ("topic", topic)], *offsets);
        }
    }
    exposition.gauge(
        "pillion_groups_without_series",
        "Number of consumer groups omitted from the per-group metrics because of the series limit.",
        seen.group_count.saturating_sub(seen.groups.len()),
    );
}

/// Writes the counters that cover all share groups.
pub(super) fn write_share_totals(exposition: &mut Exposition, seen: &ShareSnapshot) {
    exposition.counter(
        "pillion_share_deliveries_total",
        "Records delivered to share consumers, including redeliveries.",
        seen.deliveries,
    );
    let mut outcomes = exposition.family(
        Kind::Counter,
        "pillion_share_outcomes_total",
        "Records that share consumers accepted, released or rejected, and records whose lock expired.",
    );
    let ShareSnapshot { accepted, released, rejected, expired, .. } = *seen;
    for (outcome, count) in
        [("accepted", accepted), ("released", released), ("rejected", rejected), ("expired", expired)]
    {
        outcomes.series(&[("outcome", outcome)], count);
    }
    exposition.counter(
        "pillion_share_dead_letters_total",
        "Records that share groups wrote to their dead-letter topics.",
        seen.dead_letters,
    );
}
