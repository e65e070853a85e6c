//! Runs a subscription's sessions on a thread of its own, so that decompression never delays the broker.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::origin::WritePermission;
use super::senders::History;
use super::status::{SubscriptionState, SubscriptionStatus};
use super::{maintenance, retention, session};
use crate::backoff::Backoff;
use crate::config::OnFailure;
use crate::terms::Terms;

const STOP_TIMEOUT: Duration = Duration::from_secs(2);
const DELAY_MIN: Duration = Duration::from_millis(20);
/// The longest delay while a server is unavailable, and the shortest during a pause.
const DELAY: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(5);

/// Delivers until `stop` is cancelled or the future is dropped. A member of a replica set delivers only while it leads.
///
/// # Errors
/// A fatal error with `on.failure=stop`.
pub async fn run(
    config: SubscriptionConfig,
    status: SubscriptionStatus,
    terms: Terms,
    stop: CancellationToken,
) -> Result<()> {
    let stop = stop.child_token();
    let _stops = stop.clone().drop_guard();
    let failed = |error: &dyn std::fmt::Display| SubscriptionError::Fatal(format!("its thread has failed: {error}"));
    spawn(config, status, terms, stop).map_err(|error| failed(&error))?.await.map_err(|error| failed(&error))?
}

/// This is not `async`, so that the subscription is compiled with this crate and not with its caller.
fn spawn(
    config: SubscriptionConfig,
    status: SubscriptionStatus,
    terms: Terms,
    stop: CancellationToken,
) -> std::io::Result<oneshot::Receiver<Result<()>>> {
    let (ended, end) = oneshot::channel();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let span = tracing::Span::current();
    std::thread::Builder::new().name("pillion-deliver".to_owned()).spawn(move || {
        let work = Box::pin(while_leader(&config, &status, &terms).instrument(span));
        let error = runtime.block_on(stop.run_until_cancelled(work));
        if status.update(|it| it.is_in_session()) {
            let _ = runtime.block_on(async { timeout(STOP_TIMEOUT, session::copy_final_offsets(&config)).await });
        }
        let _ = ended.send(error.map_or(Ok(()), Err));
    })?;
    Ok(end)
}

async fn while_leader(config: &SubscriptionConfig, status: &SubscriptionStatus, terms: &Terms) -> SubscriptionError {
    loop {
        if !terms.is_leader() {
            status.stand_by("this member of the replica set is not the leader, which delivers the events");
        }
        let delivering = async {
            status.set(SubscriptionState::Starting, None);
            let permission = WritePermission::new(None);
            tokio::select! {
                biased;
                error = sessions(config, status, &permission) => error,
                never = maintenance::run(config, status, &permission) => match never {},
                never = retention::keep_declaring_topics(config) => match never {},
            }
        };
        if let Some(error) = terms.run(Box::pin(delivering)).await {
            return error;
        }
    }
}

async fn sessions(
    config: &SubscriptionConfig,
    status: &SubscriptionStatus,
    permission: &WritePermission,
) -> SubscriptionError {
    let mut backoff = Backoff::default();
    let mut history = History::new();
    loop {
        let started = Instant::now();
        let Err(mut error) = session::run(config, status, &mut history, permission).await;
        // The start's checks explain a dropped table or a revoked privilege better than the failed statement.
        if let SubscriptionError::Fatal(_) = error
            && let Err(cause @ SubscriptionError::Fatal(_)) = Database::diagnose(config).await
            && !config.auto_init
        {
            error = cause;
        }
        if started.elapsed() > DELAY {
            backoff.reset_delay();
        }
        if !matches!(status.snapshot().state, SubscriptionState::Waiting | SubscriptionState::Paused) {
            backoff.reset_reasons();
        }
        let delay = match &error {
            SubscriptionError::Changed => backoff.next_delay(DELAY_MIN, DELAY),
            SubscriptionError::Fenced => {
                tracing::debug!("{error}");
                status.update(|it| it.standby_reason = "another process delivers the events");
                status.set(SubscriptionState::Standby, None);
                // The jitter lets one of two processes keep delivering.
                backoff.next_delay(DELAY, DELAY).mul_f64(rand::random_range(0.5..2.0))
            }
            SubscriptionError::Unavailable(reason) => {
                status.set(SubscriptionState::Waiting, Some(reason.clone()));
                if backoff.should_log(reason) {
                    tracing::warn!(reason, "the subscription is waiting");
                }
                backoff.next_delay(DELAY_MIN, DELAY)
            }
            SubscriptionError::Fatal(_) if config.on_failure == OnFailure::Stop => return error,
            SubscriptionError::Fatal(reason) => {
                status.set(SubscriptionState::Paused, Some(reason.clone()));
                if backoff.should_log(reason) {
                    tracing::error!(reason, "the subscription has failed and will be retried");
                }
                backoff.next_delay(DELAY, DELAY_MAX)
            }
        };
        sleep(delay).await;
    }
}
