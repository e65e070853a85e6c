//! Runs a subscription's sessions on a thread of its own, so that decompression never delays the broker.

use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::status::{SubscriptionState, SubscriptionStatus};
use super::{maintenance, session};
use crate::config::OnFailure;

const DELAY_MIN: Duration = Duration::from_millis(20);
/// The longest delay while a server is unavailable, and the shortest during a pause.
const DELAY: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(5);

/// A replica set's epoch while this process is its leader.
type Leadership = watch::Receiver<Option<i32>>;

/// Delivers until `stop` is cancelled or the future is dropped. A member of a replica set delivers only while it leads.
///
/// # Errors
/// A fatal error with `on.failure=stop`.
pub async fn run(
    config: SubscriptionConfig,
    status: SubscriptionStatus,
    leadership: Option<Leadership>,
    stop: CancellationToken,
) -> Result<()> {
    let stop = stop.child_token();
    let _stops = stop.clone().drop_guard();
    let failed = |error: &dyn std::fmt::Display| SubscriptionError::Fatal(format!("its thread has failed: {error}"));
    spawn(config, status, leadership, stop).map_err(|error| failed(&error))?.await.map_err(|error| failed(&error))?
}

/// This is not `async`, so that the subscription is compiled with this crate and not with its caller.
fn spawn(
    config: SubscriptionConfig,
    status: SubscriptionStatus,
    leadership: Option<Leadership>,
    stop: CancellationToken,
) -> std::io::Result<oneshot::Receiver<Result<()>>> {
    let (ended, end) = oneshot::channel();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let span = tracing::Span::current();
    std::thread::Builder::new().name("pillion-deliver".to_owned()).spawn(move || {
        let (_leads, always) = watch::channel(Some(0));
        let work = Box::pin(while_leader(&config, &status, leadership.unwrap_or(always)).instrument(span));
        let _ = ended.send(runtime.block_on(stop.run_until_cancelled(work)).map_or(Ok(()), Err));
    })?;
    Ok(end)
}

async fn while_leader(
    config: &SubscriptionConfig,
    status: &SubscriptionStatus,
    mut leadership: Leadership,
) -> SubscriptionError {
    loop {
        let is_leader = leadership.borrow_and_update().is_some();
        status.set(if is_leader { SubscriptionState::Starting } else { SubscriptionState::Standby }, None);
        status.update(|status| status.queue = None);
        tokio::select! {
            biased;
            Ok(()) = leadership.changed() => {}
            error = sessions(config, status), if is_leader => return error,
            never = maintenance::run(config, status), if is_leader => match never {},
            else => std::future::pending().await,
        }
    }
}

async fn sessions(config: &SubscriptionConfig, status: &SubscriptionStatus) -> SubscriptionError {
    let mut delay = DELAY_MIN;
    loop {
        let started = Instant::now();
        let Err(mut error) = session::run(config, status).await;
        // The start's checks explain a dropped table or a revoked privilege better than the failed statement.
        if let SubscriptionError::Fatal(_) = error
            && let Err(cause @ SubscriptionError::Fatal(_)) = Database::open(config, false).await
            && !config.auto_init
        {
            error = cause;
        }
        delay = if started.elapsed() > DELAY { DELAY_MIN } else { delay * 2 };
        delay = match &error {
            SubscriptionError::Changed => delay.min(DELAY),
            SubscriptionError::Fenced => {
                tracing::debug!("{error}");
                status.set(SubscriptionState::Standby, None);
                // The jitter lets one of two processes keep delivering.
                DELAY.mul_f64(rand::random_range(0.5..2.0))
            }
            SubscriptionError::Unavailable(reason) => {
                if status.set(SubscriptionState::Waiting, Some(reason.clone())).as_ref() != Some(reason) {
                    tracing::warn!(reason, "the subscription is waiting");
                }
                delay.min(DELAY)
            }
            SubscriptionError::Fatal(_) if config.on_failure == OnFailure::Stop => return error,
            SubscriptionError::Fatal(reason) => {
                if status.set(SubscriptionState::Paused, Some(reason.clone())).as_ref() != Some(reason) {
                    tracing::error!(reason, "the subscription has failed and will be retried");
                }
                delay.clamp(DELAY, DELAY_MAX)
            }
        };
        sleep(delay).await;
    }
}
