//! Finds the rows of a key, an event id or a trace id in an outbox and among its scheduled events.

use serde::Deserialize;

use crate::catalog::{Catalog, Selector};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Control, TableName, ask};

/// The columns may have no index, so the server ends a long scan.
pub(crate) const TIMEOUT: &str = "SET LOCAL statement_timeout = '3s'; SET LOCAL jit = off;";

/// The subject of a lookup.
#[derive(Debug, Clone, Copy)]
pub struct Term<'a> {
    /// A key, an event id or a trace id.
    pub text: &'a str,
    /// Another spelling of it as a key.
    pub key: &'a str,
    /// The most rows to return.
    pub limit: usize,
}

/// An event in a table. Its texts are users' data, and are shortened.
#[derive(Debug, Deserialize)]
pub struct Row {
    /// The table, or a received event's topic.
    pub source: String,
    /// The due time, or a received event's timestamp.
    pub timestamp_ms: Option<i64>,
    /// The event's key.
    pub key: Option<String>,
    /// The event's id.
    pub id: Option<String>,
    /// The event's type.
    pub event_type: Option<String>,
    /// The id in its W3C trace context.
    pub trace_id: Option<String>,
    /// The event's payload.
    pub payload: Option<String>,
    /// The last failure.
    pub error: Option<String>,
}

/// The matching rows of `schedule.table`, or else of the default table if that exists, by due time.
///
/// # Errors
/// If the table cannot be read.
pub async fn scheduled_rows(config: &ConnectorConfig, term: Term<'_>) -> Result<Vec<Row>, String> {
    let control = Control::connect(&config.postgres).await.map_err(reason)?;
    let default = TableName { schema: "public".into(), name: "scheduled_events".into() };
    let exists = format!("SELECT 1 WHERE to_regclass({}) IS NOT NULL", literal(&default.quoted()));
    let table = match &config.kafka.schedule.table {
        Some(table) => table,
        None if ask(control.client(), &exists).await.map_err(reason)?.is_empty() => return Ok(Vec::new()),
        None => &default,
    };
    let fields = format!(", {}", time_and_error("deliver_at"));
    select(&control, config, table, term, &fields, "ORDER BY deliver_at, seq").await
}

/// The matching rows of the outboxes, except those with the ids in `published`.
///
/// # Errors
/// If a table cannot be read.
pub async fn outbox_rows(config: &ConnectorConfig, term: Term<'_>, published: &[String]) -> Result<Vec<Row>, String> {
    let control = Control::connect(&config.postgres).await.map_err(reason)?;
    let catalog = Catalog::load(control.client(), &mut Selector::new(&config.tables), &config.publication).await;
    let ids = published.iter().map(|id| literal(id)).collect::<Vec<_>>().join(", ");
    let unpublished = format!("AND {}::text <> ALL (ARRAY[{ids}]::text[])", identifier(&config.router.event_id));
    let mut rows = Vec::new();
    for table in catalog.map_err(reason)?.tables {
        let term = Term { limit: term.limit - rows.len(), ..term };
        rows.extend(select(&control, config, table.name(), term, "", &unpublished).await?);
    }
    Ok(rows)
}

impl Term<'_> {
    /// The select list for a [`Row`]'s texts, and the condition for a match.
    pub(crate) fn sql(self, columns: [&str; 5]) -> (String, String) {
        let [key, id, event_type, payload, context] = columns.map(|column| format!("{}::text", identifier(column)));
        let fields = format!(
            "left({key}, 200) AS key, left({id}, 200) AS id, left({event_type}, 200) AS event_type,
            left({payload}, 501) AS payload, substring({context} FROM '00-([0-9a-f]{{32}})-') AS trace_id"
        );
        let [text, plain, lower] = [self.text, self.key, &self.text.to_ascii_lowercase()].map(literal);
        let is_trace = self.text.len() == 32 && self.text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let in_trace = format!("{is_trace} AND strpos({context}, {lower}) > 0");
        (fields, format!("({key} IN ({text}, {plain}) OR {id} IN ({text}, {lower}) OR {in_trace})"))
    }
}

/// The select list for a [`Row`]'s time and error.
pub(crate) fn time_and_error(time: &str) -> String {
    format!(
        "CASE WHEN isfinite({time}) THEN (extract(epoch FROM {time}) * 1000)::int8 END AS timestamp_ms,
        left(error, 500) AS error"
    )
}

async fn select(
    control: &Control,
    ConnectorConfig { router, .. }: &ConnectorConfig,
    table: &TableName,
    term: Term<'_>,
    more_fields: &str,
    clauses: &str,
) -> Result<Vec<Row>, String> {
    let columns =
        [&router.event_key, &router.event_id, &router.event_type, &router.event_payload, &router.span_context];
    let columns = columns.map(|column| if column.is_empty() { "?" } else { column });
    let (fields, is_match) = term.sql(columns);
    // The name of a column that the table lacks refers to the outer query's null.
    let nulls = std::collections::BTreeSet::from(columns.map(|column| format!("NULL AS {}", identifier(column))));
    let query = format!(
        "{TIMEOUT} SET LOCAL row_security = off; SELECT to_json(found.*) FROM (SELECT {}) absent,
        LATERAL (SELECT {} AS source, {fields}{more_fields} FROM {} WHERE {is_match} {clauses} LIMIT {}) found",
        Vec::from_iter(nulls).join(", "),
        literal(&table.to_string()),
        table.quoted(),
        term.limit
    );
    let rows = ask(control.client(), &query).await;
    rows.map_err(reason)?
        .iter()
        .map(|row| serde_json::from_str(row.get(0).unwrap_or_default()).map_err(reason))
        .collect()
}

fn reason(error: impl std::error::Error) -> String {
    pillion_trace_context::causes::text(&error)
}
