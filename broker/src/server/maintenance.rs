//! The threads that look after logs: one for checkpoints, retention and late syncs, one for compaction.
//!
//! Nothing waits for them; an error is logged, and the next round tries again.

mod compaction;
mod expiry;
pub(super) mod holds;
pub(super) mod verification;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use pillion_trace_context::clock::now_ms;

use crate::partition::{Partition, Reserve, Signal};
use crate::state::BrokerState;

/// How often `flush.ms` is looked after, while any topic has it.
const FLUSH_CHECK: Duration = Duration::from_millis(250);
/// A wall clock that moved so much against the monotonic one is not believed for one round: nothing is deleted by it.
const JUMP_MS_MAX: i64 = 60 * 60 * 1000;
/// The least time between two checkpoints for closed segments' sake: small ones are closed all the time.
const CLOSED_PAUSE: Duration = Duration::from_secs(1);
/// The interval of the rounds that free disk space and producer state while either is running out.
const RELIEF_PAUSE: Duration = Duration::from_secs(1);

/// The threads, which end with this.
pub(crate) struct Maintenance {
    signal: Arc<Signal>,
    threads: Vec<JoinHandle<()>>,
}

impl Maintenance {
    /// Starts the threads.
    pub(crate) fn start(broker: &Arc<BrokerState>) -> Self {
        let signal = Arc::clone(&broker.partitions.maintenance);
        let mut threads = Vec::new();
        let mut spawn = |name: &str, run: Box<dyn FnOnce() + Send>| match std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(run)
        {
            Ok(thread) => threads.push(thread),
            Err(error) => {
                tracing::error!(%error, thread = name, "cannot start a log maintenance thread, so the logs will keep growing")
            }
        };
        let (rounds, for_rounds) = (Rounds::new(Arc::clone(broker)), Arc::clone(&signal));
        spawn("log-maintenance", Box::new(move || rounds.run(&for_rounds)));
        if broker.config.log.cleaner_enabled && !broker.config.deletes_nothing {
            let (broker, for_cleaner) = (Arc::clone(broker), Arc::clone(&signal));
            spawn("log-cleaner", Box::new(move || compaction::run(&broker, &for_cleaner)));
        }
        Self { signal, threads }
    }

    /// Ends the threads. Blocks.
    pub(crate) fn stop(mut self) {
        self.end();
    }

    fn end(&mut self) {
        self.signal.stop();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("log maintenance panicked");
            }
        }
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        self.end();
    }
}

/// When what is due next.
struct Rounds {
    broker: Arc<BrokerState>,
    checkpoint: Instant,
    retention: Instant,
    /// When `flush.ms` is checked next; `None` while no topic has it.
    flush: Option<Instant>,
    /// When disk space and producer state are freed next; `None` while neither is running out.
    relief: Option<Instant>,
    /// When closed segments are to be written down, where there are any.
    closed: Option<Instant>,
    /// When that was last done.
    closed_written: Option<Instant>,
    /// Monotonic and wall time of the last retention.
    last: (Instant, i64),
    started_ms: i64,
    recent_positions: holds::RecentPositions,
}

impl Rounds {
    fn new(broker: Arc<BrokerState>) -> Self {
        let now = Instant::now();
        let log = &broker.config.log;
        let (checkpoint, retention) = (now + log.offset_checkpoint_interval, now + log.retention_check_interval);
        Self {
            checkpoint,
            retention,
            flush: Some(now + FLUSH_CHECK),
            relief: Some(now + RELIEF_PAUSE),
            closed: None,
            closed_written: None,
            last: (now, now_ms()),
            started_ms: now_ms(),
            recent_positions: holds::RecentPositions::default(),
            broker,
        }
    }

    fn run(mut self, signal: &Signal) {
        loop {
            let optional = [self.flush, self.closed, self.relief].into_iter().flatten();
            let next = optional.fold(self.checkpoint.min(self.retention), Instant::min);
            let Some(news) = signal.wait_for_news(next) else { return };
            // News only sets a time, so that no request causes a pass over all topics.
            let now = Instant::now();
            if news.segment_closed {
                self.closed.get_or_insert(self.closed_written.map_or(now, |written| now.max(written + CLOSED_PAUSE)));
            }
            if news.topics_changed {
                self.flush.get_or_insert(now + FLUSH_CHECK);
            }
            if news.resources_low {
                self.relief.get_or_insert(now + RELIEF_PAUSE);
            }
            if self.closed.is_some_and(|closed| now >= closed) {
                (self.closed, self.closed_written) = (None, Some(now));
                self.write_closed();
            }
            if self.flush.is_some_and(|flush| now >= flush) {
                self.flush = self.flush().then_some(now + FLUSH_CHECK);
            }
            if self.relief.is_some_and(|relief| now >= relief) {
                self.relief = self.relieve().then(|| Instant::now() + RELIEF_PAUSE);
            }
            if now >= self.retention {
                self.retention = now + self.broker.config.log.retention_check_interval;
                self.retain();
            }
            if now >= self.checkpoint {
                self.checkpoint = now + self.broker.config.log.offset_checkpoint_interval;
                self.write_checkpoints();
            }
        }
    }

    /// Queues the syncs that `flush.ms` asks for; returns whether any topic has that setting.
    fn flush(&self) -> bool {
        let (now_ms, mut has_any) = (now_ms(), false);
        for topic in self.broker.topics.snapshot().all().filter(|topic| topic.config.flush_ms() < i64::MAX) {
            topic.partitions.iter().for_each(|partition| partition.flush_when_due(now_ms));
            has_any = true;
        }
        has_any
    }

