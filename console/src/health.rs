//! `/healthz`: the process answers. `/readyz`: everything that was started serves; if not, 503 and why not.
//!
//! `/readyz?part=broker` and `?part=connectors` ask for one of the two only. A connector on standby is ready: it is
//! there to take over, and a rolling update that waited for it would wait for ever. `?part=outbox` asks whether a
//! service may write events, which it may while the broker is away: the slot keeps them. The connectors of a replica set's
//! follower are on standby too, but the slot may not exist yet, which `?part=outbox` waits for.
//!
//! `?allow=paused` combines with any of these and accepts a failed connector (`on.failure=pause`) whose slot exists. A
//! connector that an operator has paused is ready if its slot exists, or the pause would take the service out of rotation.
//!
//! Subscriptions count only in a process that has nothing else: one service's database must not take a broker or a
//! connector out of rotation.

use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use pillion_broker::Unready;
use pillion_cdc::internal::subscription::SubscriptionState;
use pillion_cdc::{Lsn, SourceMode, State as ConnectorState};
use pillion_trace_context::redact;
use serde::{Deserialize, Serialize};

use crate::viewer::Role;
use crate::watched::{Watched, WatchedConnector, WatchedSubscription};

/// A part that readiness can be asked of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Part {
    Broker,
    Connectors,
    Outbox,
}

/// A condition that a probe accepts as ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Allow {
    Paused,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Asked {
    part: Option<Part>,
    allow: Option<Allow>,
}

/// Whether everything serves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Readiness {
    /// Whether there is no reason against it.
    pub(crate) ready: bool,
    /// Why not.
    pub(crate) reasons: Vec<Reason>,
}

/// A reason not to be ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Reason {
    /// `broker`, or `connector` or `subscription` and its name.
    pub(crate) part: String,
    /// A sentence.
    pub(crate) reason: String,
}

/// Answers `/healthz`.
pub(crate) async fn alive() -> &'static str {
    "ok\n"
}

/// Answers `/readyz`.
pub(crate) async fn ready(Extension(watched): Extension<Watched>, Query(asked): Query<Asked>) -> Response {
    let readiness = readiness_allowing(&watched, asked.part, asked.allow);
    let status = if readiness.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(readiness)).into_response()
}

/// How everything stands, or one part of it.
pub(crate) fn readiness(watched: &Watched, part: Option<Part>) -> Readiness {
    readiness_allowing(watched, part, None)
}

fn readiness_allowing(watched: &Watched, part: Option<Part>, allow: Option<Allow>) -> Readiness {
    // Read first: a part that is registered after this is then either seen below or covered by it.
    let is_starting = watched.is_starting();
    let mut reasons = Vec::new();
    if watched.is_stopping() {
        reasons.push(Reason { part: "process".to_owned(), reason: "it is shutting down".to_owned() });
    }
    if matches!(part, None | Some(Part::Broker)) {
        reasons.extend(of_broker(watched).into_iter().map(|reason| Reason { part: "broker".to_owned(), reason }));
    }
    if part != Some(Part::Broker) {
        let is_member = watched.replica_set().is_some();
        reasons.extend(watched.connectors().iter().filter_map(|one| of_connector(one, part, allow, is_member)));
    }
    if part.is_none() && !watched.has_broker() && watched.connectors().is_empty() {
        reasons.extend(watched.subscriptions().iter().filter_map(|one| of_subscription(one, allow)));
    }
    if matches!(part, None | Some(Part::Connectors)) && watched.backups().is_some_and(|it| it.stops_connectors) {
        let reason = "connectors and subscriptions wait for --resume-after-restore".to_owned();
        reasons.push(Reason { part: "process".to_owned(), reason });
    }
    if is_starting && reasons.is_empty() {
        reasons.push(Reason { part: "process".to_owned(), reason: "it is starting".to_owned() });
    }
    if !watched.permits(Role::Monitor) {
        // The error after the colon may name hosts, tables and topics.
        for Reason { reason, .. } in &mut reasons {
            reason.truncate(reason.find(": ").unwrap_or(reason.len()));
        }
    }
    Readiness { ready: reasons.is_empty(), reasons }
}

fn of_broker(watched: &Watched) -> Vec<String> {
    match watched.broker() {
        Some(broker) => {
            let failure = broker.write_failure().map(|error| format!("a write to the data directory failed: {error}"));
            broker.unready().into_iter().map(sentence).chain(failure).collect()
        }
        None if watched.has_broker() => vec!["it is opening its logs".to_owned()],
        None => Vec::new(),
    }
}

fn sentence(reason: Unready) -> String {
    match reason {
        Unready::Stopped => "it has stopped".to_owned(),
        Unready::Loading(what) => format!("it is loading its {what}"),
        Unready::DiskFull { free_bytes, free_bytes_min } => format!(
            "produce requests are rejected: the disk has {free_bytes} bytes free and needs {free_bytes_min} \
             (log.min.free.bytes); free some space"
        ),
    }
}

fn of_connector(
    connector: &WatchedConnector,
    part: Option<Part>,
    allow: Option<Allow>,
    is_member: bool,
) -> Option<Reason> {
    let seen = connector.status.snapshot();
    let name = format!("connector {}", connector.name);
    // A service that runs without the slot would write events that are never published.
    let has_slot = seen.confirmed_lsn > Lsn::ZERO && !connector.status.is_slot_lost();
    let keeps_events = has_slot || connector.config.source_options.mode == SourceMode::Polling;
    if connector.status.suspended_since_ms().is_some() {
        let reason = "it is paused and has no usable replication slot; resume it in the console".to_owned();
        return (!keeps_events).then_some(Reason { part: name, reason });
    }
    if let Some(pause) = connector.status.pause() {
        let is_allowed = allow == Some(Allow::Paused) && keeps_events;
        return (!is_allowed)
            .then(|| Reason { part: name, reason: format!("it has failed: {}", redact::text(&pause.reason)) });
    }
    let state = match seen.state {
        ConnectorState::Standby if is_member && part == Some(Part::Outbox) && !keeps_events => {
            "it has not found its replication slot yet"
        }
        ConnectorState::Streaming | ConnectorState::Standby => return None,
        ConnectorState::WaitingForBroker if part == Some(Part::Outbox) => return None,
        ConnectorState::Starting => "it is starting",
        ConnectorState::WaitingForPostgres => "it has no connection to Postgres",
        ConnectorState::WaitingForBroker => "it has no connection to its brokers",
        ConnectorState::Stopped => "it has stopped",
    };
    let reason = match seen.last_error {
        Some(error) => format!("{state}: {}", redact::text(&error)),
        None => state.to_owned(),
    };
    Some(Reason { part: name, reason })
}

fn of_subscription(subscription: &WatchedSubscription, allow: Option<Allow>) -> Option<Reason> {
    let snapshot = subscription.status.snapshot();
    let is_ready = match snapshot.state {
        SubscriptionState::Delivering
        | SubscriptionState::Degraded
        | SubscriptionState::Full
        | SubscriptionState::Standby => true,
        SubscriptionState::Paused => allow == Some(Allow::Paused),
        SubscriptionState::Starting | SubscriptionState::Waiting => false,
    };
    let cause = snapshot.error.map(|error| format!(": {}", redact::text(&error))).unwrap_or_default();
    let reason = match snapshot.state {
        SubscriptionState::Paused => format!("it has failed{cause}"),
        state => format!("it is {}{cause}", state.name()),
    };
    (!is_ready).then(|| Reason { part: format!("subscription {}", subscription.config.name), reason })
}

#[cfg(test)]
mod tests;
