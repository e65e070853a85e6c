//! An open replication session: the stream, and the watchdog that checks the server beside it.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::visibility::Visibility;
use super::watchdog::Watchdog;
use crate::catalog::{Candidate, Lookup, Membership, RelationQuery, Selection};
use crate::postgres::pgoutput::Message;
use crate::postgres::walsender::{StreamControl, WalStream};
use crate::postgres::{Lsn, PostgresUrl};
use crate::progress::Progress;
use crate::source::{ReplicationError, ReplicationEvent, ReplicationSession};
use crate::status::Status;

/// Shortest life of a session that has to end for its slot to be advanced (see [`StreamControl::withhold_flush`]).
const ADVANCE_INTERVAL: Duration = Duration::from_secs(15);
const VISIBILITY_DELAY_MIN: Duration = Duration::from_millis(1);
const VISIBILITY_DELAY_MAX: Duration = Duration::from_millis(200);

/// An open stream and its watchdog.
pub(crate) struct PostgresSession {
    stream: WalStream,
    control: StreamControl,
    watchdog: Watchdog,
    status: Status,
    url: PostgresUrl,
    opened: Instant,
    /// The slot's position when the session took it.
    slot_lsn: Lsn,
    has_message_lock: bool,
    in_transaction: bool,
    /// Where the message that came last stands in the log.
    message_lsn: Lsn,
    /// How far everything in the log has been received.
    received_lsn: Lsn,
    /// The beginning of a transaction that the synchronous standbys may lack.
    held: Option<(Lsn, ReplicationEvent)>,
    visibility: Option<Visibility>,
}

impl PostgresSession {
    pub(super) fn new(
        stream: WalStream,
        watchdog: Watchdog,
        status: Status,
        url: PostgresUrl,
        slot_lsn: Lsn,
        has_message_lock: bool,
    ) -> PostgresSession {
        PostgresSession {
            control: stream.control(),
            stream,
            watchdog,
            status,
            url,
            opened: Instant::now(),
            slot_lsn,
            has_message_lock,
            in_transaction: false,
            message_lsn: Lsn::ZERO,
            received_lsn: Lsn::ZERO,
            held: None,
            visibility: None,
        }
    }

    /// The event, with its position kept.
    fn noted(&mut self, (position, event): (Lsn, ReplicationEvent)) -> ReplicationEvent {
        // A transaction's beginning has the position of its first row, and its end perhaps that of another's row.
        match event {
            ReplicationEvent::Message(Message::Begin { .. }) => {
                (self.in_transaction, self.message_lsn) = (true, position)
            }
            ReplicationEvent::Message(Message::Commit { .. }) => self.in_transaction = false,
            ReplicationEvent::KeepAlive { .. } => {}
            _ => self.message_lsn = position,
        }
        self.received_lsn = self.received_lsn.max(position);
        if !self.in_transaction {
            self.status.source().receive(position);
        }
        event
    }

    /// The id of the transaction that this event begins, if a failover to a synchronous standby might still undo it.
    fn unreplicated(&self, event: &ReplicationEvent) -> Option<u32> {
        let ReplicationEvent::Message(Message::Begin { transaction_id, .. }) = *event else { return None };
        let is_visible = || self.visibility.as_ref().is_some_and(|visibility| visibility.includes(transaction_id));
        (self.watchdog.has_synchronous_standbys() && !is_visible()).then_some(transaction_id)
    }

    fn noted_unless_held(&mut self, received: (Lsn, ReplicationEvent)) -> Option<ReplicationEvent> {
        if self.unreplicated(&received.1).is_none() {
            return Some(self.noted(received));
        }
        self.held = Some(received);
        None
    }

    /// Waits until the held event may be published. Dropping the future loses nothing.
    async fn until_replicated(&mut self) -> Result<(), ReplicationError> {
        let mut delay = Duration::ZERO;
        while let Some(transaction_id) = self.held.as_ref().and_then(|(_, event)| self.unreplicated(event)) {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            self.visibility = Some(self.watchdog.visibility(transaction_id).await?);
            delay = (delay * 2).clamp(VISIBILITY_DELAY_MIN, VISIBILITY_DELAY_MAX);
        }
        Ok(())
    }

    /// A confirmed position that the stream has not moved the slot to.
    fn withheld(&self) -> Option<Lsn> {
        self.control.withheld().filter(|confirmed| *confirmed > self.slot_lsn)
    }
}

impl ReplicationSession for PostgresSession {
    fn resume_at(&mut self, _progress: &Progress) {}

    async fn classify(&mut self, candidate: Candidate) -> Result<Membership, ReplicationError> {
        self.watchdog.classify(candidate).await
    }

    async fn look_up(&mut self, relation: RelationQuery) -> Result<Lookup, ReplicationError> {
        self.watchdog.look_up(relation).await
    }

    fn captured_tables(&self) -> watch::Receiver<Selection> {
        self.watchdog.captured_tables()
    }

    fn catalog_horizon(&self) -> Option<u32> {
        self.watchdog.catalog_horizon()
    }

    async fn other_message_publisher(&mut self) -> Result<Option<String>, ReplicationError> {
        if self.has_message_lock {
            return Ok(None);
        }
        // If the other connector has gone, a new session gets the lock.
        self.watchdog.message_publisher().await?.map(Some).ok_or(ReplicationError::Restart)
    }

    fn url(&self) -> Option<&PostgresUrl> {
        Some(&self.url)
    }

    async fn lost(&mut self) -> ReplicationError {
        self.watchdog.failed().await
    }

    async fn check_held(&mut self) -> Result<(), ReplicationError> {
        self.watchdog.check().await
    }

    async fn next(&mut self) -> Result<ReplicationEvent, ReplicationError> {
        if !self.in_transaction && self.withheld().is_some() && self.opened.elapsed() >= ADVANCE_INTERVAL {
            return Err(ReplicationError::Restart);
        }
        let received = match &self.held {
            Some(_) => None,
            None => Some(self.stream.next().await.map_err(|error| match error.into() {
                error @ (ReplicationError::Refused { .. } | ReplicationError::Unreadable(_)) => error,
                // The watchdog ends a session by closing its stream.
                error => self.watchdog.failure().unwrap_or(error),
            })?),
        };
        if let Some(event) = received.and_then(|received| self.noted_unless_held(received)) {
            return Ok(event);
        }
        Box::pin(self.until_replicated()).await?;
        let held = self.held.take().expect("an event that was not returned is held");
        Ok(self.noted(held))
    }

    fn next_now(&mut self) -> Option<Result<ReplicationEvent, ReplicationError>> {
        if self.held.is_some() {
            return None;
        }
        let received = self.stream.buffered()?;
        self.noted_unless_held(received).map(Ok)
    }

    fn confirm(&self, lsn: Lsn) {
        // The server sends no keepalive for a position that is confirmed.
        self.status.source().receive(lsn);
        self.stream.confirm(lsn);
    }

    fn row_lsn(&self) -> Lsn {
        self.message_lsn
    }

    fn server_lsn(&self) -> Lsn {
        self.received_lsn.max(self.watchdog.server_lsn())
    }

    fn bytes_behind(&self) -> u64 {
        self.server_lsn().bytes_since(self.received_lsn)
    }

    async fn close(self) {
        let withheld = self.withheld();
        let monitor = self.watchdog.stop().await;
        self.stream.close().await;
        if let (Some(lsn), Some(monitor)) = (withheld, monitor) {
            monitor.advance_slot(lsn).await;
        }
    }
}