    /// Frees producer state and disk space, and resumes what a full disk has stopped; returns whether the disk needs
    /// another round.
    fn relieve(&mut self) -> bool {
        let broker = Arc::clone(&self.broker);
        let (shared, topics) = (&broker.partitions, broker.topics.snapshot());
        let partitions = || topics.all().flat_map(|topic| &topic.partitions);
        if shared.memory.wants_eviction() {
            partitions().for_each(|partition| partition.evict_idle_producers(now_ms()));
        }
        if shared.space.is_low(shared.disk()) {
            if shared.cuts.held().is_some() {
                // Segments that waited for a backup now take precedence over it.
                self.write_closed();
            }
            if !broker.config.given.contains("log.retention.check.interval.ms") {
                self.retain();
            }
            for partition in partitions().take_while(|_| !self.is_stopping()) {
                if let Err(error) = partition.free_space(now_ms()) {
                    tracing::debug!(topic = %partition.topic(), partition = partition.index(), %error, "cannot roll a segment");
                }
            }
        }
        if let Err(error) = broker.complete_start() {
            tracing::debug!(%error, "cannot complete the deferred startup writes yet");
        }
        if let Some(reserve) = shared.space.reserve() {
            reserve.probe();
        }
        let has_failed = || shared.space.reserve().is_some_and(Reserve::has_failed);
        for partition in partitions().filter(|partition| partition.awaits_space()).take_while(|_| !has_failed()) {
            let _topics_stay = broker.hold_changes();
            if !partition.is_deleted() {
                partition.reopen();
            }
        }
        has_failed() || shared.space.start_is_pending() || shared.space.is_low(shared.disk())
    }

    fn is_stopping(&self) -> bool {
        self.broker.partitions.maintenance.stopping().load(Ordering::Relaxed)
    }

    /// Writes down that closed segments are on disk: a start takes damage in them for damage then, and not for the end
    /// of the log.
    fn write_closed(&self) {
        // Deleting an active segment may have had to wait for the sync of its roll.
        let mut deletable = Vec::new();
        for topic in self.broker.topics.snapshot().all() {
            deletable.extend(topic.partitions.iter().filter(|partition| partition.has_segments_below_start()).cloned());
            for partition in topic.partitions.iter().filter(|partition| partition.has_closed_unwritten()) {
                if let Err(error) = partition.write_checkpoint() {
                    tracing::warn!(topic = %topic.name, partition = partition.index(), %error, "cannot write a checkpoint");
                }
            }
        }
        match self.broker.write_checkpoints() {
            Ok(()) => self.remove_segments(deletable.iter(), now_ms()),
            Err(error) => tracing::warn!(%error, "cannot write the checkpoint files"),
        }
    }

    fn write_checkpoints(&self) {
        if let Some(Err(error)) = self.broker.partitions.space.reserve().map(Reserve::refill) {
            tracing::warn!(%error, "cannot reserve space for a full disk");
        }
        if let Some(journal) = &self.broker.partitions.journal {
            journal.maintain();
        }
        // An idle broker notices here that something else has filled the disk.
        self.broker.partitions.space.is_low(self.broker.partitions.disk());
        let expiration_ms = self.broker.settings.in_force().config().log.producer_id_expiration.as_millis() as i64;
        for topic in self.broker.topics.snapshot().all() {
            for partition in &topic.partitions {
                partition.expire(now_ms(), expiration_ms);
                if let Err(error) = partition.write_checkpoint() {
                    tracing::warn!(topic = %topic.name, partition = partition.index(), %error, "cannot write a checkpoint");
                }
            }
        }
        if let Err(error) = self.broker.write_checkpoints() {
            tracing::warn!(%error, "cannot write the checkpoint files");
        }
    }

    fn retain(&mut self) {
        let (now, now_ms) = (Instant::now(), now_ms());
        let elapsed_ms = now.duration_since(self.last.0).as_millis() as i64;
        let jumped = (now_ms - self.last.1 - elapsed_ms).abs() > JUMP_MS_MAX;
        self.last = (now, now_ms);
        if jumped {
            tracing::warn!("the wall clock jumped, so this retention check is skipped");
            return;
        }
        let topics = self.broker.topics.snapshot();
        let moved = !self.broker.config.deletes_nothing
            && expiry::apply_retention(&self.broker, &topics, &mut self.recent_positions, self.started_ms, now_ms);
        // What is to go must not come back: the logs' new starts are on disk before a segment goes.
        if moved && let Err(error) = self.broker.write_checkpoints() {
            tracing::warn!(%error, "cannot write the log start offset checkpoint, so no segments are deleted");
            return;
        }
        self.remove_segments(topics.all().flat_map(|topic| &topic.partitions), now_ms);
    }

    fn remove_segments<'a>(&self, partitions: impl Iterator<Item = &'a Arc<Partition>>, now_ms: i64) {
        for partition in partitions.take_while(|_| !self.is_stopping()) {
            let (topic, index) = (partition.topic(), partition.index());
            match partition.remove_segments(now_ms) {
                Ok(0) => {}
                Ok(segments) => tracing::info!(%topic, partition = index, segments, "deleted old segments"),
                Err(error) => tracing::warn!(%topic, partition = index, %error, "cannot delete old segments"),
            }
        }
    }
}
