//! Finds the rows that the committed progress covers, whether the connector is running, lagging or stopped.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::{AuditError, Context};
use crate::admin::coverage::{self, Coverage, PruneError};
use crate::config::{Delivery, SourceMode};
use crate::postgres::profile::SLOT_PEEK;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Lsn, ask};
use crate::progress::SourceName;
use crate::publish::inspection;

/// Changes that are decoded from an idle slot. With a longer backlog, no row is known to be covered.
const PEEKED_CHANGES_MAX: u64 = 10_000;
/// PostgreSQL flushes an asynchronous commit within three times `wal_writer_delay`, 0.6 s by default.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
const FLUSH_INTERVAL: Duration = Duration::from_millis(20);

/// The rows that the connector has moved past.
pub(super) struct Covered {
    /// An SQL condition on a row. It may leave out covered rows, but includes no other.
    pub(super) condition: String,
    /// The id of the last row that the connector handled.
    pub(super) last_event_id: Option<Bytes>,
}

pub(super) async fn find(context: Context<'_>, source: &SourceName) -> Result<Covered, AuditError> {
    let Context { config, control, .. } = context;
    if config.source_options.mode == SourceMode::Polling {
        let condition = Coverage::polled(control, config).await.map_err(explain)?.condition();
        let progress = inspection::progress(config, source).await.map_err(AuditError::Cluster)?;
        return Ok(Covered { condition, last_event_id: progress.and_then(|progress| progress.last_event_id) });
    }
    let mut condition = passed_by_slot(context).await.map_err(explain)?;
    let mut last_event_id = None;
    if config.delivery == Delivery::ExactlyOnce {
        let confirmed = coverage::confirmed(control, &config.slot).await.map_err(explain)?;
        let progress = inspection::progress(config, source).await.map_err(AuditError::Cluster)?;
        let progress = progress.ok_or_else(|| no_progress(&config.kafka.progress_topic(source)))?;
        // A slot that is ahead of this cluster's progress says nothing about this cluster. That includes the slot of an
        // unfinished snapshot.
        condition = condition.filter(|_| progress.end_lsn >= confirmed && progress.snapshot.is_none());
        last_event_id = progress.last_event_id;
    }
    Ok(Covered { condition: condition.unwrap_or_else(|| "false".to_owned()), last_event_id })
}

/// An SQL condition for rows that precede the slot's position; `None` if none is known to.
async fn passed_by_slot(context: Context<'_>) -> Result<Option<String>, PruneError> {
    let Context { config, control, options, .. } = context;
    let present = Coverage::present(control).await?;
    let needed = match Coverage::caught_up(control, &config.slot, Duration::ZERO).await {
        Err(PruneError::Behind { needed, .. }) => needed,
        outcome => return Ok(Some(outcome?.condition())),
    };
    // Peeking fails if a connector holds the slot, or if the role may not replicate.
    if let Ok(Some(before_backlog)) = peek(context, needed).await {
        return Ok(Some(format!("({} AND {before_backlog})", present.condition())));
    }
    match Coverage::caught_up(control, &config.slot, options.wait).await {
        Err(PruneError::Behind { .. }) => Ok(None),
        outcome => Ok(Some(outcome?.condition())),
    }
}

/// Decodes an idle slot's backlog up to `needed` without consuming it. Returns an SQL condition for rows whose transaction
/// is older than all in the backlog. A subtransaction's id is higher than its parent's, so it cannot slip through.
async fn peek(context: Context<'_>, needed: Lsn) -> Result<Option<String>, PruneError> {
    let (client, slot) = (context.control.client(), literal(&context.config.slot));
    let state = format!(
        "SELECT active, pg_current_wal_flush_lsn() >= '{needed}' FROM pg_replication_slots WHERE slot_name = {slot}"
    );
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    loop {
        match ask(client, &state).await?.first().map(|row| (row.get(0), row.get(1))) {
            Some((Some("f"), Some("t"))) => break,
            Some((Some("f"), _)) if Instant::now() < deadline => sleep(FLUSH_INTERVAL).await,
            _ => return Ok(None),
        }
    }
    // The statements are one implicit transaction.
    let query = format!(
        "{SLOT_PEEK} SELECT count(*) < {PEEKED_CHANGES_MAX}, (array_agg(xid::text ORDER BY age(xid) DESC))[1]
         FROM pg_logical_slot_peek_binary_changes({slot}, NULL, {PEEKED_CHANGES_MAX},
             'proto_version', '1', 'publication_names', {})",
        literal(&identifier(&context.config.publication))
    );
    Ok(match context.control.slots().await?.query(&query).await?.first().map(|row| (row.get(0), row.get(1))) {
        Some((Some("t"), None)) => Some("true".to_owned()),
        Some((Some("t"), Some(oldest))) => oldest.parse().ok().map(coverage::precedes),
        _ => None,
    })
}

/// Rewords the errors whose text is specific to pruning.
fn explain(error: PruneError) -> AuditError {
    match error {
        PruneError::Control(error) => error.into(),
        PruneError::Cluster(reason) => AuditError::Cluster(reason),
        PruneError::NoProgress { topic } => no_progress(&topic),
        PruneError::OtherHistory(what) => {
            AuditError::NotReady(format!("the progress record is {what}; run `pillion doctor` for the fix"))
        }
        other => AuditError::not_ready(other),
    }
}

fn no_progress(topic: &str) -> AuditError {
    AuditError::NotReady(format!(
        "topic {topic} has no progress record; check that the connector has run with this slot.name and these brokers"
    ))
}
