//! The tables that a table connector captures, and the name under which each is published.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Storage, TableDetails};
use crate::postgres::TableName;
use crate::postgres::pgoutput::Column;

/// A table whose changes are in the stream. Its partitions are part of it; an inheritance child is a table of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CapturedTable {
    /// The name in its topic and records. It differs from the current name after a rename out of `table.include.list`.
    pub(crate) name: TableName,
    pub(crate) details: Arc<TableDetails>,
    /// Any other table has to be read with `ONLY`.
    pub(crate) is_partitioned: bool,
    /// The OIDs of its partitions, at every level.
    pub(crate) partitions: Vec<u32>,
    /// The columns whose values no record shows in full. The catalog leaves this empty.
    pub(crate) secret_columns: Vec<String>,
    /// Those of them that no record has at all, and that snapshots therefore do not read.
    pub(crate) excluded_columns: Vec<String>,
    /// The columns that the stream sends.
    pub(crate) columns: Vec<Column>,
    /// The publication's row filter as an SQL condition; `true` without one.
    pub(crate) row_filter: String,
    /// The OID of its row in `pg_publication_rel`, or 0 if it is not listed by name. It changes when the table is added
    /// again or gets another row filter or column list, and changes may then be missing from the stream.
    pub(crate) publication_entry: u32,
    pub(crate) storage: Arc<Storage>,
}

/// The captured tables, sorted by name.
pub(crate) type CapturedTables = Arc<[CapturedTable]>;

/// The tables that the lists select, divided by whether the database allows capturing them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    pub(crate) captured: CapturedTables,
    /// The other tables, each with the cause and the fix.
    pub(crate) left_out: BTreeMap<TableName, String>,
    /// The problems that refuse a connector which has never run.
    pub(crate) first_start_refusals: Vec<String>,
}

/// A relation as the stream described it.
#[derive(Debug, Clone)]
pub(crate) struct RelationQuery {
    pub(crate) oid: u32,
    pub(crate) name: TableName,
    pub(crate) columns: Vec<Column>,
    /// Whether it had the default replica identity, but no primary key to serve as that.
    pub(crate) is_keyless: bool,
    /// The transaction of its first change since the description.
    pub(crate) transaction_id: u32,
}

/// Whether a relation's changes are captured.
#[derive(Debug, Clone)]
pub(crate) enum Lookup {
    Captured {
        /// The name in topic and records.
        name: TableName,
        /// The captured table, which for a partition is its root. Its types include those of the described columns. A
        /// table that was dropped before the connector saw it has no columns, key or indexes here.
        details: Arc<TableDetails>,
        /// Whether the relation is only a partition of the table, so that truncating it does not empty the table.
        is_partition: bool,
    },
    NotCaptured,
}
