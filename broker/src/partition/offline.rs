//! A partition whose log cannot be used: others are served, and whoever asks for this one hears why not.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::{AppendError, Partition, PartitionCheckpoint, PartitionShared, State};
use crate::storage::disk::is_out_of_space;
use crate::storage::log::{Log, LogError, Opening};

/// Why a partition is neither read nor written, and what its checkpoints said.
pub(super) struct Unreadable {
    pub(super) reason: String,
    pub(super) checkpoint: PartitionCheckpoint,
    /// How to open the log again, if only a full disk prevented that.
    retry: Option<Box<Opening>>,
}

impl Partition {
    /// A partition whose log could not be opened.
    pub(crate) fn offline(
        topic: Arc<str>,
        index: i32,
        internal: bool,
        log: Log,
        failure: (&LogError, Opening),
        shared: Arc<PartitionShared>,
    ) -> Self {
        let (error, opening) = failure;
        tracing::error!(%topic, partition = index, %error, source = ?std::error::Error::source(error), "partition is offline");
        let log_start_offset = Some(opening.log_start_offset).filter(|start| *start > 0);
        let checkpoint = PartitionCheckpoint {
            recovery_point: opening.recovery_point,
            log_start_offset,
            cleaned_to: opening.cleaned_to,
        };
        let partition = Self::new(topic, index, internal, log, shared);
        {
            let mut state = partition.state.lock();
            // A replica is opened again by the next term, which finds out how much of it is committed.
            let is_retried = is_out_of_space(error) && state.replica.is_none();
            let (reason, retry) = (pillion_trace_context::causes::text(error), is_retried.then(|| Box::new(opening)));
            state.closed = Some(AppendError::Unreadable(reason.as_str().into()));
            state.unreadable = Some(Unreadable { reason, checkpoint, retry });
        }
        partition
    }

    /// Whether a full disk prevented the log's recovery at start.
    pub(crate) fn awaits_space(&self) -> bool {
        self.state.lock().unreadable.as_ref().is_some_and(|unreadable| unreadable.retry.is_some())
    }

    /// Repeats a recovery that a full disk prevented. The caller keeps the topic from being deleted or changed. Blocks.
    pub(crate) fn reopen(&self) {
        let (closed, opening) = {
            let mut state = self.state.lock();
            let Some(opening) = state.unreadable.as_mut().and_then(|unreadable| unreadable.retry.take()) else {
                return;
            };
            // Part of the first recovery may have been done, so the files are not as a clean stop left them.
            (state.log.unopened(), Opening { clean: false, ..*opening })
        };
        let opened = closed.recover(opening).and_then(|log| {
            let synced = self.shared.disk().sync_all(log.directory().parent().unwrap_or(log.directory()));
            synced.map_err(|source| LogError::Io { path: log.directory().to_owned(), source }).map(|()| log)
        });
        let mut state = self.state.lock();
        match opened {
            Ok(log) => {
                state.high_watermark = log.end();
                state.sync.confirm(log.end());
                (state.log, state.closed, state.unreadable) = (log, None, None);
                self.shared.memory.recharge(&mut state);
                tracing::info!(topic = %self.topic, partition = self.index, "partition is online again");
            }
            Err(error) if is_out_of_space(&error) => {
                state.unreadable.iter_mut().for_each(|unreadable| unreadable.retry = Some(Box::new(opening)));
            }
            Err(error) => {
                tracing::error!(topic = %self.topic, partition = self.index, reason = pillion_trace_context::causes::text(&error), "partition stays offline");
            }
        }
    }

    /// Ends service: what is on disk is not what is known of it any more, and a restart finds out what is.
    pub(super) fn go_offline(&self, reason: &str) {
        let state = self.state.lock();
        let checkpoint = state.checkpoint();
        self.go_offline_with(state, reason, checkpoint);
    }

    /// As [`Partition::go_offline`]. The checkpoint files keep `checkpoint`.
    pub(super) fn go_offline_with(
        &self,
        mut state: MutexGuard<'_, State>,
        reason: &str,
        checkpoint: PartitionCheckpoint,
    ) {
        tracing::error!(topic = %self.topic, partition = self.index, reason, "partition is offline. Check the disk, then restart the broker");
        if state.closed.is_some() {
            return;
        }
        state.unreadable = Some(Unreadable { reason: reason.to_owned(), checkpoint, retry: None });
        let ready = state.end(AppendError::Unreadable(reason.into()), &self.shared.dirty);
        drop(state);
        ready.run();
    }

    /// Whether it is neither read nor written.
    pub(crate) fn is_offline(&self) -> bool {
        self.state.lock().unreadable.is_some()
    }
}
