//! The snapshots of a session: connects the state machine in [`crate::capture::snapshot`] to a task that reads chunks,
//! and reports their progress.

mod detector;
mod query;
mod reader;
mod room;
pub(crate) mod sweep;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use pillion_client::Client;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::ReplicationError;
pub(crate) use crate::capture::snapshot::{Chunk, NO_KEY};
use crate::capture::snapshot::{Notice, REQUEST_PREFIX, Request, Snapshotter, State};
use crate::catalog::CapturedTable;
use crate::handle::Connector;
use crate::postgres::{Lsn, PostgresUrl};
use crate::status::{StaleState, Staleness, TableSnapshotState};
use detector::Detector;
use reader::{Order, Outcome, START, WATERMARK_PREFIX};
pub(crate) use reader::{Reader, emit_statement};

/// Dropping it ends the reading task and closes its connection.
pub(crate) struct Snapshots {
    connector: Connector,
    snapshotter: Snapshotter,
    detector: Detector,
    client: Option<Client>,
    started: Instant,
    /// The start of this session's watermarks, which end with the read's id.
    nonce: String,
    reads: mpsc::Sender<Order>,
    outcomes: mpsc::Receiver<Outcome>,
    /// The read that the task is working on.
    reading: Option<u64>,
    _task: JoinSet<()>,
}

impl Snapshots {
    /// `state` is from the progress record. `is_taken_over`: another connector has snapshotted the current tables.
    pub(crate) fn start(
        connector: &Connector,
        url: &PostgresUrl,
        client: Option<Client>,
        state: Option<&str>,
        is_taken_over: bool,
    ) -> Result<Snapshots, ReplicationError> {
        let unreadable =
            "the snapshot state in the progress record cannot be read. If a newer pillion wrote it, run that one";
        let stored = state.map(|text| State::decode(text).ok_or_else(|| ReplicationError::Halted(unreadable.into())));
        let (stored, options) = (stored.transpose()?, &connector.capture.snapshot);
        let is_taken_over = is_taken_over && stored.is_none();
        if is_taken_over && options.reads_tables() {
            tracing::info!(
                "the slot was taken over, so existing rows are not published. Use `pillion cdc snapshot TABLE` if the previous connector had not finished its snapshot"
            );
        }
        let snapshotter =
            Snapshotter::new(options, stored.unwrap_or_else(State::new).for_topics(&connector.capture), is_taken_over);
        let nonce = format!("{:032x}:", rand::random::<u128>());
        let ((reads, orders), (results, outcomes)) = (mpsc::channel(1), mpsc::channel(2));
        let (mut task, reading) = (JoinSet::new(), None);
        task.spawn(Reader::new(connector, url, options.chunk_rows_max).run(nonce.clone(), orders, results));
        let (detector, connector, started) = (Detector::new(connector, url), connector.clone(), Instant::now());
        Ok(Snapshots {
            connector,
            snapshotter,
            detector,
            client,
            started,
            nonce,
            reads,
            outcomes,
            reading,
            _task: task,
        })
    }

    pub(crate) fn snapshotter(&self) -> &Snapshotter {
        &self.snapshotter
    }

    /// Changes the state machine, and reports the result.
    pub(crate) fn update<T>(&mut self, change: impl FnOnce(&mut Snapshotter) -> T) -> T {
        let result = change(&mut self.snapshotter);
        self.report();
        result
    }

    /// See [`Snapshotter::set_tables`].
    pub(crate) fn set_tables(&mut self, tables: &[CapturedTable], used: &BTreeSet<u32>) {
        for table in self.snapshotter.set_tables(tables, used) {
            self.detector.check(table, &mut self.snapshotter);
        }
        self.report();
    }

    /// The last list of tables reflects every transaction before `horizon`.
    pub(crate) fn set_horizon(&mut self, horizon: u32) {
        if !self.detector.has_doubts() {
            self.snapshotter.set_horizon(horizon);
        }
    }

    /// Whether logical messages with this prefix are for [`message`](Self::message).
    pub(crate) fn is_own_prefix(prefix: &str) -> bool {
        prefix == WATERMARK_PREFIX || prefix == REQUEST_PREFIX
    }

    /// Starts the next read, and waits for one event. It is cancel safe, and never returns while there is no work.
    pub(crate) async fn step(&mut self) {
        self.start_read();
        let retry_at = self.snapshotter.retry_at().filter(|_| self.reading.is_none());
        let (started, horizon) = (self.started, self.snapshotter.state().horizon());
        tokio::select! {
            Some(outcome) = self.outcomes.recv() => self.take(outcome),
            Some(finding) = self.detector.next(horizon) => self.detector.take(finding, &mut self.snapshotter),
            () = async { tokio::time::sleep_until(started + retry_at.unwrap_or(Duration::ZERO)).await }, if retry_at.is_some() => {}
            else => std::future::pending().await,
        }
        self.report();
    }

