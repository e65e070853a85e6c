//! The two kinds of connector, outbox and tables: the options that only one of them has, and the defaults that differ.

use super::{ConfigError, ConnectorConfig, Delivery, SourceMode};
use crate::capture::CaptureOptions;
use crate::postgres::TableName;
use crate::router::{OptionError, RouterOptions};

/// The options that only an outbox connector has, apart from the router's.
const OUTBOX_OPTIONS: [&str; 5] =
    ["message.prefix", "snapshot", "poll.interval.ms", "polling.column", "polling.transaction.column"];

/// The defaults that depend on `capture` and `topic.prefix`.
pub(super) struct Defaults {
    pub(super) slot: String,
    pub(super) publication: String,
    pub(super) tables: Vec<TableName>,
    pub(super) dead_letter_topic: String,
}

impl Defaults {
    pub(super) fn of(capture: &CaptureOptions) -> Defaults {
        let (slot, publication, tables, prefix) = if capture.is_enabled() {
            ("pillion_tables", "pillion_tables", Vec::new(), capture.topic_prefix())
        } else {
            let outbox = TableName { schema: "public".to_owned(), name: "outbox".to_owned() };
            ("pillion", "pillion_outbox", vec![outbox], "outbox")
        };
        let dead_letter_topic = format!("{prefix}.dead-letter");
        Defaults { slot: slot.to_owned(), publication: publication.to_owned(), tables, dead_letter_topic }
    }
}

impl ConnectorConfig {
    /// Whether only a connector with `capture=tables` has this option.
    pub fn is_table_option(name: &str) -> bool {
        name != "capture" && CaptureOptions::default().set(name, "").is_some()
    }

    /// Whether only a connector with `capture=outbox` has this option.
    pub fn is_outbox_option(name: &str) -> bool {
        OUTBOX_OPTIONS.contains(&name)
            || !matches!(RouterOptions::default().set(name, ""), Err(OptionError::Unknown(_)))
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
        let (after, is_given) = (Defaults::of(&self.capture), |name| self.capture.given.0.contains(name));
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
        let given = self.capture.given.0.iter();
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
