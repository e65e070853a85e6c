//! The SQL that creates a subscription's tables and functions, and their names.

use crate::postgres::TableName;
use crate::postgres::quoting::{identifier, literal};

/// The comment of each table. It has the format version, and keeps connectors from capturing the table.
pub(crate) const COMMENT: &str = "pillion: subscription, format 1";
/// The revision of the functions. Raise it with each change of them; older ones must keep working.
pub(super) const REVISION: u32 = 5;
/// The first revision that has the objects for event types.
pub(super) const TYPES_REVISION: u32 = 3;
/// The first revision that has [`UNDONE_TABLE`].
pub(super) const UNDONE_REVISION: u32 = 5;
/// The suffix of the table of undone events, which only pillion uses.
pub(super) const UNDONE_TABLE: &str = "_undone";
/// The revision of a row of `pg_proc`. It is in the function's code, because some dumps and tools omit comments.
pub(super) const INSTALLED_REVISION: &str =
    "coalesce(substring(prosrc FROM 'revision CONSTANT integer := ([0-9]+)')::int, 1)";
/// The suffixes of the names of the tables that every revision has.
pub(super) const TABLES: [&str; 6] = ["", "_failures", "_owner", "_offsets", "_checkpoints", "_ids"];
/// The suffix that PostgreSQL gives to the sequence of `seq`.
pub(super) const SEQUENCE: &str = "_seq_seq";
/// The suffixes of the names of the functions that every revision has. Each declares the revision.
pub(super) const FUNCTIONS: [&str; 3] = ["_take", "_fail", "_deliver"];
/// The suffixes of the tables, the sequence and the functions for event types.
pub(super) const TYPE_TABLES: [&str; 4] = ["_types", "_workers", "_aside", "_skipped"];
pub(super) const TYPE_SEQUENCE: &str = "_take_time";
pub(super) const TYPE_FUNCTIONS: [&str; 11] = [
    "_take_types",
    "_request",
    "_ignore",
    "_declare",
    "_sort",
    "_wanted",
    "_track",
    "_recount",
    "_return",
    "_drop",
    "_fingerprint",
];
/// The suffixes of the sequence and the functions for workers, which revision 4 has added. A delivery needs none of them.
pub(super) const WORKER_SEQUENCE: &str = "_worker_version";
const WORKER_FUNCTIONS: [&str; 3] = ["_heartbeat", "_attempt", "_abort"];
const INDEXES: [&str; 6] = ["_lane", "_retry", "_checkpoints_age", "_ids_age", "_aside_name", "_skipped_age"];

/// The number of a type's events that can be set aside. A type that was never requested then becomes ignored, and any
/// other type pauses the delivery.
pub(super) const SET_ASIDE_MAX: u64 = 100_000;
/// The columns that come from a record.
pub(super) const EVENT_COLUMNS: &str =
    "id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane";
/// The name under which workers request a row `e`.
pub(super) const TYPE_NAME: &str = "coalesce(nullif(e.type, ''), e.topic)";
/// The rows `e` of the delivery function's arrays, numbered by `n`. In FROM, unnest would first copy each array into a
/// tuple store.
const BATCH: &str = "(
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists)::jsonb,
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                generate_series(1, cardinality(hashes))
        ) e ({event_columns}, n)";
/// The first key of the advisory lock. It spells `pill`.
const LOCK_CLASS: i32 = 0x7069_6c6c;

/// Statements that can run in one transaction, and again. The grants for a role that is not given are comments.
pub fn init_sql(table: &TableName, role: Option<&str>, worker_role: Option<&str>) -> String {
    let tables = TYPE_TABLES.map(|suffix| format!("TABLE {}", object(table, suffix)));
    let added_functions = [&TYPE_FUNCTIONS[..], &WORKER_FUNCTIONS].concat();
    let functions = added_functions.iter().map(|suffix| format!("FUNCTION {}", object(table, suffix)));
    let added_objects = Vec::from_iter(tables.into_iter().chain(functions).map(|name| literal(&name)));
    let mut sql = include_str!("schema.sql").to_owned();
    // A value may contain the placeholders that follow it.
    for (placeholder, value) in [
        ("{types.sql}", include_str!("types.sql")),
        ("{workers.sql}", include_str!("workers.sql")),
        ("{undone.sql}", include_str!("undone.sql")),
        ("{adoption.sql}", include_str!("adoption.sql")),
        ("{batch}", BATCH),
        ("{event_columns}", EVENT_COLUMNS),
        ("{type_name}", TYPE_NAME),
        ("{added_objects}", &added_objects.join(", ")),
        ("{type_tables}", &list(table, &TYPE_TABLES)),
        ("{added_functions}", &list(table, &added_functions)),
        ("{set_aside_max}", &SET_ASIDE_MAX.to_string()),
        ("{lock}", &lock(table)),
        ("{comment}", &literal(COMMENT)),
        ("{channel}", &literal(&table.name)),
        ("{sequence}", &literal(&object(table, SEQUENCE))),
        ("{revision}", &REVISION.to_string()),
        ("{installed_revision}", INSTALLED_REVISION),
    ] {
        sql = sql.replace(placeholder, value);
    }
    let sequences = [TYPE_SEQUENCE, WORKER_SEQUENCE];
    for suffix in
        [&TABLES[..], &TYPE_TABLES, &[UNDONE_TABLE], &sequences, &FUNCTIONS, &added_functions, &INDEXES].concat()
    {
        sql = sql.replace(&format!("{{table{suffix}}}"), &object(table, suffix));
    }
    for suffix in INDEXES {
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
        let name = role.unwrap_or(example);
        let mut statements =
            [grants(table, name, is_worker), type_grants(table, name), worker_grants(table, name)].concat();
        statements.extend((!is_worker).then(|| undone_grant(table, name)));
        for statement in statements {
            sql.push_str(&format!("{}{statement}\n", if role.is_some() { "" } else { "-- " }));
        }
    }
    sql
}

