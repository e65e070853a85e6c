//! The steps that set up a subscription's tables and functions, and their names.

use std::sync::LazyLock;

use regex_lite::{Captures, Regex};

use crate::postgres::TableName;
use crate::postgres::quoting::{identifier, literal};
use crate::setup::migration::{self, Migration};
use crate::setup::outbox::schema_step;
use crate::setup::{Object, Setup, Step, ownership, roles};

/// The comment of each table. It has the format version, and keeps connectors from capturing the table.
pub(crate) const COMMENT: &str = "pillion: subscription, format 1";
/// The revision of the tables and functions. Raise it with each change of them. Released workers must keep working.
pub(super) const REVISION: u32 = 10;
/// The suffix of the table of undone events, which only pillion uses.
pub(super) const UNDONE_TABLE: &str = "_undone";
/// The revision of a row of `pg_proc`. It is in the function's code, because some dumps and tools omit comments.
pub(super) const INSTALLED_REVISION: &str =
    "coalesce(substring(prosrc FROM 'revision CONSTANT integer := ([0-9]+)')::int, 1)";
/// The suffixes of the names of the tables that every revision has.
pub(super) const TABLES: [&str; 5] = ["", "_owner", "_offsets", "_checkpoints", "_ids"];
/// The suffixes of the tables for event types and outcomes, which the workers write too.
pub(super) const TYPE_TABLES: [&str; 4] = ["_types", "_workers", "_skipped", "_history"];
/// The suffixes of the tables and functions that only earlier revisions have.
const FORMER_TABLES: [&str; 2] = ["_failures", "_aside"];
const FORMER_FUNCTIONS: [&str; 4] = ["_track", "_recount", "_return", "_drop"];
/// The suffix that PostgreSQL gives to the sequence of `seq`.
pub(super) const SEQUENCE: &str = "_seq_seq";
pub(super) const WORKER_SEQUENCE: &str = "_worker_version";
/// The suffixes of the names of the functions that every revision has. Each declares the revision.
pub(super) const FUNCTIONS: [&str; 3] = ["_take", "_fail", "_deliver"];
/// The suffixes of the other functions. They run with their caller's privileges, so every user of the tables may call them.
pub(super) const ADDED_FUNCTIONS: [&str; 42] = [
    "_previous",
    "_fate",
    "_attach",
    "_promote",
    "_ready_types",
    "_claim",
    "_touched",
    "_fail_rollbacks",
    "_take_types",
    "_fingerprint",
    "_variant",
    "_wanted",
    "_skip",
    "_sort",
    "_declare",
    "_request",
    "_ignore",
    "_lock",
    "_insert",
    "_catch_up",
    "_tidy",
    "_heartbeat",
    "_attempt",
    "_abort",
    "_followers",
    "_give_up",
    "_require_primary",
    "_require_isolation",
    "_reset_role_sql",
    "_open",
    "_start",
    "_end_session",
    "_session",
    "_own_settings",
    "_apply_settings",
    "_next",
    "_refuse_commit",
    "_finish",
    "_discard",
    "_terminate",
    "_report",
    "_count_failures",
];
/// The trigger that gives a deleted event's turn to its successor.
pub(crate) const TRIGGER: &str = "pillion_promote";

/// The columns that come from a record.
pub(super) const EVENT_COLUMNS: &str =
    "id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane";
/// The name under which workers request a row `e`.
pub(super) const TYPE_NAME: &str = "coalesce(nullif(e.type, ''), e.topic)";
/// The first key of the advisory lock. It spells `pill`.
const LOCK_CLASS: i32 = 0x7069_6c6c;

