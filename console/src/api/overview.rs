//! Everything at a glance, and the last hour of it.

use std::ops::ControlFlow;

use axum::extract::State;
use axum::response::Response;
use axum::{Extension, Json};
use pillion_broker::{ApiSnapshot, BrokerObserver, BrokerSnapshot};
use pillion_trace_context::clock::now_ms;
use serde_json::{Value, json};

use super::error::ApiError;
use super::replica_set::leader_host;
use super::rows::json_response;
use super::{Api, connectors, subscriptions, topics};
use crate::guard::Caller;
use crate::health::{self, Part};
use crate::history::{GroupLag, TOTALS, first_groups, produced_records};
use crate::memory::Reservation;
use crate::process::{self, Process};
use crate::viewer::Role;

/// Groups shown, the first by name.
const GROUPS_MAX: usize = 20;

/// Answers `/api/overview`.
pub(super) async fn overview(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Value>, ApiError> {
    // A name is in memory twice, and a third time escaped.
    let (watched, group_bytes) = (api.watched.clone(), memory.bytes() / 16);
    let is_monitor = watched.permits(Role::Monitor);
    // Read before the list, so that an incomplete list is never reported as complete.
    let is_checking = crate::problems::is_warming_up(&watched);
    let looked = memory.run_blocking(move || {
        let broker = watched.broker().filter(|_| is_monitor).and_then(|broker| {
            let mut seen = broker_json(&broker.snapshot(TOTALS)?, &first_groups(&broker, GROUPS_MAX, group_bytes));
            seen["producedRecords"] = produced_records(&broker).into();
            seen["withoutInternal"] = count_own_topics(&broker);
            seen["damagedPartitions"] = broker.damaged_logs().into();
            seen["healedRanges"] = broker.healed_ranges().into();
            Some(seen)
        });
        (broker, process::look().filter(|_| is_monitor), crate::problems::shown(&watched), watched)
    });
    let (broker, process, problems, watched) = looked.await?;
    let readiness = health::readiness(&watched, (!is_monitor).then_some(Part::Broker));
    let connectors = if is_monitor { watched.connectors() } else { Vec::new() };
    let has_sagas = api.config.sagas_url.is_some() || watched.sagas_url().is_some();
    let user = watched.viewer().user().map(|user| {
        json!({ "name": user.name, "isMonitor": is_monitor, "isAdministrator": watched.permits(Role::Operator) })
    });
    Ok(Json(json!({
        "user": user,
        "version": env!("CARGO_PKG_VERSION"),
        "nowMs": now_ms(),
        "readiness": readiness,
        "problems": problems,
        "isChecking": is_checking,
        "settings": { "allowWrites": api.config.allow_writes, "traceUrl": api.config.trace_url },
        "allowEventActions": caller.may_act_on_events && watched.permits(Role::Operator),
        "hasTraces": watched.traces().is_some() && watched.permits(Role::Administrator),
        "hasTraceAdvice": watched.permits(Role::Administrator) && super::traces::advice(&watched).is_some(),
        "hasSagas": has_sagas && watched.permits(Role::Administrator),
        "hasUsers": is_monitor && (watched.is_secured() || watched.viewer().user().is_some()),
        "leaderHost": watched.replica_set().and_then(|set| leader_host(&set.status())),
        "hasReplicaSet": is_monitor && watched.replica_set().is_some(),
        "isFollower": watched.is_follower(),
        "process": process.as_ref().map(process_json),
        "broker": broker,
        "connectors": connectors.iter().map(|one| connectors::summary(one, &watched)).collect::<Vec<_>>(),
        "backups": watched.backups().filter(|_| is_monitor),
        "subscriptions": subscriptions::summaries(&watched),
    })))
}

/// The numbers of topics and partitions, without the internal ones. It may block.
fn count_own_topics(broker: &BrokerObserver) -> Value {
    let mut partitions = 0;
    let topics = broker.visit_topics(&|name| !topics::is_internal(name), 0, &mut |topic| {
        partitions += topic.partitions;
        ControlFlow::Continue(())
    });
    json!({ "topics": topics, "partitions": partitions })
}

/// Answers `/api/history`.
pub(super) async fn history(State(api): State<Api>) -> Response {
    let broker = api.watched.broker();
    json_response(api.history.to_json(|group| broker.as_ref().is_some_and(|broker| broker.may_describe_group(group))))
}

/// This process's numbers.
pub(super) fn process_json(seen: &Process) -> Value {
    json!({
        "cpuSeconds": seen.cpu_seconds,
        "residentBytes": seen.resident_bytes,
        "threads": seen.threads,
        "startedMs": (seen.started_seconds * 1000.0) as i64,
        "openFiles": seen.open_files,
        "openFilesMax": seen.open_files_max,
    })
}

/// A broker's numbers.
pub(super) fn broker_json(seen: &BrokerSnapshot, groups: &[GroupLag]) -> Value {
    let latency = |api: &ApiSnapshot| {
        // An infinite bound is no number in JSON.
        let buckets = api.latency.buckets.iter().map(|(bound, count)| (bound.is_finite().then_some(*bound), *count));
        json!({
            "name": api.name,
            "count": api.latency.count(),
            "sumSeconds": api.latency.sum_seconds,
            "buckets": buckets.collect::<Vec<_>>(),
        })
    };
    let syncs = ApiSnapshot { name: "sync", latency: seen.syncs.clone() };
    json!({
        "clusterId": seen.cluster_id,
        "nodeId": seen.node_id,
        "apis": seen.apis.iter().map(latency).collect::<Vec<_>>(),
        "syncs": latency(&syncs),
        "syncFailures": seen.sync_failures,
        "receivedBytes": seen.network.received_bytes,
        "sentBytes": seen.network.sent_bytes,
        "connections": seen.network.connections_open,
        "connectionsRefused": seen.network.connections_refused,
        "protocolErrors": seen.network.protocol_errors,
        "appendedRecords": seen.appended_records,
        "appendedBytes": seen.appended_bytes,
        "fetchedBytes": seen.fetched_bytes,
        "logBytes": seen.log_bytes,
        "unsyncedBytes": seen.unsynced_bytes,
        "topics": seen.topic_count,
        "partitions": seen.partition_count,
        "offlinePartitions": seen.offline_partition_count,
        "groupCount": seen.group_count,
        "groups": groups,
        "openTransactions": seen.open_transactions,
        "disk": seen.disk.map(|disk| json!({
            "freeBytes": disk.free_bytes, "totalBytes": disk.total_bytes, "freeBytesMin": disk.free_bytes_min,
        })),
    })
}
