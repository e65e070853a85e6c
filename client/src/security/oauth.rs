//! The settings of SASL OAUTHBEARER (RFC 7628, KIP-255, KIP-768), under the names of Java and librdkafka.

mod cache;
mod source;
mod token;

use std::collections::BTreeMap;

use pillion_settings::masking::HIDDEN;
use pillion_settings::{Form, Parser, Setting, Table, choice_in_any_case, field, password, text};
use pillion_tls::{Source, TrustStore};

pub(crate) use cache::Tokens;
pub(crate) use source::TokenError;

use self::source::{Endpoint, TokenSource};
use super::rows::STORE_FILE;
use super::{CertificateError, Secret, SecurityError, jaas, tls};

pub(crate) const MECHANISM: &str = "OAUTHBEARER";

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const COMMAND: &str = "sasl.oauthbearer.token.command";
const CLIENT_ID: &str = "sasl.oauthbearer.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.secret";
const CA_LOCATION: &str = "https.ca.location";

/// How tokens are obtained, and the extensions that are sent with them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct OAuthConfig {
    url: Option<Secret>,
    command: Option<Vec<Secret>>,
    client_id: Option<String>,
    client_secret: Option<Secret>,
    scope: Option<String>,
    extensions: BTreeMap<String, String>,
    /// The token endpoint's CA certificates; the system's if there are none.
    authorities: Option<Source>,
    authorities_password: Option<Secret>,
}

type Row = Setting<OAuthConfig, SecurityError>;

/// An empty value removes a setting.
#[rustfmt::skip]
pub(super) static SETTINGS: Table<OAuthConfig, SecurityError> = Table::new(|| vec![
    Row::checked("sasl.oauthbearer.method", choice_in_any_case(&[("oidc", ()), ("default", ())]).or_none(""), "",
        "librdkafka's choice of token source; it has no effect"),
    Row::custom(URL, text("an https://, http:// or file:/// URL").or_none(""),
        "", |config, _, text| text.as_deref().map(url).transpose().map(|url| config.url = url),
        "the OAuth token endpoint for the client credentials grant, or a file that holds a token"),
    Row::new(CLIENT_ID, text("an id").or_none(""), "", field!(client_id), "the OAuth client id"),
    Row::new(CLIENT_SECRET, secret(), "", field!(client_secret), "the OAuth client secret"),
    Row::new("sasl.oauthbearer.client.credentials.client.id", text("an id").or_none(""), "", field!(client_id),
        "Java's name for sasl.oauthbearer.client.id"),
    Row::new("sasl.oauthbearer.client.credentials.client.secret", secret(), "", field!(client_secret),
        "Java's name for sasl.oauthbearer.client.secret"),
    Row::new("sasl.oauthbearer.scope", text("scopes separated by spaces").or_none("").form(Form::List(' ')), "", field!(scope),
        "the scope that is requested for a token"),
    Row::custom("sasl.oauthbearer.extensions", text("NAME=VALUE pairs separated by commas").form(Form::List(',')), "", set_extensions,
        "SASL extensions, such as Confluent Cloud's logicalCluster and identityPoolId"),
    Row::custom(COMMAND, password("a program and its arguments").or_none("").form(Form::Command),
        "", |config, _, text| text.as_deref().map(command).transpose().map(|words| config.command = words),
        "a command that prints a token, such as an Amazon MSK IAM signer; it runs without a shell and takes precedence over the token endpoint"),
    Row::new(CA_LOCATION, text(STORE_FILE).map(|path| Source::file(CA_LOCATION, path)).or_none("").form(Form::Path),
        "", field!(authorities),
        "the CA certificates used to verify the token endpoint; default: the system's CA certificates"),
]);

fn secret() -> Parser<Option<Secret>> {
    password("a secret").map(|text| Secret::new(&text)).or_none("")
}

fn set_extensions(config: &mut OAuthConfig, key: &'static str, list: String) -> Result<(), SecurityError> {
    let pairs = list.split(',').filter(|pair| !pair.trim().is_empty());
    let expected = "NAME=VALUE pairs separated by commas, with only letters in a name";
    let pairs = pairs.map(|pair| pair.split_once('=').and_then(|(name, value)| extension(name, value)));
    config.extensions = pairs.collect::<Option<_>>().ok_or_else(|| invalid(key, expected))?;
    Ok(())
}

