//! The loop that releases events when they are due, and keeps their status current.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_postgres::error::SqlState;

use super::peers::PeerWaits;
use super::plan::{Destination, Plan};
use super::quiet::Quiet;
use super::recurring::Recurring;
use super::release::{self, Released, Rows};
use super::{connected, reason, report, unconfigured};
use crate::backoff::Backoff;
use crate::config::SourceMode;
use crate::handle::Connector;
use crate::postgres::profile::TIMERS;
use crate::postgres::{Client, Control, TableName};
use crate::setup::scheduled::ScheduleError;
use crate::status::ScheduleStatus;

const BATCH_MAX: u32 = 500;
/// The least time between the starts of two releases without a backlog. Events that are due close together share one.
const RELEASE_INTERVAL: Duration = Duration::from_millis(8);
/// The longest time for which probes replace the releases, which also check the outbox and its publication.
const PROBING_TIME: Duration = Duration::from_secs(5);
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The interval at which the state of a connector that is not publishing is checked.
const STATE_INTERVAL: Duration = Duration::from_millis(50);

/// Runs until it is dropped, which is safe at any time. Without `schedule.table`, it only warns of a forgotten table.
pub(crate) fn run(connector: &Connector) -> BoxFuture<'static, !> {
    let Some(table) = connector.schedule.table.clone() else { return Box::pin(unconfigured::watch(connector.clone())) };
    let first = Scheduler::new(table, connector.clone());
    connector.status.set_schedule(vec![first.status.clone()]);
    let recurring = Recurring::new(connector);
    connector.status.set_recurring(recurring.statuses());
    Box::pin(run_all(connector.clone(), vec![first], recurring))
}

/// The tables take turns on one connection. The first is `schedule.table`, and the others are found by their comments.
async fn run_all(connector: Connector, mut all: Vec<Scheduler>, mut recurring: Recurring) -> ! {
    let (mut connection, mut search_at, mut searched) = (None, Instant::now(), None);
    loop {
        for scheduler in &mut all {
            if scheduler.due_at() <= Instant::now() {
                scheduler.take_turn(&mut connection).await;
            }
        }
        connector.status.set_schedule(all.iter().map(|it| it.status.clone()).collect());
        let recurring_at = all[0].send_recurring(&mut recurring, &mut connection).await;
        let may_differ = searched.is_none() || searched != all[0].quiet;
        if Instant::now() >= search_at && may_differ && connector.status.not_publishing().is_none() {
            let search = async {
                let control = connected(connection.take(), &connector).await.ok()?;
                unconfigured::further_tables(connection.insert(control).client(), &connector).await
            };
            if let Ok(Some(found)) = timeout(TIMERS.deadline, search).await {
                searched = all[0].quiet;
                let mut known = all.split_off(1);
                all.extend(found.into_iter().map(|(table, own)| {
                    let is_same =
                        |it: &mut Scheduler| it.status.table == table && it.connector.schedule == own.schedule;
                    let same = known.extract_if(.., is_same).next();
                    same.unwrap_or_else(|| Scheduler::new(table, Connector { config: own, ..connector.clone() }))
                }));
            }
            search_at = Instant::now() + SEARCH_INTERVAL;
        }
        sleep_until(all.iter().map(Scheduler::due_at).chain(recurring_at).min().unwrap_or(search_at)).await;
    }
}

struct Scheduler {
    connector: Connector,
    status: ScheduleStatus,
    destination: Destination,
    plan: Option<Plan>,
    backoff: Backoff,
    /// The size of the next batch. It starts again at 1 after a failure, which may have been a timeout of large rows.
    limit: u32,
    release_at: Instant,
    count_at: Instant,
    /// The time until which no event is expected, so that a probe precedes each release.
    probes_until: Instant,
    quiet: Option<Quiet>,
    /// The quiet period in which the table was last counted.
    counted: Option<Quiet>,
    /// The time of the next retry of deferred rows, and the `seq` after which it continues.
    deferred_at: Instant,
    deferred_after: i64,
    peers: PeerWaits,
}

