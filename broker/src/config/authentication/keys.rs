//! The table of TLS and SASL keys, and the prefixes that each may have.

use super::{LISTENER_PREFIX, protocol_map};
use crate::config::topic::ConfigKind;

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

/// A TLS or SASL setting.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SecurityKey {
    /// The key without a prefix.
    pub(crate) name: &'static str,
    value: Value,
    prefix: Prefix,
    /// Empty if there is none.
    pub(crate) default: &'static str,
    pub(crate) documentation: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Value {
    Text,
    Secret,
    List,
    Boolean,
    Number,
    Positive,
    Duration,
    ClientAuth,
    StoreType,
    ProtocolMap,
}

/// The most specific prefix that a key may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Prefix {
    Global,
    Listener,
    Mechanism,
}

pub(super) enum Lookup {
    Known(&'static SecurityKey),
    Ignored,
}

impl SecurityKey {
    pub(crate) fn is_secret(&self) -> bool {
        self.value == Value::Secret
    }

    pub(crate) fn kind(&self) -> ConfigKind {
        match self.value {
            Value::Text | Value::ClientAuth | Value::StoreType | Value::ProtocolMap => ConfigKind::Text,
            Value::Secret => ConfigKind::Password,
            Value::List => ConfigKind::List,
            Value::Boolean => ConfigKind::Boolean,
            Value::Number | Value::Positive => ConfigKind::Int,
            Value::Duration => ConfigKind::Long,
        }
    }

    pub(super) fn expected(&self) -> &'static str {
        match self.value {
            Value::Text | Value::Secret => "text",
            Value::List => "a comma-separated list",
            Value::Boolean => "true or false",
            Value::Number => "a whole number from 0 to 2147483647",
            Value::Positive => "a whole number from 1 to 2147483647",
            Value::Duration => "a number of at least 0",
            Value::ClientAuth => "none, requested or required",
            Value::StoreType => "PEM, PKCS12 or JKS",
            Value::ProtocolMap => {
                "NAME:PROTOCOL pairs, each name once, with the protocols PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
            }
        }
    }

    pub(super) fn accepts(&self, value: &str) -> bool {
        let is_one_of = |names: &[&str]| names.iter().any(|name| name.eq_ignore_ascii_case(value));
        match self.value {
            Value::Text | Value::Secret | Value::List => true,
            Value::Boolean => is_one_of(&["true", "false"]),
            Value::Number => value.parse::<i32>().is_ok_and(|number| number >= 0),
            Value::Positive => value.parse::<i32>().is_ok_and(|number| number > 0),
            Value::Duration => value.parse::<i64>().is_ok_and(|number| number >= 0),
            Value::ClientAuth => pillion_tls::ClientAuth::parse(value).is_some(),
            Value::StoreType => is_one_of(&["PEM", "PKCS12", "JKS"]),
            Value::ProtocolMap => protocol_map(value).is_some(),
        }
    }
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
    if let Some(row) = KEYS.iter().find(|row| row.name == name) {
        return (prefix <= row.prefix).then_some(Lookup::Known(row));
    }
    let matches = |ignored: &&str| name == *ignored || (ignored.ends_with('.') && name.starts_with(ignored));
    IGNORED.iter().any(matches).then_some(Lookup::Ignored)
}

const fn key(
    name: &'static str,
    value: Value,
    prefix: Prefix,
    default: &'static str,
    documentation: &'static str,
) -> SecurityKey {
    SecurityKey { name, value, prefix, default, documentation }
}

