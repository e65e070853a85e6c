//! The routes of the OTLP receiver.

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::http::header::{
    CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, ORIGIN, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};

use super::TraceStore;
use super::intake::{self, REQUEST_BYTES_MAX};
use super::view::{self, TraceFilter};
use crate::hosts::AllowedHosts;

/// The largest trace in a response.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

pub(super) fn router(traces: TraceStore) -> Router {
    let to_list = get(async |State(traces): State<TraceStore>| redirect(&traces, "#/traces"));
    Router::new()
        .route("/api/traces", get(list))
        .route("/api/traces/{id}", get(one))
        .route_layer(middleware::from_fn_with_state(traces.clone(), unless_login))
        .route("/", to_list.clone())
        .route("/traces", to_list)
        .route("/traces/{id}", get(to_trace))
        .route("/v1/traces", post(receive))
        // OTEL_EXPORTER_OTLP_ENDPOINT applies to all signals, and an SDK logs every export that fails.
        .route("/v1/metrics", post(async |_discarded: Bytes| accepted()))
        .route("/v1/logs", post(async |_discarded: Bytes| accepted()))
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .layer(middleware::from_fn(guard))
        .with_state(traces)
}

/// The target has no fragment, so a browser keeps the span id in the fragment of `/traces/ID#SPAN`.
async fn to_trace(State(traces): State<TraceStore>, Path(id): Path<String>) -> Response {
    match view::parse_trace_id(&id) {
        Some(_) => redirect(&traces, &format!("?trace={id}")),
        None => (StatusCode::NOT_FOUND, view::NOT_FOUND).into_response(),
    }
}

fn redirect(traces: &TraceStore, target: &str) -> Response {
    match traces.shared.console.get() {
        Some(console) => Redirect::temporary(&format!("{}/{target}", console.url)).into_response(),
        None => (StatusCode::SERVICE_UNAVAILABLE, "the web console is not running\n").into_response(),
    }
}

/// The receiver has no login, so it must not serve the traces of a console that has one.
async fn unless_login(State(traces): State<TraceStore>, request: Request, next: Next) -> Response {
    match traces.shared.console.get().filter(|console| console.has_login) {
        Some(console) => {
            (StatusCode::FORBIDDEN, format!("traces require a login; use {}/api/traces\n", console.url)).into_response()
        }
        None => next.run(request).await,
    }
}

async fn list(State(traces): State<TraceStore>) -> Response {
    Json(view::list(&traces, &TraceFilter::default()).traces).into_response()
}

async fn one(State(traces): State<TraceStore>, Path(id): Path<String>) -> Response {
    match view::trace(&traces, &id, RESPONSE_BYTES_MAX) {
        Some(trace) => ([(CONTENT_TYPE, "application/json")], trace).into_response(),
        None => (StatusCode::NOT_FOUND, view::NOT_FOUND).into_response(),
    }
}

async fn receive(State(traces): State<TraceStore>, headers: HeaderMap, body: Bytes) -> Response {
    let encoding = headers.get(CONTENT_ENCODING).and_then(|value| value.to_str().ok());
    match intake::spans(&body, encoding) {
        Ok(spans) => {
            let mut store = traces.shared.store.lock();
            for (trace_id, span) in spans {
                store.add(trace_id, span);
            }
            accepted()
        }
        Err(error) => (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
    }
}

/// An empty export response, which reports full success.
fn accepted() -> Response {
    ([(CONTENT_TYPE, "application/x-protobuf")], ()).into_response()
}

/// Keeps web pages from reading traces (DNS rebinding) and from adding spans.
async fn guard(request: Request, next: Next) -> Response {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    if !AllowedHosts::Loopback.allows(host) {
        return (StatusCode::FORBIDDEN, "this host name is not allowed; use 127.0.0.1 or localhost\n").into_response();
    }
    if request.headers().contains_key(ORIGIN) {
        return (StatusCode::FORBIDDEN, "requests from web pages are not allowed\n").into_response();
    }
    let mut response = next.run(request).await;
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'none'"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
