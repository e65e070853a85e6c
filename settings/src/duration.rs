//! Durations with a unit, such as `7d`, in settings and flags.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// Ten years. A longer duration is a typing error.
const LONGEST: Duration = Duration::from_secs(315_360_000);
const EXPECTED: &str = "expected a duration with a unit (ms, s, m, h, d or w), such as 30s, 1h30m or 7d";
const FRACTION: &str = "expected a duration in which only hours or a smaller unit have a fraction, such as 36h or 1.5s";

/// The endings of the keys that take a duration, each with its unit in milliseconds and the problem with a finer value.
const KEY_UNITS: [(&str, u64, &str); 4] = [
    (".ms", 1, "expected a duration in whole milliseconds"),
    (".seconds", 1_000, "expected a duration in whole seconds"),
    (".minutes", 60_000, "expected a duration in whole minutes"),
    (".hours", 3_600_000, "expected a duration in whole hours"),
];

/// Parses a duration. A day has 24 hours; months and years are refused, because their length varies.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    parse(text).map_err(str::to_owned)
}

fn parse(text: &str) -> Result<Duration, &'static str> {
    let lower = text.trim().to_ascii_lowercase();
    if !lower.starts_with('p') && text.split(|it: char| !it.is_ascii_alphabetic()).any(|unit| unit == "M") {
        return Err("the unit M could mean minutes or months; write a duration such as 5min or 150d");
    }
    if text.contains(',') && text.contains(|it: char| it.is_ascii_alphabetic()) {
        return Err("the comma could separate thousands or a fraction; write a duration such as 1500ms or 1.5s");
    }
    // `12:00:00` could also be a time of day.
    let span = lower.parse::<Span>().ok().filter(|_| !text.contains(':')).ok_or(if text.contains('.') {
        FRACTION
    } else {
        EXPECTED
    })?;
    if span.get_years() != 0 || span.get_months() != 0 {
        return Err("months and years vary in length; write the duration in days, such as 30d or 365d");
    }
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| EXPECTED)?;
    match Duration::try_from(signed) {
        Ok(duration) if duration <= LONGEST => Ok(duration),
        Ok(_) => Err("expected at most ten years"),
        Err(_) => Err("a duration cannot be negative; a setting that can be unlimited takes -1 without a unit"),
    }
}

/// Converts a duration into the unit that ends the key's name. Returns `None` for a whole number, and for any other key.
pub fn in_unit_of(key: &str, value: &str) -> Option<Result<String, &'static str>> {
    let (_, unit_ms, too_fine) = KEY_UNITS.iter().find(|(suffix, ..)| key.ends_with(suffix))?;
    let digits = value.trim().trim_start_matches(['-', '+']);
    // An unset variable is reported elsewhere.
    if digits.bytes().all(|byte| byte.is_ascii_digit()) || value.contains("${") {
        return None;
    }
    if could_be_months(key, value) {
        return Some(Err("m stands for minutes; write min for minutes, and days such as 180d for months"));
    }
    let unit = Duration::from_millis(*unit_ms).as_nanos();
    Some(match parse(value).map(|duration| duration.as_nanos()) {
        Ok(nanoseconds) if nanoseconds.is_multiple_of(unit) => Ok((nanoseconds / unit).to_string()),
        Ok(_) => Err(too_fine),
        Err(EXPECTED) => Err(
            "expected a whole number, or a duration with a unit (ms, s, m, h, d or w), such as 30s or 7d; a setting that can be unlimited takes -1",
        ),
        Err(reason) => Err(reason),
    })
}

/// A retention of minutes in place of months loses data.
fn could_be_months(key: &str, value: &str) -> bool {
    let is_retention = key.contains("retention.") && !key.contains("check") && !key.ends_with(".minutes");
    let number = value.trim().strip_suffix('m').and_then(|number| number.trim_end().parse::<u32>().ok());
    is_retention && number.is_some_and(|number| number <= 120)
}
