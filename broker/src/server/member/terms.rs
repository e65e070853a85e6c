//! The sequence of a member's terms. Changing from one to the next closes and reopens the logs.
//!
//! A failover and a restart therefore share one recovery. The price is that a failover takes longer when many
//! partitions were written recently.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pillion_trace_context::causes;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::handle::Shared;
use super::term::{Failure, Term};
use crate::accounting::WarningRate;
use crate::membership::{Action, Donor, Event, Standing};
use crate::metadata::catalogue::CatalogueRole;
use crate::partition::ReplicationHub;
use crate::replication::PeerClient;
use crate::replication::recovery::Comparison;
use crate::security::authentication::LoadedSecurity;
use crate::server::error::{StartError, StopError};
use crate::server::listeners::Listeners;
use crate::server::storage::Storage;

/// A change that may wait for the disk.
pub(super) enum Change {
    /// [`Action::Lead`], [`Action::Follow`] or [`Action::Idle`].
    Role(Action),
    /// Recovers a follower's logs by opening them again.
    Reopen,
    /// Also discards the logs that are still damaged then, so that they are copied again.
    Rebuild,
    /// [`Action::Compare`], until the token is cancelled.
    Compare(Donor, CancellationToken),
}

pub(super) struct Terms {
    pub(super) shared: Arc<Shared>,
    pub(super) storage: Arc<Storage>,
    pub(super) listeners: Listeners,
    security: LoadedSecurity,
    pub(super) current: Option<Term>,
    /// The reason that there is no current term, unless none has been needed yet.
    open_failure: Option<String>,
    /// Whether that reason is a damaged catalogue.
    is_catalogue_damaged: bool,
    opened_at: Instant,
    /// The results of the last change, until the machine is told.
    pub(super) events: Vec<Event>,
    warnings: WarningRate,
    /// The earliest time for the next leader's term, so that a member that cannot lead does not spin through epochs.
    lead_at: Instant,
}

impl Terms {
    pub(super) fn new(
        shared: &Arc<Shared>,
        storage: Arc<Storage>,
        listeners: Listeners,
        security: LoadedSecurity,
    ) -> Self {
        let (shared, opened_at, lead_at) = (Arc::clone(shared), Instant::now(), Instant::now());
        Self {
            shared,
            storage,
            listeners,
            security,
            current: None,
            open_failure: None,
            opened_at,
            is_catalogue_damaged: false,
            events: Vec::new(),
            warnings: WarningRate::default(),
            lead_at,
        }
    }

    /// Opens a member's logs as a follower without a leader, and returns the last epoch that it has seen. With
    /// `has_joined`, damage is no error, because the other members can replace the logs.
    pub(super) async fn open_first(&mut self, has_joined: bool) -> Result<i32, StartError> {
        let term = match self.open(None).await {
            Err(error) if has_joined && is_damage(&error) => {
                self.opened(Err(error));
                return Ok(0);
            }
            opened => opened?,
        };
        let catalogue = self.current.insert(term).state().catalogue.replica_log();
        Ok(catalogue.and_then(|log| log.positions().ok()).map_or(0, |positions| positions.latest_epoch))
    }

    pub(super) async fn change(mut self: Box<Self>, change: Change) -> Box<Self> {
        match change {
            Change::Role(Action::Lead { epoch }) => {
                self.close_or_warn().await;
                tokio::time::sleep_until(self.lead_at).await;
                self.begin(Some(epoch)).await;
                self.events.extend(self.current.is_none().then_some(Event::Resigned { epoch }));
            }
            Change::Role(action) => self.follow(action).await,
            Change::Reopen => self.reopen().await,
            Change::Rebuild => self.rebuild().await,
            Change::Compare(donor, stopping) => {
                let outcome = self.compare(donor, stopping).await;
                self.events.push(outcome);
            }
        }
        self
    }

    pub(super) fn delay_leading(&mut self, delay: Duration) {
        self.lead_at = Instant::now() + delay;
    }

    pub(super) fn failure(&self, sync_delay: Duration) -> Option<Failure> {
        self.current
            .as_ref()
            .map_or_else(|| self.open_failure.clone().map(Failure::from), |term| term.failure(sync_delay))
    }

    /// Whether a follower has had a failure for `interval` that only [`Change::Reopen`] can end.
    pub(super) fn is_reopen_due(&self, interval: Duration) -> bool {
        let has_failed = |term: &Term| !term.is_leader() && term.lasting_failure().is_some();
        self.opened_at.elapsed() >= interval && self.current.as_ref().map_or(self.open_failure.is_some(), has_failed)
    }

    /// Ends the current term, if there is one, and closes its logs.
    pub(super) async fn close(&mut self) -> Result<(), StopError> {
        let Some(term) = self.current.take() else { return Ok(()) };
        let (state, storage) = (term.end().await, Arc::clone(&self.storage));
        let close = move || {
            // A change of topics can outlast its request, and must not touch the next term's directories.
            drop(state.hold_changes());
            storage.close(&state)
        };
        tokio::task::spawn_blocking(close).await.map_err(|_| StopError::RuntimeEnded)?
    }

    async fn close_or_warn(&mut self) {
        if let Err(error) = self.close().await {
            tracing::warn!(error = causes::text(&error), "cannot close the logs cleanly, so they are recovered");
        }
    }

    async fn follow(&mut self, action: Action) {
        match &mut self.current {
            Some(term) if !term.is_leader() => term.stop_fetching().await,
            None if self.open_failure.is_some() && action == Action::Idle => {}
            _ => self.reopen().await,
        }
        if let (Action::Follow { leader, address, epoch, unclean_epoch }, Some(term)) = (action, &mut self.current)
            && let Some(endpoint) = self.shared.endpoint(leader, address)
        {
            term.follow(endpoint, epoch, unclean_epoch);
        }
    }

