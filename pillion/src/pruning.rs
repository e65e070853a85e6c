//! Applies `outbox.retention.ms`. An outbox is pruned only while its connector streams in this process, so never by a
//! standby, a replica set's follower or a restored directory.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use pillion_cdc::admin::prune::retention::prune_expired;
use pillion_cdc::subscription::{ReceivedUntil, SubscriptionConfig};
use pillion_cdc::{Backoff, ConnectorConfig, State, Terms};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::backups::BackupState;
use crate::config::Connector;

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);
const RETRY_MAX: Duration = Duration::from_secs(300);
const BACKUP_LOOKUP_MAX: Duration = Duration::from_secs(60);
const RECEIPT_WAIT_MAX: Duration = Duration::from_secs(2);
const RECEIPT_RETRY_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Pruning {
    pub(crate) connector: Connector,
    others: Vec<Arc<ConnectorConfig>>,
    interval: Duration,
    /// `None` if backups are off.
    backups: Option<watch::Receiver<BackupState>>,
    /// Unless the backups have the connector's cluster, the outbox has the only other copy of the events that these have not
    /// received.
    subscriptions: Vec<Arc<SubscriptionConfig>>,
}

impl Pruning {
    /// Returns one for each connector that has a retention. They share the other parts' configurations, because a copy for
    /// each would take megabytes with twenty services.
    pub(crate) fn of_all(
        connectors: &[Connector],
        subscriptions: &[Arc<SubscriptionConfig>],
        backups: Option<&watch::Receiver<BackupState>>,
    ) -> Vec<Self> {
        let configs = Vec::from_iter(connectors.iter().map(|it| (&it.section, Arc::new(it.config.clone()))));
        let of_one = |connector: &Connector| {
            let interval = (connector.config.outbox_retention? / 10).clamp(INTERVAL_MIN, INTERVAL_MAX);
            let others = configs.iter().filter(|(section, _)| **section != connector.section);
            let is_backed_up = backups.is_some() && connector.uses_own_broker;
            Some(Self {
                connector: connector.clone(),
                others: others.map(|(_, config)| Arc::clone(config)).collect(),
                interval,
                backups: backups.cloned(),
                subscriptions: if is_backed_up { Vec::new() } else { subscriptions.to_vec() },
            })
        };
        connectors.iter().filter_map(of_one).collect()
    }

    /// Prunes until it is dropped.
    pub(crate) async fn run(self: Arc<Self>, terms: Terms) {
        loop {
            terms.run(prune(&self)).await;
            self.connector.status.set_prune_error(None);
        }
    }
}

async fn prune(Pruning { connector, others, interval, backups, subscriptions }: &Pruning) {
    let (config, status, interval) = (&connector.handle(), &connector.status, *interval);
    let mut backoff = Backoff::default();
    // A restore may need the rows since the newest backup.
    let margin = || backups.as_ref().map_or(Some(Duration::ZERO), |state| backup_age(state.borrow().newest_ms));
    // After a start, the destination takes a moment to report its backups.
    let lookup_end = Instant::now() + interval.min(BACKUP_LOOKUP_MAX);
    let mut received = Vec::from_iter(subscriptions.iter().map(|config| (&**config, ReceivedUntil::default())));
    loop {
        if margin().is_none() && Instant::now() < lookup_end || status.snapshot().state != State::Streaming {
            status.set_prune_error(None);
            sleep(INTERVAL_MIN).await;
            continue;
        }
        let backup_age = margin();
        let sessions = status.snapshot().sessions;
        // A subscription that does not catch up has its own problem.
        let Some(unreceived) = unreceived_age(&mut received, interval.min(RECEIPT_WAIT_MAX)).await else {
            sleep(interval.min(RECEIPT_RETRY_MAX)).await;
            continue;
        };
        let outcome = timeout(INTERVAL_MAX, Box::pin(prune_expired(config, others, backup_age, unreceived))).await;
        let problem = match outcome {
            Ok(Ok(report)) => {
                for it in report.tables.iter().filter(|it| it.rows > 0 || !it.partitions.is_empty()) {
                    let partitions = it.partitions.len();
                    tracing::info!(table = %it.table, rows = it.rows, partitions, "pruned the outbox");
                }
                report.notes.into_iter().next()
            }
            Ok(Err(reason)) => Some(reason),
            Err(_) => Some("it did not finish within an hour, and will continue".to_owned()),
        };
        match &problem {
            Some(reason) if backoff.should_log(reason) => {
                tracing::warn!(connector = connector.name(), reason, "the outbox cannot be pruned")
            }
            Some(_) => {}
            None => backoff = Backoff::default(),
        }
        let next = Instant::now()
            + if problem.is_none() { interval } else { backoff.next_delay(interval, interval.min(RETRY_MAX)) };
        let has_problem = problem.is_some();
        status.set_prune_error(problem);
        // The first backup may end a problem, and so may a new session, which follows every outage and recovery.
        let has_changed =
            || backup_age.is_none() && margin().is_some() || has_problem && status.snapshot().sessions != sessions;
        while Instant::now() < next {
            sleep_until(next.min(Instant::now() + INTERVAL_MIN)).await;
            if has_changed() {
                break;
            }
        }
    }
}

/// The time since which some subscription may not have received all events; `None` if one has not caught up since the start.
async fn unreceived_age(received: &mut [(&SubscriptionConfig, ReceivedUntil)], wait: Duration) -> Option<Duration> {
    let mut times = Vec::new();
    for (config, until) in received {
        times.push(Box::pin(until.update(config, wait)).await);
    }
    times.into_iter().min().map_or(Some(Duration::ZERO), |time| Some(time?.elapsed().unwrap_or_default()))
}

fn backup_age(newest_ms: Option<i64>) -> Option<Duration> {
    Some((UNIX_EPOCH + Duration::from_millis(newest_ms?.try_into().ok()?)).elapsed().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::Pruning;
    use crate::config::{Configuration, Layers, Parts};

    #[test]
    fn the_tasks_share_the_configurations_of_the_other_parts() {
        let parts = Parts { broker: false, connector: true };
        let mut layers = Layers::default();
        for name in ["orders", "payments", "shipping"] {
            let url = format!("postgres.url=postgresql://shop@db/{name}");
            layers.add_set(&format!("connector.{name}.{url}"), &parts.list());
            layers.add_set(&format!("connector.{name}.outbox.retention.ms=604800000"), &parts.list());
            layers.add_set(&format!("subscription.{name}.{url}"), &parts.list());
            layers.add_set(&format!("subscription.{name}.topics=orders"), &parts.list());
        }
        let configuration = Configuration::read(layers, parts).unwrap();
        let subscriptions = Vec::from_iter(configuration.subscriptions.into_iter().map(|it| Arc::new(it.config)));

        let tasks = Pruning::of_all(&configuration.connectors, &subscriptions, None);

        let [orders, payments, _] = &tasks[..] else { panic!("expected a task for each connector") };
        let other_slots = Vec::from_iter(orders.others.iter().map(|config| config.slot.as_str()));
        assert_eq!(other_slots, ["pillion_payments", "pillion_shipping"]);
        assert!(Arc::ptr_eq(&orders.others[1], &payments.others[1]));
        assert_eq!(Vec::from_iter(subscriptions.iter().map(Arc::strong_count)), [1 + tasks.len(); 3]);
    }
}
