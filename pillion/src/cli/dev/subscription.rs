//! A subscription into the database of `pillion dev`. It is on standby during a reset, and continues after a gap.

use std::sync::Arc;

use anyhow::Result;
use pillion_cdc::internal::subscription::{self, ResetMode, SubscriptionConfig, SubscriptionState, SubscriptionStatus};
use pillion_client::internal::reset::Target;
use pillion_console::internal::subscription_started;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::Instrument;

use super::database::{Database, TableState};
use crate::config::Subscription;
use crate::own_broker;
use crate::sidecar::{LOG_CONTEXT, Sidecar};

/// It runs until it is dropped.
pub(super) struct DevSubscription {
    config: SubscriptionConfig,
    status: SubscriptionStatus,
    /// Whether the developer has not asked for it, so that it yields to their own table.
    is_implicit: bool,
    /// As a replica set's leadership: `None` is standby, and any other change starts a new session.
    term: watch::Sender<Option<i32>>,
    _stops: DropGuard,
}

impl DevSubscription {
    pub(super) fn start(subscription: Subscription, is_implicit: bool, table: TableState, sidecar: &Sidecar) -> Self {
        let Subscription { mut config, is_bootstrap_given } = subscription;
        let (broker, watched) = sidecar.parts();
        if let Some(broker) = broker.filter(|_| !is_bootstrap_given) {
            own_broker::direct_to(broker, &mut config.bootstrap_servers, &mut config.security);
        }
        let (status, stop, (term, terms)) =
            (SubscriptionStatus::default(), CancellationToken::new(), watch::channel(Some(0)));
        subscription_started(watched, Arc::new(config.clone()), status.clone());
        let span = tracing::error_span!(target: LOG_CONTEXT, "subscription", name = config.name);
        let running = subscription::run(config.clone(), status.clone(), Some(terms), stop.clone());
        let started = Self { config, status, is_implicit, term, _stops: stop.drop_guard() };
        if table == TableState::Unmarked {
            started.follow(table, true);
        }
        tokio::spawn(
            async { running.await.inspect_err(|error| tracing::error!(%error, "the subscription has stopped")) }
                .instrument(span),
        );
        started
    }

    pub(super) fn is_starting(&self) -> bool {
        self.status.snapshot().state == SubscriptionState::Starting
    }

    /// Waits for the next check. In a recreated database, it would otherwise start without its offsets.
    pub(super) fn stand_by(&self) {
        self.term.send_if_modified(|term| term.take().is_some());
    }

    /// `is_settled` says that no migration seems to be running.
    pub(super) async fn check(&self, database: &Database, is_settled: bool) -> Result<()> {
        self.follow(database.state_of(&self.config.table).await?, is_settled);
        if self.term.borrow().is_some()
            && matches!(self.status.snapshot().state, SubscriptionState::Paused | SubscriptionState::Degraded)
        {
            // The subscription reports any other cause of its pause.
            let _ = self.skip_gaps().await;
        }
        Ok(())
    }

    /// A running subscription creates its missing tables, which would break a migration that is about to create them.
    fn follow(&self, table: TableState, is_settled: bool) {
        let (may_run, reason) = match table {
            TableState::Marked => (true, ""),
            TableState::Unmarked => (!self.is_implicit, "the table is not pillion's"),
            TableState::Missing | TableState::Dropped => (is_settled, "the table was dropped, and will be recreated"),
            TableState::Awaited => (false, "it waits for your migration to create the table or its schema"),
        };
        let term = may_run.then_some(0);
        if self.term.send_if_modified(|current| std::mem::replace(current, term) != term) && !may_run {
            tracing::warn!(name = self.config.name, table = %self.config.table, reason, "the subscription is on standby");
        }
    }

    /// Continues at the start of each partition that was deleted or recreated, or whose next record was deleted.
    async fn skip_gaps(&self) -> Result<()> {
        let mut gaps = subscription::reset(&self.config, &|_, _| true, Target::Start, ResetMode::Preview).await?;
        // Only a deleted topic has a note.
        gaps.retain(|plan| plan.note.is_some() || plan.current.is_none_or(|current| current < plan.offset));
        if let Some(first) = gaps.first() {
            let has_gap =
                |topic: &str, partition| gaps.iter().any(|gap| gap.topic == topic && gap.partition == partition);
            subscription::reset(&self.config, &has_gap, Target::Start, ResetMode::Move).await?;
            tracing::warn!(
                name = self.config.name,
                topic = first.topic,
                "the subscription was reset to the topic's start, and continues"
            );
            self.term.send_replace(Some(0));
        }
        Ok(())
    }
}
