//! Lists a running connector's scheduled events, for the console.

use std::collections::BTreeSet;
use std::time::Instant;

use pillion_trace_context::causes;
use serde::{Deserialize, Serialize};

use crate::config::ConnectorConfig;
use crate::handle::Connector;
use crate::paging::{Cursor, Page, PageRequest, Pager};
use crate::postgres::profile::LOOKUP;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, Control, TableName, ask};
use crate::router::TopicRoute;
use crate::shortened;

/// The fields of a [`Timer`], for a row `e` of [`rows`]. Its topic is still the value by which it will be routed.
const FIELDS: &str = r#"e.table_name AS "table", e.seq, left(e.id, 201) AS id, left(e.key, 201) AS key, left(e.type, 201) AS type,
    left(e.route, 1000) AS topic, left(e.error, 2000) AS error,
    (extract(epoch FROM greatest(least(e.deliver_at, '9999-01-01'), 'epoch')) * 1000)::int8 AS "dueMs""#;
/// A rejected event has no time in its cursor.
const CURSOR: &str = "CASE WHEN e.error IS NULL THEN to_json(e.deliver_at) #>> '{}' ELSE '' END, e.seq, e.table_index";

/// A scheduled event without its payload. Its texts are users' data, and end with an ellipsis if they are shortened.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Timer {
    /// The table that holds it.
    pub table: String,
    /// Its number in that table.
    pub seq: i64,
    /// The event's id.
    #[serde(deserialize_with = "shortened::name")]
    pub id: Option<String>,
    /// The event's key.
    #[serde(deserialize_with = "shortened::name")]
    pub key: Option<String>,
    /// The event's type.
    #[serde(rename = "type", deserialize_with = "shortened::name")]
    pub event_type: Option<String>,
    /// The topic that it will be routed to, if that is known and valid.
    pub topic: Option<String>,
    /// The time at which it is due, in milliseconds since the Unix epoch.
    pub due_ms: i64,
    /// The reason why the outbox has rejected it.
    #[serde(deserialize_with = "shortened::message")]
    pub error: Option<String>,
}

/// Reads a page of the events whose topics are shown. The rejected ones come first, and then the others as they are due.
///
/// A search for an existing key lists that key's events, which an index finds in a table of any size. Any other text is
/// compared with the ids and types.
///
/// # Errors
/// If a table cannot be read.
pub async fn timers(
    connector: &Connector,
    request: &PageRequest,
    shows_topic: &(dyn Fn(Option<&str>) -> bool + Sync),
) -> Result<Page<Timer>, String> {
    let mut pager = Pager::<Timer>::new(request);
    let route = TopicRoute::new(&connector.router.topic_regex, &connector.router.topic_replacement).map_err(reason)?;
    let topic_of = |timer: &Timer| Some(route.topic(timer.topic.as_deref()?).ok()?.to_string());
    let control = Control::connect(&connector.postgres).await.map_err(reason)?;
    let sources = sources(control.client(), connector).await?;
    if sources.is_empty() {
        return Ok(Page { events: Vec::new(), resume: None });
    }

    let text = literal(&request.search);
    // OFFSET keeps the query on the index of the keys, although another index has the wanted order.
    let of_key =
        Vec::from_iter(sources.iter().map(|all| format!("SELECT * FROM ({all}) e WHERE key = {text} OFFSET 0")));
    let (sources, is_match) = if request.search.is_empty() {
        (sources, "true".to_owned())
    } else if has_rows(control.client(), &of_key).await? {
        (of_key, "true".to_owned())
    } else {
        (sources, format!("{text} IN (e.id, e.type)"))
    };
    loop {
        let rows = rows(&sources, pager.after(), pager.window_rows());
        let result =
            ask(control.client(), &pager.statements(&rows, CURSOR, &is_match, FIELDS)).await.map_err(reason)?;
        let found = serde_json::from_str(result.last().and_then(|row| row.get(0)).unwrap_or("[]")).map_err(reason)?;
        if pager.add(found, |timer| shows_topic(topic_of(timer).as_deref()), Instant::now()) {
            break;
        }
    }
    let mut page = pager.into_page();
    for (_, timer) in &mut page.events {
        timer.topic = topic_of(timer);
    }
    Ok(page)
}

/// A query for each of the connector's tables. They all have the same columns.
async fn sources(client: &Client, connector: &Connector) -> Result<Vec<String>, String> {
    let mut sources = Vec::new();
    for status in connector.status.schedule_tables().iter().filter(|status| !super::unconfigured::is_refused(status)) {
        if !connector.schedule.is_optional || exists(client, &status.table).await? {
            sources.push(source(connector, &status.table, sources.len()));
        }
    }
    Ok(sources)
}

async fn exists(client: &Client, table: &TableName) -> Result<bool, String> {
    let query = format!("SELECT 1 WHERE to_regclass({}) IS NOT NULL", literal(&table.quoted()));
    Ok(!ask(client, &query).await.map_err(reason)?.is_empty())
}

fn source(config: &ConnectorConfig, table: &TableName, index: usize) -> String {
    let router = &config.router;
    let columns = [&router.event_id, &router.event_key, &router.event_type, &router.route_by];
    let columns = columns.map(|column| identifier(if column.is_empty() { "?" } else { column }));
    // The name of a column that the table lacks refers to the outer query's null.
    let nulls = BTreeSet::from_iter(columns.iter().map(|column| format!("NULL AS {column}")));
    let [id, key, event_type, route_by] = columns;
    format!(
        "SELECT found.* FROM (SELECT {}) absent, LATERAL (
            SELECT {}::text AS table_name, {index} AS table_index, seq, deliver_at, error, {id}::text AS id, {key}::text AS key,
                {event_type}::text AS type, {route_by}::text AS route FROM {}) found",
        Vec::from_iter(nulls).join(", "),
        literal(&table.to_string()),
        table.quoted()
    )
}

async fn has_rows(client: &Client, sources: &[String]) -> Result<bool, String> {
    let all = sources.join(") UNION ALL (");
    let query = format!("{LOOKUP} SET LOCAL enable_seqscan = off; SELECT 1 FROM (({all})) e LIMIT 1");
    Ok(!ask(client, &query).await.map_err(reason)?.is_empty())
}

/// A query for the events after a cursor. Each table's rejected and waiting events are read in the order of their own index.
fn rows(sources: &[String], after: Option<&Cursor>, limit: usize) -> String {
    let (is_later_rejected, is_later_waiting) = match after.map(Cursor::literals) {
        None => ("true".to_owned(), "true".to_owned()),
        Some([time, seq, index]) if time == literal("") => {
            (format!("(seq, table_index) > ({seq}, {index})"), "true".to_owned())
        }
        Some([time, seq, index]) => {
            ("false".to_owned(), format!("(deliver_at, seq, table_index) > ({time}, {seq}, {index})"))
        }
    };
    let parts = sources.iter().map(|source| {
        let select = format!("SELECT * FROM ({source}) e");
        format!(
            "({select} WHERE error IS NOT NULL AND {is_later_rejected} ORDER BY seq LIMIT {limit}) UNION ALL
             ({select} WHERE error IS NULL AND {is_later_waiting} ORDER BY deliver_at, seq LIMIT {limit})"
        )
    });
    format!(
        "SELECT * FROM ({}) e ORDER BY CASE WHEN error IS NULL THEN deliver_at END NULLS FIRST, seq, table_index",
        Vec::from_iter(parts).join(" UNION ALL ")
    )
}

fn reason(error: impl std::error::Error) -> String {
    causes::text(&error)
}
