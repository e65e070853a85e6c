//! Recurring events: `recurring.<name>.<key>`, or `PILLION_RECURRING_<NAME>_<KEY>` in the environment.
//!
//! A section inherits nothing. It belongs to one connector, whose table of scheduled events receives its runs.

use pillion_cdc::{RecurringEvent, recurring_settings};
use serde_json::Value as Json;
use toml::Value;

use super::connectors::Connector;
use super::keys;
use super::layers::{Said, Settings, variables};
use super::named::{self, Named};

const SERVICE: &str = "service";

/// Checks each section, and gives its event to its connector.
pub(super) fn assign(
    sections: &Named,
    plain: &Settings,
    named: &Named,
    connectors: &mut [Connector],
    problems: &mut Vec<String>,
) {
    for (name, own) in sections {
        let unset = Vec::from_iter(own.iter().filter_map(|(key, setting)| variables::problem(key, setting)));
        if !unset.is_empty() {
            problems.extend(unset.iter().map(|problem| format!("recurring.{name}.{problem}")));
            continue;
        }
        let mut report = |(key, reason): (&str, String)| problems.push(problem(name, own, key, &reason));
        let service = service(own, plain, named).map_err(|reason| report((SERVICE, reason)));
        match RecurringEvent::read(name, |key| Some(&own.get(key)?.value)) {
            Err(found) => found.into_iter().for_each(report),
            // A connector that has problems of its own is not among them.
            Ok(event) if let Some(connector) = connectors.iter_mut().find(|it| Ok(it.name()) == service) => {
                event.problem_with(&connector.config).into_iter().for_each(report);
                connector.config.schedule.recurring.push(event);
            }
            Ok(_) => {}
        }
    }
}

/// Keeps only the sections of one connector, which is about to become that of the top-level keys.
pub(super) fn select(said: &mut Said, connector: &str, problems: &mut Vec<String>) {
    let Said { plain, named, recurring, .. } = said;
    recurring.retain(|name, own| {
        let service = service(own, plain, named).map_err(|reason| problems.push(problem(name, own, SERVICE, &reason)));
        own.remove(SERVICE);
        service == Ok(connector)
    });
}

/// The name and the key in `recurring.<name>.<key>`, or the problem with them. `None` for any other key.
pub(super) fn find(key: &str) -> Option<Result<(&str, &'static str), String>> {
    let rest = key.strip_prefix("recurring.")?;
    Some(match rest.split_once('.').filter(|(name, _)| named::is_name(name)) {
        Some((name, own)) => known_keys().find(|known| *known == own).map(|own| (name, own)).ok_or_else(|| {
            format!("unknown key for a recurring event; its keys are {}", Vec::from_iter(known_keys()).join(", "))
        }),
        None => Err("expected recurring.NAME.KEY, with a name of 1 to 40 characters from a-z 0-9 _".to_owned()),
    })
}

/// The key that an environment variable stands for.
pub(super) fn variable(name: &str) -> Option<String> {
    let rest = name.strip_prefix("PILLION_RECURRING_")?;
    known_keys().find_map(|key| {
        let name = rest.strip_suffix(keys::environment_name(key).strip_prefix("PILLION")?)?;
        Some(format!("recurring.{}.{key}", name.to_lowercase()))
    })
}

/// Whether the key is a section's payload, so that a TOML table is its value.
pub(super) fn is_payload(key: &str) -> bool {
    matches!(find(key), Some(Ok((_, "payload"))))
}

/// A TOML table as the text of a JSON object. Its dates and times become strings.
pub(super) fn json_of(table: &toml::Table) -> Result<String, &'static str> {
    object(table).map(|json| json.to_string()).ok_or("JSON cannot hold nan or inf; put it in quotes")
}

fn object(table: &toml::Table) -> Option<Json> {
    table.iter().map(|(name, value)| Some((name.clone(), json(value)?))).collect()
}

fn json(value: &Value) -> Option<Json> {
    match value {
        Value::String(text) => Some(text.as_str().into()),
        Value::Integer(number) => Some((*number).into()),
        Value::Float(number) => serde_json::Number::from_f64(*number).map(Json::Number),
        Value::Boolean(switch) => Some((*switch).into()),
        Value::Datetime(time) => Some(time.to_string().into()),
        Value::Array(elements) => elements.iter().map(json).collect(),
        Value::Table(table) => object(table),
    }
}

fn known_keys() -> impl Iterator<Item = &'static str> {
    recurring_settings().map(|setting| setting.name)
}

/// The name of the connector that sends a section's event, or the reason why there is none.
fn service<'a>(own: &Settings, plain: &Settings, named: &'a Named) -> Result<&'a str, String> {
    let has_table =
        |settings: &Settings| settings.get(keys::SCHEDULE_TABLE).is_some_and(|it| it.value.trim() != "none");
    let sections = named.iter().filter(|(_, settings)| has_table(settings)).map(|(name, _)| name.as_str());
    let senders = Vec::from_iter(has_table(plain).then_some("default").into_iter().chain(sections));
    let choices = senders.join(", ");
    match (own.get(SERVICE).map(|setting| setting.value.trim()), senders.as_slice()) {
        (None, [only]) => Ok(only),
        (Some(wanted), _) if let Some(sender) = senders.iter().find(|sender| **sender == wanted) => Ok(sender),
        (Some(wanted), _) if named.contains_key(wanted) => {
            Err(format!("connector {wanted} has no table of scheduled events; set connector.{wanted}.schedule.table"))
        }
        (_, []) => Err("no connector has a table of scheduled events; set schedule.table for one".to_owned()),
        (Some(wanted), _) => Err(format!("no connector is named `{wanted}`; use one of {choices}")),
        (None, _) => Err(format!("this key is required with several services; use one of {choices}")),
    }
}

fn problem(name: &str, own: &Settings, key: &str, reason: &str) -> String {
    let origin = own.get(key).map(|setting| format!(" ({})", setting.origin)).unwrap_or_default();
    format!("recurring.{name}.{key}{origin}: {reason}")
}

#[cfg(test)]
mod tests;
