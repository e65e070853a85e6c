//! AlterClientQuotas (key 49), versions 0 to 1.
//!
//! Sets or removes the quotas of users, client ids and addresses (KIP-546).
//!
//! Versions: 1 added flexible fields.

use crate::Message;

/// The quota changes.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(
    key = 49,
    name = "AlterClientQuotas",
    versions = "0-1",
    flexible = "1+",
    response = "AlterClientQuotasResponse"
)]
pub struct AlterClientQuotasRequest {
    /// One entry per entity.
    pub entries: Vec<EntryData>,
    /// Check the changes without applying them.
    pub validate_only: bool,
}

/// The changes for one entity.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct EntryData {
    /// The components that identify the entity.
    pub entity: Vec<EntityData>,
    /// The changes to the entity's quotas.
    pub ops: Vec<OpData>,
}

/// One component of an entity.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct EntityData {
    /// `user`, `client-id` or `ip`.
    pub entity_type: String,
    /// The name; `None` for the default entity.
    #[field(nullable = "0+")]
    pub entity_name: Option<String>,
}

/// One change to a quota.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct OpData {
    /// The quota's key, such as `producer_byte_rate`.
    pub key: String,
    /// The new value; ignored with `remove`.
    pub value: f64,
    /// Remove the quota instead of setting it.
    pub remove: bool,
}

/// One result per entity.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 49, name = "AlterClientQuotas", versions = "0-1", flexible = "1+")]
pub struct AlterClientQuotasResponse {
    /// Milliseconds the client should wait because it exceeded a quota; 0 means none.
    pub throttle_time_ms: i32,
    /// One entry per entity.
    pub entries: Vec<EntryResult>,
}

/// The result for one entity.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct EntryResult {
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+")]
    pub error_message: Option<String>,
    /// The components that identify the entity.
    pub entity: Vec<EntityData>,
}
