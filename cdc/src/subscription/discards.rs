//! Lists the events that a handler or an operator has discarded, until they are redelivered or forgotten.

use std::time::Instant;

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use crate::paging::{Page, PageRequest, Pager};
use crate::postgres::quoting::literal;
use crate::shortened;

/// The fields of a [`DiscardedEvent`], for a row `e` of the skipped events.
const FIELDS: &str = r#"e.discard -> 'id' AS id, e.discard -> 'type' AS type, e.discard -> 'key' AS key, e.discard -> 'topic' AS topic,
    e.discard -> 'partition' AS partition, e.discard -> 'offset' AS offset, e.discard -> 'reason' AS reason,
    (extract(epoch FROM {skip_time}) * 1000)::bigint AS "discardedAtMs""#;
/// The order of the index. The events of one discard have the same time.
const NEWEST_FIRST: &str = "ORDER BY {skip_time} DESC, variant DESC, fingerprint DESC";

/// The discarded events that a subscription remembers.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Discards {
    /// The number of events.
    pub discarded: u64,
    /// The latest ones, beginning with the newest.
    pub discarded_events: Vec<DiscardedEvent>,
}

/// A discarded event. Its texts are users' data, and end with an ellipsis if they are shortened.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DiscardedEvent {
    /// The event's id.
    #[serde(deserialize_with = "shortened::name")]
    pub id: Option<String>,
    /// The event's type, or its topic if it has none.
    #[serde(rename = "type", deserialize_with = "shortened::required_name")]
    pub event_type: String,
    /// The record's key.
    #[serde(deserialize_with = "shortened::name")]
    pub key: Option<String>,
    /// The record's topic.
    pub topic: String,
    /// The record's partition.
    pub partition: Option<i32>,
    /// The record's offset.
    pub offset: Option<i64>,
    /// The reason that the handler has given.
    #[serde(deserialize_with = "shortened::message")]
    pub reason: Option<String>,
    /// The Unix time of the discard, in milliseconds.
    pub discarded_at_ms: i64,
}

/// Counts the discarded events, and lists at most `limit` of them.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn discards(config: &SubscriptionConfig, limit: u32) -> Result<Discards> {
    let database = Database::open(config).await?;
    let rows = "{table_skipped} e WHERE discard IS NOT NULL";
    let query = format!(
        "SELECT json_build_object('discarded', (SELECT count(*) FROM {rows}), 'discardedEvents', ARRAY(
            SELECT to_json(r) FROM (SELECT {FIELDS} FROM {rows} {NEWEST_FIRST} LIMIT {limit}) r))"
    );
    database.value(&database.sql(&query)).await
}

/// Reads a page of the discarded events whose topics are shown, the newest first.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn discarded_events(
    config: &SubscriptionConfig,
    request: &PageRequest,
    shows_topic: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Page<DiscardedEvent>> {
    let database = Database::open(config).await?;
    let (table, is_match) = (database.name("_skipped"), condition(&request.search));
    let time = database.sql("{skip_time}");
    let newest_first = database.sql(NEWEST_FIRST);
    let fields = database.sql(FIELDS);
    let mut pager = Pager::<DiscardedEvent>::new(request);
    loop {
        let is_later = pager.after().map_or("true".to_owned(), |cursor| {
            format!("({time}, variant, fingerprint) < ({})", cursor.literals().join(", "))
        });
        let rows = format!("SELECT * FROM {table} WHERE discard IS NOT NULL AND {is_later} {newest_first}");
        let cursor = format!("to_json({time}) #>> '{{}}', e.variant, e.fingerprint");
        let found = database.value(&pager.statements(&rows, &cursor, &is_match, &fields)).await?;
        if pager.add(found, |event| shows_topic(&event.topic), Instant::now()) {
            return Ok(pager.into_page());
        }
    }
}

/// Whether a row `e` matches a search. Only the beginning of a long key or id is stored.
fn condition(search: &str) -> String {
    if search.is_empty() {
        return "true".to_owned();
    }
    let stored = |text: &str| format!("left({}, {})", literal(text), shortened::NAME_CHARACTERS_MAX + 1);
    let (text, json_string) = (stored(search), stored(&serde_json::json!(search).to_string()));
    let event_type = literal(search);
    format!(
        "(e.discard ->> 'key' IN ({text}, {json_string}) OR e.discard ->> 'id' = {text} OR e.discard ->> 'type' = {event_type})"
    )
}
