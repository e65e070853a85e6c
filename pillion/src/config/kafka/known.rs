//! Every broker key of Kafka 4.4 with its default, and what pillion does with each.

use std::sync::LazyLock;

use pillion_broker::BrokerConfig;

use super::is_own_broker_key;
use crate::config::keys::{self, fits};
use crate::config::properties::{self, Pairs};

/// What becomes of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handling {
    /// It is passed on: pillion has it, or refuses it as unknown.
    Setting,
    /// Pillion behaves as the value says.
    Satisfied,
    /// It tunes something that pillion does not have.
    Ignored,
    /// It asks for several copies of an internal topic, as Kafka's defaults do.
    SingleCopy,
    /// Ignoring it would remove a protection.
    Refused(&'static str),
}

/// Kafka's keys and defaults; a default is empty if there is none.
static DEFAULTS: LazyLock<Pairs> =
    LazyLock::new(|| properties::parse(include_str!("defaults.properties")).unwrap_or_default());

const NO_SETTING: &str = "the broker has no such TLS or SASL setting; `pillion config keys` lists those that it has";
const NO_TOKENS: &str = "pillion has no delegation tokens; remove this setting, and use SCRAM or OAUTHBEARER";
const NO_AUTHORIZER: &str = "pillion's only authorizer is Kafka's StandardAuthorizer; name it in authorizer.class.name, and remove this setting";
const NO_POLICY: &str = "pillion cannot run Java plug-ins; remove this setting if the broker may run without it";
const NO_QUOTA: &str = "pillion cannot enforce this quota; remove it, and use quotas (`pillion quota --help`), max.connections or max.connections.per.ip";
const NO_TIERS: &str = "pillion has no tiered storage and would delete the records that were to be moved; remove this \
    setting and raise the retention";

const NO_CORDON: &str = "pillion has one data directory and creates every partition in it; remove this setting";
const NO_BROKER: &str = "a controller-only node serves no topics; start pillion with a broker's settings";
const NO_ZOOKEEPER: &str = "the data directory of a ZooKeeper cluster cannot be taken over; migrate to KRaft with Kafka \
    3.9 first, or remove this setting and start with an empty directory";

/// Patterns of the keys that are refused, unless they have Kafka's default. The first that fits counts.
const REFUSED: &[(&str, &str)] = &[
    ("zookeeper.*", NO_ZOOKEEPER),
    ("listener.name.*max.connections", NO_QUOTA),
    ("listener.name.*max.connection.creation.rate", NO_QUOTA),
    ("max.connection.creation.rate", NO_QUOTA),
    ("max.connections.per.ip.overrides", NO_QUOTA),
    ("quota.*.default", NO_QUOTA),
    ("ssl.*", NO_SETTING),
    ("sasl.*", NO_SETTING),
    ("listener.name.*", NO_SETTING),
    ("security.providers", NO_POLICY),
    ("delegation.token.*", NO_TOKENS),
    ("authorizer.*", NO_AUTHORIZER),
    ("confluent.authorizer.*", NO_AUTHORIZER),
    ("client.quota.callback.class", NO_POLICY),
    ("create.topic.policy.class.name", NO_POLICY),
    ("alter.config.policy.class.name", NO_POLICY),
    ("confluent.*.schema.validation", NO_POLICY),
    ("remote.log.storage.system.enable", NO_TIERS),
    ("confluent.tier.enable", NO_TIERS),
    ("confluent.tier.feature", NO_TIERS),
    ("cordoned.log.dirs", NO_CORDON),
];

/// Patterns of the ignored keys that Kafka 4.4 does not list: those of other versions, of plug-ins and of Confluent.
/// A key that pillion has is never ignored, whatever pattern it fits.
const IGNORED: &[&str] = &[
    "auto.include.jmx.reporter",
    "broker.id.generation.enable",
    "config.providers*",
    "confluent.*",
    "control.plane.listener.name",
    "controlled.shutdown.*",
    "controller.*",
    "follower.*",
    "group.consumer.*",
    "group.coordinator.*",
    "group.share.*",
    "group.streams.*",
    "inter.broker.protocol.version",
    "internal.*",
    "kafka.metrics.*",
    "leader.*",
    "log.cleaner.io.*",
    "log.cleanup.interval.mins",
    "log.local.*",
    "log.message.downconversion.enable",
    "log.message.format.version",
    "log.message.timestamp.difference.max.ms",
    "metadata.*",
    "metric.reporter.*",
    "metrics.*",
    "num.quorum.*",
    "num.replica.*",
    "offsets.commit.*",
    "offsets.topic.*",
    "password.encoder.*",
    "quota.window.*",
    "quotas.*",
    "remote.*",
    "replica.*",
    "replication.quota.window.*",
    "reserved.broker.max.id",
    "rlmm.config.*",
    "rsm.config.*",
    "share.*",
    "socket.connection.setup.timeout.*",
    "telemetry.*",
    "transaction.state.log.*",
    "unstable.*",
];

/// The broker keys of Kafka 4.4.
pub(in crate::config) fn broker_keys<'a>() -> impl Iterator<Item = &'a str> {
    DEFAULTS.keys().map(String::as_str)
}

/// Whether Kafka 4.4 has this broker key.
pub(super) fn is_broker_key(key: &str) -> bool {
    DEFAULTS.contains_key(key)
}

/// Decides about a key with a trimmed value.
pub(super) fn handling(key: &str, value: &str) -> Handling {
    if is_own_broker_key(key) {
        return Handling::Setting;
    }
    // These configure a broker's connections to other brokers, or Java's TLS.
    if BrokerConfig::is_security_key(key) {
        return Handling::Ignored;
    }
    if key == "process.roles" {
        let is_broker = value.is_empty() || value.split(',').any(|role| role.trim().eq_ignore_ascii_case("broker"));
        return if is_broker { Handling::Satisfied } else { Handling::Refused(NO_BROKER) };
    }
    if let Some((_, reason)) = REFUSED.iter().find(|(pattern, _)| fits(key, pattern)) {
        return if asks_for_nothing(key, value) { Handling::Ignored } else { Handling::Refused(reason) };
    }
    if is_broker_key(key) && (key.ends_with(".replication.factor") || key.ends_with(".min.isr")) {
        return if value == "1" { Handling::Satisfied } else { Handling::SingleCopy };
    }
    let is_foreign = keys::find(key).is_none() && IGNORED.iter().any(|pattern| fits(key, pattern));
    if is_broker_key(key) || is_foreign { Handling::Ignored } else { Handling::Setting }
}

/// Whether a protective key is empty, has Kafka's default, or turns its protection off.
pub(in crate::config) fn asks_for_nothing(key: &str, value: &str) -> bool {
    let harmless = match key {
        "allow.everyone.if.no.acl.found" => "true",
        _ if key.starts_with("confluent.") => "false",
        _ => DEFAULTS.get(key).map_or("", String::as_str),
    };
    value.is_empty() || value.eq_ignore_ascii_case(harmless)
}

/// Why a key of Kafka's is not taken from TOML, `PILLION_*` or `--set`; `None` if Kafka does not have it either.
pub(in crate::config) fn explanation(key: &str, value: &str) -> Option<&'static str> {
    is_broker_key(key).then(|| match handling(key, value) {
        Handling::Refused(reason) => reason,
        _ => "pillion accepts this Kafka key only in a server.properties file; remove it",
    })
}
