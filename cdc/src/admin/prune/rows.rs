//! Rows one by one, in batches by place: the table is read through once, however many rows stay.

use super::whole_partitions::{Leaf, is_lock_timeout};
use super::{PruneError, PruneOptions, Pruned, in_transaction};
use crate::postgres::Client;

/// Rows in a page where nothing is known of the table.
const ROWS_IN_PAGE: f64 = 40.0;

/// Deletes what is old and published, or counts it.
pub(super) async fn delete(
    client: &Client,
    leaf: &Leaf,
    options: &PruneOptions,
    pruned: &mut Pruned,
) -> Result<(), PruneError> {
    let rows = &leaf.rows;
    let condition = &leaf.is_removable;
    if options.dry_run {
        let count: i64 =
            client.query_one(&format!("select count(*) from {rows} and {condition}"), &[]).await?.try_get(0)?;
        pruned.rows += count.unsigned_abs();
        return Ok(());
    }
    let query = "select pg_relation_size(c.oid) / current_setting('block_size')::int8,
            (reltuples / nullif(relpages, 0))::float8 from pg_class c where c.oid = $1::oid";
    let row = client.query_one(query, &[&leaf.oid.to_string()]).await?;
    let pages: i64 = row.try_get(0)?;
    let rows_in_page = row.try_get::<_, Option<f64>>(1)?.filter(|rows| *rows >= 1.0).unwrap_or(ROWS_IN_PAGE);
    let step = ((f64::from(options.batch) / rows_in_page) as i64).max(1);
    let mut first = 0;
    while first < pages {
        let end = first + step;
        let delete = format!("delete from {rows} and ctid >= '({first},0)' and ctid < '({end},0)' and {condition}");
        match in_transaction(client, client.execute(&delete, &[])).await {
            Ok(deleted) => pruned.rows += deleted,
            Err(error) if is_lock_timeout(&error) => pruned.batches_locked += 1,
            Err(error) => return Err(error.into()),
        }
        first = end;
    }
    Ok(())
}
