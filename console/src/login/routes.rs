//! The routes that start and end a session.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::header::{ORIGIN, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Json, Router};
use serde_json::json;

use super::credentials::{Credentials, session_cookie, session_token};
use super::{Login, LoginError};
use crate::transport::Peer;

/// The paths of these routes. They check credentials by themselves, and a read-only console serves them too.
pub(crate) const PATHS: [&str; 3] = ["/api/login", "/api/logout", "/api/login-link"];

const BODY_BYTES_MAX: usize = 4 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(serde::Deserialize)]
#[serde(untagged)]
enum Proof {
    Password(Credentials),
    Ticket { ticket: String },
}

pub(crate) fn routes(login: Arc<Login>) -> Router {
    let [log_in_path, log_out_path, link_path] = PATHS;
    Router::new()
        .route(log_in_path, post(log_in))
        .route(log_out_path, post(log_out))
        .route(link_path, post(link))
        .with_state(login)
}

async fn log_in(
    State(login): State<Arc<Login>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let body = tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await.ok().and_then(Result::ok);
    // The parser's error could quote the password.
    let Some(proof) = body.and_then(|body| serde_json::from_slice::<Proof>(&body).ok()) else {
        let error = "expected a JSON object of at most 4 KiB with username and password";
        return (StatusCode::BAD_REQUEST, Json(json!({ "error": error }))).into_response();
    };
    let credentials = match proof {
        Proof::Password(credentials) => Some(credentials),
        Proof::Ticket { ticket } => login.tickets.lock().redeem(&ticket, tokio::time::Instant::now()),
    };
    let Some(credentials) = credentials else { return LoginError::Expired.response(&headers) };
    match login.start_session(credentials, peer.host).await {
        Ok(token) => replace_session(&login, &headers, peer, Some(&token)),
        Err(error) => error.response(&headers),
    }
}

async fn link(State(login): State<Arc<Login>>, Extension(peer): Extension<Peer>, headers: HeaderMap) -> Response {
    match login.issue_ticket(&headers, peer.host).await {
        Ok(ticket) => Json(json!({ "ticket": ticket })).into_response(),
        Err(error) => error.response(&headers),
    }
}

async fn log_out(State(login): State<Arc<Login>>, Extension(peer): Extension<Peer>, headers: HeaderMap) -> Response {
    replace_session(&login, &headers, peer, None)
}

/// Ends the request's session, and sets the cookie to `token`.
fn replace_session(login: &Login, headers: &HeaderMap, peer: Peer, token: Option<&str>) -> Response {
    if let Some(previous) = session_token(headers) {
        login.sessions.lock().end(previous);
    }
    // A proxy may terminate TLS.
    let is_https = peer.is_tls || headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https://"));
    ([(SET_COOKIE, session_cookie(headers, token, is_https))], Json(json!({}))).into_response()
}
