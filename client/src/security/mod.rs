//! How brokers are reached and convinced: TLS and SASL, under the names that Kafka's clients and librdkafka use.
//!
//! ```text
//! SecurityConfig (texts, checked) → Security (certificates read, ready to connect with) → connection
//! ```
//! **Invariant:** a password or a private key is in no debug output, no log and no error.

mod error;
mod jaas;
mod oauth;
mod rows;
mod scram;
mod tls;

use std::sync::Arc;

use pillion_settings::masking::HIDDEN;
use pillion_tls::{KeyStore, Source, TrustStore};

pub use error::{CertificateError, SecurityError};
pub(crate) use oauth::{MECHANISM as OAUTHBEARER, TokenError, Tokens};
pub(crate) use pillion_settings::masking::Secret;
pub use rows::security_settings;
pub use scram::ScramError;
pub(crate) use scram::{Exchange, Hash};
pub(crate) use tls::TlsSettings;

use oauth::OAuthConfig;
use rows::SETTINGS;

/// `security.protocol`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SecurityProtocol {
    /// Neither encrypted nor authenticated.
    #[default]
    Plaintext,
    /// TLS; the client is known by its certificate, if it has one.
    Ssl,
    /// Authenticated by SASL, not encrypted.
    SaslPlaintext,
    /// Authenticated by SASL within TLS.
    SaslSsl,
}

impl SecurityProtocol {
    /// Kafka's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    fn is_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    fn is_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// A `sasl.mechanism` that takes a user name and a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SaslMechanism {
    /// The password as it is: with TLS only, where others can listen.
    Plain,
    /// SCRAM-SHA-256.
    ScramSha256,
    /// SCRAM-SHA-512.
    ScramSha512,
}

impl SaslMechanism {
    /// Its registered name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

/// Any `sasl.mechanism`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mechanism {
    Password(SaslMechanism),
    OAuthBearer,
}

impl Mechanism {
    fn name(self) -> &'static str {
        match self {
            Self::Password(mechanism) => mechanism.name(),
            Self::OAuthBearer => OAUTHBEARER,
        }
    }
}

/// A client's security, set key by key. Files are read when a client connects.
///
/// A new TLS or SASL option is a private field of this struct, with a key for [`SecurityConfig::set`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecurityConfig {
    protocol: SecurityProtocol,
    mechanism: Option<Mechanism>,
    username: Option<String>,
    password: Option<Secret>,
    oauth: OAuthConfig,
    /// Authorities; those of the machine when there are none.
    authorities: Option<Source>,
    /// The client's own certificate with those up to its authority, and its key.
    certificate: Option<Source>,
    key: Option<Source>,
    key_password: Option<Secret>,
    key_store_password: Option<Secret>,
    trust_store_password: Option<Secret>,
    verifies_host_name: bool,
    redirect: Option<Redirect>,
}

/// The address at which this client reaches a broker that advertises another one. Both have the form `host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Redirect {
    advertised: String,
    local: String,
}

impl Default for SecurityConfig {
    fn default() -> Self {
        SETTINGS.with_defaults(Self {
            protocol: SecurityProtocol::default(),
            mechanism: None,
            username: None,
            password: None,
            authorities: None,
            certificate: None,
            key: None,
            oauth: OAuthConfig::default(),
            key_password: None,
            key_store_password: None,
            trust_store_password: None,
            verifies_host_name: false,
            redirect: None,
        })
    }
}

impl SecurityConfig {
    /// The keys for PEM certificates, PLAIN and SCRAM. [`SecurityConfig::keys`] has all keys.
    pub const KEYS: [&'static str; 20] = [
        "security.protocol",
        "sasl.mechanism",
        "sasl.mechanisms",
        "sasl.username",
        "sasl.password",
        "sasl.jaas.config",
        "ssl.ca.location",
        "ssl.ca.pem",
        "ssl.truststore.location",
        "ssl.truststore.certificates",
        "ssl.truststore.type",
        "ssl.certificate.location",
        "ssl.certificate.pem",
        "ssl.key.location",
        "ssl.key.pem",
        "ssl.keystore.location",
        "ssl.keystore.certificate.chain",
        "ssl.keystore.key",
        "ssl.keystore.type",
        "ssl.endpoint.identification.algorithm",
    ];

