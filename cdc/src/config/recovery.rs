//! The settings of a recovery from a lost slot or a replaced server.

use pillion_settings::{Setting, Table, choice, field};

use super::ConfigError;

/// The settings of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryOptions {
    /// `on.gap=recover`. See [`ConnectorConfig::recovers`](super::ConnectorConfig::recovers).
    pub(super) is_automatic: bool,
    /// `undone.events=skip`: whether a recovery lists the undone events, so that subscriptions skip them.
    pub skips_undone: bool,
    /// The time of `pillion recover --undone-since`, in milliseconds since 1970. The connector's events since then count as
    /// undone, unless the outbox has their rows.
    pub undone_since_ms: Option<i64>,
    /// Whether the recovery starts a deployment from a dump. It then publishes every row, and stores no report of a gap.
    pub starts_from_dump: bool,
    /// Whether `adopt.slot` was given, but is held back until a recovery has refused.
    pub(crate) defers_adoption: bool,
}

type Row = Setting<RecoveryOptions, ConfigError>;

#[rustfmt::skip]
pub(super) static SETTINGS: Table<RecoveryOptions, ConfigError> = Table::new(|| vec![
    Row::new("on.gap", choice(&[("stop", false), ("recover", true)]).verbatim(), "recover", field!(is_automatic),
        "the action after a lost slot or a replaced server; recover publishes the missed rows from the outbox table, and needs delivery=exactly-once"),
    Row::new("undone.events", choice(&[("deliver", false), ("skip", true)]), "skip", field!(skips_undone),
        "what subscriptions do with published events whose transactions the database has lost in a failover or a restore"),
]);

impl Default for RecoveryOptions {
    fn default() -> Self {
        SETTINGS.with_defaults(Self {
            is_automatic: false,
            skips_undone: false,
            undone_since_ms: None,
            starts_from_dump: false,
            defers_adoption: false,
        })
    }
}
