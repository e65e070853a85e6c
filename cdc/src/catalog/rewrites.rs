//! The transactions that may have given their id to every row of a table.

/// Returns a table's `oid` and a transaction's `xmin`, for the tables in the array that replaces `{tables}`.
///
/// A rewrite that changes `xmin` creates a new TOAST table, whose catalog rows keep the rewriter's id. VACUUM FULL, CLUSTER,
/// TRUNCATE and a plain REPACK keep the TOAST table. Without one, any change to the table's definition is suspected.
/// `REPACK (CONCURRENTLY)` changes no column, so from PostgreSQL 19 that includes the table's own catalog row.
const REWRITES: &str = "SELECT c.oid, changed.xmin FROM pg_class c
    JOIN pg_attribute created ON created.attrelid = c.oid AND created.attnum = -1,
    LATERAL (SELECT a.xmin FROM pg_attribute a WHERE a.attrelid = coalesce(nullif(c.reltoastrelid, 0), c.oid)
        UNION ALL SELECT c.xmin WHERE c.reltoastrelid = 0 AND c.relfilenode NOT IN (0, c.oid)
            AND current_setting('server_version_num')::int >= 190000) changed
    WHERE c.oid = ANY ({tables}::oid[]) AND NOT changed.xmin = created.xmin";

/// A query with the columns `oid` and `xmin`. `tables` is SQL for an array of OIDs.
pub(crate) fn rewrites_query(tables: &str) -> String {
    REWRITES.replace("{tables}", tables)
}
