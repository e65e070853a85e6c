//! A follower's fetcher: it keeps a fetch session with one leader, and reports when that leader is lost.

mod copier;
mod reports;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::connection::{Connection, FrameReader, FrameWriter};
use super::messages::{self, BULK_BYTES, FETCH, LOGS_MAX};
use super::{Endpoint, PeerError};
use crate::accounting::WarningRate;
use crate::state::BrokerState;
use copier::Copier;
use reports::Reports;

/// The delay between attempts to connect. It grows with the time since the last session, within these bounds.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(5);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(250);
/// The shortest time between two [`FetchEvent::Contact`], as a fraction of the session timeout.
const CONTACTS_PER_TIMEOUT: u32 = 16;
/// How often the memory of large frames is freed.
const SHRINK_INTERVAL: Duration = Duration::from_secs(1);

/// The leader to copy from.
pub(crate) struct FetcherOptions {
    pub(crate) leader: Endpoint,
    pub(crate) epoch: i32,
    /// The last epoch that began with an unclean election. A log that ends before it may lose committed records.
    pub(crate) unclean_epoch: Option<i32>,
    /// Whether the records that the leader lacks may have been committed, and so are copied aside before a truncation.
    pub(crate) keeps_discarded: bool,
    pub(crate) session_timeout: Duration,
}

/// An event of a fetcher. Each may be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FetchEvent {
    /// The leader has sent a message.
    Contact,
    /// [`Fetcher::verified_epoch`] has a value now.
    Verified,
    /// No process listens at the leader's address.
    Refused,
    /// The leader has sent nothing for the session timeout.
    Silent,
    /// The leader lacks records that this member has seen committed. The fetcher has stopped.
    Diverged(String),
    /// A local log cannot be written, so it is not acknowledged. The other logs are still copied.
    LogFailed(String),
}

/// Receives a fetcher's events on any thread. It must not block.
pub(crate) type FetchEvents = Arc<dyn Fn(FetchEvent) + Send + Sync>;

/// The progress of a follower's copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CopyProgress {
    /// The bytes appended since the fetcher started.
    pub(crate) copied_bytes: u64,
    /// The offsets that remain to be copied, summed over all logs, as the leader last reported.
    pub(crate) lag_records: i64,
}

/// Copies one leader's logs until it is stopped or dropped.
pub(crate) struct Fetcher {
    shared: Arc<Shared>,
    task: JoinHandle<Option<()>>,
    stop: DropGuard,
}

struct Shared {
    broker: Arc<BrokerState>,
    options: FetcherOptions,
    events: FetchEvents,
    stopping: CancellationToken,
    /// Changes of logs on blocking threads, which outlive a session that ends during one.
    changes: TaskTracker,
    copied_bytes: AtomicU64,
    lag_records: AtomicI64,
    is_verified: AtomicBool,
    warnings: WarningRate,
}

impl Fetcher {
    /// Only one fetcher may run for a broker at a time.
    pub(crate) fn start(broker: Arc<BrokerState>, options: FetcherOptions, events: FetchEvents) -> Self {
        let shared = Arc::new(Shared {
            broker,
            options,
            events,
            stopping: CancellationToken::new(),
            changes: TaskTracker::new(),
            copied_bytes: AtomicU64::new(0),
            lag_records: AtomicI64::new(0),
            is_verified: AtomicBool::new(false),
            warnings: WarningRate::default(),
        });
        // A closed tracker still takes tasks, and can be waited for repeatedly.
        shared.changes.close();
        let stop = shared.stopping.clone().drop_guard();
        let run = shared.stopping.clone().run_until_cancelled_owned(Arc::clone(&shared).run());
        Self { shared, task: tokio::spawn(run), stop }
    }

    pub(crate) fn progress(&self) -> CopyProgress {
        let Shared { copied_bytes, lag_records, .. } = &*self.shared;
        CopyProgress {
            copied_bytes: copied_bytes.load(Ordering::Relaxed),
            lag_records: lag_records.load(Ordering::Relaxed),
        }
    }

    /// The leader's epoch, once this member has all that the leader had when it connected.
    pub(crate) fn verified_epoch(&self) -> Option<i32> {
        self.shared.is_verified.load(Ordering::Relaxed).then_some(self.shared.options.epoch)
    }

    /// Once this returns, the connection is closed and no log is changed any more.
    pub(crate) async fn stop(self) {
        drop(self.stop);
        let _ = self.task.await;
        self.shared.changes.wait().await;
    }
}

