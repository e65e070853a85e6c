//! A bearer token and its lifetime, from a token endpoint's response or a command's output. Pure.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64_URL;
use serde_json::Value;

use crate::security::Secret;

/// The lifetime that is assumed for a token that does not state one.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(60);
/// A token is not kept for longer than this, whatever it states.
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) value: Secret,
    pub(super) lifetime: Duration,
}

impl Token {
    /// Parses a bare token, or JSON with `access_token` and an optional `expires_in` (RFC 6749, section 5.1).
    pub(super) fn parse(output: &[u8], now: SystemTime) -> Option<Self> {
        let text = std::str::from_utf8(output).ok()?.trim_start_matches('\u{feff}').trim();
        let document: Value = if text.starts_with('{') { serde_json::from_str(text).ok()? } else { Value::Null };
        let value = if document.is_null() { text } else { document["access_token"].as_str()? };
        // Anything else could end the field in the SASL message and add others.
        if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        let lifetime = seconds(&document["expires_in"]).or_else(|| jwt_lifetime(value, now));
        Some(Self { value: Secret::new(value), lifetime: lifetime.unwrap_or(LIFETIME_DEFAULT).min(LIFETIME_MAX) })
    }
}

/// A number of seconds. Some identity providers send it as a string.
fn seconds(value: &Value) -> Option<Duration> {
    Duration::try_from_secs_f64(value.as_f64().or_else(|| value.as_str()?.parse().ok())?).ok()
}

/// The time until a JWT's `exp`. Only the broker verifies the signature.
fn jwt_lifetime(token: &str, now: SystemTime) -> Option<Duration> {
    let claims = BASE64_URL.decode(token.split('.').nth(1)?.trim_end_matches('=')).ok()?;
    let expires_at = seconds(&serde_json::from_slice::<Value>(&claims).ok()?["exp"])?;
    Some(expires_at.saturating_sub(now.duration_since(UNIX_EPOCH).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(output: &str) -> Option<(String, u64)> {
        let token = Token::parse(output.as_bytes(), UNIX_EPOCH + Duration::from_secs(1000))?;
        Some((token.value.expose().to_owned(), token.lifetime.as_secs()))
    }

    #[test]
    fn the_lifetime_comes_from_the_response_or_else_from_the_jwt() {
        let jwt = |claims: &str| format!("h.{}.s", BASE64_URL.encode(claims));
        assert_eq!(parsed("\u{feff}opaque\r\n"), Some(("opaque".to_owned(), 60)));
        assert_eq!(parsed(&jwt(r#"{"exp":1300}"#)).unwrap().1, 300);
        assert_eq!(parsed(&jwt(r#"{"exp":5}"#)).unwrap().1, 0);
        assert_eq!(parsed(&jwt(r#"{"exp":1e300}"#)).unwrap().1, 60);
        assert_eq!(parsed(r#"{"access_token":"t","expires_in":900}"#), Some(("t".to_owned(), 900)));
        assert_eq!(parsed(r#"{"access_token":"t","expires_in":"3599"}"#).unwrap().1, 3599);
        assert_eq!(parsed(r#"{"access_token":"t","expires_in":1e15}"#).unwrap().1, 24 * 3600);
    }

    #[test]
    fn output_that_is_not_one_token_is_refused() {
        for output in ["", " \n", "two words", "one\ntwo", "{", "{}", r#"{"access_token":"a\u0001b=c"}"#, "é"] {
            assert_eq!(parsed(output), None, "{output:?}");
        }
    }
}
