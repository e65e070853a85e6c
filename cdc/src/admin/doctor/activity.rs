//! What the database alone shows of a connector: whether it runs, and otherwise whether a row blocks it.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;

use crate::admin::holder::reader;
use crate::catalog::Catalog;
use crate::config::{ConnectorConfig, OnError, SourceMode};
use crate::connector::current_row::{CurrentRow, RowKey};
use crate::connector::{ConnectorError, RowPosition, current_row};
use crate::postgres::pgoutput::{Message, decode};
use crate::postgres::profile::STATUS;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Control, ControlError, Lsn};
use crate::router::Router;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A connector sends its position at least once a second, also while it waits for the broker.
const SILENT_CHECKS_MAX: usize = 50;

/// What the process of a connector does, as far as the database shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Activity {
    /// No process holds the slot, or polls.
    Absent,
    /// The process responds. A poller that stops responding loses its lock.
    Responsive,
    /// The process holds the slot, but has sent nothing for five seconds.
    Silent,
    /// The process holds the slot, and the role may not see whether it responds.
    Connected,
    /// Another program holds the slot, as this text describes.
    Foreign(String),
}

/// Watches the connector's session until it shows a sign of life, for a few seconds at most.
///
/// # Errors
/// When the database cannot be queried.
pub async fn activity(config: &ConnectorConfig) -> Result<Activity, ControlError> {
    let control = Control::connect(&config.postgres).await?;
    let client = control.client();
    if config.source_options.mode != SourceMode::Polling
        && let Some(holder) = crate::preflight::foreign_holder(client, &config.slot).await?
    {
        return Ok(Activity::Foreign(holder));
    }
    // Only the role of a session can see its details.
    let Ok(sessions) = control.slots().await else {
        return Ok(if reader(client, config).await?.is_some() { Activity::Connected } else { Activity::Absent });
    };
    let slot = literal(&config.slot);
    // Each retry of a failed connector holds the slot for a moment.
    let is_new = format!(
        "select from pg_replication_slots join pg_stat_activity on pid = active_pid
        where slot_name = {slot} and backend_start > now() - interval '2 seconds'"
    );
    for _ in 0..20 {
        if sessions.query(&is_new).await?.is_empty() {
            break;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    // The reply's time is from the connector's clock, so only a change of it counts.
    let reply = format!(
        "select concat(reply_time) from pg_replication_slots join pg_stat_replication on pid = active_pid
        where slot_name = {slot} and state is not null"
    );
    let mut first: Option<String> = None;
    for _ in 0..SILENT_CHECKS_MAX {
        if reader(client, config).await?.is_none() {
            return Ok(Activity::Absent);
        } else if config.source_options.mode == SourceMode::Polling {
            return Ok(Activity::Responsive);
        }
        let Some(latest) = sessions.value(&reply).await? else { return Ok(Activity::Connected) };
        if *first.get_or_insert_with(|| latest.clone()) != latest {
            return Ok(Activity::Responsive);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    Ok(Activity::Silent)
}

/// The error with which an outbox connector stops within the first changes of its idle slot. It consumes nothing.
pub async fn blocking_row(config: &ConnectorConfig) -> Option<ConnectorError> {
    let is_polled = config.source_options.mode == SourceMode::Polling;
    let waits = matches!(config.on_error, OnError::Wait | OnError::Stop);
    if is_polled || config.capture.is_enabled() || !waits || config.slot_start_lsn.is_some() {
        return None;
    }
    let control = Control::connect(&config.postgres).await.ok()?;
    let client = control.client();
    let catalog = Catalog::of(client, &config.tables, &config.publication).await.ok()?;
    let router = config.new_router().ok()?;
    // A change counts as at least 1 KiB, so at most 8 MiB and 8,192 of them are read.
    let query = format!(
        "{STATUS} select encode(data, 'hex') from (
            select data, sum(greatest(length(data), 1024)) over (rows unbounded preceding) as bytes
            from pg_logical_slot_peek_binary_changes({}, null, 1000, 'proto_version', '1', 'publication_names', {})) changes
        where bytes <= 8388608 and current_setting('server_encoding') = 'UTF8'",
        literal(&config.slot),
        literal(&identifier(&config.publication))
    );
    let changes = control.slots().await.ok()?.query(&query).await.ok()?;
    let (mut tables, mut commit_lsn, mut ordinal) = (HashMap::new(), Lsn::ZERO, 0);
    for change in changes {
        match decode(Bytes::from(hex::decode(change.get(0)?).ok()?)).ok()? {
            Message::Begin { commit_lsn: lsn, .. } => (commit_lsn, ordinal) = (lsn, 0),
            Message::Relation(relation) => {
                if let Some(member) = catalog.members().find(|member| member.oid == relation.id) {
                    tables.insert(relation.id, (member.name.to_string(), router.layout(&relation).ok()?));
                }
            }
            // The connector resolves domains first, so the result could differ.
            Message::Type { .. } => return None,
            Message::Insert { relation_id, row } => {
                let Some((table, layout)) = tables.get(&relation_id) else { continue };
                ordinal += 1;
                if let Err(reason) = router.route(layout, &row, 0) {
                    let position =
                        RowPosition { table: table.as_str().into(), commit_lsn, ordinal, id: layout.id_of(&row) };
                    if is_still_blocking(config, &router, relation_id, &position).await {
                        return Some(ConnectorError::Row { position, reason: reason.into() });
                    }
                }
            }
            _ => {}
        }
    }
    None
}

/// Whether the connector would wait at a row whose original values cannot be published.
async fn is_still_blocking(
    config: &ConnectorConfig,
    router: &Router,
    relation_id: u32,
    position: &RowPosition,
) -> bool {
    let waits_at_all = config.on_error == OnError::Stop;
    let Some(id) = position.id.as_deref().and_then(|id| str::from_utf8(id).ok()) else { return waits_at_all };
    match current_row::read(config, router, RowKey { relation_id, transaction_id: 0, id }).await {
        Ok(CurrentRow::Found { layout, row }) => router.route(&layout, &row, 0).is_err(),
        Ok(CurrentRow::GivenUp) => false,
        Ok(CurrentRow::Deleted) => waits_at_all,
        Err(_) => true,
    }
}
