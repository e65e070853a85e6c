//! The HTTP client of all pillion crates: OTLP export, the console and the command line.
//!
//! Every request has a timeout and a limit on the response body. Redirects are not followed, and proxy settings in the
//! environment are ignored, so a request only reaches the address that it names.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use reqwest::{Client, RequestBuilder};
use rustls::{ClientConfig, RootCertStore};

use crate::causes;
use crate::tls_failure::TlsFailure;

/// The media type of JSON.
pub const JSON: &str = "application/json";

/// The system's CA certificates, without those that cannot be parsed. This reads files.
#[must_use]
pub fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// Sends the request that `build` describes on a connection of its own. An `https://` URL needs `tls`.
///
/// # Errors
/// The kind is `TimedOut` after `timeout`, `FileTooLarge` for a body over `body_bytes_max`, `UnexpectedEof` for an
/// incomplete body, and otherwise that of the socket error, if any. The message does not contain the URL. Any status is a
/// valid response.
pub async fn request(
    tls: Option<ClientConfig>,
    timeout: Duration,
    body_bytes_max: usize,
    build: impl FnOnce(Client) -> RequestBuilder,
) -> io::Result<Response<Bytes>> {
    send(build(client(tls)?), timeout, body_bytes_max).await
}

/// Creates a client that reuses its connections. Without `tls` it trusts no certificate.
pub(crate) fn client(tls: Option<ClientConfig>) -> io::Result<Client> {
    let tls = match tls {
        Some(tls) => tls,
        // Left to itself, reqwest needs a process-wide crypto provider and loads the system's certificates.
        None => ClientConfig::builder_with_provider(pillion_tls::crypto_provider().into())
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

/// Sends a request and reads the whole response. The errors are those of [`request`].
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
