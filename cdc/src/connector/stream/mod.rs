//! One session's events, one after another: rows to the publisher, outcomes to the slot.
//!
//! ```text
//!   Reader ── message ──▶ RowHandler ── record ──▶ Writer
//!     ▲                                              │
//!     └────────────── committed position ────────────┘
//! ```
//!
//! [`Reader`] owns the session and [`Writer`] the publisher. [`Stream`] is the event loop that connects them. With
//! `capture=tables`, [`ChangeHandler`] takes the place of [`RowHandler`].

mod changes;
mod in_flight;
mod liveness;
mod reader;
mod rows;
mod sent;
mod tables;
mod unit;
mod writer;

use std::time::Duration;

use futures_util::FutureExt;
use pillion_trace_context::telemetry::record_tracer_provider;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::error::{ConnectorError, Ended};
use super::former_owner::StreamPlace;
use super::refusals::Refusals;
use super::relay::Relay;
use super::waiting::Waiting;
use crate::config::{Delivery, SourceMode};
use crate::handle::Connector;
use crate::postgres::{Lsn, pace};
use crate::progress::{Overlap, Progress};
use crate::publish::{PublishError, Publisher};
use crate::router::Router;
use crate::source::{ReplicationError, ReplicationEvent, ReplicationSession};
use crate::status::{Lineage, PAUSE_TIMEOUT, PauseRequest};
use changes::{ChangeHandler, Wakeup};
use in_flight::Settled;
use reader::Reader;
use rows::RowHandler;
pub(super) use rows::may_be_refused;
use tables::Tables;
use writer::Writer;

/// How often the status learns the server's position, and an idle stream's position is looked at.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// The time within which a poller fails if its database lacks published rows.
const FIRST_POLL_TIME: Duration = Duration::from_secs(2);
/// The time in which a new session receives the rows that the previous one left unpublished.
const REPEAT_TIME: Duration = Duration::from_secs(5);
/// Events handled without looking at anything else.
const EVENTS_AT_ONCE: usize = 256;
/// How long a cancelled connector waits for what is on its way to the broker.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// One session with one publisher.
///
/// Invariant: the reader is given only positions that the writer has committed, and a torn unit is never committed.
pub(super) struct Stream<'a, S, P: Publisher> {
    via: Via<'a>,
    tables: Tables,
    /// With `capture=tables`, once [`run`](Self::run) has begun.
    changes: Option<Box<ChangeHandler<'a>>>,
    /// The slot's position when the session began.
    slot: Lsn,
    reader: Reader<S>,
    writer: Writer<'a, P>,
    /// Records that the unit's progress covers were refused, or may never have been handed to the publisher.
    is_torn: bool,
    /// The position of the server's last keepalive, before which it has decoded everything.
    decoded_lsn: Lsn,
    /// The end of the server's WAL when the session began.
    opened_lsn: Lsn,
    started: Instant,
}

/// What a stream goes by.
#[derive(Clone, Copy)]
pub(super) struct Via<'a> {
    pub(super) connector: &'a Connector,
    pub(super) router: &'a Router,
    pub(super) relay: &'a Relay,
}

/// Where a stream begins.
pub(super) struct Beginning {
    /// The slot's position.
    pub(super) confirmed: Lsn,
    /// The end of the server's WAL.
    pub(super) opened_lsn: Lsn,
    /// What need not be sent again.
    pub(super) published: Progress,
    /// The last row that the slot's former owner published.
    pub(super) published_to: Option<StreamPlace>,
    /// Whether `published` skips a gap after the stored progress. The audit that fills the gap waits for its commit.
    pub(super) is_adopted: bool,
}

