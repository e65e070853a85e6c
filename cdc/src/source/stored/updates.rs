//! The updates of outbox rows, which replace their transaction ids and commit times.

use super::{NEXT_TRANSACTION, Table, TransactionIds};
use crate::catalog::{OutboxTable, rewrites_query};
use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError};
use crate::setup::original_xmin::{COLUMN, TRIGGER};

/// The number of updated rows in the server's statistics of these tables. It takes no locks.
pub(crate) async fn count_updates<'a>(
    client: &Client,
    tables: impl IntoIterator<Item = &'a OutboxTable>,
) -> Result<u64, ControlError> {
    let oids = array(tables.into_iter().flat_map(OutboxTable::leaves).map(|leaf| leaf.oid));
    let query = "select coalesce(sum(pg_stat_get_tuples_updated(oid)), 0)::int8 from unnest($1::oid[]) oid";
    Ok(client.query_one(query, &[&oids]).await?.try_get::<_, i64>(0)?.unsigned_abs())
}

/// Whether every row that was updated since transaction `since` has recorded the transaction that inserted it. `next` is the
/// next transaction's id.
///
/// The trigger must have been in place throughout, which also excludes a restored dump. After a rewrite, the updated rows would
/// seem to precede all others. A new partition gets the trigger in the transaction that attaches it.
pub(crate) async fn has_recorded_updates(
    client: &Client,
    table: &OutboxTable,
    since: u64,
    next: u64,
) -> Result<bool, ControlError> {
    if table.attribute(COLUMN).is_none() {
        return Ok(false);
    }
    let is_earlier = TransactionIds::Xmin { next }.below(since);
    let query = format!(
        "select count(*) = cardinality($1::oid[]) and not exists (select from ({}) rewrites where not {is_earlier})
         from pg_trigger t where tgrelid = any($1::oid[]) and tgname = '{TRIGGER}' and tgenabled = 'A'
           and ({is_earlier} or exists (select from pg_inherits i where inhrelid = tgrelid and i.xmin = t.xmin))",
        rewrites_query("$2")
    );
    let members = array(table.members.iter().map(|member| member.oid));
    let leaves = array(table.leaves().map(|leaf| leaf.oid));
    Ok(client.query_one(&query, &[&members, &leaves]).await?.try_get(0)?)
}

/// The ids of the transactions that inserted the rows, if all of those that the table has recorded are still valid. Otherwise
/// an updated row has the id of its last update.
pub(crate) async fn inserting_transactions(client: &Client, table: &Table) -> Result<TransactionIds, ControlError> {
    let next = client.query_one(&format!("select {NEXT_TRANSACTION}"), &[]).await?.try_get::<_, i64>(0)?.unsigned_abs();
    if table.catalog.attribute(COLUMN).is_some() {
        let original = TransactionIds::Original { next };
        let query = format!("select min({}) from {} where {COLUMN} is not null", original.value(), table.quoted());
        if let Some(oldest) = client.query_one(&query, &[]).await?.try_get::<_, Option<i64>>(0)?
            && has_recorded_updates(client, &table.catalog, oldest.unsigned_abs(), next).await?
        {
            return Ok(original);
        }
    }
    Ok(TransactionIds::Xmin { next })
}