impl Scheduler {
    fn new(table: TableName, connector: Connector) -> Self {
        let now = Instant::now();
        Self {
            destination: Destination::new(&connector),
            connector,
            status: ScheduleStatus::new(table),
            plan: None,
            backoff: Backoff::default(),
            limit: BATCH_MAX,
            release_at: now,
            count_at: now,
            probes_until: now,
            quiet: None,
            counted: None,
            deferred_at: now,
            deferred_after: 0,
            peers: PeerWaits::default(),
        }
    }

    fn due_at(&self) -> Instant {
        self.release_at.min(self.count_at)
    }

    async fn take_turn(&mut self, connection: &mut Option<Control>) {
        let silent = |_| Err(ScheduleError::NotReady("PostgreSQL does not respond".to_owned()));
        if let Err(error) = timeout(TIMERS.deadline, self.step(connection)).await.unwrap_or_else(silent) {
            let reason = reason(&error);
            // A connector that is not publishing has logged its own reason.
            if self.connector.status.not_publishing().is_none() && self.backoff.should_log(&reason) {
                tracing::warn!(table = %self.status.table, reason, "scheduled events are not being released");
            }
            let retry_at = Instant::now() + self.backoff.next_delay(RETRY_DELAY, RETRY_DELAY);
            (self.status.error, self.limit, self.quiet) = (Some(reason), 1, None);
            (self.release_at, self.count_at) = (retry_at, retry_at);
            if self.connector.status.not_publishing().is_some() {
                self.peers.restart();
            }
        } else {
            self.backoff = Backoff::default();
        }
    }

    /// Gives the recurring events their turn while this table's events are being released. Returns the time of the next turn.
    async fn send_recurring(&mut self, recurring: &mut Recurring, connection: &mut Option<Control>) -> Option<Instant> {
        if self.status.error.is_some() || self.connector.status.not_publishing().is_some() {
            recurring.restart();
            return None;
        }
        let plan = self.plan.as_ref().filter(|_| self.status.awaited_connector.is_none())?;
        if recurring.check_at()? <= Instant::now() {
            if recurring.take_turn(connection, &self.connector, plan).await {
                (self.quiet, self.release_at) = (None, Instant::now());
            }
            self.connector.status.set_recurring(recurring.statuses());
        }
        recurring.check_at()
    }

    /// The connection is kept only after a success: the next one may reach another server.
    async fn step(&mut self, connection: &mut Option<Control>) -> Result<(), ScheduleError> {
        unconfigured::check_owner(&self.status.table, &self.connector)?;
        let control = connected(connection.take(), &self.connector).await?;
        let (client, started) = (control.client(), Instant::now());
        let released = if started >= self.release_at { self.release_if_publishing(client).await } else { Ok(()) };
        let counted = if started >= self.count_at { self.count(client).await } else { Ok(()) };
        released.and(counted)?;
        *connection = Some(control);
        Ok(())
    }

    async fn release_if_publishing(&mut self, client: &Client) -> Result<(), ScheduleError> {
        let (started, poll_interval) = (Instant::now(), self.connector.schedule.poll_interval);
        let (quiet, position) = (self.quiet.take(), self.connector.status.source().received());
        if let Some(reason) = self.connector.status.not_publishing() {
            (self.status.error, self.release_at) = (Some(reason.to_owned()), started + STATE_INTERVAL);
            self.peers.restart();
            return Ok(());
        }
        self.status.awaited_connector = self.peers.awaited(&self.connector.status).map(str::to_owned);
        if self.status.awaited_connector.is_some() {
            (self.status.error, self.release_at) = (None, started + STATE_INTERVAL);
            return Ok(());
        }
        if let Some(quiet) = quiet
            && quiet.holds(position, started)
            && self.status.failed == 0
        {
            (self.quiet, self.release_at) = (Some(quiet), quiet.until.min(started + poll_interval));
            return Ok(());
        }
        if self.status.failed > 0 && started >= self.deferred_at {
            self.retry_deferred(client).await?;
        }
        let released = self.release_waiting(client).await?;
        if self.connector.source_options.mode != SourceMode::Polling {
            self.quiet = Quiet::after(&released, position, Instant::now());
        }
        self.connector.status.add_released(released.events);
        self.status.released += released.events;
        (self.status.error, self.limit) = (None, BATCH_MAX.min(self.limit * 2));
        if !released.has_more {
            let delay = released.next_in.map_or(poll_interval, |next_in| next_in.min(poll_interval));
            self.release_at = (Instant::now() + delay).max(started + RELEASE_INTERVAL);
        }
        Ok(())
    }

