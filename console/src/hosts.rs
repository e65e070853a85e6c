//! The `Host` headers that a listener accepts.
//!
//! With DNS rebinding, a web page makes a browser send requests to the console under the page's own host name. An IP
//! address cannot be rebound, so `ui.allowed.hosts` accepts all of them, and probes that use a pod's address work.

use std::net::{IpAddr, SocketAddr};

/// A rule for `Host` headers. Ports and letter case are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AllowedHosts {
    /// `localhost`, `127.0.0.1` and `[::1]`.
    Loopback,
    /// `localhost`, IP addresses, and these lower-case names. `*.example.com` matches all subdomains.
    Listed(Vec<String>),
    /// Everything.
    Any,
}

impl AllowedHosts {
    /// The rule without `ui.allowed.hosts`. `configured` is the listener's `HOST:PORT` as it was written, under which
    /// pillion's commands reach the console.
    pub(crate) fn default_for(address: SocketAddr, configured: Option<&str>) -> Self {
        if address.ip().is_loopback() {
            return Self::Loopback;
        }
        let host =
            configured.and_then(|address| pillion_settings::address::split(address)).map(|(host, _)| normalize(host));
        Self::Listed(Vec::from_iter(host.filter(|host| !host.is_empty() && !host.starts_with('*'))))
    }

    /// Parses the value of `ui.allowed.hosts`.
    pub(crate) fn parse(list: &str) -> Option<Self> {
        let names: Vec<String> = list.split(',').map(normalize).filter(|name| !name.is_empty()).collect();
        let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        let is_valid = |name: &String| name == "*" || is_ip(name) || is_name(name.strip_prefix("*.").unwrap_or(name));
        let is_any = names.iter().any(|name| name == "*");
        names.iter().all(is_valid).then_some(if is_any { Self::Any } else { Self::Listed(names) })
    }

    /// Whether a `Host` header is accepted.
    pub(crate) fn allows(&self, host: &str) -> bool {
        let name = normalize(pillion_settings::address::host(host));
        let matches =
            |listed: &String| listed.strip_prefix('*').map_or(*listed == name, |domain| name.ends_with(domain));
        match self {
            Self::Loopback => ["localhost", "127.0.0.1", "::1"].contains(&name.as_str()),
            Self::Listed(names) => name == "localhost" || is_ip(&name) || names.iter().any(matches),
            Self::Any => true,
        }
    }
}

fn normalize(name: &str) -> String {
    name.trim().trim_end_matches('.').to_ascii_lowercase()
}

fn is_ip(name: &str) -> bool {
    name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().is_ok()
}