impl<'a, S: ReplicationSession, P: Publisher> Stream<'a, S, P> {
    /// Tells the session where to resume. Its events are read by [`run`](Self::run).
    pub(super) fn start(
        via: &Via<'a>,
        (session, beginning): (S, Beginning),
        (publisher, broker): (&'a mut P, &'a mut Waiting),
        refusals: &'a mut Refusals,
    ) -> Self {
        let Beginning { confirmed, opened_lsn, published, published_to, is_adopted } = beginning;
        let overlap = Overlap::of(&published, publisher.commit_time(), confirmed);
        let reader = Reader::start(session, overlap, &published, published_to);
        via.connector.status.set_confirmed(published.end_lsn);
        via.connector.status.stream().set_acknowledged(&published);
        let mut writer = Writer::new(*via, publisher, broker, refusals, published);
        if is_adopted {
            writer.require_commit();
        }
        Stream {
            via: *via,
            tables: Tables::new(via.connector),
            changes: None,
            slot: confirmed,
            reader,
            writer,
            is_torn: false,
            decoded_lsn: Lsn::ZERO,
            opened_lsn,
            started: Instant::now(),
        }
    }

    /// How far everything is published.
    pub(super) fn committed(&self) -> &Progress {
        self.writer.committed()
    }

    /// Whether everything that the slot repeats has arrived and matched the stored progress.
    pub(super) fn is_verified(&self) -> bool {
        self.reader.is_verified()
    }

    /// Whether the broker acknowledged anything: the way from end to end works.
    pub(super) fn has_delivered(&self) -> bool {
        self.writer.has_delivered()
    }

    pub(super) fn into_session(self) -> S {
        self.reader.into_session()
    }

    /// Streams until something ends it. Rows may be left in flight: see [`leave`](Self::leave).
    pub(super) async fn run(&mut self, cancelled: &CancellationToken) -> Ended {
        if self.via.connector.capture.is_enabled() {
            let starting = ChangeHandler::start(self.via.connector, self.slot, &mut self.reader, &mut self.writer);
            match cancelled.run_until_cancelled(Box::pin(starting)).await {
                Some(Ok(changes)) => self.changes = Some(Box::new(changes)),
                Some(Err(ended)) => return ended,
                None => return Ended::Cancelled,
            }
        }
        let mut status = tokio::time::interval(STATUS_INTERVAL);
        status.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut cancelled = std::pin::pin!(cancelled.cancelled());
        let handle = self.via.connector.status.stream();
        let (mut has_reported, mut is_caught_up) = (false, false);
        loop {
            has_reported = has_reported || self.report_lineage();
            is_caught_up = is_caught_up || self.report_caught_up();
            let (ready_at, may_pause) = (self.writer.commit_at(), self.may_pause());
            let step = tokio::select! {
                biased;
                () = &mut cancelled => Err(Ended::Cancelled),
                settled = self.writer.next_settled(), if self.writer.has_in_flight() => self.all_settled(settled).await,
                Some(request) = handle.next_pause(), if may_pause => tokio::select! {
                    biased;
                    paused = self.pause(request) => paused,
                    () = &mut cancelled => self.tear(),
                },
                // Before the reader, which a busy stream keeps ready.
                wakeup = next_wakeup(self.changes.as_deref_mut()), if self.writer.has_room() => tokio::select! {
                    biased;
                    woken = self.wake(wakeup) => woken,
                    () = &mut cancelled => self.tear(),
                },
                event = self.reader.next(), if self.writer.has_room() => tokio::select! {
                    biased;
                    handled = self.handle_all(event) => handled,
                    () = &mut cancelled => self.tear(),
                },
                // Looked at only when nothing of the above is ready: the stream is idle for the moment.
                () = until(ready_at), if ready_at.is_some() => tokio::select! {
                    biased;
                    committed = self.writer.commit() => committed,
                    () = &mut cancelled => self.tear(),
                },
                _ = status.tick() => tokio::select! {
                    biased;
                    ticked = self.tick() => ticked,
                    () = &mut cancelled => self.tear(),
                },
            };
            if let Err(ended) = step {
                return ended;
            }
        }
    }

