//! The two kinds of connector, outbox and tables: the options that only one of them has, and the defaults that differ.

use super::{ConfigError, ConnectorConfig, Delivery, SETTINGS, SourceMode, debezium, schedule, source};
use crate::capture::{CaptureOptions, capture_settings, is_mask};
use crate::postgres::TableName;
use crate::router;

/// The defaults that depend on `capture` and `topic.prefix`.
struct Defaults {
    slot: String,
    publication: String,
    tables: Vec<TableName>,
    dead_letter_topic: String,
}

impl Defaults {
    fn of(capture: &CaptureOptions) -> Defaults {
        if capture.is_enabled() {
            let (name, dead_letter_topic) =
                ("pillion_tables".to_owned(), format!("{}.dead-letter", capture.topic_prefix()));
            return Defaults { slot: name.clone(), publication: name, tables: Vec::new(), dead_letter_topic };
        }
        let default = |name| SETTINGS.find(name).map_or("", |row| row.default).to_owned();
        Defaults {
            slot: default("slot.name"),
            publication: default("publication.name"),
            tables: default("table.include.list").parse::<TableName>().into_iter().collect(),
            dead_letter_topic: default("dead.letter.topic"),
        }
    }
}

impl ConnectorConfig {
    /// Whether only a connector with `capture=tables` has this option.
    pub fn is_table_option(name: &str) -> bool {
        name != "capture" && (is_mask(name) || capture_settings().any(|setting| setting.name == name))
    }

    /// Whether only a connector with `capture=outbox` has this option.
    pub fn is_outbox_option(name: &str) -> bool {
        ["message.prefix", "outbox.retention.ms", "snapshot", router::OPERATION_NAME].contains(&name)
            || source::POLLING.find(name).is_some()
            || debezium::CONVERTERS.find(name).is_some()
            || schedule::SETTINGS.find(name).is_some()
            || router::SETTINGS.find(name).is_some()
    }

    /// Sets a capture option, and updates the defaults that depend on it. Returns `None` for any other name.
    pub(super) fn set_capture_option(&mut self, name: &str, value: &str) -> Option<Result<(), ConfigError>> {
        fn follow<T: PartialEq>(field: &mut T, is_given: bool, before: T, after: T) {
            if !is_given && *field == before {
                *field = after;
            }
        }
        let before = Defaults::of(&self.capture);
        let outcome = self.capture.set(name, value)?;
        let (after, is_given) = (Defaults::of(&self.capture), |name| self.given.0.contains(name));
        follow(&mut self.slot, is_given("slot.name"), before.slot, after.slot);
        follow(&mut self.publication, is_given("publication.name"), before.publication, after.publication);
        follow(&mut self.tables, is_given("table.include.list"), before.tables, after.tables);
        let topic = &mut self.dead_letter_topic;
        follow(topic, is_given("dead.letter.topic"), before.dead_letter_topic, after.dead_letter_topic);
        Some(outcome.map_err(ConfigError::Router))
    }

    /// The options of the other kind of connector, and the combinations that table capture cannot support.
    pub(super) fn kind_problems(&self) -> Vec<ConfigError> {
        let problem = |name, value: &str, reason: &str| ConfigError::Value {
            name,
            value: value.to_owned(),
            reason: reason.to_owned(),
        };
        let given = self.given.0.iter();
        if !self.capture.is_enabled() {
            let misplaced = |name: &String| {
                let fix = if name == "snapshot.mode" { "use snapshot" } else { "set capture=tables, or remove it" };
                problem("capture", "outbox", &format!("{name} applies only to captured tables; {fix}"))
            };
            return given.filter(|name| Self::is_table_option(name)).map(misplaced).collect();
        }
        let misplaced = |name: &String| {
            let fix = if name == "snapshot" { "use snapshot.mode" } else { "remove it" };
            problem("capture", "tables", &format!("{name} applies only to an outbox; {fix}"))
        };
        let mut problems: Vec<_> = given.filter(|name| Self::is_outbox_option(name)).map(misplaced).collect();
        if self.source_options.mode == SourceMode::Polling {
            let reason = "polling cannot see updates and deletes, so capture=tables needs source.mode=replication";
            problems.push(problem("source.mode", "polling", reason));
        }
        if self.delivery == Delivery::AtLeastOnce && self.capture.snapshot.reads_tables() {
            let reason = "snapshots need the progress record, which only delivery=exactly-once writes; use that, or \
                          set snapshot.mode=no_data";
            problems.push(problem("delivery", "at-least-once", reason));
        }
        problems.extend(self.capture.problems().into_iter().map(ConfigError::Router));
        problems
    }
}
