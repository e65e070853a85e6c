//! The table of a client's TLS and SASL settings. Values are taken as they are, with their whitespace.

use pillion_settings::Kind::{self, Password, Text};
use pillion_settings::{Description, Field, Form, Parser, Setting, Table, choice_in_any_case, field, password, text};
use pillion_tls::Source;

use super::jaas::{self, Login};
use super::{Mechanism, SaslMechanism, Secret, SecurityConfig, SecurityError, SecurityProtocol, oauth};

const MECHANISMS: &str = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER";
const PEM_FILE: &str = "a PEM file";
pub(super) const STORE_FILE: &str = "a PEM or PKCS#12 file";

type Row = Setting<SecurityConfig, SecurityError>;
type SourceField = Field<SecurityConfig, Option<Source>>;

#[rustfmt::skip]
pub(super) static SETTINGS: Table<SecurityConfig, SecurityError> = Table::new(|| [vec![
    Row::new("security.protocol", protocol(), "PLAINTEXT", field!(protocol),
        "the protocol that the connector uses to connect to the cluster"),
    Row::custom("sasl.mechanism", text(MECHANISMS).verbatim(), "", set_mechanism, "the SASL mechanism"),
    Row::custom("sasl.mechanisms", text("as sasl.mechanism").verbatim(), "", set_mechanism,
        "librdkafka's name for sasl.mechanism"),
    Row::new("sasl.username", text("a name").verbatim().optional(), "", field!(username), "the SASL user name"),
    Row::new("sasl.password", secret().optional(), "", field!(password),
        "the SASL password; prefer a file or the environment to the command line"),
    Row::custom("sasl.jaas.config", password("a JAAS line for PLAIN, SCRAM or OAUTHBEARER").verbatim(), "", set_jaas,
        "the Java client's alternative to sasl.username and sasl.password, or to the OAuth client's keys"),
    file("ssl.ca.location", PEM_FILE, field!(authorities),
        "the CA certificates used to verify the brokers' certificates; default: the system's CA certificates"),
    pem("ssl.ca.pem", Text, field!(authorities), "the content of ssl.ca.location as text"),
    file("ssl.truststore.location", STORE_FILE, field!(authorities), "Java's name for ssl.ca.location"),
    pem("ssl.truststore.certificates", Text, field!(authorities), "Java's name for ssl.ca.pem"),
    Row::checked("ssl.truststore.type", store_type(), "",
        "the format of the truststore; it is detected from the content"),
    file("ssl.certificate.location", PEM_FILE, field!(certificate),
        "the connector's client certificate, if the cluster requires one"),
    pem("ssl.certificate.pem", Text, field!(certificate), "the content of ssl.certificate.location as text"),
    file("ssl.key.location", PEM_FILE, field!(key), "the private key for the client certificate"),
    pem("ssl.key.pem", Password, field!(key), "the content of ssl.key.location as text"),
    Row::custom("ssl.keystore.location", text(STORE_FILE).verbatim().form(Form::Path), "", set_key_store,
        "Java's name for a file with both the client certificate and its key"),
    pem("ssl.keystore.certificate.chain", Text, field!(certificate), "Java's name for ssl.certificate.pem"),
    pem("ssl.keystore.key", Password, field!(key), "Java's name for ssl.key.pem"),
    Row::checked("ssl.keystore.type", store_type(), "", "the format of the keystore; it is detected from the content"),
    Row::new("ssl.endpoint.identification.algorithm", identification(), "https", field!(verifies_host_name),
        "whether a broker's certificate must match its host name; none or an empty value turns the check off"),
    Row::new("ssl.key.password", secret().or_none(""), "", field!(key_password),
        "the password of an encrypted PEM key"),
    Row::new("ssl.keystore.password", secret().or_none(""), "", field!(key_store_password),
        "the password of a PKCS#12 keystore"),
    Row::new("ssl.truststore.password", secret().or_none(""), "", field!(trust_store_password),
        "the password of a PKCS#12 truststore"),
], oauth::SETTINGS.nested(field!(oauth))].into_iter().flatten().collect());

/// The settings of [`SecurityConfig`].
pub fn security_settings() -> impl Iterator<Item = &'static Description> {
    SETTINGS.descriptions()
}

fn file(name: &'static str, expected: &str, field: SourceField, documentation: &'static str) -> Row {
    let parser = Parser::new(Text, expected, move |path| Some(Source::file(name, path)));
    Row::new(name, parser.form(Form::Path).verbatim().optional(), "", field, documentation)
}

fn pem(name: &'static str, kind: Kind, field: SourceField, documentation: &'static str) -> Row {
    let parser = Parser::new(kind, "PEM text", move |text| Some(Source::inline(name, text)));
    Row::new(name, parser.verbatim().optional(), "", field, documentation)
}

fn secret() -> Parser<Secret> {
    password("a password").verbatim().map(|text| Secret::new(&text))
}

fn protocol() -> Parser<SecurityProtocol> {
    use SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};
    choice_in_any_case(&[Plaintext, Ssl, SaslPlaintext, SaslSsl].map(|protocol| (protocol.name(), protocol))).verbatim()
}

/// The format is detected from the content. Java also reads PKCS#12 files under the type JKS.
fn store_type() -> Parser<()> {
    choice_in_any_case(&[("PEM", ()), ("PKCS12", ()), ("JKS", ())]).expecting("PEM or PKCS12").verbatim()
}

fn identification() -> Parser<bool> {
    let parser = choice_in_any_case(&[("https", true), ("none", false), ("", false)]).verbatim();
    parser.expecting("https, none or empty").reporting("https, or none to skip host name verification")
}

fn set_mechanism(config: &mut SecurityConfig, key: &'static str, value: String) -> Result<(), SecurityError> {
    use SaslMechanism::{Plain, ScramSha256, ScramSha512};
    let expected = match value.eq_ignore_ascii_case("AWS_MSK_IAM") {
        true => "OAUTHBEARER, with an MSK IAM signer as sasl.oauthbearer.token.command",
        false => MECHANISMS,
    };
    let mut known =
        [Plain, ScramSha256, ScramSha512].map(Mechanism::Password).into_iter().chain([Mechanism::OAuthBearer]);
    let found = known.find(|known| known.name().eq_ignore_ascii_case(&value));
    config.mechanism = Some(found.ok_or(SecurityError::Value { key, value, expected })?);
    Ok(())
}

fn set_jaas(config: &mut SecurityConfig, _: &'static str, line: String) -> Result<(), SecurityError> {
    match jaas::parse(&line)? {
        Login::Password { username, password } => {
            (config.username, config.password) = (Some(username), Some(Secret::new(&password)));
            Ok(())
        }
        Login::OAuth(options) => config.oauth.set_jaas_options(options),
    }
}

fn set_key_store(config: &mut SecurityConfig, key: &'static str, path: String) -> Result<(), SecurityError> {
    config.key = Some(Source::file(key, path));
    config.certificate.clone_from(&config.key);
    Ok(())
}