    /// Reports that the database has the published transactions, once the stream has shown it. Returns whether the report
    /// is final. A slot's watchdog renews it, whereas a poller shows it by continuing to poll.
    fn report_lineage(&self) -> bool {
        let connector = self.via.connector;
        let is_polled = connector.source_options.mode == SourceMode::Polling;
        // A dump that is restored into the same database shows only when the stream reaches it.
        let has_caught_up = self.decoded_lsn.max(self.writer.sent().end_lsn) >= self.opened_lsn;
        let is_intact =
            if is_polled { self.started.elapsed() >= FIRST_POLL_TIME } else { self.is_verified() && has_caught_up };
        if is_intact {
            connector.status.lineage().set(Lineage::Intact(Instant::now()));
        } else if self.is_verified() && self.started.elapsed() >= STATUS_INTERVAL {
            // A long backlog delays only the subscriptions that were restored themselves.
            connector.status.lineage().set(Lineage::Unclear);
        }
        is_intact && !is_polled
    }

    /// Lets the other connectors' timers run once the backlog is published. Returns whether it is.
    fn report_caught_up(&self) -> bool {
        let status = &self.via.connector.status;
        let is_idle =
            !self.writer.has_in_flight() && !self.writer.has_uncommitted() && self.reader.transaction().is_none();
        let is_caught_up = if self.via.connector.source_options.mode == SourceMode::Polling {
            is_idle && self.started.elapsed() >= FIRST_POLL_TIME && !status.flow().has_unreceived
        } else {
            let published = self.committed().end_lsn.max(if is_idle { self.decoded_lsn } else { Lsn::ZERO });
            published >= self.opened_lsn.max(self.reader.server_lsn())
        };
        status.set_caught_up(is_caught_up);
        is_caught_up
    }

    fn may_pause(&self) -> bool {
        self.via.connector.delivery == Delivery::AtLeastOnce && self.reader.transaction().is_none()
    }

    /// Sends nothing during a backup's cut. At-least-once delivery has committed at the last transaction's end.
    async fn pause(&mut self, PauseRequest { mut paused, resume }: PauseRequest) -> Result<(), Ended> {
        tokio::select! {
            settled = self.settle_in_flight() => settled?,
            () = paused.closed() => return Ok(()),
        }
        if paused.send(()).is_ok() {
            let _ = tokio::time::timeout(PAUSE_TIMEOUT, resume).await;
        }
        Ok(())
    }

    /// Cancelled while records were being handed over: which of them were is not known, so none of what is not
    /// committed may be any more.
    fn tear(&mut self) -> Result<(), Ended> {
        self.is_torn = true;
        Err(Ended::Cancelled)
    }

    /// Handles an event, and those that are there already behind it: looking at everything else costs more than most
    /// of them do.
    async fn handle_all(&mut self, event: Result<ReplicationEvent, ReplicationError>) -> Result<(), Ended> {
        let is_lagging = self.reader.lag_bytes() >= pace::FAR_BEHIND_BYTES;
        pace::set_behind(is_lagging);
        self.writer.set_lagging(is_lagging);
        let mut next = Some(event);
        for _ in 0..EVENTS_AT_ONCE {
            let Some(event) = next else { break };
            self.handle(event.map_err(Ended::Session)?).await?;
            let must_pause = self.may_pause() && self.via.connector.status.stream().is_pause_requested();
            next = if self.writer.has_room() && !must_pause { self.reader.next_now() } else { None };
        }
        if let Some(event) = next {
            self.handle(event.map_err(Ended::Session)?).await?;
        }
        // The publisher hands on as much as it likes to at once; the commit, a moment later, hands on the rest. Rows that
        // went ahead of their progress record would cost two more rounds of syncs: one to add their partition to the
        // transaction, one for themselves. But where nothing more is read until something is acknowledged, it must be on its way.
        if self.writer.has_room() {
            return Ok(());
        }
        // The stream now waits for the broker, whose responses must not be delayed.
        pace::set_behind(false);
        self.writer.flush().await
    }

