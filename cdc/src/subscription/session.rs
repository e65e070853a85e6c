//! One session: it lasts while the database connection, the topics and their leaders stay the same.

use std::time::Duration;

use parking_lot::Mutex;
use pillion_client::{Client, CommittedOffset, GroupMetadata};
use pillion_trace_context::causes;
use regex_lite::Regex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::anchor::positions_at;
use super::backlog::{self, PartitionLag};
use super::catch_up::CatchUp;
use super::config::SubscriptionConfig;
use super::database::Database;
use super::delivery::{Counts, Delivery};
use super::error::{Result, SubscriptionError};
use super::findings::Findings;
use super::origin::WritePermission;
use super::position::{Log, Position};
use super::room::Room;
use super::senders::History;
use super::status::{SubscriptionState, SubscriptionStatus};
use super::store::{self, Positions, Store};
use super::topics::{self, Topics};
use super::{origin, repeats};
use crate::undone::UndoneError;

/// The interval of the checks for new topics and for a changed token, and of the group's commits.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of the checks for a planned switch, and for the findings of a recovery whose connector is in another process.
const SLOW_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The longest interval of the token's check. It is a quarter of the time since the last event.
const IDLE_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// An unchanged position is committed again before the cluster can expire it.
const RECOMMIT_INTERVAL: Duration = Duration::from_secs(600);
/// The time for which a retry must run to end a pause, so that the status does not flap.
const RECOVERY_TIME: Duration = Duration::from_secs(2);

struct Session<'a> {
    config: &'a SubscriptionConfig,
    status: &'a SubscriptionStatus,
    database: &'a Database<'a>,
    client: Client,
    /// [`Senders::rewinds`](super::Senders::rewinds) at the start.
    rewinds: u64,
    /// The stored positions, for the consumer group.
    offsets: Mutex<Vec<CommittedOffset>>,
    /// The writes of catch-ups that the table's room does not reflect yet.
    caught_up: Mutex<Counts>,
    /// The report of a deleted topic. The other topics are still delivered.
    problem: Option<String>,
    /// Ends the session between two batches.
    topics_changed: CancellationToken,
}

/// Delivers until something fails or changes. It can be dropped at any point.
pub(super) async fn run(
    config: &SubscriptionConfig,
    status: &SubscriptionStatus,
    history: &mut History,
    permission: &WritePermission,
) -> Result<!> {
    status.update(|it| it.has_caught_up = false);
    let database = Database::connect(config).await?;
    Box::pin(origin::require_own(&database, permission)).await?;
    config.senders.require_no_rewind()?;
    let database = &database.migrated().await?;
    let client = topics::connect(config).await?;
    config.senders.until_checked(database, &client, history).await?;
    // A rewind that is reported from now on ends the session, even if a recovery follows at once.
    let rewinds = config.senders.rewinds();
    config.senders.require_no_rewind()?;
    // The logs are measured last, so that another process cannot have delivered past their ends.
    let (mut store, positions) = Store::open(database).await?;
    let admin = client.admin();
    let topics = Topics::list(&admin, config, &positions).await?;
    topics.check_size(config)?;
    let finished = status.deletions.fully_delivered(&positions);
    if !finished.is_empty() && config.senders.are_outlasted_by(repeats::remembered_for(config).await) {
        let finished = status.deletions.forget(finished);
        store.reset(&[], &finished, false).await?;
        tracing::info!(topics = finished.join(", "), "topics were deleted after all their events had been delivered");
        return Err(SubscriptionError::Changed);
    }
    let (missing, deleted) = (topics.missing(), topics.deleted(&positions));
    show_missing_topics(status, &missing, &deleted);
    let logs = topics.logs(&admin).await?;
    status.set_selects_no_topic(logs.is_empty());
    repeats::check_tables(database, &client, &logs).await?;
    let findings = &read_findings(database, &client, &logs).await?;
    let are_all_found = origin::are_all_found(&positions, &logs, &deleted);
    let stored = register(config, &client, &mut store, positions, logs).await?;
    origin::claim(database, &admin, are_all_found).await?;
    for (log, _) in stored.iter().filter(|(log, position)| !position.is_of_other_topic(log)) {
        status.deletions.note_position(log);
    }
    let expired = stored.iter().filter(|(log, position)| position.next_offset < log.start);
    status.update(|it| it.expired_topics = expired.map(|(log, _)| log.topic.clone()).collect());
    let delivery = Delivery::start(config, &store, &client, stored, findings).await?;
    status.update(|it| it.sessions += 1);
    let session = Session {
        config,
        status,
        database,
        client,
        rewinds,
        offsets: Mutex::new(delivery.positions().map(committed).collect()),
        caught_up: Mutex::default(),
        problem: topics::deletion(&deleted, &config.name),
        topics_changed: CancellationToken::new(),
    };
    let catch_up =
        CatchUp { database, client: &session.client, store: &store, findings, status, written: &session.caught_up };
    let Err(error) = tokio::select! {
        ended = session.deliver(delivery) => ended,
        ended = session.watch_topics(&topics, findings) => ended,
        ended = catch_up.run() => ended,
        never = session.copy_offsets() => match never {},
    };
    // If the tables are gone, the group is the only record of what was delivered.
    if let SubscriptionError::Fatal(_) = error {
        let (group, offsets) = (GroupMetadata::outside(config.group()), session.offsets.lock().clone());
        let _ = tokio::time::timeout(RECOVERY_TIME, session.client.commit_offsets(&group, offsets)).await;
    }
    Err(error)
}

