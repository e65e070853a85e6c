//! The settings of consumer group (KIP-848) and share group (KIP-932) membership.

use std::time::Duration;

use pillion_settings::Kind::{Int, List};
use pillion_settings::{Parser, Table, choice_in_any_case, field, number};

use super::rows::{INT_MAX, time};
use super::{BrokerConfig, Setting};

/// A broker-wide default, and the range within which a group may override it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Bounded {
    pub(crate) default: Duration,
    pub(crate) min: Duration,
    pub(crate) max: Duration,
}

/// The settings that consumer groups and share groups each have.
#[derive(Debug, Clone, Default)]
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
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

/// `Default` is a blank value, which `BrokerConfig::new` fills from [`SETTINGS`].
#[derive(Debug, Clone, Default)]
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

fn protocols() -> Parser<Vec<&'static str>> {
    let parse = |list: &str| {
        let known = |name: &str| PROTOCOLS.into_iter().find(|known| known.eq_ignore_ascii_case(name.trim()));
        list.split(',').map(known).collect::<Option<Vec<_>>>().filter(|protocols| protocols.contains(&"classic"))
    };
    let expected = "a list of classic, consumer, share and streams that includes classic";
    Parser::new(List, expected, parse).shown(|protocols| protocols.join(","))
}

fn assignors() -> Parser<Vec<Assignor>> {
    let parse = |list: &str| list.split(',').map(|name| Assignor::parse(name.trim())).collect::<Option<Vec<_>>>();
    Parser::new(List, "a list of uniform and range", parse)
        .shown(|assignors| assignors.iter().map(|one| one.name()).collect::<Vec<_>>().join(","))
}

#[rustfmt::skip]
pub(super) static SETTINGS: Table<BrokerConfig> = Table::new(|| vec![
    Setting::new("group.coordinator.rebalance.protocols", protocols(),
        "classic,consumer", field!(consumer_groups.protocols),
        "the enabled group protocols; leave out consumer to disable it (share and streams have no effect)"),
    Setting::new("group.consumer.assignors", assignors(), "uniform,range", field!(consumer_groups.assignors),
        "the assignors that members of a consumer group may request; the first is the default"),
    Setting::new("group.consumer.migration.policy", choice_in_any_case(&MIGRATION_POLICIES),
        "bidirectional", field!(consumer_groups.migration),
        "whether a group with members may change from the classic to the consumer protocol (upgrade) and back (downgrade)"),
    Setting::new("group.consumer.regex.refresh.interval.ms", time(Int, 1),
        "600000", field!(consumer_groups.regex_refresh_interval),
        "how often regular expressions are resolved again while no topic changes, so that changed ACLs take effect"),
    Setting::new("group.consumer.session.timeout.ms", time(Int, 1),
        "45000", field!(consumer_groups.consumer.session_timeout.default),
        "how long a member of a consumer group may go without a heartbeat before it is removed"),
    Setting::new("group.consumer.min.session.timeout.ms", time(Int, 1),
        "45000", field!(consumer_groups.consumer.session_timeout.min),
        "the lowest consumer.session.timeout.ms that a group may be given"),
    Setting::new("group.consumer.max.session.timeout.ms", time(Int, 1),
        "60000", field!(consumer_groups.consumer.session_timeout.max),
        "the highest consumer.session.timeout.ms that a group may be given"),
    Setting::new("group.consumer.heartbeat.interval.ms", time(Int, 1),
        "5000", field!(consumer_groups.consumer.heartbeat_interval.default),
        "how often the members of a consumer group send heartbeats"),
    Setting::new("group.consumer.min.heartbeat.interval.ms", time(Int, 1),
        "5000", field!(consumer_groups.consumer.heartbeat_interval.min),
        "the lowest consumer.heartbeat.interval.ms that a group may be given"),
    Setting::new("group.consumer.max.heartbeat.interval.ms", time(Int, 1),
        "15000", field!(consumer_groups.consumer.heartbeat_interval.max),
        "the highest consumer.heartbeat.interval.ms that a group may be given"),
    Setting::new("group.consumer.assignment.interval.ms", time(Int, 1),
        "1000", field!(consumer_groups.consumer.assignment_interval.default),
        "the longest time for which a large consumer group batches changes before it computes an assignment"),
    Setting::new("group.consumer.min.assignment.interval.ms", time(Int, 1),
        "0", field!(consumer_groups.consumer.assignment_interval.min),
        "the lowest consumer.assignment.interval.ms that a group may be given"),
    Setting::new("group.consumer.max.assignment.interval.ms", time(Int, 1),
        "15000", field!(consumer_groups.consumer.assignment_interval.max),
        "the highest consumer.assignment.interval.ms that a group may be given"),
    Setting::new("group.consumer.max.size", number(1..=INT_MAX),
        "2147483647", field!(consumer_groups.consumer.size_max),
        "the maximum number of members in a consumer group that uses the consumer protocol"),
    Setting::new("group.share.session.timeout.ms", time(Int, 1),
        "45000", field!(consumer_groups.share.session_timeout.default),
        "how long a member of a share group may go without a heartbeat before it is removed"),
    Setting::new("group.share.min.session.timeout.ms", time(Int, 1),
        "45000", field!(consumer_groups.share.session_timeout.min),
        "the lowest share.session.timeout.ms that a group may be given"),
    Setting::new("group.share.max.session.timeout.ms", time(Int, 1),
        "60000", field!(consumer_groups.share.session_timeout.max),
        "the highest share.session.timeout.ms that a group may be given"),
    Setting::new("group.share.heartbeat.interval.ms", time(Int, 1),
        "5000", field!(consumer_groups.share.heartbeat_interval.default),
        "how often the members of a share group send heartbeats"),
    Setting::new("group.share.min.heartbeat.interval.ms", time(Int, 1),
        "5000", field!(consumer_groups.share.heartbeat_interval.min),
        "the lowest share.heartbeat.interval.ms that a group may be given"),
    Setting::new("group.share.max.heartbeat.interval.ms", time(Int, 1),
        "15000", field!(consumer_groups.share.heartbeat_interval.max),
        "the highest share.heartbeat.interval.ms that a group may be given"),
    Setting::new("group.share.assignment.interval.ms", time(Int, 1),
        "1000", field!(consumer_groups.share.assignment_interval.default),
        "the longest time for which a large share group batches changes before it computes an assignment"),
    Setting::new("group.share.min.assignment.interval.ms", time(Int, 1),
        "0", field!(consumer_groups.share.assignment_interval.min),
        "the lowest share.assignment.interval.ms that a group may be given"),
    Setting::new("group.share.max.assignment.interval.ms", time(Int, 1),
        "15000", field!(consumer_groups.share.assignment_interval.max),
        "the highest share.assignment.interval.ms that a group may be given"),
    Setting::new("group.share.max.size", number(1..=INT_MAX), "200", field!(consumer_groups.share.size_max),
        "the maximum number of members in a share group"),
]);
