//! The subscriptions that run in this process.

use std::sync::Arc;

use anyhow::{Context, Result};
use pillion_broker::RunningBroker;
use pillion_cdc::internal::subscription::{self, SubscriptionStatus};
use pillion_console::internal::subscription_started;
use pillion_console::{Cluster, Watched};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::config::Subscription;
use crate::own_broker;
use crate::sidecar::LOG_CONTEXT;

#[derive(Default)]
pub(crate) struct Subscriptions {
    tasks: JoinSet<Result<()>>,
    stop: CancellationToken,
    /// Each one's name, topics and table, for the banner.
    pub(crate) routes: Vec<String>,
}

impl Subscriptions {
    pub(crate) fn start(&mut self, subscription: Subscription, broker: Option<&RunningBroker>, watched: &Watched) {
        let Subscription { mut config, is_bootstrap_given } = subscription;
        if let Some(broker) = broker.filter(|_| !is_bootstrap_given) {
            own_broker::direct_to(broker, &mut config.bootstrap_servers, &mut config.security);
        }
        let (name, status) = (config.name.clone(), SubscriptionStatus::default());
        let topics = config.topics.iter().chain(&config.pattern).cloned().collect::<Vec<_>>().join(", ");
        self.routes.push(format!("{name}: {topics} to {} in {}", config.table, config.postgres));
        let span = tracing::error_span!(target: LOG_CONTEXT, "subscription", name);
        span.in_scope(
            || tracing::info!(database = %config.postgres, table = %config.table, topics, "subscription is starting"),
        );
        watched.show_cluster(Cluster {
            bootstrap_servers: config.bootstrap_servers.clone(),
            security: config.security.clone(),
        });
        subscription_started(watched, Arc::new(config.clone()), status.clone());
        let leadership = broker.and_then(RunningBroker::replica_set).map(|set| set.leadership());
        let running = subscription::run(config, status, leadership, self.stop.clone()).instrument(span);
        self.tasks.spawn(async move { running.await.with_context(|| format!("subscription {name}")) });
    }

    /// Waits for a subscription's fatal error; `None` if none runs.
    pub(crate) async fn failure(&mut self) -> Option<anyhow::Error> {
        self.tasks.join_next().await?.unwrap_or_else(|crash| Err(crash.into())).err()
    }

    /// A subscription has nothing to finish, so this returns at once.
    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}