    /// Every key: Kafka's, and librdkafka's where the two differ.
    pub fn keys() -> impl Iterator<Item = &'static str> {
        SETTINGS.rows().map(|row| row.name)
    }

    /// Whether `key` is one of [`SecurityConfig::keys`].
    #[must_use]
    pub fn is_key(key: &str) -> bool {
        SETTINGS.find(key).is_some()
    }

    /// Whether a key's value must not be shown.
    #[must_use]
    pub fn is_secret(key: &str) -> bool {
        SETTINGS.find(key).is_some_and(|row| row.is_secret())
    }

    /// Sets one of [`SecurityConfig::keys`].
    ///
    /// # Errors
    /// [`SecurityError`] when the key is unknown or the value impossible.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), SecurityError> {
        let row = SETTINGS.find(key).ok_or_else(|| SecurityError::Unknown(key.to_owned()))?;
        let shown = if row.is_secret() { HIDDEN } else { value };
        let invalid = || SecurityError::Value { key: row.name, value: shown.to_owned(), expected: row.reported() };
        row.set(self, value).map(drop).map_err(|own| own.unwrap_or_else(invalid))
    }

    /// The same TLS settings with another user's name and password. SASL is turned on if it was off.
    #[must_use]
    pub fn with_credentials(&self, mechanism: SaslMechanism, username: &str, password: &str) -> Self {
        Self {
            protocol: if self.protocol.is_tls() { SecurityProtocol::SaslSsl } else { SecurityProtocol::SaslPlaintext },
            mechanism: Some(Mechanism::Password(mechanism)),
            username: Some(username.to_owned()),
            password: Some(Secret::new(password)),
            oauth: OAuthConfig::default(),
            ..self.clone()
        }
    }

    /// `security.protocol`.
    #[must_use]
    pub fn protocol(&self) -> SecurityProtocol {
        self.protocol
    }

    /// `sasl.mechanism`, if it takes a password. It is `None` for OAUTHBEARER.
    #[must_use]
    pub fn mechanism(&self) -> Option<SaslMechanism> {
        match self.mechanism? {
            Mechanism::Password(mechanism) => Some(mechanism),
            Mechanism::OAuthBearer => None,
        }
    }

    /// The user name and password of PLAIN or SCRAM, for HTTP Basic authentication at the web console.
    #[must_use]
    pub fn basic_credentials(&self) -> Option<(&str, &str)> {
        self.mechanism().and(self.username.as_deref().zip(self.password.as_ref().map(Secret::expose)))
    }

    /// Checks what can be checked without looking at files.
    ///
    /// # Errors
    /// Every problem at once.
    pub fn validate(&self) -> Result<(), Vec<SecurityError>> {
        let mut errors = Vec::new();
        let protocol = self.protocol.name();
        if self.protocol.is_sasl() && self.mechanism == Some(Mechanism::OAuthBearer) {
            errors.extend(self.oauth.problems());
        } else if self.protocol.is_sasl() {
            let reason = "security.protocol requires SASL; use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER";
            let mut require = |key, is_there: bool, reason| {
                if !is_there {
                    errors.push(SecurityError::Missing { key, reason });
                }
            };
            require("sasl.mechanism", self.mechanism.is_some(), reason);
            require("sasl.username", self.username.is_some(), "security.protocol requires SASL");
            require("sasl.password", self.password.is_some(), "security.protocol requires SASL");
        } else {
            let given = [
                ("sasl.mechanism", self.mechanism.is_some()),
                ("sasl.username", self.username.is_some()),
                ("sasl.password", self.password.is_some()),
            ];
            let wanted = "SASL_SSL or SASL_PLAINTEXT";
            // A password that is not used is a connection less safe than its owner thinks.
            let unused = given.into_iter().find(|(_, is_given)| *is_given);
            errors.extend(unused.map(|(key, _)| SecurityError::Unused { key, protocol, wanted }));
        }
        if self.protocol.is_tls() {
            let missing = match (&self.certificate, &self.key) {
                (Some(_), None) => Some("ssl.key.location"),
                (None, Some(_)) => Some("ssl.certificate.location"),
                _ => None,
            };
            let reason = "a client certificate and its key must be set together";
            errors.extend(missing.map(|key| SecurityError::Missing { key, reason }));
        } else {
            let given = [&self.authorities, &self.certificate, &self.key].into_iter().flatten().next();
            let wanted = "SSL or SASL_SSL";
            let key = given.and_then(|source| Self::keys().find(|key| *key == source.setting()));
            errors.extend(key.map(|key| SecurityError::Unused { key, protocol, wanted }));
        }
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }

    /// Reads certificates and keys.
    ///
    /// # Errors
    /// [`CertificateError`].
    pub(crate) fn read(&self) -> Result<Security, CertificateError> {
        let tls = self.protocol.is_tls().then(|| self.tls_settings());
        let credentials = match self.mechanism.filter(|_| self.protocol.is_sasl()) {
            None => None,
            Some(Mechanism::OAuthBearer) => self.oauth.read()?.map(|tokens| Credentials::Bearer(Arc::new(tokens))),
            Some(Mechanism::Password(mechanism)) => {
                let given = self.username.clone().zip(self.password.clone());
                given.map(|(username, password)| Credentials::Password(Password { mechanism, username, password }))
            }
        };
        Ok(Security { protocol: self.protocol, tls: tls.transpose()?, credentials, redirect: self.redirect.clone() })
    }

    /// [`SecurityConfig::read`], on a blocking thread if it may read files and derive keys.
    pub(crate) async fn read_in_background(&self) -> Result<Security, CertificateError> {
        if !self.protocol.is_tls() && self.mechanism != Some(Mechanism::OAuthBearer) {
            return self.read();
        }
        let config = self.clone();
        let interrupted =
            |_| CertificateError::Unusable { key: "security.protocol", reason: "loading was interrupted".to_owned() };
        tokio::task::spawn_blocking(move || config.read()).await.map_err(interrupted)?
    }

    /// A TLS configuration with these CA certificates and this client certificate, for a service beside the brokers
    /// such as the web console. This reads files.
    ///
    /// # Errors
    /// [`CertificateError`].
    pub fn tls_client_config(&self) -> Result<rustls::ClientConfig, CertificateError> {
        Ok(Arc::unwrap_or_clone(self.tls_settings()?.current()))
    }

    fn tls_settings(&self) -> Result<TlsSettings, CertificateError> {
        let password = self.trust_store_password.as_ref().map(Secret::expose);
        let authorities = self.authorities.clone().map(|source| TrustStore::new(source).with_password(password));
        TlsSettings::new(authorities, self.key_store(), self.verifies_host_name)
    }

    fn key_store(&self) -> Option<KeyStore> {
        let (chain, key) = self.certificate.clone().zip(self.key.clone())?;
        let store = if chain == key { KeyStore::new(chain) } else { KeyStore::from_parts(chain, key) };
        let store = store.with_password(self.key_store_password.as_ref().map(Secret::expose));
        Some(store.with_key_password(self.key_password.as_ref().map(Secret::expose)))
    }

    /// Makes connections to `advertised` go to `local`. With TLS, `advertised` is tried first, and its name is verified in either case.
    ///
    /// It is stored with the credentials because both belong to one listener, and are replaced together.
    pub fn redirect(&mut self, advertised: String, local: String) {
        self.redirect = (advertised != local).then_some(Redirect { advertised, local });
    }
}

/// What a connection is made with.
#[derive(Debug)]
pub(crate) struct Security {
    pub(crate) protocol: SecurityProtocol,
    pub(crate) tls: Option<TlsSettings>,
    pub(crate) credentials: Option<Credentials>,
    redirect: Option<Redirect>,
}

impl Security {
    /// The other address at which the broker that advertises `address` can be reached.
    pub(crate) fn local_address(&self, address: &str) -> Option<&str> {
        self.redirect.as_ref().filter(|redirect| redirect.advertised == address).map(|redirect| &*redirect.local)
    }
}

/// What a client authenticates with.
#[derive(Debug, Clone)]
pub(crate) enum Credentials {
    Password(Password),
    Bearer(Arc<Tokens>),
}

/// The credentials of PLAIN and SCRAM.
#[derive(Debug, Clone)]
pub(crate) struct Password {
    pub(crate) mechanism: SaslMechanism,
    pub(crate) username: String,
    pub(crate) password: Secret,
}

#[cfg(test)]
mod tests;
