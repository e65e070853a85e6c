//! The party that a request is served for, and its role.

use std::net::IpAddr;
use std::sync::Arc;

use pillion_broker::DeniedTopics;
use pillion_client::SecurityConfig;

/// What a request may see of the things that have no ACLs of their own. Each role includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Not logged in: health checks, the static files and the login.
    Anonymous,
    /// Logged in: topics, records and groups, as far as their ACLs allow.
    User,
    /// With `Describe` on the cluster: totals, their history, metrics and the connectors' state.
    Monitor,
    /// With `Alter` on the cluster: controls connectors, and handles the events of topics that no ACL denies to it.
    Operator,
    /// An operator from whom no denial hides a topic: sees traces, sagas and log lines, which may hold any topic's data.
    Administrator,
}

impl Role {
    /// The role of a logged-in user with these permissions on the cluster.
    pub(crate) fn of(may_describe: bool, may_alter: bool, denied: &DeniedTopics) -> Self {
        match (may_describe, may_alter) {
            (_, true) if denied.hides(None) => Self::Operator,
            (_, true) => Self::Administrator,
            (true, false) => Self::Monitor,
            (false, false) => Self::User,
        }
    }

    /// The message for a user that lacks this role.
    pub(crate) fn refusal(self) -> &'static str {
        match self {
            Self::Anonymous | Self::User => "log in first",
            Self::Monitor => "this requires the Describe permission on the cluster; ask an administrator for it",
            Self::Administrator => {
                "this requires the Alter permission on the cluster, and that no ACL denies you a topic"
            }
            Self::Operator => "this requires the Alter permission on the cluster; ask an administrator for it",
        }
    }
}

/// The party that a request is served for.
#[derive(Debug, Clone, Default)]
pub(crate) enum Viewer {
    /// The console has no login.
    #[default]
    Unrestricted,
    /// The console has a login, and the request has not used it.
    Anonymous,
    /// A user whose password the cluster has accepted.
    User(Arc<User>),
}

/// An authenticated user at one address.
#[derive(Debug)]
pub(crate) struct User {
    /// Identifies the name, the password and the address together.
    pub(crate) id: UserId,
    pub(crate) name: String,
    pub(crate) host: IpAddr,
    pub(crate) role: Role,
    pub(crate) denied: Arc<DeniedTopics>,
    /// The settings that connect to the cluster as this user.
    pub(crate) security: SecurityConfig,
}

/// An HMAC under a key that never leaves the process.
pub(crate) type UserId = [u8; 32];

impl Viewer {
    pub(crate) fn role(&self) -> Role {
        match self {
            Self::Unrestricted => Role::Administrator,
            Self::Anonymous => Role::Anonymous,
            Self::User(user) => user.role,
        }
    }

    /// The denials that also apply to data which is not read through the user's client.
    pub(crate) fn denied(&self) -> Arc<DeniedTopics> {
        self.user().map(|user| Arc::clone(&user.denied)).unwrap_or_default()
    }

    pub(crate) fn user(&self) -> Option<&User> {
        match self {
            Self::User(user) => Some(user),
            Self::Unrestricted | Self::Anonymous => None,
        }
    }
}
