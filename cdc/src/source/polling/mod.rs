//! `source.mode=polling`: for databases without logical replication, clearly second choice.
//!
//! ```text
//!   look (one snapshot) ─▶ rows that the last look did not see ─▶ Begin, Insert…, Commit ─▶ the connector, as from a slot
//!        ▲                                                                                    │
//!        └──────────── every poll.interval.ms               what was seen, in the progress record
//! ```
//!
//! To the connector a look is a transaction: its number stands for an LSN, and its rows are counted as a stream's are.
//! Which rows belong to it is in the progress record ([`window`]), so nothing in the database has to remember us: the
//! role needs nothing but SELECT on the tables, and a pooler may stand between, also in transaction mode. What it cannot do: rows
//! deleted before they were looked at are never seen, nor is `pg_logical_emit_message`; an UPDATE of a row makes it a
//! new one; deleting the progress topic starts all over.
//!
//! Invariant: a row is in exactly one window, and windows are in commit order. Within a window rows are in the order of
//! `polling.column`, which must be assigned when the row is inserted (`clock_timestamp()`, a sequence), not when its
//! transaction began (`now()`); tables follow one another.

mod continuity;
pub(crate) mod identity;
pub(crate) mod look;
pub(crate) mod poller;
mod publishing;
pub(crate) mod recovery;
pub(crate) mod window;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, OwnedSemaphorePermit, mpsc};
use tokio::task::JoinHandle;

use super::stored::TableReader;
use super::{ReplicationError, ReplicationEvent, ReplicationSession, ReplicationSource, Resume, of_control};
use crate::catalog::{Candidate, Membership, OutboxTable};
use crate::config::SnapshotMode;
use crate::handle::Connector;
use crate::postgres::{Control, Leadership, Lsn, PostgresUrl, ServerIdentity, TableName};
use crate::preflight::{CheckFailure, columns};
use crate::progress::{Choices, Progress};
use crate::setup;
use crate::status::Status;
use identity::NameLock;
use poller::Poller;

/// How often it is tried to take a name that another connector has.
const BUSY_INTERVAL: Duration = Duration::from_millis(500);
/// Events on their way; their bytes have a bound of their own.
pub(crate) const EVENTS_MAX: usize = 256;

/// Types whose values grow with the rows, if a sequence fills them: `bigint`, `smallint`, `integer`.
pub(crate) const INTEGER_TYPES: [u32; 3] = [20, 21, 23];

/// The identity column of the outbox tables that pillion creates.
const SEQUENCE_COLUMN: &str = "seq";

/// `xid8` (pg_type.dat).
const XID8_TYPE: u32 = 5069;

/// What is looked at, and how.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    /// The configured address, which may lead to another server than the session's.
    pub(crate) url: PostgresUrl,
    /// The outbox tables.
    pub(crate) tables: Vec<TableName>,
    /// The publication whose row filters and column lists apply, if it exists.
    pub(crate) publication: String,
    /// `table.field.event.payload`.
    pub(crate) event_payload: String,
    /// `table.field.event.id`: the last row published is found again by it.
    pub(crate) event_id: String,
    /// `polling.column`: the order within a window. Without it, that is the event's id if it is an integer, or else the
    /// [`sequence_column`], or else the transaction id.
    pub(crate) column: Option<String>,
    /// `polling.transaction.column`: a column of type `xid8` with the default `pg_current_xact_id()`.
    pub(crate) transaction_column: Option<String>,
    /// `poll.interval.ms`.
    pub(crate) interval: Duration,
    /// `max.row.bytes`.
    pub(crate) row_bytes_max: usize,
    /// `snapshot=initial`: rows that are there at the very first start are published too.
    pub(crate) publish_existing: bool,
    /// What the operator allows where it is unknown which rows are published.
    pub(crate) choices: Choices,
    /// Whether another database has published under this connector's name.
    pub(crate) has_predecessor: bool,
    /// Its mark restarts when rows count as published without having been.
    pub(crate) status: Status,
}

/// One database, polled.
pub(crate) struct PollingSource {
    /// `slot.name`: there is no slot, and the name tells connectors apart all the same.
    pub(crate) name: String,
    /// What is looked at.
    pub(crate) options: Options,
    /// Makes the tables if they are missing.
    pub(crate) auto_init: bool,
    /// Kept across sessions, so that a renamed table is followed.
    pub(crate) reader: Arc<Mutex<TableReader>>,
    leadership: Option<Leadership>,
    /// The connector whose tables are set up and checked before each session.
    checked: Option<Connector>,
}

