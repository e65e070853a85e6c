//! Whether the tables have the columns that the router's options name, and of types that will do.

use super::{CheckFailure, captured, schemas, slot};
use crate::catalog::{Attribute, Catalog, OutboxTable};
use crate::config::ConnectorConfig;
use crate::postgres::profile::SLOT_PEEK;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Control, ControlError};
use crate::router::RouterOptions;

/// `bigint`, `timestamp`, `timestamptz` (pg_type.dat): what a record's timestamp can be made of.
const TIMESTAMP_TYPES: [u32; 3] = [20, 1114, 1184];
/// `json`, `text`, `varchar`, `jsonb`, `bytea`: what a payload is.
const PAYLOAD_TYPES: [u32; 5] = [17, 25, 114, 1043, 3802];
/// `char`, `varchar`: text with a length.
const SHORT_TYPES: [u32; 2] = [1042, 1043];
const PEEKED_CHANGES_MAX: usize = 10_000;

pub(crate) fn check(catalog: &Catalog, config: &ConnectorConfig) -> Vec<CheckFailure> {
    let Ok(mut router) = config.new_router() else { return Vec::new() };
    let (is_key_optional, mut failures) = (router.format.is_key_optional, Vec::new());
    for table in &catalog.tables {
        router.format.is_key_optional = is_key_optional && table.attribute(&config.router.event_key).is_none();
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

/// The failures that keep a connector from starting, because its next row is certain to fail.
pub(crate) async fn at_start(
    control: &Control,
    catalog: &Catalog,
    config: &ConnectorConfig,
) -> Result<Vec<CheckFailure>, ControlError> {
    let client = control.client();
    let mut missing = Vec::new();
    for failure in check(catalog, config) {
        if let CheckFailure::Column(error) | CheckFailure::ColumnNotPublished { error, .. } = &failure
            && !config.tolerates_missing_columns
            && !may_have_backlog(control, config, &error.column).await?
        {
            missing.push(failure);
        }
    }
    // Beside an outbox, the list may select a table that gets no inserts, such as Debezium's heartbeat table.
    let is_outbox = |table: &OutboxTable| {
        [&config.router.event_payload, &config.router.route_by].iter().any(|it| table.attribute(it).is_some())
    };
    if (1..catalog.tables.len()).contains(&missing.len())
        && !(catalog.tables.iter().all(is_outbox) && captured::is_first_start(client, config).await?)
    {
        missing.clear();
    }
    missing.extend(schemas::differences(client, config, catalog).await?);
    Ok(missing)
}

/// Whether the slot may hold rows from before the column was renamed or dropped. Those are published first.
async fn may_have_backlog(control: &Control, config: &ConnectorConfig, column: &str) -> Result<bool, ControlError> {
    let query = format!(
        "{SLOT_PEEK} SELECT FROM pg_logical_slot_peek_binary_changes({}, NULL, {PEEKED_CHANGES_MAX},
             'proto_version', '1', 'publication_names', {})
         HAVING count(*) >= {PEEKED_CHANGES_MAX}
             OR bool_or(get_byte(data, 0) = ascii('R') AND position(convert_to({}, 'UTF8') IN data) > 0)",
        literal(&config.slot),
        literal(&identifier(&config.publication)),
        literal(column)
    );
    let peek = async { control.slots().await?.query(&query).await };
    Ok(slot::read(control.client(), &config.slot).await?.is_some() && !peek.await.is_ok_and(|rows| rows.is_empty()))
}

/// Types that work for now.
pub(crate) fn warnings(catalog: &Catalog, options: &RouterOptions) -> Vec<String> {
    let mut warnings = Vec::new();
    for outbox in &catalog.tables {
        let table = outbox.name();
        if !options.event_key.is_empty() && outbox.attribute(&options.event_key).is_none() {
            warnings.push(format!(
                "table {table} has no key column, and events without a key are not kept in order. Set table.field.event.key to a column, or to an empty value"
            ));
        }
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