impl OAuthConfig {
    /// Applies the options of Java's `OAuthBearerLoginModule`.
    pub(super) fn set_jaas_options(&mut self, options: Vec<(String, String)>) -> Result<(), SecurityError> {
        for (name, value) in options {
            match (name.as_str(), name.strip_prefix("extension_")) {
                (_, Some(name)) => {
                    let invalid = SecurityError::Jaas("an extension needs a name of letters and a printable value");
                    self.extensions.extend([extension(name, &value).ok_or(invalid)?]);
                }
                ("clientId", _) => self.client_id = Some(value),
                ("clientSecret", _) => self.client_secret = Some(Secret::new(&value)),
                ("scope", _) => self.scope = Some(value).filter(|scope| !scope.is_empty()),
                ("ssl.truststore.location", _) => self.authorities = Some(Source::file("sasl.jaas.config", value)),
                ("ssl.truststore.password", _) => self.authorities_password = Some(Secret::new(&value)),
                ("ssl.truststore.type" | "ssl.protocol", _) => {}
                _ => {
                    return Err(SecurityError::Jaas(
                        "only the clientId, clientSecret, scope, extension_* and ssl.truststore.* options are supported",
                    ));
                }
            }
        }
        Ok(())
    }

    /// The settings that are missing. A command takes precedence over a URL.
    pub(super) fn problems(&self) -> Vec<SecurityError> {
        match (&self.command, &self.url) {
            (None, None) => {
                let reason = "OAUTHBEARER needs a source of tokens; set this key or sasl.oauthbearer.token.command";
                vec![SecurityError::Missing { key: URL, reason }]
            }
            (None, Some(url)) if file_path(url).is_none() => {
                let reason = "the token endpoint requires client credentials";
                let given = [(CLIENT_ID, self.client_id.is_some()), (CLIENT_SECRET, self.client_secret.is_some())];
                let missing = given.into_iter().filter(|(_, is_given)| !is_given);
                missing.map(|(key, _)| SecurityError::Missing { key, reason }).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Reads the endpoint's CA certificates. Returns `None` if no source of tokens is set.
    pub(super) fn read(&self) -> Result<Option<Tokens>, CertificateError> {
        let source = match (&self.command, &self.url) {
            (Some(words), _) => TokenSource::Command(words.clone()),
            (None, Some(url)) => match file_path(url) {
                Some(path) => TokenSource::File(path.into()),
                None => TokenSource::Endpoint(Box::new(self.endpoint(url)?)),
            },
            (None, None) => return Ok(None),
        };
        Ok(Some(Tokens::new(source, &self.extensions)))
    }

    fn endpoint(&self, url: &Secret) -> Result<Endpoint, CertificateError> {
        let password = self.authorities_password.as_ref().map(Secret::expose);
        let store = self.authorities.clone().map(|source| TrustStore::new(source).with_password(password));
        let tls = url.expose().starts_with("https:").then(|| tls::TlsSettings::new(store, None, true));
        let without_system_certificates = |error| match error {
            CertificateError::NoSystemCertificates => {
                let reason = "it is not set, and this machine has no CA certificates for the token endpoint".to_owned();
                CertificateError::Unusable { key: CA_LOCATION, reason }
            }
            other => other,
        };
        Ok(Endpoint {
            url: url.clone(),
            client_id: self.client_id.clone().unwrap_or_default(),
            client_secret: self.client_secret.clone().unwrap_or_default(),
            scope: self.scope.clone(),
            tls: tls.transpose().map_err(without_system_certificates)?,
        })
    }
}

/// An error that does not repeat the value, which may contain a secret.
fn invalid(key: &'static str, expected: &'static str) -> SecurityError {
    SecurityError::Value { key, value: HIDDEN.to_owned(), expected }
}

fn url(value: &str) -> Result<Secret, SecurityError> {
    let (scheme, rest) = value.split_once(':').unwrap_or_default();
    let scheme = scheme.to_ascii_lowercase();
    let authority = rest.strip_prefix("//").and_then(|rest| rest.split(['/', '?', '#']).next());
    let is_valid = match scheme.as_str() {
        "http" | "https" => authority.is_some_and(|host| !host.is_empty() && !host.contains(['@', ' '])),
        "file" => rest.starts_with('/') && authority.is_none_or(str::is_empty),
        _ => false,
    };
    let expected = "an https://, http:// or file:/// URL without a user name or password";
    if is_valid { Ok(Secret::new(&format!("{scheme}:{rest}"))) } else { Err(invalid(URL, expected)) }
}

fn file_path(url: &Secret) -> Option<&str> {
    url.expose().strip_prefix("file:").map(|path| path.strip_prefix("//").unwrap_or(path))
}

/// Splits a command line into words. No shell is involved, because the container image has none.
fn command(mut text: &str) -> Result<Vec<Secret>, SecurityError> {
    let mut words = Vec::new();
    while !text.is_empty() {
        let expected = "a program and its arguments, with every quote closed";
        let (word, rest) = jaas::word(text).ok_or_else(|| invalid(COMMAND, expected))?;
        words.push(Secret::new(&word));
        text = rest.trim_start();
    }
    Ok(words)
}

/// An extension as RFC 7628 allows it. `auth` is reserved for the token.
fn extension(name: &str, value: &str) -> Option<(String, String)> {
    let (name, value) = (name.trim(), value.trim());
    let is_name = !name.is_empty() && name != "auth" && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    let is_value = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
    (is_name && is_value).then(|| (name.to_owned(), value.to_owned()))
}
