//! The copies of the connectors' replication slots, which retain the WAL since the newest backup.
//!
//! Each process bounds the copies of the slots that it streams from, also if it takes no backups.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use parking_lot::Mutex;
use pillion_backup::BackupConfig;
use pillion_broker::backup::{BackupSource, Cut, PendingCut};
use pillion_cdc::backup::{
    RestoreSource, SlotCopy, SlotCopyError, copy_slot, drop_copy, has_anchor, is_streaming, list_copies, pause,
    prefer_table, published_until_ms, recovers, restore_source, slot_of_progress_topic, uses_slot,
};
use pillion_console::documents::BackupWal;
use pillion_trace_context::clock::now_ms;
use tokio::sync::watch;

use super::BackupState;
use super::note::Note;
use crate::{config, own_broker};

/// The interval at which the retained WAL is compared with its bound.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The number of other histories whose copies a new history keeps, and for how long.
const FOREIGN_HISTORIES_MAX: usize = 2;
const FOREIGN_MS: i64 = 24 * 3_600_000;

pub(crate) struct Slots {
    connectors: Vec<Connector>,
    /// `None` in a process without a broker.
    source: Option<BackupSource>,
    takes_backups: bool,
    bytes_max: u64,
    check_interval: Duration,
    state: watch::Sender<BackupState>,
}

struct Connector {
    name: String,
    handle: pillion_cdc::Connector,
    /// Whether it publishes to this process's broker. With `bootstrap.servers`, only the cluster id shows that.
    is_own: OnceLock<bool>,
    /// Whether the last attempt copied its slot, so that another is likely to.
    was_copied: AtomicBool,
    /// The copies that the newest backup has for a slot of this name. Several servers may use one name.
    current: Mutex<Vec<SlotCopy>>,
    /// Set if the connector missed the last backup, or its copy is gone or nears the bound.
    needs_backup: AtomicBool,
    /// Its source at the last attempt.
    backed_up_source: Mutex<RestoreSource>,
}

/// The copies for one backup, in the order of the connectors.
pub(super) struct Copies {
    copies: Vec<Vec<SlotCopy>>,
    pub(super) warnings: Vec<String>,
}

impl Slots {
    pub(crate) fn new(
        backups: &BackupConfig,
        connectors: &[config::Connector],
        source: Option<BackupSource>,
        state: watch::Sender<BackupState>,
    ) -> Self {
        if backups.destination.is_some() {
            connectors.iter().for_each(|connector| prefer_table(&connector.handle()));
        }
        let connector = |it: &config::Connector| Connector {
            name: it.name().to_owned(),
            handle: it.handle(),
            is_own: if it.uses_own_broker { source.is_some().into() } else { OnceLock::new() },
            was_copied: false.into(),
            current: Mutex::default(),
            needs_backup: false.into(),
            backed_up_source: Mutex::default(),
        };
        Self {
            connectors: connectors.iter().map(connector).collect(),
            source,
            takes_backups: backups.destination.is_some(),
            bytes_max: backups.slot_bytes_max,
            check_interval: CHECK_INTERVAL.min(backups.interval),
            state,
        }
    }

    pub(super) fn are_streaming(&self) -> bool {
        self.connectors.iter().all(|it| !uses_slot(&it.handle) || is_streaming(&it.handle))
    }

    /// Whether a backup now could be restored without a person.
    pub(super) fn are_ready(&self) -> bool {
        self.are_streaming() && self.connectors.iter().all(|it| restore_source(&it.handle) != RestoreSource::Undecided)
    }

    /// Whether a connector has begun or ceased to need a copy since the last attempt.
    pub(super) fn have_new_source(&self) -> bool {
        self.streaming().any(|it| restore_source(&it.handle) != *it.backed_up_source.lock())
    }

    /// The slots whose connectors fill a gap by themselves.
    pub(super) fn recovering(&self) -> Vec<String> {
        self.connectors.iter().filter(|it| recovers(&it.handle)).map(|it| it.handle.slot.clone()).collect()
    }

