//! The SQL functions `emit`, `schedule` and `cancel`, which stand beside an outbox in pillion's own schema.

use super::schemas::is_managed_schema;
use crate::postgres::quoting::{do_block, identifier, literal};
use crate::postgres::{Control, ControlError, TableName};

/// The name and the parameters of each function.
const FUNCTIONS: [(&str, &str); 3] = [
    ("emit", "text, text, text, jsonb, text"),
    ("schedule", "text, text, text, jsonb, timestamptz, text"),
    ("cancel", "text, text, text"),
];

/// The functions have short names, so they exist only in a schema that belongs to pillion.
fn has_functions(outbox: &TableName) -> bool {
    is_managed_schema(&outbox.schema) && outbox.name == "outbox"
}

/// The statement that creates or updates the functions of this outbox, if it has any.
pub(crate) fn create(outbox: &TableName) -> Option<String> {
    let sql = include_str!("sending.sql").trim_end();
    has_functions(outbox).then(|| sql.replace("{schema}", &outbox.schema))
}

/// The quoted and qualified names of its functions.
pub(crate) fn names(outbox: &TableName) -> Vec<String> {
    let functions = FUNCTIONS.iter().filter(|_| has_functions(outbox));
    functions.map(|(name, _)| format!("{}.{name}", identifier(&outbox.schema))).collect()
}

/// Its functions with their parameters, which tell them from a service's own functions of the same names.
pub(crate) fn signatures(outbox: &TableName) -> Vec<String> {
    names(outbox).iter().zip(FUNCTIONS).map(|(name, (_, parameters))| format!("{name}({parameters})")).collect()
}

/// The statement that lets a role call the functions, even if the database denies new functions to PUBLIC.
pub(crate) fn grant(outbox: &TableName, role: &str) -> Option<String> {
    let grants = signatures(outbox).into_iter().map(|function| {
        let exists = format!("to_regprocedure({}) IS NOT NULL", literal(&function));
        format!("  IF {exists} THEN\n    GRANT EXECUTE ON FUNCTION {function} TO {};\n  END IF;\n", identifier(role))
    });
    has_functions(outbox).then(|| do_block(&format!("BEGIN\n{}END", String::from_iter(grants))))
}

/// Whether these outboxes have all of their functions.
pub(super) async fn are_installed(control: &Control, outboxes: &[&TableName]) -> Result<bool, ControlError> {
    for outbox in outboxes.iter().filter(|table| has_functions(table)) {
        let query = "select count(distinct proname) = 3 from pg_proc p join pg_namespace n on n.oid = pronamespace
            where nspname = $1 and proname in ('emit', 'schedule', 'cancel')";
        if !control.client().query_one(query, &[&outbox.schema]).await?.try_get::<_, bool>(0)? {
            return Ok(false);
        }
    }
    Ok(true)
}
