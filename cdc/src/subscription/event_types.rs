//! The event types of a subscription: those that its workers request, and those that are set aside or ignored.
//!
//! The rules are in `types.sql`, so that they apply while pillion is down and go back with the service's data.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use super::schema::SET_ASIDE_MAX;
use crate::postgres::quoting::literal;

/// The most types that a running subscription keeps in memory.
pub(super) const WATCHED_TYPES_MAX: u32 = 300;
/// The most types that the table can have.
const TYPES_MAX: u32 = 3001;

/// A subscription's event types at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct EventTypes {
    /// The types that have been requested come first, and then those with the most events.
    pub all: Vec<EventType>,
    /// Whether events without a handler are being set aside. That needs running workers, none of which takes every type.
    pub is_sorting: bool,
    /// Whether a worker has just taken events of every type, although another has requested types within the last day.
    pub has_mixed_workers: bool,
}

/// One event type in one subscription.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EventType {
    /// The type, or the topic of events without one. It is users' data. The empty name counts all types that have no row.
    pub name: String,
    /// The service's treatment of its events.
    pub state: TypeState,
    /// The number of its events that wait for a worker to request the type.
    pub set_aside: u64,
    /// The time for which it has had such events.
    pub set_aside_ms: Option<u64>,
    /// The number of its events that were ignored within `deduplicate.retention.ms`, and not redelivered.
    pub ignored: u64,
}

/// A service's treatment of an event type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TypeState {
    /// A worker requests it, or did so until all workers stopped.
    Handled,
    /// A worker has requested it before, but the running ones do not. Its events are kept.
    HandlerMissing,
    /// No worker has ever requested it. Its events are kept for four days.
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
            Self::HandlerMissing => "handler missing",
            Self::NoHandler => "no handler",
            Self::Ignored => "ignored",
            Self::IgnoredByCommand => "ignored by command",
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
        matches!(self.state, TypeState::Handled | TypeState::HandlerMissing)
    }

    /// The time for which its events have been set aside.
    pub fn set_aside_time(&self) -> Duration {
        Duration::from_millis(self.set_aside_ms.unwrap_or(0))
    }
}

impl EventTypes {
    /// The type that has so many events set aside that the delivery must wait.
    pub fn at_limit(&self, pending_max: u64) -> Option<&EventType> {
        self.all.iter().find(|event_type| event_type.set_aside >= SET_ASIDE_MAX.max(pending_max))
    }

    /// Whether no worker waits for events of this type.
    pub(super) fn is_unwanted(&self, name: &[u8]) -> bool {
        let has_no_worker = |known: &EventType| known.name.as_bytes() == name && known.state != TypeState::Handled;
        self.is_sorting && self.all.iter().any(has_no_worker)
    }

    /// Whether events may be due to return or to be ignored. Each request moves them too, but a worker that takes every
    /// type makes no request.
    fn needs_sorting(&self) -> bool {
        let is_due = |event_type: &EventType| {
            !self.is_sorting || event_type.state == TypeState::Handled || event_type.set_aside >= SET_ASIDE_MAX
        };
        self.all.iter().any(|event_type| event_type.set_aside > 0 && is_due(event_type))
    }

    /// Reads the types, and first moves the events that are due.
    pub(super) async fn maintain(database: &Database<'_>) -> Result<Self> {
        let types = Self::read(database, WATCHED_TYPES_MAX).await?;
        if !types.needs_sorting() {
            return Ok(types);
        }
        database.value::<bool>(&format!("SELECT to_json({}())", database.name("_sort"))).await?;
        Self::read(database, WATCHED_TYPES_MAX).await
    }

    async fn read(database: &Database<'_>, limit: u32) -> Result<Self> {
        let [types, workers, wanted, take_time] =
            ["_types", "_workers", "_wanted", "_take_time"].map(|suffix| database.name(suffix));
        let query = format!(
            "SELECT json_build_object('is_sorting', {wanted}() IS NOT NULL,
                'has_mixed_workers', EXISTS (SELECT FROM {workers}, {take_time} WHERE requested_at > now() - interval '1 day'
                    AND to_timestamp(last_value) > now() - interval '30 seconds'
                    AND to_timestamp(last_value) >= requested_at - interval '15 seconds'),
                'all', ARRAY(
                SELECT json_build_object('name', name, 'setAside', set_aside, 'ignored', greatest(ignored, 0),
                    'setAsideMs', abs(extract(epoch FROM now() - set_aside_since) * 1000)::bigint,
                    'state', CASE WHEN ignored_by = 'command' THEN 'ignored-by-command' WHEN ignored_by = 'limit' THEN 'ignored'
                        WHEN requested_at IS NULL THEN 'no-handler'
                        WHEN requested_at <= (SELECT requested_at FROM {workers}) - interval '1 minute' THEN 'handler-missing'
                        ELSE 'handled' END)
                FROM {types} WHERE name <> '' OR set_aside + ignored > 0
                ORDER BY requested_at IS NULL, set_aside DESC, ignored DESC, name LIMIT {limit}))"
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

/// Ignores event types until a worker requests them, and returns the number of waiting events that it has deleted.
///
/// # Errors
/// If the database or its tables cannot be used, or a running worker requests one of the types.
pub async fn ignore(config: &SubscriptionConfig, names: &[String]) -> Result<u64> {
    let database = Database::open(config).await?;
    let names = Vec::from_iter(names.iter().map(|name| literal(name))).join(", ");
    database.value(&format!("SELECT {}(ARRAY[{names}]::text[])", database.name("_ignore"))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn types(is_sorting: bool, state: TypeState, set_aside: u64) -> EventTypes {
        let event_type = EventType { name: "Refunded".to_owned(), state, set_aside, set_aside_ms: None, ignored: 0 };
        EventTypes { all: vec![event_type], is_sorting, has_mixed_workers: false }
    }

    #[test]
    fn only_a_known_type_without_a_worker_is_unwanted() {
        assert!(types(true, TypeState::NoHandler, 1).is_unwanted(b"Refunded"));
        assert!(!types(true, TypeState::NoHandler, 1).is_unwanted(b"Placed"));
        assert!(!types(true, TypeState::Handled, 0).is_unwanted(b"Refunded"));
        assert!(!types(false, TypeState::Ignored, 0).is_unwanted(b"Refunded"));
    }

    #[test]
    fn pillion_sorts_only_if_events_may_return_or_have_reached_the_limit() {
        assert!(!types(true, TypeState::NoHandler, 5).needs_sorting());
        assert!(!types(false, TypeState::Handled, 0).needs_sorting());
        assert!(types(true, TypeState::Handled, 5).needs_sorting());
        assert!(types(false, TypeState::NoHandler, 5).needs_sorting());
        assert!(types(true, TypeState::NoHandler, SET_ASIDE_MAX).needs_sorting());
    }

    #[test]
    fn a_larger_table_raises_the_limit_of_the_events_that_are_set_aside() {
        let full = types(true, TypeState::HandlerMissing, SET_ASIDE_MAX);
        assert!(full.at_limit(10_000).is_some());
        assert!(full.at_limit(SET_ASIDE_MAX + 1).is_none());
    }
}
