//! Decides when to back up, and orders the steps of one backup.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pillion_backup::{
    BackupConfig, Entry, FORMAT_VERSION, Header, HeartbeatWriter, History, Pacing, Progress, Reservation, Store,
    Uploader, expire_ancestors, fork, histories,
};
use pillion_broker::backup::BackupSource;
use pillion_cdc::backup::SlotCopy;
use pillion_cdc::{Backoff, Terms};
use pillion_trace_context::clock::now_ms;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::admission::{Admission, ForeignBackups};
use super::control::{Kind, Request, Taken, Update};
use super::note::Note;
use super::ownership::{Databases, Identities};
use super::slots::Slots;
use super::{BackupState, Prepared, empty};
use crate::local_login::LocalLogin;

const TICK: Duration = Duration::from_millis(100);
/// The time that a new leader's first backup waits for the connectors, so that it can copy their slots.
const CONNECTOR_WAIT: Duration = Duration::from_secs(10);
/// The longest time for which a cut holds back retention and compaction.
const HOLD_MAX: Duration = Duration::from_secs(600);
/// The least time before a backup that a slot's copy asks for.
const EARLY_INTERVAL: Duration = Duration::from_secs(20);
/// An unreachable database must not use up the time for the last backup.
const LAST_IDENTITY_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY_MIN: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
#[error("this broker writes history {own}, but {fork}")]
struct Fork {
    own: String,
    fork: String,
}

pub(super) struct Runner {
    config: BackupConfig,
    directory: PathBuf,
    heartbeat: HeartbeatWriter,
    store: Store,
    source: BackupSource,
    slots: Arc<Slots>,
    state: watch::Sender<BackupState>,
    admission: Arc<Admission>,
    databases: Databases,
    /// Those of the newest backup.
    identities: Identities,
    /// [`Databases::sessions`] when the databases were last compared with `identities`.
    checked_sessions: u64,
    /// Whether the last attempt could not copy a slot, as during a recovery.
    lacks_copy: bool,
    uploader: Uploader,
    memory: Reservation,
    pacing: Pacing,
    backoff: Backoff,
    /// Set if expiry was skipped, as it always is on a server that lists new objects late.
    owes_expiry: bool,
    /// The notices about connectors for which the last backup retains no WAL.
    uncovered: Vec<String>,
}

impl Runner {
    pub(super) fn new(prepared: Prepared, store: Store, source: BackupSource, slots: Arc<Slots>) -> Self {
        let Prepared { config, directory, state, memory, pacing, databases, .. } = prepared;
        let heartbeat = super::heartbeat(&config, &store);
        let uploader = Uploader::new(store.clone(), String::new());
        Self {
            admission: Arc::new(Admission::new(store.clone(), source.clone(), databases.clone())),
            databases,
            identities: Identities::new(),
            checked_sessions: 0,
            lacks_copy: false,
            config,
            directory,
            heartbeat,
            store,
            source,
            slots,
            state,
            uploader,
            memory,
            pacing,
            backoff: Backoff::default(),
            owes_expiry: false,
            uncovered: Vec::new(),
        }
    }

    pub(super) async fn run(self, terms: Terms, requests: mpsc::Receiver<Request>) {
        let heartbeat = self.heartbeat.clone();
        let admission = Arc::clone(&self.admission);
        let beating = async {
            loop {
                let term = async {
                    admission.until_given(heartbeat.heartbeat()).await;
                    super::keep_beating(&heartbeat).await
                };
                terms.run(term).await;
            }
        };
        tokio::join!(self.serve(&terms, requests), beating);
    }

    async fn serve(mut self, terms: &Terms, mut requests: mpsc::Receiver<Request>) {
        loop {
            let mut request = tokio::select! {
                biased;
                _ = terms.begun() => None,
                Some(request) = requests.recv() => Some(request),
            };
            // A member shows as the leader shortly before its term begins, and must not refuse a request then.
            let (elected, is_ready) = (Instant::now(), || terms.is_leader() && self.slots.are_ready());
            while self.source.is_leader() && !is_ready() && elected.elapsed() < CONNECTOR_WAIT {
                request = request.or_else(|| requests.try_recv().ok());
                if request.as_ref().is_some_and(|it| it.kind == Kind::Last) {
                    break;
                }
                sleep(TICK).await;
            }
            if terms.is_leader() {
                self.lead(terms, request, &mut requests).await;
            } else if let Some(request) = request {
                let refusal =
                    "this node is not the leader; run the command on the leader, which `pillion cluster status` names";
                request.updates.send_replace(Update::Failed(refusal.to_owned()));
            }
        }
    }