    /// Takes a transactional message that the progress does not cover yet. A watermark may yield a chunk, which has to be
    /// committed whole, and together with the new state.
    pub(crate) fn message(&mut self, prefix: &str, content: &[u8], lsn: Lsn) -> Option<Chunk> {
        let chunk = match prefix {
            WATERMARK_PREFIX => self.watermark(content, lsn),
            REQUEST_PREFIX => {
                self.request(content);
                None
            }
            _ => None,
        };
        self.report();
        chunk
    }

    fn watermark(&mut self, content: &[u8], lsn: Lsn) -> Option<Chunk> {
        let content = std::str::from_utf8(content.strip_prefix(self.nonce.as_bytes())?).ok()?;
        if let Some(id) = content.strip_prefix(START) {
            self.snapshotter.started(id.parse().ok()?, lsn);
            return None;
        }
        let id = content.parse().ok()?;
        // The task sends the rows before it commits their watermark.
        while let Ok(outcome) = self.outcomes.try_recv() {
            self.take(outcome);
        }
        let chunk = self.snapshotter.watermark(id)?;
        if !chunk.is_large {
            self.start_read();
        }
        Some(chunk)
    }

    fn request(&mut self, content: &[u8]) {
        let (table, result) = match Request::decode(content) {
            Ok(request) if request.slot != self.connector.slot => return,
            Ok(request) => (request.table.chars().take(200).collect(), self.snapshotter.request(request)),
            Err(reason) => (String::new(), Err(reason)),
        };
        let table = table.escape_debug();
        match result {
            Ok(()) => tracing::info!(%table, "snapshot request received"),
            Err(reason) => tracing::warn!(%table, "snapshot request ignored: {reason}"),
        }
    }

    fn start_read(&mut self) {
        self.snapshotter.set_time(self.started.elapsed());
        if self.reading.is_none()
            && let Ok(permit) = self.reads.try_reserve()
            && let Some(read) = self.snapshotter.next_read(self.started.elapsed())
        {
            self.reading = Some(read.id);
            let layout = if read.needs_room { self.detector.layout(&read.table) } else { None };
            permit.send((
                read,
                self.client.as_ref().zip(layout).map(|(client, layout)| room::Room::new(client, &layout)),
            ));
        }
    }

    fn take(&mut self, (id, result): Outcome) {
        self.reading.take_if(|reading| *reading == id);
        match result {
            Ok(rows) => self.snapshotter.read(id, rows),
            Err(failure) => self.snapshotter.failed(id, failure, self.started.elapsed()),
        }
    }

    fn report(&mut self) {
        for (table, notice) in self.snapshotter.take_notices() {
            let counters = self.connector.status.table(&table, &self.connector.capture.topic(&table));
            match notice {
                Notice::Queued => counters.set_snapshot_state(TableSnapshotState::Pending),
                Notice::NoKey => {
                    tracing::warn!(%table, "the table's existing rows are not published: {NO_KEY}");
                    counters.set_snapshot_state(TableSnapshotState::Skipped);
                }
                Notice::Published { rows, rows_estimated, is_first, is_complete } => {
                    if is_first {
                        tracing::info!(%table, rows_estimated, "snapshot started");
                    }
                    if is_complete {
                        tracing::info!(%table, rows, "snapshot completed");
                    }
                    let state = if is_complete { TableSnapshotState::Completed } else { TableSnapshotState::Running };
                    counters.set_snapshot(state, rows, rows_estimated);
                }
                Notice::Restarted(reason) => tracing::warn!(%table, "the snapshot starts over: {reason}"),
                Notice::Stopped(reason) => {
                    tracing::warn!(%table, "the snapshot was not completed: {reason}");
                    counters.set_snapshot_state(TableSnapshotState::Stopped);
                }
                Notice::Stale(stale) => match (counters.set_stale(stale.clone()), stale) {
                    (previous, stale) if previous == stale => {}
                    (_, Some(Staleness { state: StaleState::Resynchronizing, reason })) => {
                        tracing::warn!(%table, "the table is being resynchronized: {reason}")
                    }
                    (_, Some(Staleness { reason, .. })) => {
                        tracing::warn!(%table, "the table's records may differ from its rows: {reason}")
                    }
                    (_, None) => tracing::info!(%table, "the table is no longer stale"),
                },
                Notice::Blocked(reason) => {
                    tracing::warn!(%table, "the snapshot is blocked and will be retried: {reason}");
                    counters.set_snapshot_state(TableSnapshotState::Blocked);
                }
            }
        }
    }
}
