//! Authentication, authorization, quotas and certificates. No series names a user.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::exposition::{Exposition, Kind};
use crate::watched::Watched;

/// The `listener` label of the console's certificate. The broker's listeners have upper-case names.
const CONSOLE: &str = "console";

/// Writes the broker's counters, and the expiry of every certificate that the process serves.
pub(super) fn write(exposition: &mut Exposition, watched: &Watched) {
    let broker = watched.broker();
    let mut certificates: Vec<(String, SystemTime)> = Vec::new();
    if let Some(seen) = broker.as_ref().and_then(|broker| broker.authentication()) {
        exposition.counter("pillion_broker_authentications_total", "Successful authentications.", seen.successes);
        exposition.counter(
            "pillion_broker_authentication_failures_total",
            "Failed TLS handshakes and SASL authentications.",
            seen.failures,
        );
        certificates = seen.certificates;
    }
    if let Some(seen) = broker.and_then(|broker| broker.enforcement()) {
        exposition.counter("pillion_broker_authorization_denials_total", "Operations denied by ACLs.", seen.denials);
        exposition.counter(
            "pillion_broker_throttled_requests_total",
            "Requests that were throttled by a quota.",
            seen.throttled_requests,
        );
        exposition.counter(
            "pillion_broker_throttle_seconds_total",
            "Sum of the throttle times that quotas imposed.",
            seen.throttle_time.as_secs_f64(),
        );
    }
    certificates.extend(watched.certificate().map(|own| (CONSOLE.to_owned(), own.certificate().expires_at())));
    let mut expiry = exposition.family(
        Kind::Gauge,
        "pillion_certificate_expiry_timestamp_seconds",
        "Time at which a listener's TLS certificate expires, in seconds since the Unix epoch.",
    );
    for (listener, time) in &certificates {
        expiry.series(&[("listener", listener)], time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
    }
}
