//! The timer of `heartbeat.interval.ms`, and the task that runs `heartbeat.action.query` at the same interval.

use std::time::Duration;

use pillion_trace_context::causes;
use tokio::time::{Interval, MissedTickBehavior, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::config::ConnectorConfig;
use crate::postgres::profile::Profile;
use crate::postgres::{Control, ControlError, PostgresUrl};

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Dropping it ends the task.
pub(super) struct Heartbeat {
    timer: Option<Interval>,
    _action: Option<AbortOnDropHandle<()>>,
}

impl Heartbeat {
    pub(super) fn start(config: &ConnectorConfig) -> Heartbeat {
        let interval = config.capture.heartbeat_interval;
        let action = interval.zip(config.capture.heartbeat_query.clone()).map(|(interval, query)| {
            AbortOnDropHandle::new(tokio::spawn(run_action(config.postgres.clone(), query, timer(interval))))
        });
        Heartbeat { timer: interval.map(timer), _action: action }
    }

    /// Completes when a heartbeat record is due.
    pub(super) async fn due(&mut self) {
        match &mut self.timer {
            Some(timer) => drop(timer.tick().await),
            None => std::future::pending().await,
        }
    }
}

fn timer(period: Duration) -> Interval {
    let mut timer = tokio::time::interval(period);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer
}

/// The query has a connection of its own, so that a lock it waits for holds nothing else up. A failure does not stop the
/// connector, whose slot advances without it.
async fn run_action(url: PostgresUrl, query: String, mut timer: Interval) {
    // Closing the connection would not end a statement that waits for a lock.
    let query = format!("{} {query}", Profile::within(QUERY_TIMEOUT / 2));
    let (mut connection, mut is_failing) = (None, false);
    loop {
        timer.tick().await;
        let running = async {
            let control = match connection.take() {
                Some(control) => control,
                None => Control::connect(&url).await?,
            };
            control.client().batch_execute(&query).await?;
            Ok::<_, ControlError>(control)
        };
        let reason = match timeout(QUERY_TIMEOUT, running).await {
            Ok(Ok(control)) => {
                (connection, is_failing) = (Some(control), false);
                continue;
            }
            Ok(Err(error)) => causes::text(&error),
            Err(_) => format!("no response within {} s", QUERY_TIMEOUT.as_secs()),
        };
        if !std::mem::replace(&mut is_failing, true) {
            tracing::warn!(reason, "heartbeat.action.query failed; it is tried again at each heartbeat");
        }
    }
}
