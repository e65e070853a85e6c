//! The times at which a recurring event runs. It has no clock, and all times are milliseconds since 1970.

use croner::Cron;
use croner::errors::CronError;
use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

/// A cron expression in a time zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Timetable {
    expression: Expression,
    zone: TimeZone,
}

/// A cron expression that matches some time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Expression {
    /// The text with single spaces between its fields.
    text: String,
    cron: Box<Cron>,
}

impl Timetable {
    pub(super) fn new(expression: Expression, zone: TimeZone) -> Self {
        Self { expression, zone }
    }

    pub(crate) fn expression(&self) -> &str {
        &self.expression.text
    }

    pub(crate) fn zone_name(&self) -> &str {
        self.zone.iana_name().unwrap_or("UTC")
    }

    /// The first run after a time. There is none after the year 5000.
    pub(crate) fn next_after(&self, time_ms: i64) -> Option<i64> {
        let next = self.expression.cron.find_next_occurrence(&self.local(time_ms)?, false).ok()?;
        Some(next.timestamp().as_millisecond())
    }

    /// The run to send at `now_ms`, if those up to `last_ms` are done. Of several missed runs, it is the latest.
    pub(crate) fn due(&self, last_ms: i64, now_ms: i64) -> Option<i64> {
        let first = self.next_after(last_ms).filter(|first| *first <= now_ms)?;
        let latest = self.expression.cron.find_previous_occurrence(&self.local(now_ms)?, true);
        Some(latest.map_or(first, |latest| latest.timestamp().as_millisecond().clamp(first, now_ms)))
    }

    /// A time in RFC 3339, to the second and with the zone's offset.
    pub(crate) fn format(&self, time_ms: i64) -> String {
        let text = |time: ZonedDateTime| time.timestamp().display_with_offset(time.offset()).to_string();
        self.local(time_ms).map(text).unwrap_or_default()
    }

    fn local(&self, time_ms: i64) -> Option<ZonedDateTime> {
        Some(Timestamp::from_second(time_ms.div_euclid(1000)).ok()?.to_zoned_datetime(self.zone.clone()))
    }
}

impl Expression {
    /// The error is the reason why the text cannot be used.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        // As in Vixie cron, `30 2,14 * * *` counts as fixed times, which run once on the days when the offset changes.
        let parser = CronParser::builder().year(Year::Disallowed).fixed_time_rule(FixedTimeRule::NoWildcard).build();
        let cron = parser.parse(&text).map_err(|error| {
            let cause = match error {
                CronError::InvalidPattern(cause)
                | CronError::IllegalCharacters(cause)
                | CronError::ComponentError(cause) => cause,
                other => other.to_string(),
            };
            format!(
                "`{text}` is not a cron expression ({}); write minute, hour, day, month and weekday, as in \"0 3 * * *\"",
                cause.trim_end_matches('.')
            )
        })?;
        if cron.find_next_occurrence(&Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC), false).is_err() {
            return Err(format!("`{text}` never matches; check its day and month"));
        }
        Ok(Self { text, cron: Box::new(cron) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn berlin(expression: &str) -> Timetable {
        Timetable::new(Expression::parse(expression).unwrap(), TimeZone::get("Europe/Berlin").unwrap())
    }

    fn ms(time: &str) -> i64 {
        time.parse::<Timestamp>().unwrap().as_millisecond()
    }

    /// The runs that are sent if the clock shows these times, and the first is that of the first start.
    fn sent(timetable: &Timetable, clock: impl IntoIterator<Item = i64>) -> Vec<String> {
        let mut clock = clock.into_iter();
        let mut last = clock.next().unwrap();
        let runs = clock.filter_map(|now| timetable.due(last, now).inspect(|run| last = *run));
        runs.map(|run| timetable.format(run)).collect()
    }

    /// Two days from a midnight in UTC, in steps of so many minutes.
    fn two_days(date: &str, step: usize) -> impl Iterator<Item = i64> {
        let start = ms(&format!("{date}T00:00:00.250Z"));
        (0..48 * 60).step_by(step).map(move |minute| start + minute * 60_000)
    }

    #[test]
    fn a_skipped_hour_and_a_repeated_hour_each_have_one_daily_run() {
        let daily = berlin("30 2 * * *");
        for step in [1, 7, 50, 100, 300] {
            let spring = ["2027-03-27T02:30:00+01:00", "2027-03-28T03:00:00+02:00"];
            assert_eq!(sent(&daily, two_days("2027-03-27", step)), spring, "{step}");
            let autumn = ["2027-10-30T02:30:00+02:00", "2027-10-31T02:30:00+02:00"];
            assert_eq!(sent(&daily, two_days("2027-10-30", step)), autumn, "{step}");
        }
    }

    #[test]
    fn a_list_of_hours_keeps_its_number_of_runs_and_an_interval_keeps_its_length() {
        for date in ["2027-03-27", "2027-10-30"] {
            assert_eq!(sent(&berlin("30 2,14 * * *"), two_days(date, 10)).len(), 4, "{date}");
            assert_eq!(sent(&berlin("30 * * * *"), two_days(date, 10)).len(), 48, "{date}");
        }
    }

    #[test]
    fn a_first_start_sends_no_earlier_run_and_missed_runs_become_the_latest() {
        let clock = ["2027-01-01T00:00:00.001+01:00", "2027-01-31T23:59:59.999+01:00", "2027-05-20T12:00Z"];
        assert_eq!(sent(&berlin("@monthly"), clock.map(ms)), ["2027-05-01T00:00:00+02:00"]);
    }

    #[test]
    fn a_clock_that_goes_back_repeats_no_run() {
        let clock = ["11:59", "12:00", "10:30", "11:00", "12:00", "13:00"].map(|at| ms(&format!("2027-01-08T{at}Z")));
        assert_eq!(sent(&berlin("0 * * * *"), clock), ["2027-01-08T13:00:00+01:00", "2027-01-08T14:00:00+01:00"]);
    }

    #[test]
    fn a_stored_time_out_of_range_has_no_run() {
        assert_eq!(berlin("@daily").due(i64::MAX, 0), None);
    }

    #[test]
    fn an_expression_must_match_some_time() {
        assert!(Expression::parse("0 0 29 2 *").is_ok());
        assert!(Expression::parse("0 0 30 2 *").unwrap_err().contains("never matches"));
        for text in ["", "daily", "61 * * * *", "* * * *", "0 0 0 1 1 * 2030", "@reboot", "*/0 * * * *"] {
            assert!(Expression::parse(text).unwrap_err().contains("is not a cron expression"), "{text}");
        }
    }
}
