//! Sessions, one after another, until cancelled or refused.

use std::time::Duration;

use pillion_trace_context::causes;
use tokio_util::sync::CancellationToken;

use super::error::{ConnectorError, Ended};
use super::former_owner::{self, StreamPlace};
use super::refusals::Refusals;
use super::relay::Relay;
use super::stream::{Beginning, Stream, Via};
use super::waiting::Waiting;
use super::{added_tables, start};
use crate::capture::snapshot;
use crate::config::{Delivery, SnapshotMode};
use crate::handle::Connector;
use crate::postgres::{Lsn, ServerIdentity, pace};
use crate::progress::{Progress, SourceName, StartError};
use crate::publish::{Cluster, PublishError, Publisher};
use crate::router::Router;
use crate::source::polling::identity;
use crate::source::{ReplicationError, ReplicationSession, ReplicationSource, Resume};
use crate::status::{Lineage, StartStage, State};

/// Connecting to a broker may take half a minute to fail; the log says that it is tried well before.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Between two attempts to take a slot that looks free.
const STANDBY_DELAY_MAX: Duration = Duration::from_millis(200);
/// A client that holds the slot for this long has accepted the database. A failing connector holds it only for a moment.
const HOLDER_TRUST_TIME: Duration = Duration::from_secs(3);
/// Before a session that ended only to be opened again, so that repeated restarts cannot spin.
const RESTART_DELAY: Duration = Duration::from_millis(20);
/// Sessions refused in a row, without a message between, before the refusal is taken as final. One more is opened so
/// that its checks can say what is wrong better than Postgres did.
const REFUSED_SESSIONS_MAX: u32 = 2;

/// What lasts longer than a session.
struct Engine<'a, S: ReplicationSource, C: Cluster> {
    connector: Connector,
    source: S,
    cluster: &'a C,
    cancelled: CancellationToken,
    /// Kept when only Postgres was lost, with what it has committed.
    publisher: Option<(C::Publisher, Option<Progress>)>,
    resume: Option<Resume>,
    /// [`Progress::snapshot`] of a table connector, for at-least-once delivery, which stores no progress.
    table_state: Option<String>,
    postgres: Waiting,
    broker: Waiting,
    /// Sessions that Postgres refused in a row.
    refused_sessions: u32,
    /// Where `slot.start.lsn` stands in the stream, once that was looked for.
    published_to: Option<StreamPlace>,
    /// Progress that is of another history, where `accept.timeline` says to go on from the slot instead.
    diverged: Option<Progress>,
    /// A position at which the slot is known to be unused.
    unused_slot: Option<Lsn>,
    /// Whether the last session ended only to be opened again.
    is_restarting: bool,
    /// Whether the last session ended with a contradiction between slot and progress.
    has_reconsidered: bool,
}

/// A publisher that has fenced the previous one.
struct TakenOver<P> {
    publisher: P,
    /// What need not be sent again.
    published: Progress,
    /// Whether there is no progress, and another database has published under this connector's name.
    has_predecessor: bool,
}

pub(super) async fn run<S: ReplicationSource, C: Cluster>(
    mut connector: Connector,
    source: S,
    cluster: &C,
    cancelled: CancellationToken,
) -> Result<(), ConnectorError> {
    connector.capture.record_bytes_max = connector.record_bytes_max();
    let router = connector.new_router().map_err(|error| ConnectorError::Config(vec![error.into()]))?;
    let status = connector.status.clone();
    let mut engine = Engine {
        connector,
        source,
        cluster,
        cancelled,
        publisher: None,
        resume: None,
        table_state: None,
        postgres: Waiting::new("Postgres"),
        broker: Waiting::new("the broker"),
        refused_sessions: 0,
        published_to: None,
        diverged: None,
        unused_slot: None,
        is_restarting: false,
        has_reconsidered: false,
    };
    let mut result = engine.sessions(&router).await;
    if engine.connector.capture.is_enabled() {
        result = result.map_err(ConnectorError::for_tables);
    }
    if let Some((publisher, _)) = engine.publisher.take() {
        publisher.close().await;
    }
    if let Err(error) = &result {
        status.set_error(&causes::text(error));
    }
    status.set_state(State::Stopped);
    result
}

