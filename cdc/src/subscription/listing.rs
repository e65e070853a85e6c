//! Lists the events that wait in a subscription's table, for the console.

use std::time::Instant;

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use super::queue::{FIELDS, KEY_BACKLOG, QueuedEvent};
use super::schema::TYPE_NAME;
use crate::paging::{Page, PageRequest, Pager};
use crate::postgres::quoting::literal;

/// The field `blocked_by` of a [`PendingEvent`], for a row `e`. It has placeholders.
const BLOCKED_BY: &str = r#"(SELECT (SELECT CASE WHEN {is_failing} THEN e.seq END FROM {table} e
        WHERE e.lane = later.lane AND +e.seq < later.seq ORDER BY +e.seq LIMIT 1)
    FROM (SELECT e.lane, e.seq) later) AS "blockedBy""#;

/// The events of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listed {
    /// All events in the table. Their `backlog` is not counted.
    Pending,
    /// The events whose last attempt has failed.
    Failing,
}

/// An event in the table, which may be failing.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PendingEvent {
    /// The event.
    #[serde(flatten)]
    pub event: QueuedEvent,
    /// The `seq` of an earlier event with its key that is failing.
    pub blocked_by: Option<i64>,
}

/// Reads a page of the events whose topics are shown, the oldest first.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn pending_events(
    config: &SubscriptionConfig,
    listed: Listed,
    request: &PageRequest,
    shows_topic: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Page<PendingEvent>> {
    let database = Database::open(config).await?;
    let (table, is_match) = (database.name(""), condition(&request.search));
    let (is_listed, order, own_field) = match listed {
        Listed::Pending => ("true".to_owned(), "e.seq", BLOCKED_BY),
        // `+seq` keeps the query on the index of the retries, which has few of a large table's events.
        Listed::Failing => (format!("{} AND {is_match}", database.sql("{is_failing}")), "+e.seq", KEY_BACKLOG),
    };
    let fields = database.sql(&format!("{FIELDS}, {own_field}"));
    let mut pager = Pager::<PendingEvent>::new(request);
    loop {
        let is_later = pager.after().map_or("true".to_owned(), |cursor| format!("{order} > {}", cursor.literals()[0]));
        let rows = format!("SELECT * FROM {table} e WHERE {is_listed} AND {is_later} ORDER BY {order}");
        let found = database.value(&pager.statements(&rows, "e.seq, '', ''", &is_match, &fields)).await?;
        if pager.add(found, |pending| shows_topic(&pending.event.topic), Instant::now()) {
            return Ok(pager.into_page());
        }
    }
}

/// Whether a row `e` matches a search. Its key may also be a JSON string.
fn condition(search: &str) -> String {
    if search.is_empty() {
        return "true".to_owned();
    }
    let (text, json_string) = (literal(search), literal(&serde_json::json!(search).to_string()));
    format!("(e.key IN ({text}, {json_string}) OR e.id = {text} OR {TYPE_NAME} = {text})")
}
