//! The Kafka Connect schemas of an outbox's columns, and the columns whose records would differ from Debezium's.

use super::CheckFailure;
use crate::capture::CaptureOptions;
use crate::capture::json::{DecimalFormat, schema_text};
use crate::capture::mapping::ColumnMapper;
use crate::capture::schema::{Kind, Schema};
use crate::catalog::{Catalog, TableDetails, TypeCatalog, TypeKind};
use crate::config::ConnectorConfig;
use crate::postgres::pgoutput::{Column, Relation};
use crate::postgres::{Client, ControlError};
use crate::router::value::is_text;
use crate::router::{TableLayout, Target};

const DECIMAL_MODE: &str = "decimal.handling.mode";
const TIME_MODE: &str = "time.precision.mode";

/// Completes a layout if a converter writes schemas, which have each column's nullability and default.
pub(crate) async fn with_schemas(
    client: &Client,
    config: &ConnectorConfig,
    relation: &Relation,
    mut layout: TableLayout,
) -> Result<TableLayout, ControlError> {
    if config.writes_schemas() {
        let (table, options) = (Described::load(client, config, relation).await?, config.combined_column_options());
        for column in &relation.columns {
            let mut schema = table.schema(column, &options);
            if is_unsupported(column, &schema, &options) {
                schema = Schema { is_optional: schema.is_optional, ..Schema::new(Kind::String) };
            }
            layout.schemas.push(String::from_utf8_lossy(&schema_text(&schema, DecimalFormat::Base64)).into_owned());
        }
    }
    Ok(layout)
}

/// Finds the columns that Debezium would write differently under the connector's converters and column options.
pub(crate) async fn differences(
    client: &Client,
    config: &ConnectorConfig,
    catalog: &Catalog,
) -> Result<Vec<CheckFailure>, ControlError> {
    let (router, placements, mut failures) = (&config.router, config.router.placements(), Vec::new());
    let key = config.converters.key.is_json.then_some("key.converter");
    let value = config.converters.value.is_json.then_some("value.converter");
    let (options, written) = (Vec::from_iter(config.column_options()), config.combined_column_options());
    if key.or(value).is_none() && options.is_empty() {
        return Ok(failures);
    }
    let mut used = vec![
        (&router.event_id, None),
        (&router.route_by, None),
        (&router.event_key, key),
        (&router.event_payload, value),
    ];
    used.extend(placements.iter().map(|it| (&it.column, if it.target == Target::Envelope { value } else { None })));
    for outbox in &catalog.tables {
        let table = Described::load(client, config, &outbox.relation()).await?;
        for &(name, converter) in &used {
            let Some(attribute) = outbox.attribute(name) else { continue };
            let mut fail = |option, expected| {
                let (table, column, found) = (outbox.name().clone(), name.clone(), attribute.type_name.clone());
                failures.push(CheckFailure::ColumnType { table, column, found, option, expected });
            };
            let schema = |options| table.schema(&attribute.column, options);
            if let Some(converter) = converter
                && is_unsupported(&attribute.column, &schema(&written), &written)
            {
                fail(converter, "a type that pillion writes as Debezium does (docs/debezium.md#column-types)");
            }
            for (option, applied) in &options {
                let is_text = *option == DECIMAL_MODE && schema(applied).kind == Kind::String;
                // A topic's name uses PostgreSQL's text, and StringConverter prints a timestamp in the JVM's time zone.
                let is_plain = converter.is_none() && [&router.event_key, &router.event_payload].contains(&name);
                let is_exception = *name == router.route_by || (is_plain && *option == TIME_MODE);
                let is_applied =
                    is_text || (applied.types.for_router().changes(attribute.column.type_id) && !is_exception);
                if applied.omits(outbox.name(), name) || (!is_applied && schema(applied) != schema(&config.capture)) {
                    fail(
                        option,
                        "a change to it that pillion does not make. Remove that key once consumers accept the column's default form",
                    );
                }
            }
        }
    }
    Ok(failures)
}

fn is_unsupported(column: &Column, schema: &Schema, options: &CaptureOptions) -> bool {
    is_text(column.type_id) && !options.types.for_router().changes(column.type_id) && schema.kind != Kind::String
}

struct Described {
    details: Option<TableDetails>,
    types: TypeCatalog,
}

impl Described {
    async fn load(client: &Client, config: &ConnectorConfig, relation: &Relation) -> Result<Described, ControlError> {
        let mut details = TableDetails::load(client, relation.id).await?;
        if details.is_none() {
            // The keys of a dropped table or partition must equal those of the outbox that exists now.
            let Catalog { tables, .. } = Catalog::of(client, &config.tables, &config.publication).await?;
            if let Some(table) = tables.iter().find(|it| relation.name.starts_with(&it.name().name)).or(tables.first())
            {
                details = TableDetails::load(client, table.root().oid).await?;
            }
        }
        let mut ids = Vec::from_iter(relation.columns.iter().map(|column| column.type_id));
        ids.extend(details.iter().flat_map(|table| &table.columns).map(|column| column.type_id));
        Ok(Described { types: TypeCatalog::load(client, ids).await?, details })
    }

    fn schema(&self, column: &Column, options: &CaptureOptions) -> Schema {
        let details = self.details.as_ref().and_then(|table| table.column(&column.name));
        // The relation may have a domain's base type, for which Debezium would derive a default.
        let is_domain = |id: &u32| self.types.get(*id).is_some_and(|it| matches!(it.kind, TypeKind::Domain { .. }));
        let type_id = details.map(|it| it.type_id).filter(is_domain).unwrap_or(column.type_id);
        ColumnMapper::new(&Column { type_id, ..column.clone() }, details, &self.types, &options.types).schema().clone()
    }
}