pub(super) static KEYS: &[SecurityKey] = &[
    key(
        PROTOCOL_MAP,
        Value::ProtocolMap,
        Prefix::Global,
        "",
        "the security protocol of each listener; a listener that is named after a protocol needs no entry",
    ),
    key(
        "ssl.keystore.location",
        Value::Text,
        Prefix::Listener,
        "",
        "the PEM or PKCS#12 file with the broker's certificate chain and private key; it is reloaded when it changes",
    ),
    key(
        "ssl.keystore.key.location",
        Value::Text,
        Prefix::Listener,
        "",
        "the PEM file with the private key, if it is not in ssl.keystore.location; it is reloaded when it changes",
    ),
    key("ssl.keystore.password", Value::Secret, Prefix::Listener, "", "the password of a PKCS#12 key store"),
    key("ssl.key.password", Value::Secret, Prefix::Listener, "", "the password of an encrypted private key"),
    key("ssl.keystore.key", Value::Secret, Prefix::Listener, "", "the private key as PEM text, instead of a file"),
    key(
        "ssl.keystore.certificate.chain",
        Value::Secret,
        Prefix::Listener,
        "",
        "the certificate chain as PEM text, instead of a file",
    ),
    key(
        "ssl.keystore.type",
        Value::StoreType,
        Prefix::Listener,
        "",
        "no effect: the format is detected from the content",
    ),
    key(
        "ssl.truststore.location",
        Value::Text,
        Prefix::Listener,
        "",
        "the PEM or PKCS#12 file with the CA certificates that issue client certificates; it is reloaded when it changes",
    ),
    key("ssl.truststore.password", Value::Secret, Prefix::Listener, "", "the password of a PKCS#12 trust store"),
    key(
        "ssl.truststore.certificates",
        Value::Secret,
        Prefix::Listener,
        "",
        "the CA certificates as PEM text, instead of a file",
    ),
    key(
        "ssl.truststore.type",
        Value::StoreType,
        Prefix::Listener,
        "",
        "no effect: the format is detected from the content",
    ),
    key(
        "ssl.client.auth",
        Value::ClientAuth,
        Prefix::Listener,
        "none",
        "whether clients must present a certificate; for a SASL_SSL listener, only the key with the listener's prefix applies",
    ),
    key(
        "ssl.principal.mapping.rules",
        Value::Text,
        Prefix::Listener,
        "DEFAULT",
        "the rules that turn a client certificate's subject into a user name, such as RULE:^CN=([^,]+).*$/$1/L,DEFAULT",
    ),
    key(
        "ssl.enabled.protocols",
        Value::List,
        Prefix::Listener,
        "TLSv1.2,TLSv1.3",
        "the TLS versions that clients may use",
    ),
    key(
        "ssl.cipher.suites",
        Value::List,
        Prefix::Listener,
        "",
        "the cipher suites that clients may use; by default, all that are supported",
    ),
    key(
        "sasl.enabled.mechanisms",
        Value::List,
        Prefix::Listener,
        "",
        "the SASL mechanisms: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER",
    ),
    key(
        "sasl.jaas.config",
        Value::Secret,
        Prefix::Mechanism,
        "",
        "a JAAS line, which applies only with a listener's and a mechanism's prefix; for PLAIN, its user_NAME options are the users",
    ),
    key(
        "sasl.scram.users",
        Value::Secret,
        Prefix::Global,
        "",
        "SCRAM users to create, as NAME=PASSWORD with commas between them; an entry is applied again only when its password changes",
    ),
    key(
        "sasl.scram.users.file",
        Value::Text,
        Prefix::Global,
        "",
        "a file of SCRAM users to create, with one NAME=PASSWORD per line",
    ),
    key(
        "sasl.oauthbearer.jwks.endpoint.url",
        Value::Text,
        Prefix::Mechanism,
        "",
        "the https, http or file URL of the key set (JWKS) that verifies tokens",
    ),
    key(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        Value::Positive,
        Prefix::Mechanism,
        "3600000",
        "the interval at which the key set is downloaded again",
    ),
    key("sasl.oauthbearer.expected.issuer", Value::Text, Prefix::Mechanism, "", "the required iss claim of tokens"),
    key(
        "sasl.oauthbearer.expected.audience",
        Value::List,
        Prefix::Mechanism,
        "",
        "the audiences of which a token's aud claim must contain one",
    ),
    key(
        "sasl.oauthbearer.allow.unverified.issuer",
        Value::Boolean,
        Prefix::Mechanism,
        "false",
        "whether sasl.oauthbearer.expected.issuer may be unset, which accepts any issuer",
    ),
    key(
        "sasl.oauthbearer.allow.unverified.audience",
        Value::Boolean,
        Prefix::Mechanism,
        "false",
        "whether sasl.oauthbearer.expected.audience may be unset, which accepts any audience",
    ),
    key(
        "sasl.oauthbearer.clock.skew.seconds",
        Value::Number,
        Prefix::Mechanism,
        "30",
        "the tolerance for a token's exp and nbf claims",
    ),
    key("sasl.oauthbearer.sub.claim.name", Value::Text, Prefix::Mechanism, "sub", "the claim that holds the user name"),
    key(
        "sasl.server.max.receive.size",
        Value::Positive,
        Prefix::Listener,
        "65536",
        "the largest SASL message, in bytes",
    ),
    key(
        "connections.max.reauth.ms",
        Value::Duration,
        Prefix::Mechanism,
        "0",
        "the time after which a SASL client must authenticate again (KIP-368); 0 for never, or when its token expires",
    ),
    key(
        "connection.failed.authentication.delay.ms",
        Value::Number,
        Prefix::Listener,
        "100",
        "the delay before a failed authentication is reported to the client",
    ),
    key(
        "connection.authentication.timeout.ms",
        Value::Positive,
        Prefix::Listener,
        "30000",
        "the time that a new connection has for the TLS handshake and SASL together",
    ),
    key(
        "sasl.server.callback.handler.class",
        Value::Text,
        Prefix::Mechanism,
        "",
        "only the names of Kafka's own handlers are accepted, except its unsecured token validator",
    ),
    key(
        "sasl.oauthbearer.jwt.validator.class",
        Value::Text,
        Prefix::Mechanism,
        "",
        "only the names of Kafka's DefaultJwtValidator and BrokerJwtValidator are accepted",
    ),
    key(
        "principal.builder.class",
        Value::Text,
        Prefix::Listener,
        "",
        "only the name of Kafka's DefaultKafkaPrincipalBuilder is accepted",
    ),
    key(
        "ssl.engine.factory.class",
        Value::Text,
        Prefix::Listener,
        "",
        "only the name of Kafka's DefaultSslEngineFactory is accepted",
    ),
    key(
        "ssl.provider",
        Value::Text,
        Prefix::Listener,
        "",
        "only SunJSSE is accepted, because Java security providers cannot be loaded",
    ),
];
