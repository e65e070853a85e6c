//! Whether the tables have the columns that the router's options name, and of types that will do.

use super::CheckFailure;
use crate::catalog::{Attribute, Catalog};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::identifier;
use crate::router::{Router, RouterOptions};

/// `bigint`, `timestamp`, `timestamptz` (pg_type.dat): what a record's timestamp can be made of.
const TIMESTAMP_TYPES: [u32; 3] = [20, 1114, 1184];
/// `json`, `text`, `varchar`, `jsonb`, `bytea`: what a payload is.
const PAYLOAD_TYPES: [u32; 5] = [17, 25, 114, 1043, 3802];
/// `char`, `varchar`: text with a length.
const SHORT_TYPES: [u32; 2] = [1042, 1043];

pub(crate) fn check(catalog: &Catalog, config: &ConnectorConfig) -> Vec<CheckFailure> {
    let Ok(router) = Router::new(config.router.clone()) else { return Vec::new() };
    let mut failures = Vec::new();
    for table in &catalog.tables {
        match router.layout(&table.relation()) {
            Ok(_) => {}
            Err(error) if table.attribute(&error.column).is_some() => {
                failures.push(CheckFailure::ColumnNotPublished { error, publication: config.publication.clone() });
            }
            Err(error) => failures.push(error.into()),
        }
        let timestamp = config.router.event_timestamp.as_deref().and_then(|name| table.attribute(name));
        if let Some(Attribute { column, type_name, .. }) = timestamp
            && !TIMESTAMP_TYPES.contains(&column.type_id)
        {
            failures.push(CheckFailure::ColumnType {
                table: table.name().clone(),
                column: column.name.clone(),
                found: type_name.clone(),
                option: "table.field.event.timestamp",
                expected: "timestamptz, timestamp or bigint (milliseconds)",
            });
        }
    }
    failures
}

/// Types that work for now.
pub(crate) fn warnings(catalog: &Catalog, options: &RouterOptions) -> Vec<String> {
    let mut warnings = Vec::new();
    for outbox in &catalog.tables {
        let table = outbox.name();
        if let Some(Attribute { column, type_name, .. }) = outbox.attribute(&options.event_payload)
            && !PAYLOAD_TYPES.contains(&column.type_id)
        {
            warnings.push(format!(
                "column {} of table {table} is {type_name}, so the payload is sent in PostgreSQL's text format. A payload column is normally jsonb, json, text or bytea",
                column.name
            ));
        }
        if let Some(Attribute { column, type_name, .. }) = outbox.attribute(&options.span_context)
            && column.type_modifier != -1
            && SHORT_TYPES.contains(&column.type_id)
        {
            warnings.push(format!(
                "column {} of table {table} is {type_name}, so an insert with a longer tracestate fails. Run `ALTER TABLE {} ALTER COLUMN {} TYPE text`",
                column.name,
                table.quoted(),
                identifier(&column.name),
            ));
        }
    }
    warnings
}