    /// By slot, a time after which no published event was committed. A connector that has not read its progress yet is still
    /// where it was at the newest backup.
    pub(super) fn published_ms(&self) -> BTreeMap<String, i64> {
        let mut times = BTreeMap::<String, i64>::new();
        for Connector { handle: config, .. } in self.connectors.iter().filter(|it| has_anchor(&it.handle)) {
            let former_ms = self.state.borrow().published_ms.get(&config.slot).copied();
            if let Some(time_ms) = published_until_ms(config).or(former_ms) {
                // Slots on different servers may have the same name.
                let earliest = times.entry(config.slot.clone()).or_insert(time_ms);
                *earliest = time_ms.min(*earliest);
            }
        }
        times
    }

    /// The connectors that publish to this broker, or did so at the newest backup.
    pub(super) fn own_names(&self) -> Vec<String> {
        let is_own = |it: &&Connector| it.is_own.get().copied().unwrap_or_else(|| !it.current.lock().is_empty());
        self.connectors.iter().filter(is_own).map(|it| it.name.clone()).collect()
    }

    /// A notice for each connector whose later events a restore would not find in the WAL.
    pub(super) fn uncovered(&self, cut: &Cut) -> Vec<String> {
        let mut notices = Vec::new();
        for Connector { name, handle: config, is_own, .. } in &self.connectors {
            let reason = match is_own.get() {
                Some(false) => "it publishes to another cluster",
                _ if !uses_slot(config) => "it polls, so its rows must stay in the outbox",
                _ if !needs_copy(config) => continue,
                _ if self.bytes_max == 0 => "backup.slot.max.bytes is 0",
                _ => continue,
            };
            notices.push(format!("the backup does not cover the later events of connector {name}: {reason}"));
        }
        let slots = cut.logs.iter().filter_map(|log| slot_of_progress_topic(log.directory.strip_suffix("-0")?));
        for slot in slots.filter(|slot| self.connectors.iter().all(|it| it.handle.slot != *slot)) {
            notices.push(format!(
                "the backup does not cover the later events of slot {slot}: its connector is not in this process"
            ));
        }
        notices
    }

    /// Whether a backup before the next interval would protect more events.
    pub(super) fn need_backup(&self) -> bool {
        self.streaming().any(|connector| connector.needs_backup.load(Ordering::Relaxed))
    }

    /// Only the process that streams from a slot may change its copies.
    fn streaming(&self) -> impl Iterator<Item = &Connector> {
        self.connectors.iter().filter(|it| uses_slot(&it.handle) && is_streaming(&it.handle))
    }

    /// Copies each slot. Where that fails or the connectors have stopped, the newest backup's copy also serves the next one.
    pub(super) async fn copy(&self, note: &Note, cluster_id: &str, have_stopped: bool) -> Copies {
        let mut made = Copies { copies: Vec::new(), warnings: Vec::new() };
        for Connector { name, handle: config, is_own, was_copied, current, needs_backup, backed_up_source } in
            &self.connectors
        {
            if !have_stopped
                && is_own.get().is_none()
                && let Some(id) = own_broker::cluster_id_of(config).await
            {
                is_own.get_or_init(|| id == cluster_id);
            }
            let source = restore_source(config);
            *backed_up_source.lock() = source;
            let is_covered = source != RestoreSource::Table
                && self.bytes_max > 0
                && uses_slot(config)
                && is_own.get() != Some(&false);
            needs_backup.store(is_covered && !is_streaming(config), Ordering::Relaxed);
            let mut copies = if is_covered { current.lock().clone() } else { Vec::new() };
            if source != RestoreSource::SlotCopy {
                was_copied.store(false, Ordering::Relaxed);
            } else if is_covered && !have_stopped {
                let copy = match is_own.get() {
                    Some(_) => copy_slot(config, &note.history, note.number).await.map_err(|error| error.to_string()),
                    None => Err("its brokers do not respond".to_owned()),
                };
                was_copied.store(copy.is_ok(), Ordering::Relaxed);
                match copy {
                    Ok(copy) => copies = vec![copy],
                    Err(error) => made.warnings.push(format!("the slot of connector {name} was not copied: {error}")),
                }
            }
            made.copies.push(copies);
        }
        made
    }