impl<S: ReplicationSource, C: Cluster> Engine<'_, S, C> {
    async fn sessions(&mut self, router: &Router) -> Result<(), ConnectorError> {
        let name = self.connector.deployment.connector_name.as_deref();
        let relay = Relay::new(name, &self.connector.client_id, &self.connector.bootstrap_servers);
        let connector = self.connector.clone();
        let via = Via { connector: &connector, router, relay: &relay };
        let mut refusals = Refusals::default();
        while self.session(&via, &mut refusals).await? {}
        Ok(())
    }

    /// One session, from opening it to its end; whether another one is to follow.
    async fn session(&mut self, via: &Via<'_>, refusals: &mut Refusals) -> Result<bool, ConnectorError> {
        // The slot first: whoever has it may fence the producer before, and nobody else.
        let Some((mut server, mut session)) = self.open_session().await? else { return Ok(false) };
        let database = session.database();
        let taken_over = tokio::select! {
            taken_over = self.take_over(&mut server, database) => taken_over,
            // Another connector may have the slot by now, and must not be fenced.
            error = session.lost() => return self.session_ended(error).await.map(|()| true),
        };
        let TakenOver { mut publisher, published, has_predecessor } = match taken_over {
            Ok(Some(taken_over)) => taken_over,
            Ok(None) => {
                session.close().await;
                return Ok(false);
            }
            Err(error) => return self.reconsider(error, session, &server).await,
        };
        self.has_reconsidered = false;
        session.allow(start::choices(&self.connector), has_predecessor);
        // A row of our own says more than the former owner's position does.
        let is_first = published.commit_lsn == Lsn::ZERO;
        if let Some(row_lsn) = self.connector.slot_start_lsn.filter(|_| is_first && self.published_to.is_none()) {
            publisher.close().await;
            return self.find_former_row(session, &server, row_lsn).await;
        }
        // A poller reads no messages, and finds the rows of an added table by itself.
        if database.is_none() {
            if let Err(error) = start::check_message_choice(&self.connector, publisher.progress()) {
                tokio::join!(session.close(), publisher.close());
                return Err(error);
            }
            if let Err(error) = Box::pin(added_tables::report_earlier_rows(&self.connector)).await {
                tokio::join!(session.close(), publisher.close());
                return self.session_ended(ReplicationError::Lost(error.into())).await.map(|()| true);
            }
        }
        let beginning = self.beginning(&server, publisher.progress(), &published);
        start::set_mark(&self.connector, &server, publisher.progress(), &published);
        self.connector.status.update_restore_source(&published);
        self.connector.status.set_state(State::Streaming);
        self.connector.status.add_session();
        let mut stream = Stream::start(via, (session, beginning), (&mut publisher, &mut self.broker), refusals);
        let ended = stream.run(&self.cancelled).await;
        pace::set_behind(false);
        if stream.has_delivered() {
            self.refused_sessions = 0;
        }
        let ended = stream.leave(ended, &self.cancelled).await;
        let (committed, is_verified) = (stream.committed().clone(), stream.is_verified());
        let session = stream.into_session();
        self.remember(&server, &committed);
        // A table connector may commit its state or a heartbeat before the stream has been compared with the progress.
        if is_verified {
            self.started(committed != published);
        }
        if let Ended::Session(error) = ended {
            match error {
                ReplicationError::Restart => session.close().await,
                _ => drop(session),
            }
            let kept = (self.connector.delivery == Delivery::ExactlyOnce).then_some(committed);
            self.publisher = Some((publisher, kept));
            self.session_ended(error).await?;
            return Ok(true);
        }
        session.close().await;
        publisher.close().await;
        self.publishing_ended(ended, committed, refusals).await
    }

    /// The position at which a session's stream begins. `stored` is the cluster's progress record.
    fn beginning(&self, server: &ServerIdentity, stored: Option<&Progress>, published: &Progress) -> Beginning {
        let (confirmed, may_adopt) = (server.slot.confirmed, self.connector.adopt_slot && !server.slot.is_pending);
        Beginning {
            confirmed,
            opened_lsn: server.flush_lsn,
            published: published.clone(),
            published_to: self.published_to.filter(|_| published.commit_lsn == Lsn::ZERO),
            is_adopted: may_adopt && stored.is_some_and(|stored| stored.slot_limit() < confirmed),
        }
    }

    /// Notes a session whose stream agreed with its start position.
    fn started(&mut self, has_committed: bool) {
        self.connector.status.reach_start_stage(if has_committed {
            StartStage::Committed
        } else {
            StartStage::Verified
        });
        if has_committed {
            // The operator allowed these for the situation at the start, not for a later contradiction.
            (self.connector.adopt_slot, self.connector.accept_timeline, self.diverged) = (false, false, None);
            self.connector.recovery.defers_adoption = false;
        }
    }

    /// Spends a session on looking for the row of `slot.start.lsn`; whether another one is to follow.
    async fn find_former_row(
        &mut self,
        mut session: S::Session,
        server: &ServerIdentity,
        row_lsn: Lsn,
    ) -> Result<bool, ConnectorError> {
        if let Err(error) = start::start_lsn(row_lsn, server) {
            session.close().await;
            return Err(ConnectorError::Config(vec![error]));
        }
        let found = self.cancelled.run_until_cancelled(former_owner::find(&mut session, server, row_lsn)).await;
        session.close().await;
        match found {
            Some(Ok(place)) => self.published_to = Some(place),
            Some(Err(error)) => self.session_ended(error).await?,
            None => return Ok(false),
        }
        Ok(true)
    }

    /// What follows from a session that ended together with its publisher; whether another one is to follow.
    async fn publishing_ended(
        &mut self,
        ended: Ended,
        committed: Progress,
        refusals: &mut Refusals,
    ) -> Result<bool, ConnectorError> {
        match ended {
            Ended::Cancelled => return Ok(false),
            Ended::Fatal(ConnectorError::OtherHistory(divergence)) if self.connector.accept_timeline => {
                tracing::warn!("{divergence}; resuming from the slot's position (accept.timeline=true)");
                self.diverged = Some(committed);
            }
            Ended::Fatal(error) => return Err(error),
            Ended::Refused(position, reason) => refusals.add(&position, causes::text(&reason)),
            // It is looked for at once.
            Ended::Publisher(PublishError::TransactionRefused(_)) => {}
            Ended::Publisher(error) => self.publisher_failed(error).await?,
            Ended::Session(error) => self.session_ended(error).await?,
        }
        Ok(true)
    }

    /// Where the next session starts. Exactly once it starts at the slot, so that what comes again can be held against
    /// the progress.
    fn remember(&mut self, server: &ServerIdentity, committed: &Progress) {
        self.table_state = committed.table_state().and(committed.snapshot.clone());
        let confirmed = committed.end_lsn;
        if confirmed > Lsn::ZERO && self.connector.delivery == Delivery::AtLeastOnce {
            let ServerIdentity { system_id, timeline, .. } = server.clone();
            self.resume = Some(Resume { system_id, timeline, confirmed });
        }
    }
}

