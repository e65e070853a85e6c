//! Obtains a token from an OAuth token endpoint, a command or a file, within a time and a size limit.
//!
//! **Invariant:** an error quotes no URL, command line, output or response body, because each may hold a secret.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use pillion_trace_context::{TlsFailure, http_client};
use serde_json::Value;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

use super::token::Token;
use super::{COMMAND, URL};
use crate::security::{Secret, TlsSettings};

/// The largest response or output. Tokens have a few kilobytes.
const BYTES_MAX: usize = 64 << 10;

/// The error codes of RFC 6749, section 5.2. No other part of an error response is shown.
const ERROR_CODES: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

/// A failure to obtain a token.
#[derive(Debug, Clone, Error)]
#[error("cannot get an OAuth token from {key}: {reason}")]
pub(crate) struct TokenError {
    key: &'static str,
    reason: String,
    /// Whether only other settings can help.
    pub(crate) is_permanent: bool,
}

impl TokenError {
    fn temporary(key: &'static str, reason: impl ToString) -> Self {
        Self { key, reason: reason.to_string(), is_permanent: false }
    }

    fn permanent(key: &'static str, reason: String) -> Self {
        Self { key, reason, is_permanent: true }
    }
}

#[derive(Debug)]
pub(super) enum TokenSource {
    Endpoint(Box<Endpoint>),
    /// A program and its arguments.
    Command(Vec<Secret>),
    File(PathBuf),
}

/// A token endpoint that takes the client credentials grant (RFC 6749, section 4.4).
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) url: Secret,
    pub(super) client_id: String,
    pub(super) client_secret: Secret,
    pub(super) scope: Option<String>,
    pub(super) tls: Option<TlsSettings>,
}

impl TokenSource {
    pub(super) async fn fetch(&self, timeout: Duration) -> Result<Token, TokenError> {
        let key = if matches!(self, Self::Command(_)) { COMMAND } else { URL };
        let output = async {
            match self {
                Self::Endpoint(endpoint) => endpoint.request(timeout).await,
                Self::Command(words) => run(words).await,
                Self::File(path) => read_file(path).await,
            }
        };
        let timed_out = |_| TokenError::temporary(key, format!("no token arrived within {timeout:?}"));
        let output = tokio::time::timeout(timeout, output).await.map_err(timed_out)??;
        let malformed = || TokenError::temporary(key, "expected one token, or JSON with an access_token field");
        Token::parse(&output, SystemTime::now()).ok_or_else(malformed)
    }
}

impl Endpoint {
    async fn request(&self, timeout: Duration) -> Result<Vec<u8>, TokenError> {
        let mut fields = vec![("grant_type", "client_credentials")];
        fields.extend(self.scope.as_deref().map(|scope| ("scope", scope)));
        let form = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let tls = match &self.tls {
            Some(tls) => Some((*tls.renewed().await).clone()),
            None => None,
        };
        let response = http_client::request(tls, timeout, BYTES_MAX, |client| {
            let request = client.post(self.url.expose()).basic_auth(&self.client_id, Some(self.client_secret.expose()));
            request
                .header("accept", http_client::JSON)
                .header("content-type", "application/x-www-form-urlencoded")
                .body(form)
        })
        .await;
        let response = response.map_err(|error| match TlsFailure::find(&error) {
            Some(failure) if failure.is_untrusted() => {
                let reason = "its certificate is not trusted; set https.ca.location to its CA certificate";
                TokenError::permanent(URL, reason.to_owned())
            }
            _ => TokenError::temporary(URL, error.to_string()),
        })?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body().into());
        }
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let code = ERROR_CODES.into_iter().find(|code| body["error"] == *code);
        let reason = format!("it responded with {status}{}", code.map(|code| format!(" ({code})")).unwrap_or_default());
        Err(match status.as_u16() {
            400 | 401 => TokenError::permanent(URL, format!("{reason}; check the client id, the secret and the scope")),
            // A proxy in front of the endpoint can cause any other status for a while.
            _ => TokenError::temporary(URL, reason),
        })
    }
}

async fn run(words: &[Secret]) -> Result<Vec<u8>, TokenError> {
    let mut words = words.iter().map(Secret::expose);
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| {
        let reason = format!("cannot start the program: {error}");
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::PermissionDenied => {
                TokenError::permanent(COMMAND, format!("{reason}; the first word must be an executable file"))
            }
            _ => TokenError::temporary(COMMAND, reason),
        }
    })?;
    let failed = |error| TokenError::temporary(COMMAND, error);
    let output = match child.stdout.take() {
        Some(stdout) => read_bounded(stdout).await.map_err(failed)?,
        None => Vec::new(),
    };
    match child.wait().await.map_err(failed)? {
        status if status.success() => Ok(output),
        status => {
            Err(TokenError::temporary(COMMAND, format!("it failed ({status}); run it yourself to see its errors")))
        }
    }
}

async fn read_file(path: &Path) -> Result<Vec<u8>, TokenError> {
    let content = async { read_bounded(tokio::fs::File::open(path).await?).await };
    content.await.map_err(|error| TokenError::temporary(URL, format!("cannot read {}: {error}", path.display())))
}

async fn read_bounded(reader: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    reader.take(BYTES_MAX as u64 + 1).read_to_end(&mut content).await?;
    if content.len() > BYTES_MAX { Err(io::Error::other("the token is larger than 64 KiB")) } else { Ok(content) }
}
