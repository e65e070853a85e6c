//! Counts the updates of outbox rows, which replace their transaction ids and commit times.

use crate::catalog::OutboxTable;
use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError};

/// The number of updated rows in the server's statistics of these tables. It takes no locks.
pub(crate) async fn count_updates<'a>(
    client: &Client,
    tables: impl IntoIterator<Item = &'a OutboxTable>,
) -> Result<u64, ControlError> {
    let oids = array(tables.into_iter().flat_map(OutboxTable::leaves).map(|leaf| leaf.oid));
    let query = "select coalesce(sum(pg_stat_get_tuples_updated(oid)), 0)::int8 from unnest($1::oid[]) oid";
    Ok(client.query_one(query, &[&oids]).await?.try_get::<_, i64>(0)?.unsigned_abs())
}