    async fn reopen(&mut self) {
        self.close_or_warn().await;
        self.begin(None).await;
    }

    async fn rebuild(&mut self) {
        self.reopen().await;
        if self.is_catalogue_damaged {
            tracing::warn!("discarding all logs because the catalogue is damaged, to copy them from the leader again");
            return self.discard(Storage::discard_all).await;
        }
        let Some(state) = self.current.as_ref().map(|term| Arc::clone(term.state())) else { return };
        let find_damaged = move || {
            let topics = state.topics.snapshot();
            let damaged = topics.all().flat_map(|topic| &topic.partitions).filter(|partition| partition.is_damaged());
            // A log that cannot be recorded stays damaged, which causes another rebuild.
            let recorded = damaged.filter(|partition| super::losses::suspect(&state, partition).is_ok());
            Vec::from_iter(recorded.map(|partition| (Arc::clone(partition.topic()), partition.index())))
        };
        let damaged = tokio::task::spawn_blocking(find_damaged).await.unwrap_or_default();
        if !damaged.is_empty() {
            self.discard(move |storage, root| storage.discard(root, &damaged)).await;
        }
    }

    /// Runs `discard` while the logs are closed.
    async fn discard(&mut self, discard: impl FnOnce(&Storage, &Path) -> io::Result<()> + Send + 'static) {
        self.close_or_warn().await;
        let (storage, root) = (Arc::clone(&self.storage), self.shared.config().data_directory);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || discard(&storage, &root)).await {
            tracing::error!(%error, "cannot discard the damaged logs. Check the disk");
        }
        self.begin(None).await;
    }

    async fn compare(&mut self, donor: Donor, stopping: CancellationToken) -> Event {
        let (node_id, epoch) = (donor.node_id, donor.epoch);
        let state = self.current.as_ref().map(|term| Arc::clone(term.state()));
        let Some((state, endpoint)) = state.zip(self.shared.endpoint(node_id, donor.address.clone())) else {
            stopping.run_until_cancelled(tokio::time::sleep_until(self.lead_at)).await;
            return Event::Resigned { epoch };
        };
        let mut comparison = Comparison::new(state, PeerClient::new(endpoint), donor, stopping);
        let outcome = comparison.run().await;
        let (has_copied, replaceable) = (comparison.has_copied, std::mem::take(&mut comparison.replaceable));
        // The event begins the recovery again, so a donor that stays damaged must cause only one.
        let lacks_records = comparison.is_incomplete && self.shared.view.borrow().standing != Standing::InDoubt;
        let is_in_doubt = lacks_records || comparison.has_lost_records || !replaceable.is_empty();
        self.events.extend(is_in_doubt.then_some(Event::InDoubt));
        let has_more = comparison.has_more;
        drop(comparison);
        match &outcome {
            Ok(_) if has_copied => tracing::info!(donor = node_id, "copied the records that this member lacked"),
            Err(error) if self.shared.local.lock().failure.is_some() && self.warnings.is_due() => {
                tracing::error!(
                    donor = node_id,
                    error,
                    "cannot copy the records that this member lacks. Check its disk"
                );
            }
            Err(error) if self.warnings.is_due() => tracing::info!(donor = node_id, error, "cannot compare logs yet"),
            _ => {}
        }
        let standing = outcome.ok().filter(|_| replaceable.is_empty());
        if !replaceable.is_empty() {
            self.discard(move |storage, root| storage.discard(root, &replaceable)).await;
        }
        Event::Compared { epoch, standing, has_copied, has_more }
    }

    async fn begin(&mut self, epoch: Option<i32>) {
        let opened = self.open(epoch).await;
        self.opened(opened);
    }

    fn opened(&mut self, opened: Result<Term, StartError>) {
        self.is_catalogue_damaged = opened.as_ref().is_err_and(is_damage);
        self.open_failure = opened.as_ref().err().map(|error| format!("cannot open the logs: {}", causes::text(error)));
        (self.current, self.opened_at) = (opened.ok(), Instant::now());
    }

    async fn open(&mut self, epoch: Option<i32>) -> Result<Term, StartError> {
        let _opening = self.shared.opening.lock().await;
        let (config, end) = (self.shared.config(), CancellationToken::new());
        let (hub, role) = match epoch {
            None => (ReplicationHub::follower(), CatalogueRole::Follower),
            Some(epoch) => {
                // Long enough for the leader to drop a lagging follower several times over.
                let commit_timeout = 5 * (config.cluster.lag_time_max + config.cluster.session_timeout);
                (
                    ReplicationHub::leader(Vec::new()),
                    CatalogueRole::Leader { epoch, commit_timeout, end_term: end.clone() },
                )
            }
        };
        let (storage, security, replica) = (Arc::clone(&self.storage), self.security.clone(), (Arc::clone(&hub), role));
        let known_epoch = self.shared.local.lock().stored_epoch.unwrap_or(i32::MAX);
        let open =
            move || storage.open(config, security, Some(replica)).map(|state| (state.check_tails(known_epoch), state));
        let (is_whole, state) = tokio::task::spawn_blocking(open).await.map_err(|_| StartError::RuntimeEnded)??;
        self.events.extend((!is_whole || hub.has_lost_starts()).then_some(Event::InDoubt));
        Ok(Term::begin(&self.shared, state, (hub, end), epoch, &self.listeners))
    }
}

fn is_damage(error: &StartError) -> bool {
    matches!(error, StartError::Catalogue { source, .. } if source.is_damage())
}
