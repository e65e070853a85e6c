//! `snapshot=initial`: rows that are in the tables before there is a slot are published first, once.
//!
//! ```text
//!  1  a temporary slot is made, with a snapshot of the database at its very position, and a transaction takes it over
//!  2  which rows the snapshot sees is written into a progress record
//!  3  the slot itself is made: a copy of the temporary one, at the same position
//!  4  the rows are said, as one transaction just before that position
//!  5  the stream follows
//! ```
//!
//! The rows are a [`Window`], as polling has them: what the snapshot sees is kept as transaction ids, so that another
//! process can read the same rows in the same order when this one has died, the rows of savepoints included.
//!
//! Invariant: the slot exists only if the progress record says which rows come before it. So dying at any step leaves
//! one of these, and [`SnapshotSource::open`] can tell them apart:
//! - no slot, and nothing published (before 3): from the beginning;
//! - a slot, and a record with the snapshot (4): the rest of its rows, by their count and the last one's id;
//! - a slot, and a record without (5): the stream.
//!
//! A slot without a record was made by someone else, and which rows lie before it nobody knows: refused, as is a record
//! without its slot once rows are published ([`crate::progress::check`]).

mod rows;
mod service;

use rand::RngExt;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::polling::look::{Found, Look, too_many};
use super::polling::poller::{Poller, of_stopped};
use super::polling::window::{Seen, Window};
use super::polling::{Delivery, EVENTS_MAX, Options, Said};
use super::replication::{PostgresSession, PostgresSource};
use super::{ReplicationError, ReplicationEvent, ReplicationSession, ReplicationSource, Resume, of_control};
use crate::catalog::{Candidate, Membership};
use crate::handle::Connector;
use crate::postgres::server::connect;
use crate::postgres::walsender::Walsender;
use crate::postgres::{Control, Lsn, ServerIdentity, SlotPosition};
use crate::preflight;
use crate::progress::{Choices, Progress};

pub(crate) use rows::check_unfinished;

/// A slot, and the rows before it.
pub(crate) struct SnapshotSource {
    slot: PostgresSource,
    service: service::ServiceOutbox,
    options: Options,
}

/// A session that has rows to say before it streams, or has none any more.
pub(crate) struct SnapshotSession {
    source: PostgresSource,
    options: Options,
    /// Before 2.
    pending: Option<Pending>,
    /// While 2 to 4 last.
    rows: Option<Task>,
    stream: Option<PostgresSession>,
    /// What the connector has committed.
    committed: watch::Sender<Lsn>,
    /// Positions before are not the slot's.
    slot_begins: Lsn,
    has_missed_rows: bool,
}

/// What 1 has made.
struct Pending {
    temporary: Walsender,
    temporary_name: String,
    poller: Poller,
    look: Look,
    window: Window,
    events: mpsc::Receiver<Delivery>,
}

/// Says the rows, and then has the stream if it was not there before.
struct Task {
    events: mpsc::Receiver<Delivery>,
    handle: JoinHandle<Result<Option<PostgresSession>, ReplicationError>>,
}

impl ReplicationSource for SnapshotSource {
    type Session = SnapshotSession;

    async fn open(&mut self, resume: Option<&Resume>) -> Result<(ServerIdentity, SnapshotSession), ReplicationError> {
        if self.slot.connector.autocreate().is_some() && Box::pin(self.service.prepare(&self.slot)).await? {
            return self.begin().await;
        }
        if self.options.publish_existing {
            let control = Control::connect(&self.slot.connector.postgres).await.map_err(of_control)?;
            // Finishes an interrupted conversion, during which the slot does not exist.
            crate::setup::disable_two_phase(&control, &self.slot.connector.slot).await.map_err(of_control)?;
            if preflight::slot_state(&control, &self.slot.connector.slot).await.map_err(of_control)?.is_none() {
                return self.begin().await;
            }
        }
        let is_retry = std::mem::take(&mut self.service.is_retry);
        let (mut server, stream) = match self.slot.open(resume).await {
            // The service may have created the table since the session was prepared.
            Err(ReplicationError::NotReady(_)) if self.slot.connector.autocreate().is_some() && !is_retry => {
                self.service.is_retry = true;
                return Err(ReplicationError::Restart);
            }
            opened => opened?,
        };
        // Whoever made it did not make it with a snapshot.
        server.slot.is_new &= !self.options.publish_existing;
        let slot_begins = Lsn::ZERO;
        Ok((server, self.session(None, Some(stream), slot_begins)))
    }

