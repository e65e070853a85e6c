//! Numbered migrations of pillion's own tables.
//!
//! Invariant: a database has exactly one revision of each group of objects, because the migrations that it lacks run in one
//! transaction with the replacement of the functions. Pillion uses only the revision that it installs itself.
//!
//! A released migration is never edited. It must be able to run again, because that also recreates a dropped table. The
//! later migrations then run again too.

use crate::postgres::quoting::{do_block, literal};

/// One change of the tables.
pub(crate) struct Migration {
    /// The revision that first had it. A revision that has changed only functions has no migration.
    pub(crate) revision: u32,
    /// The quoted names of the tables, indexes and sequences that it creates, and that the newest revision still has.
    pub(crate) creates: Vec<String>,
    pub(crate) sql: String,
}

/// The statement that runs the migrations which a database lacks, and fails if the database has a revision after `newest`.
///
/// `installed` is an SQL expression for the database's revision, which is 0 before the first setup.
pub(crate) fn statement(installed: &str, newest: u32, migrations: &[Migration]) -> String {
    let mut body = format!(
        "DECLARE
    installed integer := {installed};
BEGIN
IF installed > {newest} THEN
    RAISE 'a newer version of pillion has installed these tables and functions; use that version';
END IF;\n"
    );
    for Migration { revision, creates, sql } in migrations {
        let missing = creates.iter().map(|name| format!("\n    OR to_regclass({}) IS NULL", literal(name)));
        let missing = String::from_iter(missing);
        body += &format!(
            "\n-- Migration {revision}.\nIF installed < {revision}{missing}\nTHEN\ninstalled := {revision};\n{}\nEND IF;\n",
            sql.trim_end()
        );
    }
    do_block(&format!("{body}END"))
}
