//! The identity that a connection has authenticated as.

use std::fmt;
use std::sync::Arc;

/// The identity that ACLs and quotas apply to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Principal {
    /// A connection without authentication: `User:ANONYMOUS`.
    Anonymous,
    /// A user, by the name without the `User:` prefix.
    User(Arc<str>),
    /// A connector or the console of this process. It may do everything and has no quota. No user name maps to it.
    Internal,
}

impl Principal {
    /// The name without the `User:` prefix.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Anonymous => "ANONYMOUS",
            Self::User(name) => name,
            Self::Internal => "pillion-internal",
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "User:{}", self.name())
    }
}
