//! The rule of `ui.allow.event.actions`: the changes that free a stuck event, in a console that is otherwise read-only.
//!
//! The setting is on by default. So any sign that other machines reach the console turns it off,
//! unless there is a login.

use std::net::SocketAddr;

use axum::http::{HeaderMap, Version};

use crate::config::ConsoleConfig;

/// The routes that the setting opens.
pub(crate) const PATHS: [&str; 5] = [
    "/api/subscription/retry",
    "/api/subscription/discard",
    "/api/subscription/redeliver",
    "/api/dead-letters/replay",
    "/api/dead-letters/dismiss",
];

/// The requests that may use [`PATHS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EventActions {
    /// No request may.
    Off,
    /// The console listens on a loopback address, and a request must not come through a proxy.
    Direct,
    /// The console has a login, so the user's permissions decide.
    ByPermission,
}

impl EventActions {
    /// The rule for a console that listens on `address`.
    pub(crate) fn of(config: &ConsoleConfig, address: SocketAddr) -> Self {
        if !config.allows_event_actions {
            Self::Off
        } else if config.login == Some(true) {
            Self::ByPermission
        } else if address.ip().is_loopback() && config.allowed_hosts.is_none() {
            // A loopback listener needs further host names only if a proxy serves it.
            Self::Direct
        } else {
            Self::Off
        }
    }

    pub(crate) fn allow(self, version: Version, headers: &HeaderMap) -> bool {
        match self {
            Self::Off => false,
            Self::Direct => !is_proxied(version, headers),
            Self::ByPermission => true,
        }
    }
}

/// A bare `proxy_pass` of nginx adds no header, but many of its versions send HTTP/1.0, which no browser does.
fn is_proxied(version: Version, headers: &HeaderMap) -> bool {
    let is_of_proxy =
        |name: &str| name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "via" | "x-real-ip");
    version == Version::HTTP_10 || headers.keys().any(|name| is_of_proxy(name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_console_that_other_machines_can_reach_needs_a_login() {
        for (address, login, expected) in [
            ("127.0.0.1:1", None, EventActions::Direct),
            ("[::1]:1", Some(false), EventActions::Direct),
            ("0.0.0.0:1", None, EventActions::Off),
            ("[::]:1", None, EventActions::Off),
            ("10.0.0.7:1", Some(false), EventActions::Off),
            ("0.0.0.0:1", Some(true), EventActions::ByPermission),
        ] {
            let mut config = ConsoleConfig::default();
            config.login = login;
            assert_eq!(EventActions::of(&config, address.parse().unwrap()), expected, "{address}");
            config.allows_event_actions = false;
            assert_eq!(EventActions::of(&config, address.parse().unwrap()), EventActions::Off);
        }
    }
}
