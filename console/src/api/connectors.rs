//! Connectors: what they say of themselves, and what Postgres and the cluster say of them.

use axum::Json;
use axum::extract::{Query, State};
use pillion_cdc::SourceMode;
use pillion_cdc::admin::health;
use pillion_cdc::admin::health::{SlotHealth, TableHealth};
use pillion_trace_context::clock::now_ms;
use pillion_trace_context::redact;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::{ApiError, with_causes};
use super::{Api, Command};
use crate::documents::Pause;
use crate::metrics::state_name;
use crate::schedule;
use crate::watched::{Watched, WatchedConnector};

/// Which connector.
#[derive(Debug, Deserialize)]
pub(super) struct Asked {
    name: String,
}

/// Answers `/api/connectors`.
pub(super) async fn list(State(api): State<Api>) -> Json<Value> {
    let connectors: Vec<_> = api.watched.connectors().iter().map(|one| summary(one, &api.watched)).collect();
    Json(json!({ "connectors": connectors }))
}

/// Answers `/api/connector`: asks its database and its cluster, which takes a moment.
pub(super) async fn describe(State(api): State<Api>, Query(asked): Query<Asked>) -> Result<Json<Value>, ApiError> {
    let connector = find(&api, &asked.name)?;
    api.cluster.check_leader()?;
    let mut document = summary(&connector, &api.watched);
    // Captured tables are listed by `/api/captured-tables`, which is paged and applies the ACLs.
    let is_outbox = !connector.config.capture.is_enabled();
    let health = match health::health(&connector.config).await {
        Ok(health) => json!({
            "serverLsn": health.server.map(|lsn| lsn.to_string()),
            "slot": health.slot.as_ref().map(slot),
            "polling": health.polling.as_ref().map(|polling| json!({
                "holder": polling.holder, "rowsWaiting": polling.rows_waiting,
            })),
            "tables": health.tables.iter().filter(|_| is_outbox).map(table).collect::<Vec<_>>(),
            "deadLetters": health.cluster.as_ref().ok().map(|cluster| cluster.dead_letters),
            "clusterError": health.cluster.as_ref().err().map(|error| redact::text(error)),
        }),
        Err(error) => json!({ "error": with_causes(&error) }),
    };
    document["health"] = health;
    Ok(Json(document))
}

/// Handles `POST /api/connector/pause`. The connector's state becomes `stopped` shortly afterwards.
pub(super) async fn pause(State(api): State<Api>, Command(asked): Command<Asked>) -> Result<Json<Value>, ApiError> {
    let connector = find(&api, &asked.name)?;
    connector.status.suspend();
    Ok(Json(summary(&connector, &api.watched)))
}

/// Handles `POST /api/connector/resume`.
pub(super) async fn resume(State(api): State<Api>, Command(asked): Command<Asked>) -> Result<Json<Value>, ApiError> {
    let connector = find(&api, &asked.name)?;
    connector.status.resume();
    Ok(Json(summary(&connector, &api.watched)))
}

pub(super) fn find(api: &Api, name: &str) -> Result<WatchedConnector, ApiError> {
    let found = api.watched.connectors().into_iter().find(|connector| connector.name == name);
    found.ok_or_else(|| ApiError::missing("the connector does not exist"))
}

/// What a connector says of itself. Its database is named without the password.
pub(super) fn summary(connector: &WatchedConnector, watched: &Watched) -> Value {
    let mut seen = connector.status.snapshot();
    if watched.viewer().denied().hides(None) {
        seen.last_event_id = None;
    }
    let shown = |error: String| watched.shown_error(&error);
    let config = &connector.config;
    json!({
        "name": connector.name,
        "state": state_name(seen.state),
        "database": config.postgres.to_string(),
        "capture": if config.capture.is_enabled() { "tables" } else { "outbox" },
        "isPolling": config.source_options.mode == SourceMode::Polling,
        "slotName": config.slot,
        "publication": config.publication,
        "tableNames": config.tables.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "bootstrapServers": config.bootstrap_servers,
        "deadLetterTopic": config.dead_letter_topic,
        "confirmedLsn": seen.confirmed_lsn.to_string(),
        "lagBytes": seen.lag_bytes,
        "lagMs": seen.lag_ms(now_ms()),
        "retainedBytes": seen.retained_bytes,
        "published": seen.rows_published,
        "transactions": seen.transactions,
        "commits": seen.commits,
        "skipped": seen.rows_skipped,
        "deadLetters": seen.dead_letters,
        "openDeadLetters": watched.open_letters(&connector.name),
        "staleTables": connector.status.tables().filter(|table| table.stale.is_some()).count(),
        "schedule": schedule::summary(connector, watched),
        "lacksTraceContext": connector.status.lacks_trace_context(),
        "sessions": seen.sessions,
        "lastCommitMs": seen.last_commit_time_ms,
        "lastEventId": seen.last_event_id.as_deref().map(String::from_utf8_lossy),
        "lastError": seen.last_error.map(shown),
        "pruneError": connector.status.prune_error().map(shown),
        "suspendedSinceMs": connector.status.suspended_since_ms(),
        "paused": connector.status.pause().map(|pause| Pause {
            reason: shown(pause.reason), since_ms: pause.since_ms, attempts: pause.attempts,
        }),
    })
}

fn slot(slot: &SlotHealth) -> Value {
    json!({
        "holder": slot.holder,
        "confirmedLsn": slot.confirmed.to_string(),
        "lagBytes": slot.lag_bytes,
        "lagSeconds": slot.lag.map(|lag| lag.as_secs_f64()),
        "retainedBytes": slot.retained_bytes,
        "retainedBytesMax": slot.retained_bytes_max,
        "walStatus": slot.wal_status,
        "isLost": slot.is_lost,
    })
}

fn table(table: &TableHealth) -> Value {
    json!({
        "name": table.table.to_string(),
        "rows": table.rows,
        "bytes": table.bytes,
        "partitions": table.partitions,
    })
}
