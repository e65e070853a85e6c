//! The SQL that reads a chunk.

use std::ops::Bound;

use crate::capture::snapshot::{Key, KeyOrder, Read};
use crate::catalog::{CapturedTable, HIDES_ROWS, UniqueIndex};
use crate::postgres::quoting::{array, identifier, literal};

/// The ids of the open transactions that have written to the table `oid` or its partitions. A transaction releases its
/// locks only after it has become visible.
pub(super) fn writers(oid: u32) -> String {
    format!(
        "with recursive tree (oid) as (
            select {oid}::oid union select i.inhrelid from tree join pg_inherits i on i.inhparent = tree.oid
        ), locks as materialized (select * from pg_locks where granted)
        select distinct own.transactionid::text from locks written join locks own using (virtualtransaction)
        where written.locktype = 'relation' and written.mode = 'RowExclusiveLock' and written.relation in (table tree)
            and written.database = (select oid from pg_database where datname = current_database())
            and own.locktype = 'transactionid' and own.mode = 'ExclusiveLock'"
    )
}

/// An SQL condition: whether the table `c` or a partition was altered after the transaction's MVCC snapshot was taken.
/// The catalog row that the snapshot sees then has a committed `xmax`.
const WAS_ALTERED: &str = "exists (
    select from pg_current_snapshot() s, (
        select xmax from pg_class where oid = any(c.oid || array(select relid::oid from pg_partition_tree(c.oid)))
        union all select xmax from pg_attribute where attrelid = c.oid
    ) old
    where case when age(old.xmax) <= age(pg_snapshot_xmin(s)::xid) then 'committed' = pg_xact_status(
        (pg_snapshot_xmin(s)::text::int8 + age(pg_snapshot_xmin(s)::xid) - age(old.xmax))::text::xid8) end)";

/// An SQL condition: whether `table` lists every partition of the table `c`. No fingerprint would show the removal of
/// another one, so its rows would stay in the topic.
fn has_known_partitions(table: &CapturedTable) -> String {
    format!(
        "not exists (select relid::oid from pg_partition_tree(c.oid) where level > 0 except select unnest('{}'::oid[]))",
        array(table.partitions.iter().copied())
    )
}

/// Opens the chunk's transaction. Returns one row about the table, and then one for each column of the index.
///
/// A query locks the table and its partitions, because `LOCK TABLE` is not allowed with column privileges. It takes the
/// MVCC snapshot before the lock, and would find a table that was rewritten in between empty, so that counts as a change.
/// Sorting is disabled because, with poor statistics, the planner would sort the rest of the table for each chunk.
pub(super) fn begin(read: &Read, index: &UniqueIndex) -> String {
    let table = &read.table;
    let has_known_partitions = if read.allows_new_partitions { "true".to_owned() } else { has_known_partitions(table) };
    let (details, entry) = (&table.details, table.publication_entry);
    let (oid, name, index) = (details.oid, literal(&details.name.quoted()), literal(&index.name));
    let columns = details.columns.iter().map(|c| format!("{} {} {} {}/", c.number, c.type_id, c.type_modifier, c.name));
    let (columns, relation) = (literal(&columns.collect::<String>()), relation(table));
    format!(
        "begin isolation level repeatable read, read only;
        set local enable_sort = off; set local jit = off; set local max_parallel_workers_per_gather = 0;
        select 1 from {relation} limit 0;
        select pg_current_snapshot(), pg_is_in_recovery(), {HIDES_ROWS},
            c.oid = {oid} and ({entry} = 0 or exists (select from pg_publication_rel where oid = {entry})) and {columns} = (
                select string_agg(concat_ws(' ', attnum, atttypid, atttypmod, attname) || '/', '' order by attnum)
                from pg_attribute where attrelid = c.oid and attnum > 0 and not attisdropped)
                and not {WAS_ALTERED} and {has_known_partitions},
            (select (sum(reltuples) filter (where reltuples >= 0))::int8 from pg_class
             where relkind = 'r' and (oid = c.oid or oid in (select relid from pg_partition_tree(c.oid))))
        from pg_class c where c.oid = {name}::regclass;
        select a.attname, concat_ws(':', a.attnum, t.oid, k.collation_id), format_type(t.oid, -1),
            concat('::' || format_type(nullif(t.oid, a.atttypid), -1),
                ' collate ' || nullif(k.collation_id, a.attcollation)::regcollation),
            case when t.typtype = 'b' and not pg_type_is_visible(t.oid) then t.typnamespace::regnamespace end
        from pg_index i join pg_class x on x.oid = i.indexrelid
        cross join unnest(i.indkey::int2[], i.indcollation::oid[]) with ordinality k (attnum, collation_id, position)
        join pg_attribute a on a.attrelid = i.indrelid and a.attnum = k.attnum
        join pg_type t on t.oid = (with recursive base (oid, next) as (
                select oid, typbasetype from pg_type where oid = a.atttypid
                union all select b.oid, b.typbasetype from base join pg_type b on b.oid = base.next
            ) select oid from base where next = 0)
        where i.indrelid = {oid} and x.relname = {index} and i.indisunique and i.indisvalid and k.position <= i.indnkeyatts
        order by k.position"
    )
}

