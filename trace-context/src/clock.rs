//! The time of day, as Kafka's protocol and pillion's stored data have it.

/// Milliseconds since 1970, or 0 if the clock is set before that.
#[must_use]
pub fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
