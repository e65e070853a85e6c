//! The settings of the authorizer and of client quotas.

use pillion_settings::{Form, Kind, Parser, Table, boolean, choice, field, number};

use super::rows::INT_MAX;
use super::{BrokerConfig, Setting};

/// Kafka's authorizer, and its predecessor from the time of ZooKeeper. Both apply the same rules.
const AUTHORIZERS: [&str; 2] =
    ["org.apache.kafka.metadata.authorizer.StandardAuthorizer", "kafka.security.authorizer.AclAuthorizer"];

/// `Default` is a blank value, which `BrokerConfig::new` fills from [`SETTINGS`].
#[derive(Debug, Clone, Default)]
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

impl AuthorizationSettings {
    /// Whether ACLs are enforced.
    pub(crate) fn is_enabled(&self) -> bool {
        self.authorizer.is_some()
    }
}

fn authorizer() -> Parser<Option<&'static str>> {
    let expected = "org.apache.kafka.metadata.authorizer.StandardAuthorizer, or empty for no ACLs";
    choice(&AUTHORIZERS.map(|name| (name, name))).expecting(expected).or_none("")
}

fn principals() -> Parser<Vec<String>> {
    let parse = |list: &str| {
        let principals = list.split(';').map(str::trim).filter(|principal| !principal.is_empty());
        principals.map(|principal| principal.contains(':').then(|| principal.to_owned())).collect::<Option<Vec<_>>>()
    };
    let expected = "principals separated by semicolons, such as User:admin;User:backup";
    Parser::new(Kind::Text, expected, parse).shown(|principals| principals.join(";"))
}

#[rustfmt::skip]
pub(super) static SETTINGS: Table<BrokerConfig> = Table::new(|| vec![
    Setting::new("authorizer.class.name", authorizer(), "", field!(authorization.authorizer),
        "the authorizer that enforces ACLs; without one, every client is allowed every operation"),
    Setting::new("super.users", principals().form(Form::List(';')), "", field!(authorization.super_users),
        "the principals that are allowed every operation, regardless of ACLs"),
    Setting::new("allow.everyone.if.no.acl.found", boolean(), "false", field!(authorization.allow_if_no_acl),
        "whether a resource that no ACL matches is open to everyone instead of only to super users"),
    Setting::new("quota.window.num", number(1..=INT_MAX), "11", field!(authorization.quota_windows),
        "the number of quota windows; a client that was idle may use the quota of all but one of them at once"),
    Setting::new("quota.window.size.seconds", number(1..=INT_MAX), "1", field!(authorization.quota_window_seconds),
        "the length of a quota window, and the longest throttle time for request_percentage"),
]);
