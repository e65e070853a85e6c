//! The steps that set up a subscription's tables and functions, and their names.

use crate::postgres::TableName;
use crate::postgres::quoting::{identifier, literal};
use crate::setup::migration::{self, Migration};
use crate::setup::outbox::schema_step;
use crate::setup::{Object, Setup, Step, ownership, roles};

/// The comment of each table. It has the format version, and keeps connectors from capturing the table.
pub(crate) const COMMENT: &str = "pillion: subscription, format 1";
/// The revision of the tables and functions. Raise it with each change of them. Released workers must keep working.
pub(super) const REVISION: u32 = 6;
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
/// The suffixes of the sequence and the functions for workers.
pub(super) const WORKER_SEQUENCE: &str = "_worker_version";
pub(super) const WORKER_FUNCTIONS: [&str; 3] = ["_heartbeat", "_attempt", "_abort"];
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

/// The changes of the tables: the revision, the suffixes of the objects that it has added, and its SQL.
const MIGRATIONS: [(u32, &[&str], &str); 4] = [
    (
        1,
        &[
            "",
            "_failures",
            "_owner",
            "_offsets",
            "_checkpoints",
            "_ids",
            "_lane",
            "_retry",
            "_checkpoints_age",
            "_ids_age",
        ],
        include_str!("migrations/001_events.sql"),
    ),
    (
        3,
        &["_types", "_workers", "_take_time", "_aside", "_skipped", "_aside_name", "_skipped_age"],
        include_str!("migrations/003_event_types.sql"),
    ),
    (4, &[WORKER_SEQUENCE], include_str!("migrations/004_worker_version.sql")),
    (5, &[UNDONE_TABLE], include_str!("migrations/005_undone_events.sql")),
];

/// The steps that create or migrate the tables and functions of the subscription that delivers to `table`.
pub fn setup_steps(table: &TableName, setup: &Setup) -> Vec<Step> {
    let migrations = MIGRATIONS.map(|(revision, suffixes, sql)| Migration {
        revision,
        creates: suffixes.iter().map(|suffix| object(table, suffix)).collect(),
        sql: expand(sql, table),
    });
    let migrate = migration::statement(&expand("{installed_revision}", table), REVISION, &migrations);
    let functions = expand(include_str!("functions.sql"), table).trim_end().to_owned();
    let mut steps = roles::login(setup);
    steps.extend(schema_step(table));
    steps.push(Step::new(Object::Subscription(table.clone()), [migrate, functions]));
    for (role, is_worker) in [(&setup.role, false), (&setup.worker_role, true)] {
        let step =
            |role: &String| Step::new(Object::Privileges(role.clone()), [grants(table, role, is_worker).join("\n")]);
        steps.extend(role.iter().map(step));
    }
    steps.push(ownership::of_tables(table_names(table), &function_names(table), setup.owner.as_deref()));
    steps
}

/// Replaces the placeholders of an SQL file.
fn expand(template: &str, table: &TableName) -> String {
    let tables = TYPE_TABLES.map(|suffix| format!("TABLE {}", object(table, suffix)));
    let added_functions = [&TYPE_FUNCTIONS[..], &WORKER_FUNCTIONS].concat();
    let functions = added_functions.iter().map(|suffix| format!("FUNCTION {}", object(table, suffix)));
    let added_objects = Vec::from_iter(tables.into_iter().chain(functions).map(|name| literal(&name)));
    let installed =
        format!("coalesce((SELECT {INSTALLED_REVISION} FROM pg_proc WHERE oid = to_regproc('{{table_take}}')), 0)");
    let mut sql = template.to_owned();
    // A value may contain the placeholders that follow it.
    for (placeholder, value) in [
        ("{types.sql}", include_str!("types.sql")),
        ("{workers.sql}", include_str!("workers.sql")),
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
        ("{installed_revision}", &installed),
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

/// The privileges of a login of pillion's that does not own the tables, or of the workers' role.
pub(super) fn grants(table: &TableName, role: &str, is_worker: bool) -> Vec<String> {
    let role = identifier(role);
    let grant =
        |privileges: &str, suffixes: &[&str]| format!("GRANT {privileges} {} TO {role};", list(table, suffixes));
    let mut grants = vec![format!("GRANT USAGE ON SCHEMA {} TO {role};", identifier(&table.schema))];
    if is_worker {
        grants.extend([
            grant("SELECT, INSERT, UPDATE, DELETE ON", &TABLES[..2]),
            grant("EXECUTE ON FUNCTION", &FUNCTIONS[..2]),
            grant("SELECT (name) ON", &["_owner"]),
        ]);
    } else {
        grants.extend([
            grant("SELECT, INSERT, UPDATE, DELETE, TRUNCATE ON", &TABLES),
            grant("SELECT, INSERT, UPDATE, DELETE ON", &[UNDONE_TABLE]),
            grant("EXECUTE ON FUNCTION", &FUNCTIONS[1..]),
            grant("USAGE, UPDATE ON SEQUENCE", &[SEQUENCE]),
        ]);
    }
    // Both need these, because a worker's request moves events, and pillion reads the workers' version.
    grants.extend([
        grant("SELECT, INSERT, UPDATE, DELETE ON", &TYPE_TABLES),
        grant("SELECT, UPDATE ON SEQUENCE", &[TYPE_SEQUENCE, WORKER_SEQUENCE]),
        grant("EXECUTE ON FUNCTION", &[&TYPE_FUNCTIONS[..], &WORKER_FUNCTIONS].concat()),
    ]);
    grants
}

fn list(table: &TableName, suffixes: &[&str]) -> String {
    Vec::from_iter(suffixes.iter().map(|suffix| object(table, suffix))).join(", ")
}