impl Options {
    /// What `config` says of them.
    pub(crate) fn new(connector: &Connector) -> Options {
        let chosen = &connector.source_options;
        Options {
            url: connector.postgres.clone(),
            tables: connector.tables.clone(),
            publication: connector.publication.clone(),
            event_payload: connector.router.event_payload.clone(),
            event_id: connector.router.event_id.clone(),
            column: chosen.polling_column.clone().or_else(|| connector.router.event_timestamp.clone()),
            transaction_column: chosen.polling_transaction_column.clone(),
            interval: chosen.poll_interval,
            row_bytes_max: connector.row_bytes_max,
            publish_existing: chosen.snapshot == SnapshotMode::Initial,
            choices: Choices::default(),
            has_predecessor: false,
            status: connector.status.clone(),
        }
    }
}

impl PollingSource {
    /// The one that `config` describes.
    pub(crate) fn new(connector: &Connector) -> PollingSource {
        let source = PollingSource::with(&connector.slot, Options::new(connector), connector.auto_init);
        PollingSource { leadership: connector.leadership.clone(), checked: Some(connector.clone()), ..source }
    }

    fn with(name: &str, options: Options, auto_init: bool) -> PollingSource {
        let reader = Arc::new(Mutex::new(TableReader::new(&options.tables, &options.publication)));
        PollingSource { name: name.to_owned(), options, auto_init, reader, leadership: None, checked: None }
    }
}

/// The column that numbers the rows of a table that pillion has created.
///
/// Identity columns with other names are ignored. An interrupted poll resumes after its last published row, so a table that an
/// earlier release has polled must keep its order.
pub(crate) fn sequence_column(outbox: &OutboxTable) -> Option<&'static str> {
    let column = outbox.attribute(SEQUENCE_COLUMN)?;
    column.is_identity.then_some(SEQUENCE_COLUMN)
}

/// Whether the columns that polling's options name exist and have usable types.
pub(crate) fn polling_columns(outbox: &OutboxTable, options: &Options) -> Vec<CheckFailure> {
    let named = [("polling.column", &options.column), ("polling.transaction.column", &options.transaction_column)];
    let check = |(option, column): (&'static str, &Option<String>)| {
        let (table, column) = (outbox.name().clone(), column.clone()?);
        match outbox.attribute(&column) {
            None => Some(CheckFailure::NoColumn { table, column, option }),
            Some(found) if option == "polling.transaction.column" && found.column.type_id != XID8_TYPE => {
                Some(CheckFailure::ColumnType {
                    table,
                    column,
                    found: found.type_name.clone(),
                    option,
                    expected: "xid8",
                })
            }
            Some(_) => None,
        }
    };
    named.into_iter().filter_map(check).collect()
}

/// How far earlier sessions got.
#[derive(Debug, Clone, Default)]
pub(crate) struct Resumed {
    /// Windows before this position are published.
    end: Lsn,
    /// Of the window at this position…
    commit: Lsn,
    /// …so many rows…
    ordinal: u64,
    /// …of which the last had this id.
    last_event_id: Option<Bytes>,
    /// The last window that was begun.
    state: Option<String>,
}

impl From<&Progress> for Resumed {
    fn from(progress: &Progress) -> Resumed {
        Resumed {
            end: progress.end_lsn,
            commit: progress.commit_lsn,
            ordinal: progress.ordinal,
            last_event_id: progress.last_event_id.clone(),
            state: progress.snapshot.clone(),
        }
    }
}

/// Checks that polling can continue from `progress` on a server that is on `timeline`.
pub(crate) async fn check_resume(
    control: Control,
    options: Options,
    timeline: u32,
    progress: &Progress,
) -> Result<(), poller::Stopped> {
    let mut poller = Poller::new(control, options, mpsc::channel(1).0, false);
    poller.timeline = timeline;
    poller.check_resume(&Resumed::from(progress)).await
}

/// An event and the room it takes until the connector has it.
pub(crate) struct Said {
    pub(crate) event: ReplicationEvent,
    _room: OwnedSemaphorePermit,
}

/// What the poller sends.
pub(crate) type Delivery = Result<Said, ReplicationError>;

/// A poller at work, or one that waits to hear where to begin.
pub(crate) struct PollingSession {
    waiting: Option<(Poller, NameLock, mpsc::Sender<Delivery>)>,
    database: u32,
    task: Option<JoinHandle<()>>,
    events: mpsc::Receiver<Delivery>,
    last: Lsn,
}

