//! Times on the command line: RFC 3339, in UTC unless an offset is given.

use std::time::{Duration, UNIX_EPOCH};

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time, datetime};
use jiff::fmt::temporal::Pieces;
use thiserror::Error;

use crate::cli::duration;

/// Calculations use civil times, because jiff's timestamps end a day before the year 9999 does.
const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);
/// The last millisecond of the year 9999.
const LAST_MS: i64 = 253_402_300_799_999;

/// A text that is not a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "expected a time such as 2026-01-31, 2026-01-31T12:00:00 (UTC), 2026-01-31T12:00:00.5+02:00, or @ and milliseconds since 1970"
)]
pub(crate) struct TimeError;

/// Formats milliseconds since 1970 in UTC. A number outside the years 1970 to 9999 is printed as it is.
pub(crate) fn instant(timestamp: i64) -> String {
    match EPOCH.checked_add(SignedDuration::from_millis(timestamp)) {
        Ok(time) if timestamp >= 0 => format!("{time:.3}Z"),
        _ => timestamp.to_string(),
    }
}

/// Parses a time into milliseconds since 1970.
///
/// # Errors
/// [`TimeError`].
pub(crate) fn milliseconds(text: &str) -> Result<i64, TimeError> {
    let parsed = text.strip_prefix('@').map_or_else(|| parse(text), |number| number.parse().ok());
    parsed.filter(|ms| (0..=LAST_MS).contains(ms)).ok_or(TimeError)
}

/// As [`milliseconds`], or an age: `2h`, `-2h`, `2h ago`, or rpk's `@-2h`.
///
/// # Errors
/// [`TimeError`].
pub(crate) fn time_or_age(text: &str) -> Result<i64, TimeError> {
    let age = ["@-", "-"].iter().find_map(|prefix| text.strip_prefix(prefix)).or(text.strip_suffix(" ago"));
    duration::parse(age.unwrap_or(text)).map(ago).or_else(|_| milliseconds(text))
}

/// The time `age` before now, in milliseconds since 1970.
pub(crate) fn ago(age: Duration) -> i64 {
    i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(age).as_millis()).unwrap_or(LAST_MS)
}

fn parse(text: &str) -> Option<i64> {
    // A fraction is one of a second, also where the seconds are omitted.
    let text = match text.split_once('.') {
        Some((whole, rest)) => format!("{whole}{}.{rest}", ":00".repeat(2 - whole.matches(':').count().min(2))),
        None => text.to_owned(),
    };
    let pieces = Pieces::parse(&text).ok()?;
    let offset = match pieces.to_numeric_offset() {
        Some(offset) => offset.seconds(),
        // No time zone database is built in, and ignoring the zone would give a wrong time.
        None if pieces.time_zone_annotation().is_some() => return None,
        None => 0,
    };
    let local = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
    i64::try_from((local.duration_since(EPOCH) - SignedDuration::from_secs(offset.into())).as_millis()).ok()
}

#[cfg(test)]
mod tests;
