//! Waiting for conditions.

use std::future::Future;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::Instant;

/// Bound of every wait: far beyond what anything takes, so that a slow machine fails no test.
pub const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(500);

/// Asks again and again until `condition` has an answer.
///
/// # Errors
/// After [`PATIENCE`], naming `what` was waited for.
pub async fn wait_for<T, F: Future<Output = Result<Option<T>>>>(
    what: &str,
    mut condition: impl FnMut() -> F,
) -> Result<T> {
    let started = Instant::now();
    loop {
        let check_started = Instant::now();
        if let Some(answer) = condition().await? {
            return Ok(answer);
        }
        if started.elapsed() > PATIENCE {
            bail!("waited {PATIENCE:?} in vain for {what}");
        }
        tokio::time::sleep(delay(check_started.elapsed(), started.elapsed())).await;
    }
}

/// The delay before the next check. A check that starts a process or opens a connection would otherwise occupy a core for
/// the whole wait. The delay lengthens a wait by at most a quarter.
fn delay(check_time: Duration, waited: Duration) -> Duration {
    (4 * check_time).min(waited / 4).clamp(POLL, POLL_MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    #[test]
    fn only_an_expensive_check_in_a_long_wait_is_delayed_further() {
        let delay = |check_ms, waited_ms| {
            super::delay(Duration::from_millis(check_ms), Duration::from_millis(waited_ms)).as_millis()
        };
        assert_eq!(delay(1, 30_000), 20);
        assert_eq!(delay(60, 60), 20);
        assert_eq!(delay(60, 30_000), 240);
        assert_eq!(delay(2000, 30_000), 500);
    }
}
