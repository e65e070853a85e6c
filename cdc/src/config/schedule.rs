//! The settings of scheduled events.

use std::time::Duration;

use pillion_settings::Kind::Text;
use pillion_settings::{Parser, Setting, Table, field};

use super::rows::within;
use super::{ConfigError, ConnectorConfig, RecurringEvent};
use crate::catalog::is_named;
use crate::postgres::TableName;

/// The settings of scheduled events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleOptions {
    /// `schedule.table`.
    pub table: Option<TableName>,
    pub(crate) outbox: Option<TableName>,
    pub(crate) poll_interval: Duration,
    /// Whether a missing table counts as an empty one.
    pub is_optional: bool,
    /// Whether an isolated service owns the table, which is then reported and never queried.
    pub(crate) is_untrusted: bool,
    /// The sections `[recurring.NAME]` whose runs go through `schedule.table`.
    pub recurring: Vec<RecurringEvent>,
}

type Row = Setting<ScheduleOptions, ConfigError>;

#[rustfmt::skip]
pub(super) static SETTINGS: Table<ScheduleOptions, ConfigError> = Table::new(|| vec![
    Row::new("schedule.table", table(), "", field!(table),
        "the table of scheduled events, which the connector moves into the outbox when they are due"),
    Row::new("schedule.outbox.table", table(), "", field!(outbox),
        "the outbox that receives the scheduled events; default: the one that their table was created for, or the only one"),
    Row::new("schedule.poll.interval.ms", within::<u64>(10, 60_000).duration(1), "250", field!(poll_interval),
        "the maximum time until a newly scheduled event is noticed, once its commit is flushed"),
]);

fn table() -> Parser<Option<TableName>> {
    let parse = |text: &str| text.parse().ok().filter(|table: &TableName| !table.is_pattern());
    Parser::new(Text, "a [schema.]table name, or none", parse).shown(ToString::to_string).or_none("none")
}

impl Default for ScheduleOptions {
    fn default() -> ScheduleOptions {
        SETTINGS.with_defaults(ScheduleOptions {
            table: None,
            outbox: None,
            poll_interval: Duration::ZERO,
            is_optional: false,
            is_untrusted: false,
            recurring: Vec::new(),
        })
    }
}

pub(super) fn problem(config: &ConnectorConfig) -> Option<ConfigError> {
    let table = config.schedule.table.as_ref().filter(|table| is_named(&config.tables, table))?;
    let reason = "table.include.list names it too, so its events would be published at once; remove it there";
    Some(ConfigError::Value { name: "schedule.table", value: table.to_string(), reason: reason.to_owned() })
}
