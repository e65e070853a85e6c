//! The table of TLS and SASL keys, and the prefixes that each may have.

use std::sync::LazyLock;

use pillion_settings::{
    Description, Form, Kind, Parser, Setting, at_least, boolean, choice_in_any_case, number, password, text,
};

use self::Prefix::{Global, Listener, Mechanism};
use super::{LISTENER_PREFIX, protocol_map};
use crate::config::rows::INT_MAX;

pub(crate) const PROTOCOL_MAP: &str = "listener.security.protocol.map";

/// The mechanisms whose names can follow a listener's prefix.
const MECHANISM_PREFIXES: [&str; 5] = ["plain.", "scram-sha-256.", "scram-sha-512.", "oauthbearer.", "gssapi."];

/// Kafka's keys that have no effect: they configure a broker's connections to other brokers, Kerberos or Java itself.
/// An entry that ends with a dot stands for every key that starts with it.
const IGNORED: &[&str] = &[
    "sasl.client.callback.handler.class",
    "sasl.kerberos.",
    "sasl.login.",
    "sasl.mechanism.controller.protocol",
    "sasl.mechanism.inter.broker.protocol",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.client.credentials.",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.jwks.endpoint.retry.",
    "sasl.oauthbearer.jwt.retriever.class",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.scope.claim.name",
    "sasl.oauthbearer.token.endpoint.url",
    "security.inter.broker.protocol",
    "ssl.allow.dn.changes",
    "ssl.allow.san.changes",
    "ssl.endpoint.identification.algorithm",
    "ssl.keymanager.algorithm",
    "ssl.protocol",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
];

/// A TLS or SASL setting, named without a prefix.
pub(crate) type SecurityKey = Description;

/// The most specific prefix that a key may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Prefix {
    Global,
    Listener,
    Mechanism,
}

pub(super) enum Lookup {
    Known(&'static Setting<()>),
    Ignored,
}

/// Looks up a key that may have a prefix.
pub(super) fn find(key: &str) -> Option<Lookup> {
    let (prefix, name) = match key.strip_prefix(LISTENER_PREFIX) {
        None => (Prefix::Global, key),
        Some(rest) => {
            let (_listener, rest) = rest.split_once('.')?;
            let name = MECHANISM_PREFIXES.iter().find_map(|mechanism| rest.strip_prefix(mechanism));
            name.map_or((Prefix::Listener, rest), |name| (Prefix::Mechanism, name))
        }
    };
    if let Some((most_specific, row)) = KEYS.iter().find(|(_, row)| row.name == name) {
        return (prefix <= *most_specific).then_some(Lookup::Known(row));
    }
    let matches = |ignored: &&str| name == *ignored || (ignored.ends_with('.') && name.starts_with(ignored));
    IGNORED.iter().any(matches).then_some(Lookup::Ignored)
}

type Row = (Prefix, Setting<()>);

fn key<T: 'static>(
    name: &'static str,
    prefix: Prefix,
    parser: Parser<T>,
    default: &'static str,
    purpose: &'static str,
) -> Row {
    (prefix, Setting::checked(name, parser, default, purpose))
}

fn any() -> Parser<String> {
    text("text")
}

fn list() -> Parser<String> {
    text("a comma-separated list").kind(Kind::List)
}

fn int(min: i128) -> Parser<i32> {
    number(min..=INT_MAX)
}

fn store_type() -> Parser<()> {
    choice_in_any_case(&[("PEM", ()), ("PKCS12", ()), ("JKS", ())])
}

const PROTOCOLS: &str =
    "NAME:PROTOCOL pairs, each name once, with the protocols PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";

/// The broker's TLS and SASL settings, without prefixes.
pub fn security_settings() -> impl Iterator<Item = &'static Description> {
    KEYS.iter().map(|(_, row)| &**row)
}

