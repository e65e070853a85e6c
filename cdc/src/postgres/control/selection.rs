//! Tries the hosts of a URL, and the addresses of each host, until a server matches `target_session_attrs`.
//!
//! Invariant: the error is permanent only if every host failed permanently. A host that is down or has the wrong role may be
//! the primary a moment later.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use pillion_trace_context::causes;
use tokio::time::timeout;

use super::{Control, ControlError};
use crate::postgres::url::PostgresUrl;

/// The reason why a host or one of its addresses is not used.
enum Failure {
    /// The server works but is not of the wanted kind.
    Mismatch(&'static str),
    /// The name did not resolve, or the server did not respond in time.
    Unavailable(String),
    Error(ControlError),
}

impl Failure {
    fn is_permanent(&self) -> bool {
        matches!(self, Failure::Error(error) if !error.is_retryable())
    }

    /// A host is judged by its most informative address: `localhost` often has one on which nothing listens.
    fn rank(&self) -> u8 {
        match self {
            Failure::Mismatch(_) => 3,
            _ if self.is_permanent() => 2,
            Failure::Error(error) if error.connection_response().is_some() => 1,
            _ => 0,
        }
    }

    fn reason(&self) -> String {
        match self {
            Failure::Mismatch(reason) => (*reason).to_owned(),
            Failure::Unavailable(reason)
            | Failure::Error(ControlError::Refused { reason, .. } | ControlError::Tls { reason, .. }) => reason.clone(),
            Failure::Error(ControlError::Unreachable { source, .. }) => causes::text(source.as_ref()),
            Failure::Error(error) => causes::text(error),
        }
    }
}

pub(super) async fn connect(url: &PostgresUrl) -> Result<Control, ControlError> {
    url.warnings().iter().for_each(|warning| warn_once(warning));
    let (mut fallback, mut failures) = (None, Vec::new());
    for host in url.each_host() {
        let name = format!("{}:{}", host.host(), host.port());
        match connect_to_host(host, &mut fallback).await {
            Ok(control) => return Ok(control),
            Err(failure) => {
                tracing::debug!(host = name, reason = failure.reason(), "skipping a PostgreSQL host");
                failures.push((name, failure));
            }
        }
    }
    let Some((_, control)) = fallback else { return Err(summary(url, failures)) };
    // The preferred server may be among these, and nothing else would report it.
    for (name, failure) in failures.iter().filter(|(_, failure)| failure.is_permanent()) {
        warn_once(&format!("{name} is skipped: {}", failure.reason()));
    }
    Ok(control)
}

/// The kinds of server that are used only if no better one responds, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fallback {
    /// It may be the former primary of a planned switch.
    ReadOnlyPrimary,
    OtherKind,
}

/// The best connection to a server that is acceptable but not preferred is left in `fallback`.
async fn connect_to_host(
    mut host: PostgresUrl,
    fallback: &mut Option<(Fallback, Control)>,
) -> Result<Control, Failure> {
    let (limit, target) = (host.connect_timeout(), host.target());
    let ignored_file = host.load_password().err();
    ignored_file.iter().for_each(|warning| warn_once(warning));
    let addresses = timeout(limit, host.each_address()).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let addresses =
        addresses.map_err(|error| Failure::Unavailable(format!("cannot resolve the host name: {error}")))?;
    let mut failures = Vec::new();
    for address in addresses {
        failures.push(match timeout(limit, Control::open(&address)).await {
            Ok(Ok((control, state))) => {
                let (rank, reason) = match target.mismatch(state) {
                    None if !target.prefers_writable(state) => return Ok(control),
                    None => (Fallback::ReadOnlyPrimary, "it is read-only"),
                    Some(reason) => (Fallback::OtherKind, reason),
                };
                let is_acceptable = rank == Fallback::ReadOnlyPrimary || target.is_preference();
                if is_acceptable && fallback.as_ref().is_none_or(|(best, _)| rank < *best) {
                    *fallback = Some((rank, control));
                }
                Failure::Mismatch(reason)
            }
            Ok(Err(error)) => Failure::Error(with_context(error, &host, ignored_file.as_deref())),
            Err(_) => Failure::Unavailable(format!("no response within {} s (connect_timeout)", limit.as_secs())),
        });
    }
    let failure = failures.into_iter().max_by_key(Failure::rank);
    Err(failure.unwrap_or_else(|| Failure::Unavailable("the host name has no address".to_owned())))
}

/// Adds the influences on a refused connection that its URL does not show.
fn with_context(mut error: ControlError, url: &PostgresUrl, ignored_file: Option<&str>) -> ControlError {
    if let ControlError::Refused { reason, .. } | ControlError::Tls { reason, .. } = &mut error {
        if let Some(ignored) = ignored_file {
            reason.push_str(&format!("; {ignored}"));
        }
        if !url.inherited().is_empty() {
            reason.push_str(&format!(" (settings taken from {})", url.inherited().join(", ")));
        }
    }
    error
}

fn summary(url: &PostgresUrl, mut failures: Vec<(String, Failure)>) -> ControlError {
    let is_permanent = failures.iter().all(|(_, failure)| failure.is_permanent());
    let reasons: Vec<String> = failures.iter().map(|(name, failure)| format!("{name}: {}", failure.reason())).collect();
    let (url, reason) = (url.to_string(), reasons.join("; "));
    match failures.pop() {
        Some((_, Failure::Error(error))) if failures.is_empty() => error,
        _ if is_permanent => ControlError::Refused { url, reason },
        _ => ControlError::Unreachable { url, source: reason.into() },
    }
}

/// Logs each warning once per process, however often connections are opened.
fn warn_once(warning: &str) {
    const REMEMBERED_MAX: usize = 256;
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut logged = LOGGED.lock();
    if logged.len() == REMEMBERED_MAX {
        logged.clear();
    }
    if logged.insert(warning.to_owned()) {
        tracing::warn!("{warning}");
    }
}
