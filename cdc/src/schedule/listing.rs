//! Lists a running connector's scheduled events, for the console.

use std::collections::BTreeSet;

use pillion_trace_context::causes;
use serde::{Deserialize, Serialize};

use crate::config::ConnectorConfig;
use crate::handle::Connector;
use crate::postgres::profile::LOOKUP;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, Control, TableName, ask};
use crate::router::TopicRoute;

/// A scheduled event without its payload. Its texts are users' data, and are shortened.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Timer {
    /// The table that holds it.
    pub table: String,
    /// Its number in that table.
    pub seq: i64,
    /// The event's id.
    pub id: Option<String>,
    /// The event's key.
    pub key: Option<String>,
    /// The event's type.
    #[serde(rename = "type")]
    pub event_type: Option<String>,
    /// The topic that it will be routed to, if that is known and valid.
    pub topic: Option<String>,
    /// The time at which it is due, in milliseconds since the Unix epoch.
    pub due_ms: i64,
    /// The reason why the outbox has rejected it.
    pub error: Option<String>,
}

/// The `limit` events that are due first. Unless `key` is empty, only the events with exactly that key are listed, which
/// an index finds in a table of any size.
///
/// # Errors
/// If a table cannot be read.
pub async fn timers(connector: &Connector, key: &str, limit: usize) -> Result<Vec<Timer>, String> {
    let tables = connector.status.schedule_tables();
    if tables.is_empty() {
        return Ok(Vec::new());
    }
    let route = TopicRoute::new(&connector.router.topic_regex, &connector.router.topic_replacement).map_err(reason)?;
    let control = Control::connect(&connector.postgres).await.map_err(reason)?;
    let mut timers = Vec::new();
    for status in tables.into_iter().filter(|status| !super::unconfigured::is_refused(status)) {
        if connector.schedule.is_optional && !exists(control.client(), &status.table).await? {
            continue;
        }
        for row in ask(control.client(), &query(connector, &status.table, key, limit)).await.map_err(reason)? {
            let mut timer: Timer = serde_json::from_str(row.get(0).unwrap_or_default()).map_err(reason)?;
            timer.topic = timer.topic.and_then(|value| Some(route.topic(&value).ok()?.to_string()));
            timers.push(timer);
        }
        timers.sort_by_key(|timer| (timer.due_ms, timer.seq));
        timers.truncate(limit);
    }
    Ok(timers)
}

async fn exists(client: &Client, table: &TableName) -> Result<bool, String> {
    let query = format!("SELECT 1 WHERE to_regclass({}) IS NOT NULL", literal(&table.quoted()));
    Ok(!ask(client, &query).await.map_err(reason)?.is_empty())
}

fn query(config: &ConnectorConfig, table: &TableName, wanted_key: &str, limit: usize) -> String {
    let router = &config.router;
    let columns = [&router.event_id, &router.event_key, &router.event_type, &router.route_by];
    let columns = columns.map(|column| identifier(if column.is_empty() { "?" } else { column }));
    // The name of a column that the table lacks refers to the outer query's null.
    let nulls = BTreeSet::from_iter(columns.iter().map(|column| format!("NULL AS {column}")));
    let [id, key, event_type, route_by] = columns;
    let is_match =
        if wanted_key.is_empty() { "true".to_owned() } else { format!("{key}::text = {}", literal(wanted_key)) };
    let select = format!(
        r#"SELECT {} AS "table", seq, left({id}::text, 200) AS id, left({key}::text, 200) AS key,
            left({event_type}::text, 200) AS type, left({route_by}::text, 1000) AS topic, left(error, 2000) AS error,
            (extract(epoch FROM deliver_at) * 1000)::int8 AS "dueMs" FROM {} WHERE {is_match}"#,
        literal(&table.to_string()),
        table.quoted()
    );
    // Each half is read in the order of its own partial index.
    format!(
        r#"{LOOKUP} SELECT to_json(found.*) FROM (SELECT {}) absent, LATERAL (
            ({select} AND error IS NULL ORDER BY deliver_at, seq LIMIT {limit}) UNION ALL
            ({select} AND error IS NOT NULL ORDER BY seq LIMIT {limit})) found
        ORDER BY found."dueMs", found.seq LIMIT {limit}"#,
        Vec::from_iter(nulls).join(", ")
    )
}

fn reason(error: impl std::error::Error) -> String {
    causes::text(&error)
}
