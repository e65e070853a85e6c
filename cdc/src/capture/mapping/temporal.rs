//! Dates, times and intervals under `time.precision.mode` and `interval.handling.mode`.
//!
//! PostgreSQL's dates reach the year 5874897, far beyond the range of `jiff`, so they are converted as day numbers.

use std::fmt::Write;

use super::Problem;
use super::options::{TimeMode, TypeOptions};
use crate::capture::schema::{Kind, Schema};
use crate::capture::value::Value;
use crate::router::timestamp::{date_of, days_since_epoch, fraction_micros, micros_of_day, offset_seconds};

const MICROS_PER_SECOND: i64 = 1_000_000;
const MICROS_PER_DAY: i64 = 86_400 * MICROS_PER_SECOND;
/// Debezium counts a month of an interval as a twelfth of 365.25 days.
const SECONDS_PER_MONTH: i64 = 2_629_800;

/// Debezium's stand-ins for `infinity` and `-infinity` in a `timestamp`, in microseconds.
const INFINITE_MICROS: [i64; 2] = [9_223_372_036_825_200_000, -9_223_372_036_832_400_000];
/// The same in a `date`, outside PostgreSQL's range. Debezium's overflow, so that `infinity` is the earliest date.
const INFINITE_DAYS: [i32; 2] = [i32::MAX, i32::MIN];

/// The form of a time or a timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Millis,
    Micros,
    Nanos,
    Iso,
}

/// The conversion of one temporal column.
#[derive(Debug, Clone, Copy)]
pub(super) enum Temporal {
    Date {
        is_iso: bool,
    },
    Time(Unit),
    Timestamp(Unit),
    /// A timestamp in ISO form whose infinities keep their names.
    ReadableTimestamp,
    ZonedTime,
    ZonedTimestamp {
        fraction_digits: usize,
    },
    Interval {
        is_iso: bool,
    },
}

impl Temporal {
    /// `None` if `name` is not a temporal type.
    pub(super) fn resolve(name: &str, modifier: i32, options: &TypeOptions) -> Option<(Temporal, Schema)> {
        let precision = usize::try_from(modifier).map_or(6, |digits| digits.min(6));
        let unit = match options.time {
            TimeMode::AdaptiveTimeMicroseconds if name == "time" => Unit::Micros,
            TimeMode::Adaptive | TimeMode::AdaptiveTimeMicroseconds if precision <= 3 => Unit::Millis,
            TimeMode::Adaptive | TimeMode::AdaptiveTimeMicroseconds | TimeMode::Microseconds => Unit::Micros,
            TimeMode::Connect => Unit::Millis,
            TimeMode::Nanoseconds => Unit::Nanos,
            TimeMode::IsoString => Unit::Iso,
        };
        let (temporal, kind, logical) = match (name, unit) {
            ("date", Unit::Iso) => (Temporal::Date { is_iso: true }, Kind::String, "IsoDate"),
            ("date", _) => (Temporal::Date { is_iso: false }, Kind::Int32, "Date"),
            ("time", Unit::Millis) => (Temporal::Time(unit), Kind::Int32, "Time"),
            ("time", Unit::Micros) => (Temporal::Time(unit), Kind::Int64, "MicroTime"),
            ("time", Unit::Nanos) => (Temporal::Time(unit), Kind::Int64, "NanoTime"),
            ("time", Unit::Iso) => (Temporal::Time(unit), Kind::String, "IsoTime"),
            ("timestamp", Unit::Millis) => (Temporal::Timestamp(unit), Kind::Int64, "Timestamp"),
            ("timestamp", Unit::Micros) => (Temporal::Timestamp(unit), Kind::Int64, "MicroTimestamp"),
            ("timestamp", Unit::Nanos) => (Temporal::Timestamp(unit), Kind::Int64, "NanoTimestamp"),
            ("timestamp", Unit::Iso) if options.names_infinity => {
                (Temporal::ReadableTimestamp, Kind::String, "IsoTimestamp")
            }
            ("timestamp", Unit::Iso) => (Temporal::Timestamp(unit), Kind::String, "IsoTimestamp"),
            ("timetz", _) => (Temporal::ZonedTime, Kind::String, "ZonedTime"),
            ("timestamptz", _) => {
                (Temporal::ZonedTimestamp { fraction_digits: precision }, Kind::String, "ZonedTimestamp")
            }
            ("interval", _) if options.is_interval_string => {
                (Temporal::Interval { is_iso: true }, Kind::String, "Interval")
            }
            ("interval", _) => (Temporal::Interval { is_iso: false }, Kind::Int64, "MicroDuration"),
            _ => return None,
        };
        let is_connect = options.time == TimeMode::Connect && matches!(name, "date" | "time" | "timestamp");
        let package = if is_connect { "org.apache.kafka.connect.data" } else { "io.debezium.time" };
        Some((temporal, Schema::logical(kind, &format!("{package}.{logical}"))))
    }

