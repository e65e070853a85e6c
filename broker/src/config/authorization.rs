//! The settings of the authorizer and of client quotas.

use super::rows::number;
use super::topic::ConfigKind;
use super::{Setting, TakesEffect};

/// Kafka's authorizer, and its predecessor from the time of ZooKeeper. Both apply the same rules.
const AUTHORIZERS: [&str; 2] =
    ["org.apache.kafka.metadata.authorizer.StandardAuthorizer", "kafka.security.authorizer.AclAuthorizer"];

#[derive(Debug, Clone)]
pub(crate) struct AuthorizationSettings {
    /// `authorizer.class.name`.
    authorizer: Option<&'static str>,
    /// `super.users`, each with its `User:` prefix.
    pub(crate) super_users: Vec<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub(crate) allow_if_no_acl: bool,
    /// `quota.window.num`.
    pub(crate) quota_windows: u32,
    /// `quota.window.size.seconds`.
    pub(crate) quota_window_seconds: u32,
}

impl Default for AuthorizationSettings {
    fn default() -> Self {
        Self {
            authorizer: None,
            super_users: Vec::new(),
            allow_if_no_acl: false,
            quota_windows: 11,
            quota_window_seconds: 1,
        }
    }
}

impl AuthorizationSettings {
    /// Whether ACLs are enforced.
    pub(crate) fn is_enabled(&self) -> bool {
        self.authorizer.is_some()
    }
}

pub(super) const SETTINGS: &[Setting] = &[
    Setting {
        key: "authorizer.class.name",
        kind: ConfigKind::Text,
        expected: "org.apache.kafka.metadata.authorizer.StandardAuthorizer, or empty for no ACLs",
        documentation: "the authorizer that enforces ACLs; without one, every client is allowed every operation",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            config.authorization.authorizer = match value.trim() {
                "" => None,
                name => Some(AUTHORIZERS.into_iter().find(|known| *known == name)?),
            };
            Some(())
        },
        show: |config| config.authorization.authorizer.unwrap_or_default().to_owned(),
    },
    Setting {
        key: "super.users",
        kind: ConfigKind::Text,
        expected: "principals separated by semicolons, such as User:admin;User:backup",
        documentation: "the principals that are allowed every operation, regardless of ACLs",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            let principals = value.split(';').map(str::trim).filter(|principal| !principal.is_empty());
            let principals = principals.map(|principal| principal.contains(':').then(|| principal.to_owned()));
            config.authorization.super_users = principals.collect::<Option<_>>()?;
            Some(())
        },
        show: |config| config.authorization.super_users.join(";"),
    },
    Setting {
        key: "allow.everyone.if.no.acl.found",
        kind: ConfigKind::Boolean,
        expected: "true or false",
        documentation: "whether a resource that no ACL matches is open to everyone instead of only to super users",
        takes_effect: TakesEffect::AtStart,
        apply: |config, value| {
            config.authorization.allow_if_no_acl = value.trim().to_ascii_lowercase().parse().ok()?;
            Some(())
        },
        show: |config| config.authorization.allow_if_no_acl.to_string(),
    },
    number!(
        "quota.window.num",
        authorization.quota_windows,
        u32,
        1..=2_147_483_647,
        "the number of quota windows; a client that was idle may use the quota of all but one of them at once"
    ),
    number!(
        "quota.window.size.seconds",
        authorization.quota_window_seconds,
        u32,
        1..=2_147_483_647,
        "the length of a quota window, and the longest throttle time for request_percentage"
    ),
];
