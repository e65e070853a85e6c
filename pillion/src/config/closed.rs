//! The protocol of a listener that names none, and the defaults of one that asks for a login.
//!
//! Invariant: a listener is open only if its configuration says `PLAINTEXT`, or if it is on loopback and belongs to a command
//! for development. Beyond loopback no default is safe, because encryption needs a certificate.

use std::net::IpAddr;

use pillion_broker::SecurityProtocol;

use super::keys::listeners::base;
use super::keys::{ADVERTISED_LISTENERS, DEFAULT_LISTENER, LISTENERS, PROTOCOL_MAP};
use super::layers::{Origin, Setting, Settings};

const OPEN: &str = "PLAINTEXT";
const WITH_LOGIN: &str = "SASL_PLAINTEXT";
const PROTOCOLS: [&str; 4] = [OPEN, "SSL", WITH_LOGIN, "SASL_SSL"];
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const AUTHORIZER: &str = "authorizer.class.name";

/// The circumstances that decide the defaults.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Context {
    /// Whether the command is `pillion run`, or stands in for it.
    pub(super) is_production: bool,
    /// Whether a file or the variables of Kafka's apply, whose defaults keep their meaning.
    pub(super) has_kafka_settings: bool,
}

/// The protection that a broker has without having asked for it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DefaultLogins {
    /// The place where `listeners` is set, unless it has its default.
    pub(crate) listeners_origin: Option<String>,
    /// Whether a listener that names no protocol requires a login.
    pub(crate) closes_listener: bool,
    /// Whether SCRAM is the mechanism because none was chosen.
    pub(crate) chooses_mechanism: bool,
}

/// An entry of `listeners`.
struct Listener<'a> {
    /// `None` for a bare address.
    name: Option<&'a str>,
    address: &'a str,
    protocol: Option<&'a str>,
}

impl<'a> Listener<'a> {
    fn parse(text: &'a str, map: &'a str) -> Self {
        let (name, address) = text.split_once("://").map_or((None, text), |(name, address)| (Some(name), address));
        let mut mapped = map.split(',').filter_map(|entry| entry.split_once(':'));
        let mapped = mapped.find(|(key, _)| key.trim().eq_ignore_ascii_case(name.unwrap_or(OPEN)));
        let protocol = mapped.map(|(_, protocol)| protocol.trim()).or(name.filter(|name| PROTOCOLS.contains(name)));
        Self { name, address, protocol }
    }

    fn has(&self, protocol: &str) -> bool {
        self.protocol.is_some_and(|own| own.eq_ignore_ascii_case(protocol))
    }

    /// `None` if the address cannot be read.
    fn host(&self) -> Option<&str> {
        let (host, port) = self.address.split('=').next()?.rsplit_once(':')?;
        port.parse::<u16>().is_ok().then_some(host)
    }

    fn is_local(&self) -> bool {
        let host = self.host().unwrap_or_default();
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.to_canonical().is_loopback())
    }

    fn refusal(&self, origin: &Origin) -> String {
        let (shown, open, secured) = match self.name {
            Some(name) => {
                (name, format!("set {PROTOCOL_MAP}={name}:PLAINTEXT"), format!("set {PROTOCOL_MAP}={name}:SASL_SSL"))
            }
            None => {
                let address = self.address;
                (address, format!("write PLAINTEXT://{address}"), format!("write SASL_SSL://{address}"))
            }
        };
        format!(
            "{LISTENERS} ({origin}): other machines can reach {shown}, so it must name its protocol. For logins and \
             encryption, {secured}, with a certificate from `pillion security init DIRECTORY`. To let everyone on the network read \
             and send events, {open}"
        )
    }
}

