//! A subscription into the database of `pillion dev`. It is on standby during a reset, and continues after a gap.

use anyhow::Result;
use pillion_cdc::subscription;
use pillion_cdc::subscription::{ResetMode, SubscriptionConfig, SubscriptionState};
use pillion_client::reset::Target;

use super::database::{Database, TableState};
use crate::sidecar::{Part, Work};

const NOT_OURS: &str = "the table is not pillion's";

/// Whether the table is the developer's own. A subscription that they have not asked for then starts on standby.
pub(super) async fn yields(config: &SubscriptionConfig, database: &Database) -> Result<bool> {
    let yields = database.state_of(&config.table).await? == TableState::Unmarked;
    if yields {
        log_standby(config, NOT_OURS);
    }
    Ok(yields)
}

pub(super) fn is_starting(part: &Part) -> bool {
    matches!(&part.work, Work::Subscription(_, status) if status.snapshot().state == SubscriptionState::Starting)
}

/// Holds or starts the subscription. A running one creates its missing tables, which would break a migration that is
/// about to create them. `is_settled` says that no migration seems to be running.
pub(super) async fn check(part: &mut Part, database: &Database, is_implicit: bool, is_settled: bool) -> Result<()> {
    let Work::Subscription(config, status) = &part.work else { return Ok(()) };
    let (may_run, reason) = match database.state_of(&config.table).await? {
        TableState::Marked => (true, ""),
        TableState::Unmarked => (!is_implicit, NOT_OURS),
        TableState::Missing | TableState::Dropped => (is_settled, "the table was dropped, and will be recreated"),
        TableState::Awaited => (false, "it waits for your migration to create the table or its schema"),
    };
    let has_failed = matches!(status.snapshot().state, SubscriptionState::Paused | SubscriptionState::Degraded);
    // The subscription itself reports any other cause of its failure than a gap.
    if may_run && has_failed && skip_gaps(config).await.unwrap_or(false) {
        part.restart().await;
    } else if may_run {
        part.start();
    } else {
        let status = status.clone();
        if part.is_running() {
            log_standby(config, reason);
            part.hold().await;
        }
        status.stand_by(reason);
    }
    Ok(())
}

/// Reports why a subscription stays on hold while its database cannot be checked. `reason` is that check's error.
pub(super) async fn report_failed_check(part: &Part, reason: &str) {
    let Work::Subscription(config, status) = &part.work else { return };
    if !part.is_running() {
        // The subscription's own error has the same words as under `pillion run`.
        let own_error = subscription::check_setup(config).await.err();
        status.wait_for_database(own_error.map_or_else(|| reason.to_owned(), |error| error.to_string()));
    }
}

fn log_standby(config: &SubscriptionConfig, reason: &str) {
    tracing::warn!(name = config.name, table = %config.table, reason, "the subscription is on standby");
}

/// Continues at the start of each partition that was deleted or recreated, or whose next record was deleted.
/// Returns whether there was one.
async fn skip_gaps(config: &SubscriptionConfig) -> Result<bool> {
    let mut gaps = subscription::reset(config, &|_, _| true, Target::Start, ResetMode::Preview).await?;
    // Only a deleted or recreated topic has a note. New tables have no offsets until the subscription restores them.
    gaps.retain(|plan| plan.note.is_some() || plan.current.is_some_and(|current| current < plan.offset));
    if let Some(first) = gaps.first() {
        let has_gap = |topic: &str, partition| gaps.iter().any(|gap| gap.topic == topic && gap.partition == partition);
        subscription::reset(config, &has_gap, Target::Start, ResetMode::Move).await?;
        tracing::warn!(
            name = config.name,
            topic = first.topic,
            "the subscription was reset to the topic's start, and continues"
        );
    }
    Ok(!gaps.is_empty())
}
