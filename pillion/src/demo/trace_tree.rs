//! A trace from the demo's receiver, as an indented tree for the terminal.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use pillion_console::TraceStore;
use serde::Deserialize;

use super::http;

/// Spans are exported in batches, so they arrive some time after the work that they describe.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Deserialize)]
struct Trace {
    /// Sorted by start time.
    all: Vec<Span>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Span {
    span_id: String,
    parent_span_id: String,
    service: String,
    name: String,
    start_us: f64,
    duration_us: f64,
}

/// Waits until the trace has a span of `last_service` and no span lacks its parent, then formats it.
pub(super) async fn fetch(store: &TraceStore, trace_id: &str, last_service: &str) -> Result<String> {
    let address =
        store.endpoint().trim_start_matches("http://").parse().context("the trace receiver has no address")?;
    let deadline = Instant::now() + ARRIVAL_TIMEOUT;
    while Instant::now() < deadline {
        // The receiver responds with 404 until the first span arrives.
        if let Ok(trace) = http::get_json(address, &format!("/api/traces/{trace_id}")).await {
            let spans = serde_json::from_value::<Trace>(trace)?.all;
            let mut lines = vec![format!("  {:<9} {:<36} {:>9} {:>12}", "service", "span", "start ms", "duration ms")];
            add_children(&mut lines, &spans, "", 0);
            if lines.len() > spans.len() && spans.iter().any(|span| span.service == last_service) {
                return Ok(lines.join("\n"));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    bail!("trace {trace_id} is still incomplete after {} s", ARRIVAL_TIMEOUT.as_secs())
}

fn add_children(lines: &mut Vec<String>, spans: &[Span], parent_id: &str, depth: usize) {
    for span in spans.iter().filter(|span| span.parent_span_id == parent_id && !span.span_id.is_empty()) {
        let name = format!("{}{}", "  ".repeat(depth), span.name);
        let (start, duration) = (span.start_us / 1e3, span.duration_us / 1e3);
        lines.push(format!("  {:<9} {name:<36} {start:>9.1} {duration:>12.1}", span.service));
        add_children(lines, spans, &span.span_id, depth + 1);
    }
}
