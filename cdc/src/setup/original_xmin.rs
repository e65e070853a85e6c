//! The column and the trigger with which a row of pillion's own outbox remembers the transaction that inserted it.
//!
//! An update replaces a row's `xmin`, and with it the commit time. A recovery needs both, to select the rows of a gap and to
//! order them. So the first update of a row copies its `xmin` into the column. An insert runs no trigger, and leaves it null.
//!
//! Invariant: whatever inserts a copy of a row, to have it published again, omits the column.

use super::schemas::is_managed_schema;
use super::step::run_once;
use crate::postgres::profile::ALTER_TABLE;
use crate::postgres::quoting::{do_block, identifier, literal};
use crate::postgres::{Control, ControlError, TableName};

pub(crate) const COLUMN: &str = "pillion_original_xmin";
/// The name of the trigger, and of its function in the table's schema.
pub(crate) const TRIGGER: &str = "pillion_keep_original_xmin";

/// SQL of type `xid` for the transaction that inserted a row of a table with the column.
pub(crate) fn expression() -> String {
    expression_in("")
}

/// The qualified name of the trigger's function, if the table is pillion's own.
pub(crate) fn function(table: &TableName) -> Option<String> {
    is_managed_schema(&table.schema).then(|| format!("{}.{TRIGGER}", identifier(&table.schema)))
}

/// The statement that installs the trigger, if the table is pillion's own.
pub(super) fn statement(table: &TableName) -> Option<String> {
    let (function, quoted) = (function(table)?, table.quoted());
    let body = format!(
        "BEGIN
  IF EXISTS ({needs_trigger}) THEN
    ALTER TABLE {quoted} ADD COLUMN IF NOT EXISTS {COLUMN} bigint;
    IF to_regproc({function_name}) IS NULL THEN
      CREATE FUNCTION {function}() RETURNS trigger LANGUAGE plpgsql AS $function$
      BEGIN
        NEW.{COLUMN} := ({original})::text::bigint;
        RETURN NEW;
      END $function$;
      -- The role that adds a partition needs this. Only a trigger can call the function.
      GRANT EXECUTE ON FUNCTION {function} TO PUBLIC;
    END IF;
    IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass({name}) AND tgname = '{TRIGGER}') THEN
      DROP TRIGGER {TRIGGER} ON {quoted};
    END IF;
    CREATE TRIGGER {TRIGGER} BEFORE UPDATE ON {quoted} FOR EACH ROW EXECUTE FUNCTION {function}();
    ALTER TABLE {quoted} ENABLE ALWAYS TRIGGER {TRIGGER};
  END IF;
END",
        needs_trigger = needs_trigger(table),
        name = literal(&quoted),
        function_name = literal(&function),
        original = expression_in("OLD."),
    );
    let comment = "-- An updated row remembers the transaction that inserted it, so that a recovery keeps its place.";
    Some(format!("{comment}\n{}", do_block(&body)))
}

/// Installs the trigger on the outbox of an earlier release.
pub(super) async fn install(control: &Control, table: &TableName) -> Result<(), ControlError> {
    let Some(statement) = statement(table) else { return Ok(()) };
    if control.client().query_opt(&needs_trigger(table), &[]).await?.is_some() {
        run_once(control, &ALTER_TABLE, &statement).await?;
    }
    Ok(())
}

/// A query that returns a row if the table lacks the column or the trigger, and the role may add them.
fn needs_trigger(table: &TableName) -> String {
    format!(
        "SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE nspname = {} AND relname = {} AND relkind IN ('r', 'p')
      AND pg_has_role(relowner, 'USAGE') AND has_schema_privilege(n.oid, 'CREATE')
      AND NOT EXISTS (SELECT FROM pg_trigger JOIN pg_attribute ON attrelid = tgrelid
        WHERE tgrelid = c.oid AND tgname = '{TRIGGER}' AND tgenabled = 'A' AND attname = '{COLUMN}')",
        literal(&table.schema),
        literal(&table.name)
    )
}

/// A dump brings the ids of another server into the column, so a value counts only if its transaction began or committed
/// before that of `xmin`. The trigger can see an `xmin` of its own transaction, which commits last. Ids below 3 belong to no
/// transaction.
fn expression_in(row: &str) -> String {
    let recorded = format!("{row}{COLUMN}::text::xid");
    format!(
        "CASE WHEN ({row}{COLUMN} BETWEEN 3 AND 4294967295) IS NOT TRUE THEN {row}xmin
          WHEN age({recorded}) > age({row}xmin) THEN {recorded}
          WHEN NOT current_setting('track_commit_timestamp')::boolean THEN {row}xmin
          WHEN pg_xact_commit_timestamp({recorded})
            < coalesce(pg_xact_commit_timestamp({row}xmin), CASE WHEN age({row}xmin) <= 0 THEN timestamptz 'infinity' END)
          THEN {recorded} ELSE {row}xmin END"
    )
}
