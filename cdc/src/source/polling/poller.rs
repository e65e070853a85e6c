//! The task that looks at the tables and says what it finds as the stream of changes would.
//!
//! Each look is one transaction with one snapshot. What it costs: nothing but a round trip while no transaction has
//! ended in the whole server; else each table is read from end to end, twice if there are new rows, and thrice if some of
//! their transactions are younger than one that is open. No index knows `xmin`, and no other bound is safe (see
//! [`super::window`]): prune the outbox. With `polling.transaction.column` and an index on that column, only new rows
//! are read. A look is never followed by the next one before thrice the time that its reading took.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::Sender;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

use super::look::{Found, Look};
use super::window::AHEAD_MAX;
use super::{Delivery, Options, Resumed, Said};
use crate::memory;
use crate::postgres::pgoutput::Relation;
use crate::postgres::{Control, ControlError};
use crate::source::stored::{TableError, TableReader};
use crate::source::switch::{SWITCHED, SwitchWatch};
use crate::source::{ReplicationError, ReplicationEvent, of_control};
use crate::status::Obstacle;

/// Times that reading took to wait before the next look.
const REST: u32 = 3;
/// A scan may also have been slow because the server was frozen.
const REST_MAX: Duration = Duration::from_secs(30);
const SWITCH_INTERVAL: Duration = Duration::from_secs(5);

/// Looks until the session ends.
pub(crate) struct Poller {
    pub(super) control: Control,
    pub(super) options: Options,
    /// Bounds the bytes of the rows that the connector has not taken yet.
    room: Arc<Semaphore>,
    events: Sender<Delivery>,
    /// Tables as they were last described to the connector.
    pub(super) described: Vec<Relation>,
    pub(crate) reader: Arc<Mutex<TableReader>>,
    /// The server's timeline and [`instance`](super::look::instance) when the session began; unset for a snapshot.
    pub(super) timeline: u32,
    pub(super) instance: Option<String>,
    /// Whether the server says how far its log is written to disk.
    pub(super) knows_flush: bool,
    /// Whether the log has said that polling waits for an open transaction.
    has_said: bool,
    /// Whether the driver has grown its buffer for a large row. Only closing the connection frees that.
    pub(super) has_large_buffer: bool,
}

/// Rows of a window that an earlier session has published.
pub(crate) struct Published {
    pub(crate) rows: u64,
    pub(crate) last_id: Option<Bytes>,
}

/// Why a poller stops.
pub(crate) enum Stopped {
    /// It cannot look.
    Error(ReplicationError),
    /// Nobody listens any more.
    Unheard,
}

impl From<ControlError> for Stopped {
    fn from(error: ControlError) -> Stopped {
        Stopped::Error(of_control(error))
    }
}

impl From<TableError> for Stopped {
    fn from(error: TableError) -> Stopped {
        match error {
            TableError::Control(error) => error.into(),
            TableError::Altered => Stopped::Error(ReplicationError::Lost(error.into())),
            TableError::NotReady(failure) => refused(failure.to_string()),
        }
    }
}

pub(crate) fn of_stopped(stopped: Stopped) -> ReplicationError {
    match stopped {
        Stopped::Error(error) => error,
        Stopped::Unheard => ReplicationError::Lost("the connector stopped reading the snapshot".into()),
    }
}

pub(crate) fn refused(reason: String) -> Stopped {
    Stopped::Error(ReplicationError::Halted(reason))
}

impl Poller {
    /// One that looks through `control` and says to `events` what it finds. `knows_flush`: whether the server can be
    /// asked how far its log is written to disk.
    pub(crate) fn new(control: Control, options: Options, events: Sender<Delivery>, knows_flush: bool) -> Poller {
        let room = Arc::new(Semaphore::new(memory::buffer_bytes()));
        let reader = Arc::new(Mutex::new(TableReader::new(&options.tables, &options.publication)));
        let (described, timeline, instance) = (Vec::new(), 0, None);
        Poller {
            control,
            options,
            room,
            events,
            described,
            reader,
            timeline,
            instance,
            knows_flush,
            has_said: false,
            has_large_buffer: false,
        }
    }

    /// Never ends but for an error; `None` when nobody listens any more.
    pub(crate) async fn run(mut self, resumed: Resumed) -> Option<ReplicationError> {
        match self.windows(resumed).await {
            Ok(never) => match never {},
            Err(Stopped::Error(error)) => Some(error),
            Err(Stopped::Unheard) => None,
        }
    }

    async fn windows(&mut self, resumed: Resumed) -> Result<!, Stopped> {
        let status = self.options.status.clone();
        status.source().begin_poll();
        let (mut seen, mut number, mut tables) = self.resume(resumed).await?;
        let mut last = String::new();
        let (mut switch, mut switch_checked) = (SwitchWatch::default(), Instant::now());
        loop {
            status.source().begin_poll();
            let (mut look, mut scan_time) = (self.look(None).await?, Duration::ZERO);
            // A standby's text does not say which transactions are open: it may be the same although one has committed.
            if look.text != last || look.is_standby {
                self.describe(&mut look).await?;
                self.check_tables(&tables, &seen, &look).await?;
                tables = self.origin(&look).tables;
                // Only the scan counts. Waiting for a lock or for the broker puts no load on the server.
                let began = Instant::now();
                let found = self.find(&seen, &look).await?;
                scan_time = began.elapsed();
                match found {
                    Found::Rows(is_any, after) => {
                        if is_any {
                            self.until_flushed().await?;
                            number = number.max(look.next);
                            let window = self.window(number, seen, after.clone(), &look).await?;
                            self.publish(&window, &look, None).await?;
                            number += 1;
                        }
                        (seen, last, self.has_said) = (after, look.text, false);
                    }
                    Found::TooMany => self.say_that_it_waits(&look),
                }
            }
            self.end_look().await?;
            if std::mem::take(&mut self.has_large_buffer) {
                self.control = Control::connect(self.control.url()).await?;
            }
            if !self.has_said {
                status.source().end_poll();
            }
            if switch_checked.elapsed() >= SWITCH_INTERVAL {
                let is_drained = !self.has_said && !status.flow().has_unpublished;
                if switch.check(&self.control, &self.options.url, &status, is_drained).await? {
                    return Err(Stopped::Error(ReplicationError::Lost(SWITCHED.into())));
                }
                switch_checked = Instant::now();
            }
            tokio::time::sleep(self.options.interval.max(REST_MAX.min(scan_time * REST))).await;
        }
    }

    fn say_that_it_waits(&mut self, look: &Look) {
        self.options.status.source().explain(false, Some(Obstacle::OpenTransaction(look.horizon)));
        if !self.has_said {
            tracing::warn!(
                transaction = look.horizon,
                "polling is waiting for an open transaction: more than {AHEAD_MAX} others have committed since it began. End that transaction (see pg_stat_activity.backend_xid)"
            );
            self.has_said = true;
        }
    }

    /// Hands an event over once there is room for its bytes.
    pub(crate) async fn say(&self, event: ReplicationEvent, bytes: usize) -> Result<(), Stopped> {
        let room = u32::try_from(bytes.min(memory::buffer_bytes())).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.room).acquire_many_owned(room).await.map_err(|_| Stopped::Unheard)?;
        self.events.send(Ok(Said { event, _room: room })).await.map_err(|_| Stopped::Unheard)
    }
}
