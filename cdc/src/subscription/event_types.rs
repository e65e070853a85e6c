//! The event types of a subscription: those that its workers request, and those that are set aside or ignored.
//!
//! The rules are in `types.sql`, so that they apply while pillion is down and go back with the service's data.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use super::workers::{self, Workers};
use crate::postgres::quoting::text_array;

/// The most types that a running subscription keeps in memory.
pub const WATCHED_TYPES_MAX: u32 = 300;
/// The most keys that are counted for a missing handler.
pub const WAITING_KEYS_MAX: u64 = 1000;
/// The most types that the table can have.
const TYPES_MAX: u32 = 3001;

/// A subscription's event types at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct EventTypes {
    /// The types that have been requested come first, and then those with the most events.
    pub all: Vec<EventType>,
    /// Whether a worker has named its types. Until then, every event is stored.
    pub are_named: bool,
    /// Whether a worker is running.
    pub workers: Workers,
}

/// One event type in one subscription.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EventType {
    /// The type, or the topic of events without one. It is users' data. The empty name counts all types that have no row.
    pub name: String,
    /// The service's treatment of its events.
    pub state: TypeState,
    /// The number of its events that its first handler gets from the topics.
    pub set_aside: u64,
    /// The time for which it has had such events.
    pub set_aside_ms: Option<u64>,
    /// Whether those events are being delivered.
    #[serde(default)]
    pub is_catching_up: bool,
    /// The number of keys that wait for its missing handler, up to [`WAITING_KEYS_MAX`].
    #[serde(default)]
    pub waiting_keys: u64,
    /// The time for which the first of those has waited.
    pub waiting_ms: Option<u64>,
    /// The number of its events that were ignored within `deduplicate.retention.ms`, and not redelivered.
    pub ignored: u64,
    /// The rest of the pause that a handler has asked for.
    pub paused_for_ms: Option<u64>,
}

/// A service's treatment of an event type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TypeState {
    /// A running worker requests it.
    #[default]
    Handled,
    /// A worker requested it until all workers stopped.
    NoWorker,
    /// A worker has requested it before, but the running ones do not. Its events hold up their keys.
    HandlerMissing,
    /// No worker has ever requested it. Its events are set aside for seven days.
    NoHandler,
    /// No worker has requested it in time, so its events are only counted.
    Ignored,
    /// A command has ignored it, so its events are only counted.
    IgnoredByCommand,
}

impl TypeState {
    /// The state in words.
    pub fn text(self) -> &'static str {
        match self {
            Self::Handled => "handled",
            Self::NoWorker => "no worker",
            Self::HandlerMissing => "handler missing",
            Self::NoHandler => "no handler",
            Self::Ignored => "ignored",
            Self::IgnoredByCommand => "given up",
        }
    }
}

impl EventType {
    /// The name to show to a person.
    pub fn shown_name(&self) -> &str {
        if self.name.is_empty() { "(other types)" } else { &self.name }
    }

    /// Whether the service has or had a handler for it, and has not given that up.
    pub fn is_expected(&self) -> bool {
        self.has_handler() || self.state == TypeState::HandlerMissing
    }

    /// Whether the workers that run, or that ran last, have a handler for it.
    pub fn has_handler(&self) -> bool {
        matches!(self.state, TypeState::Handled | TypeState::NoWorker)
    }

    /// The time for which its events have waited for a missing handler.
    pub fn waiting_time(&self) -> Duration {
        Duration::from_millis(self.waiting_ms.unwrap_or(0))
    }
}

impl EventTypes {
    /// Whether the service stores no events of this type.
    pub(super) fn is_unwanted(&self, name: &[u8]) -> bool {
        self.are_named && self.all.iter().any(|known| known.name.as_bytes() == name && !known.is_expected())
    }

    pub(super) fn is_catching_up(&self) -> bool {
        self.all.iter().any(|event_type| event_type.is_catching_up)
    }

    pub(super) async fn read(database: &Database<'_>, limit: u32) -> Result<Self> {
        let types = database.sql(
            "SELECT json_build_object('name', name, 'state', state, 'isCatchingUp', catching_up_since IS NOT NULL,
                'setAside', CASE WHEN is_set_aside THEN greatest(skipped, 0) ELSE 0 END,
                'ignored', CASE WHEN is_set_aside THEN 0 ELSE greatest(skipped, 0) END,
                'setAsideMs', CASE WHEN is_set_aside THEN abs(extract(epoch FROM now() - first_skipped_at) * 1000)::bigint END,
                'pausedForMs', CASE WHEN paused_until > now() THEN (extract(epoch FROM paused_until - now()) * 1000)::bigint END,
                'waitingKeys', waiting.keys, 'waitingMs', abs(extract(epoch FROM now() - waiting.since) * 1000)::bigint)
             FROM {table_types}, LATERAL (SELECT {is_set_aside} AS is_set_aside) s,
                LATERAL (SELECT CASE WHEN is_given_up THEN 'ignored-by-command'
                    WHEN requested_at IS NULL THEN CASE WHEN is_set_aside OR skipped = 0 THEN 'no-handler' ELSE 'ignored' END
                    WHEN requested_at <= (SELECT requested_at FROM {table_workers}) - interval '1 minute' THEN 'handler-missing'
                    WHEN (SELECT requested_at FROM {table_workers}) <= now() - {running_time} THEN 'no-worker'
                    ELSE 'handled' END AS state) t,
                LATERAL (SELECT count(*) AS keys, min(received_at) AS since FROM (SELECT e.received_at FROM {table} e
                    WHERE state = 'handler-missing' AND e.ready_at IS NOT NULL AND {indexed_type} = name LIMIT {keys_max}) e) waiting
             WHERE name <> '' OR skipped > 0
             ORDER BY catching_up_since IS NULL, requested_at IS NULL, is_set_aside IS NOT TRUE, skipped DESC, name",
        ).replace("{keys_max}", &WAITING_KEYS_MAX.to_string());
        let (requests, workers) = (database.name("_workers"), workers::query(database));
        let query = format!(
            "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off;
             SELECT json_build_object('are_named', EXISTS (TABLE {requests}), 'workers', ({workers}),
                'all', ARRAY({types} LIMIT {limit}))"
        );
        database.value(&query).await
    }
}

/// Reads all event types.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn event_types(config: &SubscriptionConfig) -> Result<EventTypes> {
    EventTypes::read(&Database::open(config).await?, TYPES_MAX).await
}

/// Gives event types up until a worker requests them, and returns the number of waiting events that it has deleted.
///
/// # Errors
/// If the database or its tables cannot be used, or a running worker requests one of the types.
pub async fn ignore(config: &SubscriptionConfig, names: &[String]) -> Result<u64> {
    let database = Database::open(config).await?;
    database.bulk_value(&format!("SELECT {}({})", database.name("_ignore"), text_array(names))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_type_whose_events_are_not_stored_is_unwanted() {
        let types = |are_named, state| {
            let event_type = EventType { name: "Refunded".to_owned(), state, ..EventType::default() };
            EventTypes { all: vec![event_type], are_named, ..EventTypes::default() }
        };
        assert!(types(true, TypeState::NoHandler).is_unwanted(b"Refunded"));
        assert!(!types(true, TypeState::NoHandler).is_unwanted(b"Placed"));
        assert!(!types(true, TypeState::HandlerMissing).is_unwanted(b"Refunded"));
        assert!(!types(false, TypeState::IgnoredByCommand).is_unwanted(b"Refunded"));
    }
}
