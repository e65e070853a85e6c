//! The copies of the connectors' replication slots, which retain the WAL since the newest backup.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use parking_lot::Mutex;
use pillion_backup::{BackupConfig, now_ms};
use pillion_broker::internal::backup::{BackupSource, PendingCut};
use pillion_cdc::ConnectorConfig;
use pillion_cdc::internal::backup::{
    SlotCopy, SlotCopyError, copy_slot, drop_copy, is_streaming, list_copies, pause, uses_slot,
};
use pillion_console::Watched;
use pillion_console::internal::{BackupWal, update_backups};

use super::OwnConnector;
use super::note::Note;

/// The interval at which the retained WAL is compared with its bound.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The number of other histories whose copies a new history keeps, and for how long.
const FOREIGN_HISTORIES_MAX: usize = 2;
const FOREIGN_MS: i64 = 24 * 3_600_000;

pub(super) struct Slots {
    connectors: Vec<Connector>,
    /// 0 if backups are off.
    bytes_max: u64,
    check_interval: Duration,
    watched: Watched,
}

struct Connector {
    name: String,
    config: ConnectorConfig,
    /// The copies that the newest backup has for a slot of this name. Several servers may use one name.
    current: Mutex<Vec<SlotCopy>>,
    /// Set if the connector missed the last backup, or its copy nears the bound.
    needs_backup: AtomicBool,
}

/// The copies for one backup, in the order of the connectors.
pub(super) struct Copies {
    copies: Vec<Vec<SlotCopy>>,
    pub(super) warnings: Vec<String>,
}

impl Slots {
    pub(super) fn new(backups: &BackupConfig, connectors: Vec<OwnConnector>, watched: Watched) -> Self {
        let connector =
            |(name, config)| Connector { name, config, current: Mutex::default(), needs_backup: false.into() };
        Self {
            connectors: connectors.into_iter().filter(|(_, config)| uses_slot(config)).map(connector).collect(),
            bytes_max: if backups.destination.is_some() { backups.slot_bytes_max } else { 0 },
            check_interval: CHECK_INTERVAL.min(backups.interval),
            watched,
        }
    }

    pub(super) fn are_streaming(&self) -> bool {
        self.streaming().count() == self.connectors.len()
    }

    /// Whether a backup before the next interval would protect more events.
    pub(super) fn need_backup(&self) -> bool {
        self.streaming().any(|connector| connector.needs_backup.load(Ordering::Relaxed))
    }

    /// Only the process that streams from a slot may change its copies.
    fn streaming(&self) -> impl Iterator<Item = &Connector> {
        self.connectors.iter().filter(|connector| is_streaming(&connector.config))
    }

    /// Copies each slot. Where that fails, the newest backup's copy also serves the next one.
    pub(super) async fn copy(&self, note: &Note) -> Copies {
        let mut made = Copies { copies: Vec::new(), warnings: Vec::new() };
        for Connector { name, config, current, needs_backup } in self.connectors.iter().filter(|_| self.bytes_max > 0) {
            needs_backup.store(!is_streaming(config), Ordering::Relaxed);
            let copy = copy_slot(config, &note.history, note.number).await;
            made.copies.push(copy.map(|copy| vec![copy]).unwrap_or_else(|error| {
                made.warnings.push(format!("the slot of connector {name} was not copied: {error}"));
                current.lock().clone()
            }));
        }
        made
    }

    /// Fixes the cut's instant, and returns the copies with the positions of at-least-once connectors at that instant.
    pub(super) async fn begin_cut(&self, source: &BackupSource, made: &Copies) -> Result<(PendingCut, Vec<SlotCopy>)> {
        let pauses = join_all(self.connectors.iter().take(made.copies.len()).map(|it| pause(&it.config))).await;
        let cut = source.begin_cut().await?;
        let mut all = made.copies.clone();
        for (pause, copies) in pauses.into_iter().zip(&mut all) {
            if let [copy] = &mut copies[..] {
                pause.finish(copy);
            }
        }
        let mut distinct = Vec::new();
        for copy in all.into_iter().flatten() {
            if !distinct.contains(&copy) {
                distinct.push(copy);
            }
        }
        Ok((cut, distinct))
    }

