//! The settings of a replica set. They take effect only in a broker that is started as a member of one.

use std::time::Duration;

use super::rows::number;
use super::topic::ConfigKind;
use super::{BrokerConfig, ConfigError, Durability, ListenerConfig, Setting, TakesEffect};

/// The peer listener's name, which prefixes its TLS settings: `listener.name.cluster.ssl.keystore.location`.
pub(crate) const PEER_LISTENER: &str = "CLUSTER";
const FLOOR: &str = "min.insync.replicas";

#[derive(Debug, Clone)]
pub(crate) struct ClusterSettings {
    /// `cluster.name`.
    pub(crate) name: String,
    /// `cluster.size`.
    pub(crate) size: usize,
    /// `cluster.listener`.
    pub(crate) listener: String,
    /// `cluster.advertised.listener`.
    pub(crate) advertised: Option<String>,
    /// Whether `cluster.security.protocol` is SSL.
    pub(crate) uses_tls: bool,
    /// `cluster.session.timeout.ms`.
    pub(crate) session_timeout: Duration,
    /// `replica.lag.time.max.ms`.
    pub(crate) lag_time_max: Duration,
    /// `cluster.postgres.lossless`.
    pub(crate) is_lossless: bool,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self {
            name: "pillion".to_owned(),
            size: 3,
            listener: "127.0.0.1:9093".to_owned(),
            advertised: None,
            uses_tls: false,
            session_timeout: Duration::from_secs(3),
            lag_time_max: Duration::from_secs(3),
            is_lossless: false,
        }
    }
}

impl ClusterSettings {
    pub(crate) fn peer_listener(&self) -> ListenerConfig {
        ListenerConfig {
            name: PEER_LISTENER.to_owned(),
            bind: self.listener.clone(),
            advertised: self.advertised.clone(),
        }
    }
}

impl BrokerConfig {
    /// `cluster.name`: the key of the replica set's row at its arbiter.
    #[must_use]
    pub fn cluster_name(&self) -> &str {
        &self.cluster.name
    }

    /// Checks the settings that a member of a replica set cannot run with, as [`crate::Broker::start_member`] does.
    ///
    /// # Errors
    /// [`ConfigError::InvalidValue`] for the first of them.
    pub fn validate_membership(&self) -> Result<(), ConfigError> {
        if self.durability == Durability::Async {
            let expected = "sync in a replica set, whose members acknowledge only what they have synced";
            return Err(ConfigError::InvalidValue { key: "log.durability", value: "async".to_owned(), expected });
        }
        if self.given.contains(FLOOR) && self.floor() > self.cluster.size {
            let expected = "at most cluster.size, or no write could be acknowledged";
            return Err(ConfigError::InvalidValue { key: FLOOR, value: self.floor().to_string(), expected });
        }
        Ok(())
    }

    /// Gives `min.insync.replicas` its default for a replica set: all members but one.
    pub(crate) fn fit_to_replica_set(&mut self) {
        if !self.given.contains(FLOOR) {
            self.log.set_min_insync_replicas(self.cluster.size as i32 - 1);
        }
    }

    /// The broker's `min.insync.replicas`, below which the in-sync set does not shrink.
    pub(crate) fn floor(&self) -> usize {
        self.topic_defaults().min_insync_replicas as usize
    }

    /// The broker's `unclean.leader.election.enable`.
    pub(crate) fn elects_uncleanly(&self) -> bool {
        self.topic_defaults().unclean_leader_election
    }
}

/// A timeout in milliseconds. Below the range, a member would give up on its peers between two heartbeats.
macro_rules! timeout {
    ($key:literal, $field:ident, $documentation:literal) => {
        Setting {
            key: $key,
            kind: ConfigKind::Int,
            expected: "a whole number from 100 to 3600000",
            documentation: $documentation,
            takes_effect: TakesEffect::AtStart,
            apply: |config, value| {
                let milliseconds = value.trim().parse().ok().filter(|number| (100..=3_600_000).contains(number))?;
                config.cluster.$field = Duration::from_millis(milliseconds);
                Some(())
            },
            show: |config| config.cluster.$field.as_millis().to_string(),
        }
    };
}

/// Whether the text can be a host with an optional port.
fn is_address(text: &str) -> bool {
    (1..=261).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]%".contains(&byte))
}

pub(super) const SETTINGS: &[Setting] = &[
    Setting {
        key: "cluster.name",
        kind: ConfigKind::Text,
        expected: "1 to 63 letters, digits, dots, dashes and underscores",
        documentation: "the name of the replica set, which tells apart sets that share a PostgreSQL database",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            let name = value.trim();
            let is_valid = (1..=63).contains(&name.len())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
            is_valid.then(|| name.clone_into(&mut config.cluster.name))
        },
        show: |config| config.cluster.name.clone(),
    },
    number!("cluster.size", cluster.size, usize, 2..=3, "the number of members of the replica set"),
    Setting {
        key: "cluster.listener",
        kind: ConfigKind::Text,
        expected: "HOST:PORT",
        documentation: "the address on which a member listens for the other members",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            let address = value.trim();
            let (host, port) = address.rsplit_once(':')?;
            (is_address(host) && port.parse::<u16>().is_ok()).then(|| address.clone_into(&mut config.cluster.listener))
        },
        show: |config| config.cluster.listener.clone(),
    },
    Setting {
        key: "cluster.advertised.listener",
        kind: ConfigKind::Text,
        expected: "HOST or HOST:PORT, or empty for the address of cluster.listener",
        documentation: "the address at which the other members reach this one",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            config.cluster.advertised = match value.trim() {
                "" => None,
                address => Some(is_address(address).then(|| address.to_owned())?),
            };
            Some(())
        },
        show: |config| config.cluster.advertised.clone().unwrap_or_default(),
    },
    Setting {
        key: "cluster.security.protocol",
        kind: ConfigKind::Text,
        expected: "PLAINTEXT or SSL",
        documentation: "whether members encrypt their connections, with the key store and trust store of the ssl.* settings or of listener.name.cluster.ssl.*",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            config.cluster.uses_tls = match value.trim().to_ascii_uppercase().as_str() {
                "PLAINTEXT" => false,
                "SSL" => true,
                _ => return None,
            };
            Some(())
        },
        show: |config| if config.cluster.uses_tls { "SSL" } else { "PLAINTEXT" }.to_owned(),
    },
    timeout!(
        "cluster.session.timeout.ms",
        session_timeout,
        "how long the leader may be silent before another member takes over"
    ),
    timeout!(
        "replica.lag.time.max.ms",
        lag_time_max,
        "how long a follower may lag before it is removed from the in-sync replicas"
    ),
    Setting {
        key: "cluster.postgres.lossless",
        kind: ConfigKind::Boolean,
        expected: "true or false",
        documentation: "whether a failover of the replica set's PostgreSQL never loses a commit; if true, elections continue after one without a repair",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            config.cluster.is_lossless = value.trim().to_ascii_lowercase().parse().ok()?;
            Some(())
        },
        show: |config| config.cluster.is_lossless.to_string(),
    },
];
