//! The TLS and SASL settings of one listener, checked and loaded.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use pillion_tls::{
    CertificateInfo, ClientAuth, KeyStore, Protocols, ReloadingServerConfig, ServerSettings, Source, TrustStore,
};
use rustls::pki_types::CertificateDer;

use super::exchange::{Mechanism, Verifier};
use super::jaas::{self, LoginModule};
use super::key_set::KeySet;
use super::oauth::TokenValidator;
use super::plain::{PLACEHOLDER, PlainUsers, is_placeholder};
use super::principal_mapping::PrincipalMapping;
use super::scram::ScramMechanism;
use super::{InternalToken, SecurityConfigError};
use crate::config::authentication::{PROTOCOL_MAP, ScopedSettings};
use crate::config::{BrokerConfig, SecurityProtocol};
use crate::security::Principal;

/// The package of all classes that are accepted.
const PACKAGE: &str = "org.apache.kafka.common.security.";

/// The protection of one listener.
pub(crate) struct ListenerSecurity {
    pub(crate) name: String,
    pub(crate) protocol: SecurityProtocol,
    pub(crate) tls: Option<TlsSettings>,
    pub(crate) sasl: Option<Arc<SaslSettings>>,
    /// The time for the TLS handshake and SASL together.
    pub(crate) timeout: Duration,
}

pub(crate) struct TlsSettings {
    pub(crate) server: ReloadingServerConfig,
    client_auth: ClientAuth,
    mapping: PrincipalMapping,
}

pub(crate) struct SaslSettings {
    pub(crate) mechanisms: Vec<Arc<Mechanism>>,
    pub(crate) message_bytes_max: usize,
    pub(crate) failure_delay: Duration,
}

impl ListenerSecurity {
    /// Blocks.
    pub(super) fn load(config: &BrokerConfig, name: &str) -> Result<Self, SecurityConfigError> {
        let Some(protocol) = config.security_protocol(name) else {
            let problem = format!(
                "listener {name} has no entry; add {name}:PROTOCOL, with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
            );
            return Err(SecurityConfigError::new(PROTOCOL_MAP, problem));
        };
        let settings = config.authentication.of_listener(name);
        check_class(&settings, "principal.builder.class", &["authenticator.DefaultKafkaPrincipalBuilder"])?;
        let incomplete = |problem: &str| {
            let subject = format!("listener {name} has the protocol {}", protocol.name());
            SecurityConfigError::new(
                subject,
                format!("{problem}. To leave it open, set {PROTOCOL_MAP}={name}:PLAINTEXT"),
            )
        };
        let (mut tls, mut sasl) = (None, None);
        if protocol.uses_tls() {
            let key_store = key_store(&settings)?.ok_or_else(|| incomplete("set ssl.keystore.location"))?;
            tls = Some(TlsSettings::load(&settings, key_store, settings.client_auth(protocol))?);
        }
        if protocol.uses_sasl() {
            let (key, _) = settings.entry("sasl.enabled.mechanisms").unwrap_or_default();
            let names = settings.list("sasl.enabled.mechanisms");
            if names.is_empty() {
                return Err(incomplete("set sasl.enabled.mechanisms, for example to SCRAM-SHA-512"));
            }
            let mechanisms = names.into_iter().map(|name| mechanism(&settings, key, name).map(Arc::new));
            sasl = Some(SaslSettings::new(&settings, mechanisms.collect::<Result<_, _>>()?));
        }
        Ok(Self { name: name.to_owned(), protocol, tls, sasl, timeout: timeout(&settings) })
    }

    /// The internal listener, on which the token is the only way in.
    pub(crate) fn internal(config: &BrokerConfig, name: &str, token: InternalToken) -> Self {
        let settings = config.authentication.global();
        let mechanism = Mechanism { name: "PLAIN", verifier: Verifier::Internal(token), session_max: None };
        let sasl = Some(SaslSettings::new(&settings, vec![Arc::new(mechanism)]));
        let protocol = SecurityProtocol::SaslPlaintext;
        Self { name: name.to_owned(), protocol, tls: None, sasl, timeout: timeout(&settings) }
    }

    pub(super) fn verifiers(&self) -> impl Iterator<Item = &Verifier> {
        self.sasl.iter().flat_map(|sasl| &sasl.mechanisms).map(|mechanism| &mechanism.verifier)
    }

    pub(super) fn key_set(&self) -> Option<&KeySet> {
        self.verifiers().find_map(|verifier| match verifier {
            Verifier::OAuth(validator) => Some(&validator.keys),
            _ => None,
        })
    }