    async fn until_free(&mut self) {
        self.slot.until_free().await;
    }
}

impl SnapshotSource {
    pub(crate) fn new(connector: &Connector) -> SnapshotSource {
        SnapshotSource {
            slot: PostgresSource::new(connector),
            service: Default::default(),
            options: Options::new(connector),
        }
    }

    fn session(&self, pending: Option<Pending>, stream: Option<PostgresSession>, slot_begins: Lsn) -> SnapshotSession {
        SnapshotSession {
            source: self.slot.clone(),
            options: self.options.clone(),
            pending,
            rows: None,
            stream,
            committed: watch::Sender::new(Lsn::ZERO),
            slot_begins,
            has_missed_rows: false,
        }
    }

    /// Step 1.
    async fn begin(&self) -> Result<(ServerIdentity, SnapshotSession), ReplicationError> {
        let control = self.slot.prepare(false).await?;
        let (mut server, mut temporary) = connect(control.url(), &self.slot.connector.slot).await?;
        let temporary_name = format!("pillion_snapshot_{:016x}", rand::rng().random::<u64>());
        tracing::info!("taking a snapshot; this waits for open transactions to finish");
        // As servers before 15 take it too.
        let create = format!("CREATE_REPLICATION_SLOT {temporary_name} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT");
        let answer = temporary.command(&create).await?;
        let position: Option<Lsn> = answer.get(1).and_then(|position| position.parse().ok());
        let (Some(position), Some(exported)) = (position, answer.get(2)) else {
            return Err(ReplicationError::Lost(
                "the server created a slot but did not return its position and snapshot".into(),
            ));
        };
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        // The snapshot is one of the log on disk: nothing it sees can be taken back.
        let poller = Poller::new(control, self.options.clone(), sender, false);
        poller.reader.lock().await.allows_missing = self.slot.connector.autocreate().is_some();
        let look = poller.look_with(Some(exported)).await.map_err(of_stopped)?;
        let seen = match poller.find(&Seen::default(), &look).await.map_err(of_stopped)? {
            Found::Rows(_, seen) => seen,
            Found::TooMany => return Err(of_stopped(too_many(&look))),
        };
        // A transaction's commit record may begin at the slot's position, so the rows get the one before.
        let number = position.as_u64().saturating_sub(1);
        let window = poller.window(number, Seen::default(), seen, &look).await.map_err(of_stopped)?;
        let confirmed = Lsn::new(window.number.saturating_sub(1));
        server.slot =
            SlotPosition { confirmed, is_new: true, is_pending: true, first_transaction: look.next.cast_signed() };
        let pending = Pending { temporary, temporary_name, poller, look, window, events };
        let mut session = self.session(Some(pending), None, position);
        session.has_missed_rows =
            Box::pin(self.service.has_deleted_rows(&self.slot.connector)).await.map_err(of_control)?;
        Ok((server, session))
    }
}

impl ReplicationSession for SnapshotSession {
    fn allow(&mut self, choices: Choices, _has_predecessor: bool) {
        self.options.choices = choices;
    }

    async fn classify(&mut self, candidate: Candidate) -> Result<Membership, ReplicationError> {
        match self.stream.as_mut().filter(|_| self.rows.is_none()) {
            Some(stream) => stream.classify(candidate).await,
            None => Ok(Membership::Outbox),
        }
    }

    async fn other_message_publisher(&mut self) -> Result<Option<String>, ReplicationError> {
        let Some(stream) = &mut self.stream else { return Ok(None) };
        stream.other_message_publisher().await
    }

