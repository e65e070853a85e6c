//! Decides whether `pillion dev` receives traces, and on which port.

use std::path::Path;

use anyhow::{Context, Result};
use pillion_trace_context::telemetry::TelemetrySettings;

use super::address;
use crate::trace_view::{self, TraceView};

/// Starts the receiver unless traces go elsewhere, and returns it with the telemetry settings of this process.
/// `port` is `--otlp-port`, and `parent` is the folder of `.pillion-dev`.
pub(super) fn start(port: Option<u16>, parent: Option<&Path>) -> Result<(Option<TraceView>, TelemetrySettings)> {
    let mut settings = trace_view::telemetry_settings()?;
    let kept_port = parent.and_then(address::receiver_port);
    if let Some(port) = kept_port {
        // The user may have copied only the endpoint, from the banner.
        trace_view::ignore_endpoint(&mut settings, &format!("http://127.0.0.1:{port}"));
    }
    let view = match port {
        Some(port) => TraceView::start(port).context("cannot use --otlp-port")?,
        None if !TraceView::is_wanted(&settings) => return Ok((None, settings)),
        None if parent.is_none() => TraceView::start(0)?,
        None => match address::candidate_ports(kept_port).find_map(|port| TraceView::start(port).ok()) {
            Some(view) => view,
            None => TraceView::start(0)?,
        },
    };
    if settings.export.is_none() {
        view.take_spans_of(&mut settings);
    }
    Ok((Some(view), settings))
}
