//! Decides when to back up, and orders the steps of one backup.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pillion_backup::{
    BackupConfig, BackupError, Entry, FORMAT_VERSION, Header, History, Progress, Store, Uploader, histories, now_ms,
};
use pillion_broker::internal::backup::BackupSource;
use pillion_cdc::internal::backup::SlotCopy;
use pillion_console::Watched;
use pillion_console::internal::update_backups;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::control::{Request, Taken, Update};
use super::note::Note;
use super::slots::Slots;

const TICK: Duration = Duration::from_millis(100);
/// The time that a new leader's first backup waits for the connectors, so that it can copy their slots.
const CONNECTOR_WAIT: Duration = Duration::from_secs(10);
/// The longest time for which a cut holds back retention and compaction.
const HOLD_MAX: Duration = Duration::from_secs(600);
/// The least time before a backup that a slot's copy asks for.
const EARLY_INTERVAL: Duration = Duration::from_secs(20);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

pub(super) struct Runner {
    config: BackupConfig,
    store: Store,
    source: BackupSource,
    slots: Arc<Slots>,
    watched: Watched,
    uploader: Uploader,
    /// Set if expiry was skipped, as it always is on a server that lists new objects late.
    owes_expiry: bool,
}

impl Runner {
    pub(super) fn new(
        config: BackupConfig,
        store: Store,
        source: BackupSource,
        slots: Arc<Slots>,
        watched: Watched,
    ) -> Self {
        let uploader = Uploader::new(store.clone(), String::new());
        Self { config, store, source, slots, watched, uploader, owes_expiry: false }
    }

    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        loop {
            while !self.source.is_leader() {
                while let Ok(request) = requests.try_recv() {
                    let refusal = "this node is not the leader; run the command on the leader, which `pillion cluster status` names";
                    request.send_replace(Update::Failed(refusal.to_owned()));
                }
                sleep(TICK).await;
            }
            let elected = Instant::now();
            while !self.slots.are_streaming() && elected.elapsed() < CONNECTOR_WAIT {
                sleep(TICK).await;
            }
            self.lead(&mut requests).await;
        }
    }

    /// Takes backups for as long as this node leads.
    async fn lead(&mut self, requests: &mut mpsc::Receiver<Request>) {
        let (mut last, mut delay, mut failures) = (Instant::now(), Duration::ZERO, 0);
        while self.source.is_leader() {
            let remaining = delay.saturating_sub(last.elapsed());
            let request = tokio::select! {
                biased;
                Some(request) = requests.recv() => Some(request),
                () = sleep(remaining.min(10 * TICK)) => None,
            };
            let is_needed_early = failures == 0 && last.elapsed() > EARLY_INTERVAL && self.slots.need_backup();
            if request.is_some() || remaining.is_zero() || is_needed_early {
                failures = if self.attempt(request).await { 0 } else { (failures + 1).min(16) };
                let retry_delay = Duration::from_secs(1 << failures).min(RETRY_DELAY_MAX);
                delay = if failures == 0 { self.config.interval } else { retry_delay.min(self.config.interval) };
                last = Instant::now();
            }
        }
    }

    /// Takes one backup, expires old ones, reports the result, and returns whether the backup succeeded.
    async fn attempt(&mut self, request: Option<Request>) -> bool {
        let report = |update| drop(request.as_ref().map(|request| request.send_replace(update)));
        if self.owes_expiry {
            // The one after the backup reports an error that lasts.
            let _ = self.clean_up().await;
        }
        let mut result = self.back_up(request.is_some(), &|done, total| report(Update::Progress(done, total))).await;
        let mut problems = Vec::new();
        if let Err(error) = &result {
            problems.push(format!("the backup failed: {error:#}"));
            tracing::error!("{}", problems[0]);
        }
        let expiry = self.clean_up().await.err().map(|error| format!("{error:#}"));
        let expiry = expiry.filter(|error| problems.iter().all(|problem| !problem.ends_with(error)));
        let mut warnings = result.as_mut().map(|taken| std::mem::take(&mut taken.warnings)).unwrap_or_default();
        warnings.extend(expiry.map(|error| format!("old backups do not expire: {error}")));
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        problems.extend(warnings.clone());
        let update =
            result.map_or_else(|_| Update::Failed(problems.join("\n")), |it| Update::Done(Taken { warnings, ..it }));
        update_backups(&self.watched, |status| {
            status.problems = problems;
            match &update {
                Update::Done(taken) => status.uploaded_bytes += taken.uploaded_bytes,
                _ => status.failures += 1,
            }
        });
        report(update.clone());
        let Update::Done(Taken { history, number, bytes, uploaded_bytes, .. }) = update else { return false };
        tracing::info!(history, number, bytes, uploaded_bytes, "backup is complete");
        true
    }

    async fn back_up(&mut self, is_manual: bool, progress: Progress<'_>) -> Result<Taken> {
        let (mut note, history) = self.read_history().await?;
        let url = self.store.destination().to_string();
        if history.backups.is_empty() && self.lacks_last(&note, &history) && !is_manual {
            bail!(
                "the earlier backups are no longer at {url}; check that its volume is mounted. If they were deleted on \
                 purpose, run `pillion backup now` to start again"
            );
        }
        if self.source.note().is_none() && histories(&self.store).await.is_ok_and(|all| !all.is_empty()) {
            tracing::warn!(
                "{url} has backups of another data directory. If this one replaces a lost volume, stop pillion, empty the \
                 directory and run `pillion restore`"
            );
        }
        note.number += 1;
        note.save(&self.source).await?;
        self.uploader.begin(&history, is_manual).await?;
        self.uploader.prepare(&self.source.preview().await?, progress).await?;
        // The copies come before the cut, so that none is ahead of its connector's progress in the cut.
        let copies = self.slots.copy(&note).await;
        let (pending, slots) = self.slots.begin_cut(&self.source, &copies).await?;
        let entry = Entry { history: note.history.clone(), number: note.number, time_ms: now_ms(), is_manual };
        let cut = pending.finish().await?;
        let mut header = Header {
            version: FORMAT_VERSION,
            cluster_id: cut.cluster_id.clone(),
            leader_epoch: cut.leader_epoch,
            host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            bytes: 0,
            uploaded_bytes: 0,
            slots: slots.iter().map(serde_json::to_value).collect::<Result<_, _>>()?,
        };
        let committed = timeout(HOLD_MAX, self.uploader.commit(cut, &entry, &mut header, progress)).await;
        committed
            .ok()
            .context("the destination is too slow for the new data; the next attempt continues the upload")??;
        note.stored = Some((url, note.number));
        note.save(&self.source).await?;
        let (Entry { history, number, time_ms, .. }, Header { bytes, uploaded_bytes, .. }) = (entry, header);
        Ok(Taken { history, number, time_ms, bytes, uploaded_bytes, warnings: copies.warnings })
    }

    /// It follows a failure too, which may have left a slot's copy or a full destination.
    async fn clean_up(&mut self) -> Result<()> {
        if !self.source.is_leader() {
            return Ok(());
        }
        let (note, history) = self.read_history().await?;
        // The chunks of a manifest that a faulty listing omits would look unused.
        self.owes_expiry = self.lacks_last(&note, &history);
        ensure!(!self.owes_expiry, "the destination does not list the last backup");
        Ok(self.uploader.expire(history, self.config.retention).await?)
    }

    fn lacks_last(&self, note: &Note, history: &History) -> bool {
        let stored = note.stored.as_ref().filter(|(url, _)| *url == self.store.destination().to_string());
        history.backups.last().map(|newest| newest.number) < stored.map(|(_, number)| *number)
    }

    /// Lists this broker's backups, and keeps only the newest one's slot copies. The destination decides which that is,
    /// because a request that failed may still have stored its manifest.
    async fn read_history(&mut self) -> Result<(Note, History)> {
        let mut note = Note::load(&self.source).await?;
        let mut history = History::read(&self.store, &note.history).await?;
        if history.has_other_writer(note.number) {
            note = Note::with_new_history(Vec::new());
            // A deposed leader fails here.
            note.save(&self.source).await?;
            tracing::warn!(
                "backup history {} has backups from another copy of this data directory; it is left alone, and this broker \
                 continues in history {}",
                history.id,
                note.history
            );
            history = History::read(&self.store, &note.history).await?;
        }
        if self.uploader.history() != note.history {
            self.uploader = Uploader::new(self.store.clone(), note.history.clone());
        }
        let newest = self.newest_readable(&history).await?;
        update_backups(&self.watched, |status| {
            (status.newest_ms, status.bytes) = newest.as_ref().map(|(time, header)| (*time, header.bytes)).unzip();
        });
        let slots =
            newest.map(|(_, header)| serde_json::from_value::<Vec<SlotCopy>>(header.slots.into())).transpose()?;
        self.slots.keep_only(&note, slots.as_deref()).await;
        Ok((note, history))
    }

    /// A damaged manifest must not prevent the next backup.
    async fn newest_readable(&self, history: &History) -> Result<Option<(i64, Header)>> {
        for entry in history.backups.iter().rev() {
            match entry.header(&self.store).await {
                Err(BackupError::Damaged { .. } | BackupError::Version { .. }) => {}
                header => return Ok(Some((entry.time_ms, header?))),
            }
        }
        Ok(None)
    }
}