    async fn lost(&mut self) -> ReplicationError {
        let Some(stream) = &mut self.stream else { return std::future::pending().await };
        stream.lost().await
    }

    async fn check_held(&mut self) -> Result<(), ReplicationError> {
        if let Some(stream) = &mut self.stream {
            return stream.check_held().await;
        }
        // No slot existed when this session began. Another connector may have created it since.
        let control = Control::connect(&self.source.connector.postgres).await.map_err(of_control)?;
        let slot = preflight::slot_state(&control, &self.source.connector.slot).await.map_err(of_control)?;
        slot.map_or(Ok(()), |_| Err(ReplicationError::Restart))
    }

    fn resume_at(&mut self, progress: &Progress) {
        let headers = self.options.status.progress();
        if let Some(cause) = self.source.take_gap() {
            headers.published_table_late(cause.to_owned());
        }
        if self.has_missed_rows {
            let cause = "rows of the new outbox table may have been deleted before its snapshot; only the service can write them again";
            headers.snapshot_missed_rows(cause.to_owned());
        }
        if let Some(pending) = self.pending.take() {
            let (source, committed) = (self.source.clone(), self.committed.subscribe());
            let Pending { temporary, temporary_name, poller, look, window, events } = pending;
            let temporary = (temporary, temporary_name);
            let handle = tokio::spawn(rows::begin(source, temporary, (poller, look, window), committed));
            self.rows = Some(Task { events, handle });
        } else if let Some(text) = &progress.snapshot {
            let (sender, events) = mpsc::channel(EVENTS_MAX);
            if let Ok(window) = Window::parse(text) {
                self.slot_begins = window.end();
            }
            let url = self.source.connector.postgres.clone();
            let handle = tokio::spawn(rows::resume(url, self.options.clone(), progress.clone(), sender));
            self.rows = Some(Task { events, handle });
        }
    }

    async fn next(&mut self) -> Result<ReplicationEvent, ReplicationError> {
        if let Some(Task { events, handle }) = &mut self.rows {
            if let Some(said) = events.recv().await {
                let Said { event, .. } = said?;
                return Ok(event);
            }
            let stream = handle.await.map_err(|error| ReplicationError::Lost(error.into()))?;
            self.rows = None;
            if let Some(stream) = stream? {
                self.stream = Some(stream);
                let committed = *self.committed.borrow();
                self.confirm(committed);
            }
        }
        match &mut self.stream {
            Some(stream) => stream.next().await,
            None => Err(ReplicationError::Lost("the snapshot was interrupted".into())),
        }
    }

    fn next_now(&mut self) -> Option<Result<ReplicationEvent, ReplicationError>> {
        match &mut self.rows {
            Some(Task { events, .. }) => events.try_recv().ok().map(|said| Ok(said?.event)),
            None => self.stream.as_mut()?.next_now(),
        }
    }

    fn confirm(&self, lsn: Lsn) {
        self.committed.send_replace(lsn);
        if let Some(stream) = self.stream.as_ref().filter(|_| lsn >= self.slot_begins) {
            stream.confirm(lsn);
        }
    }

    fn row_lsn(&self) -> Lsn {
        self.stream.as_ref().map_or(Lsn::new(u64::MAX), ReplicationSession::row_lsn)
    }

    fn server_lsn(&self) -> Lsn {
        self.stream.as_ref().map_or(Lsn::ZERO, ReplicationSession::server_lsn)
    }

    fn bytes_behind(&self) -> u64 {
        self.stream.as_ref().filter(|_| self.rows.is_none()).map_or(0, ReplicationSession::bytes_behind)
    }

    async fn close(mut self) {
        if let Some(Task { handle, .. }) = self.rows.take() {
            handle.abort();
            let _ = handle.await;
        }
        if let Some(stream) = self.stream.take() {
            stream.close().await;
        }
    }
}

impl Drop for SnapshotSession {
    fn drop(&mut self) {
        if let Some(Task { handle, .. }) = &self.rows {
            handle.abort();
        }
    }
}
