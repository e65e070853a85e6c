//! `/healthz`: the process answers. `/readyz`: everything that was started serves; if not, 503 and why not.
//! `/problemz`: there is no critical problem.
//!
//! `/readyz?part=broker` and `?part=connectors` ask for one of the two only. A connector on standby is ready: it is
//! there to take over, and a rolling update that waited for it would wait for ever. `?part=outbox` asks whether a
//! service may write events, which it may while the broker is away: the slot keeps them. The connectors of a replica set's
//! follower are on standby too, but the slot may not exist yet, which `?part=outbox` waits for.
//!
//! `?allow=paused` combines with any of these and accepts a failed connector (`on.failure=pause`) whose slot exists. A
//! connector that an operator has paused is ready if its slot exists, or the pause would take the service out of rotation.
//!
//! `?disk=any` accepts a broker that cannot write, because its consumers still read and its retention can still be changed.
//! Releases that lack this parameter ignore it. `?part=service` is described in [`service`].
//!
//! Subscriptions count only in a process that has nothing else: one service's database must not take a broker or a
//! connector out of rotation.

pub(crate) mod service;

use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use pillion_broker::Unready;
use pillion_cdc::subscription::SubscriptionState;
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
    Service,
}

/// A condition that a probe accepts as ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Allow {
    Paused,
}

