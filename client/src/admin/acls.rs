//! CreateAcls, DescribeAcls and DeleteAcls (KIP-140, KIP-290).

use std::fmt;

use pillion_wire::ErrorCode;
use pillion_wire::messages::create_acls::AclCreation;
use pillion_wire::messages::delete_acls::{DeleteAclsFilter, DeleteAclsMatchingAcl};
use pillion_wire::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::{Admin, AdminError, Route, first_retriable, refused};

/// The code that matches every value in a filter.
const ANY: i8 = 1;

/// Defines an enumeration of Kafka's ACL model with its wire codes and names.
macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            /// A value that this client does not know.
            Unknown = 0,
            $(#[doc = concat!("Kafka's `", $text, "`.")] $variant = $code,)*
        }

        impl $name {
            /// Every known value.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// Kafka's name, such as `DESCRIBE_CONFIGS`.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    Self::Unknown => "UNKNOWN",
                    $(Self::$variant => $text,)*
                }
            }

            fn from_code(code: i8) -> Self {
                Self::ALL.iter().copied().find(|known| *known as i8 == code).unwrap_or(Self::Unknown)
            }
        }
    };
}

coded! {
    /// The type of resource that an ACL applies to.
    AclResourceType {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

coded! {
    /// How an ACL's resource name is compared. `Match` is for filters: it finds every ACL that applies to a name.
    AclPatternType {
        Match = 2 "MATCH",
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

coded! {
    /// The operation that an ACL allows or denies.
    AclOperation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

impl AclOperation {
    /// Whether a field of authorized operations (KIP-430) has this one. A cluster that does not report them may allow any.
    #[must_use]
    pub fn is_among(self, operations: i32) -> bool {
        operations < 0 || operations & (1 << self as i32) != 0
    }
}

coded! {
    /// Whether an ACL allows or denies. A denial takes precedence.
    AclPermission {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

/// The resources that an ACL applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AclResource {
    /// The type of the resources.
    pub resource_type: AclResourceType,
    /// A name or a prefix. The literal name `*` stands for every resource of the type.
    pub name: String,
    /// Whether `name` is literal or a prefix.
    pub pattern_type: AclPatternType,
}

impl AclResource {
    /// The resources of one type that `name` matches.
    pub fn new(resource_type: AclResourceType, name: impl Into<String>, pattern_type: AclPatternType) -> Self {
        Self { resource_type, name: name.into(), pattern_type }
    }

    /// The cluster itself.
    #[must_use]
    pub fn cluster() -> Self {
        Self::new(AclResourceType::Cluster, "kafka-cluster", AclPatternType::Literal)
    }

    fn from_codes(resource_type: i8, name: String, pattern_type: i8) -> Self {
        Self::new(AclResourceType::from_code(resource_type), name, AclPatternType::from_code(pattern_type))
    }
}

/// One access control entry with its resources: Kafka's `AclBinding`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl {
    /// The principal with its type, such as `User:alice`. `User:*` is everyone.
    pub principal: String,
    /// The resources.
    pub resource: AclResource,
    /// The operation.
    pub operation: AclOperation,
    /// Whether the operation is allowed or denied.
    pub permission: AclPermission,
    /// The client's IP address, or `*` for every address.
    pub host: String,
}

impl Acl {
    /// An ACL that allows an operation from every host.
    pub fn allow(principal: impl Into<String>, operation: AclOperation, resource: AclResource) -> Self {
        Self {
            principal: principal.into(),
            resource,
            operation,
            permission: AclPermission::Allow,
            host: "*".to_owned(),
        }
    }
}

impl fmt::Display for Acl {
    /// `ALLOW User:alice READ on topic prefix orders. from 10.0.0.7`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AclResource { resource_type, name, pattern_type } = &self.resource;
        let kind = resource_type.name().to_ascii_lowercase().replace('_', " ");
        write!(f, "{} {} {} on {kind}", self.permission.name(), self.principal, self.operation.name())?;
        match (resource_type, pattern_type) {
            (AclResourceType::Cluster, _) => {}
            (_, AclPatternType::Prefixed) => write!(f, " prefix {name}")?,
            _ => write!(f, " {name}")?,
        }
        if self.host == "*" { Ok(()) } else { write!(f, " from {}", self.host) }
    }
}

/// Selects ACLs. A field that is `None` matches every value, so the default selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// The principal, compared literally.
    pub principal: Option<String>,
    /// The resources.
    pub resource: Option<AclResource>,
    /// The operation, compared literally: `Read` does not select an ACL for `All`.
    pub operation: Option<AclOperation>,
    /// The permission.
    pub permission: Option<AclPermission>,
    /// The host, compared literally.
    pub host: Option<String>,
}

impl From<Acl> for AclFilter {
    /// The filter that selects only this ACL.
    fn from(acl: Acl) -> Self {
        Self {
            principal: Some(acl.principal),
            resource: Some(acl.resource),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
            host: Some(acl.host),
        }
    }
}

impl AclFilter {
    fn encode(&self) -> DeleteAclsFilter {
        let resource = self.resource.as_ref();
        DeleteAclsFilter {
            resource_type_filter: resource.map_or(ANY, |resource| resource.resource_type as i8),
            resource_name_filter: resource.map(|resource| resource.name.clone()),
            pattern_type_filter: resource.map_or(ANY, |resource| resource.pattern_type as i8),
            principal_filter: self.principal.clone(),
            host_filter: self.host.clone(),
            operation: self.operation.map_or(ANY, |operation| operation as i8),
            permission_type: self.permission.map_or(ANY, |permission| permission as i8),
        }
    }
}

impl Admin {
    /// Creates ACLs, and returns one result for each, in order. Creating an ACL that exists succeeds.
    ///
    /// # Errors
    /// [`AdminError::Client`] without a response; [`AdminError::NotAnswered`] for an incomplete one.
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<Vec<Result<(), AdminError>>, AdminError> {
        const API: &str = "CreateAcls";
        let creations = acls.iter().map(|acl| AclCreation {
            resource_type: acl.resource.resource_type as i8,
            resource_name: acl.resource.name.clone(),
            resource_pattern_type: acl.resource.pattern_type as i8,
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation as i8,
            permission_type: acl.permission as i8,
        });
        let request = CreateAclsRequest { creations: creations.collect() };
        let response = self
            .ask(Route::Any, &request, |response| first_retriable(response.results.iter().map(|one| one.error_code)))
            .await?;
        if let Some(missing) = acls.get(response.results.len()) {
            return Err(AdminError::NotAnswered { api: API, resource: missing.to_string() });
        }
        let results = acls.iter().zip(response.results);
        Ok(results
            .map(|(acl, result)| refused(API, &acl.to_string(), result.error_code, result.error_message))
            .collect())
    }

    /// The ACLs that `filter` selects, sorted.
    ///
    /// # Errors
    /// [`AdminError::Refused`], with SECURITY_DISABLED if the cluster has no authorizer; [`AdminError::Client`].
    pub async fn describe_acls(&self, filter: &AclFilter) -> Result<Vec<Acl>, AdminError> {
        let filter = filter.encode();
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type_filter,
            resource_name_filter: filter.resource_name_filter,
            pattern_type_filter: filter.pattern_type_filter,
            principal_filter: filter.principal_filter,
            host_filter: filter.host_filter,
            operation: filter.operation,
            permission_type: filter.permission_type,
        };
        let response = self.ask(Route::Any, &request, |response| ErrorCode::from_code(response.error_code)).await?;
        refused("DescribeAcls", "the cluster", response.error_code, response.error_message)?;
        let mut acls = Vec::new();
        for described in response.resources {
            let resource =
                AclResource::from_codes(described.resource_type, described.resource_name, described.pattern_type);
            acls.extend(described.acls.into_iter().map(|acl| Acl {
                principal: acl.principal,
                resource: resource.clone(),
                operation: AclOperation::from_code(acl.operation),
                permission: AclPermission::from_code(acl.permission_type),
                host: acl.host,
            }));
        }
        acls.sort_unstable();
        Ok(acls)
    }

    /// Deletes the ACLs that each filter selects, and returns them for each filter, in order.
    ///
    /// # Errors
    /// [`AdminError::Client`] without a response; [`AdminError::NotAnswered`] for an incomplete one.
    pub async fn delete_acls(&self, filters: &[AclFilter]) -> Result<Vec<Result<Vec<Acl>, AdminError>>, AdminError> {
        let request = DeleteAclsRequest { filters: filters.iter().map(AclFilter::encode).collect() };
        let response = self
            .ask(Route::Any, &request, |response| {
                first_retriable(response.filter_results.iter().map(|one| one.error_code))
            })
            .await?;
        if response.filter_results.len() != filters.len() {
            return Err(AdminError::NotAnswered { api: "DeleteAcls", resource: "every filter".to_owned() });
        }
        let results = response.filter_results.into_iter().map(|result| {
            refused("DeleteAcls", "the cluster", result.error_code, result.error_message)?;
            result.matching_acls.into_iter().map(deleted).collect()
        });
        Ok(results.collect())
    }
}

fn deleted(matching: DeleteAclsMatchingAcl) -> Result<Acl, AdminError> {
    let acl = Acl {
        principal: matching.principal,
        resource: AclResource::from_codes(matching.resource_type, matching.resource_name, matching.pattern_type),
        operation: AclOperation::from_code(matching.operation),
        permission: AclPermission::from_code(matching.permission_type),
        host: matching.host,
    };
    refused("DeleteAcls", &acl.to_string(), matching.error_code, matching.error_message).map(|()| acl)
}