/// The changes of the tables: the revision, the suffixes of the objects that it has added, and its SQL.
const MIGRATIONS: [(u32, &[&str], &str); 7] = [
    (
        1,
        &["", "_owner", "_offsets", "_checkpoints", "_ids", "_retry", "_checkpoints_age", "_ids_age"],
        include_str!("migrations/001_events.sql"),
    ),
    (3, &["_types", "_workers", "_skipped", "_skipped_age"], include_str!("migrations/003_event_types.sql")),
    (4, &[WORKER_SEQUENCE], include_str!("migrations/004_worker_version.sql")),
    (5, &[UNDONE_TABLE], include_str!("migrations/005_undone_events.sql")),
    (7, &["_key", "_unchecked", "_ready"], include_str!("migrations/007_queue.sql")),
    (8, &["_types_paused", "_discards"], include_str!("migrations/008_outcomes.sql")),
    (9, &["_history", "_history_age", "_history_own"], include_str!("migrations/009_history.sql")),
];
/// The files with the functions, in the order in which they are created.
const FUNCTION_FILES: [&str; 8] = [
    include_str!("queue.sql"),
    include_str!("types.sql"),
    include_str!("delivery.sql"),
    include_str!("workers.sql"),
    include_str!("libraries.sql"),
    include_str!("sessions.sql"),
    include_str!("outcomes.sql"),
    include_str!("revision.sql"),
];

/// The steps that create or migrate the tables and functions of the subscription that delivers to `table`.
pub fn setup_steps(table: &TableName, setup: &Setup) -> Vec<Step> {
    let migrations = MIGRATIONS.map(|(revision, suffixes, sql)| Migration {
        revision,
        creates: suffixes.iter().map(|suffix| object(table, suffix)).collect(),
        sql: expand(sql, table),
    });
    let migrate = migration::statement(&expand("{installed_revision}", table), REVISION, &migrations);
    let comment = |name: &TableName| format!("COMMENT ON TABLE {} IS {};", name.quoted(), literal(COMMENT));
    let comments = Vec::from_iter(tables(table, &[&TABLES[..], &TYPE_TABLES].concat()).iter().map(comment)).join("\n");
    let functions = expand(&FUNCTION_FILES.join("\n"), table).trim_end().to_owned();
    let mut steps = roles::login(setup);
    steps.extend(schema_step(table));
    steps.push(Step::new(
        Object::Subscription(table.clone()),
        [refuse_foreign_tables(table), migrate, comments, functions],
    ));
    for (role, is_worker) in [(&setup.role, false), (&setup.worker_role, true)] {
        let step =
            |role: &String| Step::new(Object::Privileges(role.clone()), [grants(table, role, is_worker).join("\n")]);
        steps.extend(role.iter().map(step));
    }
    let own_tables = tables(table, &[&TABLES[..], &TYPE_TABLES, &[UNDONE_TABLE]].concat());
    let own_functions = Vec::from_iter(FUNCTIONS.iter().chain(&ADDED_FUNCTIONS).map(|suffix| object(table, suffix)));
    steps.push(ownership::of_tables(own_tables, &own_functions, setup.owner.as_deref()));
    steps
}

/// The statement that fails if a migration would adopt a table that pillion has not created.
fn refuse_foreign_tables(table: &TableName) -> String {
    let is_table = |suffix: &&&str| TABLES.contains(suffix) || TYPE_TABLES.contains(suffix) || **suffix == UNDONE_TABLE;
    let mut rows = Vec::new();
    for (revision, suffixes, _) in MIGRATIONS {
        rows.extend(suffixes.iter().filter(is_table).map(|suffix| format!("('{{table{suffix}}}', {revision})")));
    }
    expand(&include_str!("foreign_tables.sql").trim_end().replace("{revisions_of_tables}", &rows.join(", ")), table)
}

