//! The broker's TLS and SASL settings: which keys are the broker's, and whether each of them protects a listener.
//!
//! Invariant: a setting that asks for a protection is either in effect, or named in a problem or a warning.

use pillion_broker::{BrokerConfig, ListenerConfig, SecurityProtocol, security_warnings};

use super::kafka;
use super::keys::listeners::{base, is_shared, listener_of};
use super::keys::{self, PROTOCOL_MAP, SECURITY_PROTOCOL};
use super::layers::{Origin, Said, Setting, Settings};

const AUTHORIZER: &str = "authorizer.class.name";

/// The name and the protocol of each listener. A listener whose protocol is unclear is left to the broker to refuse.
pub(super) fn protocols(settings: &Settings) -> Vec<(String, SecurityProtocol)> {
    let list = settings.get(keys::LISTENERS).map_or(keys::DEFAULT_LISTENER, |setting| &setting.value);
    let mut config = BrokerConfig::new("", "");
    let listener = |text: &str| {
        let name = text.trim().split_once("://").map_or("PLAINTEXT", |(name, _)| name).to_owned();
        ListenerConfig { name, bind: String::new(), advertised: None }
    };
    config.listeners = list.split(',').filter(|text| !text.trim().is_empty()).map(listener).collect();
    // An invalid map is reported when the broker's settings are read.
    let _ = settings.get(PROTOCOL_MAP).map(|map| config.set(PROTOCOL_MAP, &map.value));
    protocols_of(&config)
}

fn protocols_of(config: &BrokerConfig) -> Vec<(String, SecurityProtocol)> {
    let of = |listener: &ListenerConfig| Some((listener.name.clone(), config.security_protocol(&listener.name)?));
    config.listeners.iter().filter_map(of).collect()
}

fn is_any_secured(protocols: &[(String, SecurityProtocol)]) -> bool {
    protocols.iter().any(|(_, protocol)| *protocol != SecurityProtocol::Plaintext)
}

/// Whether the broker checks ACLs.
pub(crate) fn has_authorizer(config: &BrokerConfig) -> bool {
    config.settings().iter().any(|(key, value)| *key == AUTHORIZER && !value.is_empty())
}

/// Gives the top-level keys that both have to the broker if it has a secured listener; otherwise they stay the
/// connectors'. Returns a warning if that takes them from a connector that may have needed them.
pub(super) fn assign_shared_keys(said: &mut Said) -> Option<String> {
    if !is_any_secured(&protocols(&said.plain)) {
        return None;
    }
    let is_moved =
        |key: &&str, setting: &mut Setting| is_shared(key) && !matches!(setting.origin, Origin::Debezium { .. });
    let moved: Settings = said.plain.extract_if(.., is_moved).collect();
    let names = moved.keys().copied().collect::<Vec<_>>().join(", ");
    for (key, setting) in moved {
        // A variable of Kafka's takes precedence over the file only.
        if !matches!(setting.origin, Origin::File(_)) || !said.of_broker.contains_key(key) {
            said.of_broker.insert(key, setting);
        }
    }
    let is_client = |settings: &Settings| settings.contains_key(SECURITY_PROTOCOL);
    (!names.is_empty() && said.named.values().chain([&said.plain]).any(is_client)).then(|| {
        format!(
            "these keys apply to the broker's listeners and not to connectors: {names}. For a connector, use \
             ssl.ca.location, ssl.certificate.location and sasl.username, or a [connector.NAME] section"
        )
    })
}

/// Applies the security settings to a broker's configuration, and checks them.
pub(super) struct BrokerSecurity<'a> {
    pub(super) plain: &'a Settings,
    /// The broker's values of the keys that the connector has too.
    pub(super) of_broker: &'a Settings,
    /// Whether a connector may use those keys, if they are among the plain ones.
    pub(super) has_client: bool,
    /// Whether Kafka's settings secure a controller's listener, which explains keys that no other listener uses.
    pub(super) has_secured_controller: bool,
    pub(super) problems: &'a mut Vec<String>,
    pub(super) warnings: &'a mut Vec<String>,
}

