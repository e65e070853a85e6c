//! The settings of a recurring event, and the content of its runs.

use std::collections::BTreeMap;

use jiff::tz::TimeZone;
use pillion_settings::{Description, Parser, Setting, Table, field, text};
use ring::digest::{SHA256, digest};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::ConnectorConfig;
use super::timetable::{Expression, Timetable};
use crate::router::TopicRoute;

/// The member of the payload that has the time for which a run was planned.
const TIME_MEMBER: &str = "scheduled_for";
/// The width of the text columns in pillion's outbox. It also bounds the name of an event's note.
const CHARACTERS_MAX: usize = 255;

/// A section `[recurring.NAME]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecurringEvent {
    /// The name of its section.
    pub name: String,
    /// The event's type.
    pub event_type: String,
    /// The event's key.
    pub key: String,
    pub(crate) aggregate: String,
    pub(crate) timetable: Timetable,
    /// The payload's members as JSON text, each followed by a comma. As text, a number keeps all its digits.
    members: String,
}

/// The settings of a section, while they are being read.
#[derive(Default)]
struct Section {
    expression: Option<Expression>,
    zone: Option<TimeZone>,
    aggregate: String,
    key: Option<String>,
    event_type: String,
    members: String,
}

type Row = Setting<Section, String>;

#[rustfmt::skip]
static SETTINGS: Table<Section, String> = Table::new(|| vec![
    Row::custom("cron", short_text().expecting("a cron expression"), "", set_expression,
        "the times of the runs: minute, hour, day, month and weekday, optionally after a field for the second; required"),
    Row::custom("time.zone", text("an IANA time zone, such as Europe/Berlin"), "UTC", set_zone,
        "the time zone of the cron expression"),
    Row::checked("service", text("a connector's name"), "",
        "the connector whose outbox sends the event; default: the only one that has a schedule.table"),
    Row::new("aggregate", short_text(), "", field!(aggregate), "the event's aggregate, which selects its topic; required"),
    Row::new("key", short_text().optional(), "", field!(key), "the event's key; default: the section's name"),
    Row::new("type", short_text(), "", field!(event_type), "the event's type; required"),
    Row::custom("payload", text("a JSON object, or a TOML table"), "{}", set_payload,
        "the event's payload, to which each run adds its planned time as scheduled_for"),
]);

/// The settings of a section `[recurring.NAME]`, in the order of the manual.
pub fn recurring_settings() -> impl Iterator<Item = &'static Description> {
    SETTINGS.descriptions()
}

impl RecurringEvent {
    /// Reads a section. `value` returns the text of one of [`recurring_settings`], if that is set.
    ///
    /// # Errors
    /// Each key that is missing or invalid, with the reason.
    pub fn read<'a>(name: &str, value: impl Fn(&str) -> Option<&'a str>) -> Result<Self, Vec<(&'static str, String)>> {
        let (mut section, mut problems) = (SETTINGS.with_defaults(Section::default()), Vec::new());
        for row in SETTINGS.rows() {
            let expected = || format!("expected {}", row.reported());
            let problem = match value(row.name) {
                Some(text) => row.set(&mut section, text).err().map(|reason| reason.unwrap_or_else(expected)),
                None => ["cron", "aggregate", "type"].contains(&row.name).then(|| "this key is required".to_owned()),
            };
            problems.extend(problem.map(|problem| (row.name, problem)));
        }
        let Section { expression, zone, aggregate, key, event_type, members } = section;
        let Some((expression, zone)) = expression.zip(zone).filter(|_| problems.is_empty()) else {
            return Err(problems);
        };
        let (key, timetable) = (key.unwrap_or_else(|| name.to_owned()), Timetable::new(expression, zone));
        Ok(Self { name: name.to_owned(), event_type, key, aggregate, timetable, members })
    }

    /// The key of the setting that keeps this connector from publishing the event, and the reason.
    pub fn problem_with(&self, connector: &ConnectorConfig) -> Option<(&'static str, String)> {
        let route = TopicRoute::new(&connector.router.topic_regex, &connector.router.topic_replacement).ok()?;
        if let Err(error) = route.topic(&self.aggregate) {
            return Some(("aggregate", error.to_string()));
        }
        let (bytes, limit) =
            (self.payload(0).len() + self.key.len() + self.event_type.len(), connector.event_bytes_max);
        (bytes > limit).then(|| ("payload", format!("the event has {bytes} bytes, but max.event.bytes is {limit}")))
    }

    /// The id of a run. If a failover loses the run, its repeat has the same id and payload, so subscriptions skip it.
    pub(crate) fn id(&self, planned_ms: i64) -> Uuid {
        let Self { name, aggregate, key, event_type, .. } = self;
        let hash = digest(&SHA256, format!("{name}\0{aggregate}\0{key}\0{event_type}\0{planned_ms}").as_bytes());
        uuid::Builder::from_custom_bytes(std::array::from_fn(|index| hash.as_ref()[index])).into_uuid()
    }

    /// The payload of a run, as JSON.
    pub(crate) fn payload(&self, planned_ms: i64) -> String {
        format!(r#"{{{}"{TIME_MEMBER}": "{}"}}"#, self.members, self.timetable.format(planned_ms))
    }
}

