//! Authentication, authorization, quotas and certificates. No series names a user.

use std::time::{SystemTime, UNIX_EPOCH};

use super::declared;
use crate::exposition::Exposition;
use crate::watched::Watched;

/// The `listener` label of the console's certificate. The broker's listeners have upper-case names.
const CONSOLE: &str = "console";

/// Writes the broker's counters, and the expiry of every certificate that the process serves.
pub(super) fn write(exposition: &mut Exposition, watched: &Watched) {
    let broker = watched.broker();
    let mut certificates: Vec<(String, SystemTime)> = Vec::new();
    if let Some(seen) = broker.as_ref().and_then(|broker| broker.authentication()) {
        exposition.single(declared::BROKER_AUTHENTICATIONS_TOTAL, seen.successes);
        exposition.single(declared::BROKER_AUTHENTICATION_FAILURES_TOTAL, seen.failures);
        certificates = seen.certificates;
    }
    if let Some(seen) = broker.and_then(|broker| broker.enforcement()) {
        exposition.single(declared::BROKER_AUTHORIZATION_DENIALS_TOTAL, seen.denials);
        exposition.single(declared::BROKER_THROTTLED_REQUESTS_TOTAL, seen.throttled_requests);
        exposition.single(declared::BROKER_THROTTLE_SECONDS_TOTAL, seen.throttle_time.as_secs_f64());
    }
    certificates.extend(watched.certificate().map(|own| (CONSOLE.to_owned(), own.certificate().expires_at())));
    let mut expiry = exposition.family(declared::CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS);
    for (listener, time) in &certificates {
        expiry.series(&[("listener", listener)], time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
    }
}