/// The quoted and qualified name of the table or function with this suffix.
pub(super) fn object(table: &TableName, suffix: &str) -> String {
    format!("{}.{}", identifier(&table.schema), identifier(&format!("{}{suffix}", table.name)))
}

/// The call that takes the lock for adding events, or for moving them between the tables. Handlers never take it.
pub(super) fn lock(table: &TableName) -> String {
    format!("pg_advisory_xact_lock({LOCK_CLASS}, {}::regclass::oid::integer)", literal(&object(table, "")))
}

/// The names of all tables of the subscription that delivers to `table`, beginning with that one.
pub(crate) fn table_names(table: &TableName) -> Vec<TableName> {
    let suffixes = TABLES.iter().chain(&TYPE_TABLES).chain(&[UNDONE_TABLE]);
    suffixes.map(|suffix| TableName { name: format!("{}{suffix}", table.name), ..table.clone() }).collect()
}

/// The quoted and qualified names of its functions.
pub(crate) fn function_names(table: &TableName) -> Vec<String> {
    FUNCTIONS.iter().chain(&TYPE_FUNCTIONS).chain(&WORKER_FUNCTIONS).map(|suffix| object(table, suffix)).collect()
}

/// The privileges of pillion's role, or of the workers', on the objects that every revision has.
pub(super) fn grants(table: &TableName, role: &str, is_worker: bool) -> Vec<String> {
    let (privileges, tables, functions) = match is_worker {
        true => ("SELECT, INSERT, UPDATE, DELETE", &TABLES[..2], &FUNCTIONS[..2]),
        false => ("SELECT, INSERT, UPDATE, DELETE, TRUNCATE", &TABLES[..], &FUNCTIONS[1..]),
    };
    let role = identifier(role);
    vec![
        format!("GRANT USAGE ON SCHEMA {} TO {role};", identifier(&table.schema)),
        format!("GRANT {privileges} ON {} TO {role};", list(table, tables)),
        format!("GRANT EXECUTE ON FUNCTION {} TO {role};", list(table, functions)),
        match is_worker {
            true => format!("GRANT SELECT (name) ON {} TO {role};", object(table, "_owner")),
            false => format!("GRANT USAGE, UPDATE ON SEQUENCE {} TO {role};", object(table, SEQUENCE)),
        },
    ]
}

/// The privileges on the objects for event types. Workers need the same as pillion, because a request moves events.
pub(super) fn type_grants(table: &TableName, role: &str) -> Vec<String> {
    let role = identifier(role);
    vec![
        format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {} TO {role};", list(table, &TYPE_TABLES)),
        format!("GRANT SELECT, UPDATE ON SEQUENCE {} TO {role};", object(table, TYPE_SEQUENCE)),
        format!("GRANT EXECUTE ON FUNCTION {} TO {role};", list(table, &TYPE_FUNCTIONS)),
    ]
}

/// The privileges of pillion's role on the table of undone events.
pub(super) fn undone_grant(table: &TableName, role: &str) -> String {
    format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {} TO {};", object(table, UNDONE_TABLE), identifier(role))
}

/// The privileges on the objects for workers. Pillion's role needs them to read the workers' version.
fn worker_grants(table: &TableName, role: &str) -> Vec<String> {
    let role = identifier(role);
    vec![
        format!("GRANT SELECT, UPDATE ON SEQUENCE {} TO {role};", object(table, WORKER_SEQUENCE)),
        format!("GRANT EXECUTE ON FUNCTION {} TO {role};", list(table, &WORKER_FUNCTIONS)),
    ]
}

fn list(table: &TableName, suffixes: &[&str]) -> String {
    Vec::from_iter(suffixes.iter().map(|suffix| object(table, suffix))).join(", ")
}
