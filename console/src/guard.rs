//! What stands before every request: who may ask, how many at once, for how long, and what a browser may do with the
//! answer.
//!
//! With a login, a path needs the role that [`required_role`] names. Without one, the `Host` header is the only
//! protection. It is always checked (`hosts.rs`), or any web page could
//! have the browser ask under a name of its own (DNS rebinding). What would change something must be allowed, and come
//! from the console's own page: a foreign one cannot set the header without asking first, and nobody answers that.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN, REFERRER_POLICY,
    RETRY_AFTER, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde_json::json;
use tokio::sync::Semaphore;

use crate::api;
use crate::assets::{self, STYLE_DIGEST};
use crate::changes::{self, Changes, NamedChange};
use crate::event_actions::{self, EventActions};
use crate::hosts::AllowedHosts;
use crate::login::{self, Login};
use crate::memory::{Cost, FIX, Memory};
use crate::transport::Peer;
use crate::viewer::{Role, Viewer};
use crate::watched::Watched;

/// Requests worked on at once.
const AT_ONCE_MAX: usize = 16;
/// Longest that one may take.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(30);
/// A page's own requests that change something carry this.
pub(crate) const WRITE_HEADER: HeaderName = HeaderName::from_static("x-pillion-console");
/// Everything a page may load comes from here; nothing inline is run, no style holds but the page's own, and nobody
/// frames it.
static POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src '{}'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'",
        *STYLE_DIGEST
    );
    // A digest in base 64 is plain text; were it not, nothing at all would be let in.
    HeaderValue::try_from(policy).unwrap_or(HeaderValue::from_static("default-src 'none'"))
});

/// The rules.
#[derive(Clone)]
pub(crate) struct Guard {
    hosts: Arc<AllowedHosts>,
    /// Whether anything may be changed.
    allow_writes: bool,
    event_actions: EventActions,
    places: Arc<Semaphore>,
    changes: Arc<Changes>,
    memory: Arc<Memory>,
    watched: Watched,
    login: Option<Arc<Login>>,
    is_tls_required: bool,
    has_open_monitoring: bool,
}

/// The rights that follow from the way in which a request arrived. Handlers find them among its extensions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Caller {
    is_local: bool,
    /// Whether the settings allow it to retry, discard, replay and dismiss events.
    pub(crate) may_act_on_events: bool,
}

fn is_probe(path: &str) -> bool {
    matches!(path, "/healthz" | "/readyz" | "/problemz")
}

fn is_metrics(path: &str) -> bool {
    matches!(path, "/metrics" | "/metrics/kafka")
}

/// The least role for a path. A path that nobody has listed needs the highest.
fn required_role(path: &str) -> Role {
    match path {
        _ if is_probe(path) || assets::has(path) || login::PATHS.contains(&path) => Role::Anonymous,
        _ if is_metrics(path) => Role::Monitor,
        _ => api::required_role(path).unwrap_or(Role::Administrator),
    }
}

impl Guard {
    pub(crate) fn new(hosts: AllowedHosts, allow_writes: bool, memory: Arc<Memory>, watched: Watched) -> Self {
        let places = Arc::new(Semaphore::new(AT_ONCE_MAX));
        Self {
            hosts: Arc::new(hosts),
            allow_writes,
            event_actions: EventActions::Off,
            places,
            changes: Changes::new(),
            memory,
            watched,
            login: None,
            is_tls_required: false,
            has_open_monitoring: false,
        }
    }

    /// Allows the actions on events although other changes may be refused.
    pub(crate) fn allowing(self, event_actions: EventActions) -> Self {
        Self { event_actions, ..self }
    }

    /// Serves the metrics, and the causes of failed health checks, without a login.
    pub(crate) fn with_open_monitoring(self, has_open_monitoring: bool) -> Self {
        Self { has_open_monitoring, ..self }
    }

