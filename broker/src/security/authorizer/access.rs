//! The permissions of one client.

use std::net::IpAddr;
use std::sync::Arc;

use super::index::Subject;
use super::{Authorizer, Denied, Operation, Resource};
use crate::security::Principal;

/// One connection's permissions. It can outlive the request, and always applies the current ACLs.
///
/// The default allows everything.
#[derive(Debug, Clone, Default)]
pub(crate) struct Access(Option<(Arc<Authorizer>, Principal, IpAddr)>);

impl Access {
    /// The permissions of `principal` when it connects from `host`.
    pub(crate) fn new(authorizer: Option<&Arc<Authorizer>>, principal: &Principal, host: IpAddr) -> Self {
        let authorizer = authorizer.filter(|authorizer| !authorizer.is_super_user(principal));
        Self(authorizer.map(|authorizer| (Arc::clone(authorizer), principal.clone(), host.to_canonical())))
    }

    /// Whether the operation is allowed. A denial is logged and counted.
    pub(crate) fn is_allowed(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let is_allowed = self.is_allowed_quietly(operation, resource);
        if !is_allowed && let Some((authorizer, subject)) = self.restricted() {
            authorizer.denials.record(subject, operation, resource);
        }
        is_allowed
    }

    /// As [`Access::is_allowed`], with Kafka's error for the type of resource.
    pub(crate) fn authorize(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Denied> {
        if self.is_allowed(operation, resource) { Ok(()) } else { Err(Denied::new(operation, resource)) }
    }

    /// Whether the operation is allowed, for filtering a listing. A denial is neither logged nor counted.
    pub(crate) fn is_allowed_quietly(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.restricted().is_none_or(|(authorizer, subject)| {
            authorizer.acls.read().decide(subject, operation, resource).unwrap_or(authorizer.allow_if_no_acl)
        })
    }

    /// Authorizes the creation of a topic, which Create on the cluster allows for every name.
    pub(crate) fn authorize_creation(&self, topic: &str) -> Result<(), Denied> {
        if self.is_allowed_quietly(Operation::Create, Resource::Cluster) {
            return Ok(());
        }
        self.authorize(Operation::Create, Resource::Topic(topic))
    }

    /// Authorizes an idempotent producer: it needs Write on any topic (KIP-679), or IdempotentWrite on the cluster.
    pub(crate) fn authorize_idempotence(&self) -> Result<(), Denied> {
        let may_write = self.is_allowed_on_some_topic(Operation::Write);
        if may_write { Ok(()) } else { self.authorize(Operation::IdempotentWrite, Resource::Cluster) }
    }

    /// Whether there is a topic name for which the operation is allowed. A denial is neither logged nor counted.
    pub(crate) fn is_allowed_on_some_topic(&self, operation: Operation) -> bool {
        // No pattern is empty, so only the wildcard and `allow.everyone.if.no.acl.found` decide about the empty name.
        self.is_allowed_quietly(operation, Resource::Topic(""))
            || self
                .restricted()
                .is_some_and(|(authorizer, subject)| authorizer.snapshot().allows_on_some_topic(subject, operation))
    }

    /// The `authorized_operations` field of a response (KIP-430).
    pub(crate) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let allowed = resource.operations().iter().filter(|operation| self.is_allowed_quietly(**operation, resource));
        allowed.fold(0, |bits, operation| bits | 1 << *operation as i32)
    }

    /// The user and its address, unless it may do everything or can grant itself everything.
    pub(crate) fn restricted_user(&self) -> Option<(&str, IpAddr)> {
        let (_, Subject { user, host }) = self.restricted()?;
        (!self.is_allowed_quietly(Operation::Alter, Resource::Cluster)).then_some((user, host))
    }

    /// The topics for which an ACL denies the operation. A prefix ends with `*`.
    pub(crate) fn denied_topics(&self, operation: Operation) -> Vec<String> {
        let Some((authorizer, subject)) = self.restricted() else { return Vec::new() };
        authorizer.snapshot().denied_topics(subject, operation)
    }

    fn restricted(&self) -> Option<(&Authorizer, Subject<'_>)> {
        let (authorizer, principal, host) = self.0.as_ref()?;
        Some((authorizer, Subject { user: principal.name(), host: *host }))
    }
}
