//! The column default that stores the trace context of an insert, without code in the service.

use crate::config::ConnectorConfig;
use crate::postgres::TableName;
use crate::postgres::quoting::{do_block, literal};
use crate::router::context::column_names;

/// One statement that adds the default, and the column if necessary, to a connector's outboxes and scheduled events.
/// It can be repeated, and fails if the default could make an insert fail. `None` if a pattern selects the tables.
pub fn trace_default_statement(config: &ConnectorConfig) -> Option<String> {
    if config.tables.iter().any(|table| table.is_pattern()) {
        return None;
    }
    let tables = config.tables.iter().chain(&config.schedule.table);
    let body = block(tables, &config.router.span_context);
    Some(format!(
        "-- The trace context defaults to that of the taken event, the SQL comment or application_name.\n{}",
        do_block(&body)
    ))
}

/// The PL/pgSQL that follows the creation of an outbox. Only one in the schema of `pillion init` gets the default, which
/// its scheduled events then copy.
pub(crate) fn after_creation(table: &TableName) -> String {
    if table.schema != "pillion" {
        return String::new();
    }
    let block = block([table].into_iter(), "tracingspancontext");
    format!("\nBEGIN\n{block};\nEXCEPTION WHEN raise_exception THEN\n  RAISE WARNING '%', SQLERRM;\nEND;")
}

fn block<'a>(tables: impl Iterator<Item = &'a TableName>, column: &str) -> String {
    format!(
        "DECLARE\n  tables CONSTANT text[] := ARRAY[{}];\n  names CONSTANT name[] := ARRAY[{}];\n{}",
        tables.map(|table| literal(&table.quoted())).collect::<Vec<_>>().join(", "),
        column_names(column).map(literal).collect::<Vec<_>>().join(", "),
        include_str!("trace_default.sql").trim_end()
    )
}
