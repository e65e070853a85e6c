//! Connects to a name with several addresses: attempts start one after another and overlap, and the first to succeed
//! wins (as in RFC 8305). An address that hangs therefore delays the connection without preventing it.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::JoinSet;

use super::ConnectionError;

/// The head start of each attempt. An attempt includes TLS and ApiVersions, which take several round trips.
const ATTEMPT_DELAY: Duration = Duration::from_secs(1);
/// Addresses of one name that are tried.
const ADDRESSES_MAX: usize = 32;

/// Resolves `host:port`.
pub(super) async fn resolve(address: &str, timeout: Duration) -> Result<Vec<SocketAddr>, ConnectionError> {
    let resolved = tokio::time::timeout(timeout, tokio::net::lookup_host(address)).await;
    match resolved.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())) {
        Ok(resolved) => Ok(resolved.take(ADDRESSES_MAX).collect()),
        Err(source) => Err(ConnectionError::Resolve { address: address.to_owned(), source: source.into() }),
    }
}

/// Returns the result of the first attempt that succeeds, and drops the others.
///
/// # Errors
/// When all fail: the error of an address that accepted the connection if there is one, otherwise the last error.
pub(super) async fn first_success<T, F>(
    address: &str,
    attempts: impl IntoIterator<Item = F>,
) -> Result<T, ConnectionError>
where
    T: Send + 'static,
    F: Future<Output = Result<T, ConnectionError>> + Send + 'static,
{
    let source = io::Error::new(ErrorKind::NotFound, "the host name has no address");
    let mut failure = ConnectionError::Connect { address: address.to_owned(), source: source.into() };
    let mut attempts = attempts.into_iter().peekable();
    let mut running = JoinSet::new();
    loop {
        if let Some(attempt) = attempts.next() {
            running.spawn(attempt);
        }
        tokio::select! {
            finished = running.join_next() => match finished {
                Some(Ok(Ok(connected))) => return Ok(connected),
                Some(Ok(Err(error))) if matches!(failure, ConnectionError::Connect { .. }) => failure = error,
                Some(_) => {}
                None => return Err(failure),
            },
            () = tokio::time::sleep(ATTEMPT_DELAY), if attempts.peek().is_some() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    async fn after(seconds: u64, result: Result<u8, ConnectionError>) -> Result<u8, ConnectionError> {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        result
    }

    fn unreachable() -> ConnectionError {
        ConnectionError::Connect { address: "a".to_owned(), source: io::Error::from(ErrorKind::TimedOut).into() }
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_hangs_only_delays_the_next_and_one_that_refuses_does_not() {
        let started = Instant::now();
        let attempts = [after(10, Err(unreachable())), after(0, Err(unreachable())), after(0, Ok(3))];
        assert_eq!(first_success("a", attempts).await.unwrap(), 3);
        assert_eq!(started.elapsed(), ATTEMPT_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_address_still_wins_when_the_others_fail() {
        assert_eq!(first_success("a", [after(5, Ok(1)), after(0, Err(unreachable()))]).await.unwrap(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_error_of_an_address_that_responded_is_reported() {
        let wants_tls = ConnectionError::TlsWanted { address: "a".to_owned() };
        let error = first_success("a", [after(0, Err(wants_tls)), after(1, Err(unreachable()))]).await.unwrap_err();
        assert!(error.needs_other_settings(), "{error}");
    }
}
