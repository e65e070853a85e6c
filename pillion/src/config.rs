//! The configuration: what a file, the environment and the flags say, checked once and typed.
//!
//! ```text
//! --config FILE ─┐   (TOML, Kafka's server.properties, or a file of Debezium's)
//! KAFKA_*       ─┤   (with kafka.environment=true)
//! PILLION_*     ─┼─ layers: the last word on each key, with its origin ─ typed: BrokerConfig, ConnectorConfigs
//! flags         ─┘
//! ```
//! Invariant: whatever is wrong is reported in one go, each problem with the place it comes from, and nothing starts.

mod address;
mod closed;
mod connectors;
mod debezium;
mod derived;
mod effective;
mod file;
mod fixed;
mod kafka;
mod keys;
mod layers;
mod listeners;
mod lists;
mod messages;
mod named;
mod problem;
mod process;
mod properties;
mod recurring;
pub(crate) mod redaction;
mod removed;
mod security;
mod subscriptions;
mod typed;
mod values;

pub(crate) use address::{KAFKA_PORT, bootstrap_servers, with_port};
pub(crate) use connectors::{Connector, NO_DATABASE, is_address};
pub(crate) use effective::effective;
pub(crate) use file::{read_text, read_toml};
pub(crate) use fixed::FixedSettings;
pub(crate) use keys::{
    AUTO_INIT, BACKUP_URL, BOOTSTRAP_SERVERS, CAPTURE, CLUSTER_POSTGRES, LISTENERS, LOG_DIRS, POSTGRES_URL,
    PUBLICATION_NAME, Part, REPLICATION_URL, SCHEDULE_OUTBOX_TABLE, SCHEDULE_TABLE, SLOT_NAME, TABLE_INCLUDE_LIST,
    all as keys, environment_name,
};
pub(crate) use layers::variables::{use_variables, value_of as variable};
pub(crate) use layers::{Layers, Origin};
pub(crate) use pillion_settings::duration::{in_unit_of, parse_duration};
pub(crate) use problem::ConfigurationError;
pub(crate) use process::Process;
pub(crate) use properties::read_properties;
pub(crate) use security::has_authorizer;
pub(crate) use subscriptions::{Subscription, for_command as subscriptions};
pub(crate) use typed::{Configuration, Parts, backup_access, replica_set_access};
pub(crate) use values::{CREDENTIALS_IN_ADDRESS, normalized};

#[cfg(test)]
mod tests;
