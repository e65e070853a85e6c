//! CreateAcls (key 30), versions 1 to 3.
//!
//! Adds access control entries.
//!
//! Versions: 1 added resource patterns (KIP-290); 2 flexible fields; 3 user resources (KIP-373).

use crate::Message;

/// The ACLs to create.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 30, name = "CreateAcls", versions = "1-3", flexible = "2+", response = "CreateAclsResponse")]
pub struct CreateAclsRequest {
    /// One entry per ACL.
    pub creations: Vec<AclCreation>,
}

/// An ACL to create.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct AclCreation {
    /// 2 topic, 3 group, 4 cluster, 5 transactional id, 6 delegation token, 7 user.
    pub resource_type: i8,
    /// The resource's name or prefix.
    pub resource_name: String,
    /// 3 literal, 4 prefixed.
    #[field(default = 3)]
    pub resource_pattern_type: i8,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The client's address, or `*`.
    pub host: String,
    /// The operation's code.
    pub operation: i8,
    /// 2 deny, 3 allow.
    pub permission_type: i8,
}

/// One result per ACL, in request order.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 30, name = "CreateAcls", versions = "1-3", flexible = "2+")]
pub struct CreateAclsResponse {
    /// Milliseconds the client should wait because it exceeded a quota; 0 means none.
    pub throttle_time_ms: i32,
    /// The results.
    pub results: Vec<AclCreationResult>,
}

/// The result of creating one ACL.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct AclCreationResult {
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+")]
    pub error_message: Option<String>,
}
