//! Finds the rows of a key, an event id or a trace id in an outbox and among its scheduled events.

use serde::Deserialize;

use crate::catalog::{Catalog, Selector};
use crate::config::ConnectorConfig;
use crate::postgres::profile::LOOKUP;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Control, TableName, ask};
use crate::router::TopicRoute;
use crate::router::context::column_names;
use crate::shortened;
use crate::source::stored::Chronology;

/// The length of a UUID as text.
const UUID_LENGTH: usize = 36;

/// The subject of a lookup.
#[derive(Debug, Clone, Copy)]
pub struct Term<'a> {
    /// A key, an event id or a trace id.
    pub text: &'a str,
    /// Another spelling of it as a key.
    pub key: &'a str,
    /// The beginning of a key or an id, if the text may have been shortened.
    pub prefix: Option<&'a str>,
    /// The most rows to return.
    pub limit: usize,
}

/// An event in a table. Its texts are users' data, and are shortened.
#[derive(Debug, Deserialize)]
pub struct Row {
    /// The table, or a received event's topic.
    pub source: String,
    /// The topic that a row is routed to, if it is known and valid.
    pub topic: Option<String>,
    /// The time at which it was written or is due, or a received event's timestamp.
    pub timestamp_ms: Option<i64>,
    /// The event's key.
    #[serde(deserialize_with = "shortened::name")]
    pub key: Option<String>,
    /// The event's id.
    #[serde(deserialize_with = "shortened::name")]
    pub id: Option<String>,
    /// The event's type.
    #[serde(deserialize_with = "shortened::name")]
    pub event_type: Option<String>,
    /// The id in its W3C trace context.
    pub trace_id: Option<String>,
    /// The event's payload.
    pub payload: Option<String>,
    /// The last failure.
    pub error: Option<String>,
}

/// The matching rows of `schedule.table`, or else of the default table if that exists, and of the connector's other such tables.
///
/// # Errors
/// If the table cannot be read.
pub async fn scheduled_rows(config: &ConnectorConfig, term: Term<'_>) -> Result<Vec<Row>, String> {
    let control = Control::connect(&config.postgres).await.map_err(reason)?;
    let default = TableName { schema: "public".into(), name: "scheduled_events".into() };
    let exists = format!("SELECT 1 WHERE to_regclass({}) IS NOT NULL", literal(&default.quoted()));
    let table = match &config.schedule.table {
        Some(table) => table,
        None if ask(control.client(), &exists).await.map_err(reason)?.is_empty() => return Ok(Vec::new()),
        None => &default,
    };
    let fields = format!(", {}", time_and_error("deliver_at"));
    let further = crate::schedule::further_tables(control.client(), config).await.unwrap_or_default();
    let mut rows = Vec::new();
    let readable = further.iter().filter(|(other, own)| other != table && !own.schedule.is_untrusted);
    let further = Vec::from_iter(readable.map(|(other, _)| other));
    for table in [vec![table], further].concat() {
        let term = Term { limit: term.limit - rows.len(), ..term };
        rows.extend(select(&control, config, table, term, &fields, "ORDER BY deliver_at, seq").await?);
    }
    Ok(rows)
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
        let chronology = Chronology::read(control.client(), table.name(), &config.router).await.map_err(reason)?;
        let field =
            chronology.event_time().map(|time| format!(", {}", milliseconds(&time.expression))).unwrap_or_default();
        rows.extend(select(&control, config, table.name(), term, &field, &unpublished).await?);
    }
    Ok(rows)
}

impl Term<'_> {
    /// The select list for a [`Row`]'s texts, and the condition for a match.
    pub(crate) fn sql(self, columns: [&str; 4], contexts: &[&str]) -> (String, String) {
        let [key, id, event_type, payload] = columns.map(|column| format!("{}::text", identifier(column)));
        let context = format!("concat({})", Vec::from_iter(contexts.iter().copied().map(identifier)).join(", "));
        let fields = format!(
            "left({key}, 201) AS key, left({id}, 201) AS id, left({event_type}, 201) AS event_type,
            left({payload}, 501) AS payload, substring({context} FROM '00-([0-9a-f]{{32}})-') AS trace_id"
        );
        let [text, plain, lower] = [self.text, self.key, &self.text.to_ascii_lowercase()].map(literal);
        let is_trace = self.text.len() == 32 && self.text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let in_trace = format!("{is_trace} AND strpos({context}, {lower}) > 0");
        let has_prefix = self.prefix.map(literal).map_or("false".to_owned(), |prefix| {
            format!("starts_with({key}, {prefix}) OR starts_with({id}, {prefix})")
        });
        // Converting every UUID to text would double the time of a search for a key.
        let may_be_id = match self.text.len() {
            UUID_LENGTH => "true".to_owned(),
            _ => format!("pg_typeof({}) <> 'uuid'::regtype", identifier(columns[1])),
        };
        let has_id = format!("{may_be_id} AND {id} IN ({text}, {lower})");
        (fields, format!("({key} IN ({text}, {plain}) OR {has_id} OR {in_trace} OR {has_prefix})"))
    }
}

/// The select list for a [`Row`]'s time and error.
pub(crate) fn time_and_error(time: &str) -> String {
    format!("{}, left(error, 501) AS error", milliseconds(time))
}

fn milliseconds(time: &str) -> String {
    format!("CASE WHEN isfinite({time}) THEN (extract(epoch FROM {time}) * 1000)::int8 END AS timestamp_ms")
}

async fn select(
    control: &Control,
    ConnectorConfig { router, .. }: &ConnectorConfig,
    table: &TableName,
    term: Term<'_>,
    more_fields: &str,
    clauses: &str,
) -> Result<Vec<Row>, String> {
    let columns = [&router.event_key, &router.event_id, &router.event_type, &router.event_payload];
    let columns = columns.map(|column| if column.is_empty() { "?" } else { column });
    let contexts =
        Vec::from_iter(column_names(if router.span_context.is_empty() { "?" } else { &router.span_context }));
    let (fields, is_match) = term.sql(columns, &contexts);
    // The name of a column that the table lacks refers to the outer query's null.
    let mut nulls = std::collections::BTreeSet::from(columns.map(|column| format!("NULL AS {}", identifier(column))));
    nulls.extend(contexts.iter().map(|column| format!("NULL AS {}", identifier(column))));
    let route_by = identifier(&router.route_by);
    nulls.insert(format!("NULL AS {route_by}"));
    let query = format!(
        "{LOOKUP} SELECT to_json(found.*) FROM (SELECT {}) absent,
        LATERAL (SELECT {} AS source, left({route_by}::text, 1000) AS topic, {fields}{more_fields}
            FROM {} WHERE {is_match} {clauses} LIMIT {}) found",
        Vec::from_iter(nulls).join(", "),
        literal(&table.to_string()),
        table.quoted(),
        term.limit
    );
    let route = TopicRoute::new(&router.topic_regex, &router.topic_replacement).map_err(reason)?;
    let mut rows = Vec::new();
    for row in ask(control.client(), &query).await.map_err(reason)? {
        let row: Row = serde_json::from_str(row.get(0).unwrap_or_default()).map_err(reason)?;
        rows.push(Row { topic: row.topic.and_then(|value| Some(route.topic(&value).ok()?.to_string())), ..row });
    }
    Ok(rows)
}

fn reason(error: impl std::error::Error) -> String {
    pillion_trace_context::causes::text(&error)
}