    /// Records the newest backup's copies, and drops the others. `None` means that the history has no backup yet.
    pub(super) async fn keep_only(&self, note: &Note, newest: Option<&[SlotCopy]>) {
        for connector in &self.connectors {
            let own = newest.unwrap_or(&note.inherited).iter().filter(|copy| copy.slot == connector.config.slot);
            *connector.current.lock() = own.cloned().collect();
        }
        for connector in self.streaming() {
            if let Err(error) = connector.drop_unused(note, newest.is_some()).await {
                tracing::warn!(connector = connector.name, "cannot drop an unused copy of the slot: {error}");
            }
            // The periodic check logs its errors.
            let _ = self.check(connector).await;
        }
    }

    /// Drops the copies that exceed the bound. With a bound of 0, it ends once there are none.
    pub(super) async fn enforce_bound(self: Arc<Self>, source: BackupSource) {
        let mut watched: Vec<&Connector> = self.connectors.iter().collect();
        while !watched.is_empty() {
            tokio::time::sleep(self.check_interval).await;
            if self.bytes_max == 0 && source.note().is_none() {
                continue;
            }
            for connector in std::mem::take(&mut watched) {
                if is_streaming(&connector.config) {
                    match self.check(connector).await {
                        Ok(()) if self.bytes_max == 0 => continue,
                        Ok(()) => {}
                        Err(error) => {
                            tracing::warn!(connector = connector.name, "cannot check the retained WAL: {error}")
                        }
                    }
                }
                watched.push(connector);
            }
        }
    }

    async fn check(&self, connector: &Connector) -> Result<(), SlotCopyError> {
        let mut wal = BackupWal { bytes: 0, covers_newest: false };
        for copy in list_copies(&connector.config).await? {
            let is_current = connector.is_current(&copy.name);
            if is_current && (copy.is_lost || copy.retained_bytes > self.bytes_max / 2) {
                connector.needs_backup.store(true, Ordering::Relaxed);
            }
            let reason = match self.bytes_max {
                0 => "backups no longer retain WAL",
                _ if copy.is_lost => "PostgreSQL has invalidated it",
                bytes_max if copy.retained_bytes > bytes_max => "it retains more than backup.slot.max.bytes",
                _ => {
                    wal.bytes = wal.bytes.max(copy.retained_bytes);
                    wal.covers_newest |= is_current;
                    continue;
                }
            };
            drop_copy(&connector.config, &copy.name).await?;
            tracing::warn!(
                connector = connector.name,
                "dropped slot {} because {reason}; a restore of its backup would lack the later events",
                copy.name
            );
        }
        if self.bytes_max > 0 {
            update_backups(&self.watched, |status| status.wal.extend([(connector.name.clone(), wal)]));
        }
        Ok(())
    }
}

impl Connector {
    fn is_current(&self, name: &str) -> bool {
        self.current.lock().iter().any(|copy| copy.name == name)
    }

    async fn drop_unused(&self, note: &Note, has_backup: bool) -> Result<(), SlotCopyError> {
        let mut copies = list_copies(&self.config).await?;
        copies.sort_by_key(|copy| Reverse((copy.retained_bytes, copy.number)));
        // A history also looks empty while its volume is not mounted.
        let own = copies.iter().filter(|copy| copy.history == note.history && !has_backup);
        let first = own.min_by_key(|copy| copy.number).map(|copy| &copy.name);
        // The oldest other histories keep their copies for a while: this broker may have been started on an empty
        // volume or from the wrong backup, and the right restore will need them.
        let mut kept = Vec::new();
        for copy in &copies {
            let is_foreign = copy.history != note.history && note.inherited.iter().all(|it| it.name != copy.name);
            let has_room = kept.len() < FOREIGN_HISTORIES_MAX && now_ms() - note.began_ms < FOREIGN_MS;
            if is_foreign && has_room && !kept.contains(&&copy.history) {
                kept.push(&copy.history);
            }
            // A faulty or delayed listing may omit the last backup.
            let is_last = copy.history == note.history && note.stored.as_ref().is_some_and(|it| it.1 == copy.number);
            let is_kept = is_last || is_foreign && kept.contains(&&copy.history);
            if !is_kept && Some(&copy.name) != first && !self.is_current(&copy.name) {
                drop_copy(&self.config, &copy.name).await?;
            }
        }
        Ok(())
    }
}
