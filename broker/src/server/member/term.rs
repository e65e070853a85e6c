//! One term: a `BrokerState` that leads one epoch, or follows.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pillion_trace_context::causes;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::handle::{Input, Links, Shared};
use crate::membership::{Action, Event, NodeId, Standing};
use crate::partition::{LeaderPhase, ReplicationHub, Reserve};
use crate::replication::{CopyProgress, Endpoint, FetchEvent, Fetcher, FetcherOptions, Leader, PeerClient};
use crate::server::listeners::Listeners;
use crate::server::serving::Serving;
use crate::state::cluster::{ClusterHandle, Phase};
use crate::state::{BrokerState, TopicChangeError};

/// How long the end of a term waits for work that no task of it waits for, such as a read for a client that has gone.
const STRAGGLERS_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason that a member should neither lead nor be relied on.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) reason: String,
    /// Whether it is only a full disk, which has lost nothing.
    pub(super) is_full: bool,
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self { reason, is_full: false }
    }
}

pub(super) struct Term {
    /// First, so that dropping a term wakes blocked writers before the maintenance threads are joined.
    fence: Fence,
    serving: Serving,
    leading: Option<Leading>,
    /// The fetcher, and the guard that ends the requests which were forwarded to its leader.
    following: Option<(Fetcher, DropGuard)>,
    faults: Arc<FetchFaults>,
    /// Whether the member began to lead as the only one in sync.
    is_only_copy: bool,
    has_settled_losses: bool,
}

struct Leading {
    epoch: i32,
    service: Arc<Leader>,
    gate: Gate,
    has_resigned: bool,
}

enum Gate {
    Closed,
    /// The inherited catalogue is being applied.
    Opening(JoinHandle<Result<(), TopicChangeError>>),
    Open,
}

/// The first error of each kind that a fetcher of the term has reported.
#[derive(Default)]
struct FetchFaults {
    diverged: OnceLock<String>,
    failed: OnceLock<String>,
}

/// When dropped, it makes the term refuse writes and fail those that wait for a commit.
struct Fence {
    shared: Arc<Shared>,
    state: Arc<BrokerState>,
    hub: Arc<ReplicationHub>,
    cluster: Arc<ClusterHandle>,
}

impl Drop for Fence {
    fn drop(&mut self) {
        *self.shared.links.lock() = Links::default();
        self.shared.leadership.send_if_modified(|epoch| epoch.take().is_some());
        self.cluster.set_phase(Phase::Following);
        self.cluster.term_end().cancel();
        self.hub.set_phase(LeaderPhase::Ended);
        self.state.refresh_replicas();
    }
}

impl Term {
    /// Begins to accept clients on logs that were just opened with `hub`, as the gated leader of `epoch` if there is one.
    pub(super) fn begin(
        shared: &Arc<Shared>,
        mut state: BrokerState,
        (hub, end): (Arc<ReplicationHub>, CancellationToken),
        epoch: Option<i32>,
        listeners: &Listeners,
    ) -> Self {
        let member = Arc::clone(shared);
        let forwarder = Arc::new(move |request| Box::pin(Arc::clone(&member).forward(request)) as _);
        let cluster = Arc::new(ClusterHandle::new(shared.view.subscribe(), shared.commands.clone(), forwarder, end));
        state.cluster = Some(Arc::clone(&cluster));
        let mut serving = Serving::new(state);
        let state = Arc::clone(&serving.state);
        let leading = epoch.map(|epoch| {
            let service =
                Leader::new(Arc::clone(&state), Arc::clone(&hub), epoch, state.config.cluster.session_timeout);
            Leading { epoch, service, gate: Gate::Closed, has_resigned: false }
        });
        match leading {
            Some(_) => cluster.set_phase(Phase::Gated),
            None => serving.start_maintenance(),
        }
        shared.observed.show(&state, &serving.resources);
        let fetch_service = leading.as_ref().map(|leading| Arc::clone(&leading.service));
        *shared.links.lock() = Links { tasks: Some(serving.tasks.clone()), fetch_service, leader: None };
        serving.accept_clients(listeners);
        super::healing::start(shared, &serving);
        if leading.is_none() {
            super::users::start(shared, &serving);
        }
        let fence = Fence { shared: Arc::clone(shared), state, hub, cluster };
        let is_only_copy = leading.is_some() && shared.view.borrow().in_sync.len() == 1;
        Self {
            fence,
            serving,
            leading,
            following: None,
            faults: Arc::default(),
            is_only_copy,
            has_settled_losses: false,
        }
    }

