//! The HTTP client of all pillion crates: OTLP export, the console and the command line.
//!
//! Every request has a timeout and a limit on the response body. Redirects are not followed, and proxy settings in the
//! environment are ignored, so a request only reaches the address that it names.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, RequestBuilder};
use rustls::{ClientConfig, RootCertStore};

use crate::causes;
use crate::tls_failure::TlsFailure;

const JSON: &str = "application/json";

/// Sends a GET request for JSON to an `http://` URL. Any status is a valid response.
///
/// # Errors
/// The kind is `TimedOut` after `timeout`, `FileTooLarge` for a body over `body_bytes_max`, `UnexpectedEof` for an
/// incomplete body, and otherwise that of the socket error, if any. The message does not contain the URL.
pub async fn get(
    url: &str,
    headers: &[(&str, &str)],
    timeout: Duration,
    body_bytes_max: usize,
) -> io::Result<Response<Bytes>> {
    let request = client(None)?.get(url).header(ACCEPT, JSON);
    send(headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)), timeout, body_bytes_max)
        .await
}

/// Sends a GET request for JSON. An `https://` URL needs `tls`.
///
/// # Errors
/// The same as [`get`].
pub async fn get_with_tls(
    url: &str,
    tls: Option<ClientConfig>,
    timeout: Duration,
    body_bytes_max: usize,
) -> io::Result<Response<Bytes>> {
    send(client(tls)?.get(url).header(ACCEPT, JSON), timeout, body_bytes_max).await
}

/// As [`get_with_tls`], with HTTP Basic authentication.
///
/// # Errors
/// The same as [`get`].
pub async fn get_as(
    url: &str,
    (username, password): (&str, &str),
    tls: Option<ClientConfig>,
    timeout: Duration,
    body_bytes_max: usize,
) -> io::Result<Response<Bytes>> {
    send(client(tls)?.get(url).basic_auth(username, Some(password)).header(ACCEPT, JSON), timeout, body_bytes_max).await
}

/// Sends a POST request with a JSON body to an `http://` URL.
///
/// # Errors
/// The same as [`get`].
pub async fn post_json(url: &str, body: &str, timeout: Duration, body_bytes_max: usize) -> io::Result<Response<Bytes>> {
    send(client(None)?.post(url).header(CONTENT_TYPE, JSON).body(body.to_owned()), timeout, body_bytes_max).await
}

/// As [`post_json`], with further headers. An `https://` URL needs `tls`.
///
/// # Errors
/// The same as [`get`].
pub async fn post_json_with(
    url: &str,
    headers: &[(&str, &str)],
    body: String,
    tls: Option<ClientConfig>,
    timeout: Duration,
    body_bytes_max: usize,
) -> io::Result<Response<Bytes>> {
    let request = client(tls)?.post(url).header(CONTENT_TYPE, JSON).body(body);
    send(headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)), timeout, body_bytes_max)
        .await
}

/// Sends a POST request with a form body and HTTP Basic authentication. An `https://` URL needs `tls`.
///
/// # Errors
/// The same as [`get`].
pub async fn post_form(
    url: &str,
    (username, password): (&str, &str),
    fields: &[(&str, &str)],
    tls: Option<ClientConfig>,
    timeout: Duration,
    body_bytes_max: usize,
) -> io::Result<Response<Bytes>> {
    const ESCAPED: &percent_encoding::AsciiSet =
        &percent_encoding::NON_ALPHANUMERIC.remove(b'_').remove(b'-').remove(b'.');
    let encode = |text| percent_encoding::utf8_percent_encode(text, ESCAPED);
    let body: Vec<_> = fields.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value))).collect();
    let request = client(tls)?.post(url).basic_auth(username, Some(password)).header(ACCEPT, JSON);
    let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(body.join("&"));
    send(request, timeout, body_bytes_max).await
}

/// The system's CA certificates, without those that cannot be parsed. This reads files.
#[must_use]
pub fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// Creates a client that reuses its connections. Without `tls` it trusts no certificate.
pub(crate) fn client(tls: Option<ClientConfig>) -> io::Result<Client> {
    let tls = match tls {
        Some(tls) => tls,
        // Left to itself, reqwest needs a process-wide crypto provider and loads the system's certificates.
        None => ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth(),
    };
    Client::builder()
        .tls_backend_preconfigured(tls)
        .http1_only()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("pillion/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(root_cause)
}

/// Sends a request and reads the whole response. The errors are those of [`get`].
pub(crate) async fn send(
    request: RequestBuilder,
    timeout: Duration,
    body_bytes_max: usize,
) -> io::Result<Response<Bytes>> {
    let exchange = async {
        let mut incoming = request.send().await.map_err(root_cause)?;
        let incomplete = |_| io::Error::new(io::ErrorKind::UnexpectedEof, "the response is incomplete");
        let mut body = Vec::new();
        while let Some(chunk) = incoming.chunk().await.map_err(incomplete)? {
            if body.len() + chunk.len() > body_bytes_max {
                let message = format!("the response is larger than {body_bytes_max} bytes");
                return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
            }
            body.extend_from_slice(&chunk);
        }
        let mut response = Response::new(Bytes::from(body));
        *response.status_mut() = incoming.status();
        *response.headers_mut() = std::mem::take(incoming.headers_mut());
        Ok(response)
    };
    let timed_out = |_| Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {timeout:?}")));
    tokio::time::timeout(timeout, exchange).await.unwrap_or_else(timed_out)
}

/// Keeps only the innermost error. The outer ones name the library's layers and the URL.
fn root_cause(error: reqwest::Error) -> io::Error {
    let error = error.without_url();
    let cause = causes::chain(&error).last().unwrap_or(&error);
    let kind = cause.downcast_ref::<io::Error>().map_or(io::ErrorKind::Other, io::Error::kind);
    TlsFailure::find(&error).map_or_else(|| io::Error::new(kind, cause.to_string()), |tls| io::Error::new(kind, tls))
}
