//! Applies one session's updates to the local logs, and opens and closes logs as the catalogue changes.

use std::collections::HashSet;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pillion_trace_context::causes;
use pillion_wire::Records;

use super::reports::Reports;
use super::{FetchEvent, Shared};
use crate::metadata::catalogue::{Topic, TopicsSnapshot};
use crate::partition::{AppendError, FetchPosition, LogKey, ReplicaError, ReplicaLog, SyncGroup};
use crate::replication::messages::{CATALOGUE, Report, Update, log_name};
use crate::storage::disk::is_out_of_space;

/// The appends of one message that may run on the event loop.
const INLINE_APPENDS_MAX: usize = 16;
/// The logs that are truncated at once. Each takes several syncs, and a new leader waits for them all.
const TRUNCATING_THREADS: usize = 16;
/// The time after a log's failure until a new session tries it again.
const RETRY_DELAY: Duration = Duration::from_secs(5);

pub(super) struct Copier {
    shared: Arc<Shared>,
    reports: Arc<Reports>,
    /// The topics whose partitions are open. There are none until the catalogue has matched the leader's.
    topics: Arc<TopicsSnapshot>,
    has_catalogue_news: bool,
    /// The logs whose new start must be written to the checkpoint files.
    moved_starts: Vec<LogKey>,
    /// Whether a log has been shortened, which may move its start too.
    has_rewound: bool,
    /// These stay closed for the rest of the session, because batches that follow the lost ones may be on their way.
    failed: HashSet<LogKey>,
    retry_at: Option<Instant>,
}

impl Copier {
    /// Opens the catalogue.
    pub(super) fn new(shared: Arc<Shared>, reports: Arc<Reports>) -> Self {
        let (topics, moved_starts, failed) = Default::default();
        let copier = Self {
            shared,
            reports,
            topics,
            has_catalogue_news: false,
            has_rewound: false,
            moved_starts,
            failed,
            retry_at: None,
        };
        copier.report(CATALOGUE, Report::Open);
        copier
    }

    pub(super) fn is_retry_due(&self) -> bool {
        self.retry_at.is_some_and(|at| Instant::now() >= at)
    }

    /// Whether [`Copier::apply`] must run on a blocking thread. Otherwise it costs as much as a produce request.
    pub(super) fn may_block(&self, updates: &[(LogKey, Update)]) -> bool {
        let mut appends = 0;
        updates.iter().any(|&((topic_id, index), ref update)| match update {
            _ if (topic_id, index) == CATALOGUE => true,
            Update::Batches { records, .. } if records.length() == 0 => false,
            Update::Batches { offset, records, cleaned_offset, .. } => {
                appends += 1;
                let partition = self.topics.by_id(&topic_id).and_then(|topic| topic.partition(index));
                appends > INLINE_APPENDS_MAX
                    || partition.is_some_and(|partition| partition.may_wait(records.length()))
                    || offset < cleaned_offset
            }
            _ => true,
        })
    }

    pub(super) fn apply(&mut self, mut updates: Vec<(LogKey, Update)>) {
        let is_truncation =
            |(key, update): &mut (LogKey, Update)| *key != CATALOGUE && matches!(update, Update::Truncate { .. });
        self.has_rewound |= updates.iter().any(|(_, update)| !matches!(update, Update::Batches { .. }));
        // No update of a log follows its truncation until this member has opened it again.
        let truncations: Vec<_> = updates.extract_if(.., is_truncation).collect();
        let mut one_sync = None;
        for (key, update) in updates {
            let Some(log) = self.open_log(key) else { continue };
            // A group holds syncs back, so it must not be open while this thread waits for one.
            let is_append = key != CATALOGUE && matches!(update, Update::Batches { .. });
            one_sync = one_sync.filter(|_| is_append).or_else(|| is_append.then(SyncGroup::open));
            let applied = self.apply_one(key, log, update);
            self.check(key, applied);
        }
        drop(one_sync);
        if !truncations.is_empty() {
            self.truncate_all(&truncations).into_iter().for_each(|(key, truncated)| self.check(key, truncated));
        }
    }

    fn open_log(&self, key: LogKey) -> Option<Arc<dyn ReplicaLog>> {
        self.log(key).filter(|_| !self.failed.contains(&key) && !self.shared.stopping.is_cancelled())
    }

