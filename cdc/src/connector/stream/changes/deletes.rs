//! The last stage of a resynchronization, for one table at a time: a sweep finds the keys, and the stream deletes them.
//!
//! Invariant: the key of a row that exists is never deleted. The sweep starts once every earlier record is committed, so it
//! reads them all. A row that is created after that is in the [`Created`] filter before the stream reaches its key's batch.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::emitter::{Emitter, Output};
use crate::capture::Layout;
use crate::capture::snapshot::{Cause, Hold, Work};
use crate::config::ConnectorConfig;
use crate::connector::error::Ended;
use crate::connector::stream::writer::Writer;
use crate::handle::Connector;
use crate::postgres::{Lsn, PostgresUrl};
use crate::publish::Publisher;
use crate::source::chunks::Snapshots;
use crate::source::chunks::sweep::{Order, Sweep, Swept};

/// The delay after the first failure. It doubles up to about a minute.
const RETRY_DELAY: Duration = Duration::from_millis(250);
const FILTER_WORDS: usize = 1 << 17;

pub(super) struct Deletes<'a> {
    connector: &'a Connector,
    url: PostgresUrl,
    /// Whether the publisher is a Kafka cluster.
    can_read: bool,
    current: Option<Current>,
    /// The table of the last sweep, so that one that keeps failing does not hold up the others.
    last: u32,
    failures: u32,
    retry_at: Instant,
}

struct Current {
    oid: u32,
    since: Lsn,
    layout: Arc<Layout>,
    /// The last change that was sent before the filter was opened.
    opened_at: (Lsn, u64),
    sweep: Option<Sweep>,
    /// Whether the filter has held back a key, perhaps wrongly. The next sweep sees the record if there is one.
    must_repeat: bool,
}

/// A Bloom filter of the keys that were created in a topic.
pub(super) struct Created {
    pub(super) topic: Arc<str>,
    hasher: RandomState,
    words: Vec<u64>,
}

impl Created {
    fn bits(&self, key: &[u8]) -> [(usize, u64); 2] {
        let hash = self.hasher.hash_one(key);
        [hash, hash >> 32].map(|bits| ((bits >> 6) as usize % FILTER_WORDS, 1 << (bits & 63)))
    }

    pub(super) fn insert(&mut self, key: &[u8]) {
        self.bits(key).into_iter().for_each(|(word, bit)| self.words[word] |= bit);
    }

    fn may_contain(&self, key: &[u8]) -> bool {
        self.bits(key).iter().all(|(word, bit)| self.words[*word] & bit != 0)
    }
}

