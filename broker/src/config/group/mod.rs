//! Group configs: the settings of one consumer or share group, which override the broker's.

mod keys;
mod offset_reset;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

pub(super) use keys::{BACKOFF_MS_MAX, offset_reset};
pub(crate) use keys::{DEAD_LETTER_TOPIC, GROUP_CONFIG_KEYS, GroupConfigKey, RETAINED_TOPICS};
pub(crate) use offset_reset::OffsetReset;

use super::BrokerConfig;
use super::topic::ConfigChange;

/// The stored entry for [`GroupConfig::dead_letter_author`], as `ADDRESS USER`. Clients can neither see nor set it.
const DEAD_LETTER_AUTHOR: &str = "pillion.dead.letter.author";

const BACKOFF_DOUBLINGS_MAX: u16 = 8;

/// A group's own settings and their effective values.
#[derive(Debug, Clone)]
pub(crate) struct GroupConfig {
    entries: BTreeMap<&'static str, String>,
    /// `None` where the broker's setting applies, as for the next five.
    pub(crate) consumer_session_timeout: Option<Duration>,
    pub(crate) consumer_heartbeat_interval: Option<Duration>,
    pub(crate) share_session_timeout: Option<Duration>,
    pub(crate) share_heartbeat_interval: Option<Duration>,
    pub(crate) consumer_assignment_interval: Option<Duration>,
    pub(crate) share_assignment_interval: Option<Duration>,
    pub(crate) share: ShareConfig,
}

/// The effective settings of a group's share partitions.
#[derive(Debug, Clone)]
pub(crate) struct ShareConfig {
    pub(crate) lock_duration: Duration,
    /// The number of deliveries by which a failing record is delivered alone.
    pub(crate) delivery_limit: i16,
    /// Whether it is then archived. Otherwise it is retried until it succeeds or is rejected.
    pub(crate) gives_up: bool,
    /// The delay after a record's first failed delivery.
    backoff: Duration,
    /// The most offsets that may be in flight in one partition.
    pub(crate) record_locks: i64,
    pub(crate) offset_reset: OffsetReset,
    pub(crate) read_committed: bool,
    pub(crate) allows_renewal: bool,
    pub(crate) dead_letter_topic: Option<Arc<str>>,
    pub(crate) copies_dead_letters: bool,
}

impl ShareConfig {
    /// The delay after a record's delivery has failed this many times.
    pub(crate) fn backoff_after(&self, deliveries: i16) -> Duration {
        let factor =
            2_u32.saturating_pow(deliveries.unsigned_abs().saturating_sub(1).min(BACKOFF_DOUBLINGS_MAX).into());
        self.backoff.saturating_mul(factor).min(Duration::from_millis(keys::BACKOFF_MS_MAX.into()))
    }
}

/// A change to a group's settings that is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum GroupConfigError {
    #[error("unknown group config {0}")]
    UnknownKey(String),
    #[error("the value of {key} is not valid: expected {expected}")]
    InvalidValue { key: &'static str, expected: String },
    #[error("{0} is not a list, so it can only be set or deleted")]
    NotAList(&'static str),
    #[error("{0}.session.timeout.ms must be greater than {0}.heartbeat.interval.ms")]
    HeartbeatTooSlow(&'static str),
    #[error(
        "the dead-letter topic's name must start with {0:?}. Choose such a name, or change errors.deadletterqueue.topic.name.prefix"
    )]
    DeadLetterPrefix(String),
}

/// Checks that the broker allows dead letters in a topic of this name.
///
/// # Errors
/// [`GroupConfigError::DeadLetterPrefix`].
pub(crate) fn check_dead_letter_topic(name: &str, broker: &BrokerConfig) -> Result<(), GroupConfigError> {
    let prefix = &broker.share_groups.dead_letter_prefix;
    if name.starts_with(prefix) { Ok(()) } else { Err(GroupConfigError::DeadLetterPrefix(prefix.clone())) }
}

impl GroupConfig {
    /// Loads stored settings. Unknown keys are skipped, and numbers are clamped to the broker's current bounds.
    pub(crate) fn load(stored: impl IntoIterator<Item = (String, String)>, broker: &BrokerConfig) -> Self {
        let key = |name: &str| match name {
            DEAD_LETTER_AUTHOR => Some(DEAD_LETTER_AUTHOR),
            _ => GroupConfigKey::find(name).map(|key| key.name),
        };
        let known = stored.into_iter().filter_map(|(name, value)| Some((key(&name)?, value)));
        Self::resolve(known.collect(), broker)
    }

