//! The broker: accept → frame → dispatch → handler → partition → log.
//!
//! It knows nothing of Postgres or of the connector, which speaks Kafka's protocol to it like any client.
//! docs/contributing/modules.md gives the order of the modules; each imports only from those below it.

mod accounting;
mod api;
mod config;
mod coordinator;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod inspect;
#[cfg(test)]
#[path = "../tests/fixtures/kafka.rs"]
mod kafka_fixture;
mod membership;
mod metadata;
mod metrics;
mod partition;
mod platform;
mod replication;
mod security;
mod server;
mod spans;
mod state;
mod storage;

pub use config::authentication::security_settings;
pub use config::declared_topics::{DeclaredTopic, parse as parse_declared_topics};
pub use config::{
    BrokerConfig, BrokerSpanMode, ConfigError, Durability, ListenerConfig, MemoryBudget, MemoryPool, SecurityProtocol,
    SettingDescription, broker_settings, group_settings, topic_config_error, topic_settings,
};
pub use membership::{Arbiter, ArbiterError, ArbiterFuture, ArbiterReading, ArbiterRow, ArbiterServer, SwapOutcome};
pub use metadata::catalogue::CatalogueError;
pub use metrics::{
    ApiSnapshot, AuthenticationSnapshot, BrokerSnapshot, DeletedTopic, DiskSnapshot, GroupSnapshot, GroupTopicSnapshot,
    HistogramSnapshot, NetworkSnapshot, SnapshotLimits, TopicSnapshot,
};
pub use security::authentication::jaas::{LoginModule, parse as parse_jaas};
pub use security::authentication::warnings::security_warnings;
pub use security::authentication::{InternalAccess, SecurityConfigError};
pub use server::backup;
pub use server::descriptors::reserve_descriptors;
pub use server::error::{StartError, StopError};
pub use server::kafka_directory::{AdoptionError, MetadataRecordError};
pub use server::leftovers::LeftoversError;
pub use server::member::admin::ReplicaSetAdmin;
pub use server::member::handle::{MemberError, ReplicaSet, ReplicaSetCommand, ReplicaSetError};
pub use server::member::status::{MemberRole, MemberStatus, ReplicaSetStatus};
pub use server::observer::backlog::{Backlog, GroupBacklog, RetriedRecord};
pub use server::observer::enforcement::EnforcementSnapshot;
pub use server::observer::partitions::{InFlight, Position};
pub use server::observer::service_groups::{RetainingGroup, ServiceGroup};
pub use server::observer::visibility::DeniedTopics;
pub use server::observer::{BrokerObserver, ShareSnapshot, Unready};
pub use server::start::{Broker, RunningBroker, log_start_warnings};
pub use storage::data_directory::DataDirectoryError;
pub use storage::disk::{Disk, DiskFile, Entry, HeldSyncs, MappedFile, RealDisk, SimulatedDisk, Space};
pub use storage::log::LogError;
pub use storage::losses;
