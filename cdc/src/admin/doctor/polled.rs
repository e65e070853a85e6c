//! Doctor's warnings about a polled table: columns and indexes that cost time or order.

use crate::catalog::OutboxTable;
use crate::postgres::quoting::identifier;
use crate::postgres::{Client, ControlError};
use crate::source::polling::{INTEGER_TYPES, Options, sequence_column};

/// What costs time or order.
pub(super) async fn warnings(
    client: &Client,
    outbox: &OutboxTable,
    options: &Options,
) -> Result<Vec<String>, ControlError> {
    let (table, quoted_table) = (outbox.name(), outbox.name().quoted());
    let mut warnings = Vec::new();
    let has_integer_id =
        outbox.attribute(&options.event_id).is_some_and(|id| INTEGER_TYPES.contains(&id.column.type_id));
    if options.column.is_none() && !has_integer_id && sequence_column(outbox).is_none() {
        warnings.push(format!(
            "rows of table {table} are ordered by each transaction's first write, so within one poll a later commit may be published first. Set polling.column to a column filled by clock_timestamp() or a sequence. This adds one without rewriting the table: `ALTER TABLE {quoted_table} ADD COLUMN inserted_at timestamptz, ALTER COLUMN inserted_at SET DEFAULT clock_timestamp()`"
        ));
    }
    if let Some((column, (default, _))) =
        options.column.as_ref().zip(definition(client, outbox, &options.column).await?)
        && ["now()", "CURRENT_TIMESTAMP", "transaction_timestamp()"].iter().any(|begun| default.contains(begun))
    {
        warnings.push(format!(
            "column {column} of table {table} defaults to {default}, the transaction's start time, so within one poll a later commit may be published first. Run `ALTER TABLE {quoted_table} ALTER COLUMN {} SET DEFAULT clock_timestamp()`",
            identifier(column)
        ));
    }
    let column = &options.transaction_column;
    if let Some((column, (default, is_indexed))) = column.as_ref().zip(definition(client, outbox, column).await?) {
        let quoted = identifier(column);
        if !default.contains("pg_current_xact_id()") {
            warnings.push(format!(
                "column {column} of table {table} does not default to the transaction id, so every poll reads all rows that lack one. Run `ALTER TABLE {quoted_table} ALTER COLUMN {quoted} SET DEFAULT pg_current_xact_id()`"
            ));
        }
        if !is_indexed {
            warnings.push(format!(
                "column {column} of table {table} has no index, so each poll after a commit reads the whole table. Run `CREATE INDEX CONCURRENTLY ON {quoted_table} ({quoted})`"
            ));
        }
    }
    Ok(warnings)
}

/// A column's default, and whether it leads an index.
async fn definition(
    client: &Client,
    table: &OutboxTable,
    column: &Option<String>,
) -> Result<Option<(String, bool)>, ControlError> {
    let query = "select coalesce(pg_get_expr(d.adbin, d.adrelid), ''),
            exists (select from pg_index i where i.indrelid = a.attrelid and i.indkey[0] = a.attnum and i.indisvalid)
        from pg_attribute a left join pg_attrdef d on d.adrelid = a.attrelid and d.adnum = a.attnum
        where a.attrelid = $1::oid and a.attname = $2 and a.attnum > 0 and not a.attisdropped";
    let Some(row) = client.query_opt(query, &[&table.root().oid.to_string(), column]).await? else { return Ok(None) };
    Ok(Some((row.try_get(0)?, row.try_get(1)?)))
}
