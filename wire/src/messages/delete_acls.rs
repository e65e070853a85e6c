//! DeleteAcls (key 31), versions 1 to 3.
//!
//! Removes the access control entries that match filters.
//!
//! Versions: 1 added resource patterns (KIP-290); 2 flexible fields; 3 user resources (KIP-373).

use crate::Message;

/// Filters that select the ACLs to delete.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 31, name = "DeleteAcls", versions = "1-3", flexible = "2+", response = "DeleteAclsResponse")]
pub struct DeleteAclsRequest {
    /// An ACL is deleted if any filter matches it.
    pub filters: Vec<DeleteAclsFilter>,
}

/// Selects ACLs to delete.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct DeleteAclsFilter {
    /// The resource type; 1 matches any.
    pub resource_type_filter: i8,
    /// The resource name; `None` matches any.
    #[field(nullable = "0+")]
    pub resource_name_filter: Option<String>,
    /// 1 any, 2 every pattern that matches the name, 3 literal, 4 prefixed.
    #[field(default = 3)]
    pub pattern_type_filter: i8,
    /// The principal; `None` matches any.
    #[field(nullable = "0+")]
    pub principal_filter: Option<String>,
    /// The host; `None` matches any.
    #[field(nullable = "0+")]
    pub host_filter: Option<String>,
    /// The operation's code; 1 matches any.
    pub operation: i8,
    /// 1 any, 2 deny, 3 allow.
    pub permission_type: i8,
}

/// The deleted ACLs, by filter.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 31, name = "DeleteAcls", versions = "1-3", flexible = "2+")]
pub struct DeleteAclsResponse {
    /// Milliseconds the client should wait because it exceeded a quota; 0 means none.
    pub throttle_time_ms: i32,
    /// One entry per filter, in request order.
    pub filter_results: Vec<DeleteAclsFilterResult>,
}

/// The result of one filter.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct DeleteAclsFilterResult {
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+")]
    pub error_message: Option<String>,
    /// The ACLs that the filter matched.
    pub matching_acls: Vec<DeleteAclsMatchingAcl>,
}

/// An ACL that a filter matched.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct DeleteAclsMatchingAcl {
    /// Kafka error code; 0 means none.
    pub error_code: i16,
    /// A description of the error, if there is one.
    #[field(nullable = "0+")]
    pub error_message: Option<String>,
    /// 2 topic, 3 group, 4 cluster, 5 transactional id, 6 delegation token, 7 user.
    pub resource_type: i8,
    /// The resource's name or prefix.
    pub resource_name: String,
    /// 3 literal, 4 prefixed.
    #[field(default = 3)]
    pub pattern_type: i8,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The client's address, or `*`.
    pub host: String,
    /// The operation's code.
    pub operation: i8,
    /// 2 deny, 3 allow.
    pub permission_type: i8,
}