    /// The settings that the group has set.
    pub(crate) fn entries(&self) -> &BTreeMap<&'static str, String> {
        &self.entries
    }

    /// The value of `retained.topics.pattern`, which only a permanent reader has.
    pub(crate) fn retained_pattern(&self) -> Option<&str> {
        self.entries.get(RETAINED_TOPICS).map(String::as_str).filter(|pattern| !pattern.is_empty())
    }

    /// Compiles [`Self::retained_pattern`].
    pub(crate) fn retained_topics(&self) -> Option<regex_lite::Regex> {
        keys::compile_pattern(self.retained_pattern()?)
    }

    /// The user that last changed the dead-letter settings, and its address. `None` if no ACL restricts that user.
    pub(crate) fn dead_letter_author(&self) -> Option<(&str, IpAddr)> {
        let (address, user) = self.entries.get(DEAD_LETTER_AUTHOR)?.split_once(' ')?;
        Some((user, address.parse().ok()?))
    }

    pub(crate) fn with_dead_letter_author(mut self, author: Option<(&str, IpAddr)>) -> Self {
        match author.filter(|_| self.share.dead_letter_topic.is_some()) {
            Some((user, address)) => self.entries.insert(DEAD_LETTER_AUTHOR, format!("{address} {user}")),
            None => self.entries.remove(DEAD_LETTER_AUTHOR),
        };
        self
    }

    /// The settings after `changes`.
    ///
    /// # Errors
    /// [`GroupConfigError`] for the first change that is refused.
    pub(crate) fn changed<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a str, ConfigChange)>,
        broker: &BrokerConfig,
    ) -> Result<Self, GroupConfigError> {
        let mut entries = self.entries.clone();
        for (name, change) in changes {
            let key = match GroupConfigKey::find(name) {
                Some(key) => key,
                None if change == ConfigChange::Delete => continue,
                None => return Err(GroupConfigError::UnknownKey(name.to_owned())),
            };
            let current = entries.remove(key.name).unwrap_or_default();
            if let Some(value) = change.applied(key.kind, &current).map_err(|_| GroupConfigError::NotAList(key.name))? {
                let invalid = |expected| GroupConfigError::InvalidValue { key: key.name, expected };
                entries.insert(key.name, key.normalize(&value, broker).map_err(invalid)?);
            }
        }
        let values = Values { entries: &entries, broker };
        for protocol in ["consumer", "share", "streams"] {
            let [session, heartbeat] =
                ["session.timeout.ms", "heartbeat.interval.ms"].map(|key| format!("{protocol}.{key}"));
            let is_set = values.own_number(&session).or(values.own_number(&heartbeat)).is_some();
            if is_set && values.number(&session) <= values.number(&heartbeat) {
                return Err(GroupConfigError::HeartbeatTooSlow(protocol));
            }
        }
        Ok(Self::resolve(entries, broker))
    }

    fn resolve(entries: BTreeMap<&'static str, String>, broker: &BrokerConfig) -> Self {
        let values = Values { entries: &entries, broker };
        let millis = |number: i64| Duration::from_millis(number.unsigned_abs());
        let own_duration = |name| values.own_number(name).map(millis);
        let dead_letter_topic = Some(values.text(DEAD_LETTER_TOPIC)).filter(|name| !name.is_empty()).map(Arc::from);
        let has_limit = entries.contains_key("share.delivery.count.limit")
            || broker.given.contains("group.share.delivery.count.limit");
        let share = ShareConfig {
            gives_up: has_limit || dead_letter_topic.is_some(),
            lock_duration: millis(values.number("share.record.lock.duration.ms")),
            delivery_limit: i16::try_from(values.number("share.delivery.count.limit")).unwrap_or(i16::MAX),
            backoff: millis(values.number("share.redelivery.backoff.ms")),
            record_locks: values.number("share.partition.max.record.locks"),
            offset_reset: OffsetReset::parse(&values.text("share.auto.offset.reset")).unwrap_or(OffsetReset::Auto),
            read_committed: values.text("share.isolation.level") == "read_committed",
            allows_renewal: values.text("share.renew.acknowledge.enable") == "true",
            dead_letter_topic,
            copies_dead_letters: values.text("errors.deadletterqueue.copy.record.enable") == "true",
        };
        Self {
            consumer_session_timeout: own_duration("consumer.session.timeout.ms"),
            consumer_heartbeat_interval: own_duration("consumer.heartbeat.interval.ms"),
            consumer_assignment_interval: own_duration("consumer.assignment.interval.ms"),
            share_assignment_interval: own_duration("share.assignment.interval.ms"),
            share_session_timeout: own_duration("share.session.timeout.ms"),
            share_heartbeat_interval: own_duration("share.heartbeat.interval.ms"),
            share,
            entries,
        }
    }
}

/// Looks up effective values by key.
struct Values<'a> {
    entries: &'a BTreeMap<&'static str, String>,
    broker: &'a BrokerConfig,
}

impl Values<'_> {
    fn text(&self, name: &str) -> String {
        let default = || Some(GroupConfigKey::find(name)?.default_value(self.broker));
        self.entries.get(name).cloned().or_else(default).unwrap_or_default()
    }

    fn own_number(&self, name: &str) -> Option<i64> {
        let number: i64 = self.entries.get(name)?.parse().ok()?;
        let (min, max) = GroupConfigKey::find(name)?.range(self.broker)?;
        Some(number.min(max).max(min))
    }

    fn number(&self, name: &str) -> i64 {
        self.own_number(name).or_else(|| self.text(name).parse().ok()).unwrap_or_default()
    }
}