    pub(super) fn convert(self, text: &str) -> Result<Value<'_>, Problem> {
        if let Some(sign) = ["infinity", "-infinity"].iter().position(|name| *name == text) {
            return match self {
                Temporal::Date { is_iso: false } => Ok(Value::Int(INFINITE_DAYS[sign].into())),
                Temporal::Timestamp(Unit::Nanos) => Ok(Value::Int([i64::MAX, i64::MIN][sign])),
                Temporal::Timestamp(_) => self.value(0, INFINITE_MICROS[sign]),
                Temporal::Date { is_iso: true }
                | Temporal::ReadableTimestamp
                | Temporal::ZonedTimestamp { .. }
                | Temporal::Interval { is_iso: true } => Ok(text.into()),
                Temporal::Interval { is_iso: false } => Err(Problem::IntervalRange),
                Temporal::Time(_) | Temporal::ZonedTime => Err(Problem::Malformed),
            };
        }
        let parsed = match self {
            Temporal::Interval { is_iso } => return Interval::parse(text).ok_or(Problem::Malformed)?.value(is_iso),
            // The end of the day stays 24:00:00; only an offset moves a time across midnight.
            Temporal::ZonedTime if text == "24:00:00+00" => return Ok("24:00:00Z".into()),
            Temporal::ZonedTime => utc_micros(text).map(|micros| (0, micros)),
            Temporal::Time(_) => micros_of_day(text).map(|micros| (0, micros)),
            _ => days_and_micros(text),
        };
        let (days, micros) = parsed.ok_or(Problem::Malformed)?;
        self.value(days, micros)
    }

    pub(super) fn zero(self) -> Value<'static> {
        let zero = match self {
            Temporal::ZonedTimestamp { .. } => Temporal::Timestamp(Unit::Iso).value(0, 0),
            _ => self.value(0, 0),
        };
        zero.expect("every unit holds the epoch")
    }

    /// The value that is `days` and `micros` after the epoch.
    fn value(self, days: i64, micros: i64) -> Result<Value<'static>, Problem> {
        let (day, of_day) = (days + micros.div_euclid(MICROS_PER_DAY), micros.rem_euclid(MICROS_PER_DAY));
        let count = |per_day: i64, of_day: i64| {
            let count = i128::from(day) * i128::from(per_day) + i128::from(of_day);
            i64::try_from(count).map(Value::Int).map_err(|_| Problem::TimestampRange)
        };
        match self {
            Temporal::Date { is_iso: false } => i32::try_from(day).map(|_| day.into()).map_err(|_| Problem::Malformed),
            Temporal::Date { is_iso: true } => Ok(iso_text(Some(day), None, 0)),
            Temporal::Time(Unit::Millis) | Temporal::Timestamp(Unit::Millis) => count(86_400_000, of_day / 1000),
            Temporal::Time(Unit::Micros) | Temporal::Timestamp(Unit::Micros) => count(MICROS_PER_DAY, of_day),
            Temporal::Time(Unit::Nanos) | Temporal::Timestamp(Unit::Nanos) => {
                count(MICROS_PER_DAY * 1000, of_day * 1000)
            }
            Temporal::Time(Unit::Iso) => Ok(iso_text(None, Some(micros), 0)),
            Temporal::ZonedTime => Ok(iso_text(None, Some(of_day), 0)),
            Temporal::Timestamp(Unit::Iso) | Temporal::ReadableTimestamp => Ok(iso_text(Some(day), Some(of_day), 0)),
            Temporal::ZonedTimestamp { fraction_digits } => Ok(iso_text(Some(day), Some(of_day), fraction_digits)),
            Temporal::Interval { is_iso } => Interval::default().value(is_iso),
        }
    }
}

/// Days since the epoch and microseconds after that day's start in UTC, of `2026-01-02[ 03:04:05.6[+01]][ BC]`.
fn days_and_micros(text: &str) -> Option<(i64, i64)> {
    let before_christ = text.strip_suffix(" BC");
    let text = before_christ.unwrap_or(text);
    let (date, micros) = match text.split_once(' ') {
        Some((date, clock)) => (date, utc_micros(clock)?),
        None => (text, 0),
    };
    let mut parts = date.splitn(3, '-').map(|part| part.parse::<u32>().ok().map(i64::from));
    let (year, month, day) = (parts.next()??, parts.next()??, parts.next()??);
    // 1 BC is the year 0 of ISO 8601.
    let year = if before_christ.is_some() { 1 - year } else { year };
    ((1..=12).contains(&month) && (1..=31).contains(&day)).then(|| (days_since_epoch(year, month, day), micros))
}

