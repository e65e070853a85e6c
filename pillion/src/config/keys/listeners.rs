//! The broker's TLS and SASL keys, which may have a listener's prefix, and some of which the connector has too.

use pillion_broker::{BrokerConfig, security_settings};
use pillion_client::SecurityConfig;

/// The start of a key for one listener: `listener.name.LISTENER.[MECHANISM.]KEY`.
const PREFIX: &str = "listener.name.";

/// The key without its prefixes, if it is a TLS or SASL key that has an effect on the broker.
pub(in crate::config) fn base(key: &str) -> Option<&'static str> {
    let is_base = |name: &&str| key.strip_suffix(*name).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    security_settings().map(|setting| setting.name).find(is_base).filter(|_| BrokerConfig::is_security_key(key))
}

/// The listener's name in a key, if it has one.
pub(in crate::config) fn listener_of(key: &str) -> Option<&str> {
    Some(key.strip_prefix(PREFIX)?.split_once('.')?.0)
}

/// Whether both the broker and the connector have this key, as Kafka's brokers and clients do.
pub(in crate::config) fn is_shared(key: &str) -> bool {
    SecurityConfig::is_key(key) && base(key).is_some()
}

/// The key that a variable's name spells, without the name's own prefix.
///
/// An underscore stands for a dot. In a listener's or a mechanism's name it may also stand for itself or for a hyphen,
/// which Apache's and Confluent's images write as two and three underscores.
pub(in crate::config) fn of_variable(name: &str) -> String {
    let dotted = name.to_ascii_lowercase().replace('_', ".");
    let Some(rest) = dotted.strip_prefix(PREFIX) else { return dotted };
    let rest = rest.replace("...", "-").replace("..", ".").replace("scram.sha.", "scram-sha-");
    let mut candidates =
        rest.match_indices('.').map(|(dot, _)| format!("{PREFIX}{}{}", rest[..dot].replace('.', "_"), &rest[dot..]));
    candidates.find(|key| BrokerConfig::is_security_key(key)).unwrap_or(dotted)
}