fn show_missing_topics(status: &SubscriptionStatus, missing: &[String], deleted: &[String]) {
    if status.update(|it| std::mem::replace(&mut it.missing_topics, missing.to_vec())) != missing {
        for topic in missing.iter().filter(|topic| !deleted.contains(topic)) {
            tracing::info!(topic, "the subscription is waiting for a topic that does not exist");
        }
    }
}

/// Reads the findings of recoveries and restores, and applies the new ones.
async fn read_findings(database: &Database<'_>, client: &Client, logs: &[Log]) -> Result<Findings> {
    let findings = Findings::read(client, logs).await?;
    if database.config.senders.skips_undone() && !findings.are_readable() {
        return Err(SubscriptionError::Fatal(format!(
            "{}, which lists the events that their sender has lost. Allow Read on it, or set undone.events=deliver",
            UndoneError::Forbidden
        )));
    }
    Box::pin(findings.apply(database, client, logs)).await?;
    Ok(findings)
}

/// Copies the stored offsets to the group at a stop, so that a successor of the tables repeats nothing.
pub(super) async fn copy_final_offsets(config: &SubscriptionConfig) -> Option<()> {
    let database = Database::connect(config).await.ok()?;
    // This waits for a delivery that was under way, and shows commands at once that the subscription has stopped.
    let stopped = format!("UPDATE {} SET seen_at = now() - interval '1 minute'", database.name("_owner"));
    database.value::<()>(&stopped).await.ok()?;
    let (positions, is_subscribed) = (store::positions(&database).await.ok()?, config.topic_filter());
    let offsets = positions.values().filter(|it| is_subscribed(&it.topic)).map(committed).collect();
    topics::connect(config).await.ok()?.commit_offsets(&GroupMetadata::outside(config.group()), offsets).await.ok()
}

/// Stores a position for each new partition. Only a topic that was not subscribed at the last start may begin at its
/// end: any other partition was created since then, and all of its records are new.
async fn register(
    config: &SubscriptionConfig,
    client: &Client,
    store: &mut Store<'_>,
    mut positions: Positions,
    logs: Vec<Log>,
) -> Result<Vec<(Log, Position)>> {
    let earlier = store.selection.replace(config.selection());
    let subscribed = earlier.as_deref().and_then(|pattern| Regex::new(pattern).ok());
    let (mut starts, mut changed) = (Vec::new(), Vec::new());
    for logs in logs.chunk_by(|one, other| one.topic == other.topic) {
        let topic = &logs[0].topic;
        let ends = match config.starts_at_end && !subscribed.as_ref().is_some_and(|it| it.is_match(topic)) {
            true => client.admin().list_stable_offsets(topic).await?,
            false => Vec::new(),
        };
        for (index, log) in logs.iter().enumerate() {
            if let Some(stored) = positions.get(&(topic.clone(), log.partition)) {
                let updated = stored.updated(log);
                if updated.topic_id != stored.topic_id && index == 0 {
                    tracing::warn!(topic, "the topic was created again after a restore; delivered events are skipped");
                }
                changed.extend((updated != *stored).then_some(updated));
            } else {
                starts.push((log, ends.get(index).and_then(|end| end.offset).unwrap_or(log.start).min(log.end)));
            }
        }
    }
    changed.extend(positions_at(config, client, &starts).await?);
    if !changed.is_empty() || earlier != store.selection {
        store.replace(&changed).await?;
    }
    positions.extend(changed.into_iter().map(|it| ((it.topic.clone(), it.partition), it)));
    Ok(logs
        .into_iter()
        .filter_map(|log| positions.remove(&(log.topic.clone(), log.partition)).map(|it| (log, it)))
        .collect())
}

