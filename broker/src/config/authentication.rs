//! The listeners' security protocols, with their TLS and SASL settings.
//!
//! Values are kept as text under their full keys, because a key can carry a listener's and a mechanism's name:
//! `[listener.name.LISTENER.[MECHANISM.]]KEY`. The most specific value applies. `security::authentication` interprets
//! them when the broker starts.

mod keys;

use std::collections::BTreeMap;
use std::fmt;

use pillion_settings::masking::{KAFKA_HIDDEN as HIDDEN, urls};

use super::{BrokerConfig, ConfigError};
use keys::Lookup;
pub use keys::security_settings;
pub(crate) use keys::{PROTOCOL_MAP, SecurityKey};

const LISTENER_PREFIX: &str = "listener.name.";

/// The protection of a listener's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// No encryption and no authentication.
    Plaintext,
    /// TLS, optionally with client certificates.
    Ssl,
    /// SASL without encryption.
    SaslPlaintext,
    /// SASL over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    fn parse(name: &str) -> Option<Self> {
        let all = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];
        all.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name.trim()))
    }

    /// Kafka's name, such as `SASL_SSL`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Whether connections are encrypted.
    #[must_use]
    pub fn uses_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients log in with SASL.
    #[must_use]
    pub fn uses_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// The security settings that were set, by their full keys.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct AuthenticationSettings {
    values: BTreeMap<String, (&'static SecurityKey, String)>,
}

impl fmt::Debug for AuthenticationSettings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_map()
            .entries(self.given().map(|(key, _, value)| (key, urls::in_value(value.unwrap_or(HIDDEN)))))
            .finish()
    }
}

impl AuthenticationSettings {
    /// Sets a value. Returns `None` if the key is not a security key.
    pub(super) fn set(&mut self, key: &str, value: &str) -> Option<Result<(), ConfigError>> {
        let Lookup::Known(row) = keys::find(key)? else { return Some(Ok(())) };
        let value = if row.is_secret() { value } else { value.trim() };
        if !value.is_empty() && row.set(&mut (), value).is_err() {
            let value = if row.is_secret() { HIDDEN } else { value }.to_owned();
            return Some(Err(ConfigError::InvalidValue { key: row.name, value, expected: row.reported() }));
        }
        self.values.insert(key.to_ascii_lowercase(), (&**row, value.to_owned()));
        Some(Ok(()))
    }

    /// The keys that were set, with their values unless those are secret.
    pub(crate) fn given(&self) -> impl Iterator<Item = (&str, &'static SecurityKey, Option<&str>)> {
        self.values.iter().map(|(key, (row, value))| (key.as_str(), *row, (!row.is_secret()).then_some(value.as_str())))
    }

    /// The keys without a prefix that were not set.
    pub(crate) fn defaults(&self) -> impl Iterator<Item = &'static SecurityKey> {
        security_settings().filter(|row| !self.values.contains_key(row.name))
    }

    /// The keys, without their prefixes, whose values differ in `other`.
    pub(super) fn differences(&self, other: &Self) -> Vec<&'static str> {
        let all = self.values.iter().chain(&other.values);
        let changed = all.filter(|(key, _)| self.values.get(*key) != other.values.get(*key));
        let mut names: Vec<_> = changed.map(|(_, (row, _))| row.name).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The settings that have no prefix.
    pub(crate) fn global(&self) -> ScopedSettings<'_> {
        ScopedSettings { settings: self, prefixes: vec![String::new()] }
    }

    /// The settings of one listener.
    pub(crate) fn of_listener(&self, listener: &str) -> ScopedSettings<'_> {
        let prefix = format!("{LISTENER_PREFIX}{}.", listener.to_ascii_lowercase());
        ScopedSettings { settings: self, prefixes: vec![prefix, String::new()] }
    }

    /// The protocol that the map or the listener's own name specifies.
    pub(crate) fn explicit_protocol(&self, listener: &str) -> Option<SecurityProtocol> {
        let map = self.global().get(PROTOCOL_MAP).and_then(protocol_map).unwrap_or_default();
        let mapped = map.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(listener));
        mapped.map(|(_, protocol)| protocol).or_else(|| SecurityProtocol::parse(listener))
    }

    /// Whether the map secures a listener with a name of its own. Kafka's default map does not.
    fn maps_secured_listener(&self) -> bool {
        let map = self.global().get(PROTOCOL_MAP).and_then(protocol_map).unwrap_or_default();
        map.iter()
            .any(|(name, protocol)| *protocol != SecurityProtocol::Plaintext && SecurityProtocol::parse(name).is_none())
    }
}

/// Parses `NAME:PROTOCOL,…`. A name may appear only once.
fn protocol_map(text: &str) -> Option<Vec<(&str, SecurityProtocol)>> {
    let mut map: Vec<(&str, SecurityProtocol)> = Vec::new();
    for pair in text.split(',').filter(|pair| !pair.trim().is_empty()) {
        let (name, protocol) = pair.split_once(':')?;
        if map.iter().any(|(other, _)| other.eq_ignore_ascii_case(name.trim())) {
            return None;
        }
        map.push((name.trim(), SecurityProtocol::parse(protocol)?));
    }
    Some(map)
}

