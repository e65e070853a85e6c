//! Finds the security settings that are valid, but do not do what they seem to do.

use pillion_tls::ClientAuth;

use super::bootstrap::Users;
use super::jaas;
use super::plain::{VARIABLE, has_variable};
use crate::config::authentication::ScopedSettings;
use crate::config::{BrokerConfig, SecurityProtocol};

const CLIENT_AUTH: &str = "ssl.client.auth";
const JAAS: &str = "sasl.jaas.config";

/// Describes each such setting and its fix, without secrets. It reads the users file, so it blocks.
#[must_use]
pub fn security_warnings(config: &BrokerConfig) -> Vec<String> {
    let mut warnings = Users::load(config).map(|users| users.warnings).unwrap_or_default();
    for principal in &config.authorization.super_users {
        warnings.extend(
            mistake(principal).map(|fix| format!("super.users: `{principal}` probably matches no user; {fix}")),
        );
    }
    let scoped = |name: &str| Some((config.security_protocol(name)?, config.authentication.of_listener(name)));
    let listeners: Vec<_> = config.listeners.iter().filter_map(|listener| scoped(&listener.name)).collect();
    for (_, settings) in listeners.iter().filter(|(protocol, _)| *protocol == SecurityProtocol::SaslSsl) {
        let common = settings.get(CLIENT_AUTH).filter(|value| !value.eq_ignore_ascii_case("none"));
        if let Some(value) = common.filter(|_| settings.own(CLIENT_AUTH).is_none()) {
            warnings.push(format!(
                "{CLIENT_AUTH}={value} has no effect on a SASL_SSL listener, as in Kafka, so its clients need no \
                 certificate. Set {} to {value} or none",
                settings.own_key(CLIENT_AUTH)
            ));
        }
    }
    for (_, settings) in listeners.iter().filter(|(protocol, _)| protocol.uses_sasl()) {
        let is_enabled = settings.list("sasl.enabled.mechanisms").iter().any(|it| it.eq_ignore_ascii_case("PLAIN"));
        let settings = settings.of_mechanism("PLAIN");
        let Some((key, line)) = settings.entry(JAAS).filter(|_| is_enabled) else { continue };
        let options = jaas::parse(line).unwrap_or_default().into_iter().flat_map(|module| module.options);
        let doubtful = options.filter(|(name, password)| name.starts_with("user_") && has_variable(password));
        warnings.extend(doubtful.map(|(name, _)| format!("{key}, {name}: {VARIABLE}")));
    }
    for (key, row, _) in config.authentication.given() {
        let cause = unused(key, row.name, &listeners);
        warnings.extend(cause.map(|cause| format!("{key} has no effect: {cause}, or remove it")));
    }
    warnings
}

/// The fix for an entry of `super.users` that Kafka accepts too, and that is unlikely to be anyone's principal.
fn mistake(principal: &str) -> Option<&'static str> {
    let Some(name) = principal.strip_prefix("User:") else {
        return Some("start it with User:, in exactly this spelling and without quotes");
    };
    // A certificate's subject has commas, and an equals sign in each part.
    let is_list = name.to_ascii_lowercase().contains("user:") || (name.contains(',') && !name.contains('='));
    Some(match name {
        _ if is_list => "separate the users with semicolons, as in User:a;User:b",
        "" | "*" => "name each user, because there are no wildcards here",
        _ if name.contains(" #") => "put the comment on a line of its own",
        _ if name.starts_with([' ', '"', '\'']) => "remove the spaces and quotes around the name",
        _ if name.replace("\\, ", "").contains(", ") => "write a certificate's subject without spaces after its commas",
        _ => return None,
    })
}

/// The reason why no listener uses `key`, whose name without prefixes is `name`. A key for a protocol that no listener
/// has is left to the caller, which knows where it was set.
fn unused(key: &str, name: &str, listeners: &[(SecurityProtocol, ScopedSettings<'_>)]) -> Option<&'static str> {
    let is_for_tls = name.starts_with("ssl.");
    let scope = |settings: &ScopedSettings<'_>| {
        let prefix = settings.own_key("");
        if key == name { Some("") } else { key.strip_suffix(name)?.strip_prefix(&prefix) }
    };
    let has_protocol = |protocol: SecurityProtocol| if is_for_tls { protocol.uses_tls() } else { protocol.uses_sasl() };
    let affected = listeners.iter().filter(|(protocol, settings)| has_protocol(*protocol) && scope(settings).is_some());
    let affected: Vec<_> = affected.collect();
    let first = &affected.first()?.1;
    let mechanism = scope(first)?.trim_end_matches('.');
    let value = first.of_mechanism(mechanism).entry(name)?.1;
    let is_enabled = |mechanism: &str| {
        let mut enabled = affected.iter().flat_map(|(_, settings)| settings.list("sasl.enabled.mechanisms"));
        enabled.any(|enabled| enabled.eq_ignore_ascii_case(mechanism))
    };
    let has_certificates = || affected.iter().any(|(protocol, it)| it.client_auth(*protocol) != ClientAuth::None);
    match name {
        "ssl.principal.mapping.rules" if value != "DEFAULT" && !has_certificates() => {
            Some("no listener asks clients for a certificate. Set ssl.client.auth")
        }
        JAAS if mechanism.is_empty() => {
            Some("as in Kafka, it needs a prefix. Write listener.name.LISTENER.MECHANISM.sasl.jaas.config")
        }
        "sasl.oauthbearer.jwks.endpoint.url" if !is_enabled("OAUTHBEARER") => {
            Some("OAUTHBEARER is not enabled. Add it to sasl.enabled.mechanisms")
        }
        "connections.max.reauth.ms" if !mechanism.is_empty() && !is_enabled(mechanism) => {
            Some("its mechanism is not enabled. Add it to sasl.enabled.mechanisms")
        }
        _ => None,
    }
}