/// Returns the bytes that the table `oid` and its partitions take, without indexes.
pub(super) fn size(oid: u32) -> String {
    format!(
        "select coalesce(sum(pg_table_size(oid)), 0) from (select {oid}::oid union select relid from pg_partition_tree({oid})) tree (oid)"
    )
}

/// Estimates the number of rows and the bytes of their texts, from about 16 MiB of a table that has `bytes`.
pub(super) fn sample(table: &CapturedTable, bytes: u64) -> String {
    let columns = table.columns.iter().filter(|column| !table.excluded_columns.contains(&column.name));
    let (columns, factor) = (list(columns.map(|column| identifier(&column.name))), 1 + (bytes >> 24));
    format!(
        "select count(*) * {factor}, sum(octet_length(row({columns})::text)) * {factor}
        from {} tablesample system (100.0 / {factor}) where ({})",
        relation(table),
        table.row_filter
    )
}

/// Returns whether the relation `oid` has no pages, and its partition constraint.
pub(super) fn describe_partition(oid: u32) -> String {
    format!("select pg_relation_size({oid}) = 0, coalesce(pg_get_partition_constraintdef({oid}), 'true')")
}

/// Returns a row if one of the first rows of the relation `oid` is older than the transaction `horizon`. The role may
/// have no privileges on a partition, so it is read through its table.
pub(super) fn old_row(table: &CapturedTable, oid: u32, constraint: &str, horizon: u32) -> String {
    format!(
        "select from (select xmin as writer from {} where tableoid = {oid} and {constraint} limit 10000) rows
        where age(writer) > age('{horizon}'::xid) limit 1",
        relation(table)
    )
}

fn relation(table: &CapturedTable) -> String {
    format!("{}{}", if table.is_partitioned { "" } else { "only " }, table.details.name.quoted())
}

/// A column of the key, from a row of [`begin`].
pub(super) struct KeyColumn {
    pub(super) name: String,
    pub(super) signature: String,
    /// A domain's base type: some have no operators of their own, and a bound need not satisfy the constraints.
    pub(super) type_name: String,
    /// The cast to that type and the index's `COLLATE` clause, where needed: a needless cast can hide the index's order.
    pub(super) conversion: String,
    /// The schema of an extension's type, if it is not on the search path; otherwise empty.
    pub(super) schema: String,
}

pub(super) fn order(key: &[KeyColumn]) -> KeyOrder {
    let signature = key.iter().map(|column| column.signature.as_str()).collect::<Vec<_>>().join(",");
    KeyOrder { columns: key.iter().map(|column| column.name.clone()).collect(), signature }
}

/// Returns one row if the bounds are valid values of the key.
///
/// It also puts the key's operators on the search path. Without that, a `citext` column would be sorted as `citext` but
/// compared as `text`, and rows would be skipped.
pub(super) fn check_bounds(read: &Read, key: &[KeyColumn]) -> String {
    let schemas = key.iter().filter(|column| !column.schema.is_empty()).map(|column| format!(",{}", column.schema));
    let path = literal(&schemas.collect::<String>());
    let bounds = bounds(read).map(|(_, values)| format!(", row({}) is null", typed(values, key)));
    format!(
        "select set_config('search_path', ltrim(current_setting('search_path') || {path}, ','), true){}",
        bounds.collect::<String>()
    )
}

/// Selects the published columns of the first or the last `limit` rows in the read's range.
pub(super) fn select(read: &Read, key: &[KeyColumn], direction: &str, limit: usize) -> String {
    let table = &read.table;
    let qualified = |column: &KeyColumn| format!("t.{}{}", identifier(&column.name), column.conversion);
    let conditions = bounds(read).map(|(operator, values)| {
        format!(" and ({}) {operator} ({})", list(key.iter().take(values.len()).map(qualified)), typed(values, key))
    });
    // The role need not have the privilege to read an excluded column.
    let value =
        |name: &String| if table.excluded_columns.contains(name) { "null".to_owned() } else { identifier(name) };
    format!(
        "select {} from {} t where ({}){} order by {} limit {limit}",
        list(table.columns.iter().map(|column| value(&column.name))),
        relation(table),
        table.row_filter,
        conditions.collect::<String>(),
        list(key.iter().map(|column| format!("{} {direction}", qualified(column)))),
    )
}

fn bounds(read: &Read) -> impl Iterator<Item = (&'static str, &Key)> {
    let lower = match &read.lower {
        Bound::Included(key) => Some((">=", key)),
        Bound::Excluded(key) => Some((">", key)),
        Bound::Unbounded => None,
    };
    lower.into_iter().chain(read.upper.as_ref().map(|key| ("<=", key)))
}

fn typed(values: &Key, key: &[KeyColumn]) -> String {
    list(values.iter().zip(key).map(|(value, column)| format!("{}::{}", literal(value), column.type_name)))
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