    /// Requires a login, and TLS for everything but health checks.
    pub(crate) fn requiring(self, login: Option<Arc<Login>>, is_tls_required: bool) -> Self {
        Self { login, is_tls_required, ..self }
    }

    /// Whether a request is let through; else the status and what to do about it.
    fn check(
        &self,
        method: &Method,
        path: &str,
        headers: &HeaderMap,
        caller: Caller,
    ) -> Result<(), (StatusCode, &'static str)> {
        let text = |name: &HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
        let host = text(&HOST).unwrap_or_default();
        let is_read = method == Method::GET || method == Method::HEAD;
        let is_login = self.login.is_some() && login::PATHS.contains(&path);
        if !self.hosts.allows(host) {
            let refusal = "this host name is not allowed; use localhost, or add the name to ui.allowed.hosts\n";
            return Err((StatusCode::FORBIDDEN, refusal));
        }
        if is_read {
            return Ok(());
        }
        // `pillion dismiss` changes no data, and is the only way to clear a gap. A browser would send an origin.
        let is_local_dismissal = path == "/api/dismiss"
            && caller.is_local
            && AllowedHosts::Loopback.allows(host)
            && !headers.contains_key(ORIGIN);
        let is_event_action = caller.may_act_on_events && event_actions::PATHS.contains(&path);
        if !self.allow_writes && !is_login && !is_local_dismissal && !is_event_action {
            let reason = if event_actions::PATHS.contains(&path) {
                "the console is read-only; this needs ui.allow.event.actions=true, and a login if other machines can reach it\n"
            } else {
                "the console is read-only; set ui.allow.writes=true to allow changes\n"
            };
            return Err((StatusCode::FORBIDDEN, reason));
        }
        let is_foreign = text(&ORIGIN).is_some_and(|origin| origin.split_once("://").map(|(_, at)| at) != Some(host));
        if is_foreign || !headers.contains_key(WRITE_HEADER) {
            return Err((
                StatusCode::FORBIDDEN,
                "cross-origin changes are not allowed; send the request from the console, or with the header X-Pillion-Console and no Origin\n",
            ));
        }
        Ok(())
    }

    /// The view that a request is served from, or its refusal.
    async fn authorize(&self, path: &str, headers: &HeaderMap, peer: Peer) -> Result<Watched, Response> {
        if self.is_tls_required && !peer.is_tls && !is_probe(path) {
            return Err((StatusCode::UPGRADE_REQUIRED, "this console requires TLS; use https://\n").into_response());
        }
        let Some(login) = &self.login else { return Ok(self.watched.clone()) };
        // Until its broker has started, a process can check no password and has no events. Its overview says why it waits.
        let explains_start = path == "/api/overview" && self.watched.is_starting() && self.watched.broker().is_none();
        if self.has_open_monitoring && (is_metrics(path) || is_probe(path) || explains_start) {
            return Ok(self.watched.seen_by(Viewer::Unrestricted));
        }
        let required = required_role(path);
        if required == Role::Anonymous {
            return Ok(self.watched.seen_by(Viewer::Anonymous));
        }
        let user = login.authenticate(headers, peer.host).await.map_err(|error| error.response(headers))?;
        if user.role < required {
            return Err((StatusCode::FORBIDDEN, Json(json!({ "error": required.refusal() }))).into_response());
        }
        Ok(self.watched.seen_by(Viewer::User(Arc::new(user))))
    }

    /// Checks a request and runs it. Handlers find their view among the request's extensions.
    async fn serve(&self, peer: Peer, mut request: Request, next: Next) -> Response {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let path = uri.path();
        let caller = Caller {
            is_local: peer.host.to_canonical().is_loopback(),
            may_act_on_events: self.allow_writes || self.event_actions.allow(request.version(), request.headers()),
        };
        if let Err(refusal) = self.check(&method, path, request.headers(), caller) {
            return refusal.into_response();
        }
        let view = match self.authorize(path, request.headers(), peer).await {
            Ok(view) => view,
            Err(refusal) => return refusal,
        };
        request.extensions_mut().insert(view.clone());
        request.extensions_mut().insert(caller);
        // Whoever probes restarts a process that does not answer. Logins have their own limits, and must not take the
        // places of logged-in users.
        if is_probe(path) || login::PATHS.contains(&path) {
            return next.run(request).await;
        }
        let user = view.viewer().user().map(|user| user.id);
        let change = NamedChange::of(request.headers(), user, path).filter(|_| !method.is_safe());
        let work = self.clone().run_within_limits(view, request, next);
        match change {
            Some(change) => self.changes.run_once(change, work).await,
            None => work.await,
        }
    }