/// Writes the defaults into `settings`, and adds a problem for each listener that has no safe one.
pub(super) fn apply(settings: &mut Settings, context: Context, problems: &mut Vec<String>) -> DefaultLogins {
    let default = Setting { value: DEFAULT_LISTENER.to_owned(), origin: Origin::Default };
    let given = settings.get(LISTENERS).unwrap_or(&default).clone();
    let map = settings.get(PROTOCOL_MAP).map(|setting| setting.value.clone()).unwrap_or_default();
    let entries = given.value.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let listeners = Vec::from_iter(entries.map(|entry| Listener::parse(entry, &map)));
    // The start fails with the address's own error.
    if listeners.iter().any(|listener| listener.host().is_none()) {
        return DefaultLogins::default();
    }
    let unnamed = Vec::from_iter(listeners.iter().filter(|listener| listener.protocol.is_none()));
    problems
        .extend(unnamed.iter().filter(|listener| !listener.is_local()).map(|listener| listener.refusal(&given.origin)));

    // A file of Kafka's may name the protocol only in the address that it advertises.
    let advertises_open = settings.get(ADVERTISED_LISTENERS).is_some_and(|it| it.value.starts_with("PLAINTEXT://"));
    let has_kafkas_default = context.has_kafka_settings && given.origin == Origin::Default && advertises_open;
    let has_open = has_kafkas_default || listeners.iter().any(|listener| listener.has(OPEN));
    let must_close = context.is_production && !has_open;
    let closes_listener = must_close && !unnamed.is_empty();
    if closes_listener {
        close(settings, &listeners, &given.origin, &map);
    }
    let is_set = |name: &str| settings.keys().any(|key| base(key) == Some(name));
    let has_sasl =
        closes_listener || listeners.iter().any(|listener| listener.has(WITH_LOGIN) || listener.has("SASL_SSL"));
    let chooses_mechanism = has_sasl && !is_set(MECHANISMS) && (closes_listener || !context.has_kafka_settings);
    let has_choice = is_set("ssl.client.auth") || settings.contains_key(AUTHORIZER) || context.has_kafka_settings;
    if must_close && !has_choice && !closes_listener && !chooses_mechanism && listeners.iter().any(|it| it.has("SSL")) {
        problems.push(format!(
            "{LISTENERS} ({}): the protocol {} encrypts, but asks nobody to log in. Use SASL_SSL, or set \
             ssl.client.auth=required. To let everyone read and send events, set ssl.client.auth=none",
            given.origin,
            SecurityProtocol::Ssl.name()
        ));
    }
    if chooses_mechanism {
        set_default(settings, MECHANISMS, "SCRAM-SHA-512,SCRAM-SHA-256");
    }
    // ACLs would lock out the clients of an open listener.
    if (closes_listener || chooses_mechanism) && !has_open {
        set_default(settings, AUTHORIZER, "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    }
    let listeners_origin = (given.origin != Origin::Default).then(|| given.origin.to_string());
    DefaultLogins { listeners_origin, closes_listener, chooses_mechanism }
}

/// Gives each listener without a protocol a login. A bare address also gets that protocol as its name.
fn close(settings: &mut Settings, listeners: &[Listener<'_>], origin: &Origin, map: &str) {
    let (mut entries, mut mapped) = (Vec::new(), Vec::from_iter(Some(map.to_owned()).filter(|map| !map.is_empty())));
    for Listener { name, address, protocol } in listeners {
        let default_name = if protocol.is_some() { OPEN } else { WITH_LOGIN };
        entries.push(format!("{}://{address}", name.unwrap_or(default_name)));
        mapped.extend(name.filter(|_| protocol.is_none()).map(|name| format!("{name}:{WITH_LOGIN}")));
    }
    settings.insert(LISTENERS, Setting { value: entries.join(","), origin: origin.clone() });
    if !mapped.is_empty() {
        let origin = settings.get(PROTOCOL_MAP).map_or(origin, |given| &given.origin).clone();
        settings.insert(PROTOCOL_MAP, Setting { value: mapped.join(","), origin });
    }
    let has_bare = listeners.iter().any(|listener| listener.name.is_none() && listener.protocol.is_none());
    if let Some(advertised) = settings.get_mut(ADVERTISED_LISTENERS).filter(|_| has_bare) {
        let renamed = |entry: &str| match entry.trim().split_once("://").unwrap_or((OPEN, entry.trim())) {
            (OPEN, address) if !address.is_empty() => format!("{WITH_LOGIN}://{address}"),
            _ => entry.to_owned(),
        };
        advertised.value = Vec::from_iter(advertised.value.split(',').map(renamed)).join(",");
    }
}

fn set_default(settings: &mut Settings, key: &'static str, value: &str) {
    settings.entry(key).or_insert_with(|| Setting { value: value.to_owned(), origin: Origin::Default });
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: Context = Context { is_production: true, has_kafka_settings: false };
    const BROKER: Context = Context { is_production: false, ..RUN };
    const KAFKA: Context = Context { has_kafka_settings: true, ..RUN };

    /// The listeners, the map and whether ACLs apply, or else the first problem.
    fn outcome(context: Context, given: &[(&'static str, &str)]) -> String {
        let setting = |value: &str| Setting { value: value.to_owned(), origin: Origin::Flag("flag".to_owned()) };
        let mut settings: Settings = given.iter().map(|(key, value)| (*key, setting(value))).collect();
        let mut problems = Vec::new();
        apply(&mut settings, context, &mut problems);
        let value = |key| settings.get(key).map_or("-", |setting| &setting.value);
        let shown = format!("{} {} {}", value(LISTENERS), value(PROTOCOL_MAP), settings.contains_key(AUTHORIZER));
        problems.into_iter().next().unwrap_or(shown)
    }

    #[test]
    fn only_production_closes_a_local_listener_without_a_protocol() {
        assert_eq!(outcome(RUN, &[]), "SASL_PLAINTEXT://127.0.0.1:9092 - true");
        assert_eq!(outcome(RUN, &[(LISTENERS, "APP://[::1]:1")]), "APP://[::1]:1 APP:SASL_PLAINTEXT true");
        assert_eq!(outcome(BROKER, &[]), "- - false");
        assert_eq!(outcome(KAFKA, &[]), "SASL_PLAINTEXT://127.0.0.1:9092 - true");
        assert_eq!(outcome(KAFKA, &[(ADVERTISED_LISTENERS, "PLAINTEXT://localhost:9092")]), "- - false");
    }

    #[test]
    fn a_named_open_listener_stays_open_and_has_no_acls() {
        assert_eq!(outcome(RUN, &[(LISTENERS, "PLAINTEXT://:1")]), "PLAINTEXT://:1 - false");
        let mapped = [(LISTENERS, "A://:1,localhost:2,SASL_SSL://:3"), (PROTOCOL_MAP, "A:PLAINTEXT")];
        assert_eq!(outcome(RUN, &mapped), "A://:1,localhost:2,SASL_SSL://:3 A:PLAINTEXT false");
    }

    #[test]
    fn a_listener_for_other_machines_must_name_its_protocol() {
        for context in [RUN, BROKER] {
            for listener in ["0.0.0.0:1", ":1", "[::]:1", "DOCKER://10.0.0.7:1=localhost:1", "broker:1"] {
                assert!(outcome(context, &[(LISTENERS, listener)]).contains("must name its protocol"), "{listener}");
            }
        }
    }

    #[test]
    fn encryption_alone_must_be_chosen() {
        assert!(outcome(RUN, &[(LISTENERS, "SSL://:1")]).contains("asks nobody to log in"));
        assert_eq!(outcome(RUN, &[(LISTENERS, "SSL://:1"), ("ssl.client.auth", "none")]), "SSL://:1 - false");
    }

    #[test]
    fn a_chosen_mechanism_does_not_turn_acls_on() {
        assert_eq!(outcome(RUN, &[(LISTENERS, "SASL_SSL://:1")]), "SASL_SSL://:1 - true");
        assert_eq!(outcome(RUN, &[(LISTENERS, "SASL_SSL://:1"), (MECHANISMS, "PLAIN")]), "SASL_SSL://:1 - false");
    }
}
