//! Durations with a unit, such as `7d`, in settings and flags.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// Ten years. A longer duration is a typing error.
const LONGEST: Duration = Duration::from_secs(315_360_000);

/// Parses a duration. A day has 24 hours; months and years are refused, because their length varies.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    // `12:00:00` could also be a time of day.
    let span = text.trim().parse::<Span>().ok().filter(|_| !text.contains(':'));
    let signed = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    match signed.and_then(|signed| Duration::try_from(signed).ok()) {
        Some(duration) if duration <= LONGEST => Ok(duration),
        Some(_) => Err("expected at most ten years".to_owned()),
        None => Err("expected a duration with a unit (ms, s, m, h, d or w), such as 30s, 1h30m or 7d".to_owned()),
    }
}

/// Converts a duration into the unit that ends the key's name, if it is a whole number of that unit.
pub(crate) fn in_unit_of(key: &str, value: &str) -> Option<String> {
    let units = [(".ms", 1), (".seconds", 1_000), (".minutes", 60_000), (".hours", 3_600_000)];
    let unit = Duration::from_millis(units.iter().find(|(suffix, _)| key.ends_with(suffix))?.1).as_nanos();
    let nanoseconds = parse_duration(value).ok()?.as_nanos();
    nanoseconds.is_multiple_of(unit).then(|| (nanoseconds / unit).to_string())
}
