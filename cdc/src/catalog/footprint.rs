//! The memory that the descriptions of a table connector's tables take, which is checked before they are read.

use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError, TableName};

/// The charge for a table or partition. It includes the state of its topic in the producer.
const TABLE_BYTES: i64 = 2048;
/// The charge for a column, without its name and default. The catalog, the list of captured tables and the stream each
/// describe it, and the first two exist twice while the catalog is read again.
const COLUMN_BYTES: i64 = 256;
const NAME_COPIES: i64 = 5;
const DEFAULT_BYTES: i64 = 96;

/// The tables `$1` and their partitions: their number, and their columns' number, name lengths and defaults. Only the stream
/// describes a partition's columns, so they count a quarter.
const SIZES: &str = "with recursive tree (oid) as (
        select unnest($1::oid[]) union select i.inhrelid from tree join pg_inherits i on i.inhparent = tree.oid
    )
    select count(distinct c.oid), coalesce(sum(weight), 0)::int8,
        coalesce(sum(weight * octet_length(a.attname::text)), 0)::int8, count(*) filter (where a.atthasdef and weight = 1)
    from tree join pg_class c using (oid) join pg_attribute a on a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped,
        lateral (select case when c.relispartition then 0.25 else 1 end) w (weight)";

/// The cause and the fix, if the descriptions of `tables` would take more than `bytes_max`.
pub(super) async fn excess(
    client: &Client,
    tables: &[(u32, TableName)],
    bytes_max: Option<usize>,
) -> Result<Option<String>, ControlError> {
    let Some(bytes_max) = bytes_max else { return Ok(None) };
    let row = client.query_one(SIZES, &[&array(tables.iter().map(|(oid, _)| *oid))]).await?;
    let mut bytes = 0;
    for (index, charge) in [TABLE_BYTES, COLUMN_BYTES, NAME_COPIES, DEFAULT_BYTES].into_iter().enumerate() {
        bytes += charge * row.try_get::<_, i64>(index)?;
    }
    let (count, [needed, allowed]) =
        (tables.len(), [bytes as f64, bytes_max as f64].map(|bytes| bytes / f64::from(1 << 20)));
    Ok((needed > allowed).then(|| {
        format!(
            "the descriptions of the {count} selected tables need {needed:.1} MiB, but the memory budget allows {allowed:.1} MiB for them. Raise the memory limit or memory.budget.bytes, or select fewer tables"
        )
    }))
}