impl BrokerSecurity<'_> {
    /// Call it when `config` has all other settings. It reads the certificates and keys.
    pub(super) fn apply(mut self, config: &mut BrokerConfig) {
        let own = self.plain.iter().filter(|(key, _)| base(key).is_some() && !is_shared(key));
        let given: Vec<(&str, &Setting)> = own.chain(self.of_broker).map(|(key, setting)| (*key, setting)).collect();
        let other_problems = self.problems.len();
        for (key, setting) in &given {
            if let Err(error) = config.set(key, &setting.value) {
                self.problems.push(format!("{error} ({})", setting.origin));
            }
        }
        let protocols = protocols_of(config);
        if protocols.len() == config.listeners.len() {
            for (key, setting) in given.iter().filter(|(key, setting)| asks_for_protection(key, &setting.value)) {
                self.check_use(key, setting, &protocols, has_authorizer(config));
            }
        }
        self.check_unclaimed();
        self.check_authorizer(config);
        self.warnings.extend(security_warnings(config));
        // After a problem with these settings, the broker would only repeat it.
        if self.problems.len() == other_problems
            && let Err(error) = config.validate_security()
        {
            let origin = self.plain.get(PROTOCOL_MAP).or(self.plain.get(keys::LISTENERS));
            self.problems.push(match origin.filter(|setting| setting.origin != Origin::Default) {
                Some(Setting { origin, .. }) => format!("the listeners of {origin} cannot be secured: {error}"),
                None => error.to_string(),
            });
        }
    }

    /// Reports a setting that no listener uses.
    fn check_use(&mut self, key: &str, setting: &Setting, protocols: &[(String, SecurityProtocol)], has_acls: bool) {
        let (name, listener) = (base(key).unwrap_or(key), listener_of(key));
        let mut affected = protocols.to_vec();
        affected.retain(|(own, _)| listener.is_none_or(|listener| listener.eq_ignore_ascii_case(own)));
        let (is_used, wanted): (fn(SecurityProtocol) -> bool, _) = match name {
            _ if name.starts_with("ssl.") => (SecurityProtocol::uses_tls, "SSL or SASL_SSL"),
            // The console's users need no listener.
            _ if name.starts_with("sasl.scram.users") && (has_acls || is_any_secured(protocols)) => return,
            _ if name.starts_with("sasl.") || name == "connections.max.reauth.ms" => {
                (SecurityProtocol::uses_sasl, "SASL_SSL or SASL_PLAINTEXT")
            }
            _ => (|protocol| protocol != SecurityProtocol::Plaintext, "TLS or SASL"),
        };
        let origin = &setting.origin;
        if affected.iter().any(|(_, protocol)| is_used(*protocol)) {
            return;
        }
        let cause = match listener {
            Some(listener) if affected.is_empty() => format!("there is no listener {}", listener.to_uppercase()),
            Some(listener) => format!("listener {} does not use {wanted}", listener.to_uppercase()),
            None => format!("no listener uses {wanted}"),
        };
        let message =
            format!("{key} ({origin}) has no effect: {cause}. Check listeners and {PROTOCOL_MAP}, or remove it");
        // A login by default is no sign that the user has thought about the listener's protocol.
        let is_chosen = self.plain.get(AUTHORIZER).is_none_or(|setting| setting.origin != Origin::Default);
        let is_plausible =
            (is_any_secured(&affected) && is_chosen) || (listener.is_none() && self.has_secured_controller);
        if is_plausible { self.warnings.push(message) } else { self.problems.push(message) }
    }

    /// Reports the shared keys that neither a listener nor a connector takes.
    fn check_unclaimed(&mut self) {
        for (key, Setting { origin, .. }) in self.plain.iter().filter(|(key, _)| is_shared(key) && !self.has_client) {
            let message =
                format!("{key} ({origin}) has no effect: no listener uses TLS or SASL. Check listeners, or remove it");
            // A file or the environment may also serve another command.
            if matches!(origin, Origin::Flag(_)) { self.problems.push(message) } else { self.warnings.push(message) }
        }
    }

    fn check_authorizer(&mut self, config: &BrokerConfig) {
        for key in ["super.users", "allow.everyone.if.no.acl.found"].into_iter().filter(|_| !has_authorizer(config)) {
            if let Some(setting) = self.plain.get(key).filter(|setting| !kafka::asks_for_nothing(key, &setting.value)) {
                self.problems.push(format!(
                    "{key} ({}) has no effect without an authorizer; set \
                     {AUTHORIZER}=org.apache.kafka.metadata.authorizer.StandardAuthorizer, or remove it",
                    setting.origin
                ));
            }
        }
    }
}

/// Whether a key has a value other than Kafka's default, and is more than a description of other settings.
fn asks_for_protection(key: &str, value: &str) -> bool {
    let name = base(key).unwrap_or(key);
    name != PROTOCOL_MAP && !name.ends_with(".type") && !kafka::asks_for_nothing(name, value.trim())
}

#[cfg(test)]
mod tests;