    /// Takes backups for as long as this node leads. An attempt outlasts the term, so that it reports its result.
    async fn lead(&mut self, terms: &Terms, mut request: Option<Request>, requests: &mut mpsc::Receiver<Request>) {
        let (mut last, mut delay, mut has_failed) = (Instant::now(), Duration::ZERO, false);
        while terms.is_leader() {
            let remaining = delay.saturating_sub(last.elapsed());
            tokio::select! {
                biased;
                Some(received) = requests.recv(), if request.is_none() => request = Some(received),
                () = sleep(remaining.min(2 * TICK)) => {}
            }
            let is_needed_early = !has_failed && last.elapsed() > EARLY_INTERVAL && self.slots.need_backup();
            if request.is_some() || remaining.is_zero() || is_needed_early || !has_failed && self.is_outdated().await {
                if !has_failed {
                    self.backoff = Backoff::default();
                }
                let is_last = request.as_ref().is_some_and(|it| it.kind == Kind::Last);
                has_failed = !self.attempt(request.take()).await;
                if is_last {
                    // The released heartbeat names this backup, so no other may follow it.
                    return std::future::pending().await;
                }
                (last, delay) = (Instant::now(), self.config.interval);
                if has_failed {
                    delay = self.backoff.next_delay(RETRY_DELAY_MIN, RETRY_DELAY_MAX.min(delay));
                }
            }
        }
    }

    /// Whether the newest backup would no longer be restored unattended.
    async fn is_outdated(&mut self) -> bool {
        let sessions = self.databases.sessions();
        let has_new_session = std::mem::replace(&mut self.checked_sessions, sessions) != sessions;
        self.slots.have_new_source()
            || has_new_session && (self.lacks_copy || self.databases.have_changed(&self.identities).await)
    }

    /// Takes one backup, expires old ones, reports the result, and returns whether the backup succeeded.
    async fn attempt(&mut self, request: Option<Request>) -> bool {
        let report = |update| drop(request.as_ref().map(|request| request.updates.send_replace(update)));
        let kind = request.as_ref().map_or(Kind::Periodic, |request| request.kind);
        if self.owes_expiry && kind != Kind::Last {
            // The one after the backup reports an error that lasts.
            let _ = self.clean_up().await;
        }
        let mut result = self.back_up(kind, &|done, total| report(Update::Progress(done, total))).await;
        let failure = result.as_ref().err().map(|error| format!("{error:#}"));
        let mut problems = Vec::from_iter(failure.iter().map(|error| format!("the backup failed: {error}")));
        if let Some(problem) = problems.first()
            && self.backoff.should_log(problem)
        {
            tracing::error!("{problem}");
        }
        let expiry =
            if kind == Kind::Last { None } else { self.clean_up().await.err().map(|error| format!("{error:#}")) };
        let expiry = expiry.filter(|error| failure.as_ref() != Some(error));
        let mut warnings = result.as_mut().map(|taken| std::mem::take(&mut taken.warnings)).unwrap_or_default();
        warnings.extend(expiry.map(|error| format!("old backups do not expire: {error}")));
        let mut has_conflict = result.as_ref().is_err_and(anyhow::Error::is::<ForeignBackups>);
        if result.is_ok()
            && kind != Kind::Last
            && let Err(error) = self.check_histories().await
        {
            has_conflict = self.config.restores_if_empty && error.is::<Fork>();
            warnings.push(format!("{error:#}"));
        }
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        problems.extend(warnings.clone());
        // These follow from the configuration, so they are no problem that anyone could clear.
        warnings.extend(self.uncovered.clone());
        let update =
            result.map_or_else(|_| Update::Failed(problems.join("\n")), |it| Update::Done(Taken { warnings, ..it }));
        self.state.send_modify(|status| {
            status.problems = problems;
            status.has_conflict = has_conflict;
            match &update {
                Update::Done(taken) => status.uploaded_bytes += taken.uploaded_bytes,
                _ => status.failures += 1,
            }
        });
        if let Update::Done(Taken { history, number, bytes, uploaded_bytes, .. }) = &update {
            let uncovered = (!self.uncovered.is_empty()).then(|| self.uncovered.join("; "));
            tracing::info!(history, number, bytes, uploaded_bytes, uncovered, "backup is complete");
            if kind == Kind::Last
                && let Err(error) = self.heartbeat.release(history.clone(), *number).await
            {
                tracing::warn!(%error, "the heartbeat was not released, so a successor waits for its timeout");
            }
        }
        report(update);
        failure.is_none()
    }