    /// Other databases' writes move the WAL too, so most polls of a busy server find nothing.
    async fn release_waiting(&mut self, client: &Client) -> Result<Released, ScheduleError> {
        let started = Instant::now();
        if let Some(plan) = self.plan.as_ref().filter(|_| started < self.probes_until)
            && let Ok(Some(nothing)) = release::probe(client, plan).await
        {
            self.probes_until = self.probes_until.min(started + nothing.next_in.unwrap_or(PROBING_TIME));
            return Ok(nothing);
        }
        self.probes_until = started;
        let released = self.release(client, Rows::Waiting).await?;
        if released.events == 0 && !released.has_more {
            self.probes_until = started + released.next_in.map_or(PROBING_TIME, |next_in| next_in.min(PROBING_TIME));
        }
        Ok(released)
    }

    /// Retries that release nothing take at most a tenth of the time.
    async fn retry_deferred(&mut self, client: &Client) -> Result<(), ScheduleError> {
        let started = Instant::now();
        let released = self.release(client, Rows::DeferredAfter(self.deferred_after)).await;
        if !released.as_ref().is_ok_and(|released| released.has_more && released.events > 0) {
            self.deferred_at = Instant::now() + RETRY_DELAY.max(started.elapsed() * 10);
        }
        let Released { events, has_more, last_failed, .. } = released?;
        self.connector.status.add_released(events);
        self.deferred_after = if has_more { last_failed.unwrap_or(self.deferred_after) } else { 0 };
        Ok(())
    }

    async fn release(&mut self, client: &Client, rows: Rows) -> Result<Released, ScheduleError> {
        // A failure with an older plan is not reported: a new plan fixes it, explains it or repeats it.
        if let Some(plan) = self.plan.take()
            && let Ok(released) = release::run(client, &self.connector, &plan, rows, self.limit).await
        {
            self.plan = Some(plan);
            return Ok(released);
        }
        let missing = "select where to_regclass($1) is null";
        if self.connector.schedule.is_optional
            && client.query_opt(missing, &[&self.status.table.quoted()]).await?.is_some()
        {
            return Ok(Released::default());
        }
        let plan = Plan::load(client, &self.connector, &self.status.table, &mut self.destination).await?;
        release::requeue_deferred(client, &plan).await?;
        let released = release::run(client, &self.connector, &plan, rows, self.limit).await?;
        for warning in &plan.warnings {
            tracing::warn!(reason = warning, "the table of scheduled events needs attention");
        }
        self.plan = Some(plan);
        Ok(released)
    }

    async fn count(&mut self, client: &Client) -> Result<(), ScheduleError> {
        if self.quiet.is_some() && std::mem::replace(&mut self.counted, self.quiet) == self.quiet {
            self.count_at = Instant::now() + COUNT_INTERVAL;
            self.status.counted_at = Some(Instant::now().into_std());
            return Ok(());
        }
        let failed_before = self.status.failed;
        let counted = report::count(client, &self.connector, &mut self.status).await;
        self.count_at = Instant::now() + COUNT_INTERVAL;
        if self.status.failed > failed_before {
            tracing::warn!(reason = report::rejections(&self.status), "scheduled events have failed");
        }
        match counted {
            Ok(()) => {}
            // The table may be about to be created. Otherwise the release names the problem, with its fix.
            Err(error) if error.sql_state() == Some(&SqlState::UNDEFINED_TABLE) => {
                (self.status.waiting, self.status.failed, self.status.overdue) = Default::default();
                self.status.failures.clear();
            }
            Err(error) if !error.is_retryable() => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        self.status.counted_at = Some(Instant::now().into_std());
        Ok(())
    }
}