    /// Runs an authorized request within the limits of concurrency and time.
    async fn run_within_limits(self, view: Watched, request: Request, next: Next) -> Response {
        let (is_change, uri) = (!request.method().is_safe(), request.uri().clone());
        let path = uri.path();
        let Ok(_place) = self.places.try_acquire() else {
            return (StatusCode::SERVICE_UNAVAILABLE, "too many concurrent requests; try again\n").into_response();
        };
        let response = tokio::time::timeout(ANSWER_MAX, self.run(request, next)).await;
        let timed_out = if is_change {
            "the request timed out, so the change may or may not have been made; check the current state\n"
        } else {
            "the request timed out\n"
        };
        let response = response.unwrap_or_else(|_| (StatusCode::GATEWAY_TIMEOUT, timed_out).into_response());
        if let Some(user) = view.viewer().user().filter(|_| is_change) {
            let status = response.status().as_u16();
            tracing::info!(user = user.name, host = %user.host, path, status, "a user requested a change in the console");
        }
        response
    }

    /// The memory that a path needs; `None` for the static files.
    fn cost(&self, path: &str) -> Option<Cost> {
        Some(match path {
            "/metrics" | "/metrics/kafka" => Cost::Scrape,
            "/api/connectors" | "/api/connector" | "/api/connector/pause" | "/api/connector/resume" => Cost::Connector,
            "/api/overview" | "/api/history" | "/api/broker" | "/api/sagas" | "/api/saga" => Cost::View,
            "/api/traces" | "/api/captured-tables" | "/api/subscriptions" | "/api/subscription" => Cost::View,
            "/api/share-group" | "/api/replica-set" | "/api/dismiss" => Cost::View,
            "/api/subscription/events" | "/api/connector/timers" => Cost::View,
            "/api/subscription/failing" | "/api/subscription/discarded" | "/api/subscription/types" => Cost::View,
            // Another cluster lists all of its topics or groups in one response.
            "/api/topics" | "/api/groups" | "/api/flow" if self.watched.broker().is_some() => Cost::View,
            _ if path.starts_with("/api/") => Cost::Search,
            _ => return None,
        })
    }

    /// Runs a request with its memory reserved. Handlers find the reservation among the request's extensions.
    async fn run(&self, mut request: Request, next: Next) -> Response {
        let Some(cost) = self.cost(request.uri().path()) else { return next.run(request).await };
        let Some(reservation) = self.memory.reserve(cost).await else {
            let refusal = format!("other requests are using the console's memory; try again, or {FIX}");
            tracing::warn!(path = request.uri().path(), "refused a console request: {refusal}");
            return (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "1")], refusal + "\n").into_response();
        };
        request.extensions_mut().insert(reservation.clone());
        let (head, body) = next.run(request).await.into_parts();
        // Every body is complete and in one piece, so this neither waits nor copies.
        match to_bytes(body, usize::MAX).await {
            Ok(body) => Response::from_parts(head, Body::from(reservation.into_body(body))),
            Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        }
    }
}

/// Lets a request through, or answers it.
pub(crate) async fn guard(
    State(guard): State<Guard>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = guard.serve(peer, request, next).await;
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, POLICY.clone());
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    if let Ok(epoch) = HeaderValue::try_from(guard.changes.epoch()) {
        headers.insert(changes::EPOCH, epoch);
    }
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests;