    /// Blocks.
    pub(super) fn reload_certificate(&self) {
        match self.tls.as_ref().map(|tls| tls.server.reload_if_changed()) {
            Some(Ok(true)) => tracing::info!(listener = self.name, "reloaded the TLS certificates"),
            Some(Err(error)) => tracing::warn!(listener = self.name, "{error}. The previous certificates stay in use"),
            Some(Ok(false)) | None => {}
        }
    }

    /// Warns if other machines can reach the listener and use it without authenticating.
    pub(crate) fn warn_if_open(&self, bound: SocketAddr) {
        let needs_certificate = self.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required);
        if self.sasl.is_none() && !needs_certificate && !bound.ip().to_canonical().is_loopback() {
            tracing::warn!(
                listener = self.name,
                address = %bound,
                "the listener accepts clients from other machines without authentication. Use SASL_SSL, or SSL with \
                 ssl.client.auth=required, or bind it to 127.0.0.1"
            );
        }
    }
}

impl TlsSettings {
    pub(super) fn load(
        settings: &ScopedSettings<'_>,
        key_store: KeyStore,
        client_auth: ClientAuth,
    ) -> Result<Self, SecurityConfigError> {
        check_class(settings, "ssl.engine.factory.class", &["ssl.DefaultSslEngineFactory"])?;
        if let Some((key, provider)) = settings.entry("ssl.provider").filter(|(_, provider)| *provider != "SunJSSE") {
            return Err(SecurityConfigError::new(
                key,
                format!("the Java provider {provider} cannot be loaded; remove this setting"),
            ));
        }
        let (key, rules) = settings.entry("ssl.principal.mapping.rules").unwrap_or(("", "DEFAULT"));
        let mapping = PrincipalMapping::parse(rules).map_err(|problem| SecurityConfigError::new(key, problem))?;
        let text = |name| settings.get(name).unwrap_or_default();
        let mut server = ServerSettings::new(key_store);
        server.client_auth = client_auth;
        server.protocols = Protocols::parse(text("ssl.enabled.protocols"), text("ssl.cipher.suites"))?;
        server.trust_store = trust_store(settings)?;
        Ok(Self { server: ReloadingServerConfig::load(server)?, client_auth, mapping })
    }

    /// The principal of a client, given the certificate that the handshake verified.
    pub(crate) fn principal(&self, certificate: Option<&CertificateDer<'_>>) -> Result<Principal, String> {
        let Some(certificate) = certificate else { return Ok(Principal::Anonymous) };
        let certificate = CertificateInfo::parse(certificate).ok_or("the certificate's subject is malformed")?;
        let name = self.mapping.apply(certificate.subject());
        name.map(|name| Principal::User(name.into())).ok_or_else(|| {
            format!("no rule of ssl.principal.mapping.rules gives a user name for {:?}", certificate.subject())
        })
    }
}

impl SaslSettings {
    fn new(settings: &ScopedSettings<'_>, mechanisms: Vec<Arc<Mechanism>>) -> Arc<Self> {
        Arc::new(Self {
            mechanisms,
            message_bytes_max: settings.number("sasl.server.max.receive.size") as usize,
            failure_delay: Duration::from_millis(settings.number("connection.failed.authentication.delay.ms")),
        })
    }
}

fn timeout(settings: &ScopedSettings<'_>) -> Duration {
    Duration::from_millis(settings.number("connection.authentication.timeout.ms"))
}

/// A file or PEM text. If both are set, the one with the more specific prefix applies.
fn source(settings: &ScopedSettings<'_>, file: &str, text: &str) -> Result<Option<Source>, SecurityConfigError> {
    match (settings.entry(file), settings.entry(text)) {
        (Some((file_key, _)), Some((text_key, _))) if (file_key == file) == (text_key == text) => {
            Err(SecurityConfigError::new(file_key, format!("{text_key} is set too; remove one of them")))
        }
        (Some((key, path)), other) if other.is_none() || key != file => Ok(Some(Source::file(key, path))),
        (_, text) => Ok(text.map(|(key, text)| Source::inline(key, text))),
    }
}

pub(super) fn trust_store(settings: &ScopedSettings<'_>) -> Result<Option<TrustStore>, SecurityConfigError> {
    let source = source(settings, "ssl.truststore.location", "ssl.truststore.certificates")?;
    Ok(source.map(|source| TrustStore::new(source).with_password(settings.get("ssl.truststore.password"))))
}

