//! A connector on a thread of its own.
//!
//! Reading, routing and sending follow one another for every row, so that more threads would only wake each other; and
//! a thread that nobody else shares may rest between two looks at its sockets ([`crate::postgres::pace`]).

mod pause;
pub(super) mod replica_set;
mod suspension;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::error::ConnectorError;
use super::recovery::rewind;
use crate::config::OnFailure;
use crate::handle::Connector;
use crate::postgres::pace;
use crate::publish::KafkaCluster;

/// An unoptimized build needs about the default of 2 MiB for a start. Unused pages take no memory.
const STACK_BYTES: usize = 8 << 20;

/// [`Connector::run_on_thread`].
pub(super) async fn run(connector: Connector, cancelled: CancellationToken) -> Result<(), ConnectorError> {
    suspension::supervise(connector, cancelled).await
}

/// Runs the connector until it is cancelled, or until it fails with `on.failure=stop`.
async fn run_until_ended(connector: Connector, cancelled: CancellationToken) -> Result<(), ConnectorError> {
    match connector.on_failure {
        OnFailure::Stop => attempt(connector, &cancelled).await,
        OnFailure::Pause => {
            Box::pin(pause::supervise(connector, cancelled)).await;
            Ok(())
        }
    }
}

/// Runs the connector once. Its event loop ends with it, so a failed attempt leaves no task or connection behind.
async fn attempt(connector: Connector, cancelled: &CancellationToken) -> Result<(), ConnectorError> {
    let cancelled = cancelled.child_token();
    let _cancels = cancelled.clone().drop_guard();
    let end = start(connector, cancelled)?;
    end.await.unwrap_or_else(|_| Err(ConnectorError::Thread("panicked; see the log for details".to_owned())))
}

/// Not `async`: so the connector is compiled with this crate, and as that is optimised, not with whoever awaits it.
fn start(
    connector: Connector,
    cancelled: CancellationToken,
) -> Result<oneshot::Receiver<Result<(), ConnectorError>>, ConnectorError> {
    let (ended, end) = oneshot::channel();
    let dispatch = tracing::dispatcher::get_default(Clone::clone);
    let is_unix_socket = connector.postgres.is_unix_socket();
    let work = async move {
        let cluster = KafkaCluster::of(&connector);
        let outcome = connector.clone().publish(cluster, cancelled.clone()).await;
        if let Err(error) = &outcome {
            cancelled.run_until_cancelled(Box::pin(rewind::examine(&connector, error))).await;
        }
        outcome
    };
    // A debug build would otherwise fill half of the stack with copies of the future.
    let work = Box::pin(work).in_current_span();
    let event_loop =
        event_loop(is_unix_socket).map_err(|error| ConnectorError::Thread(format!("cannot be set up: {error}")))?;
    std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .name("pillion-cdc".to_owned())
        .spawn(move || {
            let outcome = tracing::dispatcher::with_default(&dispatch, || event_loop.block_on(work));
            // Nobody waits for it where the future was dropped.
            let _ = ended.send(outcome);
        })
        .map_err(|error| ConnectorError::Thread(format!("cannot be started: {error}")))?;
    Ok(end)
}

fn event_loop(is_unix_socket: bool) -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().on_thread_park(move || pace::draw_breath(is_unix_socket)).build()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConnectorConfig;

    #[tokio::test]
    async fn a_failure_during_shutdown_follows_on_failure() {
        let cancelled = CancellationToken::new();
        cancelled.cancel();
        for (on_failure, succeeds) in [(OnFailure::Pause, true), (OnFailure::Stop, false)] {
            let valid = ConnectorConfig::new("postgresql://shop@localhost/shop".parse().unwrap(), Vec::new());
            let config = Connector::new(ConnectorConfig { on_failure, slot: "not a name".to_owned(), ..valid });
            assert_eq!(run_until_ended(config, cancelled.clone()).await.is_ok(), succeeds);
        }
    }
}
