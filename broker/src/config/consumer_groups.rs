//! The settings of consumer group (KIP-848) and share group (KIP-932) membership.

use std::time::Duration;

use super::rows::{duration, number};
use super::topic::ConfigKind;
use super::{Setting, TakesEffect};

/// A broker-wide default, and the range within which a group may override it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounded {
    pub(crate) default: Duration,
    pub(crate) min: Duration,
    pub(crate) max: Duration,
}

/// The settings that consumer groups and share groups each have.
#[derive(Debug, Clone)]
pub(crate) struct MembershipSettings {
    pub(crate) session_timeout: Bounded,
    pub(crate) heartbeat_interval: Bounded,
    /// The longest time for which a large group batches changes before it computes an assignment.
    pub(crate) assignment_interval: Bounded,
    pub(crate) size_max: usize,
}

/// A server-side assignor of consumer groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Assignor {
    Uniform,
    Range,
}

impl Assignor {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Kafka's settings name an assignor by its name or by its class.
    fn parse(name: &str) -> Option<Self> {
        match name.trim_start_matches("org.apache.kafka.coordinator.group.assignor.") {
            "uniform" | "UniformAssignor" => Some(Self::Uniform),
            "range" | "RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }
}

/// The directions in which a group with members may change between the classic and the consumer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MigrationPolicy {
    pub(crate) upgrade: bool,
    pub(crate) downgrade: bool,
}

const MIGRATION_POLICIES: [(&str, MigrationPolicy); 4] = [
    ("bidirectional", MigrationPolicy { upgrade: true, downgrade: true }),
    ("upgrade", MigrationPolicy { upgrade: true, downgrade: false }),
    ("downgrade", MigrationPolicy { upgrade: false, downgrade: true }),
    ("disabled", MigrationPolicy { upgrade: false, downgrade: false }),
];

const PROTOCOLS: [&str; 4] = ["classic", "consumer", "share", "streams"];

#[derive(Debug, Clone)]
pub(crate) struct ConsumerGroupSettings {
    pub(crate) consumer: MembershipSettings,
    pub(crate) share: MembershipSettings,
    /// Never empty. The first is the default.
    pub(crate) assignors: Vec<Assignor>,
    pub(crate) migration: MigrationPolicy,
    pub(crate) regex_refresh_interval: Duration,
    protocols: Vec<&'static str>,
}

impl ConsumerGroupSettings {
    /// Whether `group.coordinator.rebalance.protocols` enables the consumer protocol.
    pub(crate) fn is_enabled(&self) -> bool {
        self.protocols.contains(&"consumer")
    }
}

impl Default for ConsumerGroupSettings {
    fn default() -> Self {
        let seconds = |default, min, max| {
            let [default, min, max] = [default, min, max].map(Duration::from_secs);
            Bounded { default, min, max }
        };
        let membership = |size_max| MembershipSettings {
            session_timeout: seconds(45, 45, 60),
            heartbeat_interval: seconds(5, 5, 15),
            assignment_interval: seconds(1, 0, 15),
            size_max,
        };
        Self {
            consumer: membership(i32::MAX as usize),
            share: membership(200),
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration: MIGRATION_POLICIES[0].1,
            regex_refresh_interval: Duration::from_secs(600),
            protocols: vec!["classic", "consumer"],
        }
    }
}

pub(super) const SETTINGS: &[Setting] = &[
    Setting {
        key: "group.coordinator.rebalance.protocols",
        kind: ConfigKind::List,
        expected: "a list of classic, consumer, share and streams that includes classic",
        documentation: "the enabled group protocols; leave out consumer to disable it (share and streams have no effect)",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            let known = |name: &str| PROTOCOLS.into_iter().find(|known| known.eq_ignore_ascii_case(name.trim()));
            let protocols: Option<Vec<_>> = value.split(',').map(known).collect();
            config.consumer_groups.protocols = protocols.filter(|protocols| protocols.contains(&"classic"))?;
            Some(())
        },
        show: |config| config.consumer_groups.protocols.join(","),
    },
    Setting {
        key: "group.consumer.assignors",
        kind: ConfigKind::List,
        expected: "a list of uniform and range",
        documentation: "the assignors that members of a consumer group may request; the first is the default",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            config.consumer_groups.assignors =
                value.split(',').map(|name| Assignor::parse(name.trim())).collect::<Option<_>>()?;
            Some(())
        },
        show: |config| config.consumer_groups.assignors.iter().map(|one| one.name()).collect::<Vec<_>>().join(","),
    },
    Setting {
        key: "group.consumer.migration.policy",
        kind: ConfigKind::Text,
        expected: "bidirectional, upgrade, downgrade or disabled",
        documentation: "whether a group with members may change from the classic to the consumer protocol (upgrade) and back (downgrade)",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            let found = MIGRATION_POLICIES.iter().find(|(name, _)| name.eq_ignore_ascii_case(value.trim()));
            config.consumer_groups.migration = found?.1;
            Some(())
        },
        show: |config| {
            let found = MIGRATION_POLICIES.iter().find(|(_, policy)| *policy == config.consumer_groups.migration);
            found.map_or("", |(name, _)| name).to_owned()
        },
    },
    duration!(
        "group.consumer.regex.refresh.interval.ms",
        consumer_groups.regex_refresh_interval,
        1,
        Int,
        "how often regular expressions are resolved again while no topic changes, so that changed ACLs take effect"
    ),
    duration!(
        "group.consumer.session.timeout.ms",
        consumer_groups.consumer.session_timeout.default,
        1,
        Int,
        "how long a member of a consumer group may go without a heartbeat before it is removed"
    ),
    duration!(
        "group.consumer.min.session.timeout.ms",
        consumer_groups.consumer.session_timeout.min,
        1,
        Int,
        "the lowest consumer.session.timeout.ms that a group may be given"
    ),
    duration!(
        "group.consumer.max.session.timeout.ms",
        consumer_groups.consumer.session_timeout.max,
        1,
        Int,
        "the highest consumer.session.timeout.ms that a group may be given"
    ),
    duration!(
        "group.consumer.heartbeat.interval.ms",
        consumer_groups.consumer.heartbeat_interval.default,
        1,
        Int,
        "how often the members of a consumer group send heartbeats"
    ),
    duration!(
        "group.consumer.min.heartbeat.interval.ms",
        consumer_groups.consumer.heartbeat_interval.min,
        1,
        Int,
        "the lowest consumer.heartbeat.interval.ms that a group may be given"
    ),
    duration!(
        "group.consumer.max.heartbeat.interval.ms",
        consumer_groups.consumer.heartbeat_interval.max,
        1,
        Int,
        "the highest consumer.heartbeat.interval.ms that a group may be given"
    ),
    duration!(
        "group.consumer.assignment.interval.ms",
        consumer_groups.consumer.assignment_interval.default,
        1,
        Int,
        "the longest time for which a large consumer group batches changes before it computes an assignment"
    ),
    duration!(
        "group.consumer.min.assignment.interval.ms",
        consumer_groups.consumer.assignment_interval.min,
        1,
        Int,
        "the lowest consumer.assignment.interval.ms that a group may be given"
    ),
    duration!(
        "group.consumer.max.assignment.interval.ms",
        consumer_groups.consumer.assignment_interval.max,
        1,
        Int,
        "the highest consumer.assignment.interval.ms that a group may be given"
    ),
    number!(
        "group.consumer.max.size",
        consumer_groups.consumer.size_max,
        usize,
        1..=2_147_483_647,
        "the maximum number of members in a consumer group that uses the consumer protocol"
    ),
    duration!(
        "group.share.session.timeout.ms",
        consumer_groups.share.session_timeout.default,
        1,
        Int,
        "how long a member of a share group may go without a heartbeat before it is removed"
    ),
    duration!(
        "group.share.min.session.timeout.ms",
        consumer_groups.share.session_timeout.min,
        1,
        Int,
        "the lowest share.session.timeout.ms that a group may be given"
    ),
    duration!(
        "group.share.max.session.timeout.ms",
        consumer_groups.share.session_timeout.max,
        1,
        Int,
        "the highest share.session.timeout.ms that a group may be given"
    ),
    duration!(
        "group.share.heartbeat.interval.ms",
        consumer_groups.share.heartbeat_interval.default,
        1,
        Int,
        "how often the members of a share group send heartbeats"
    ),
    duration!(
        "group.share.min.heartbeat.interval.ms",
        consumer_groups.share.heartbeat_interval.min,
        1,
        Int,
        "the lowest share.heartbeat.interval.ms that a group may be given"
    ),
    duration!(
        "group.share.max.heartbeat.interval.ms",
        consumer_groups.share.heartbeat_interval.max,
        1,
        Int,
        "the highest share.heartbeat.interval.ms that a group may be given"
    ),
    duration!(
        "group.share.assignment.interval.ms",
        consumer_groups.share.assignment_interval.default,
        1,
        Int,
        "the longest time for which a large share group batches changes before it computes an assignment"
    ),
    duration!(
        "group.share.min.assignment.interval.ms",
        consumer_groups.share.assignment_interval.min,
        1,
        Int,
        "the lowest share.assignment.interval.ms that a group may be given"
    ),
    duration!(
        "group.share.max.assignment.interval.ms",
        consumer_groups.share.assignment_interval.max,
        1,
        Int,
        "the highest share.assignment.interval.ms that a group may be given"
    ),
    number!(
        "group.share.max.size",
        consumer_groups.share.size_max,
        usize,
        1..=2_147_483_647,
        "the maximum number of members in a share group"
    ),
];
