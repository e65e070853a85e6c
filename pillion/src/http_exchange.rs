//! JSON requests from the command line and the demo to a `host:port`, with the shared HTTP client.

use std::io;
use std::time::Duration;

use pillion_client::SecurityConfig;
use pillion_trace_context::http_client::{self, JSON};

/// The largest response body accepted.
const BODY_BYTES_MAX: usize = 4 << 20;

/// A response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HttpAnswer {
    /// The status code, such as 200.
    pub(crate) status: u16,
    /// The body.
    pub(crate) body: String,
}

/// Sends a request for `path` to `address` (`host:port`): a POST if there is a `body`, and otherwise a GET. `timeout` covers
/// connecting and the whole response.
///
/// # Errors
/// When no complete HTTP response with a text body arrives in time. Any status is a valid response.
pub(crate) async fn send(address: &str, path: &str, body: Option<&str>, timeout: Duration) -> io::Result<HttpAnswer> {
    send_secured(address, path, body, &SecurityConfig::default(), false, timeout).await
}

/// As [`send`]. `security` has the user and password and, with `is_tls`, the CA certificates.
///
/// # Errors
/// The same as [`send`], or when the certificates cannot be read.
pub(crate) async fn send_secured(
    address: &str,
    path: &str,
    body: Option<&str>,
    security: &SecurityConfig,
    is_tls: bool,
    timeout: Duration,
) -> io::Result<HttpAnswer> {
    // A URL parser would send a request without a port to port 80, and read `http://host:port` as the host `http`.
    if pillion_settings::address::valid_port(address).is_none() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the address is invalid; use host:port"));
    }
    let url = format!("{}://{address}{path}", if is_tls { "https" } else { "http" });
    let tls = is_tls.then(|| security.tls_client_config()).transpose().map_err(io::Error::other)?;
    let sent = http_client::request(tls, timeout, BODY_BYTES_MAX, |client| {
        let request = match body {
            None => client.get(url).header("accept", JSON),
            Some(body) => {
                client.post(url).header("content-type", JSON).header("x-pillion-console", "1").body(body.to_owned())
            }
        };
        match security.basic_credentials() {
            Some((user, password)) => request.basic_auth(user, Some(password)),
            None => request,
        }
    });
    let response = sent.await?;
    let not_text = |_| io::Error::new(io::ErrorKind::InvalidData, "the response is not UTF-8 text");
    let body = std::str::from_utf8(response.body()).map_err(not_text)?.to_owned();
    Ok(HttpAnswer { status: response.status().as_u16(), body })
}

#[cfg(test)]
mod tests;