impl Shared {
    async fn run(self: Arc<Self>) {
        let FetcherOptions { leader, session_timeout, .. } = &self.options;
        let mut lost_at = Instant::now();
        loop {
            let deadline = Some(lost_at + *session_timeout).filter(|deadline| *deadline > Instant::now());
            let mut had_contact = false;
            let ended = self.session(deadline.unwrap_or(Instant::now() + *session_timeout), &mut had_contact).await;
            if had_contact {
                lost_at = Instant::now();
            }
            if let Err(error) = ended {
                if error.is_refused() {
                    (self.events)(FetchEvent::Refused);
                } else if matches!(error, PeerError::TimedOut) || lost_at.elapsed() >= *session_timeout {
                    (self.events)(FetchEvent::Silent);
                }
                let is_notable = error.is_misconfiguration() || lost_at.elapsed() >= *session_timeout;
                if is_notable && self.warnings.is_due() {
                    let (leader, address) = (leader.node_id, &leader.address);
                    tracing::warn!(leader, ?address, %error, "cannot fetch from the leader");
                }
            }
            tokio::time::sleep((lost_at.elapsed() / 4).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX)).await;
            self.changes.wait().await;
        }
    }

    /// Runs one session, which must connect by `deadline`. It ends without an error to retry failed logs.
    async fn session(self: &Arc<Self>, deadline: Instant, had_contact: &mut bool) -> Result<(), PeerError> {
        let Connection { reader, mut writer } = timeout_at(deadline, self.options.leader.connect()).await??;
        writer.write(&[&[FETCH], &self.options.epoch.to_be_bytes()]).await?;
        let reports = Arc::new(Reports::default());
        let copier = Copier::new(Arc::clone(self), Arc::clone(&reports));
        tokio::select! {
            biased;
            Err(error) = self.send(writer, &reports) => Err(error),
            ended = self.receive(reader, copier, had_contact) => ended,
        }
    }

    async fn send(&self, mut writer: FrameWriter, reports: &Reports) -> Result<!, PeerError> {
        let mut heartbeats = messages::heartbeats(self.options.session_timeout);
        loop {
            tokio::select! {
                pending = reports.take() => {
                    for chunk in pending.chunks(LOGS_MAX) {
                        messages::write_reports(&mut writer, chunk).await?;
                    }
                }
                _ = heartbeats.tick() => messages::write_reports(&mut writer, &[]).await?,
            }
        }
    }

    async fn receive(
        &self,
        mut reader: FrameReader,
        mut copier: Copier,
        had_contact: &mut bool,
    ) -> Result<(), PeerError> {
        let session_timeout = self.options.session_timeout;
        let (mut contact_due, mut shrink_due) = (Instant::now(), Instant::now());
        while !copier.is_retry_due() {
            // The leader has accepted each batch within its own limits, so it must be copied whatever its size.
            let frame = reader.read(u32::MAX as usize, session_timeout).await?;
            let (updates, measurement) = messages::decode_updates(&frame)?;
            self.lag_records.store(measurement.lag_records, Ordering::Relaxed);
            if measurement.is_verified && !self.is_verified.swap(true, Ordering::Relaxed) {
                (self.events)(FetchEvent::Verified);
            }
            let (now, is_bulk) = (Instant::now(), frame.len() >= BULK_BYTES);
            *had_contact = true;
            if now >= contact_due {
                contact_due = now + session_timeout / CONTACTS_PER_TIMEOUT;
                (self.events)(FetchEvent::Contact);
            }
            self.await_syncs(frame.len()).await;
            if copier.may_block(&updates) {
                copier = self.blocking(copier, |copier| copier.apply(updates)).await?;
            } else {
                copier.apply(updates);
            }
            if copier.has_follow_up() {
                copier = self.blocking(copier, Copier::follow_up).await?;
            }
            if is_bulk {
                tokio::task::yield_now().await;
            } else if now >= shrink_due {
                shrink_due = now + SHRINK_INTERVAL;
                reader.shrink();
            }
        }
        Ok(())
    }

    /// Waits while too many bytes, or too many small appends, are not synced.
    async fn await_syncs(&self, bytes: usize) {
        let partitions = &self.broker.partitions;
        partitions.dirty.below_limit(bytes).await;
        while partitions.replication.as_ref().is_some_and(|hub| hub.has_too_many_waiters()) {
            tokio::time::sleep(RETRY_DELAY_MIN).await;
        }
    }

    async fn blocking(
        &self,
        mut copier: Copier,
        change: impl FnOnce(&mut Copier) + Send + 'static,
    ) -> Result<Copier, PeerError> {
        let changed = self.changes.spawn_blocking(move || {
            change(&mut copier);
            copier
        });
        changed.await.map_err(|_| PeerError::Closed)
    }
}
