//! An operator's retry and discard of waiting events. The command line, the console and the test helpers share them.

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::fate::RecordPosition;
use super::handlers::Holder;
use super::queue::{FIELDS, QueuedEvent};
use super::schema::TYPE_NAME;
use crate::postgres::quoting::literal;

const DISCARD_REASON: &str = "an operator has discarded it";

/// The events to retry or discard.
#[derive(Debug, Clone)]
pub enum Selection {
    /// The events with these values of `seq`, even if they have not failed.
    Events(Vec<i64>),
    /// The event with this `seq`, if it comes from this record. A restore of the tables gives numbers to other events.
    Record(i64, RecordPosition),
    /// The failing and postponed events with this key.
    Key(String),
    /// Those events, and the events that wait for them.
    KeyWithBacklog(String),
    /// All failing events.
    Failing,
    /// The postponed events and the paused types.
    Postponed {
        /// Only this type, or the events without a type in this topic.
        event_type: Option<String>,
        /// Only the events with this key, and their types.
        key: Option<String>,
    },
}

/// The result of a retry or discard.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Affected {
    /// The number of events.
    pub count: u64,
    /// The first of them.
    pub events: Vec<QueuedEvent>,
    /// The types whose pause has been ended.
    #[serde(default)]
    pub resumed_types: Vec<String>,
    /// A session that holds a selected event, which was skipped.
    #[serde(skip)]
    pub holder: Option<Holder>,
}

/// The topics of the selected events.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn topics_of(config: &SubscriptionConfig, selection: &Selection) -> Result<Vec<String>> {
    let database = Database::open(config).await?;
    let (table, condition) = (database.name(""), condition(&database, selection));
    database.value(&format!("SELECT to_json(ARRAY(SELECT DISTINCT topic FROM {table} e WHERE {condition}))")).await
}

/// Ends the backoff or the postponement of events, wakes the workers, and lists at most `limit` of the events. It skips those
/// that a handler has taken. Only [`Selection::Postponed`] ends the pauses of types.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn retry(config: &SubscriptionConfig, selection: &Selection, limit: u32) -> Result<Affected> {
    let database = Database::open(config).await?;
    let resumed_types = match selection {
        Selection::Postponed { event_type, key } => {
            end_pauses(&database, event_type.as_deref(), key.as_deref()).await?
        }
        _ => Vec::new(),
    };
    let (table, condition) = (database.name(""), condition(&database, selection));
    let [fields, never, is_postponed] = [FIELDS, "{never}", "{is_postponed}"].map(|it| database.sql(it));
    let free = format!(
        "SELECT seq FROM {table} e WHERE {condition} AND retry_at IS DISTINCT FROM {never} FOR UPDATE SKIP LOCKED"
    );
    // A failing event goes to the front of the retries. A postponed one begins to wait now, so that it does not look stuck.
    let update = format!(
        "WITH changed AS (UPDATE {table} e SET retry_at = CASE WHEN {is_postponed} THEN now() ELSE 'epoch' END
            WHERE seq = ANY (ARRAY({free})) RETURNING {fields})"
    );
    Ok(Affected { resumed_types, ..change(&database, &condition, &update, limit).await? })
}

/// Deletes events, which releases their keys, and lists at most `limit` of them. Their records stay in the topic.
///
/// # Errors
/// As [`retry`], or if a handler holds one of the events for ten seconds.
pub async fn discard(config: &SubscriptionConfig, selection: &Selection, limit: u32) -> Result<Affected> {
    let database = Database::open(config).await?;
    let (condition, reason) = (condition(&database, selection), literal(DISCARD_REASON));
    let [table, function, fields] = ["{table}", "{table_discard}", FIELDS].map(|it| database.sql(it));
    // A take locks a key's events in this order too.
    let delete = format!(
        "WITH chosen AS MATERIALIZED (SELECT {fields} FROM {table} e WHERE {condition} ORDER BY seq FOR UPDATE),
         changed AS MATERIALIZED (
            SELECT * FROM chosen WHERE (seq IN (SELECT {function}(ARRAY(SELECT seq FROM chosen), {reason}))) IS TRUE)"
    );
    change(&database, &condition, &delete, limit).await
}

/// The selection as a condition for a row `e`.
fn condition(database: &Database<'_>, selection: &Selection) -> String {
    let [is_failing, is_postponed] = ["{is_failing}", "{is_postponed}"].map(|it| database.sql(it));
    let holds_up =
        |key: &str| format!("e.retry_at IS NOT NULL AND ({is_failing} OR {is_postponed}) AND key = {}", literal(key));
    match selection {
        Selection::Events(numbers) => format!("seq = ANY (ARRAY{numbers:?}::bigint[])"),
        Selection::Record(seq, record) => format!("seq = {seq} AND {}", record.condition()),
        Selection::Key(key) => holds_up(key),
        Selection::KeyWithBacklog(key) => {
            format!("lane IN (SELECT lane FROM {} e WHERE {})", database.name(""), holds_up(key))
        }
        Selection::Failing => is_failing,
        Selection::Postponed { event_type, key } => {
            format!(
                "{is_postponed} AND {} AND {}",
                equals(TYPE_NAME, event_type.as_deref()),
                equals("key", key.as_deref())
            )
        }
    }
}

/// A condition that always holds if there is no value.
fn equals(expression: &str, value: Option<&str>) -> String {
    value.map_or("true".to_owned(), |value| format!("{expression} = {}", literal(value)))
}

/// Returns the types whose pause it has ended. With a key, those are the types of the key's events.
async fn end_pauses(database: &Database<'_>, event_type: Option<&str>, key: Option<&str>) -> Result<Vec<String>> {
    let [table, types, lock] = ["{table}", "{table_types}", "{lock}"].map(|it| database.sql(it));
    let has_key = key.map_or("true".to_owned(), |key| {
        format!("name IN (SELECT {TYPE_NAME} FROM {table} e WHERE key = {})", literal(key))
    });
    // The lock prevents a deadlock with a delivery or a request, which also update several types.
    let statements = format!(
        "SELECT {lock};
         WITH resumed AS (UPDATE {types} SET paused_until = now() WHERE paused_until > now() AND {} AND {has_key} RETURNING name)
         SELECT to_json(ARRAY(SELECT name FROM resumed ORDER BY name))",
        equals("name", event_type)
    );
    database.value(&statements).await
}

/// `statements` end with a WITH clause, in which `changed` has the [`FIELDS`] of the affected events.
async fn change(database: &Database<'_>, condition: &str, statements: &str, limit: u32) -> Result<Affected> {
    let statements = format!(
        "SELECT pg_notify({}, '');
         {statements}
         SELECT json_build_object('count', (SELECT count(*) FROM changed),
            'events', ARRAY(SELECT to_json(c) FROM changed c ORDER BY seq LIMIT {limit}))",
        literal(&database.config.table.name)
    );
    let changed = database.bulk_value(&statements).await;
    match (changed, Holder::find(database, Some(condition)).await.unwrap_or_default()) {
        (Err(error), Some(holder)) => Err(SubscriptionError::Unavailable(format!("{error}: {holder}"))),
        (changed, holder) => Ok(Affected { holder, ..changed? }),
    }
}