    async fn back_up(&mut self, kind: Kind, progress: Progress<'_>) -> Result<Taken> {
        if !self.slots.are_streaming() && self.directory.join(empty::MARK).exists()
            || empty::awaits_adoption(&self.directory)
        {
            let unchecked = "the data directory is new, and its replication slots have not been checked yet";
            bail!(empty::reason(&self.directory).unwrap_or_else(|| unchecked.to_owned()));
        }
        self.admission.require().await?;
        let (mut note, history) = self.read_history().await?;
        let (url, is_manual) = (self.store.destination().to_string(), matches!(kind, Kind::Manual | Kind::StartOver));
        if history.backups.is_empty()
            && kind != Kind::StartOver
            && (self.lacks_last(&note, &history) || self.lacks_parent(&note).await?)
        {
            bail!(
                "the earlier backups are no longer at {url}; check that its volume is mounted. If they were deleted on \
                 purpose, run `pillion backup now --start-over`"
            );
        }
        note.number += 1;
        note.save(&self.source).await?;
        let mut warnings = Vec::from_iter(self.uploader.begin(&history, is_manual).await?);
        warnings.extend(self.heartbeat.beat().await.err().map(|error| error.to_string()));
        let preview = self.source.preview().await?;
        self.uploader.limit(self.memory, self.pacing.clone());
        self.uploader.prepare(&preview, progress).await?;
        warnings.extend(self.uploader.memory_shortage());
        let databases = self.identify_databases(kind).await;
        // The copies come before the cut, so that none is ahead of its connector's progress in the cut.
        let mut copies = self.slots.copy(&note, &preview.cluster_id, kind == Kind::Last).await;
        self.lacks_copy = !copies.warnings.is_empty();
        warnings.append(&mut copies.warnings);
        self.uncovered = self.slots.uncovered(&preview);
        drop(preview);
        let published_ms = self.slots.published_ms();
        let (pending, slots) = self.slots.begin_cut(&self.source, &copies).await?;
        let entry = Entry { history: note.history.clone(), number: note.number, time_ms: now_ms(), is_manual };
        let cut = pending.finish().await?;
        let mut header = Header {
            version: FORMAT_VERSION,
            cluster_id: cut.cluster_id.clone(),
            leader_epoch: cut.leader_epoch,
            host: self.heartbeat.heartbeat().host.clone(),
            connectors: self.slots.own_names(),
            databases,
            recovering: self.slots.recovering(),
            uncovered: self.uncovered.clone(),
            published_ms,
            requires_login: LocalLogin::was_closed(&self.directory),
            ancestors: note.ancestors.clone(),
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
        Ok(Taken { history, number, time_ms, bytes, uploaded_bytes, warnings })
    }

    async fn identify_databases(&mut self, kind: Kind) -> Identities {
        self.checked_sessions = self.databases.sessions();
        let limit = if kind == Kind::Last { LAST_IDENTITY_TIMEOUT } else { HOLD_MAX };
        timeout(limit, self.databases.identify(&self.identities)).await.unwrap_or_else(|_| self.identities.clone())
    }

    /// It follows a failure too, which may have left a slot's copy or a full destination.
    async fn clean_up(&mut self) -> Result<()> {
        if !self.source.is_leader() || !self.admission.is_given() {
            return Ok(());
        }
        let (note, history) = self.read_history().await?;
        // The chunks of a manifest that a faulty listing omits would look unused.
        self.owes_expiry = self.lacks_last(&note, &history);
        ensure!(!self.owes_expiry, "the destination does not list the last backup");
        Ok(self.uploader.expire(history, self.config.retention).await?)
    }

    /// Reports a fork, or else expires the ancestors. Release 0.2.0 left several histories without a report.
    async fn check_histories(&self) -> Result<()> {
        let note = Note::load(&self.source).await?;
        if note.ancestors.is_none() && !self.config.restores_if_empty {
            return Ok(());
        }
        let all = histories(&self.store).await?;
        if let Some(fork) = fork(&all) {
            bail!(Fork { own: note.history, fork });
        }
        expire_ancestors(&self.store, &all, &note.history, self.config.retention)
            .await
            .context("old histories do not expire")
    }

    async fn lacks_parent(&self, note: &Note) -> Result<bool> {
        let Some(parent) = note.ancestors.as_ref().and_then(|all| all.first()) else { return Ok(false) };
        Ok(note.restored_from == Some(self.store.destination().to_string())
            && History::read(&self.store, &parent.history).await?.backups.is_empty())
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
        let newest = history.newest_readable(&self.store).await?;
        self.state.send_modify(|status| {
            (status.newest_ms, status.bytes) = newest.as_ref().map(|(time, header)| (*time, header.bytes)).unzip();
            status.published_ms = newest.as_ref().map(|(_, header)| header.published_ms.clone()).unwrap_or_default();
        });
        self.identities = newest.as_ref().map_or(&note.inherited_databases, |(_, header)| &header.databases).clone();
        let slots =
            newest.map(|(_, header)| serde_json::from_value::<Vec<SlotCopy>>(header.slots.into())).transpose()?;
        self.slots.keep_only(&note, slots.as_deref()).await;
        Ok((note, history))
    }
}