impl Session<'_> {
    async fn deliver(&self, mut delivery: Delivery<'_>) -> Result<!> {
        let [started, mut flushed, mut active] = [Instant::now(); 3];
        let was_paused = self.status.update(|it| it.state == SubscriptionState::Paused);
        let mut room = Room::of_table(self.config);
        while !self.topics_changed.is_cancelled() {
            self.config.senders.require_no_rewind()?;
            if self.config.senders.rewinds() != self.rewinds {
                break;
            }
            let caught_up = std::mem::take(&mut *self.caught_up.lock());
            room.occupy(caught_up.delivered, caught_up.bytes);
            if room.is_used_up() {
                delivery.rest();
                room.measure(self.database).await?;
            }
            let state = match room.is_used_up() {
                true => SubscriptionState::Full,
                false if self.problem.is_some() => SubscriptionState::Degraded,
                false => SubscriptionState::Delivering,
            };
            if room.is_used_up() {
                self.status.update(|it| it.full_at = Some(std::time::Instant::now()));
                delivery.stop_fetching();
                room.wait().await;
            } else {
                let counts = delivery.poll(&self.status.event_types()).await?;
                if counts.delivered + counts.duplicates + counts.deferred > 0 {
                    active = Instant::now();
                }
                self.count(&counts, &mut room);
            }
            if (!was_paused || started.elapsed() >= RECOVERY_TIME)
                && self.status.set(state, self.problem.clone()) != self.problem
            {
                match &self.problem {
                    Some(reason) => tracing::warn!(reason, "the subscription delivers only its other topics"),
                    None => tracing::info!("the subscription has resumed"),
                }
            }
            for (copy, position) in self.offsets.lock().iter_mut().zip(delivery.positions()) {
                copy.offset = position.next_offset;
            }
            if flushed.elapsed() >= (active.elapsed() / 4).clamp(CHECK_INTERVAL, IDLE_INTERVAL_MAX) {
                delivery.rest();
                self.count(&delivery.flush().await?, &mut room);
                self.status.update(|it| it.has_caught_up = delivery.has_caught_up());
                flushed = Instant::now();
            }
        }
        Err(SubscriptionError::Changed)
    }

    /// Adds a write to the status, and subtracts it from the table's room.
    fn count(&self, counts: &Counts, room: &mut Room) {
        self.status.update(|status| {
            status.delivered += counts.delivered;
            status.duplicates += counts.duplicates;
        });
        room.occupy(counts.delivered, counts.bytes);
    }

    /// This also notices an unreachable cluster, which the consumer retries without an error.
    async fn watch_topics(&self, topics: &Topics, findings: &Findings) -> Result<!> {
        let (mut interval, mut last_slow_check) = (CHECK_INTERVAL, Instant::now());
        let mut lag_client = None;
        loop {
            sleep(interval).await;
            let started = Instant::now();
            if topics.have_changed(&self.client.admin()).await? {
                self.topics_changed.cancel();
            }
            // A person may be recovering a failed connector, and starts the workers soon after it has resumed.
            if last_slow_check.elapsed() >= SLOW_CHECK_INTERVAL || !self.config.senders.are_publishing() {
                self.database.require_writable().await?;
                if findings.have_changed(&self.client).await? {
                    self.topics_changed.cancel();
                }
                // The check of the topics reports an unreachable cluster and a deleted topic.
                lag_client = Box::pin(self.measure_lag(lag_client)).await.ok().flatten();
                last_slow_check = Instant::now();
            }
            // A large cluster is listed less often.
            interval = (started.elapsed() * 50).clamp(CHECK_INTERVAL, CHECK_INTERVAL * 10);
        }
    }

    /// Asks a cluster in another process for the ends of the topics. A broker in this process reports the lag by itself.
    /// Returns the client for the next measurement.
    async fn measure_lag(&self, client: Option<Client>) -> Result<Option<Client>> {
        if self.status.update(|it| it.is_lag_reported) {
            return Ok(None);
        }
        let client = match client {
            Some(client) => client,
            None => topics::connect_as_consumer(self.config).await?,
        };
        let unmeasured = |stored: &CommittedOffset| PartitionLag {
            topic: stored.topic.clone(),
            partition: stored.partition,
            offset: Some(stored.offset),
            lag: 0,
        };
        let partitions = self.offsets.lock().iter().map(unmeasured).collect();
        let lag = backlog::measure(&client.admin(), partitions).await?.iter().map(|partition| partition.lag).sum();
        self.status.update(|it| it.set_lag(lag));
        Ok(Some(client))
    }

    /// The group serves lag monitoring and reveals lost tables. Its failures do not affect delivery.
    async fn copy_offsets(&self) -> ! {
        let group = GroupMetadata::outside(self.config.group());
        let (mut copied, mut copied_at, mut has_warned) = (Vec::new(), Instant::now(), false);
        let mut delay = Duration::ZERO;
        loop {
            sleep(std::mem::replace(&mut delay, CHECK_INTERVAL)).await;
            if copied_at.elapsed() >= RECOMMIT_INTERVAL {
                (copied, copied_at) = (Vec::new(), Instant::now());
            }
            let current = self.offsets.lock().clone();
            let changed = current.iter().enumerate().filter(|(index, offset)| copied.get(*index) != Some(*offset));
            let changed: Vec<_> = changed.map(|(_, offset)| offset.clone()).collect();
            if changed.is_empty() {
                continue;
            }
            match self.client.commit_offsets(&group, changed).await {
                Ok(()) => copied = current,
                Err(error) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        let (group, reason) = (&group.group_id, causes::text(&error));
                        tracing::warn!(group, reason, "the group's lag is out of date; delivery does not depend on it");
                    }
                    sleep(CHECK_INTERVAL * 30).await;
                }
            }
        }
    }
}

pub(super) fn committed(Position { topic, partition, next_offset, .. }: &Position) -> CommittedOffset {
    CommittedOffset {
        topic: topic.clone(),
        partition: *partition,
        offset: *next_offset,
        leader_epoch: -1,
        metadata: None,
    }
}
