//! The schema registry's options, under the names of Confluent's converter.

use std::fmt;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use pillion_trace_context::redact;

use crate::router::OptionError;

/// One request may time out at every server, so their number bounds the wait.
const SERVERS_MAX: usize = 8;

/// HTTP Basic credentials. Their debug output is masked.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Credentials(String);

impl Credentials {
    fn new(user_info: &[u8]) -> Credentials {
        Credentials(format!("Basic {}", STANDARD.encode(user_info)))
    }

    /// The value of the `Authorization` header.
    pub(crate) fn header(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(redact::MASK)
    }
}

/// One entry of `schema.registry.url`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RegistryServer {
    /// The base URL, without credentials and without a final slash.
    pub(crate) url: String,
    pub(crate) credentials: Option<Credentials>,
}

impl RegistryServer {
    fn parse(text: &str) -> Option<RegistryServer> {
        let (scheme, rest) = text.trim().split_once("://")?;
        let scheme = scheme.to_ascii_lowercase();
        let (user_info, location) = rest.rsplit_once('@').map_or((None, rest), |(user, rest)| (Some(user), rest));
        let is_valid = matches!(scheme.as_str(), "http" | "https")
            && is_authority(location.split('/').next()?)
            && !user_info.is_some_and(|user_info| user_info.contains('/'))
            && !rest.contains(|character: char| !character.is_ascii_graphic() || matches!(character, '?' | '#'));
        is_valid.then(|| RegistryServer {
            url: format!("{scheme}://{}", location.trim_end_matches('/')),
            credentials: user_info.map(|text| Credentials::new(&percent_decode_str(text).collect::<Vec<_>>())),
        })
    }
}

/// Whether `text` is a host with an optional port.
fn is_authority(text: &str) -> bool {
    let lacks_port = text.ends_with(']') || !text.contains(':');
    if lacks_port { !text.is_empty() } else { pillion_settings::address::valid_port(text).is_some() }
}

/// How to reach the schema registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RegistryOptions {
    /// `schema.registry.url`: the servers of one registry.
    servers: Vec<RegistryServer>,
    /// `basic.auth.user.info`, which takes precedence over credentials in a URL.
    credentials: Option<Credentials>,
    /// `schema.registry.ssl.ca.location`: a PEM file that replaces the system's CA certificates.
    pub(crate) ca_file: Option<PathBuf>,
    /// `auto.register.schemas`: if false, schemas are only looked up.
    pub(crate) auto_register: bool,
}

impl Default for RegistryOptions {
    fn default() -> RegistryOptions {
        RegistryOptions { servers: Vec::new(), credentials: None, ca_file: None, auto_register: true }
    }
}

impl RegistryOptions {
    /// Sets one option by its dotted name, or returns `None` if it is not one of these. No error contains credentials.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Option<Result<(), OptionError>> {
        let value = value.trim();
        let invalid = |shown: &str, expected| {
            Some(Err(OptionError::Value { name: name.to_owned(), value: shown.to_owned(), expected }))
        };
        match name {
            "schema.registry.url" if value.is_empty() => self.servers.clear(),
            "schema.registry.url" => match value.split(',').map(RegistryServer::parse).collect::<Option<Vec<_>>>() {
                Some(servers) if servers.len() <= SERVERS_MAX => self.servers = servers,
                _ => {
                    let expected = "up to 8 comma-separated http:// or https:// URLs, such as http://localhost:8081, with special characters in a password percent-encoded";
                    return invalid(&redact::url(value), expected);
                }
            },
            "basic.auth.user.info" if value.is_empty() => self.credentials = None,
            "basic.auth.user.info" if value.contains(':') => {
                self.credentials = Some(Credentials::new(value.as_bytes()));
            }
            "basic.auth.user.info" => return invalid(redact::MASK, "USER:PASSWORD"),
            // The source follows from where the credentials are given.
            "basic.auth.credentials.source" if matches!(value, "URL" | "USER_INFO") => {}
            "basic.auth.credentials.source" => return invalid(value, "URL or USER_INFO"),
            "schema.registry.ssl.ca.location" => self.ca_file = (!value.is_empty()).then(|| value.into()),
            "auto.register.schemas" => match value.to_ascii_lowercase().parse() {
                Ok(auto_register) => self.auto_register = auto_register,
                Err(_) => return invalid(value, "true or false"),
            },
            _ => return None,
        }
        Some(Ok(()))
    }

    /// Whether `schema.registry.url` is set, which the Avro format requires.
    pub(crate) fn is_set(&self) -> bool {
        !self.servers.is_empty()
    }

    /// The servers, each with its effective credentials.
    pub(crate) fn servers(&self) -> Vec<RegistryServer> {
        let with_credentials = |server: &RegistryServer| RegistryServer {
            url: server.url.clone(),
            credentials: self.credentials.clone().or_else(|| server.credentials.clone()),
        };
        self.servers.iter().map(with_credentials).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(options: &RegistryOptions) -> Vec<(String, Option<String>)> {
        options.servers().into_iter().map(|server| (server.url, server.credentials.map(|found| found.0))).collect()
    }

    #[test]
    fn credentials_come_from_the_option_or_else_from_each_url() {
        let mut options = RegistryOptions::default();
        options.set("schema.registry.url", "HTTPS://a:p%40ss@one/api/, http://[::1]:8081").unwrap().unwrap();
        let from_url = Some("Basic YTpwQHNz".to_owned());
        assert_eq!(headers(&options), [("https://one/api".into(), from_url), ("http://[::1]:8081".into(), None)]);

        options.set("basic.auth.user.info", "b:c").unwrap().unwrap();
        assert!(headers(&options).iter().all(|(_, header)| header.as_deref() == Some("Basic Yjpj")));
        let shown = format!("{options:?}");
        assert!(!shown.contains("Basic") && !shown.contains("p%40ss"), "{shown}");
    }

    #[test]
    fn invalid_values_are_refused_by_name_without_their_secrets() {
        for (name, value) in [
            ("schema.registry.url", "registry:8081"),
            ("schema.registry.url", "ftp://user:secret@registry"),
            ("schema.registry.url", "http://user:secret,1@registry"),
            ("schema.registry.url", "http://user:secret/1@registry"),
            ("schema.registry.url", "http://registry?token=secret"),
            ("schema.registry.url", "http://registry:port"),
            ("schema.registry.url", "http://registry,"),
            ("basic.auth.user.info", "secret"),
            ("basic.auth.credentials.source", "SASL_INHERIT"),
            ("auto.register.schemas", "maybe"),
        ] {
            let message = RegistryOptions::default().set(name, value).unwrap().unwrap_err().to_string();
            assert!(message.starts_with(name) && !message.contains("secret"), "{message}");
        }
    }
}
