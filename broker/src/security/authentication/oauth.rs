//! The OAUTHBEARER mechanism (RFC 7628), with signed JSON Web Tokens.

use std::time::Duration;

use pillion_tls::{Protocols, Source, Trust, TrustStore, Verifier};
use pillion_trace_context::clock::now_ms;
use pillion_trace_context::http_client;
use rustls::ClientConfig;

use super::SecurityConfigError;
use super::jaas::LoginModule;
use super::key_set::{KeySet, Location};
use super::token::{Expectations, Token};
use crate::config::authentication::ScopedSettings;

const URL_KEY: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// The authorization id, which may be empty, and the token of the client's first message. Extensions are ignored.
pub(crate) fn parse(message: &[u8]) -> Option<(String, &str)> {
    let (header, pairs) = str::from_utf8(message).ok()?.strip_suffix("\x01\x01")?.split_once('\x01')?;
    let authorization_id = match header.strip_prefix("n,")?.strip_suffix(',')? {
        "" => "",
        attribute => attribute.strip_prefix("a=")?,
    };
    let (scheme, token) = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    let authorization_id = authorization_id.replace("=2C", ",").replace("=3D", "=");
    scheme.eq_ignore_ascii_case("bearer").then_some((authorization_id, token.trim_start_matches(' ')))
}

/// Validates the tokens of one listener.
pub(super) struct TokenValidator {
    pub(super) keys: KeySet,
    expectations: Expectations,
}

impl TokenValidator {
    /// `module` is the listener's JAAS entry, whose options can name the CA certificates for the URL. Blocks.
    pub(super) fn load(
        settings: &ScopedSettings<'_>,
        module: Option<&LoginModule>,
    ) -> Result<Self, SecurityConfigError> {
        let Some((key, url)) = settings.entry(URL_KEY) else {
            let problem = "OAUTHBEARER is enabled without a key set, and Kafka's unsecured validator, which accepts \
                unsigned tokens, is not supported; set this key to the identity provider's JWKS";
            return Err(SecurityConfigError::new(URL_KEY, problem));
        };
        let audiences = || settings.list("sasl.oauthbearer.expected.audience").into_iter().map(str::to_owned).collect();
        let expectations = Expectations {
            issuer: expected(settings, "issuer")?.map(str::to_owned),
            audiences: expected(settings, "audience")?.map(|_| audiences()),
            skew_seconds: settings.number("sasl.oauthbearer.clock.skew.seconds"),
            name_claim: settings.get("sasl.oauthbearer.sub.claim.name").unwrap_or_default().to_owned(),
        };
        let refresh_interval = Duration::from_millis(settings.number("sasl.oauthbearer.jwks.endpoint.refresh.ms"));
        let location = match url.split_once(':') {
            Some(("file", path)) => Location::File(path.strip_prefix("//").unwrap_or(path).into()),
            Some(("http", _)) => Location::Url { url: url.to_owned(), tls: None, refresh_interval },
            Some(("https", _)) => Location::Url { url: url.to_owned(), tls: Some(tls(key, module)?), refresh_interval },
            _ => return Err(SecurityConfigError::new(key, "expected an https://, http:// or file:// URL")),
        };
        let keys = KeySet::open(key, location).map_err(|problem| SecurityConfigError::new(key, problem))?;
        Ok(Self { keys, expectations })
    }

    /// The token's user and its remaining lifetime. An error does not quote the token.
    pub(super) async fn validate(&self, token: &str) -> Result<(String, Duration), String> {
        let token = Token::parse(token)?;
        let keys = self.keys.candidates(token.header.kid.as_deref(), &token.header.alg).await;
        self.expectations.check(&token.verify(&keys)?, now_ms())
    }
}

/// The expected issuer or audience. As in Kafka, leaving it unset must be allowed explicitly.
fn expected<'a>(settings: &ScopedSettings<'a>, claim: &str) -> Result<Option<&'a str>, SecurityConfigError> {
    let (key, waiver) =
        (format!("sasl.oauthbearer.expected.{claim}"), format!("sasl.oauthbearer.allow.unverified.{claim}"));
    let value = settings.get(&key);
    if value.is_none() && !settings.is_true(&waiver) {
        let problem = format!("OAUTHBEARER needs it; set it, or set {waiver}=true to accept any {claim}");
        return Err(SecurityConfigError::new(key, problem));
    }
    Ok(value)
}

/// The TLS settings for downloading the key set: the JAAS entry's trust store, or else the system's CA certificates.
fn tls(key: &str, module: Option<&LoginModule>) -> Result<Box<ClientConfig>, SecurityConfigError> {
    let option = |name| module?.option(name);
    let file = option("ssl.truststore.location").map(|path| Source::file("sasl.jaas.config", path));
    let text = option("ssl.truststore.certificates").map(|text| Source::inline("sasl.jaas.config", text));
    let trust = match file.or(text) {
        Some(source) => Trust::load(&TrustStore::new(source).with_password(option("ssl.truststore.password")))?,
        None => Trust::of_system(http_client::system_roots()).ok_or_else(|| {
            let problem = "the system has no CA certificates; add the option ssl.truststore.location to the JAAS line";
            SecurityConfigError::new(key, problem)
        })?,
    };
    let builder = Protocols::default().builder(ClientConfig::builder_with_provider)?;
    Ok(Box::new(Verifier::new(trust, true).install(builder).with_no_client_auth()))
}
