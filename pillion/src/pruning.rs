//! Applies `outbox.retention.ms`. An outbox is pruned only while its connector streams in this process, so never by a
//! standby, a replica set's follower or a restored directory.

use std::time::{Duration, UNIX_EPOCH};

use pillion_cdc::State;
use pillion_cdc::internal::{outbox_retention, prune_expired, set_prune_error};
use pillion_console::internal::{connectors, update_backups};
use pillion_console::{Watched, WatchedConnector};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);
const RETRY_MAX: Duration = Duration::from_secs(300);
const BACKUP_LOOKUP_MAX: Duration = Duration::from_secs(60);

/// Prunes until the result is dropped.
pub(crate) fn start(watched: &Watched, has_backups: bool) -> JoinSet<()> {
    let task = |it: WatchedConnector| Some(run(outbox_retention(&it.config)?, it, watched.clone(), has_backups));
    connectors(watched).into_iter().filter_map(task).collect()
}

async fn run(retention: Duration, connector: WatchedConnector, watched: Watched, has_backups: bool) {
    let WatchedConnector { name, status, config } = connector;
    let others: Vec<_> = connectors(&watched).into_iter().filter(|it| it.name != name).map(|it| it.config).collect();
    let interval = (retention / 10).clamp(INTERVAL_MIN, INTERVAL_MAX);
    // A restore may need the rows since the newest backup.
    let margin = || if has_backups { backup_age(&watched) } else { Some(Duration::ZERO) };
    // After a start, the destination takes a moment to report its backups.
    let lookup_end = Instant::now() + interval.min(BACKUP_LOOKUP_MAX);
    loop {
        if margin().is_none() && Instant::now() < lookup_end || status.snapshot().state != State::Streaming {
            set_prune_error(&status, None);
            sleep(INTERVAL_MIN).await;
            continue;
        }
        let backup_age = margin();
        let outcome = timeout(INTERVAL_MAX, Box::pin(prune_expired(&config, &others, backup_age))).await;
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
        if let Some(reason) = &problem {
            tracing::warn!(connector = name, reason, "the outbox cannot be pruned");
        }
        let next = Instant::now() + if problem.is_none() { interval } else { interval.min(RETRY_MAX) };
        set_prune_error(&status, problem);
        while backup_age.is_none() && margin().is_none() && Instant::now() < next {
            sleep(INTERVAL_MIN).await;
        }
        // The first backup ends the wait.
        if backup_age.is_some() {
            sleep_until(next).await;
        }
    }
}

fn backup_age(watched: &Watched) -> Option<Duration> {
    let mut newest_ms = None;
    update_backups(watched, |backups| newest_ms = backups.newest_ms);
    Some((UNIX_EPOCH + Duration::from_millis(newest_ms?.try_into().ok()?)).elapsed().unwrap_or_default())
}