impl ReplicationSource for PollingSource {
    type Session = PollingSession;

    async fn open(&mut self, _resume: Option<&Resume>) -> Result<(ServerIdentity, PollingSession), ReplicationError> {
        let control = Control::connect(&self.options.url).await.map_err(of_control)?;
        let url = control.url().clone();
        let lock = NameLock::take(control, &self.name, self.leadership.as_ref()).await?;
        let control = Control::connect(&url).await.map_err(of_control)?;
        if let Some(connector) = &self.checked {
            if self.auto_init {
                setup::auto_init(&control, connector, false).await.map_err(of_control)?;
            }
            super::migrate(&control, connector).await?;
        }
        // A table that goes missing from now on has taken rows with it.
        self.auto_init = false;
        if let Some(connector) = &self.checked {
            let catalog = self.reader.lock().await.catalog(control.client()).await.map_err(of_control)?;
            let mut failures = columns::at_start(&control, &catalog, connector).await.map_err(of_control)?;
            if connector.autocreate().is_some() {
                self.options.publish_existing |= catalog.tables.is_empty();
                failures.extend(catalog.unmatched.into_iter().map(|table| CheckFailure::NoTable { table }));
            }
            if !failures.is_empty() {
                return Err(super::of_failures(connector, failures, false));
            }
        }
        // Read first: the server that is identified next is then this one, or the first poll notices.
        let instance = look::instance(&control).await.map_err(of_control)?;
        let mut server = identity::identify(&control).await.map_err(of_control)?;
        server.slot.first_transaction = control.next_transaction().await.map_err(of_control)?;
        let database = identity::database(&control).await.map_err(of_control)?;
        let knows_flush = identity::knows_flush(&control).await.map_err(of_control)?;
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let mut poller = Poller::new(control, self.options.clone(), sender.clone(), knows_flush);
        (poller.reader, poller.timeline, poller.instance) = (Arc::clone(&self.reader), server.timeline, Some(instance));
        if let Some(connector) = self.checked.as_ref().filter(|connector| connector.schedule.table.is_some()) {
            connector.status.set_baseline(Lsn::new(u64::MAX));
        }
        let waiting = Some((poller, lock, sender));
        Ok((server, PollingSession { waiting, database, task: None, events, last: Lsn::ZERO }))
    }

    async fn until_free(&mut self) {
        tokio::time::sleep(BUSY_INTERVAL).await;
    }
}

impl PollingSession {
    fn start(&mut self, resumed: Resumed) {
        let Some((poller, mut lock, failed)) = self.waiting.take() else { return };
        self.task = Some(tokio::spawn(async move {
            let error = tokio::select! {
                error = poller.run(resumed) => error,
                error = lock.lost() => Some(error),
            };
            if let Some(error) = error {
                // Nobody listens any more where this fails.
                let _ = failed.send(Err(error)).await;
            }
        }));
    }
}

impl ReplicationSession for PollingSession {
    fn allow(&mut self, choices: Choices, has_predecessor: bool) {
        if let Some((poller, ..)) = &mut self.waiting {
            (poller.options.choices, poller.options.has_predecessor) = (choices, has_predecessor);
        }
    }

    fn database(&self) -> Option<u32> {
        Some(self.database)
    }

    async fn classify(&mut self, _candidate: Candidate) -> Result<Membership, ReplicationError> {
        Ok(Membership::Outbox)
    }

    async fn lost(&mut self) -> ReplicationError {
        let Some((_, lock, _)) = &mut self.waiting else { return std::future::pending().await };
        lock.lost().await
    }

    fn resume_at(&mut self, progress: &Progress) {
        self.start(Resumed::from(progress));
    }

    async fn next(&mut self) -> Result<ReplicationEvent, ReplicationError> {
        let said = self.events.recv().await;
        let Said { event, .. } =
            said.unwrap_or_else(|| Err(ReplicationError::Lost("the polling task ended unexpectedly".into())))?;
        if let ReplicationEvent::Message(crate::postgres::pgoutput::Message::Commit { end_lsn, .. }) = &event {
            self.last = *end_lsn;
        }
        Ok(event)
    }

    /// The database keeps nothing for us.
    fn confirm(&self, _lsn: Lsn) {}

    fn server_lsn(&self) -> Lsn {
        self.last
    }

    async fn close(mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
            let _ = task.await;
        }
    }
}

impl Drop for PollingSession {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}
