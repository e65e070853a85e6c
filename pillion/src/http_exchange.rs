//! JSON requests from the command line and the demo to a `host:port`, with the shared HTTP client.

use std::io;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pillion_client::SecurityConfig;
use pillion_trace_context::http_client;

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

/// Sends a GET request for `path` to `address` (`host:port`). `timeout` covers connecting and the whole response.
///
/// # Errors
/// When no complete HTTP response with a text body arrives in time. Any status is a valid response.
pub(crate) async fn get(address: &str, path: &str, timeout: Duration) -> io::Result<HttpAnswer> {
    let response = http_client::get(&url(address, path)?, &[], timeout, BODY_BYTES_MAX).await?;
    as_text(response.status().as_u16(), response.body())
}

/// Sends a request to a console: a POST if there is a `body`. `security` has the user and password and, with `is_tls`,
/// the CA certificates.
///
/// # Errors
/// The same as [`get`], or when the certificates cannot be read.
pub(crate) async fn to_console(
    address: &str,
    path: &str,
    body: Option<&str>,
    security: &SecurityConfig,
    is_tls: bool,
    timeout: Duration,
) -> io::Result<HttpAnswer> {
    let tls = is_tls.then(|| security.tls_client_config()).transpose().map_err(io::Error::other)?;
    let url = url(address, path)?.replacen("http", if is_tls { "https" } else { "http" }, 1);
    let response = match (body, security.basic_credentials()) {
        (None, None) => http_client::get_with_tls(&url, tls, timeout, BODY_BYTES_MAX).await?,
        (None, Some(credentials)) => http_client::get_as(&url, credentials, tls, timeout, BODY_BYTES_MAX).await?,
        (Some(body), credentials) => {
            let login =
                credentials.map(|(user, password)| format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))));
            let mut headers = vec![("x-pillion-console", "1")];
            headers.extend(login.as_deref().map(|login| ("authorization", login)));
            http_client::post_json_with(&url, &headers, body.to_owned(), tls, timeout, BODY_BYTES_MAX).await?
        }
    };
    as_text(response.status().as_u16(), response.body())
}

/// Sends a POST request with a JSON body.
///
/// # Errors
/// The same as [`get`].
pub(crate) async fn post_json(address: &str, path: &str, body: &str, timeout: Duration) -> io::Result<HttpAnswer> {
    let response = http_client::post_json(&url(address, path)?, body, timeout, BODY_BYTES_MAX).await?;
    as_text(response.status().as_u16(), response.body())
}

/// A URL parser would send a request without a port to port 80, and read `http://host:port` as the host `http`.
fn url(address: &str, path: &str) -> io::Result<String> {
    match address.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() && !host.contains(['/', '?', '#', '@']) => {
            Ok(format!("http://{address}{path}"))
        }
        _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "the address is invalid; use host:port")),
    }
}

fn as_text(status: u16, body: &[u8]) -> io::Result<HttpAnswer> {
    let not_text = |_| io::Error::new(io::ErrorKind::InvalidData, "the response is not UTF-8 text");
    Ok(HttpAnswer { status, body: std::str::from_utf8(body).map_err(not_text)?.to_owned() })
}

#[cfg(test)]
mod tests;
