//! The operations and resources that a request is authorized for.

use pillion_wire::ErrorCode;
use thiserror::Error;

use super::acl::{CLUSTER, CLUSTER_NAME, GROUP, TOPIC, TRANSACTIONAL_ID};

/// Kafka's `AclOperation`, with its codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Operation {
    /// Every operation. It occurs only in ACLs.
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    TwoPhaseCommit = 15,
}

/// The object of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    Cluster,
    TransactionalId(&'a str),
}

impl<'a> Resource<'a> {
    /// The resource type and the name that ACLs use for it.
    pub(super) fn type_and_name(self) -> (i8, &'a str) {
        match self {
            Self::Topic(name) => (TOPIC, name),
            Self::Group(name) => (GROUP, name),
            Self::Cluster => (CLUSTER, CLUSTER_NAME),
            Self::TransactionalId(name) => (TRANSACTIONAL_ID, name),
        }
    }

    /// The resource type in messages.
    pub(super) fn type_name(self) -> &'static str {
        match self {
            Self::Topic(_) => "Topic",
            Self::Group(_) => "Group",
            Self::Cluster => "Cluster",
            Self::TransactionalId(_) => "TransactionalId",
        }
    }

    /// The operations that apply to this type of resource.
    pub(super) fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read,
            TwoPhaseCommit, Write,
        };
        match self {
            Self::Topic(_) => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            Self::Group(_) => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite],
            Self::TransactionalId(_) => &[Write, Describe, TwoPhaseCommit],
        }
    }
}

/// An operation that is not allowed. It does not name the resource, whose name the client may not be entitled to learn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{resource_type} authorization failed. The request needs an ACL that allows {operation:?}")]
pub(crate) struct Denied {
    error: ErrorCode,
    resource_type: &'static str,
    operation: Operation,
}

impl Denied {
    pub(super) fn new(operation: Operation, resource: Resource<'_>) -> Self {
        let error = match resource {
            Resource::Topic(_) => ErrorCode::TopicAuthorizationFailed,
            Resource::Group(_) => ErrorCode::GroupAuthorizationFailed,
            Resource::Cluster => ErrorCode::ClusterAuthorizationFailed,
            Resource::TransactionalId(_) => ErrorCode::TransactionalIdAuthorizationFailed,
        };
        Self { error, resource_type: resource.type_name(), operation }
    }

    /// The error code for a response.
    pub(crate) fn code(self) -> i16 {
        self.error.code()
    }

    /// The error message for a response.
    pub(crate) fn message(self) -> Option<String> {
        Some(self.to_string())
    }
}

impl From<Denied> for ErrorCode {
    fn from(denied: Denied) -> Self {
        denied.error
    }
}

impl From<Denied> for (ErrorCode, String) {
    fn from(denied: Denied) -> Self {
        (denied.error, denied.to_string())
    }
}
