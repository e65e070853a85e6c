//! The broker: accept → frame → dispatch → handler → partition → log.
//!
//! It knows nothing of Postgres or of the connector, which speaks Kafka's protocol to it like any client.
//! docs/contributing/modules.md gives the order of the modules; each imports only from those below it.

mod accounting;
mod api;
mod clock;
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

pub use config::{
    BrokerConfig, BrokerSpanMode, ConfigError, Durability, ListenerConfig, MemoryBudget, MemoryPool, SecurityProtocol,
    SettingDescription,
};
pub use membership::{Arbiter, ArbiterError, ArbiterFuture, ArbiterReading, ArbiterRow, ArbiterServer, SwapOutcome};
pub use metadata::catalogue::CatalogueError;
pub use metrics::{
    ApiSnapshot, AuthenticationSnapshot, BrokerSnapshot, DiskSnapshot, GroupSnapshot, GroupTopicSnapshot,
    HistogramSnapshot, NetworkSnapshot, SnapshotLimits, TopicSnapshot,
};
pub use security::authentication::{InternalAccess, SecurityConfigError};
pub use server::descriptors::reserve_descriptors;
pub use server::error::{StartError, StopError};
pub use server::kafka_directory::{AdoptionError, MetadataRecordError};
pub use server::leftovers::LeftoversError;
pub use server::member::admin::ReplicaSetAdmin;
pub use server::member::handle::{MemberError, ReplicaSet, ReplicaSetCommand, ReplicaSetError};
pub use server::member::status::{MemberRole, MemberStatus, ReplicaSetStatus};
pub use server::observer::enforcement::EnforcementSnapshot;
pub use server::observer::{BrokerObserver, ShareSnapshot, Unready};
pub use server::start::{Broker, RunningBroker};
pub use storage::data_directory::DataDirectoryError;
pub use storage::disk::{Disk, DiskFile, Entry, HeldSyncs, MappedFile, RealDisk, SimulatedDisk, Space};
pub use storage::log::LogError;

/// Unstable items for pillion's other crates.
pub mod internal {
    pub use crate::config::authentication::security_settings;
    pub use crate::config::declared_topics::{DeclaredTopic, parse as parse_declared_topics};
    pub use crate::config::{broker_settings, group_settings, topic_config_error, topic_settings};
    pub use crate::metrics::DeletedTopic;
    pub use crate::security::authentication::jaas::{LoginModule, parse as parse_jaas};
    pub use crate::security::authentication::warnings::security_warnings;
    pub use crate::server::member::handle::{advise_restore, share_verdict};
    pub use crate::server::observer::backlog::{Backlog, GroupBacklog, oldest_transactional_id, visit_backlogs};
    pub use crate::server::observer::credentials_version;
    pub use crate::server::observer::partitions::{
        InFlight, Position, aborted_reads, deleted_topics, failed_declarations, in_flight, log_ranges, positions,
    };
    pub use crate::server::observer::visibility::DeniedTopics;
    pub use crate::server::start::{advertised_address, log_start_warnings};

    /// The ledger of lost records in a data directory.
    pub mod losses {
        pub use crate::server::observer::losses::{directory, list, record_expired};
        pub use crate::storage::losses::{Loss, LossKind, dismiss, read};
    }

    /// The groups that belong to long-running services.
    pub mod service_groups {
        pub use crate::server::observer::service_groups::{ServiceGroup, is_deleted, read, store};
    }

    /// Consistent cuts of a running broker, and their restoration.
    pub mod backup {
        pub use crate::server::backup::cut::{BackupSource, Cut, CutError, CutLog, CutSegment, PendingCut, source};
        pub use crate::server::backup::restore::{Restore, RestoreError};
        pub use crate::server::backup::{delete_nothing, disconnect_clients, follow_restore, reserve_memory};
    }
}
