//! The defaults that depend on other settings.

use std::time::Duration;

use pillion_cdc::subscription::{DEFAULT_ID_RETENTION_MIN, ID_RETENTION_MAX};
use pillion_cdc::{DEFAULT_EVENT_BYTES, EVENT_BYTES_MAX, EVENT_OVERHEAD};

use super::layers::{Origin, Said, Setting, Settings};
use super::{connectors, named};

const EVENT_BYTES: &str = "max.event.bytes";
/// The default of a subscription's `max.record.bytes`.
const DEFAULT_RECORD_BYTES: usize = 2 << 20;

/// Adds these defaults where no layer has a value.
pub(super) fn apply(said: &mut Said) {
    let default = |value: String| Setting { value, origin: Origin::Default };
    // A console that was made read-only on purpose allows no changes at all.
    if said.plain.get("ui.allow.writes").is_some_and(|setting| setting.value == "false") {
        said.plain.entry("ui.allow.event.actions").or_insert_with(|| default("false".to_owned()));
    }
    if let Some(bytes) = event_bytes_of_topics(&said.plain) {
        said.plain.entry(EVENT_BYTES).or_insert_with(|| default(bytes.to_string()));
    }
    let connectors = said.named.values().chain([&said.plain]);
    let record_bytes = connectors.filter_map(|settings| number(settings, EVENT_BYTES)).max();
    let record_bytes = record_bytes.map(|bytes| bytes.min(EVENT_BYTES_MAX) + EVENT_OVERHEAD);
    if let Some(bytes) = record_bytes.filter(|bytes| *bytes > DEFAULT_RECORD_BYTES) {
        for subscription in said.subscriptions.values_mut() {
            subscription.entry("max.record.bytes").or_insert_with(|| default(bytes.to_string()));
        }
    }
    if let Some(retention) = id_retention(said) {
        for subscription in said.subscriptions.values_mut() {
            subscription
                .entry("deduplicate.retention.ms")
                .or_insert_with(|| default(retention.as_millis().to_string()));
        }
    }
}

fn number(settings: &Settings, key: &str) -> Option<usize> {
    settings.get(key)?.value.trim().parse().ok()
}

/// The size of the events that new topics accept, if the settings have raised it. The tables need not refuse those.
fn event_bytes_of_topics(plain: &Settings) -> Option<usize> {
    let limit =
        number(plain, "topic.creation.default.max.message.bytes").or_else(|| number(plain, "message.max.bytes"))?;
    let bytes = limit.saturating_sub(EVENT_OVERHEAD).min(EVENT_BYTES_MAX);
    (bytes > DEFAULT_EVENT_BYTES + EVENT_OVERHEAD).then_some(bytes)
}

/// A topic can be rebuilt from every row that an outbox still has, so subscriptions remember an event for longer than its
/// row exists. An update or a dump restarts a row's retention, so the row may stay for more than twice that time.
///
/// Returns `None` if an outbox keeps its rows. Without an outbox in this process, the top-level setting decides.
fn id_retention(Said { plain, named, .. }: &Said) -> Option<Duration> {
    let mut outboxes: Vec<Settings> = named.iter().map(|(name, own)| named::inherited(plain, name, own)).collect();
    if connectors::names_database(plain) {
        outboxes.push(plain.clone());
    }
    outboxes.retain(|settings| !named::captures_tables(settings));
    if outboxes.is_empty() {
        outboxes.push(plain.clone());
    }

    let mut longest = Duration::ZERO;
    for outbox in &outboxes {
        let milliseconds = outbox.get("outbox.retention.ms")?.value.trim().parse().ok()?;
        longest = longest.max(Duration::from_millis(milliseconds));
    }
    Some(longest.saturating_mul(3).clamp(DEFAULT_ID_RETENTION_MIN, ID_RETENTION_MAX))
}

#[cfg(test)]
mod tests {
    use crate::config::{Layers, effective};

    /// The value that `pillion config` shows.
    fn shown(lines: &str, key: &str) -> String {
        let file = tempfile::NamedTempFile::with_suffix(".toml").unwrap();
        let subscription = "[subscription.a]\npostgres.url = 'postgresql://a@localhost/a'\ntopics = 't'";
        std::fs::write(&file, format!("{lines}\n{subscription}")).unwrap();
        let mut layers = Layers::default();
        layers.add_file(file.path());
        effective(layers).unwrap().into_iter().find(|setting| setting.key.ends_with(key)).unwrap().value.unwrap()
    }

    #[test]
    fn ids_are_forgotten_only_if_every_outbox_is_pruned() {
        let connector = |name: &str, lines: &str| {
            format!("[connector.{name}]\npostgres.url = 'postgresql://a@localhost/{name}'\n{lines}\n")
        };
        let (unpruned, monthly) = (connector("a", ""), connector("b", "outbox.retention.ms = '30d'"));
        let captured = connector("c", "capture = 'tables'\ntable.include.list = 't'");
        for (lines, expected) in [
            (String::new(), "-1"),
            (unpruned.clone(), "-1"),
            ("outbox.retention.ms = '1d'".to_owned(), "1814400000"),
            (format!("outbox.retention.ms = '7d'\n{unpruned}{monthly}"), "7776000000"),
            (format!("{monthly}{captured}"), "7776000000"),
            (format!("{unpruned}{monthly}"), "-1"),
            (format!("outbox.retention.ms = '7d'\n{}", connector("a", "outbox.retention.ms = -1")), "-1"),
            (format!("postgres.url = 'postgresql://a@localhost/d'\n{monthly}"), "-1"),
        ] {
            assert_eq!(shown(&lines, "deduplicate.retention.ms"), expected, "{lines}");
        }
    }

    #[test]
    fn a_console_that_is_set_to_be_read_only_has_no_event_actions() {
        for (lines, expected) in [
            ("", "true"),
            ("ui.allow.writes = false", "false"),
            ("ui.allow.writes = false\nui.allow.event.actions = true", "true"),
        ] {
            assert_eq!(shown(lines, "ui.allow.event.actions"), expected, "{lines}");
        }
    }
}
