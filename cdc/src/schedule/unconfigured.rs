//! Finds the tables of scheduled events that `schedule.table` does not name. Without that setting, none is released.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::report;
use crate::catalog::{MAY_READ_UNNAMED, Selector};
use crate::config::ConnectorConfig;
use crate::handle::Connector;
use crate::postgres::{Client, Control, TableName};
use crate::setup::scheduled::{DESTINATION, MARKER, ScheduleError};
use crate::status::ScheduleStatus;

const STATE_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// The start of the error for a table that must not be queried.
const UNTRUSTED: &str = "another service owns";

/// Logs such a table once the connector publishes, and then at intervals. It holds no connection in between.
pub(super) async fn watch(connector: Connector) -> ! {
    while !connector.capture.is_enabled() {
        sleep(STATE_INTERVAL).await;
        if connector.status.not_publishing().is_some() {
            continue;
        }
        let check = async { find(Control::connect(&connector.postgres).await.ok()?.client(), &connector).await?.error };
        if let Ok(Some(reason)) = timeout(CHECK_TIMEOUT, check).await {
            tracing::warn!(reason, "scheduled events are not being released");
        }
        sleep(CHECK_INTERVAL).await;
    }
    std::future::pending().await
}

/// The connector's settings for each further table that was created for one of its outboxes. It skips the tables that
/// `pillion dev` has set aside, and possible archives: two tables for one outbox, or any while `schedule.table` is missing.
pub(crate) async fn further_tables(
    client: &Client,
    config: &ConnectorConfig,
) -> Option<Vec<(TableName, ConnectorConfig)>> {
    let query = format!(
        "select nspname::text, relname::text, col_description(c.oid, attnum), {MAY_READ_UNNAMED} or exists (
            select from pg_class o join pg_namespace s on s.oid = o.relnamespace where o.relowner = c.relowner
                and col_description(c.oid, attnum) = '{DESTINATION}' || s.nspname || '.' || o.relname)
        from pg_description join pg_class c on c.oid = objoid join pg_namespace n on n.oid = relnamespace
        join pg_attribute on attrelid = c.oid and attname = 'deliver_at'
        where objoid >= 16384 and classoid = 'pg_class'::regclass and description = $1
            and nspname !~ '^pillion_(aside|replaced)' order by 1, 2 limit 1000"
    );
    let selector = Selector::new(if config.capture.is_enabled() { &[] } else { &config.tables });
    let rows = client.query(&query, &[&MARKER]).await.ok()?;
    let mut untrusted = Vec::new();
    let tables = rows.iter().filter_map(|row| {
        let outbox: TableName = row.try_get::<_, &str>(2).ok()?.strip_prefix(DESTINATION)?.parse().ok()?;
        let table = TableName { schema: row.try_get(0).ok()?, name: row.try_get(1).ok()? };
        if !row.try_get(3).unwrap_or(false) {
            untrusted.push(table.clone());
        }
        Some((table, outbox))
    });
    let (all, schedule) = (Vec::from_iter(tables), &config.schedule);
    let is_own = |table: &TableName| schedule.table.as_ref() == Some(table);
    let has_own = schedule.is_optional || all.iter().any(|(table, _)| is_own(table));
    let may_be_archive = |outbox: &TableName| {
        schedule.table.is_some() && (!has_own || all.iter().filter(|(_, other)| other == outbox).count() > 1)
    };
    let further =
        all.iter().filter(|(table, outbox)| selector.matches(outbox) && !is_own(table) && !may_be_archive(outbox));
    let tables = further.cloned().map(|(table, outbox)| {
        let mut config = config.clone();
        (config.schedule.outbox, config.schedule.is_optional) = (Some(outbox), true);
        config.schedule.is_untrusted = untrusted.contains(&table);
        (table, config)
    });
    Some(tables.collect())
}

/// Refuses a table whose owner's code must not run as pillion's role. Call it before any query of a further table.
pub(super) fn check_owner(table: &TableName, config: &ConnectorConfig) -> Result<(), ScheduleError> {
    if !config.schedule.is_untrusted {
        return Ok(());
    }
    Err(ScheduleError::NotReady(format!(
        "{UNTRUSTED} {table}, so pillion does not read it. Give it the outbox's owner only if it is a table \
         that runs none of the service's code, and then grant the service its rights on it again. Otherwise drop it, or remove its comment"
    )))
}

/// Whether [`check_owner`] has refused the table.
pub(super) fn is_refused(status: &ScheduleStatus) -> bool {
    status.error.as_ref().is_some_and(|error| error.starts_with(UNTRUSTED))
}

/// The state of the first table that `schedule.table` should name. Other checks report a failing database.
pub(super) async fn find(client: &Client, config: &ConnectorConfig) -> Option<ScheduleStatus> {
    let (table, own) = further_tables(client, config).await?.into_iter().next()?;
    if let Err(error) = check_owner(&table, &own) {
        return Some(ScheduleStatus { error: Some(error.to_string()), ..ScheduleStatus::new(table) });
    }
    let outbox = own.schedule.outbox?;
    let error = format!(
        "table {table} holds scheduled events for {outbox}, but schedule.table is not set. Set schedule.table={table} for the connector and its commands"
    );
    let mut status = ScheduleStatus { error: Some(error), ..ScheduleStatus::new(table) };
    // The role may lack the privilege to read it.
    let _ = report::count(client, config, &mut status).await;
    Some(status)
}
