//! Keys of TLS and SASL towards the cluster, for the connector and, in a properties file, for the tools.

use super::{Change, Key, Part};

/// One row; all of them take effect with the next start.
const fn key(name: &'static str, kind: &'static str, expected: &'static str, purpose: &'static str) -> Key {
    Key { name, part: Part::Connector, kind, expected, default: None, change: Change::AtStart, purpose }
}

const PEM_FILE: &str = "a PEM file";
const STORE_FILE: &str = "a PEM or PKCS#12 file";
const STORE_TYPE: &str = "PEM or PKCS12";
const PEM_TEXT: &str = "PEM text";

/// The rows, in the order of the client's list.
pub(super) const KEYS: &[Key] = &[
    Key {
        default: Some("PLAINTEXT"),
        ..key(
            "security.protocol",
            "text",
            "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
            "the protocol that the connector uses to connect to the cluster",
        )
    },
    key("sasl.mechanism", "text", "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER", "the SASL mechanism"),
    key("sasl.mechanisms", "text", "as sasl.mechanism", "librdkafka's name for sasl.mechanism"),
    key("sasl.username", "text", "a name", "the SASL user name"),
    key(
        "sasl.password",
        "password",
        "a password",
        "the SASL password; prefer a file or the environment to the command line",
    ),
    key(
        "sasl.jaas.config",
        "password",
        "a JAAS line for PLAIN, SCRAM or OAUTHBEARER",
        "the Java client's alternative to sasl.username and sasl.password, or to the OAuth client's keys",
    ),
    key(
        "ssl.ca.location",
        "text",
        PEM_FILE,
        "the CA certificates used to verify the brokers' certificates; default: the system's CA certificates",
    ),
    key("ssl.ca.pem", "text", PEM_TEXT, "the content of ssl.ca.location as text"),
    key("ssl.truststore.location", "text", STORE_FILE, "Java's name for ssl.ca.location"),
    key("ssl.truststore.certificates", "text", PEM_TEXT, "Java's name for ssl.ca.pem"),
    key("ssl.truststore.type", "text", STORE_TYPE, "the format of the truststore; it is detected from the content"),
    key(
        "ssl.certificate.location",
        "text",
        PEM_FILE,
        "the connector's client certificate, if the cluster requires one",
    ),
    key("ssl.certificate.pem", "text", PEM_TEXT, "the content of ssl.certificate.location as text"),
    key("ssl.key.location", "text", PEM_FILE, "the private key for the client certificate"),
    key("ssl.key.pem", "password", PEM_TEXT, "the content of ssl.key.location as text"),
    key(
        "ssl.keystore.location",
        "text",
        STORE_FILE,
        "Java's name for a file with both the client certificate and its key",
    ),
    key("ssl.keystore.certificate.chain", "text", PEM_TEXT, "Java's name for ssl.certificate.pem"),
    key("ssl.keystore.key", "password", PEM_TEXT, "Java's name for ssl.key.pem"),
    key("ssl.keystore.type", "text", STORE_TYPE, "the format of the keystore; it is detected from the content"),
    Key {
        default: Some("https"),
        ..key(
            "ssl.endpoint.identification.algorithm",
            "text",
            "https, none or empty",
            "whether a broker's certificate must match its host name; none or an empty value turns the check off",
        )
    },
    key("ssl.key.password", "password", "a password", "the password of an encrypted PEM key"),
    key("ssl.keystore.password", "password", "a password", "the password of a PKCS#12 keystore"),
    key("ssl.truststore.password", "password", "a password", "the password of a PKCS#12 truststore"),
    key("sasl.oauthbearer.method", "text", "oidc or default", "librdkafka's choice of token source; it has no effect"),
    key(
        "sasl.oauthbearer.token.endpoint.url",
        "text",
        "an https://, http:// or file:/// URL",
        "the OAuth token endpoint for the client credentials grant, or a file that holds a token",
    ),
    key("sasl.oauthbearer.client.id", "text", "an id", "the OAuth client id"),
    key("sasl.oauthbearer.client.secret", "password", "a secret", "the OAuth client secret"),
    key("sasl.oauthbearer.client.credentials.client.id", "text", "an id", "Java's name for sasl.oauthbearer.client.id"),
    key(
        "sasl.oauthbearer.client.credentials.client.secret",
        "password",
        "a secret",
        "Java's name for sasl.oauthbearer.client.secret",
    ),
    key("sasl.oauthbearer.scope", "text", "scopes separated by spaces", "the scope that is requested for a token"),
    key(
        "sasl.oauthbearer.extensions",
        "text",
        "NAME=VALUE pairs separated by commas",
        "SASL extensions, such as Confluent Cloud's logicalCluster and identityPoolId",
    ),
    key(
        "sasl.oauthbearer.token.command",
        "password",
        "a program and its arguments",
        "a command that prints a token, such as an Amazon MSK IAM signer; it runs without a shell and takes precedence over the token endpoint",
    ),
    key(
        "https.ca.location",
        "text",
        STORE_FILE,
        "the CA certificates used to verify the token endpoint; default: the system's CA certificates",
    ),
];
