//! The kinds of part: how each one is named, run and shown.

use std::sync::Arc;

use anyhow::Result;
use futures_util::{FutureExt, TryFutureExt};
use pillion_broker::ReplicaSet;
use pillion_cdc::subscription::{SubscriptionConfig, SubscriptionState, SubscriptionStatus};
use pillion_cdc::{Terms, subscription};
use pillion_console::{Cluster, Watched, WatchedConnector};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, Span};

use crate::backups::Slots;
use crate::pruning::Pruning;
use crate::{config, failures};

/// Spans of this target are there for the log's lines only and are not exported: they last as long as the process.
const LOG_CONTEXT: &str = "log_context";

pub(crate) enum Work {
    /// It includes the timers, which release events only while it publishes.
    Connector(Box<config::Connector>),
    Subscription(Arc<SubscriptionConfig>, SubscriptionStatus),
    SlotCopies(Arc<Slots>),
    Pruning(Arc<Pruning>),
}

/// A part's kind, and its section of the configuration.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Name {
    pub(super) kind: &'static str,
    section: Option<String>,
}

impl Name {
    pub(crate) fn of_connector(connector: &config::Connector) -> Self {
        Self { kind: "connector", section: connector.section.clone() }
    }

    pub(crate) fn of_subscription(config: &SubscriptionConfig) -> Self {
        Self { kind: "subscription", section: Some(config.name.clone()) }
    }

    /// Adds the name to the error of a part that has a section.
    pub(super) fn attribute(&self, error: anyhow::Error) -> anyhow::Error {
        let Some(section) = &self.section else { return error };
        error.context(format!("{} {section}", self.kind))
    }
}

impl Work {
    pub(super) fn name(&self) -> Name {
        match self {
            Self::Connector(connector) => Name::of_connector(connector),
            Self::Subscription(config, _) => Name::of_subscription(config),
            Self::SlotCopies(_) => Name { kind: "bound on slot copies", section: None },
            Self::Pruning(pruning) => Name { kind: "pruning", section: pruning.connector.section.clone() },
        }
    }

    pub(super) fn spawn(&self, replica_set: Option<ReplicaSet>, stop: CancellationToken) -> JoinHandle<Result<()>> {
        let terms = Terms(replica_set.as_ref().map(ReplicaSet::leadership));
        match self {
            Self::Connector(connector) => {
                let (handle, broker) = (connector.handle(), connector.config.bootstrap_servers.join(","));
                let span = |name| tracing::error_span!(target: LOG_CONTEXT, "connector", name);
                let _span = connector.section.as_ref().map_or_else(Span::none, span).entered();
                tracing::info!(database = %handle.postgres, slot = handle.slot, broker, "connector is starting");
                let running = async move {
                    let Some(set) = replica_set else { return handle.run_on_thread(stop).await };
                    handle.run_while_leader(&set.status().name, set.leadership(), stop).await
                };
                tokio::spawn(Box::pin(running).err_into().in_current_span())
            }
            Self::Subscription(config, status) => {
                let _span = tracing::error_span!(target: LOG_CONTEXT, "subscription", name = config.name).entered();
                let topics = topics(config);
                tracing::info!(database = %config.postgres, table = %config.table, topics, "subscription is starting");
                let running = subscription::run((**config).clone(), status.clone(), terms, stop);
                tokio::spawn(running.err_into().in_current_span())
            }
            Self::SlotCopies(slots) => {
                tokio::spawn(stop.run_until_cancelled_owned(Arc::clone(slots).enforce_bound()).map(|_| Ok(())))
            }
            Self::Pruning(pruning) => {
                tokio::spawn(stop.run_until_cancelled_owned(Arc::clone(pruning).run(terms)).map(|_| Ok(())))
            }
        }
    }

    pub(super) fn show_in(&self, watched: &Watched) {
        let (servers, security) = match self {
            Self::Connector(it) => {
                watched
                    .connector_started(WatchedConnector { name: it.name().to_owned(), handle: Arc::new(it.handle()) });
                (&it.config.bootstrap_servers, &it.config.security)
            }
            Self::Subscription(config, status) => {
                watched.subscription_started(Arc::clone(config), status.clone());
                (&config.bootstrap_servers, &config.security)
            }
            Self::SlotCopies(_) | Self::Pruning(_) => return,
        };
        watched.show_cluster(Cluster { bootstrap_servers: servers.clone(), security: security.clone() });
    }

    pub(super) fn show_as_held(&self) {
        match self {
            Self::Connector(connector) => connector.status.clear_pause(),
            Self::Subscription(_, status) => status.stand_by("pillion has stopped the delivery for a moment"),
            Self::SlotCopies(_) | Self::Pruning(_) => {}
        }
    }

    /// The label and the text of its line in the banner.
    pub(super) fn banner_row(&self) -> Option<(&'static str, String)> {
        let name = self.name().section.map(|name| format!("{name}: ")).unwrap_or_default();
        Some(match self {
            Self::Connector(connector) => {
                let (config, brokers) = (&connector.config, connector.config.bootstrap_servers.join(","));
                let mut route = format!("{name}{}, slot {}, to {brokers}", config.postgres, config.slot);
                if config.capture.is_enabled() {
                    route.push_str(&format!(", topics {}.*", config.capture.topic_prefix()));
                }
                ("Connector", route)
            }
            Self::Subscription(it, _) => {
                ("Subscription", format!("{name}{} to {} in {}", topics(it), it.table, it.postgres))
            }
            Self::SlotCopies(_) | Self::Pruning(_) => return None,
        })
    }

    /// Its entry in the file of failures, if its kind has one.
    pub(super) fn failure_entry(&self) -> Option<failures::Entry> {
        let (database, object, pause) = match self {
            Self::Connector(it) => (&it.config.postgres, it.config.slot.clone(), it.status.pause().map(|it| it.reason)),
            Self::Subscription(config, status) => {
                let now = status.snapshot();
                let pause = if now.state == SubscriptionState::Paused { now.error } else { None };
                (&config.postgres, config.table.to_string(), pause)
            }
            Self::SlotCopies(_) | Self::Pruning(_) => return None,
        };
        Some(failures::Entry { key: failures::key(database, &object), pause })
    }
}

fn topics(config: &SubscriptionConfig) -> String {
    config.topics.iter().chain(&config.pattern).cloned().collect::<Vec<_>>().join(", ")
}
