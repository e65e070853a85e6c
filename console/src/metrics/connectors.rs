//! The connectors.

use pillion_cdc::{Snapshot, State, Status};
use pillion_trace_context::clock::now_ms;

use super::declared;
use crate::exposition::{Exposition, Metric};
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
    let mut family = exposition.family(declared::CONNECTOR_OPEN_DEAD_LETTERS);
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
    let mut states = exposition.family(declared::CONNECTOR_STATE);
    for (name, connector) in &seen {
        for (state, label) in STATES {
            states.series(&[("connector", name), ("state", label)], u8::from(connector.state == state));
        }
    }
    let mut each = |metric, value: fn(&Snapshot) -> f64| {
        let mut family = exposition.family(metric);
        for (connector, snapshot) in &seen {
            family.series(&[("connector", connector)], value(snapshot));
        }
    };
    counters(&mut each);
    timestamps(&mut each);
    measurements(exposition, &seen);
    failures(exposition, connectors);
}

fn failures(exposition: &mut Exposition, connectors: &[WatchedConnector]) {
    let mut each = |metric, value: fn(&Status) -> u64| {
        let mut family = exposition.family(metric);
        for connector in connectors {
            family.series(&[("connector", &connector.name)], value(&connector.status));
        }
    };
    each(declared::CONNECTOR_PAUSED, |status| status.pause().is_some().into());
    each(declared::CONNECTOR_PRUNE_FAILING, |status| status.prune_error().is_some().into());
    each(declared::CONNECTOR_SUSPENDED, |status| status.suspended_since_ms().is_some().into());
    each(declared::CONNECTOR_FAILURES_TOTAL, Status::failures);
    each(declared::CONNECTOR_UNEXPANDED_PAYLOADS_TOTAL, Status::unexpanded_payloads);
}

type Each<'a> = dyn FnMut(Metric, fn(&Snapshot) -> f64) + 'a;

fn counters(each: &mut Each<'_>) {
    each(declared::CONNECTOR_PUBLISHED_EVENTS_TOTAL, |seen| seen.rows_published as f64);
    each(declared::CONNECTOR_TRANSACTIONS_TOTAL, |seen| seen.transactions as f64);
    each(declared::CONNECTOR_COMMITS_TOTAL, |seen| seen.commits as f64);
    each(declared::CONNECTOR_DEAD_LETTERS_TOTAL, |seen| seen.dead_letters as f64);
    each(declared::CONNECTOR_SKIPPED_EVENTS_TOTAL, |seen| seen.rows_skipped as f64);
    each(declared::CONNECTOR_SESSIONS_TOTAL, |seen| seen.sessions as f64);
}

/// A connector has these series only while the figures are known.
fn measurements(exposition: &mut Exposition, seen: &[(&str, Snapshot)]) {
    let mut each = |metric, value: fn(&Snapshot) -> Option<f64>| {
        let mut family = exposition.family(metric);
        for (connector, snapshot) in seen {
            if let Some(value) = value(snapshot) {
                family.series(&[("connector", connector)], value);
            }
        }
    };
    each(declared::CONNECTOR_LAG_BYTES, |seen| seen.lag_bytes.map(|bytes| bytes as f64));
    each(declared::CONNECTOR_LAG_SECONDS, |seen| seen.lag_ms(now_ms()).map(|ms| ms as f64 / 1000.0));
    each(declared::CONNECTOR_RETAINED_WAL_BYTES, |seen| seen.retained_bytes.map(|bytes| bytes as f64));
}

fn timestamps(each: &mut Each<'_>) {
    each(declared::CONNECTOR_LAST_COMMIT_TIMESTAMP_SECONDS, |seen| seen.last_commit_time_ms as f64 / 1000.0);
    each(declared::CONNECTOR_LAST_ERROR_TIMESTAMP_SECONDS, |seen| seen.last_error_time_ms as f64 / 1000.0);
}
