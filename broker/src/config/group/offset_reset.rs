//! `share.auto.offset.reset`: where a share group starts in a partition that it has not read before.

use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OffsetReset {
    /// The beginning for a topic's first share group, and the end for later ones, which would repeat its jobs.
    Auto,
    Earliest,
    Latest,
    /// The first record that is at most this old.
    ByDuration(Duration),
}

impl OffsetReset {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "auto" => Some(Self::Auto),
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => parse_duration(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// Parses `PnDTnHnMn.nS`, the ISO 8601 durations of `java.time.Duration`, without negative parts.
fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix('P').filter(|parts| !parts.is_empty() && !parts.ends_with('T'))?;
    let (days, time) = text.split_once('T').unwrap_or((text, ""));
    let days = sum_parts(days, &[('D', 86_400)])?;
    days.checked_add(sum_parts(time, &[('H', 3_600), ('M', 60), ('S', 1)])?)
}

/// Adds up numbers that are each followed by a unit, in the order of `units`. Only seconds may have a fraction.
fn sum_parts(mut text: &str, units: &[(char, u32)]) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    for &(unit, seconds) in units {
        let Some((number, rest)) = text.split_once(unit) else { continue };
        if !number.bytes().all(|byte| byte.is_ascii_digit() || (byte == b'.' && unit == 'S')) {
            return None;
        }
        sum = sum.checked_add(Duration::try_from_secs_f64(number.parse().ok()?).ok()?.checked_mul(seconds)?)?;
        text = rest;
    }
    text.is_empty().then_some(sum)
}
