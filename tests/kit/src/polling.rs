//! Waiting for conditions without an async runtime.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

/// Calls `condition` every `interval` until it returns a value, and blocks meanwhile. A benchmark chooses the interval,
/// because it limits the precision of a measured wait. Async tests use [`crate::wait_for`].
///
/// # Errors
/// When `condition` fails, or after `timeout`.
pub fn poll<T>(
    what: &str,
    interval: Duration,
    timeout: Duration,
    mut condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let begun = Instant::now();
    loop {
        if let Some(value) = condition()? {
            return Ok(value);
        }
        ensure!(begun.elapsed() < timeout, "timed out after {} s waiting for {what}", timeout.as_secs());
        thread::sleep(interval);
    }
}