    fn check(&mut self, key: LogKey, applied: Result<(), ReplicaError>) {
        match applied {
            Ok(()) | Err(ReplicaError::Local(AppendError::Deleted)) => {}
            Err(error @ ReplicaError::BelowHighWatermark { .. }) => {
                self.shared.stopping.cancel();
                (self.shared.events)(FetchEvent::Diverged(self.shared.describe(key, &error)));
            }
            Err(ReplicaError::Invalid(error)) => {
                let error = self.shared.describe(key, &error);
                tracing::error!(error, "the leader sent invalid batches. Run `pillion log verify` on the leader");
                self.give_up(key);
            }
            Err(ReplicaError::Local(error)) => self.fail(key, &error),
        }
    }

    /// Truncates logs in parallel, so that their syncs overlap. Blocks.
    fn truncate_all(&self, truncations: &[(LogKey, Update)]) -> Vec<(LogKey, Result<(), ReplicaError>)> {
        let (next, results) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
        let truncate_some = || {
            while let Some((key, update)) = truncations.get(next.fetch_add(1, Ordering::Relaxed)) {
                if let (Some(log), &Update::Truncate { epoch, end_offset }) = (self.open_log(*key), update) {
                    let truncated = self.truncate(*key, log, epoch, end_offset);
                    results.lock().push((*key, truncated));
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..TRUNCATING_THREADS.min(truncations.len()) {
                let _ = std::thread::Builder::new().name("log-truncate".to_owned()).spawn_scoped(scope, truncate_some);
            }
            truncate_some();
        });
        results.into_inner()
    }

    fn truncate(&self, key: LogKey, log: Arc<dyn ReplicaLog>, epoch: i32, end_offset: i64) -> Result<(), ReplicaError> {
        self.reports.invalidate(key);
        let is_unclean = self.is_before_unclean_election(&*log)?;
        if is_unclean || self.shared.options.keeps_discarded {
            log.keep_tail(epoch, end_offset, is_unclean);
        }
        log.truncate(epoch, end_offset, is_unclean, &|| self.write_checkpoints())?;
        self.report(key, Report::Open);
        Ok(())
    }

    fn is_before_unclean_election(&self, log: &dyn ReplicaLog) -> Result<bool, AppendError> {
        Ok(Some(log.positions()?.latest_epoch) < self.shared.options.unclean_epoch)
    }

    fn write_checkpoints(&self) -> std::io::Result<()> {
        self.shared.broker.write_checkpoints().map_err(std::io::Error::other)
    }

    fn apply_one(&mut self, key: LogKey, log: Arc<dyn ReplicaLog>, update: Update) -> Result<(), ReplicaError> {
        match update {
            Update::Batches { offset, records, high_watermark, log_start_offset, cleaned_offset } => {
                let mut appended = Ok(0);
                if let Records::Bytes(bytes) = records
                    && !bytes.is_empty()
                {
                    // Gaps are allowed in compacted logs, so the append would not notice missing batches.
                    if log.positions()?.log_end_offset != offset {
                        self.give_up(key);
                        return Ok(());
                    }
                    appended = Arc::clone(&log).append_copies(&bytes, cleaned_offset);
                    if appended.is_ok() {
                        self.shared.copied_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                    }
                    if appended.is_ok() && key != CATALOGUE {
                        self.report(key, Report::Synced);
                    }
                }
                if cleaned_offset > 0 {
                    log.follow_compaction(cleaned_offset);
                }
                // Also after a failed append: a new log start frees a full disk.
                if log.adopt(high_watermark, log_start_offset) {
                    self.moved_starts.push(key);
                }
                self.has_catalogue_news |= key == CATALOGUE;
                appended.map(drop)
            }
            Update::Truncate { epoch, end_offset } => self.truncate(key, log, epoch, end_offset),
            Update::Restart { log_start_offset } => {
                self.reports.invalidate(key);
                if self.is_before_unclean_election(&*log)? {
                    log.keep_tail(-1, 0, true);
                }
                log.restart_at(log_start_offset, &|| self.write_checkpoints())?;
                self.report(key, Report::Open);
                Ok(())
            }
        }
    }

    pub(super) fn has_follow_up(&self) -> bool {
        self.has_catalogue_news || self.has_rewound || !self.moved_starts.is_empty()
    }

    /// Makes new log starts durable, and applies the catalogue's committed changes. Blocks.
    pub(super) fn follow_up(&mut self) {
        let moved = std::mem::take(&mut self.moved_starts);
        let is_due = std::mem::take(&mut self.has_rewound) || !moved.is_empty();
        let written = if is_due { self.shared.broker.write_checkpoints() } else { Ok(()) };
        for key in moved {
            match &written {
                Ok(()) => self.report(key, Report::Synced),
                Err(error) => self.fail(key, error),
            }
        }
        if std::mem::take(&mut self.has_catalogue_news) {
            // Until a new copy is applied, the old entries are in effect, and this member must not become in sync.
            match self.shared.broker.apply_committed_catalogue() {
                Ok(()) => self.report(CATALOGUE, Report::Synced),
                Err(error) => self.fail(CATALOGUE, &error),
            }
            self.follow_topics();
        }
    }

    /// Opens new partitions and closes deleted ones. Both snapshots are in the order of names.
    fn follow_topics(&mut self) {
        let before = std::mem::replace(&mut self.topics, self.shared.broker.topics.snapshot());
        if before.version() == self.topics.version() {
            return;
        }
        let keys = |topic: &Topic| {
            let id = topic.id;
            (0..topic.partitions.len() as i32).map(move |index| (id, index))
        };
        let close = |topic: &Arc<Topic>| keys(topic).for_each(|key| self.close(key));
        // After an unclean election, a topic may have been replaced by an empty one with the same id.
        let is_same = |old: &Topic, new: &Topic| old.partition(0).map(Arc::as_ptr) == new.partition(0).map(Arc::as_ptr);
        let mut before = before.all().peekable();
        for topic in self.topics.all() {
            while let Some(deleted) = before.next_if(|old| !is_same(old, topic) && old.name <= topic.name) {
                close(deleted);
            }
            let open = before.next_if(|old| is_same(old, topic)).map_or(0, |old| old.partitions.len());
            keys(topic).skip(open).for_each(|key| self.report(key, Report::Open));
        }
        before.for_each(close);
    }

    /// Reports the log's present end, once that is synced.
    fn report(&self, key: LogKey, kind: fn(FetchPosition) -> Report) {
        let Some(log) = self.log(key) else { return };
        let (generation, reports) = (self.reports.generation(key), Arc::clone(&self.reports));
        let position = match log.positions() {
            Ok(log) => FetchPosition {
                offset: log.log_end_offset,
                last_epoch: log.latest_epoch,
                log_start_offset: log.log_start_offset,
            },
            Err(error) => return self.shared.report_offline(key, &error),
        };
        // The log keeps the completion, which therefore must not keep the broker.
        let shared = Arc::downgrade(&self.shared);
        let completion = move |synced: Result<(), AppendError>| match synced {
            Ok(()) => reports.add(key, generation, kind(position)),
            Err(error) => shared.upgrade().into_iter().for_each(|shared| shared.report_offline(key, &error)),
        };
        log.when_synced(position.offset, Box::new(completion));
    }

    fn fail(&mut self, key: LogKey, error: &(dyn Error + 'static)) {
        // The member learns of a full disk from its reserve, and the catalogue must still be copied.
        let is_full = is_out_of_space(error) || matches!(error.downcast_ref(), Some(AppendError::OutOfSpace));
        if !is_full || self.shared.broker.partitions.space.reserve().is_none() {
            self.shared.report_failure(key, error);
        }
        self.give_up(key);
    }

    fn give_up(&mut self, key: LogKey) {
        self.close(key);
        self.failed.insert(key);
        self.retry_at.get_or_insert(Instant::now() + RETRY_DELAY);
    }

    fn close(&self, key: LogKey) {
        self.reports.add(key, self.reports.generation(key), Report::Close);
    }

    fn log(&self, (topic_id, partition): LogKey) -> Option<Arc<dyn ReplicaLog>> {
        self.shared.broker.replica_log(topic_id, partition)
    }
}

impl Shared {
    fn report_offline(&self, key: LogKey, error: &AppendError) {
        if !matches!(error, AppendError::Deleted) {
            self.report_failure(key, error);
        }
    }

    fn report_failure(&self, key: LogKey, error: &(dyn Error + 'static)) {
        let error = self.describe(key, error);
        if self.warnings.is_due() {
            tracing::error!(error, "cannot copy a log from the leader");
        }
        (self.events)(FetchEvent::LogFailed(error));
    }

    fn describe(&self, key: LogKey, error: &(dyn Error + 'static)) -> String {
        format!("{}: {}", log_name(&self.broker, key), causes::text(error))
    }
}
