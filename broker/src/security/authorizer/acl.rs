//! ACLs and the filters that select them, with the codes of Kafka's protocol.

use std::ops::RangeInclusive;

use pillion_wire::Message;

use super::Operation;
use super::host::HostPattern;

/// The code that matches everything in a filter, in each of the four enumerations.
const ANY: i8 = 1;

pub(super) const TOPIC: i8 = 2;
pub(super) const GROUP: i8 = 3;
pub(super) const CLUSTER: i8 = 4;
pub(super) const TRANSACTIONAL_ID: i8 = 5;
/// These include delegation tokens and users, whose ACLs are stored although no API consults them.
const RESOURCE_TYPES: RangeInclusive<i8> = 2..=7;

/// The pattern type of a filter that selects every ACL that applies to a name.
const MATCH: i8 = 2;
pub(super) const LITERAL: i8 = 3;
pub(super) const PREFIXED: i8 = 4;

const OPERATIONS: RangeInclusive<i8> = Operation::All as i8..=Operation::TwoPhaseCommit as i8;

pub(super) const DENY: i8 = 2;
pub(super) const ALLOW: i8 = 3;

pub(super) const WILDCARD: &str = "*";
pub(super) const CLUSTER_NAME: &str = "kafka-cluster";

/// An ACL, as the catalogue stores it. Lookups rely on the order of the fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
#[message(versions = "0", flexible = "0+")]
pub(crate) struct Acl {
    pub(crate) resource_type: i8,
    pub(crate) pattern_type: i8,
    pub(crate) name: String,
    /// With its type, as in `User:alice`.
    pub(crate) principal: String,
    pub(crate) host: String,
    pub(crate) operation: i8,
    pub(crate) permission: i8,
}

impl Acl {
    /// Checks an ACL that is to be created.
    ///
    /// # Errors
    /// The reason that it is invalid.
    pub(crate) fn validate(&self) -> Result<(), &'static str> {
        let checks = [
            (RESOURCE_TYPES.contains(&self.resource_type), "the ACL needs a specific resource type"),
            (matches!(self.pattern_type, LITERAL | PREFIXED), "the pattern type must be LITERAL or PREFIXED"),
            (OPERATIONS.contains(&self.operation), "the ACL needs a specific operation, or ALL"),
            (matches!(self.permission, ALLOW | DENY), "the permission type must be ALLOW or DENY"),
            (
                self.resource_type != CLUSTER || self.name == CLUSTER_NAME,
                "the name of the CLUSTER resource must be kafka-cluster",
            ),
            (!self.name.is_empty(), "the resource name is empty. Use * to match every name"),
            (self.principal.contains(':'), "the principal has no type. Write it as User:NAME"),
            (
                HostPattern::parse(&self.host).is_some(),
                "the host must be *, an IP address or a CIDR block such as 10.0.0.0/8",
            ),
        ];
        checks.into_iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, reason)| Err(reason))
    }

    /// Whether its pattern matches the name of a resource.
    pub(super) fn matches_name(&self, name: &str) -> bool {
        match self.pattern_type {
            PREFIXED => name.starts_with(&self.name),
            _ => self.name == name || self.name == WILDCARD,
        }
    }

    /// Whether it decides about an operation. Only an ACL that allows implies Describe or DescribeConfigs.
    pub(super) fn covers(&self, operation: Operation) -> bool {
        let implied_by: &[Operation] = match operation {
            Operation::Describe => &[Operation::Read, Operation::Write, Operation::Delete, Operation::Alter],
            Operation::DescribeConfigs => &[Operation::AlterConfigs],
            _ => &[],
        };
        let is = |operation: &Operation| self.operation == *operation as i8;
        is(&operation) || is(&Operation::All) || (self.permission == ALLOW && implied_by.iter().any(is))
    }

    /// Its memory, including the catalogue's copy.
    pub(super) fn footprint(&self) -> usize {
        448 + 2 * (self.name.len() + self.principal.len() + self.host.len())
    }
}

/// A filter of DescribeAcls or DeleteAcls. `None` matches every value.
#[derive(Debug, Clone)]
pub(crate) struct AclFilter {
    pub(crate) resource_type: i8,
    pub(crate) pattern_type: i8,
    pub(crate) name: Option<String>,
    pub(crate) principal: Option<String>,
    pub(crate) host: Option<String>,
    pub(crate) operation: i8,
    pub(crate) permission: i8,
}

impl AclFilter {
    /// Checks the filter's codes. An invalid filter matches nothing.
    ///
    /// # Errors
    /// The reason that it is invalid.
    pub(crate) fn validate(&self) -> Result<(), &'static str> {
        let is_known = |code: i8, last: i8| (ANY..=last).contains(&code);
        let is_valid = is_known(self.resource_type, *RESOURCE_TYPES.end())
            && is_known(self.pattern_type, PREFIXED)
            && is_known(self.operation, *OPERATIONS.end())
            && is_known(self.permission, ALLOW);
        if is_valid {
            Ok(())
        } else {
            Err("the filter has an unknown resource type, pattern type, operation or permission type")
        }
    }

    /// Only the resource name is matched against patterns: principals and hosts are compared as text.
    pub(super) fn matches(&self, acl: &Acl) -> bool {
        let code = |wanted: i8, found: i8| wanted == ANY || wanted == found;
        let text = |wanted: &Option<String>, found: &String| wanted.as_ref().is_none_or(|wanted| wanted == found);
        let has_pattern = match self.pattern_type {
            MATCH => self.name.as_ref().is_none_or(|name| acl.matches_name(name)),
            pattern_type => code(pattern_type, acl.pattern_type) && text(&self.name, &acl.name),
        };
        has_pattern
            && code(self.resource_type, acl.resource_type)
            && code(self.operation, acl.operation)
            && code(self.permission, acl.permission)
            && text(&self.principal, &acl.principal)
            && text(&self.host, &acl.host)
    }
}