    async fn handle(&mut self, event: ReplicationEvent) -> Result<(), Ended> {
        match event {
            ReplicationEvent::KeepAlive { wal_end, is_urgent } => {
                self.reader.keep_alive(wal_end)?;
                self.decoded_lsn = wal_end;
                self.writer.keep_alive(wal_end, is_urgent).await
            }
            ReplicationEvent::Table(message) => match &mut self.changes {
                Some(changes) => changes.table_message(message, &mut self.reader, &mut self.writer).await,
                None => Err(Ended::Fatal(ConnectorError::Protocol("a table's change in an outbox stream".to_owned()))),
            },
            ReplicationEvent::Oversized(change) => match &mut self.changes {
                Some(changes) => Box::pin(changes.oversized(change, &mut self.reader)).await,
                None => Ok(()),
            },
            ReplicationEvent::Loan(loan) => self.writer.keep_until_acknowledged(loan).await,
            ReplicationEvent::Snapshot(snapshot) => {
                self.writer.set_snapshot(snapshot);
                Ok(())
            }
            ReplicationEvent::Message(message) => match &mut self.changes {
                Some(changes) => changes.message(message, &mut self.reader, &mut self.writer).await,
                None => {
                    RowHandler::new(&self.via, &mut self.tables, &mut self.reader, &mut self.writer)
                        .message(message)
                        .await
                }
            },
        }
    }

    async fn wake(&mut self, wakeup: Wakeup) -> Result<(), Ended> {
        let Some(changes) = &mut self.changes else { return Ok(()) };
        changes.wake(wakeup, self.reader.session().catalog_horizon(), &mut self.writer).await
    }

    async fn tick(&mut self) -> Result<(), Ended> {
        self.writer.check_liveness();
        self.via.connector.status.set_server_lsn(self.reader.server_lsn());
        let now = Instant::now();
        if self.reader.transaction().is_none() && !self.writer.has_in_flight() && !self.writer.has_uncommitted() {
            let status = &self.via.connector.status;
            // An earlier session's last commit may have succeeded without its acknowledgement.
            if status.source().lagging_since_ms().is_none() && now >= self.started + REPEAT_TIME {
                status.set_pending(0);
            }
            let stores_headers = self.via.connector.delivery == Delivery::ExactlyOnce && self.writer.client().is_some();
            let is_anchor_due =
                stores_headers && self.is_verified() && status.progress().is_horizon_due(self.committed());
            if status.progress().needs_commit() || is_anchor_due {
                self.writer.require_commit();
            }
        }
        if self.writer.is_commit_due(now) || self.writer.is_idle_commit_due(now) {
            self.writer.commit().await?;
        } else if self.reader.transaction().is_some() {
            // Postgres may stall in the middle of one: rows kept for its commit would look like the broker's silence.
            self.writer.flush().await?;
        }
        Ok(())
    }

    /// Takes in an outcome, and those that are there already behind it.
    async fn all_settled(&mut self, settled: Settled) -> Result<(), Ended> {
        let mut next = Some(settled);
        while let Some(settled) = next {
            if let (Settled::Row { span: Some(_), .. }, Some(spans)) = (&settled, record_tracer_provider()) {
                spans.wait_for_room(1).await;
            }
            self.settled(settled)?;
            next = tokio::task::unconstrained(self.writer.next_settled()).now_or_never();
        }
        Ok(())
    }

    /// Applies an outcome. A successful commit is confirmed to the slot and shown in the status.
    fn settled(&mut self, settled: Settled) -> Result<(), Ended> {
        let Some(reached) = self.writer.settle(settled)? else { return Ok(()) };
        let (status, end_lsn) = (&self.via.connector.status, reached.progress.end_lsn);
        status.stream().set_acknowledged(&reached.progress);
        self.reader.confirm(end_lsn);
        status.set_confirmed(end_lsn);
        status.committed(&reached);
        let is_pending = self.writer.has_in_flight() || self.writer.has_uncommitted();
        // The commit of an idle position says nothing about the age of the rows after it.
        if !is_pending {
            status.set_pending(0);
        } else if reached.rows > 0 && reached.commit_time_micros > 0 {
            status.set_pending(reached.commit_time_micros.div_euclid(1000));
        }
        status.set_server_lsn(self.reader.server_lsn().max(end_lsn));
        Ok(())
    }

