//! The connector: session → decoder → router → publisher, and positions back.
//!
//! ```text
//!   open a session ──▶ connect a publisher ──▶ stream ──▶ (cancelled: settle, confirm, leave)
//!      ▲  ▲                                     │  │
//!      │  └── Postgres is gone: settle ─────────┘  │
//!      └───── the broker is gone: drop both ───────┘
//! ```
//!
//! Exactly once: what is sent is committed together with how far it reaches ([`crate::progress`]), and what a
//! new session repeats is passed over. At least once: the slot's position follows the broker's acknowledgements, so
//! whatever ends, the next session begins at a row not known to be stored. Either way the slot is told after the fact
//! ([`stream`]), and when a record cannot be delivered the publisher is dropped with everything it has queued and
//! the stream starts over: no later record overtakes an earlier one of its partition for good.

mod added_tables;
pub(crate) mod current_row;
mod error;
mod former_owner;
pub mod recovery;
mod refusals;
mod relay;
pub(crate) mod renaming;
mod row;
mod run;
pub(crate) mod start;
mod stream;
#[cfg(test)]
mod tests;
mod thread;
mod waiting;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::SourceMode;
use crate::handle::Connector;
use crate::publish::{Cluster, KafkaCluster};
use crate::schedule;
use crate::setup::safeguards;
use crate::source::polling::PollingSource;
use crate::source::replication::PostgresSource;
use crate::source::snapshot::SnapshotSource;

pub use error::ConnectorError;
pub use row::RowPosition;

impl Connector {
    /// Publishes to the cluster at `bootstrap_servers` what is committed to the outbox tables, until `cancelled`; then
    /// waits a few seconds at most for what is on its way, confirms it and leaves.
    ///
    /// # Errors
    /// [`ConnectorError`] for what does not pass by itself. A server that is away is waited for.
    pub async fn run(self, cancelled: CancellationToken) -> Result<(), ConnectorError> {
        let cluster = KafkaCluster::of(&self);
        self.run_with(cluster, cancelled).await
    }

    /// [`run`](Self::run) on a thread of its own, with an event loop of its own: hundreds of wake-ups a second fewer
    /// while a backlog is drained (see `pace`). Dropping the future cancels it and waits for nothing. With
    /// `on.failure=pause` it retries instead of returning an error. [`Status::suspend`](crate::Status::suspend) interrupts it.
    ///
    /// # Errors
    /// As [`run`](Self::run), and [`ConnectorError::Thread`].
    pub async fn run_on_thread(self, cancelled: CancellationToken) -> Result<(), ConnectorError> {
        thread::run(self, cancelled).await
    }

    /// [`run_on_thread`](Self::run_on_thread) in a member of the replica set named `replica_set`. `leadership` holds the
    /// epoch while that member is the leader. At other times the connector is in [`State::Standby`](crate::State::Standby).
    /// A new leader takes the slot from the connector of an earlier epoch, if both connect as the same role.
    ///
    /// # Errors
    /// As [`run_on_thread`](Self::run_on_thread).
    pub async fn run_while_leader(
        self,
        replica_set: &str,
        leadership: watch::Receiver<Option<i32>>,
        cancelled: CancellationToken,
    ) -> Result<(), ConnectorError> {
        thread::replica_set::supervise(self, replica_set, leadership, cancelled).await
    }

    /// [`run`](Self::run), publishing to `cluster` instead.
    ///
    /// # Errors
    /// As [`run`](Self::run).
    pub async fn run_with<C: Cluster>(self, cluster: C, cancelled: CancellationToken) -> Result<(), ConnectorError> {
        let scheduler = schedule::run(&self);
        tokio::select! {
            biased;
            outcome = Box::pin(self.publish(cluster, cancelled)) => outcome,
            never = scheduler => match never {},
        }
    }

    /// [`run_with`](Self::run_with), without releasing scheduled events.
    async fn publish<C: Cluster>(self, cluster: C, cancelled: CancellationToken) -> Result<(), ConnectorError> {
        self.validate().map_err(ConnectorError::Config)?;
        let connector = self.clone();
        tokio::select! {
            biased;
            outcome = Box::pin(self.publish_from_source(cluster, cancelled)) => outcome,
            never = Box::pin(safeguards::retry(&connector)) => match never {},
        }
    }

    async fn publish_from_source<C: Cluster>(
        self,
        cluster: C,
        cancelled: CancellationToken,
    ) -> Result<(), ConnectorError> {
        if self.capture.is_enabled() {
            let source = PostgresSource::new(&self);
            return run::run(self, source, &cluster, cancelled).await;
        }
        if self.source_options.mode == SourceMode::Polling {
            let source = PollingSource::new(&self);
            return run::run(self, source, &cluster, cancelled).await;
        }
        if self.recovers() {
            return Box::pin(recovery::unattended::run(self, &cluster, cancelled)).await;
        }
        // Also without `snapshot=initial`: a snapshot that was interrupted is always finished.
        let source = SnapshotSource::new(&self);
        run::run(self, source, &cluster, cancelled).await
    }
}
