//! The loop that releases events when they are due, and keeps their status current.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep_until, timeout};

use super::plan::{Destination, Plan};
use super::release::{self, Released, Rows};
use super::{reason, report, unconfigured};
use crate::config::ConnectorConfig;
use crate::postgres::{Client, Control};
use crate::setup::scheduled::ScheduleError;
use crate::status::ScheduleStatus;

const BATCH_MAX: u32 = 500;
/// The least time between the starts of two releases without a backlog. Events that are due close together share one.
const RELEASE_INTERVAL: Duration = Duration::from_millis(8);
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The interval at which the state of a connector that is not publishing is checked.
const STATE_INTERVAL: Duration = Duration::from_millis(50);
/// Longer than the statements' timeout, so it ends only a connection that has gone silent.
const STEP_TIMEOUT: Duration = Duration::from_secs(45);

/// Runs until it is dropped, which is safe at any time. Without `schedule.table`, it only warns of a forgotten table.
pub(crate) fn run(config: &ConnectorConfig) -> BoxFuture<'static, Infallible> {
    let Some(table) = config.kafka.schedule.table.clone() else { return Box::pin(unconfigured::watch(config.clone())) };
    let (config, status, now) = (config.clone(), ScheduleStatus::new(table), Instant::now());
    config.status.set_schedule(Some(status.clone()));
    let scheduler = Scheduler {
        destination: Destination::new(&config),
        config,
        status,
        plan: None,
        limit: BATCH_MAX,
        release_at: now,
        count_at: now,
        deferred_at: now,
        deferred_after: 0,
    };
    Box::pin(scheduler.run())
}

struct Scheduler {
    config: ConnectorConfig,
    status: ScheduleStatus,
    destination: Destination,
    plan: Option<Plan>,
    /// The size of the next batch. It starts again at 1 after a failure, which may have been a timeout of large rows.
    limit: u32,
    release_at: Instant,
    count_at: Instant,
    /// The time of the next retry of deferred rows, and the `seq` after which it continues.
    deferred_at: Instant,
    deferred_after: i64,
}

impl Scheduler {
    async fn run(mut self) -> Infallible {
        let mut connection = None;
        loop {
            let silent = |_| Err(ScheduleError::NotReady("PostgreSQL does not respond".to_owned()));
            if let Err(error) = timeout(STEP_TIMEOUT, self.step(&mut connection)).await.unwrap_or_else(silent) {
                let reason = reason(&error);
                // A connector that is not publishing has logged its own reason.
                if self.status.error.as_ref() != Some(&reason) && self.config.status.not_publishing().is_none() {
                    tracing::warn!(table = %self.status.table, reason, "scheduled events are not being released");
                }
                let retry_at = Instant::now() + RETRY_DELAY;
                (self.status.error, self.limit) = (Some(reason), 1);
                (self.release_at, self.count_at) = (retry_at, retry_at);
            }
            self.config.status.set_schedule(Some(self.status.clone()));
            sleep_until(self.release_at.min(self.count_at)).await;
        }
    }

    /// The connection is kept only after a success: the next one may reach another server.
    async fn step(&mut self, connection: &mut Option<Control>) -> Result<(), ScheduleError> {
        let control = match connection.take() {
            Some(control) => control,
            None => Control::connect(&self.config.postgres).await?,
        };
        let (client, started) = (control.client(), Instant::now());
        let released = if started >= self.release_at { self.release_if_publishing(client).await } else { Ok(()) };
        let counted = if started >= self.count_at { self.count(client).await } else { Ok(()) };
        released.and(counted)?;
        *connection = Some(control);
        Ok(())
    }

    async fn release_if_publishing(&mut self, client: &Client) -> Result<(), ScheduleError> {
        let (started, poll_interval) = (Instant::now(), self.config.kafka.schedule.poll_interval);
        if let Some(reason) = self.config.status.not_publishing() {
            (self.status.error, self.release_at) = (Some(reason.to_owned()), started + STATE_INTERVAL);
            return Ok(());
        }
        if self.status.failed > 0 && started >= self.deferred_at {
            self.retry_deferred(client).await?;
        }
        let released = self.release(client, Rows::Waiting).await?;
        self.config.status.add_released(released.events);
        (self.status.error, self.limit) = (None, BATCH_MAX.min(self.limit * 2));
        if !released.has_more {
            let delay = released.next_in.map_or(poll_interval, |next_in| next_in.min(poll_interval));
            self.release_at = (Instant::now() + delay).max(started + RELEASE_INTERVAL);
        }
        Ok(())
    }

    /// Retries that release nothing take at most a tenth of the time.
    async fn retry_deferred(&mut self, client: &Client) -> Result<(), ScheduleError> {
        let started = Instant::now();
        let released = self.release(client, Rows::DeferredAfter(self.deferred_after)).await;
        if !released.as_ref().is_ok_and(|released| released.has_more && released.events > 0) {
            self.deferred_at = Instant::now() + RETRY_DELAY.max(started.elapsed() * 10);
        }
        let Released { events, has_more, last_failed, .. } = released?;
        self.config.status.add_released(events);
        self.deferred_after = if has_more { last_failed.unwrap_or(self.deferred_after) } else { 0 };
        Ok(())
    }

    async fn release(&mut self, client: &Client, rows: Rows) -> Result<Released, ScheduleError> {
        // A failure with an older plan is not reported: a new plan fixes it, explains it or repeats it.
        if let Some(plan) = self.plan.take()
            && let Ok(released) = release::run(client, &self.config, &plan, rows, self.limit).await
        {
            self.plan = Some(plan);
            return Ok(released);
        }
        let missing = "select where to_regclass($1) is null";
        if self.config.kafka.schedule.is_optional
            && client.query_opt(missing, &[&self.status.table.quoted()]).await?.is_some()
        {
            return Ok(Released::default());
        }
        let plan = Plan::load(client, &self.config, &self.status.table, &mut self.destination).await?;
        release::requeue_deferred(client, &plan).await?;
        let released = release::run(client, &self.config, &plan, rows, self.limit).await?;
        for warning in &plan.warnings {
            tracing::warn!(reason = warning, "the table of scheduled events needs attention");
        }
        self.plan = Some(plan);
        Ok(released)
    }

    async fn count(&mut self, client: &Client) -> Result<(), ScheduleError> {
        let failed_before = self.status.failed;
        let counted = report::count(client, &self.config, &mut self.status).await;
        self.count_at = Instant::now() + COUNT_INTERVAL;
        if self.status.failed > failed_before {
            tracing::warn!(reason = report::rejections(&self.status), "scheduled events have failed");
        }
        match counted {
            // The table may be about to be created. Otherwise the release names the problem, with its fix.
            Err(error) if !error.is_retryable() => Ok(()),
            counted => Ok(counted?),
        }
    }
}
