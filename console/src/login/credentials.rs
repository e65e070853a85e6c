//! Credentials in HTTP: the Basic header and the session cookie.

use axum::http::HeaderMap;
use axum::http::header::{AUTHORIZATION, COOKIE, HOST};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

const NAME_BYTES_MAX: usize = 255;
const PASSWORD_BYTES_MAX: usize = 1024;

/// A user's name and password. It has no `Debug` output.
#[derive(Clone, Deserialize)]
pub(super) struct Credentials {
    pub(super) username: String,
    pub(super) password: String,
}

impl Credentials {
    /// The credentials of an `Authorization: Basic` header (RFC 7617).
    pub(super) fn of_basic_header(headers: &HeaderMap) -> Option<Self> {
        let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let (username, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
        Some(Self { username: username.to_owned(), password: password.to_owned() })
    }

    /// Whether both parts are bounded and can be sent in a SASL message, where a NUL separates fields.
    pub(super) fn is_well_formed(&self) -> bool {
        let fits = |text: &str, bytes_max| (1..=bytes_max).contains(&text.len()) && !text.contains('\0');
        fits(&self.username, NAME_BYTES_MAX) && fits(&self.password, PASSWORD_BYTES_MAX)
    }
}

/// The name of the session cookie. Browsers share cookies among the ports of a host, so it has the port in it.
fn cookie_name(headers: &HeaderMap) -> String {
    let port = headers.get(HOST).and_then(|host| Some(pillion_settings::address::split(host.to_str().ok()?)?.1));
    port.map_or_else(|| "pillion_session".to_owned(), |port| format!("pillion_session_{port}"))
}

/// The token in a request's session cookie.
pub(super) fn session_token(headers: &HeaderMap) -> Option<&str> {
    let name = cookie_name(headers);
    let lists = headers.get_all(COOKIE).iter().filter_map(|list| std::str::from_utf8(list.as_bytes()).ok());
    lists.flat_map(|list| list.split(';')).find_map(|cookie| cookie.trim().strip_prefix(&name)?.strip_prefix('='))
}

/// A `Set-Cookie` value for a request with these headers. Without a token it removes the cookie.
pub(super) fn session_cookie(headers: &HeaderMap, token: Option<&str>, is_https: bool) -> String {
    let (name, secure) = (cookie_name(headers), if is_https { "; Secure" } else { "" });
    let (token, age) = token.map_or(("", "; Max-Age=0"), |token| (token, ""));
    format!("{name}={token}; Path=/; HttpOnly; SameSite=Strict{secure}{age}")
}