/// The settings as they apply to a listener, or to one mechanism of a listener.
#[derive(Clone)]
pub(crate) struct ScopedSettings<'a> {
    settings: &'a AuthenticationSettings,
    /// The most specific first.
    prefixes: Vec<String>,
}

impl<'a> ScopedSettings<'a> {
    /// The settings of one of this listener's mechanisms.
    pub(crate) fn of_mechanism(&self, mechanism: &str) -> Self {
        let mut scoped = self.clone();
        scoped.prefixes.insert(0, self.own_key(&format!("{}.", mechanism.to_ascii_lowercase())));
        scoped
    }

    /// The key with the most specific prefix.
    pub(crate) fn own_key(&self, name: &str) -> String {
        format!("{}{name}", self.prefixes[0])
    }

    /// The value that was set with the most specific prefix, ignoring the others.
    pub(crate) fn own(&self, name: &str) -> Option<&'a str> {
        self.settings.values.get(&self.own_key(name)).map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    /// The full key and the value that apply, if one was set. An empty value overrides a less specific one.
    pub(crate) fn entry(&self, name: &str) -> Option<(&'a str, &'a str)> {
        let values = &self.settings.values;
        let (key, (_, value)) =
            self.prefixes.iter().find_map(|prefix| values.get_key_value(&format!("{prefix}{name}")))?;
        (!value.is_empty()).then_some((key, value))
    }

    /// The value that applies, or the default if there is one.
    pub(crate) fn get(&self, name: &str) -> Option<&'a str> {
        let default = || security_settings().find(|row| row.name == name).map(|row| row.default);
        self.entry(name).map(|(_, value)| value).or_else(default).filter(|value| !value.is_empty())
    }

    /// The value of a numeric key.
    pub(crate) fn number(&self, name: &str) -> u64 {
        self.get(name).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// The value of a boolean key.
    pub(crate) fn is_true(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The items of a comma-separated list.
    pub(crate) fn list(&self, name: &str) -> Vec<&'a str> {
        self.get(name).unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
    }

    /// The listener's `ssl.client.auth`. As in Kafka (KIP-684), a SASL_SSL listener ignores the value without a prefix.
    pub(crate) fn client_auth(&self, protocol: SecurityProtocol) -> pillion_tls::ClientAuth {
        let value = match protocol {
            SecurityProtocol::Ssl => self.get("ssl.client.auth"),
            SecurityProtocol::SaslSsl => self.own("ssl.client.auth"),
            SecurityProtocol::Plaintext | SecurityProtocol::SaslPlaintext => None,
        };
        value.and_then(pillion_tls::ClientAuth::parse).unwrap_or_default()
    }
}

impl BrokerConfig {
    /// Whether [`BrokerConfig::set`] takes `key` as a TLS or SASL setting. This includes keys with a listener's prefix,
    /// and Kafka's keys for connections between brokers, which have no effect.
    #[must_use]
    pub fn is_security_key(key: &str) -> bool {
        keys::find(key).is_some()
    }

    /// Whether the value of a security key must not be shown.
    #[must_use]
    pub fn is_secret_key(key: &str) -> bool {
        match keys::find(key) {
            Some(Lookup::Known(row)) => row.is_secret(),
            Some(Lookup::Ignored) => key.ends_with(".secret") || key.ends_with(".passphrase"),
            None => false,
        }
    }

    /// The TLS and SASL settings that were set, by their full keys. Secrets are shown as `[hidden]`.
    #[must_use]
    pub fn security_settings(&self) -> Vec<(String, String)> {
        self.authentication
            .given()
            .map(|(key, _, value)| (key.to_owned(), value.unwrap_or(HIDDEN).to_owned()))
            .collect()
    }

    /// The protocol of a listener: its entry in `listener.security.protocol.map`, or else the protocol of that name.
    ///
    /// Any other listener is PLAINTEXT, unless its name starts with `SASL_` or another listener is secured, even
    /// one that is only in the map. Then the entry was probably forgotten or misspelled, the result is `None`, and
    /// the broker does not start.
    #[must_use]
    pub fn security_protocol(&self, listener: &str) -> Option<SecurityProtocol> {
        let explicit = |name: &str| self.authentication.explicit_protocol(name);
        explicit(listener).or_else(|| {
            let mut others = self.listeners.iter().filter_map(|other| explicit(&other.name));
            let is_open = others.all(|protocol| protocol == SecurityProtocol::Plaintext)
                && !self.authentication.maps_secured_listener();
            (is_open && !listener.starts_with("SASL_")).then_some(SecurityProtocol::Plaintext)
        })
    }

    /// Whether any listener uses SASL or asks for client certificates.
    #[must_use]
    pub fn authenticates_clients(&self) -> bool {
        self.listeners.iter().any(|listener| {
            self.security_protocol(&listener.name).is_some_and(|protocol| {
                let client_auth = self.authentication.of_listener(&listener.name).client_auth(protocol);
                protocol.uses_sasl() || client_auth != pillion_tls::ClientAuth::None
            })
        })
    }

    /// Whether any listener's protocol satisfies `test`.
    pub(crate) fn has_listener(&self, test: fn(SecurityProtocol) -> bool) -> bool {
        self.listeners.iter().filter_map(|listener| self.security_protocol(&listener.name)).any(test)
    }
}