impl<'a> Deletes<'a> {
    pub(super) fn new(connector: &'a Connector, url: &PostgresUrl, can_read: bool) -> Deletes<'a> {
        Deletes { connector, url: url.clone(), can_read, current: None, last: 0, failures: 0, retry_at: Instant::now() }
    }

    /// The table that [`advance`](Self::advance) has chosen last.
    pub(super) fn last_table(&self) -> u32 {
        self.last
    }

    /// Completes when [`advance`](Self::advance) may have something to do. It is cancel safe.
    pub(super) async fn due(&mut self, is_wanted: bool) {
        match self.current.as_mut().and_then(|current| Some((current.sweep.as_mut()?, &current.layout))) {
            Some((sweep, layout)) => {
                let reason = sweep.failed().await;
                tracing::warn!(topic = %layout.topic(), "the search for deleted rows has failed and will be retried: {reason}");
                (self.current, self.retry_at) = (None, Instant::now() + RETRY_DELAY * (1 << self.failures.min(8)));
                self.failures += 1;
            }
            None if is_wanted => tokio::time::sleep_until(self.retry_at).await,
            None => std::future::pending().await,
        }
    }

    /// Ends a sweep that is no longer wanted, and starts the next one.
    pub(super) async fn advance<P: Publisher>(
        &mut self,
        snapshots: &mut Snapshots,
        emitter: &mut Emitter<'_>,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        self.current.take_if(|current| !current.is_wanted(snapshots));
        if self.current.is_none() {
            emitter.created = None;
        }
        if Instant::now() < self.retry_at {
            return Ok(());
        }
        let snapshotter = snapshots.snapshotter();
        if self.current.is_none()
            && let Some((oid, since)) = snapshotter.due_deletes().min_by_key(|(oid, _)| *oid <= self.last)
        {
            self.last = oid;
            let layout = emitter.current_layout(&snapshotter.tables()[&oid], writer).await?;
            let holds = [
                (!layout.has_unique_key(), Hold::NotUnique),
                (self.connector.capture.skips("c"), Hold::Skipped),
                (!self.can_read, Hold::Unreadable),
            ];
            let hold = holds.into_iter().find(|(applies, _)| *applies).map(|(_, hold)| hold);
            let is_needed = layout.publishes_deletes() && snapshotter.state().notes(oid).work != Some(Work::Rows);
            if hold.is_some() || !is_needed {
                snapshots.update(|snapshotter| snapshotter.end_resync(oid, if is_needed { hold } else { None }));
                return Ok(());
            }
            emitter.created = Some(Created {
                topic: Arc::clone(layout.topic()),
                hasher: RandomState::new(),
                words: vec![0; FILTER_WORDS],
            });
            let opened_at = (writer.sent().commit_lsn, writer.sent().ordinal);
            self.current =
                Some(Current { oid, since, layout: layout.into(), opened_at, sweep: None, must_repeat: false });
        }
        let Some(current) = self.current.as_mut().filter(|current| current.sweep.is_none()) else { return Ok(()) };
        if (writer.has_uncommitted() || writer.has_in_flight())
            && !writer.committed().covers(current.opened_at.0, current.opened_at.1)
        {
            self.retry_at = Instant::now() + Duration::from_millis(10);
            return Ok(());
        }
        // The status also lists the tables that are left out.
        let layout = Arc::clone(&current.layout);
        let is_shared = self.connector.status.tables().filter(|table| table.topic == **layout.topic()).count() > 1;
        let (state, oid) = (snapshotter.state(), current.oid);
        let is_requested = state.stale().get(&oid).is_some_and(|stale| stale.0 == Cause::Request);
        current.sweep = Some(Sweep::start(Order {
            config: ConnectorConfig::clone(self.connector),
            url: self.url.clone(),
            layout,
            since: current.since,
            is_shared,
            unpublished: snapshotter.is_swept(oid).then(|| Arc::clone(&snapshotter.tables()[&oid])),
            notes: state.notes(oid),
            is_requested,
            hold: snapshotter.deletes_hold(oid),
        }));
        Ok(())
    }

    /// Takes a watermark, and returns whether it was the sweep's.
    pub(super) async fn watermark<P: Publisher>(
        &mut self,
        content: &[u8],
        snapshots: &mut Snapshots,
        emitter: &mut Emitter<'_>,
        output: &mut Output<'_, '_, P>,
    ) -> Result<bool, Ended> {
        let Some(current) = self.current.as_mut().filter(|current| current.is_wanted(snapshots)) else {
            return Ok(false);
        };
        let Some(swept) = current.sweep.as_mut().and_then(|sweep| sweep.watermark(content)) else { return Ok(false) };
        let (oid, mut end) = (current.oid, None);
        match swept {
            Swept::End(_) if current.must_repeat => self.current = None,
            Swept::End(hold) => end = Some(hold),
            Swept::Refilled => snapshots.update(|snapshotter| snapshotter.mark_refilled(oid)),
            Swept::Keys(keys) => {
                let name = snapshots.snapshotter().tables()[&oid].name.clone();
                let counters = self.connector.status.table(&name, current.layout.topic());
                (output.position.table, output.lsn) = (name.to_string().into(), current.since);
                for (index, key) in keys.iter().enumerate() {
                    if emitter.created.as_ref().is_none_or(|created| created.may_contain(&key.bytes)) {
                        current.must_repeat = true;
                    } else if !emitter.stale_key(&current.layout, (index, key), &counters, output).await? {
                        end = Some(Some(Hold::Skipped));
                    }
                }
            }
        }
        if let Some(hold) = end {
            snapshots.update(|snapshotter| snapshotter.end_resync(oid, hold));
            (self.current, self.failures) = (None, 0);
        }
        Ok(true)
    }
}

impl Current {
    fn is_wanted(&self, snapshots: &Snapshots) -> bool {
        snapshots.snapshotter().due_deletes().any(|due| due == (self.oid, self.since))
    }
}
