//! The queries with which a streaming connector prepares for a recovery, and gives way to one.

use std::time::Duration;

use crate::catalog::{Catalog, Member};
use crate::config::ConnectorConfig;
use crate::handle::Connector;
use crate::postgres::profile::LOOKUP;
use crate::postgres::quoting::{array, literal};
use crate::postgres::{Control, ControlError, ask};
use crate::progress::anchor::Sample;
use crate::source::stored::{TransactionIds, widen};

const LOCK_ATTEMPTS: u32 = 50;
const LOCK_DELAY: Duration = Duration::from_millis(200);

/// `age` counts from the next transaction id, so it also covers the transactions that began after the last commit.
const SAMPLE: &str = "select pg_snapshot_xmin(s)::text::int8, pg_snapshot_xmax(s)::text::int8 + age(pg_snapshot_xmax(s)::xid),
        (case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_insert_lsn() end - '0/0')::int8,
        floor(1000 * extract(epoch from case when pg_is_in_recovery() then pg_last_xact_replay_timestamp() else statement_timestamp() end))::int8
    from pg_current_snapshot() s";

pub(crate) async fn sample(control: &Control) -> Result<Sample, ControlError> {
    let row = control.client().query_one(&control.for_server(SAMPLE), &[]).await?;
    let number = |column| row.try_get(column).map(i64::unsigned_abs);
    Ok(Sample {
        oldest_xid: number(0)?,
        next_xid: number(1)?,
        lsn: number(2)?,
        time_ms: row.try_get(3)?,
        updates: None,
    })
}

/// Records a gap if a table has joined the publication since the horizon, and has rows that were written in between.
pub(super) async fn check_joined_tables(control: &Control, connector: &Connector, catalog: &Catalog, now: Sample) {
    // `pillion dev` republishes such rows by itself.
    if connector.tolerates_missing_columns {
        return;
    }
    let (status, next) = (&connector.status, now.next_xid);
    // A table that joined after the sample looks old, and is left to the next check.
    let joined = |member: &Member| {
        let added_by = member.published.as_ref().and_then(|it| it.added_by);
        added_by.map_or(0, |xid| widen(xid as u32, next))
    };
    let Some(horizon) = status.progress().table_joined(catalog.members().map(joined).max().unwrap_or(0)) else {
        return;
    };
    for member in catalog.members().filter(|it| joined(it) >= horizon.xid) {
        let (ids, name, xid) = (TransactionIds::Xmin { next }, &member.name, joined(member));
        let rows = format!("{} WHERE {} AND {}", name.quoted(), ids.at_least(horizon.xid), ids.below(xid));
        // A table that cannot be searched may have such rows.
        if !ask(control.client(), &format!("{LOOKUP} SELECT FROM {rows} LIMIT 1")).await.is_ok_and(|it| it.is_empty()) {
            let cause = format!("transaction {xid} added {name} to the publication");
            status.progress().joined_table_had_rows(cause, horizon.time_ms);
        }
    }
    status.progress().joined_tables_searched();
}

/// The reason why no recovery can run on this server now.
pub(crate) async fn obstacle(control: &Control, catalog: &Catalog) -> Result<Option<String>, ControlError> {
    let query = "select pg_is_in_recovery(), (select min(subname::text) from pg_subscription s
        join pg_subscription_rel on srsubid = s.oid where subenabled and srrelid = any($1::oid[]))";
    let row = control.client().query_one(query, &[&array(catalog.members().map(|it| it.oid))]).await?;
    if row.try_get(0)? {
        return Ok(Some("the server is a standby; connect to the primary".to_owned()));
    }
    let subscription: Option<String> = row.try_get(1)?;
    Ok(subscription.map(|name| format!("logical subscription {name} still fills the outbox; finish the switch")))
}

/// Takes the slot's recovery lock until the connection ends. A later leader of a replica set can end that connection.
pub(crate) async fn try_lock(control: &Control, connector: &Connector) -> Result<bool, ControlError> {
    let epoch = connector.leadership.as_ref().map_or("true".to_owned(), |it| it.session_lock());
    let query = format!("select pg_try_advisory_lock({}), {epoch}", key(connector));
    control.client().batch_execute("SET idle_session_timeout = 0").await?;
    // A failed connector holds it for a moment at each retry.
    for _ in 0..LOCK_ATTEMPTS {
        if control.client().query_one(&query, &[]).await?.try_get(0)? {
            return Ok(true);
        }
        tokio::time::sleep(LOCK_DELAY).await;
    }
    Ok(false)
}

/// Whether another process is recovering, whose producer must not be fenced.
pub(super) async fn is_locked(control: &Control, connector: &Connector) -> Result<bool, ControlError> {
    let query = format!("select not pg_try_advisory_xact_lock_shared({})", key(connector));
    let is_locked = control.client().query_one(&query, &[]).await?.try_get(0)?;
    if is_locked && let Some(leadership) = &connector.leadership {
        leadership.evict_predecessors(control).await;
    }
    Ok(is_locked)
}

fn key(config: &ConnectorConfig) -> String {
    format!("hashtextextended({}, 0)", literal(&format!("pillion recovery {}", config.slot)))
}
