//! `/readyz?part=service`: whether the services of this process may start.
//!
//! Only a probe starts a check, and a check that has passed is not repeated. A service that runs would not be stopped by a later
//! trouble either.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pillion_cdc::service_start::Verdict;
use pillion_cdc::subscription::{SubscriptionConfig, SubscriptionState};
use pillion_cdc::{Connector, PostgresUrl, service_start};
use tokio::time::{Instant, sleep, timeout_at};

use super::Sentence;
use crate::watched::Watched;

/// A probe waits this long for the checks, which then continue without it. The kubelet's default timeout is one second.
const RESPONSE_TIME: Duration = Duration::from_millis(600);
/// Probes need no login, so they must not be able to open connections without a pause.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The reason why a sidecar runs nothing but its probes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Idle {
    /// Its pod is not the first of the StatefulSet.
    FurtherReplica,
    /// Its start failed with this error.
    FailedStart(String),
}

impl Idle {
    /// The explanation for logs, probes and the problem list.
    pub fn reason(&self) -> String {
        match self {
            Self::FurtherReplica => {
                "only the sidecar of pod 0 runs a broker and connectors. It publishes this pod's events too, \
                but Kafka clients in this pod have no broker. Keep one replica, or use a shared broker"
                    .to_owned()
            }
            Self::FailedStart(error) => format!("the start failed: {error}"),
        }
    }
}

/// The condition that one connector or subscription sets for the start.
pub struct StartCondition {
    subject: Subject,
    verdict: Mutex<Verdict>,
    checking: Arc<tokio::sync::Mutex<()>>,
}

enum Subject {
    Connector { name: String, config: Box<Connector> },
    Subscription(Box<SubscriptionConfig>),
}

impl StartCondition {
    /// Its slot keeps the events, and the tables that it creates exist.
    pub fn of_connector(name: &str, connector: &Connector) -> Self {
        Self::new(Subject::Connector { name: name.to_owned(), config: Box::new(connector.clone()) })
    }

    /// The tables that it creates exist.
    pub fn of_subscription(config: &SubscriptionConfig) -> Self {
        Self::new(Subject::Subscription(Box::new(config.clone())))
    }

    /// Whether this is a connector of the database, and its check has passed.
    fn has_passed_for(&self, database: &PostgresUrl) -> bool {
        let Subject::Connector { config, .. } = &self.subject else { return false };
        config.postgres.to_string() == database.to_string() && *self.verdict.lock() == Verdict::Met
    }

    fn new(subject: Subject) -> Self {
        let verdict = Mutex::new(Verdict::Unmet("the check is in progress".to_owned()));
        Self { subject, verdict, checking: Arc::default() }
    }
}

/// Checks the conditions that have not been met yet.
pub(super) async fn refresh(watched: &Watched) {
    let deadline = Instant::now() + RESPONSE_TIME;
    let mut checks = Vec::new();
    for condition in watched.start_conditions().unwrap_or_default() {
        if *condition.verdict.lock() == Verdict::Met {
            continue;
        }
        let Ok(turn) = Arc::clone(&condition.checking).try_lock_owned() else { continue };
        let watched = watched.clone();
        checks.push(tokio::spawn(async move {
            let verdict = match &condition.subject {
                Subject::Connector { name, config } => check_connector(&watched, name, config).await,
                Subject::Subscription(config) => check_subscription(&watched, config).await,
            };
            condition.verdict.lock().clone_from(&verdict);
            if verdict != Verdict::Met {
                sleep(CHECK_INTERVAL).await;
            }
            drop(turn);
        }));
    }
    for check in checks {
        let _ = timeout_at(deadline, check).await;
    }
}

/// The parts that the services wait for, by the latest checks.
pub(super) fn obstacles(watched: &Watched) -> Vec<(String, Sentence)> {
    let Some(conditions) = watched.start_conditions() else {
        return vec![("process".to_owned(), Sentence::new("it is starting", None))];
    };
    let is_further_replica = watched.idle() == Some(Idle::FurtherReplica);
    let mut obstacles = Vec::new();
    for condition in conditions {
        let cause = match condition.verdict.lock().clone() {
            Verdict::Met => continue,
            // Pod 0 has the broker that decides this, and Kubernetes creates a further pod only while pod 0 is ready.
            Verdict::Unknown(_) if is_further_replica => continue,
            Verdict::Unmet(cause) if is_further_replica => {
                format!("{cause}. Only pod 0 creates tables and slots, so scale to one replica")
            }
            Verdict::Unmet(cause) | Verdict::Unknown(cause) => cause,
        };
        let part = match &condition.subject {
            Subject::Connector { name, .. } => format!("connector {name}"),
            Subject::Subscription(config) => format!("subscription {}", config.name),
        };
        obstacles.push((part, Sentence::new("its database is not ready for the service", Some(cause))));
    }
    obstacles
}

async fn check_connector(watched: &Watched, name: &str, config: &Connector) -> Verdict {
    // Only a connector that has started knows the address of the process's own broker.
    match watched.connectors().into_iter().find(|connector| connector.name == name) {
        Some(started) => service_start::check_connector(&started, true).await,
        None => service_start::check_connector(config, false).await,
    }
}

async fn check_subscription(watched: &Watched, config: &SubscriptionConfig) -> Verdict {
    let started = watched.subscriptions().into_iter().find(|subscription| subscription.config.name == config.name);
    // The events of a failed subscription wait in their topics.
    if started.is_some_and(|subscription| subscription.status.snapshot().state == SubscriptionState::Paused) {
        return Verdict::Met;
    }
    let conditions = watched.start_conditions().unwrap_or_default();
    match service_start::check_subscription(config).await {
        Verdict::Unknown(_) if conditions.iter().any(|other| other.has_passed_for(&config.postgres)) => Verdict::Met,
        verdict => verdict,
    }
}
