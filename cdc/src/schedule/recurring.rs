//! Sends the runs of a connector's recurring events when they are due, and keeps their status current.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::plan::{Destination, Plan};
use super::runs::{self, Times};
use super::{connected, reason};
use crate::backoff::Backoff;
use crate::config::{ConnectorConfig, RecurringEvent};
use crate::postgres::Control;
use crate::postgres::profile::TIMERS;
use crate::setup::scheduled::ScheduleError;
use crate::status::RecurringStatus;

/// The longest time between two checks. It bounds the delay of a run after PostgreSQL's clock has jumped forward.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// A last run that is further in the future is reported.
const CLOCK_TOLERANCE_MS: i64 = 60_000;
/// The attempts of [`advance_recurring`], which can meet a run that is being sent.
const ADVANCE_ATTEMPTS_MAX: u32 = 10;
const ADVANCE_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Sends the next run of each selected event now instead of at its time, for a test. Returns their number.
///
/// # Errors
/// If the tables cannot be used, or an event's previous run is not being released.
pub async fn advance_recurring(
    config: &ConnectorConfig,
    is_selected: impl Fn(&RecurringEvent) -> bool,
) -> Result<u64, ScheduleError> {
    let selected = Vec::from_iter(config.schedule.recurring.iter().enumerate().filter(|(_, event)| is_selected(event)));
    let Some(table) = config.schedule.table.as_ref().filter(|_| !selected.is_empty()) else { return Ok(0) };
    let control = Control::connect(&config.postgres).await?;
    let plan = Plan::load(control.client(), config, table, &mut Destination::new(config)).await?;
    'events: for &(index, event) in &selected {
        for _ in 0..ADVANCE_ATTEMPTS_MAX {
            if let Some(&Times { last_ms, .. }) = runs::load(&control, config).await?.get(index)
                && let Some(next_ms) = event.timetable.next_after(last_ms)
                && runs::schedule(control.client(), config, &plan, event, (last_ms, next_ms)).await?
            {
                continue 'events;
            }
            sleep(ADVANCE_RETRY_DELAY).await;
        }
        let name = &event.name;
        return Err(ScheduleError::NotReady(format!(
            "the previous run of {name} is still in {table}. Check its error"
        )));
    }
    Ok(selected.len() as u64)
}

/// The recurring events of one connector. Only a connector that is releasing scheduled events gives them a turn, so the runs
/// that it misses meanwhile become one.
pub(super) struct Recurring {
    /// One for each configured event.
    statuses: Vec<RecurringStatus>,
    /// `None` if no event is configured and the notes of earlier ones are retired.
    check_at: Option<Instant>,
    has_retired_others: bool,
    backoff: Backoff,
}

impl Recurring {
    pub(super) fn new(config: &ConnectorConfig) -> Self {
        let status = |event: &RecurringEvent| RecurringStatus {
            name: event.name.clone(),
            event_type: event.event_type.clone(),
            cron: event.timetable.expression().to_owned(),
            time_zone: event.timetable.zone_name().to_owned(),
            ..RecurringStatus::default()
        };
        let statuses = config.schedule.recurring.iter().map(status).collect();
        Self { statuses, check_at: Some(Instant::now()), has_retired_others: false, backoff: Backoff::default() }
    }

    pub(super) fn statuses(&self) -> Vec<RecurringStatus> {
        self.statuses.clone()
    }

    pub(super) fn check_at(&self) -> Option<Instant> {
        self.check_at
    }

    /// Makes the next turn start over, because another process or another server may have taken over in between.
    pub(super) fn restart(&mut self) {
        (self.check_at, self.has_retired_others) = (Some(Instant::now()), false);
    }

    /// Schedules the runs that are due, and returns whether there were any. The connection is dropped after a failure.
    pub(super) async fn take_turn(
        &mut self,
        connection: &mut Option<Control>,
        config: &ConnectorConfig,
        plan: &Plan,
    ) -> bool {
        let silent = |_| Err(ScheduleError::NotReady("PostgreSQL does not respond".to_owned()));
        let turn = timeout(TIMERS.deadline, self.step(connection, config, plan)).await.unwrap_or_else(silent);
        let (has_scheduled, mut delay) = turn.unwrap_or_else(|error| {
            self.statuses.iter_mut().for_each(|status| status.error = Some(reason(&error)));
            (false, CHECK_INTERVAL)
        });
        if let Some(RecurringStatus { name, error: Some(reason), .. }) =
            self.statuses.iter().find(|status| status.error.is_some())
        {
            if self.backoff.should_log(reason) {
                tracing::warn!(name, reason, "a recurring event is not being sent");
            }
            delay = delay.min(self.backoff.next_delay(RETRY_DELAY_MIN, RETRY_DELAY_MAX));
        } else {
            self.backoff = Backoff::default();
        }
        self.check_at = (!self.statuses.is_empty() || !self.has_retired_others).then(|| Instant::now() + delay);
        has_scheduled
    }

    /// Returns whether it has scheduled a run, and the time until the next one.
    async fn step(
        &mut self,
        connection: &mut Option<Control>,
        config: &ConnectorConfig,
        plan: &Plan,
    ) -> Result<(bool, Duration), ScheduleError> {
        let control = connected(connection.take(), config).await?;
        if !self.has_retired_others {
            runs::retire_others(control.client(), config).await?;
            self.has_retired_others = true;
        }
        let all_times = if self.statuses.is_empty() { Vec::new() } else { runs::load(&control, config).await? };
        let (mut has_scheduled, mut delay) = (false, CHECK_INTERVAL);
        for ((event, status), mut times) in config.schedule.recurring.iter().zip(&mut self.statuses).zip(all_times) {
            status.error = None;
            if let Some(planned_ms) = event.timetable.due(times.last_ms, times.now_ms) {
                match runs::schedule(control.client(), config, plan, event, (times.last_ms, planned_ms)).await {
                    Ok(true) => (has_scheduled, times.last_ms) = (true, planned_ms),
                    Ok(false) => {}
                    Err(error) if error.is_denied() => status.error = Some(denied(error.into(), config, plan)),
                    Err(error) => status.error = Some(reason(&error.into())),
                }
            }
            status.next_run_ms = event.timetable.next_after(times.last_ms);
            status.clock_warning = clock_warning(config, event, times);
            if let Some(next_ms) = status.next_run_ms.filter(|_| status.error.is_none()) {
                // A run that is still due waits for the release of the previous one.
                let next_in = u64::try_from(next_ms - times.now_ms).ok().filter(|ms| *ms > 0);
                delay = delay.min(next_in.map_or(RETRY_DELAY_MIN, Duration::from_millis));
            }
        }
        *connection = Some(control);
        Ok((has_scheduled, delay))
    }
}

fn denied(error: ScheduleError, config: &ConnectorConfig, plan: &Plan) -> String {
    format!("{}. Role {} needs INSERT on {}", reason(&error), config.postgres.user(), plan.table)
}

/// After a clock was far ahead, nothing runs until it reaches that time again. Only a person knows which time was right.
fn clock_warning(config: &ConnectorConfig, event: &RecurringEvent, Times { last_ms, now_ms }: Times) -> Option<String> {
    (last_ms > now_ms + CLOCK_TOLERANCE_MS).then(|| {
        format!(
            "its runs up to {} count as sent, but PostgreSQL's clock shows {}. If that clock is right, run `{}`",
            event.timetable.format(last_ms),
            event.timetable.format(now_ms),
            runs::restart_statement(config, event)
        )
    })
}
