//! Finds a table of scheduled events whose connector lacks `schedule.table`, which only `pillion dev` sets implicitly.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::report;
use crate::catalog::Selector;
use crate::config::ConnectorConfig;
use crate::postgres::{Client, Control, TableName};
use crate::setup::scheduled::{DESTINATION, MARKER};
use crate::status::ScheduleStatus;

const STATE_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// Logs such a table once the connector publishes, and then at intervals. It holds no connection in between.
pub(super) async fn watch(config: ConnectorConfig) -> Infallible {
    while !config.capture.is_enabled() {
        sleep(STATE_INTERVAL).await;
        if config.status.not_publishing().is_some() {
            continue;
        }
        let check = async { find(Control::connect(&config.postgres).await.ok()?.client(), &config).await?.error };
        if let Ok(Some(reason)) = timeout(CHECK_TIMEOUT, check).await {
            tracing::warn!(reason, "scheduled events are not being released");
        }
        sleep(CHECK_INTERVAL).await;
    }
    std::future::pending().await
}

/// The state of a table that was created for one of the connector's outboxes. Other checks report a failing database.
pub(super) async fn find(client: &Client, config: &ConnectorConfig) -> Option<ScheduleStatus> {
    let query = "select nspname::text, relname::text, col_description(c.oid, attnum)
        from pg_description join pg_class c on c.oid = objoid join pg_namespace n on n.oid = relnamespace
        join pg_attribute on attrelid = c.oid and attname = 'deliver_at'
        where objoid >= 16384 and classoid = 'pg_class'::regclass and description = $1 order by 1, 2 limit 1000";
    let selector = Selector::new(if config.capture.is_enabled() { &[] } else { &config.tables });
    let (table, outbox) = client.query(query, &[&MARKER]).await.ok()?.iter().find_map(|row| {
        let outbox: TableName = row.try_get::<_, &str>(2).ok()?.strip_prefix(DESTINATION)?.parse().ok()?;
        let table = TableName { schema: row.try_get(0).ok()?, name: row.try_get(1).ok()? };
        selector.matches(&outbox).then_some((table, outbox))
    })?;
    let error = format!(
        "table {table} holds scheduled events for {outbox}, but schedule.table is not set. Set schedule.table={table} for the connector and its commands"
    );
    let mut status = ScheduleStatus { error: Some(error), ..ScheduleStatus::new(table) };
    // The role may lack the privilege to read it.
    let _ = report::count(client, config, &mut status).await;
    Some(status)
}
