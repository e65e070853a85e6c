//! The OAUTHBEARER mechanism (RFC 7628), with signed JSON Web Tokens.

use std::time::Duration;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, Validation};
use pillion_tls::{Protocols, Source, TrustStore};
use pillion_trace_context::http_client;
use rustls::ClientConfig;
use serde_json::{Map, Value};

use super::jaas::LoginModule;
use super::key_set::{KeySet, Location};
use super::{SecurityConfigError, signature};
use crate::clock::now_ms;
use crate::config::authentication::ScopedSettings;

const URL_KEY: &str = "sasl.oauthbearer.jwks.endpoint.url";
/// `jsonwebtoken` subtracts the skew from the current time without a check.
const SKEW_SECONDS_MAX: u64 = 365 * 24 * 3600;
/// The longest user name in a token.
const NAME_BYTES_MAX: usize = 1_024;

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
    /// Without algorithms: each token's own is added once a key for it is found.
    validation: Validation,
    name_claim: String,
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
        let mut validation = Validation::new(Algorithm::RS256);
        validation.leeway = settings.number("sasl.oauthbearer.clock.skew.seconds").min(SKEW_SECONDS_MAX);
        validation.validate_nbf = true;
        validation.validate_aud = false;
        if let Some(issuer) = expected(settings, "issuer")? {
            validation.set_issuer(&[issuer]);
            validation.required_spec_claims.insert("iss".to_owned());
        }
        if expected(settings, "audience")?.is_some() {
            validation.set_audience(&settings.list("sasl.oauthbearer.expected.audience"));
            validation.required_spec_claims.insert("aud".to_owned());
            validation.validate_aud = true;
        }
        let refresh_interval = Duration::from_millis(settings.number("sasl.oauthbearer.jwks.endpoint.refresh.ms"));
        let location = match url.split_once(':') {
            Some(("file", path)) => Location::File(path.strip_prefix("//").unwrap_or(path).into()),
            Some(("http", _)) => Location::Url { url: url.to_owned(), tls: None, refresh_interval },
            Some(("https", _)) => Location::Url { url: url.to_owned(), tls: Some(tls(key, module)?), refresh_interval },
            _ => return Err(SecurityConfigError::new(key, "expected an https://, http:// or file:// URL")),
        };
        let keys = KeySet::open(key, location).map_err(|problem| SecurityConfigError::new(key, problem))?;
        signature::install();
        let name_claim = settings.get("sasl.oauthbearer.sub.claim.name").unwrap_or_default().to_owned();
        Ok(Self { keys, validation, name_claim })
    }

    /// The token's user and its remaining lifetime. An error does not quote the token.
    pub(super) async fn validate(&self, token: &str) -> Result<(String, Duration), String> {
        let header = jsonwebtoken::decode_header(token).map_err(|_| "the token is not a signed JWT")?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err("the token is signed with a shared secret instead of a private key".to_owned());
        }
        let validation = Validation { algorithms: vec![header.alg], ..self.validation.clone() };
        for key in self.keys.candidates(header.kid.as_deref(), header.alg).await {
            match jsonwebtoken::decode::<Map<String, Value>>(token, &key, &validation) {
                Ok(decoded) => return self.identify(&decoded.claims),
                Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
                Err(error) => return Err(describe(error.kind())),
            }
        }
        Err("no key of the key set verifies the token's signature".to_owned())
    }

    fn identify(&self, claims: &Map<String, Value>) -> Result<(String, Duration), String> {
        let name = claims.get(&self.name_claim).and_then(Value::as_str).map(str::trim);
        let name = name.filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
        let name = name.ok_or_else(|| format!("the token has no user name in its {} claim", self.name_claim))?;
        let expires_ms = claims.get("exp").and_then(Value::as_f64).map_or(0, |seconds| (seconds * 1000.0) as i64);
        let remaining_ms = match expires_ms.saturating_sub(now_ms()) {
            // The token was accepted within the clock skew, and is valid for the rest of it.
            overdue @ ..=0 => overdue.saturating_add_unsigned(self.validation.leeway * 1000),
            remaining => remaining,
        };
        Ok((name.to_owned(), Duration::from_millis(remaining_ms.max(1).unsigned_abs())))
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
    let roots = match file.or(text) {
        Some(source) => TrustStore::new(source).with_password(option("ssl.truststore.password")).load()?,
        None => http_client::system_roots(),
    };
    if roots.is_empty() {
        let problem = "the system has no CA certificates; add the option ssl.truststore.location to the JAAS line";
        return Err(SecurityConfigError::new(key, problem));
    }
    let builder = Protocols::default().builder(ClientConfig::builder_with_provider)?;
    Ok(Box::new(builder.with_root_certificates(roots).with_no_client_auth()))
}

fn describe(error: &ErrorKind) -> String {
    match error {
        ErrorKind::ExpiredSignature => "the token has expired".to_owned(),
        ErrorKind::ImmatureSignature => "the token is not valid yet".to_owned(),
        ErrorKind::InvalidIssuer => "the token's issuer is not sasl.oauthbearer.expected.issuer".to_owned(),
        ErrorKind::InvalidAudience => "the token's audience is not in sasl.oauthbearer.expected.audience".to_owned(),
        ErrorKind::MissingRequiredClaim(claim) => format!("the token has no valid {claim} claim"),
        _ => "the token is malformed".to_owned(),
    }
}