pub(super) fn key_store(settings: &ScopedSettings<'_>) -> Result<Option<KeyStore>, SecurityConfigError> {
    let Some(chain) = source(settings, "ssl.keystore.location", "ssl.keystore.certificate.chain")? else {
        return Ok(None);
    };
    let is_own = |source: &Source| source.setting().starts_with("listener.");
    // A listener that has its own key store does not inherit the key that belongs to the common one.
    let key = source(settings, "ssl.keystore.key.location", "ssl.keystore.key")?;
    let store = match key.filter(|key| is_own(key) || !is_own(&chain)) {
        Some(key) => KeyStore::from_parts(chain, key),
        None => KeyStore::new(chain),
    };
    Ok(Some(
        store.with_password(settings.get("ssl.keystore.password")).with_key_password(settings.get("ssl.key.password")),
    ))
}

fn mechanism(listener: &ScopedSettings<'_>, key: &str, name: &str) -> Result<Mechanism, SecurityConfigError> {
    const HANDLER: &str = "sasl.server.callback.handler.class";
    let settings = listener.of_mechanism(name);
    let scram = ScramMechanism::ALL.into_iter().find(|scram| scram.name().eq_ignore_ascii_case(name));
    let (name, verifier) = if let Some(scram) = scram {
        check_class(&settings, HANDLER, &["scram.internals.ScramServerCallbackHandler"])?;
        login_modules(&settings, "scram.ScramLoginModule")?;
        (scram.name(), Verifier::Scram(scram))
    } else if name.eq_ignore_ascii_case("PLAIN") {
        check_class(&settings, HANDLER, &["plain.internals.PlainServerCallbackHandler"])?;
        let modules = login_modules(&settings, "plain.PlainLoginModule")?;
        if modules.is_empty() {
            let problem = format!(
                "PLAIN is enabled without users; set this key to \
                 `{PACKAGE}plain.PlainLoginModule required user_NAME=\"PASSWORD\";`"
            );
            return Err(SecurityConfigError::new(settings.own_key("sasl.jaas.config"), problem));
        }
        let mut users = modules.iter().flat_map(|module| &module.options).filter(|(key, _)| key.starts_with("user_"));
        if let Some((user, _)) = users.find(|(_, password)| is_placeholder(password)) {
            let problem = format!("{user} {PLACEHOLDER}");
            return Err(SecurityConfigError::new(settings.own_key("sasl.jaas.config"), problem));
        }
        ("PLAIN", Verifier::Plain(PlainUsers::of(modules.iter())))
    } else if name.eq_ignore_ascii_case("OAUTHBEARER") {
        let handlers = [
            "oauthbearer.OAuthBearerValidatorCallbackHandler",
            "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
        ];
        check_class(&settings, HANDLER, &handlers)?;
        let validators = ["oauthbearer.DefaultJwtValidator", "oauthbearer.BrokerJwtValidator"];
        check_class(&settings, "sasl.oauthbearer.jwt.validator.class", &validators)?;
        let modules = login_modules(&settings, "oauthbearer.OAuthBearerLoginModule")?;
        ("OAUTHBEARER", Verifier::OAuth(Box::new(TokenValidator::load(&settings, modules.first())?)))
    } else {
        let problem = format!("{name} is not supported; use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER");
        return Err(SecurityConfigError::new(key, problem));
    };
    let session_max = Some(Duration::from_millis(settings.number("connections.max.reauth.ms")));
    Ok(Mechanism { name, verifier, session_max: session_max.filter(|lifetime| !lifetime.is_zero()) })
}

/// The mechanism's login modules of one class. A line that came from a JAAS file has other mechanisms' modules too.
fn login_modules(settings: &ScopedSettings<'_>, class: &str) -> Result<Vec<LoginModule>, SecurityConfigError> {
    let Some(line) = settings.own("sasl.jaas.config") else { return Ok(Vec::new()) };
    let invalid = |problem: &str| SecurityConfigError::new(settings.own_key("sasl.jaas.config"), problem);
    let mut modules = jaas::parse(line).map_err(invalid)?;
    let is_known =
        |module: &&LoginModule| module.class.starts_with(PACKAGE) || module.class.ends_with(".Krb5LoginModule");
    if let Some(module) = modules.iter().find(|module| !is_known(module)) {
        return Err(invalid(&format!("the login module {} cannot be loaded; use {PACKAGE}{class}", module.class)));
    }
    modules.retain(|module| module.class.strip_prefix(PACKAGE) == Some(class));
    Ok(modules)
}

/// Refuses a class other than those of Kafka whose behaviour is built in.
fn check_class(settings: &ScopedSettings<'_>, name: &str, supported: &[&str]) -> Result<(), SecurityConfigError> {
    match settings.entry(name) {
        Some((key, class)) if !class.strip_prefix(PACKAGE).is_some_and(|class| supported.contains(&class)) => {
            let problem = format!("{class} is not supported; remove this setting, or use {PACKAGE}{}", supported[0]);
            Err(SecurityConfigError::new(key, problem))
        }
        _ => Ok(()),
    }
}