    /// Settles what was sent, as far as its end allows. A lost session stays one only if the publisher is good; of a
    /// failed publisher it is found out whether a row is to blame.
    pub(super) async fn leave(&mut self, ended: Ended, cancelled: &CancellationToken) -> Ended {
        self.is_torn |= self.writer.is_mid_change();
        // After a gap, the progress lacks the hidden columns until the change handler has stored them again.
        self.is_torn |= self.via.connector.capture.is_enabled() && self.changes.is_none();
        match ended {
            Ended::Cancelled | Ended::Fatal(_) => {
                // What waits behind a refused row or commit may be accepted, and its progress would speak for both.
                self.is_torn |= matches!(ended, Ended::Fatal(ConnectorError::Broker { .. }));
                let is_row = matches!(
                    ended,
                    Ended::Fatal(ConnectorError::Row { .. } | ConnectorError::Table(_) | ConnectorError::Postgres(_))
                );
                let settling = async {
                    // The rows before the one that cannot be published are good, and may not fit the options that it needs.
                    if is_row && !self.is_torn { self.settle_partial().await } else { self.settle().await }
                };
                let _ = tokio::time::timeout(LEAVE_TIMEOUT, settling).await;
                ended
            }
            // What was sent is on its way all the same: committed, it need not be sent again.
            Ended::Session(_) => {
                let settled = tokio::select! {
                    settled = self.settle() => settled,
                    () = cancelled.cancelled() => Ok(()),
                };
                settled.err().unwrap_or(ended)
            }
            Ended::Publisher(error) if self.via.connector.delivery == Delivery::ExactlyOnce => {
                let found = tokio::select! {
                    found = self.writer.find_refused() => found,
                    () = cancelled.cancelled() => return Ended::Cancelled,
                };
                match found {
                    Some((position, reason)) => writer::not_sent(position, reason),
                    None => {
                        if matches!(error, PublishError::TransactionRefused(_)) {
                            self.writer.search_refused();
                        }
                        Ended::Publisher(error)
                    }
                }
            }
            ended => ended,
        }
    }

    /// Commits what is whole, or gives it up, and waits for the outcome of everything in flight.
    ///
    /// # Errors
    /// The first record that was not delivered, or commit that failed; nothing after it is confirmed.
    async fn settle(&mut self) -> Result<(), Ended> {
        if self.writer.has_uncommitted() {
            match self.reader.transaction().is_some() || self.is_torn {
                true => self.writer.abort(),
                false => self.writer.commit().await?,
            }
        }
        self.settle_in_flight().await
    }

    /// Commits everything sent, also in the middle of a transaction, and waits for the outcome.
    ///
    /// # Errors
    /// As [`settle`](Self::settle).
    async fn settle_partial(&mut self) -> Result<(), Ended> {
        if self.writer.has_uncommitted() {
            self.writer.commit().await?;
        }
        self.settle_in_flight().await
    }

    async fn settle_in_flight(&mut self) -> Result<(), Ended> {
        while self.writer.has_in_flight() {
            let settled = self.writer.next_settled().await;
            self.settled(settled)?;
        }
        Ok(())
    }
}

/// Never completes for an outbox connector.
async fn next_wakeup(changes: Option<&mut ChangeHandler<'_>>) -> Wakeup {
    match changes {
        Some(changes) => changes.wakeup().await,
        None => std::future::pending().await,
    }
}

/// Waits for a point in time, which may have passed; for ever without one.
async fn until(time: Option<Instant>) {
    match time {
        Some(time) if time <= Instant::now() => {}
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}
