//! The cluster's brokers and the settings of the first, and this process's own numbers.

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use pillion_broker::{broker_settings, security_settings};
use pillion_client::{BrokerDescription, ConfigResource};
use pillion_trace_context::telemetry::{RecentWarning, recent_warnings};
use serde_json::{Value, json};

use super::error::ApiError;
use super::rows::{Rows, respond};
use super::topics::config;
use super::{Api, overview};
use crate::history::TOTALS;
use crate::memory::Reservation;
use crate::process;
use crate::viewer::Role;

/// Answers `/api/broker`.
pub(super) async fn describe(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
) -> Result<Response, ApiError> {
    let client = api.cluster.get().await?;
    let admin = client.admin();
    let cluster = admin.describe_cluster().await?;
    let first = cluster.brokers.first().map(|broker| broker.id);
    let configs = match first {
        Some(id) => admin.describe_configs(vec![ConfigResource::Broker(id)]).await?.pop(),
        None => None,
    };
    let configs = configs.and_then(|described| described.result.ok()).unwrap_or_default();
    let watched = api.watched.clone();
    let counted = memory.run_blocking(move || watched.broker().and_then(|broker| broker.snapshot(TOTALS))).await?;
    let broker = |broker: &BrokerDescription| json!({ "id": broker.id, "host": broker.host, "port": broker.port, "rack": broker.rack });
    // Log lines name the topics, groups and users of everybody.
    let warnings = if api.watched.permits(Role::Administrator) { recent_warnings() } else { Vec::new() };
    let members = json!({
        "clusterId": cluster.cluster_id,
        "controller": cluster.controller,
        "brokers": cluster.brokers.iter().map(broker).collect::<Vec<_>>(),
        "configsOf": first,
        "process": process::look().as_ref().map(overview::process_json),
        "counted": counted.as_ref().map(|seen| overview::broker_json(seen, &[])),
        "warningsHidden": !api.watched.permits(Role::Administrator),
        "warnings": warnings.iter().map(warning).collect::<Vec<_>>(),
    });
    let known = || broker_settings().chain(security_settings()).filter(|_| counted.is_some());
    let configs = configs.iter().map(|entry| config(entry, known()));
    Ok(respond(members, [("configs", Rows::new(memory.bytes() / 4).filled(configs))]))
}

fn warning(warning: &RecentWarning) -> Value {
    json!({
        "atMs": warning.at_ms,
        "isError": warning.is_error,
        "target": warning.target,
        "text": warning.text,
    })
}
