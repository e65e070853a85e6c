//! Holds a subscription while its topics may have events that a restore of their sender's database has undone.
//!
//! A subscription whose own database has gone back in time would deliver such events at once. So it waits until each
//! connector has checked its database again. Any other subscription waits only for a connector's first check, and while a
//! connector reports a rewind, so one service's outage does not stop the others.
//!
//! A failover that loses only the last moment may not show in the offsets. So with `undone.events=skip`, a subscription whose
//! server has restarted or changed waits for new checks too, but only briefly.

use std::time::Duration;

use pillion_client::Client;
use tokio::time::{Instant, sleep};

use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::{repeats, store};
use crate::config::Delivery;
use crate::handle::Connector;
use crate::status::{Lineage, State, Status};

/// A streaming connector checks its database twice in this time.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait for the connectors after a change of the server. It ends before a subscription counts as stalled.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The connectors of the subscription's process, with their names.
#[derive(Debug, Clone, Default)]
pub struct Senders {
    watched: Vec<(String, Status)>,
    /// The longest time for which one of their outboxes keeps its rows; `None` if there is no outbox.
    outbox_retention: Option<Duration>,
    /// The connectors that prune their outboxes.
    pruning: Vec<Status>,
    /// Whether one of them has `undone.events=skip`.
    skips_undone: bool,
}

/// The facts that a subscription keeps from one session to the next.
pub(super) struct History {
    /// The time at which the subscription and the connectors started.
    started: Instant,
    /// The start time of the last session's server.
    server: Option<String>,
}

impl History {
    pub(super) fn new() -> Self {
        Self { started: Instant::now(), server: None }
    }
}

impl Senders {
    /// Adds a connector, unless it stores no progress by which it could notice a rewind.
    pub fn add(&mut self, name: &str, connector: &Connector) {
        if !connector.capture.is_enabled() {
            let retention = connector.outbox_retention.unwrap_or(Duration::MAX);
            self.outbox_retention = self.outbox_retention.max(Some(retention));
            self.pruning.extend(connector.outbox_retention.map(|_| connector.status.clone()));
        }
        if connector.delivery == Delivery::ExactlyOnce {
            connector.status.lineage().watch();
            self.skips_undone |= connector.recovery.skips_undone && !connector.capture.is_enabled();
            self.watched.push((name.to_owned(), connector.status.clone()));
        }
    }

    /// Whether ids that are remembered for this long cover every row from which a topic could be rebuilt. An update or a
    /// dump restarts a row's retention.
    pub(super) fn are_outlasted_by(&self, remembered: Duration) -> bool {
        self.outbox_retention.is_some_and(|retention| retention < remembered / 2)
    }

    /// The time for which ids must be kept so that they outlast the rows as `retention` intends. Pruning waits for backups
    /// and for slow subscriptions, and the ids wait with it. Returns `None` while that delay is unknown.
    pub(super) fn extend(&self, retention: Duration) -> Option<Duration> {
        if !self.are_outlasted_by(retention) {
            return Some(retention);
        }
        let mut longest_delay = Duration::ZERO;
        for status in &self.pruning {
            longest_delay = longest_delay.max(status.pruned_until()?.elapsed().unwrap_or_default());
        }
        Some(retention + longest_delay)
    }

    /// Whether none of them waits for a recovery, which may publish delivered events again.
    pub(super) fn are_publishing(&self) -> bool {
        self.watched.iter().all(|(_, status)| matches!(status.snapshot().state, State::Streaming | State::Standby))
    }

    pub(super) fn skips_undone(&self) -> bool {
        self.skips_undone
    }

    /// A number that changes whenever one of them reports a rewind.
    pub(super) fn rewinds(&self) -> u64 {
        self.watched.iter().map(|(_, status)| status.lineage().rewinds()).sum()
    }

    pub(super) fn require_no_rewind(&self) -> Result<()> {
        for (name, status) in &self.watched {
            if let Lineage::Rewound(advice) = status.lineage().get() {
                let reason = format!("the database of connector {name} has gone back in time. {advice}");
                return Err(SubscriptionError::Unavailable(reason));
            }
        }
        Ok(())
    }

    /// Returns once a session may deliver.
    pub(super) async fn until_checked(
        &self,
        database: &Database<'_>,
        client: &Client,
        history: &mut History,
    ) -> Result<()> {
        if self.watched.is_empty() {
            return Ok(());
        }
        let connected = Instant::now();
        let has_gone_back = has_gone_back(database, client).await?;
        let server = match self.skips_undone {
            true => database.value("SELECT to_json(pg_postmaster_start_time())").await.unwrap_or_default(),
            false => None,
        };
        let has_other_server = history.server.is_some() && history.server != server;

        loop {
            self.require_no_rewind()?;
            let is_starting = history.started.elapsed() < CHECK_TIMEOUT;
            let needs_check = has_gone_back || has_other_server && connected.elapsed() < FAILOVER_TIMEOUT;
            let rewound_at = needs_check.then_some(connected);
            let awaited =
                self.watched.iter().find(|(_, status)| is_awaited(&status.lineage().get(), rewound_at, is_starting));
            let Some((name, _)) = awaited else {
                history.server = server;
                return Ok(());
            };
            if has_gone_back && connected.elapsed() > CHECK_TIMEOUT {
                return Err(SubscriptionError::Unavailable(format!(
                    "its offsets have gone back, as after a restore, and connector {name} cannot show that its own database \
                     still has the later events. Delivery resumes when that connector does. If that database was restored \
                     too, see docs/failover.md#undo-a-bad-deploy. If it was not, `pillion subscription reset {} --all-topics \
                     --to current --execute` ends the wait",
                    database.config.name
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// `rewound_at` is the time at which the subscription found that its own database has gone back, if it has.
fn is_awaited(sender: &Lineage, rewound_at: Option<Instant>, is_starting: bool) -> bool {
    match sender {
        Lineage::Rewound(_) => true,
        Lineage::Unchecked => is_starting || rewound_at.is_some(),
        Lineage::Unclear => rewound_at.is_some(),
        Lineage::Intact(checked_at) => rewound_at.is_some_and(|rewound_at| *checked_at < rewound_at),
        Lineage::CheckedElsewhere => false,
    }
}

/// Whether the group's copy of an offset is ahead of the database. It is read first, because it is written last.
async fn has_gone_back(database: &Database<'_>, client: &Client) -> Result<bool> {
    let copies = repeats::copied_offsets(database.config, &client.admin()).await?;
    let positions = store::positions(database).await?;
    let is_subscribed = database.config.topic_filter();
    let mut copies = copies.into_iter().filter(|copy| is_subscribed(&copy.topic));
    Ok(copies.any(|copy| positions.get(&(copy.topic, copy.partition)).map_or(0, |it| it.next_offset) < copy.offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restored_receiver_needs_a_new_check_of_each_sender() {
        let before = Instant::now();
        let now = before + POLL_INTERVAL;
        // Each row has the results for a running receiver, a starting one and a restored one.
        for (sender, expected) in [
            (Lineage::Rewound(String::new()), [true, true, true]),
            (Lineage::Unchecked, [false, true, true]),
            (Lineage::Unclear, [false, false, true]),
            (Lineage::Intact(before), [false, false, true]),
            (Lineage::Intact(now), [false, false, false]),
            (Lineage::CheckedElsewhere, [false, false, false]),
        ] {
            let receivers = [(None, false), (None, true), (Some(now), false)];
            assert_eq!(receivers.map(|(at, is_starting)| is_awaited(&sender, at, is_starting)), expected, "{sender:?}");
        }
    }
}