/// Opening what a session needs: Postgres' stream, then the cluster, each tried again for as long as it takes.
impl<S: ReplicationSource, C: Cluster> Engine<'_, S, C> {
    /// `None` when cancelled.
    async fn open_session(&mut self) -> Result<Option<(ServerIdentity, S::Session)>, ConnectorError> {
        loop {
            self.connector.status.lineage().begin_session();
            let is_restart = std::mem::take(&mut self.is_restarting);
            if !is_restart {
                self.connector.status.set_state(State::WaitingForPostgres);
            }
            let cancelled = self.cancelled.clone();
            let checking = Box::pin(super::renaming::check(&self.connector, self.cluster));
            let opened = match cancelled.run_until_cancelled(checking).await {
                None => return Ok(None),
                Some(Err(error)) => Err(error),
                Some(Ok(())) => tokio::select! {
                    biased;
                    () = cancelled.cancelled() => return Ok(None),
                    opened = self.source.open(self.resume.as_ref()) => opened,
                },
            };
            match opened {
                Ok(opened) => {
                    self.postgres.recovered();
                    let ServerIdentity { system_id, timeline, .. } = &opened.0;
                    if !is_restart {
                        tracing::info!(system_id, timeline, "replication started");
                    }
                    return Ok(Some(opened));
                }
                Err(ReplicationError::NotReady(failures)) => return Err(ConnectorError::Checks(failures)),
                Err(error @ ReplicationError::SlotBusy { .. }) => self.stand_by(&error).await,
                Err(error) if error.is_retryable() => self.wait_for_postgres(&error).await,
                Err(error) => return Err(ConnectorError::Postgres(error.into())),
            }
        }
    }

    async fn session_ended(&mut self, error: ReplicationError) -> Result<(), ConnectorError> {
        if matches!(error, ReplicationError::Restart) {
            self.is_restarting = true;
            self.pause(RESTART_DELAY).await;
            return Ok(());
        }
        if let ReplicationError::NotReady(failures) = error {
            return Err(ConnectorError::Checks(failures));
        }
        let is_refused = matches!(error, ReplicationError::Refused { .. } | ReplicationError::Unreadable(_));
        if is_refused {
            self.refused_sessions += 1;
        }
        let may_pass = error.is_retryable() || is_refused;
        if !may_pass || self.refused_sessions >= REFUSED_SESSIONS_MAX {
            return Err(ConnectorError::Postgres(error.into()));
        }
        self.wait_for_postgres(&error).await;
        Ok(())
    }

    async fn wait_for_postgres(&mut self, error: &ReplicationError) {
        let reason = causes::text(error);
        self.connector.status.lineage().set(Lineage::Unclear);
        self.connector.status.set_state(State::WaitingForPostgres);
        self.connector.status.set_error(&reason);
        let delay = self.postgres.failed(reason);
        self.pause(delay).await;
    }

    /// Another connector has the slot. This one takes over when that is gone.
    async fn stand_by(&mut self, error: &ReplicationError) {
        let reason = causes::text(error);
        self.connector.status.set_state(State::Standby);
        self.connector.status.set_pending(0);
        self.connector.status.set_error(&reason);
        let delay = self.postgres.failed(reason);
        let cancelled = self.cancelled.clone();
        let trusting = async {
            tokio::time::sleep(HOLDER_TRUST_TIME).await;
            self.connector.status.lineage().set(Lineage::CheckedElsewhere);
            std::future::pending().await
        };
        tokio::select! {
            () = cancelled.cancelled() => {}
            () = trusting => {}
            () = self.source.until_free() => {}
        }
        self.pause(delay.min(STANDBY_DELAY_MAX)).await;
    }

    /// The publisher kept from the last session, or a new one; `None` when cancelled. The slot stays ours meanwhile,
    /// and the session goes on telling Postgres that it is alive.
    async fn connect_publisher(
        &mut self,
        source: &SourceName,
    ) -> Result<Option<(C::Publisher, Option<Progress>)>, ConnectorError> {
        if let Some(publisher) = self.publisher.take() {
            return Ok(Some(publisher));
        }
        loop {
            self.connector.status.set_state(State::WaitingForBroker);
            let Some(connected) = self.try_connect(source).await else { return Ok(None) };
            match connected {
                Ok(publisher) => return Ok(Some((publisher, None))),
                Err(error) => self.publisher_failed(error).await?,
            }
        }
    }

    /// One attempt, which says that it is made if it takes long; `None` when cancelled.
    async fn try_connect(&self, source: &SourceName) -> Option<Result<C::Publisher, PublishError>> {
        let mut connecting = std::pin::pin!(self.cluster.connect(source));
        tokio::select! {
            biased;
            () = self.cancelled.cancelled() => return None,
            connected = &mut connecting => return Some(connected),
            () = tokio::time::sleep(SILENCE_MAX), if !self.broker.has_said() => {}
        }
        tracing::warn!(servers = self.connector.bootstrap_servers.join(","), "the broker has not responded yet");
        self.connector.status.set_error("the broker has not responded yet");
        tokio::select! {
            () = self.cancelled.cancelled() => None,
            connected = connecting => Some(connected),
        }
    }

    async fn publisher_failed(&mut self, error: PublishError) -> Result<(), ConnectorError> {
        if matches!(error, PublishError::Refused(_)) {
            return Err(ConnectorError::Broker { position: None, reason: error });
        }
        self.cluster.note_failure(&error);
        let reason = causes::text(&error);
        self.connector.status.set_state(State::WaitingForBroker);
        self.connector.status.set_error(&reason);
        let delay = self.broker.failed(reason);
        self.pause(delay).await;
        Ok(())
    }

    async fn pause(&self, delay: Duration) {
        tokio::select! {
            () = self.cancelled.cancelled() => {}
            () = tokio::time::sleep(delay) => {}
        }
    }
}

