//! The login: a session cookie for browsers, Basic authentication for scripts.
//!
//! The console has no users of its own. It checks a password by connecting to the cluster with it, and does so again
//! every minute, so a changed password or a deleted user ends the sessions.

mod credentials;
mod routes;
mod sessions;
mod throttle;
mod tickets;
mod verifier;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use crate::guard::WRITE_HEADER;
use crate::viewer::User;
use crate::watched::Watched;
use credentials::Credentials;
pub(crate) use routes::{PATHS, routes};
use sessions::Sessions;
use throttle::Throttle;
use tickets::Tickets;
use verifier::Verifier;

/// The time after which every failed login is answered, so that the time reveals nothing about the user.
const FAILURE_DELAY: Duration = Duration::from_millis(500);

/// The reason why a request is not authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LoginError {
    /// It has no credentials, or its session has ended.
    Required,
    /// The cluster rejected the name and password.
    Rejected,
    /// The link of `pillion console` was used before, or is too old.
    Expired,
    /// Its address has failed too often.
    Throttled,
    /// The password cannot be checked. The cause is logged, because the caller is unknown.
    Unavailable,
}

impl LoginError {
    /// The response to a request with these headers.
    pub(crate) fn response(&self, request: &HeaderMap) -> Response {
        let (status, message) = match self {
            Self::Required => (
                StatusCode::UNAUTHORIZED,
                "log in with `pillion console` or a user of the broker, or use Basic authentication",
            ),
            Self::Rejected => (StatusCode::UNAUTHORIZED, "the user name or the password is wrong"),
            Self::Expired => {
                (StatusCode::UNAUTHORIZED, "this link was used before or has expired; run `pillion console` again")
            }
            Self::Throttled => {
                (StatusCode::TOO_MANY_REQUESTS, "too many failed logins from this address; try again in a few seconds")
            }
            Self::Unavailable => (
                StatusCode::SERVICE_UNAVAILABLE,
                "the broker is not available to check the password; try again, or see pillion's log",
            ),
        };
        let mut response = (status, Json(json!({ "error": message }))).into_response();
        if status != StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(RETRY_AFTER, throttle::INTERVAL.as_secs().into());
        } else if !request.contains_key(WRITE_HEADER) {
            // The console's page has its own form; a challenge would open the browser's.
            let challenge = HeaderValue::from_static("Basic realm=\"pillion\", charset=\"UTF-8\"");
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

/// The sessions, and the means to check passwords.
pub(crate) struct Login {
    verifier: Verifier,
    sessions: Mutex<Sessions>,
    tickets: Mutex<Tickets>,
    throttle: Throttle,
}

impl Login {
    pub(crate) fn new(watched: &Watched) -> Arc<Self> {
        let throttle = Throttle::new(Instant::now());
        Arc::new(Self {
            verifier: Verifier::new(watched.clone()),
            sessions: Mutex::default(),
            tickets: Mutex::default(),
            throttle,
        })
    }

    /// The user of a request, by its session or else its Basic credentials.
    pub(crate) async fn authenticate(&self, headers: &HeaderMap, host: IpAddr) -> Result<User, LoginError> {
        let token = credentials::session_token(headers);
        let of_session = token.and_then(|token| self.sessions.lock().find(token, Instant::now()));
        if let Some((token, (credentials, version))) = token.zip(of_session) {
            // A password that was changed and then changed back would pass the check.
            let is_changed =
                version.zip(self.verifier.password_version(&credentials)).is_some_and(|(old, new)| old != new);
            let verified =
                if is_changed { Err(LoginError::Rejected) } else { self.verifier.verify(&credentials, host).await };
            return match verified {
                Err(LoginError::Rejected) => {
                    self.sessions.lock().end(token);
                    Err(LoginError::Required)
                }
                verified => verified,
            };
        }
        let credentials = Credentials::of_basic_header(headers).ok_or(LoginError::Required)?;
        self.attempt(&credentials, host).await
    }

    /// Checks a password with the cluster and returns the token of a new session.
    async fn start_session(&self, credentials: Credentials, host: IpAddr) -> Result<String, LoginError> {
        self.verifier.forget(&credentials, host);
        let version = self.verifier.password_version(&credentials);
        let user = self.attempt(&credentials, host).await?;
        tracing::info!(user = user.name, %host, "a user logged in to the console");
        self.sessions.lock().start(credentials, version, Instant::now()).ok_or(LoginError::Unavailable)
    }

    /// Checks a request's Basic credentials, and returns a ticket with which a browser can start their session.
    async fn issue_ticket(&self, headers: &HeaderMap, host: IpAddr) -> Result<String, LoginError> {
        let credentials = Credentials::of_basic_header(headers).ok_or(LoginError::Required)?;
        self.attempt(&credentials, host).await?;
        let ticket = sessions::new_token().ok_or(LoginError::Unavailable)?;
        self.tickets.lock().add(&ticket, credentials, Instant::now());
        Ok(ticket)
    }

    /// Checks a password that may be a guess. The attempt is charged first and refunded on success, so
    /// that abandoned requests count too.
    async fn attempt(&self, credentials: &Credentials, host: IpAddr) -> Result<User, LoginError> {
        let turn = tokio::time::timeout(verifier::TIMEOUT, self.throttle.turn(host)).await;
        let mut bucket = turn.map_err(|_| verifier::unavailable("earlier checks for this address take too long"))?;
        let started = Instant::now();
        if !bucket.charge(started) {
            return Err(LoginError::Throttled);
        }
        let checked = self.verifier.verify(credentials, host).await;
        if matches!(checked, Err(LoginError::Rejected)) {
            drop(bucket);
            // The name is not logged: it is a password whenever somebody types into the wrong field.
            tracing::warn!(%host, "a login to the console failed");
            tokio::time::sleep_until(started + FAILURE_DELAY).await;
        } else {
            bucket.refund();
        }
        checked
    }
}
