//! Stored traces: a search, and one trace with its spans.

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use serde::Deserialize;
use serde_json::json;

use super::error::ApiError;
use super::rows::{Rows, json_response};
use super::{Api, Page};
use crate::memory::Reservation;
use crate::traces::TraceStore;
use crate::traces::advice::TraceAdvice;
use crate::traces::view::{self, TraceFilter};
use crate::watched::Watched;

#[derive(Debug, Deserialize)]
pub(super) struct Order {
    #[serde(default)]
    sort: Sort,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Sort {
    #[default]
    Newest,
    Slowest,
}

#[derive(Debug, Deserialize)]
pub(super) struct Selected {
    id: String,
}

/// Handles `/api/traces`. In a process that stores no traces, `endpoint` is null and the list is empty.
pub(super) async fn list(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(filter): Query<TraceFilter>,
    Query(order): Query<Order>,
    Query(page): Query<Page>,
) -> Result<Response, ApiError> {
    let (traces, rows) = (api.watched.traces(), Rows::new(memory.bytes() / 3));
    let advice = advice(&api.watched);
    let search = move || {
        let mut listing = traces.as_ref().map(|traces| view::list(traces, &filter)).unwrap_or_default();
        if order.sort == Sort::Slowest {
            listing.traces.sort_by(|left, right| right.duration_us.total_cmp(&left.duration_us));
        }
        listing.traces.sort_by_key(view::Summary::rank);
        let members = json!({
            "endpoint": traces.as_ref().map(TraceStore::endpoint),
            "advice": advice,
            "stored": listing.stored,
            "services": listing.services,
        });
        let shown = listing.traces.iter().skip(page.skip).take(page.limit());
        page.respond(members, listing.traces.len(), "traces", rows.filled(shown.map(|summary| json!(summary))))
    };
    Ok(memory.run_blocking(search).await?)
}

/// The advice for the services whose events have no trace context.
pub(super) fn advice(watched: &Watched) -> Option<TraceAdvice> {
    let connectors = watched.connectors();
    let untraced = connectors.iter().filter(|connector| connector.status.lacks_trace_context());
    TraceAdvice::for_connectors(&Vec::from_iter(untraced.map(|connector| connector.name.as_str())))
}

/// Handles `/api/trace`.
pub(super) async fn describe(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(selected): Query<Selected>,
) -> Result<Response, ApiError> {
    let not_stored = || ApiError::missing("this process stores no traces; `pillion dev` and `pillion demo` do");
    let (traces, bytes_max) = (api.watched.traces().ok_or_else(not_stored)?, memory.bytes() / 3);
    let trace = memory.run_blocking(move || view::trace(&traces, &selected.id, bytes_max)).await?;
    Ok(json_response(trace.ok_or_else(|| ApiError::missing(view::NOT_FOUND))?.into_bytes()))
}