/// Taking over from the previous producer: which progress record is ours, and whether the session agrees with it.
impl<S: ReplicationSource, C: Cluster> Engine<'_, S, C> {
    /// `database` is set for a polled database, which may then get a system id of its own in `server`. Returns `None`
    /// when cancelled.
    async fn take_over(
        &mut self,
        server: &mut ServerIdentity,
        database: Option<u32>,
    ) -> Result<Option<TakenOver<C::Publisher>>, ConnectorError> {
        server.slot.is_new |= self.unused_slot == Some(server.slot.confirmed);
        let shared = SourceName { system_id: server.system_id.clone(), slot: self.connector.slot.clone() };
        let Some(mut name) = self.source_name(&shared, database).await? else { return Ok(None) };
        loop {
            server.system_id.clone_from(&name.system_id);
            let Some((publisher, kept)) = self.connect_publisher(&name).await? else { return Ok(None) };
            if kept.as_ref().is_some_and(|kept| kept.system_id != server.system_id) {
                // It writes under the other system's name.
                publisher.close().await;
                continue;
            }
            let progress = kept.as_ref().or(publisher.progress());
            if let Some(database) = database.filter(|own| name == shared && identity::is_of_other(progress, *own)) {
                // Another database's connector claimed the name a moment ago.
                publisher.close().await;
                name = identity::qualified(&shared, database);
                continue;
            }
            let other_system = publisher.other_system().filter(|_| kept.is_none());
            let has_predecessor = progress.is_none_or(|progress| progress.end_lsn == Lsn::ZERO)
                && (publisher.other_system().is_some() || name != shared);
            // A poller decides by the rows in its tables.
            let error = match self.published(server, &name, progress, other_system.filter(|_| database.is_none())) {
                Ok(published) => return Ok(Some(TakenOver { publisher, published, has_predecessor })),
                Err(error) => error,
            };
            publisher.close().await;
            // While we had no session another connector may have published: its progress is in the cluster.
            if kept.is_none() {
                return Err(error);
            }
        }
    }

    /// The name under which the source's progress is stored; `None` when cancelled.
    async fn source_name(
        &mut self,
        shared: &SourceName,
        database: Option<u32>,
    ) -> Result<Option<SourceName>, ConnectorError> {
        let Some(database) = database else { return Ok(Some(shared.clone())) };
        loop {
            self.connector.status.set_state(State::WaitingForBroker);
            match self.cancelled.run_until_cancelled(identity::choose_name(self.cluster, shared, database)).await {
                None => return Ok(None),
                Some(Ok(name)) => return Ok(Some(name)),
                Some(Err(error)) => self.publisher_failed(error).await?,
            }
        }
    }

    /// What need not be sent again, if slot and progress agree.
    fn published(
        &self,
        server: &ServerIdentity,
        name: &SourceName,
        progress: Option<&Progress>,
        other_system: Option<&str>,
    ) -> Result<Progress, ConnectorError> {
        // Hidden columns stay hidden even if the operator discards the progress.
        if let Some(state) = progress.and_then(Progress::table_state).and_then(snapshot::State::decode) {
            self.connector.capture.restore_selected_columns(state.selected_columns());
        }
        let mut published = if self.connector.delivery == Delivery::AtLeastOnce {
            let end_lsn = self.resume.as_ref().map_or(Lsn::ZERO, |resume| resume.position(server));
            Progress { snapshot: self.table_state.clone(), ..Progress::up_to(server, end_lsn) }
        } else {
            start::same_capture(&self.connector, progress).map_err(|error| ConnectorError::Config(vec![error]))?;
            let published = start::start_position(&self.connector, server, name, progress, other_system)?;
            let has_diverged = self.diverged.as_ref() == Some(&published);
            if let Some(cause) = start::accepted_gap(&self.connector, server, name, progress, other_system) {
                self.connector.status.progress().skipped(cause);
            } else if has_diverged {
                let cause = format!("the server lacks rows that were published before {}", published.end_lsn);
                self.connector.status.progress().diverged(cause);
            }
            if has_diverged { Progress::up_to(server, server.slot.confirmed) } else { published }
        };
        if self.connector.capture.is_enabled() && published.table_state().is_none() {
            published.set_table_state("");
        }
        Ok(published)
    }

    /// Returns `error`, unless it may be a false alarm; then whether another session is to follow.
    async fn reconsider(
        &mut self,
        error: ConnectorError,
        mut session: S::Session,
        server: &ServerIdentity,
    ) -> Result<bool, ConnectorError> {
        let may_be_unused = matches!(error, ConnectorError::Start(StartError::NoProgress { .. }))
            && self.connector.source_options.snapshot == SnapshotMode::Never;
        // Once: a walsender that always fails must not hide the error.
        let is_first_doubt = !std::mem::replace(&mut self.has_reconsidered, true);
        let is_unused = async {
            if is_first_doubt && matches!(error, ConnectorError::Start(_)) {
                // Otherwise another connector may have published since `server` was read.
                session.check_held().await?;
            }
            Ok(may_be_unused && former_owner::has_none(&mut session, server, &self.connector.slot).await?)
        };
        let is_unused = self.cancelled.run_until_cancelled(is_unused).await;
        session.close().await;
        match is_unused {
            None => return Ok(false),
            Some(Ok(false)) => return Err(error),
            Some(Ok(true)) => (self.unused_slot, self.is_restarting) = (Some(server.slot.confirmed), true),
            Some(Err(ended)) => self.session_ended(ended).await?,
        }
        Ok(true)
    }
}
