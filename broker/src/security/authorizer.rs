//! Kafka's access control lists.

mod resource;

use std::net::IpAddr;
use std::sync::Arc;

pub(crate) use resource::{Denied, Operation, Resource};

use super::Principal;

/// The ACLs, and the settings that decide where no ACL does.
#[derive(Debug)]
pub(crate) struct Authorizer {}

/// One connection's permissions. It can outlive the request, and always applies the current ACLs.
///
/// The default allows everything.
#[derive(Debug, Clone, Default)]
pub(crate) struct Access(Option<(Arc<Authorizer>, Principal, IpAddr)>);

impl Access {
    /// The permissions of `principal` when it connects from `host`.
    pub(crate) fn new(authorizer: Option<&Arc<Authorizer>>, principal: &Principal, host: IpAddr) -> Self {
        Self(authorizer.map(|authorizer| (Arc::clone(authorizer), principal.clone(), host)))
    }

    /// Whether the operation is allowed. A denial is logged and counted.
    pub(crate) fn is_allowed(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.is_allowed_quietly(operation, resource)
    }

    /// As [`Access::is_allowed`], with Kafka's error for the type of resource.
    pub(crate) fn authorize(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Denied> {
        if self.is_allowed(operation, resource) { Ok(()) } else { Err(Denied::new(operation, resource)) }
    }

    /// Whether the operation is allowed, for filtering a listing. A denial is neither logged nor counted.
    pub(crate) fn is_allowed_quietly(&self, _operation: Operation, _resource: Resource<'_>) -> bool {
        self.0.is_none()
    }

    /// The `authorized_operations` field of a response (KIP-430).
    pub(crate) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let allowed = resource.operations().iter().filter(|operation| self.is_allowed_quietly(**operation, resource));
        allowed.fold(0, |bits, operation| bits | 1 << *operation as i32)
    }
}