/// The state of the disk that a probe accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Disk {
    #[default]
    Writable,
    Any,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Asked {
    part: Option<Part>,
    allow: Option<Allow>,
    #[serde(default)]
    disk: Disk,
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

/// A state, and the cause, which may name hosts, tables and topics.
pub(crate) struct Sentence {
    state: String,
    cause: Option<String>,
}

impl Sentence {
    fn new(state: impl Into<String>, cause: Option<String>) -> Self {
        Self { state: state.into(), cause }
    }

    pub(crate) fn full(self) -> String {
        match self.cause {
            Some(cause) => format!("{}: {}", self.state, redact::text(&cause)),
            None => self.state,
        }
    }
}

/// Handles `/problemz`. It needs no login, so it gives no details.
pub(crate) async fn problems(Extension(watched): Extension<Watched>) -> (StatusCode, &'static str) {
    if crate::problems::has_passed(&watched) {
        (StatusCode::OK, "ok\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "pillion is starting or has a critical problem; run `pillion status`\n")
    }
}

/// Answers `/healthz`.
pub(crate) async fn alive() -> &'static str {
    "ok\n"
}

/// Answers `/readyz`.
pub(crate) async fn ready(Extension(watched): Extension<Watched>, Query(asked): Query<Asked>) -> Response {
    if asked.part == Some(Part::Service) {
        service::refresh(&watched).await;
    }
    let readiness = readiness_allowing(&watched, asked);
    let status = if readiness.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    // The console's indicator must not be green beside a critical problem.
    let verdict = if crate::problems::has_passed(&watched) { "ok" } else { "critical" };
    (status, [("x-pillion-problems", verdict)], Json(readiness)).into_response()
}

/// How everything stands, or one part of it.
pub(crate) fn readiness(watched: &Watched, part: Option<Part>) -> Readiness {
    readiness_allowing(watched, Asked { part, ..Asked::default() })
}

fn readiness_allowing(watched: &Watched, Asked { part, allow, disk }: Asked) -> Readiness {
    // Read first: a part that is registered after this is then either seen below or covered by it.
    let is_starting = watched.is_starting();
    let mut reasons = Vec::new();
    let mut add = |part: String, mut sentence: Sentence| {
        sentence.cause = sentence.cause.map(|cause| watched.shown_error(&cause));
        reasons.push(Reason {
            part,
            reason: if watched.permits(Role::Monitor) { sentence.full() } else { sentence.state },
        });
    };
    if part == Some(Part::Service) {
        service::obstacles(watched).into_iter().for_each(|(part, sentence)| add(part, sentence));
        return Readiness { ready: reasons.is_empty(), reasons };
    }
    if let Some(idle) = watched.idle() {
        add("process".to_owned(), Sentence::new("it only responds to probes", Some(idle.reason())));
        return Readiness { ready: false, reasons };
    }
    if watched.is_stopping() {
        add("process".to_owned(), Sentence::new("it is shutting down", None));
    }
    if matches!(part, None | Some(Part::Broker)) {
        of_broker(watched, disk).into_iter().for_each(|sentence| add("broker".to_owned(), sentence));
    }
    if part != Some(Part::Broker) {
        for connector in watched.connectors() {
            if let Some(sentence) = of_connector(&connector, part, allow, watched.replica_set().is_some()) {
                add(format!("connector {}", connector.name), sentence);
            }
        }
    }
    if part.is_none() && !watched.has_broker() && watched.connectors().is_empty() {
        for subscription in watched.subscriptions() {
            if let Some(sentence) = of_subscription(&subscription, allow) {
                add(format!("subscription {}", subscription.config.name), sentence);
            }
        }
    }
    if matches!(part, None | Some(Part::Connectors)) && watched.backups().is_some_and(|it| it.stops_connectors) {
        add("process".to_owned(), Sentence::new("connectors and subscriptions wait for --resume-after-restore", None));
    }
    if is_starting && reasons.is_empty() {
        reasons.push(Reason { part: "process".to_owned(), reason: "it is starting".to_owned() });
    }
    Readiness { ready: reasons.is_empty(), reasons }
}

fn of_broker(watched: &Watched, disk: Disk) -> Vec<Sentence> {
    if let Some(reason) = watched.empty_directory() {
        return vec![Sentence::new("its data directory was empty", Some(reason))];
    }
    match watched.broker() {
        Some(broker) if disk == Disk::Any => {
            broker.unready().iter().filter(|reason| !matches!(reason, Unready::DiskFull { .. })).map(sentence).collect()
        }
        Some(broker) => {
            let failure =
                broker.write_failure().map(|error| Sentence::new("a write to the data directory failed", Some(error)));
            broker.unready().iter().map(sentence).chain(failure).collect()
        }
        None if watched.has_broker() => vec![Sentence::new("it is opening its logs", None)],
        None => Vec::new(),
    }
}

pub(crate) fn sentence(reason: &Unready) -> Sentence {
    match reason {
        Unready::Stopped => Sentence::new("it has stopped", None),
        Unready::Loading(what) => Sentence::new(format!("it is loading its {what}"), None),
        Unready::DiskFull { free_bytes, free_bytes_min } => {
            let cause = format!(
                "the disk has {free_bytes} bytes free and needs {free_bytes_min} (log.min.free.bytes); free some space"
            );
            Sentence::new("produce requests are rejected", Some(cause))
        }
    }
}

fn of_connector(
    connector: &WatchedConnector,
    part: Option<Part>,
    allow: Option<Allow>,
    is_member: bool,
) -> Option<Sentence> {
    let seen = connector.status.snapshot();
    // A service that runs without the slot would write events that are never published.
    let has_slot = seen.confirmed_lsn > Lsn::ZERO && !connector.status.is_slot_lost();
    let keeps_events = has_slot || connector.config.source_options.mode == SourceMode::Polling;
    if connector.status.suspended_since_ms().is_some() {
        let reason = "it is paused and has no usable replication slot; resume it in the console";
        return (!keeps_events).then(|| Sentence::new(reason, None));
    }
    if let Some(pause) = connector.status.pause() {
        let is_allowed = allow == Some(Allow::Paused) && keeps_events;
        return (!is_allowed).then(|| Sentence::new("it has failed", Some(pause.reason)));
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
    Some(Sentence::new(state, seen.last_error))
}

fn of_subscription(subscription: &WatchedSubscription, allow: Option<Allow>) -> Option<Sentence> {
    let snapshot = subscription.status.snapshot();
    let is_ready = match snapshot.state {
        SubscriptionState::Delivering
        | SubscriptionState::Degraded
        | SubscriptionState::Full
        | SubscriptionState::Standby => true,
        SubscriptionState::Paused => allow == Some(Allow::Paused),
        SubscriptionState::Starting | SubscriptionState::Waiting => false,
    };
    let state = match snapshot.state {
        SubscriptionState::Paused => "it has failed".to_owned(),
        state => format!("it is {}", state.name()),
    };
    (!is_ready).then(|| Sentence::new(state, snapshot.error))
}

#[cfg(test)]
mod tests;