/// Microseconds since midnight UTC of `03:04:05.6[+01:30]`. An offset can make it negative or more than a day.
fn utc_micros(text: &str) -> Option<i64> {
    match text.bytes().position(|byte| matches!(byte, b'+' | b'-')) {
        Some(at) => Some(micros_of_day(&text[..at])? - offset_seconds(&text[at..])? * MICROS_PER_SECOND),
        None => micros_of_day(text),
    }
}

/// A date, a time or both in UTC as Java formats them. The fraction has at least `fraction_digits` digits.
fn iso_text(days: Option<i64>, micros: Option<i64>, fraction_digits: usize) -> Value<'static> {
    let mut text = String::with_capacity(32);
    if let Some((year, month, day)) = days.map(date_of) {
        let sign = match year {
            ..0 => "-",
            0..10_000 => "",
            _ => "+",
        };
        push_padded(&mut text, sign, year.abs(), 4);
        push_padded(&mut text, "-", month, 2);
        push_padded(&mut text, "-", day, 2);
    }
    if let Some(micros) = micros {
        let seconds = micros / MICROS_PER_SECOND;
        push_padded(&mut text, if days.is_some() { "T" } else { "" }, seconds / 3600, 2);
        push_padded(&mut text, ":", seconds / 60 % 60, 2);
        push_padded(&mut text, ":", seconds % 60, 2);
        push_fraction(&mut text, micros % MICROS_PER_SECOND, fraction_digits);
    }
    text.push('Z');
    text.into()
}

fn push_padded(text: &mut String, prefix: &str, number: i64, width: usize) {
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(number);
    text.extend([prefix, &"000000"[..width.saturating_sub(digits.len())], digits]);
}

/// Appends `micros` as a fraction of a second, without the trailing zeros beyond `digits_min`.
fn push_fraction(text: &mut String, mut micros: i64, digits_min: usize) {
    let mut digits = 6;
    while digits > digits_min && micros % 10 == 0 {
        (micros, digits) = (micros / 10, digits - 1);
    }
    if digits > 0 {
        push_padded(text, ".", micros, digits);
    }
}

/// The fields of an interval, each with its own sign.
#[derive(Debug, Default)]
struct Interval {
    years: i32,
    months: i32,
    days: i32,
    hours: i64,
    minutes: i64,
    micros: i64,
}

impl Interval {
    /// Parses `1 year -2 mons +3 days -04:05:06.7`, in which every part is optional.
    fn parse(text: &str) -> Option<Interval> {
        let mut interval = Interval::default();
        let mut words = text.split(' ');
        while let Some(word) = words.next() {
            if word.contains(':') {
                let sign = if word.starts_with('-') { -1 } else { 1 };
                let (clock, fraction) = word.split_once('.').unwrap_or((word, "0"));
                let mut parts = clock.trim_start_matches('-').splitn(3, ':');
                let mut part = || parts.next()?.parse::<u32>().ok().map(|number| sign * i64::from(number));
                (interval.hours, interval.minutes) = (part()?, part()?);
                interval.micros = part()? * MICROS_PER_SECOND + sign * fraction_micros(fraction)?;
                continue;
            }
            let field = match words.next()? {
                "year" | "years" => &mut interval.years,
                "mon" | "mons" => &mut interval.months,
                "day" | "days" => &mut interval.days,
                _ => return None,
            };
            *field = word.parse().ok()?;
        }
        Some(interval)
    }

    fn value(&self, is_iso: bool) -> Result<Value<'static>, Problem> {
        let Interval { years, months, days, hours, minutes, micros } = *self;
        if is_iso {
            let (seconds, fraction) = (micros / MICROS_PER_SECOND, micros % MICROS_PER_SECOND);
            let mut text = String::with_capacity(32);
            let sign = if micros < 0 { "-" } else { "" };
            let _ = write!(text, "P{years}Y{months}M{days}DT{hours}H{minutes}M{sign}{}", seconds.abs());
            push_fraction(&mut text, fraction.abs(), 0);
            text.push('S');
            return Ok(text.into());
        }
        let seconds = (i64::from(years) * 12 + i64::from(months)) * SECONDS_PER_MONTH
            + ((i64::from(days) * 24 + hours) * 60 + minutes) * 60;
        let total = i128::from(seconds) * i128::from(MICROS_PER_SECOND) + i128::from(micros);
        i64::try_from(total).map(Value::Int).map_err(|_| Problem::IntervalRange)
    }
}
