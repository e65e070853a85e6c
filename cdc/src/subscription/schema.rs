//! The SQL that creates a subscription's tables and functions, and their names.

use crate::postgres::TableName;
use crate::postgres::quoting::{identifier, literal};

/// The comment of each table. It has the format version, and keeps connectors from capturing the table.
pub(crate) const COMMENT: &str = "pillion: subscription, format 1";
/// The revision of the functions. Raise it with each change of them; older ones must keep working.
pub(super) const REVISION: u32 = 2;
/// The revision of a row of `pg_proc`. It is in the function's code, because some dumps and tools omit comments.
pub(super) const INSTALLED_REVISION: &str =
    "coalesce(substring(prosrc FROM 'revision CONSTANT integer := ([0-9]+)')::int, 1)";
/// The suffixes of the tables' names.
pub(super) const TABLES: [&str; 6] = ["", "_failures", "_owner", "_offsets", "_checkpoints", "_ids"];
/// The suffix that PostgreSQL gives to the sequence of `seq`.
pub(super) const SEQUENCE: &str = "_seq_seq";
/// The suffixes of the functions' names.
pub(super) const FUNCTIONS: [&str; 3] = ["_take", "_fail", "_deliver"];

/// Statements that can run in one transaction, and again. The grants for a role that is not given are comments.
pub fn init_sql(table: &TableName, role: Option<&str>, worker_role: Option<&str>) -> String {
    let mut sql = include_str!("schema.sql").replace("{comment}", &literal(COMMENT));
    sql = sql.replace("{channel}", &literal(&table.name)).replace("{sequence}", &literal(&object(table, SEQUENCE)));
    sql = sql.replace("{revision}", &REVISION.to_string()).replace("{installed_revision}", INSTALLED_REVISION);
    let indexes = ["_lane", "_retry", "_checkpoints_age", "_ids_age"];
    for suffix in TABLES.into_iter().chain(FUNCTIONS).chain(indexes) {
        sql = sql.replace(&format!("{{table{suffix}}}"), &object(table, suffix));
    }
    for suffix in indexes {
        sql = sql.replace(&format!("{{index{suffix}}}"), &identifier(&format!("{}{suffix}", table.name)));
    }
    if table.schema != "public" {
        // IF NOT EXISTS would need the privilege to create schemas even if this one exists. `to_regnamespace` could miss
        // a schema that was created during the wait for a lock.
        let schema = identifier(&table.schema);
        let is_missing = format!("NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = {})", literal(&table.schema));
        sql = format!("DO $$ BEGIN IF {is_missing} THEN CREATE SCHEMA {schema}; END IF; END $$;\n\n{sql}");
    }
    for (role, example, is_worker) in [(role, "pillion", false), (worker_role, "worker", true)] {
        sql.push('\n');
        for statement in grants(table, role.unwrap_or(example), is_worker) {
            sql.push_str(&format!("{}{statement}\n", if role.is_some() { "" } else { "-- " }));
        }
    }
    sql
}

/// The quoted and qualified name of the table or function with this suffix.
pub(super) fn object(table: &TableName, suffix: &str) -> String {
    format!("{}.{}", identifier(&table.schema), identifier(&format!("{}{suffix}", table.name)))
}

/// The names of all tables of the subscription that delivers to `table`, beginning with that one.
pub(crate) fn table_names(table: &TableName) -> Vec<TableName> {
    TABLES.iter().map(|suffix| TableName { name: format!("{}{suffix}", table.name), ..table.clone() }).collect()
}

/// The quoted and qualified names of its functions.
pub(crate) fn function_names(table: &TableName) -> Vec<String> {
    FUNCTIONS.iter().map(|suffix| object(table, suffix)).collect()
}

/// The privileges of pillion's role, or of the workers'.
pub(super) fn grants(table: &TableName, role: &str, is_worker: bool) -> Vec<String> {
    let (privileges, tables, functions) = match is_worker {
        true => ("SELECT, UPDATE, DELETE", &TABLES[..2], &FUNCTIONS[..2]),
        false => ("SELECT, INSERT, UPDATE, DELETE, TRUNCATE", &TABLES[..], &FUNCTIONS[1..]),
    };
    let list = |suffixes: &[&str]| suffixes.iter().map(|suffix| object(table, suffix)).collect::<Vec<_>>().join(", ");
    let role = identifier(role);
    vec![
        format!("GRANT USAGE ON SCHEMA {} TO {role};", identifier(&table.schema)),
        format!("GRANT {privileges} ON {} TO {role};", list(tables)),
        format!("GRANT EXECUTE ON FUNCTION {} TO {role};", list(functions)),
        match is_worker {
            true => format!("GRANT INSERT ON {} TO {role};", list(&["_failures"])),
            false => format!("GRANT USAGE, UPDATE ON SEQUENCE {} TO {role};", list(&[SEQUENCE])),
        },
    ]
}
