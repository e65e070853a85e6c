//! AlterUserScramCredentials (key 51), version 0.
//!
//! Creates, replaces or deletes SCRAM credentials (KIP-554).

use std::fmt;

use bytes::Bytes;

use crate::Message;

/// The credential changes.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(
    key = 51,
    name = "AlterUserScramCredentials",
    versions = "0",
    flexible = "0+",
    response = "AlterUserScramCredentialsResponse"
)]
pub struct AlterUserScramCredentialsRequest {
    /// The credentials to delete.
    pub deletions: Vec<ScramCredentialDeletion>,
    /// The credentials to create or replace.
    pub upsertions: Vec<ScramCredentialUpsertion>,
}

/// A credential to delete.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct ScramCredentialDeletion {
    /// The user's name.
    pub name: String,
    /// 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    pub mechanism: i8,
}

/// A credential to create or replace.
#[derive(Clone, PartialEq, Message)]
pub struct ScramCredentialUpsertion {
    /// The user's name.
    pub name: String,
    /// 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    pub mechanism: i8,
    /// The PBKDF2 iteration count.
    pub iterations: i32,
    /// The salt that the client chose.
    pub salt: Bytes,
    /// The PBKDF2 output, which is enough to log in as the user.
    pub salted_password: Bytes,
}

impl fmt::Debug for ScramCredentialUpsertion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ScramCredentialUpsertion")
            .field("name", &self.name)
            .field("mechanism", &self.mechanism)
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// One result per user.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 51, name = "AlterUserScramCredentials", versions = "0", flexible = "0+")]
pub struct AlterUserScramCredentialsResponse {
    /// Milliseconds the client should wait because it exceeded a quota; 0 means none.
    pub throttle_time_ms: i32,
    /// The results.
    pub results: Vec<AlterUserScramCredentialsResult>,
}

/// The result for one user.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct AlterUserScramCredentialsResult {
    /// The user's name.
    pub user: String,
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+")]
    pub error_message: Option<String>,
}
