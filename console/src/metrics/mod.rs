//! `/metrics`: everything that is counted, in Prometheus' text format.
//!
//! Names begin with `pillion_`, but for the process's own, which Prometheus names. Sums over a broker's whole are
//! metrics of their own, so that a topic or group beyond the bound on series is missing only where it has a name.

mod backups;
mod broker;
mod captured_tables;
mod connectors;
pub(crate) mod declared;
mod groups;
pub(crate) mod kafka_exporter;
mod problems;
mod process;
mod replica_set;
mod schedule;
mod security;
mod subscriptions;
mod topics;

use std::ops::ControlFlow;

use axum::Extension;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use pillion_broker::{BrokerObserver, BrokerSnapshot, GroupTopicSnapshot, SnapshotLimits};
use pillion_trace_context::telemetry::dropped_log_lines;

use crate::exposition::Exposition;
use crate::history::TOTALS;
use crate::memory::Reservation;
use crate::watched::Watched;

pub(crate) use connectors::state_name;

/// How many topics and groups have series of their own.
const LIMITS: SnapshotLimits = SnapshotLimits { topics: 1_000, groups: 500 };
/// The bytes set aside for the series that belong to no topic or group.
const TOTALS_BYTES: usize = 96 << 10;
/// The memory of a series apart from its labels' values: its line, and its share of the snapshot.
const SERIES_BYTES: usize = 72;
/// The number of series of a topic.
const TOPIC_SERIES: usize = 7;

/// Answers `/metrics`.
pub(crate) async fn serve(
    Extension(watched): Extension<Watched>,
    Extension(memory): Extension<Reservation>,
) -> Response {
    let bytes = memory.bytes().saturating_sub(TOTALS_BYTES);
    respond(&memory, move || scrape(&watched, bytes)).await
}

async fn respond(memory: &Reservation, scrape: impl FnOnce() -> String + Send + 'static) -> Response {
    // Ten thousand partitions are ten thousand locks: not on a thread that serves connections.
    match memory.run_blocking(scrape).await {
        Ok(text) => ([(CONTENT_TYPE, Exposition::CONTENT_TYPE)], text).into_response(),
        Err(_) => (StatusCode::INTERNAL_SERVER_ERROR, "the metrics could not be collected\n").into_response(),
    }
}

/// A snapshot with the first topics and groups whose series fit into `bytes`. Groups may take two fifths. The
/// groups' types are returned in the same order.
fn snapshot(broker: &BrokerObserver, bytes: usize) -> Option<(BrokerSnapshot, Vec<&'static str>)> {
    let mut seen = broker.snapshot(TOTALS)?;
    let (mut used, mut types) = (0, Vec::new());
    broker.visit_typed_groups(&|_| true, 0, &mut |group, _, group_type| {
        // Escaping may double a group's name.
        let series = SERIES_BYTES + 2 * group.name.len();
        let of_topic = |topic: &GroupTopicSnapshot| series + SERIES_BYTES + 2 * topic.topic.len();
        let lags: usize = group.topics.iter().map(of_topic).sum();
        let backlogs: usize = group.topics.iter().filter(|topic| topic.uncommitted > 0).map(of_topic).sum();
        let after = used + 2 * series + group.name.len() + lags + backlogs;
        if after > bytes / 5 * 2 || seen.groups.len() == LIMITS.groups {
            return ControlFlow::Break(());
        }
        used = after;
        seen.groups.push(group);
        types.push(group_type);
        ControlFlow::Continue(())
    })?;
    broker.visit_topics(&|_| true, 0, &mut |topic| {
        used += TOPIC_SERIES * (SERIES_BYTES + topic.name.len()) + topic.name.len();
        if used > bytes || seen.topics.len() == LIMITS.topics {
            return ControlFlow::Break(());
        }
        seen.topics.push(topic);
        ControlFlow::Continue(())
    })?;
    Some((seen, types))
}

fn scrape(watched: &Watched, bytes: usize) -> String {
    let mut exposition = Exposition::default();
    let version = env!("CARGO_PKG_VERSION");
    exposition.family(declared::BUILD_INFO).series(&[("version", version)], 1);
    let ready = u8::from(crate::health::readiness(watched, None).ready);
    exposition.single(declared::READY, ready);
    exposition.single(declared::STDERR_DROPPED_LINES_TOTAL, dropped_log_lines());
    problems::write(&mut exposition, watched);
    let bytes = bytes - captured_tables::write(&mut exposition, watched, bytes / 3);
    let bytes = bytes - subscriptions::write_types(&mut exposition, watched, bytes / 4);
    if let Some((seen, group_types)) = watched.broker().and_then(|broker| snapshot(&broker, bytes)) {
        broker::write(&mut exposition, &seen);
        topics::write(&mut exposition, &seen);
        groups::write(&mut exposition, &seen, &group_types);
    }
    if let Some(broker) = watched.broker() {
        broker::write_damage(&mut exposition, &broker);
    }
    if let Some(seen) = watched.broker().and_then(|broker| broker.share_groups()) {
        groups::write_share_totals(&mut exposition, &seen);
    }
    if let Some(set) = watched.replica_set() {
        replica_set::write(&mut exposition, &set.status());
    }
    security::write(&mut exposition, watched);
    connectors::write(&mut exposition, &watched.connectors());
    connectors::write_open_letters(&mut exposition, watched);
    schedule::write(&mut exposition, watched);
    subscriptions::write(&mut exposition, &watched.subscriptions());
    watched.backups().iter().for_each(|status| backups::write(&mut exposition, status));
    process::write(&mut exposition);
    exposition.finish()
}
