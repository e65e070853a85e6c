//! The connectors.

use pillion_cdc::{Snapshot, State, Status};

use crate::exposition::{Exposition, Kind};
use crate::history::now_ms;
use crate::watched::{Watched, WatchedConnector};

/// Every state a connector can be in, and what its label says.
const STATES: [(State, &str); 6] = [
    (State::Starting, "starting"),
    (State::WaitingForPostgres, "waiting_for_postgres"),
    (State::Standby, "standby"),
    (State::WaitingForBroker, "waiting_for_broker"),
    (State::Streaming, "streaming"),
    (State::Stopped, "stopped"),
];

/// How a state is called in labels and on the page.
pub(crate) fn state_name(state: State) -> &'static str {
    STATES.iter().find(|(known, _)| *known == state).map_or("unknown", |(_, name)| name)
}

/// A connector has a series only while its count is known.
pub(super) fn write_open_letters(exposition: &mut Exposition, watched: &Watched) {
    let connectors = watched.connectors();
    if connectors.is_empty() {
        return;
    }
    let help = "The connector's dead letters that are neither replayed nor dismissed.";
    let mut family = exposition.family(Kind::Gauge, "pillion_connector_open_dead_letters", help);
    for connector in &connectors {
        if let Some(count) = watched.open_letters(&connector.name) {
            family.series(&[("connector", &connector.name)], count as f64);
        }
    }
}

/// Writes the connectors' numbers.
pub(super) fn write(exposition: &mut Exposition, connectors: &[WatchedConnector]) {
    if connectors.is_empty() {
        return;
    }
    let seen: Vec<(&str, Snapshot)> =
        connectors.iter().map(|connector| (connector.name.as_str(), connector.status.snapshot())).collect();
    let mut states = exposition.family(
        Kind::Gauge,
        "pillion_connector_state",
        "1 for the connector's current state, 0 for the other states.",
    );
    for (name, connector) in &seen {
        for (state, label) in STATES {
            states.series(&[("connector", name), ("state", label)], u8::from(connector.state == state));
        }
    }
    let mut each = |kind, name, help: &str, value: fn(&Snapshot) -> f64| {
        let mut family = exposition.family(kind, name, help);
        for (connector, snapshot) in &seen {
            family.series(&[("connector", connector)], value(snapshot));
        }
    };
    counters(&mut each);
    gauges(&mut each);
    failures(exposition, connectors);
}

fn failures(exposition: &mut Exposition, connectors: &[WatchedConnector]) {
    let mut each = |kind, name, help: &str, value: fn(&Status) -> u64| {
        let mut family = exposition.family(kind, name, help);
        for connector in connectors {
            family.series(&[("connector", &connector.name)], value(&connector.status));
        }
    };
    each(
        Kind::Gauge,
        "pillion_connector_paused",
        "1 from a fatal error until a retry succeeds (on.failure=pause).",
        |status| status.pause().is_some().into(),
    );
    each(Kind::Gauge, "pillion_connector_prune_failing", "1 while outbox.retention.ms cannot be applied.", |status| {
        pillion_cdc::internal::prune_error(status).is_some().into()
    });
    each(Kind::Gauge, "pillion_connector_suspended", "1 while an operator has paused the connector.", |status| {
        status.suspended_since_ms().is_some().into()
    });
    each(
        Kind::Counter,
        "pillion_connector_failures_total",
        "Fatal errors of the connector, including failed retries.",
        Status::failures,
    );
    each(
        Kind::Counter,
        "pillion_connector_unexpanded_payloads_total",
        "Payloads that table.expand.json.payload could not expand.",
        Status::unexpanded_payloads,
    );
}

type Each<'a> = dyn FnMut(Kind, &'static str, &str, fn(&Snapshot) -> f64) + 'a;

fn counters(each: &mut Each<'_>) {
    each(
        Kind::Counter,
        "pillion_connector_published_events_total",
        "Events published. Events that are repeated after a restart are counted again.",
        |seen| seen.rows_published as f64,
    );
    each(
        Kind::Counter,
        "pillion_connector_transactions_total",
        "PostgreSQL transactions whose events were published.",
        |seen| seen.transactions as f64,
    );
    each(
        Kind::Counter,
        "pillion_connector_commits_total",
        "Commits to the broker. Each covers one or more PostgreSQL transactions.",
        |seen| seen.commits as f64,
    );
    each(Kind::Counter, "pillion_connector_dead_letters_total", "Rows sent to the dead-letter topic.", |seen| {
        seen.dead_letters as f64
    });
    each(Kind::Counter, "pillion_connector_skipped_events_total", "Rows skipped because of on.error=skip.", |seen| {
        seen.rows_skipped as f64
    });
    each(
        Kind::Counter,
        "pillion_connector_sessions_total",
        "PostgreSQL sessions. Each one after the first is a reconnection.",
        |seen| seen.sessions as f64,
    );
}

fn gauges(each: &mut Each<'_>) {
    each(
        Kind::Gauge,
        "pillion_connector_lag_bytes",
        "Bytes of WAL between the slot's confirmed LSN and the server's current LSN.",
        |seen| seen.lag_bytes as f64,
    );
    each(
        Kind::Gauge,
        "pillion_connector_lag_seconds",
        "Age of the oldest transaction that was received but not yet published, or 0.",
        |seen| seen.lag_ms(now_ms()) as f64 / 1000.0,
    );
    each(
        Kind::Gauge,
        "pillion_connector_retained_wal_bytes",
        "Bytes of WAL that PostgreSQL retains for the replication slot.",
        |seen| seen.retained_bytes as f64,
    );
    each(
        Kind::Gauge,
        "pillion_connector_last_commit_timestamp_seconds",
        "Commit time of the last published PostgreSQL transaction, or 0.",
        |seen| seen.last_commit_time_ms as f64 / 1000.0,
    );
    each(
        Kind::Gauge,
        "pillion_connector_last_error_timestamp_seconds",
        "Time of the connector's last error, or 0. The web console and pillion status show a current error.",
        |seen| seen.last_error_time_ms as f64 / 1000.0,
    );
}
