//! Durations on the command line: `7d`, `1h30m`, `500ms`, `2 hours`, or ISO 8601 such as `PT2H`.

use std::time::Duration;

use jiff::{Span, SpanRound, Unit};

pub(super) use crate::config::parse_duration as parse;

const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);

/// Parses a timeout: a duration, or a number of seconds.
pub(super) fn timeout(text: &str) -> Result<Duration, String> {
    let timeout = text.parse().map(Duration::from_secs).or_else(|_| parse(text))?;
    let is_valid = (Duration::from_millis(1)..=TIMEOUT_MAX).contains(&timeout);
    if is_valid { Ok(timeout) } else { Err("expected a timeout between 1ms and 1h".to_owned()) }
}

/// The two largest units of a duration, such as `1h 5m`.
pub(super) fn text(duration: Duration) -> String {
    if duration.as_secs() == 0 {
        return if duration.is_zero() { "0s".to_owned() } else { "under 1s".to_owned() };
    }
    let seconds = Span::try_from(Duration::from_secs(duration.as_secs()));
    match seconds.and_then(|seconds| seconds.round(SpanRound::new().largest(Unit::Week).days_are_24_hours())) {
        Ok(span) => format!("{span:#}").split(' ').take(2).collect::<Vec<_>>().join(" "),
        Err(_) => format!("{}s", duration.as_secs()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_and_printed_with_their_units() {
        for (written, seconds) in [
            ("7d", 604_800),
            ("0s", 0),
            ("90m", 5_400),
            ("2w", 1_209_600),
            ("+05s", 5),
            ("315360000s", 315_360_000),
            ("1h30m", 5_400),
            ("1h 30m", 5_400),
            ("1.5h", 5_400),
            ("2 days", 172_800),
            ("2000ms", 2),
            ("PT2H", 7_200),
            ("P1D", 86_400),
        ] {
            assert_eq!(parse(written), Ok(Duration::from_secs(seconds)), "{written}");
        }
        for wrong in ["", "7", "d", "-1d", "1d ago", "1y", "1mo", "1M", "12:00:00", "99999999w", "600w", "é"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        for (seconds, expected) in [(0, "0s"), (5_400, "1h 30m"), (604_805, "1w 5s"), (90_061, "1d 1h")] {
            assert_eq!(text(Duration::from_secs(seconds)), expected);
        }
        assert_eq!(text(Duration::from_millis(5)), "under 1s");
    }

    #[test]
    fn a_timeout_without_a_unit_is_in_seconds() {
        for (written, milliseconds) in [("10", 10_000), ("3600", 3_600_000), ("5s", 5_000), ("250ms", 250)] {
            assert_eq!(timeout(written), Ok(Duration::from_millis(milliseconds)));
        }
        assert!(["0", "3601", "2h", "soon"].iter().all(|wrong| timeout(wrong).is_err()));
    }
}