/// Replaces the placeholders of an SQL text. `{table_ids}` is the qualified name with that suffix, and `{index_key}` the plain one.
pub(super) fn expand(template: &str, table: &TableName) -> String {
    static NAME: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\{(table|index)([a-z_]*)\}").expect("the expression is valid"));
    let tables = TYPE_TABLES.map(|suffix| format!("TABLE {}", object(table, suffix)));
    let functions = ADDED_FUNCTIONS.map(|suffix| format!("FUNCTION {}", object(table, suffix)));
    let added_objects = Vec::from_iter(tables.iter().chain(&functions).map(|name| literal(name)));
    let installed =
        format!("coalesce((SELECT {INSTALLED_REVISION} FROM pg_proc WHERE oid = to_regproc('{{table_take}}')), 0)");
    let own_fragments = [
        ("{event_columns}", EVENT_COLUMNS),
        ("{type_name}", TYPE_NAME),
        ("{added_objects}", &added_objects.join(", ")),
        ("{type_tables}", &list(table, &TYPE_TABLES)),
        ("{added_functions}", &list(table, &ADDED_FUNCTIONS)),
        ("{lock}", &lock(table)),
        ("{comment}", &literal(COMMENT)),
        ("{trigger}", TRIGGER),
        ("{channel}", &literal(&table.name)),
        ("{sequence}", &literal(&object(table, SEQUENCE))),
        ("{revision}", &REVISION.to_string()),
        ("{installed_revision}", &installed),
    ];
    let mut sql = template.to_owned();
    for (placeholder, text) in fragments().chain(own_fragments) {
        sql = sql.replace(placeholder, text);
    }
    let name = |found: &Captures<'_>| match &found[1] {
        "table" => object(table, &found[2]),
        _ => identifier(&format!("{}{}", table.name, &found[2])),
    };
    NAME.replace_all(&sql, name).into_owned()
}

/// The placeholders that `fragments.sql` defines, with their texts.
fn fragments<'a>() -> impl Iterator<Item = (&'a str, &'a str)> {
    let paragraphs = include_str!("fragments.sql").trim_end().split("\n\n");
    paragraphs.filter_map(|paragraph| paragraph[paragraph.find('{')?..].split_once(" = "))
}

/// The quoted and qualified name of the table or function with this suffix.
pub(super) fn object(table: &TableName, suffix: &str) -> String {
    format!("{}.{}", identifier(&table.schema), identifier(&format!("{}{suffix}", table.name)))
}

/// The call that takes the lock for adding or skipping events. Handlers never take it.
pub(super) fn lock(table: &TableName) -> String {
    format!("pg_advisory_xact_lock({LOCK_CLASS}, {}::regclass::oid::integer)", literal(&object(table, "")))
}

/// The names of all tables that any revision has for the subscription that delivers to `table`, beginning with that one.
pub(crate) fn table_names(table: &TableName) -> Vec<TableName> {
    tables(table, &[&TABLES[..], &TYPE_TABLES, &[UNDONE_TABLE], &FORMER_TABLES].concat())
}

/// The quoted and qualified names of all functions that any revision has.
pub(crate) fn function_names(table: &TableName) -> Vec<String> {
    FUNCTIONS.iter().chain(&ADDED_FUNCTIONS).chain(&FORMER_FUNCTIONS).map(|suffix| object(table, suffix)).collect()
}

fn tables(table: &TableName, suffixes: &[&str]) -> Vec<TableName> {
    suffixes.iter().map(|suffix| TableName { name: format!("{}{suffix}", table.name), ..table.clone() }).collect()
}

/// The privileges of a login of pillion's that does not own the tables, or of the workers' role.
pub(super) fn grants(table: &TableName, role: &str, is_worker: bool) -> Vec<String> {
    let role = identifier(role);
    let grant =
        |privileges: &str, suffixes: &[&str]| format!("GRANT {privileges} {} TO {role};", list(table, suffixes));
    let mut grants = vec![format!("GRANT USAGE ON SCHEMA {} TO {role};", identifier(&table.schema))];
    if is_worker {
        grants.extend([
            grant("SELECT, UPDATE, DELETE ON", &[""]),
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
    // Both need these, because a worker's request skips events, and pillion reads the workers' version.
    grants.extend([
        grant("SELECT, INSERT, UPDATE, DELETE ON", &TYPE_TABLES),
        grant("SELECT, UPDATE ON SEQUENCE", &[WORKER_SEQUENCE]),
        grant("EXECUTE ON FUNCTION", &ADDED_FUNCTIONS),
    ]);
    grants
}

fn list(table: &TableName, suffixes: &[&str]) -> String {
    Vec::from_iter(suffixes.iter().map(|suffix| object(table, suffix))).join(", ")
}
