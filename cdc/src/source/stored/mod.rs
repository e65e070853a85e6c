//! Rows as they lie in their tables, read by SELECT and given the form that the stream of changes has: what
//! [`crate::source::polling`] and [`crate::source::snapshot`] are built of.
//!
//! Invariant: a value's text is what `pgoutput` sends for it, for both come from the type's output function under the
//! same settings ([`begin`]). Rows are taken as the server sends them, never more than one at a time.

mod chronology;
mod oversized;
mod rows;
mod table;
#[cfg(test)]
mod tests;
mod transaction_id;
mod updates;

use crate::postgres::profile::FULL_SCAN;
use crate::postgres::quoting::literal;

pub use chronology::NoRowTime;
pub(crate) use chronology::{COMMIT_TIME, Chronology, Order, RowTime, Start};
pub(crate) use oversized::mark_withheld;
pub(crate) use rows::{Rows, limit_row};
pub(crate) use table::{Table, TableError, TableReader};
pub(crate) use transaction_id::{NEXT_TRANSACTION, TransactionIds, parse_snapshot, widen};
pub(crate) use updates::{count_updates, has_recorded_updates, inserting_transactions};

/// The statements that open a transaction to read in: one snapshot for all of it, that of another session if its name
/// (`pg_export_snapshot`, CREATE_REPLICATION_SLOT) is given, and values printed as the stream's are, whatever the role
/// has been set to. Time limits of the role's do not hold: rows wait in the server while the broker is slow.
pub(crate) fn begin(exported: Option<&str>) -> String {
    let import = exported.map(|name| format!("SET TRANSACTION SNAPSHOT {};", literal(name)));
    format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {import}
         SET LOCAL datestyle = 'ISO'; SET LOCAL intervalstyle = 'postgres'; SET LOCAL timezone = 'UTC';
         SET LOCAL bytea_output = 'hex'; SET LOCAL extra_float_digits = 1; {FULL_SCAN}",
        import = import.unwrap_or_default()
    )
}