fn short_text() -> Parser<String> {
    text("a text of 1 to 255 characters")
        .reporting("1 to 255 characters, without control characters")
        .matching(|text| (1..=CHARACTERS_MAX).contains(&text.chars().count()) && !text.contains(char::is_control))
}

fn set_expression(section: &mut Section, _: &str, text: String) -> Result<(), String> {
    section.expression = Some(Expression::parse(&text)?);
    Ok(())
}

fn set_zone(section: &mut Section, _: &str, name: String) -> Result<(), String> {
    let zone = TimeZone::get(&name).ok().filter(|zone| !zone.is_unknown());
    section.zone = Some(zone.ok_or_else(|| format!("`{name}` is not a time zone; use a name such as Europe/Berlin"))?);
    Ok(())
}

fn set_payload(section: &mut Section, _: &str, json: String) -> Result<(), String> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(&json).map_err(|error| match error.is_data() {
        true => format!("expected a JSON object, because each run adds the member {TIME_MEMBER}"),
        false => format!("invalid JSON: {error}"),
    })?;
    if members.contains_key(TIME_MEMBER) {
        return Err(format!("each run sets the member {TIME_MEMBER}; rename yours"));
    }
    let member = |(name, value): (String, &RawValue)| format!("{}: {value}, ", serde_json::Value::from(name));
    section.members = members.into_iter().map(member).collect();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN_MS: i64 = 1_801_436_400_000;

    fn event(name: &str, settings: &[(&str, &'static str)]) -> RecurringEvent {
        let required = [("cron", "@monthly"), ("aggregate", "billing"), ("type", "MonthEnded")];
        let value = |key: &str| settings.iter().chain(&required).find(|(known, _)| *known == key).map(|it| it.1);
        RecurringEvent::read(name, value).unwrap()
    }

    #[test]
    fn a_payload_keeps_its_values_and_gets_the_local_time_of_the_run() {
        assert_eq!(event("a", &[]).payload(RUN_MS), r#"{"scheduled_for": "2027-01-31T23:00:00+00:00"}"#);
        let given = [("time.zone", "europe/berlin"), ("payload", r#"{"fee": 0.10, "a\"b": [1]}"#)];
        let expected = r#"{"a\"b": [1], "fee": 0.10, "scheduled_for": "2027-02-01T00:00:00+01:00"}"#;
        assert_eq!(event("a", &given).payload(RUN_MS), expected);
    }

    /// The value is fixed, because a later release must give a repeated run the same id.
    #[test]
    fn an_id_depends_only_on_the_section_and_the_planned_time() {
        let id = event("invoices", &[]).id(RUN_MS);
        assert_eq!(id.to_string(), "e7c782e4-b68b-808c-a525-4c79bf3f05b6");
        assert_ne!(event("invoices", &[]).id(RUN_MS + 1000), id);
        assert_ne!(event("reminders", &[("key", "invoices")]).id(RUN_MS), id);
    }
}
