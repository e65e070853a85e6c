//! The tasks and threads that work on one `BrokerState`.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::listeners::Listeners;
use super::maintenance::Maintenance;
use super::maintenance::verification::Verifier;
use crate::api::dispatch::RequestResources;
use crate::api::{connection, replica_set};
use crate::coordinator::groups::coordinator::OFFSETS_TOPIC;
use crate::coordinator::transactions::coordinator::TRANSACTIONS_TOPIC;
use crate::state::BrokerState;

/// How long a stop that closely follows a crash waits for the recovery of conditional commits.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Dropping it ends the tasks without waiting for them.
pub(super) struct Serving {
    pub(super) state: Arc<BrokerState>,
    pub(super) resources: Arc<RequestResources>,
    pub(super) tasks: TaskTracker,
    stop: CancellationToken,
    _stop_on_drop: DropGuard,
    maintenance: Option<Maintenance>,
}

impl Serving {
    /// Starts nothing yet.
    pub(super) fn new(state: BrokerState) -> Self {
        let (resources, stop) = (Arc::new(RequestResources::new(&state)), CancellationToken::new());
        let (state, _stop_on_drop) = (Arc::new(state), stop.clone().drop_guard());
        Self { state, resources, tasks: TaskTracker::new(), stop, _stop_on_drop, maintenance: None }
    }

    pub(super) fn start_coordinators(&self) {
        let Self { state, tasks, stop, .. } = self;
        state.groups.start(state.topics.by_name(OFFSETS_TOPIC), tasks, stop.clone());
        state.transactions.start(state.topics.by_name(TRANSACTIONS_TOPIC), tasks, stop.clone());
        state.shares.start(tasks, stop.clone());
        tasks.spawn(Arc::clone(state).run_share_upkeep(stop.clone()));
        let (state, stop) = (Arc::clone(state), stop.clone());
        tasks.spawn(async move { stop.run_until_cancelled(replica_set::time_out_coordinators(&state)).await });
    }

    pub(super) fn start_maintenance(&mut self) {
        self.maintenance.get_or_insert_with(|| Maintenance::start(&self.state));
    }

    /// Starts to scan the logs for damage. The caller must take the findings.
    pub(super) fn start_verifier(&self) -> Verifier {
        let verifier = Verifier::new(Arc::clone(&self.state), self.tasks.clone());
        self.spawn(verifier.clone().scan());
        verifier
    }

    /// Runs `task` until the stop.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move { stop.run_until_cancelled(task).await });
    }

    pub(super) fn accept_clients(&self, listeners: &Listeners) {
        connection::serve(listeners.bound.clone(), &self.state, &self.resources, &self.tasks, &self.stop);
        if self.state.authentication.needs_polling() {
            let (state, stop) = (Arc::clone(&self.state), self.stop.clone());
            self.tasks.spawn(async move { stop.run_until_cancelled(state.authentication.poll()).await });
        }
    }

    /// Serves no one new, lets the responses in flight go out, and ends all tasks. It can be repeated.
    pub(super) async fn drain(&self) {
        let Self { state, tasks, stop, .. } = self;
        state.await_commit_recovery(RECOVERY_TIMEOUT).await;
        stop.cancel();
        // Members that wait for others are told to come again, or the connections would wait with them.
        state.groups.stop();
        state.transactions.stop();
        state.shares.stop();
        tasks.close();
        tasks.wait().await;
    }

    /// Drains, and ends all threads but the sync threads.
    pub(super) async fn stop(self) -> Arc<BrokerState> {
        self.drain().await;
        let Self { state, maintenance, .. } = self;
        // It fails only while the runtime shuts down.
        let _ = tokio::task::spawn_blocking(move || maintenance.map(Maintenance::stop)).await;
        state
    }
}
