//! A signed JSON Web Token (RFC 7515, RFC 7519), and the claims that Kafka requires of it. Pure.
//!
//! The JWT libraries that verify with ring lack ES512, so the three parts are split here.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

use super::signature::Key;

/// The longest user name in a token.
const NAME_BYTES_MAX: usize = 1_024;

#[derive(Deserialize)]
pub(super) struct Header {
    pub(super) alg: String,
    pub(super) kid: Option<String>,
    crit: Option<IgnoredAny>,
}

/// A token whose signature has not been verified. Its claims are decoded only after that.
pub(crate) struct Token<'a> {
    pub(super) header: Header,
    /// The encoded header and claims.
    signed: &'a str,
    claims: &'a str,
    signature: Vec<u8>,
}

impl<'a> Token<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, &'static str> {
        let split = || {
            let (signed, signature) = text.rsplit_once('.')?;
            let (header, claims) = signed.split_once('.')?;
            let signature = URL_SAFE_NO_PAD.decode(signature).ok().filter(|signature| !signature.is_empty())?;
            Some(Self { header: decode(header)?, signed, claims, signature })
        };
        let token = split().ok_or("the token is not a signed JWT")?;
        if token.header.alg.starts_with("HS") {
            Err("the token is signed with a shared secret instead of a private key")
        } else if token.header.crit.is_some() {
            Err("the token's header requires an extension that is not supported")
        } else {
            Ok(token)
        }
    }

    /// The claims, if one of `keys` verifies the signature.
    pub(super) fn verify(&self, keys: &[Key]) -> Result<Map<String, Value>, &'static str> {
        if !keys.iter().any(|key| key.verifies(&self.header.alg, self.signed.as_bytes(), &self.signature)) {
            return Err("no key of the key set verifies the token's signature");
        }
        decode(self.claims).ok_or("the token is malformed")
    }
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// The claims that a listener accepts.
pub(super) struct Expectations {
    /// `None` accepts any issuer.
    pub(super) issuer: Option<String>,
    /// `None` accepts any audience.
    pub(super) audiences: Option<Vec<String>>,
    pub(super) skew_seconds: u64,
    pub(super) name_claim: String,
}

impl Expectations {
    /// The token's user and its remaining lifetime. An error does not quote a claim.
    pub(super) fn check(&self, claims: &Map<String, Value>, now_ms: i64) -> Result<(String, Duration), String> {
        let time = |name: &str| {
            let seconds = claims.get(name).and_then(Value::as_f64).filter(|seconds| *seconds >= 0.0);
            seconds.ok_or_else(|| format!("the token has no valid {name} claim"))
        };
        let (now, skew, expires) = (now_ms as f64 / 1000.0, self.skew_seconds as f64, time("exp")?);
        time("iat")?;
        if expires + skew <= now {
            return Err("the token has expired".to_owned());
        }
        if claims.get("nbf").is_some_and(|claim| !claim.is_null()) && time("nbf")? > now + skew {
            return Err("the token is not valid yet".to_owned());
        }
        if self.issuer.as_ref().is_some_and(|issuer| claims.get("iss").is_none_or(|claim| claim != issuer)) {
            return Err("the token's issuer is not sasl.oauthbearer.expected.issuer".to_owned());
        }
        let audiences = match claims.get("aud") {
            Some(Value::Array(several)) => several.as_slice(),
            one => one.map_or(&[][..], std::slice::from_ref),
        };
        let is_named = |expected: &String| audiences.iter().any(|audience| audience == expected);
        if self.audiences.as_ref().is_some_and(|expected| !expected.iter().any(is_named)) {
            return Err("the token's audience is not in sasl.oauthbearer.expected.audience".to_owned());
        }
        let name = claims.get(&self.name_claim).and_then(Value::as_str).map(str::trim);
        let name = name.filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
        let name = name.ok_or_else(|| format!("the token has no user name in its {} claim", self.name_claim))?;
        // A token that is accepted within the clock skew is valid for the rest of it.
        let remaining = if expires > now { expires - now } else { expires + skew - now };
        Ok((name.to_owned(), Duration::from_millis(((remaining * 1000.0) as u64).max(1))))
    }
}