    /// Fixes the cut's instant, and returns the copies with the positions of at-least-once connectors at that instant.
    pub(super) async fn begin_cut(&self, source: &BackupSource, made: &Copies) -> Result<(PendingCut, Vec<SlotCopy>)> {
        let mut all = made.copies.clone();
        let copied = Vec::from_iter(self.connectors.iter().zip(&mut all).filter(|(_, copies)| copies.len() == 1));
        let pauses = join_all(copied.iter().map(|(it, _)| pause(&it.handle))).await;
        let cut = source.begin_cut().await?;
        for (pause, (_, copies)) in pauses.into_iter().zip(copied) {
            pause.finish(&mut copies[0]);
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
            let own = newest.unwrap_or(&note.inherited).iter().filter(|copy| copy.slot == connector.handle.slot);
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

    /// Drops the copies that exceed the bound, until it is dropped.
    pub(crate) async fn enforce_bound(self: Arc<Self>) {
        // Without backups, only another holder of the slot can add a copy.
        let mut may_have_copies = vec![true; self.connectors.len()];
        loop {
            tokio::time::sleep(self.check_interval).await;
            for (connector, may_have_copies) in self.connectors.iter().zip(&mut may_have_copies) {
                if !uses_slot(&connector.handle) || !is_streaming(&connector.handle) {
                    *may_have_copies = true;
                } else if *may_have_copies || self.takes_backups && needs_copy(&connector.handle) {
                    match self.check(connector).await {
                        Ok(has_copies) => *may_have_copies = has_copies,
                        Err(error) => {
                            tracing::warn!(connector = connector.name, "cannot check the retained WAL: {error}")
                        }
                    }
                }
            }
        }
    }

    /// Returns whether the slot had any copy.
    async fn check(&self, connector: &Connector) -> Result<bool, SlotCopyError> {
        let were_turned_off = !self.takes_backups && self.source.as_ref().is_some_and(|it| it.note().is_some());
        let mut wal = BackupWal { bytes: 0, covers_newest: false };
        let copies = list_copies(&connector.handle).await?;
        for copy in &copies {
            let is_current = connector.is_current(&copy.name);
            if is_current && (copy.is_lost || copy.retained_bytes > self.bytes_max / 2) {
                connector.needs_backup.store(true, Ordering::Relaxed);
            }
            let reason = match if were_turned_off { 0 } else { self.bytes_max } {
                0 => "backups no longer retain WAL",
                _ if copy.is_lost => "PostgreSQL has invalidated it",
                bytes_max if copy.retained_bytes > bytes_max => "it retains more than backup.slot.max.bytes",
                _ => {
                    wal.bytes = wal.bytes.max(copy.retained_bytes);
                    wal.covers_newest |= is_current;
                    continue;
                }
            };
            drop_copy(&connector.handle, &copy.name).await?;
            tracing::warn!(
                connector = connector.name,
                "dropped slot {} because {reason}; a restore of its backup would lack the later events",
                copy.name
            );
        }
        if !wal.covers_newest && connector.was_copied.load(Ordering::Relaxed) {
            connector.needs_backup.store(true, Ordering::Relaxed);
        }
        if !needs_copy(&connector.handle) {
            self.state.send_if_modified(|status| status.wal.remove(&connector.name).is_some());
        } else if self.takes_backups && self.bytes_max > 0 && connector.is_own.get() == Some(&true) {
            self.state.send_modify(|status| status.wal.extend([(connector.name.clone(), wal)]));
        }
        Ok(!copies.is_empty())
    }
}

fn needs_copy(connector: &pillion_cdc::Connector) -> bool {
    restore_source(connector) == RestoreSource::SlotCopy
}

impl Connector {
    fn is_current(&self, name: &str) -> bool {
        self.current.lock().iter().any(|copy| copy.name == name)
    }

    async fn drop_unused(&self, note: &Note, has_backup: bool) -> Result<(), SlotCopyError> {
        let mut copies = list_copies(&self.handle).await?;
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
                drop_copy(&self.handle, &copy.name).await?;
            }
        }
        Ok(())
    }
}