    /// Ends all tasks and threads but the sync threads, and returns the state for its logs to be closed.
    pub(super) async fn end(mut self) -> Arc<BrokerState> {
        self.stop_fetching().await;
        let Self { fence, serving, leading, .. } = self;
        let observed = fence.shared.observed.clone();
        drop(fence);
        if let Some(leading) = leading {
            leading.service.stop().await;
        }
        let state = serving.stop().await;
        observed.hide(&state);
        let deadline = Instant::now() + STRAGGLERS_TIMEOUT;
        while Arc::strong_count(&state) > 1 {
            if Instant::now() >= deadline {
                tracing::warn!("closing the logs although a request of the previous term is still running");
                break;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        state
    }

    pub(super) fn state(&self) -> &Arc<BrokerState> {
        &self.serving.state
    }

    pub(super) fn is_leader(&self) -> bool {
        self.leading.is_some()
    }

    /// Starts a follower's fetcher. None may be running.
    pub(super) fn follow(&mut self, leader: Endpoint, epoch: i32, unclean_epoch: Option<i32>) {
        let Fence { shared, state, .. } = &self.fence;
        let (inputs, faults, address) = (shared.inputs.clone(), Arc::clone(&self.faults), leader.address.clone());
        let events = Arc::new(move |event| match event {
            // The fetcher repeats it, so a full queue loses nothing.
            FetchEvent::Refused => drop(inputs.try_send(Input::Refused(address.clone()))),
            // The next tick makes up for a full queue.
            FetchEvent::Verified => drop(inputs.try_send(Input::Verified)),
            FetchEvent::Diverged(reason) => drop(faults.diverged.set(reason)),
            FetchEvent::LogFailed(reason) => drop(faults.failed.set(reason)),
            FetchEvent::Contact | FetchEvent::Silent => {}
        });
        let forwarding = CancellationToken::new();
        shared.links.lock().leader = Some((Arc::new(PeerClient::new(leader.clone())), forwarding.clone()));
        let session_timeout = state.config.cluster.session_timeout;
        // A leader that awaits this member, and has verified it, has all that was committed.
        let view = Arc::clone(&shared.view.borrow());
        let keeps_discarded = view.standing != Standing::Verified || !view.in_sync.contains(&view.node_id);
        let options = FetcherOptions { leader, epoch, unclean_epoch, keeps_discarded, session_timeout };
        self.following = Some((Fetcher::start(Arc::clone(state), options, events), forwarding.drop_guard()));
    }

    pub(super) async fn stop_fetching(&mut self) {
        if let Some((fetcher, forwarding)) = self.following.take() {
            self.fence.shared.links.lock().leader = None;
            drop(forwarding);
            fetcher.stop().await;
        }
    }

    /// Carries out one of a leader's actions, none of which waits.
    pub(super) fn apply(&mut self, action: Action) {
        let (Some(leading), Fence { state, hub, .. }) = (&mut self.leading, &self.fence) else { return };
        match action {
            Action::Await { awaited, followers } => {
                leading.service.set_followers(&followers);
                hub.set_awaited(awaited.into_iter().collect());
            }
            Action::Settled => return leading.service.row_settled(),
            Action::Serve => {
                hub.set_phase(LeaderPhase::Serving);
                if matches!(leading.gate, Gate::Closed) {
                    let state = Arc::clone(state);
                    let open = move || state.begin_leading().inspect(|()| state.create_declared_topics());
                    leading.gate = Gate::Opening(self.serving.tasks.spawn_blocking(open));
                }
            }
            Action::Drain => {
                // Handlers stop first, so that they refuse with a leader's reasons and not with a failed append's.
                self.fence.cluster.set_phase(if matches!(leading.gate, Gate::Open) {
                    Phase::Draining
                } else {
                    Phase::Gated
                });
                hub.set_phase(LeaderPhase::Draining);
            }
            _ => return,
        }
        state.refresh_replicas();
        self.announce();
    }

    /// Tells the handlers and the connectors whether an open gate lets writes through.
    fn announce(&self) {
        let Some(Leading { epoch, gate: Gate::Open, .. }) = self.leading else { return };
        let is_serving = self.fence.hub.phase() == LeaderPhase::Serving;
        let (phase, epoch) = if is_serving { (Phase::Serving, Some(epoch)) } else { (Phase::Draining, None) };
        if self.fence.cluster.phase() != phase {
            self.fence.cluster.set_phase(phase);
        }
        self.fence.shared.leadership.send_if_modified(|current| std::mem::replace(current, epoch) != epoch);
    }

    /// Waits until a leader's followers should be measured again, or returns its resignation. It is cancel safe.
    pub(super) async fn changed(&mut self) -> Option<Event> {
        let Some(leading) = self.leading.as_mut().filter(|leading| !leading.has_resigned) else {
            return std::future::pending().await;
        };
        let opening = async {
            match &mut leading.gate {
                Gate::Opening(opening) => opening.await,
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            () = leading.service.changed() => return None,
            () = self.fence.cluster.term_end().cancelled() => {}
            opened = opening => match opened {
                Ok(Ok(())) => {
                    leading.gate = Gate::Open;
                    self.serving.start_coordinators();
                    let state = Arc::clone(&self.serving.state);
                    self.serving.tasks.spawn_blocking(move || state.grow_declared_topics());
                    self.serving.start_maintenance();
                    self.announce();
                    return None;
                }
                Ok(Err(error)) => tracing::error!(error = causes::text(&error), "cannot begin to lead"),
                Err(_) => {}
            }
        }
        leading.has_resigned = true;
        Some(Event::Resigned { epoch: leading.epoch })
    }

    /// A leader's measurement of its followers, of which `in_sync` are known to have every committed record.
    pub(super) fn progress(&self, in_sync: &BTreeSet<NodeId>) -> Option<Event> {
        let Leading { epoch, service, .. } = self.leading.as_ref()?;
        Some(Event::Progress {
            epoch: *epoch,
            is_idle: !self.fence.hub.has_waiters(),
            followers: service.progress(in_sync),
        })
    }

    /// Decides the suspected losses once the member serves, or has matched its leader.
    pub(super) fn settle_losses(&mut self) {
        let is_serving = matches!(self.leading, Some(Leading { gate: Gate::Open, .. }));
        if !self.has_settled_losses && (is_serving || self.verified_epoch().is_some()) {
            self.has_settled_losses = true;
            super::losses::settle(&self.serving, self.is_only_copy);
        }
    }

    pub(super) fn copy_progress(&self) -> Option<CopyProgress> {
        self.following.as_ref().map(|(fetcher, _)| fetcher.progress())
    }

    pub(super) fn verified_epoch(&self) -> Option<i32> {
        self.following.as_ref()?.0.verified_epoch()
    }

    /// The reason that a follower must halt, if there is one.
    pub(super) fn divergence(&self) -> Option<&String> {
        self.faults.diverged.get()
    }

    /// A failure that lasts until the logs are opened again.
    pub(super) fn lasting_failure(&self) -> Option<String> {
        let has_failed_log = *self.fence.hub.failed_log().borrow();
        self.faults.failed.get().cloned().or_else(|| has_failed_log.then(|| "a log is damaged or offline".to_owned()))
    }

    pub(super) fn failure(&self, sync_delay: Duration) -> Option<Failure> {
        let is_stuck = self.is_leader() && sync_delay > self.state().config.cluster.lag_time_max;
        let write_failure = || {
            let failure = self.state().partitions.space.reserve().and_then(Reserve::failure)?;
            Some(Failure { reason: format!("a write failed: {}", failure.message), is_full: failure.is_out_of_space })
        };
        let stuck = || is_stuck.then(|| "a sync has taken longer than replica.lag.time.max.ms".to_owned().into());
        self.lasting_failure().map(Failure::from).or_else(write_failure).or_else(stuck)
    }
}
