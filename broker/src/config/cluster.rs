//! The settings of a replica set. They take effect only in a broker that is started as a member of one.

use std::time::Duration;

use pillion_settings::{Parser, Table, boolean, field, number, text};

use super::{BrokerConfig, ConfigError, Durability, ListenerConfig, Setting};

/// The peer listener's name.
pub(crate) const PEER_LISTENER: &str = "CLUSTER";
const FLOOR: &str = "min.insync.replicas";

/// `Default` is a blank value, which `BrokerConfig::new` fills from [`SETTINGS`].
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterSettings {
    /// `cluster.name`.
    pub(crate) name: String,
    /// `cluster.size`.
    pub(crate) size: usize,
    /// `cluster.listener`.
    pub(crate) listener: String,
    /// `cluster.advertised.listener`.
    pub(crate) advertised: Option<String>,
    /// `cluster.session.timeout.ms`.
    pub(crate) session_timeout: Duration,
    /// `replica.lag.time.max.ms`.
    pub(crate) lag_time_max: Duration,
    /// `cluster.postgres.lossless`.
    pub(crate) is_lossless: bool,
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

/// Whether the text can be a host with an optional port.
fn is_address(text: &str) -> bool {
    (1..=261).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]%".contains(&byte))
}

fn is_listener(text: &str) -> bool {
    pillion_settings::address::split(text).is_some_and(|(host, _)| is_address(host))
}

fn is_name(text: &str) -> bool {
    (1..=63).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

/// With a shorter timeout, a member would give up on its peers between two heartbeats.
fn timeout() -> Parser<Duration> {
    number::<u64>(100..=3_600_000).duration(1)
}

#[rustfmt::skip]
pub(super) static SETTINGS: Table<BrokerConfig> = Table::new(|| vec![
    Setting::new("cluster.name", text("1 to 63 letters, digits, dots, dashes and underscores").matching(is_name),
        "pillion", field!(cluster.name),
        "the name of the replica set, which tells apart sets that share a PostgreSQL database"),
    Setting::new("cluster.size", number(2..=3), "3", field!(cluster.size), "the number of members of the replica set"),
    Setting::new("cluster.listener", text("HOST:PORT").matching(is_listener),
        "127.0.0.1:9093", field!(cluster.listener), "the address on which a member listens for the other members"),
    Setting::new("cluster.advertised.listener", text("HOST or HOST:PORT, or empty for the address of cluster.listener").matching(is_address).or_none(""),
        "", field!(cluster.advertised), "the address at which the other members reach this one"),
    Setting::new("cluster.session.timeout.ms", timeout(), "3000", field!(cluster.session_timeout),
        "how long the leader may be silent before another member takes over"),
    Setting::new("replica.lag.time.max.ms", timeout(), "3000", field!(cluster.lag_time_max),
        "how long a follower may lag before it is removed from the in-sync replicas"),
    Setting::new("cluster.postgres.lossless", boolean(), "false", field!(cluster.is_lossless),
        "whether a failover of the replica set's PostgreSQL never loses a commit; if true, elections continue after one without a repair"),
]);