#[rustfmt::skip]
static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    key(PROTOCOL_MAP, Global, text(PROTOCOLS).matching(|map| protocol_map(map).is_some()).form(Form::List(',')), "",
        "the security protocol of each listener; a listener that is named after a protocol needs no entry"),
    key("ssl.keystore.location", Listener, any().form(Form::Path), "",
        "the PEM or PKCS#12 file with the broker's certificate chain and private key; it is reloaded when it changes"),
    key("ssl.keystore.key.location", Listener, any().form(Form::Path), "",
        "the PEM file with the private key, if it is not in ssl.keystore.location; it is reloaded when it changes"),
    key("ssl.keystore.password", Listener, password("text"), "", "the password of a PKCS#12 key store"),
    key("ssl.key.password", Listener, password("text"), "", "the password of an encrypted private key"),
    key("ssl.keystore.key", Listener, password("text"), "", "the private key as PEM text, instead of a file"),
    key("ssl.keystore.certificate.chain", Listener, password("text"), "",
        "the certificate chain as PEM text, instead of a file"),
    key("ssl.keystore.type", Listener, store_type(), "", "no effect: the format is detected from the content"),
    key("ssl.truststore.location", Listener, any().form(Form::Path), "",
        "the PEM or PKCS#12 file with the CA certificates that issue client certificates; it is reloaded when it changes"),
    key("ssl.truststore.password", Listener, password("text"), "", "the password of a PKCS#12 trust store"),
    key("ssl.truststore.certificates", Listener, password("text"), "",
        "the CA certificates as PEM text, instead of a file"),
    key("ssl.truststore.type", Listener, store_type(), "", "no effect: the format is detected from the content"),
    key("ssl.client.auth", Listener, Parser::new(Kind::Text, "none, requested or required", pillion_tls::ClientAuth::parse), "none",
        "whether clients must present a certificate; for a SASL_SSL listener, only the key with the listener's prefix applies"),
    key("ssl.principal.mapping.rules", Listener, any().form(Form::List(',')), "DEFAULT",
        "the rules that turn a client certificate's subject into a user name, such as RULE:^CN=([^,]+).*$/$1/L,DEFAULT"),
    key("ssl.enabled.protocols", Listener, list(), "TLSv1.2,TLSv1.3", "the TLS versions that clients may use"),
    key("ssl.cipher.suites", Listener, list(), "",
        "the cipher suites that clients may use; by default, all that are supported"),
    key("sasl.enabled.mechanisms", Listener, list(), "",
        "the SASL mechanisms: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER"),
    key("sasl.jaas.config", Mechanism, password("text"), "",
        "a JAAS line, which applies only with a listener's and a mechanism's prefix; for PLAIN, its user_NAME options are the users"),
    key("sasl.scram.users", Global, password("text").form(Form::List(',')), "",
        "SCRAM users to create, as NAME=PASSWORD with commas between them; an entry is applied again only when its password changes"),
    key("sasl.scram.users.file", Global, any().form(Form::Path), "",
        "a file of SCRAM users to create, with one NAME=PASSWORD per line"),
    key("sasl.oauthbearer.jwks.endpoint.url", Mechanism, any(), "",
        "the https, http or file URL of the key set (JWKS) that verifies tokens"),
    key("sasl.oauthbearer.jwks.endpoint.refresh.ms", Mechanism, int(1), "3600000",
        "the interval at which the key set is downloaded again"),
    key("sasl.oauthbearer.expected.issuer", Mechanism, any(), "", "the required iss claim of tokens"),
    key("sasl.oauthbearer.expected.audience", Mechanism, list(), "",
        "the audiences of which a token's aud claim must contain one"),
    key("sasl.oauthbearer.allow.unverified.issuer", Mechanism, boolean(), "false",
        "whether sasl.oauthbearer.expected.issuer may be unset, which accepts any issuer"),
    key("sasl.oauthbearer.allow.unverified.audience", Mechanism, boolean(), "false",
        "whether sasl.oauthbearer.expected.audience may be unset, which accepts any audience"),
    key("sasl.oauthbearer.clock.skew.seconds", Mechanism, int(0), "30",
        "the tolerance for a token's exp and nbf claims"),
    key("sasl.oauthbearer.sub.claim.name", Mechanism, any(), "sub", "the claim that holds the user name"),
    key("sasl.server.max.receive.size", Listener, int(1), "65536", "the largest SASL message, in bytes"),
    key("connections.max.reauth.ms", Mechanism, at_least::<i64>(Kind::Long, 0).expecting("a number of at least 0"), "0",
        "the time after which a SASL client must authenticate again (KIP-368); 0 for never, or when its token expires"),
    key("connection.failed.authentication.delay.ms", Listener, int(0), "100",
        "the delay before a failed authentication is reported to the client"),
    key("connection.authentication.timeout.ms", Listener, int(1), "30000",
        "the time that a new connection has for the TLS handshake and SASL together"),
    key("sasl.server.callback.handler.class", Mechanism, any(), "",
        "only the names of Kafka's own handlers are accepted, except its unsecured token validator"),
    key("sasl.oauthbearer.jwt.validator.class", Mechanism, any(), "",
        "only the names of Kafka's DefaultJwtValidator and BrokerJwtValidator are accepted"),
    key("principal.builder.class", Listener, any(), "",
        "only the name of Kafka's DefaultKafkaPrincipalBuilder is accepted"),
    key("ssl.engine.factory.class", Listener, any(), "",
        "only the name of Kafka's DefaultSslEngineFactory is accepted"),
    key("ssl.provider", Listener, any(), "",
        "only SunJSSE is accepted, because Java security providers cannot be loaded"),
]);
