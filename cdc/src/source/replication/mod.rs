//! Opens a replication session: set-up, checks, the server's identity, and the stream of [`crate::postgres::walsender`].

mod demoted;
pub(crate) mod recovery;
pub(super) mod recreated;
mod row_watch;
mod session;
mod stall;
mod standby;
mod table_watch;
mod visibility;
mod watchdog;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio_util::task::AbortOnDropHandle;

use super::stored::widen;
use super::{ReplicationError, ReplicationSource, Resume, of_control};
use crate::catalog::{Catalog, Selection, Tracker};
use crate::config::{ConnectorConfig, Delivery};
use crate::handle::Connector;
use crate::postgres::quoting::array;
use crate::postgres::server::{connect, identify, in_time};
use crate::postgres::walsender::{Decoding, WalStream, Walsender};
use crate::postgres::{Charset, Control, ControlError, Leadership, Lsn, ServerIdentity, SlotPosition};
use crate::preflight::{self, Check, CheckFailure};
use crate::progress::{SourceName, recreated_slot};
use crate::setup;
use crate::setup::decisions::refusal_of_auto_init;
use crate::status::SlotSession;
pub(crate) use session::PostgresSession;
use table_watch::TableWatch;
pub(crate) use table_watch::not_ready;
use watchdog::{Monitor, SourceState, Watchdog, message_lock};

/// How often a leader that waits for the slot checks whether a deposed leader has taken it again.
const EVICTION_INTERVAL: Duration = Duration::from_millis(500);

/// One database's slot and publication.
#[derive(Clone)]
pub(crate) struct PostgresSource {
    pub(crate) connector: Arc<Connector>,
    /// Whether a session has been opened. From then on nothing is created: a slot that goes missing has taken rows with
    /// it, and a new one would hide that.
    has_opened: bool,
    /// Set by each session on a primary.
    stale_slot_cleaner: Option<Arc<AbortOnDropHandle<()>>>,
    shared: Arc<SourceState>,
    charset: Option<Arc<Charset>>,
}

/// A started stream.
struct Started {
    identity: ServerIdentity,
    stream: WalStream,
    walsender_pid: i32,
    has_message_lock: bool,
}

impl ReplicationSource for PostgresSource {
    type Session = PostgresSession;

    async fn open(&mut self, resume: Option<&Resume>) -> Result<(ServerIdentity, PostgresSession), ReplicationError> {
        let control = self.prepare(true).await?;
        if let Some(leadership) = &self.connector.leadership {
            leadership.evict_predecessors(&control).await;
        }
        let Started { identity, stream, walsender_pid, has_message_lock } = match self.start(&control, resume).await {
            Ok(started) => started,
            // The slot was dropped after the checks, which the next attempt repeats.
            Err(error) if matches!(preflight::slot_state(&control, &self.connector.slot).await, Ok(None)) => {
                return Err(ReplicationError::Lost(error.into()));
            }
            Err(error) => return Err(self.with_holder(error).await),
        };
        // A recovery that began during the checks may have found the slot free. A later one waits for it.
        self.yield_to_recovery(&control).await?;
        // Read only now: whoever had the slot until a moment ago may have moved it, and published newer WAL.
        let slot = slot_position(&control, &self.connector).await.map_err(of_control)?;
        let flush_lsn = identity.flush_lsn.max(control.server_lsn().await.map_err(of_control)?);
        self.connector.status.source().open(slot.confirmed, flush_lsn);
        self.connector.status.progress().connected(self.connector.postgres.location());
        let url = control.url().clone();
        let mut monitor =
            Monitor::new(control, &self.connector, Arc::clone(&self.shared), stream.control(), walsender_pid);
        // Before anything is confirmed, which must not happen as a synchronous standby.
        // A problem is left to the next check: a walsender that has failed already has sent rows and the reason.
        let _ = monitor.check().await;
        self.has_opened = true;
        self.connector.status.set_confirmed(slot.confirmed);
        self.connector.status.stream().set_session(SlotSession {
            url: url.clone(),
            server: identity.clone(),
            walsender_pid,
        });
        let session = PostgresSession::new(
            stream,
            Watchdog::start(monitor),
            self.connector.status.clone(),
            url,
            slot.confirmed,
            has_message_lock,
        );
        Ok((ServerIdentity { slot, flush_lsn, ..identity }, session))
    }

    async fn until_free(&mut self) {
        // What goes wrong here goes wrong again when the session is opened, and is told there.
        if let Ok(control) = Control::connect(&self.connector.postgres).await {
            tokio::select! {
                _ = preflight::until_slot_is_free(&control, &self.connector.slot) => {}
                _ = stall::follow_holder(&control, &self.connector) => {}
                _ = Box::pin(standby::watch_holder(&control, &self.connector)) => {}
                never = keep_evicting(&control, self.connector.leadership.as_ref()) => match never {},
            }
            self.connector.status.source().set_other_consumer(None);
        }
    }
}

impl PostgresSource {
    pub(crate) fn new(connector: &Connector) -> PostgresSource {
        let tracker = Mutex::new(Tracker::new(&connector.tables));
        let (list, captured) = watch::channel(Selection::default());
        let tables = connector.capture.is_enabled().then(|| Mutex::new(TableWatch::new(connector, list)));
        let shared = Arc::new(SourceState {
            tracker,
            tables,
            captured,
            synchronous: parking_lot::Mutex::default(),
            has_synchronous_standbys: false.into(),
            pending_gap: parking_lot::Mutex::default(),
        });
        PostgresSource {
            connector: Arc::new(connector.clone()),
            has_opened: false,
            stale_slot_cleaner: None,
            shared,
            charset: None,
        }
    }

    /// Sets up if asked to, and runs the checks that `pillion doctor` runs. Without the slot where that is created
    /// together with a snapshot.
    pub(crate) async fn prepare(&self, with_slot: bool) -> Result<Control, ReplicationError> {
        let control = Control::connect(&self.connector.postgres).await.map_err(of_control)?;
        self.yield_to_recovery(&control).await?;
        let is_standby = is_standby(&control).await.map_err(of_control)?;
        if is_standby {
            demoted::refuse(&control, &self.connector, self.stale_slot_cleaner.is_some()).await?;
        }
        let recreates_slot = self.note_lost_slot(&control, with_slot && !is_standby).await.map_err(of_control)?;
        let may_wait = is_standby && (self.has_opened || self.connector.postgres.each_host().len() > 1);
        Box::pin(super::migrate(&control, &self.connector)).await?;
        // `pillion dev` publishes earlier rows by itself.
        let may_create_slot = self.connector.auto_init && with_slot && !self.has_opened && !is_standby;
        if may_create_slot
            && !(recreates_slot || self.connector.tolerates_missing_columns)
            && let Some(reason) = Box::pin(refusal_of_auto_init(&control, &self.connector)).await.map_err(of_control)?
        {
            return Err(ReplicationError::Halted(reason));
        }
        let mut failures = self.set_up_and_check(&control, with_slot, is_standby).await.map_err(of_control)?;
        if !is_standby && failures.iter().any(|failure| matches!(failure, CheckFailure::NotPublished { .. })) {
            let catalog = Catalog::of(control.client(), &self.connector.tables, &self.connector.publication).await;
            Box::pin(self.publish_recreated(&control, &catalog.map_err(of_control)?)).await?;
            failures = self.set_up_and_check(&control, with_slot, is_standby).await.map_err(of_control)?;
        }
        if let Some(tables) = self.shared.tables.as_ref().filter(|_| failures.is_empty()) {
            match tables.lock().await.prepare(&control, &self.connector, !is_standby).await {
                Err(ReplicationError::Halted(reason)) if may_wait => return Err(ReplicationError::Lost(reason.into())),
                outcome => failures.extend(outcome?),
            }
        }
        if recreates_slot {
            let note = preflight::creation_note(&self.connector.slot);
            recreated_slot::store(control.client(), &note, self.connector.status.progress().gap())
                .await
                .map_err(of_control)?;
        }
        failures.retain(|failure| with_slot || !matches!(failure, CheckFailure::NoSlot { .. }));
        let may_be_promoted = |failure: &CheckFailure| may_wait || matches!(failure, CheckFailure::SlotSynced { .. });
        match failures.first() {
            None => Ok(control),
            Some(failure) if may_be_promoted(failure) => Err(ReplicationError::Lost(failure.clone().into())),
            Some(CheckFailure::NoTable { table }) if self.awaits_dropped_table().await => Err(ReplicationError::Lost(
                format!(
                    "table {table} does not exist any more. The connector waits for the service to create it again"
                )
                .into(),
            )),
            Some(_) => Err(super::of_failures(&self.connector, failures, with_slot)),
        }
    }

    /// An ORM may drop its tables when the service stops. The connector of a Debezium file waits for any missing table, and
    /// `pillion dev` restarts its connectors by itself.
    async fn awaits_dropped_table(&self) -> bool {
        self.connector.autocreate().is_none()
            && !self.connector.tolerates_missing_columns
            && self.connector.status.snapshot().sessions > 0
            && self.shared.tracker.lock().await.has_seen_published()
    }

    /// Adds the tables that have replaced an outbox to the publication. Returns whether there were any.
    pub(super) async fn publish_recreated(
        &self,
        control: &Control,
        catalog: &Catalog,
    ) -> Result<bool, ReplicationError> {
        let mut has_added = false;
        for table in catalog.tables.iter().filter(|table| table.root().published.is_none()) {
            let former = self.shared.tracker.lock().await.last_published(table.name());
            let outcome = recreated::publish(control, &self.connector, table, former).await?;
            if let recreated::Outcome::Published { risk: Some(cause) } = outcome {
                self.note_gap(cause);
            }
            has_added |= outcome != recreated::Outcome::Unchanged;
        }
        Ok(has_added)
    }

    /// Keeps the cause of a gap until a session has read the stored progress, to which it is then added.
    pub(super) fn note_gap(&self, cause: &'static str) {
        *self.shared.pending_gap.lock() = Some(cause);
    }

    pub(super) fn take_gap(&self) -> Option<&'static str> {
        self.shared.pending_gap.lock().take()
    }

    async fn yield_to_recovery(&self, control: &Control) -> Result<(), ReplicationError> {
        if recovery::is_locked(control, &self.connector).await.map_err(of_control)? {
            return Err(ReplicationError::Lost("another process is recovering the outbox".into()));
        }
        Ok(())
    }

    /// Accepts a gap if `auto.init` is about to recreate the slot and no progress record would show that.
    async fn note_lost_slot(&self, control: &Control, may_create: bool) -> Result<bool, ControlError> {
        let Connector { config, status, .. } = &*self.connector;
        let ConnectorConfig { slot, delivery, auto_init, .. } = config;
        // `pillion dev` republishes the rows by itself.
        if *delivery != Delivery::AtLeastOnce || config.tolerates_missing_columns {
            return Ok(false);
        }
        let is_lost =
            recreated_slot::load(control.client(), status.progress(), slot, &preflight::creation_note(slot)).await?;
        let recreates = is_lost && may_create && *auto_init && !self.has_opened;
        if recreates {
            let position = control.server_lsn().await?;
            let cause = format!("auto.init recreated the lost slot {slot}, and skipped its events before {position}");
            tracing::warn!("{cause}");
            status.progress().recreating_slot(cause);
        }
        Ok(recreates)
    }

    async fn set_up_and_check(
        &self,
        control: &Control,
        with_slot: bool,
        is_standby: bool,
    ) -> Result<Vec<CheckFailure>, ControlError> {
        let connector = &*self.connector;
        let mut failures = preflight::server(control).await?;
        if failures.is_empty() {
            setup::disable_two_phase(control, &connector.slot).await?;
            if connector.auto_init && !self.has_opened && !is_standby && self.shared.tables.is_none() {
                setup::auto_init(control, connector, with_slot).await?;
            }
        }
        if self.shared.tables.is_some() {
            return Ok(failures);
        }
        let catalog = self.shared.tracker.lock().await.refresh(control.client(), &connector.publication).await?;
        failures.extend(preflight::replicated(control.client(), connector, &catalog).await?);
        failures.retain(|failure| failure.check() != Check::Columns);
        if !with_slot
            && connector.autocreate().is_some()
            && catalog.publication.as_ref().is_some_and(|it| it.is_implicit)
        {
            // The slot need not wait for a table that the publication will cover.
            failures.retain(|failure| !matches!(failure, CheckFailure::NoTable { .. }));
        }
        if failures.iter().all(|failure| matches!(failure, CheckFailure::NoSlot { .. })) {
            failures.extend(preflight::columns::at_start(control, &catalog, connector).await?);
        }
        Ok(failures)
    }

    async fn start(&mut self, control: &Control, resume: Option<&Resume>) -> Result<Started, ReplicationError> {
        let ConnectorConfig { slot, publication, row_bytes_max, .. } = &self.connector.config;
        let charset = match &self.charset {
            Some(charset) => Arc::clone(charset),
            None => Arc::new(Charset::load(control.client()).await.map_err(of_control)?),
        };
        self.charset = Some(Arc::clone(&charset));
        let mut walsender = in_time(Walsender::connect(control.url(), slot)).await?;
        let lock = self.connector.published_message_prefix().map(message_lock);
        let lock = lock.map_or_else(|| "true".to_owned(), |key| format!("pg_try_advisory_lock({key})"));
        let epoch = self.connector.leadership.as_ref().map_or_else(|| "true".to_owned(), Leadership::session_lock);
        let query = format!("SELECT pg_backend_pid(), pg_is_in_recovery(), {lock}, {epoch}");
        let state = in_time(walsender.command(&query)).await?;
        let is_true = |index: usize| state.get(index).is_some_and(|value| value == "t");
        let walsender_pid = state.first().and_then(|pid| pid.parse().ok()).unwrap_or(0);
        let identity = in_time(identify(&mut walsender)).await?;
        if is_true(1) {
            walsender.guard_timeline(in_time(Walsender::connect(control.url(), slot)).await?, identity.timeline);
        } else {
            let cleaner = tokio::spawn(demoted::drop_stale_slots(Arc::clone(&self.connector)));
            self.stale_slot_cleaner = Some(Arc::new(AbortOnDropHandle::new(cleaner)));
        }
        in_time(walsender.use_charset(charset)).await?;
        // A slot that is taken over has no progress from which to recover.
        if self.connector.recovers() && !self.connector.capture.is_enabled() && !self.connector.takes_slot_over() {
            in_time(walsender.refuse_lost_changes()).await?;
        } else if !self.may_skip_early_changes(control).await.map_err(of_control)? {
            in_time(walsender.refuse_skipped_changes()).await?;
        }
        let position = resume.map_or(Lsn::ZERO, |resume| resume.position(&identity));
        let decoding = Decoding { row_bytes_max: *row_bytes_max, keeps_changes: self.connector.capture.is_enabled() };
        let stream = in_time(walsender.stream((slot, publication), position, decoding)).await?;
        Ok(Started { identity, stream, walsender_pid, has_message_lock: is_true(2) })
    }

    /// Whether the slot precedes the publication, but none of the changes in between can belong to the connector's tables.
    /// That happens when a script creates the slot, and a later migration creates the tables with their publication.
    async fn may_skip_early_changes(&self, control: &Control) -> Result<bool, ControlError> {
        let ConnectorConfig { slot, publication, tables, .. } = &self.connector.config;
        // `pillion dev` republishes the rows by itself.
        if self.connector.tolerates_missing_columns {
            return Ok(true);
        }
        let query = "select from pg_publication p, pg_replication_slots s
            where pubname = $1 and slot_name = $2 and age(p.xmin) between 0 and age(s.catalog_xmin)
              and not exists (select from pg_publication other where other.oid < p.oid)
              and not exists (select from pg_attribute created where attrelid = any($3::oid[]) and attnum = -1
                  and (age(created.xmin) not between 0 and age(s.catalog_xmin)
                      or age(created.xmin) > age(p.xmin) and pg_relation_size(attrelid) > 0))";
        // The first query leaves the tables out, because a table connector may have thousands.
        if control.client().query_opt(query, &[publication, slot, &"{}"]).await?.is_none() {
            return Ok(false);
        }
        let oids = array(Catalog::of(control.client(), tables, publication).await?.members().map(|member| member.oid));
        Ok(control.client().query_opt(query, &[publication, slot, &oids]).await?.is_some())
    }

    /// Names who holds the slot, if that can be found out.
    async fn with_holder(&self, error: ReplicationError) -> ReplicationError {
        let ReplicationError::SlotBusy { reason } = error else { return error };
        match preflight::slot_holder(&self.connector.postgres, &self.connector.slot).await {
            Ok(Some(holder)) => {
                ReplicationError::SlotBusy { reason: format!("slot {} is held by {holder}", self.connector.slot) }
            }
            _ => ReplicationError::SlotBusy { reason },
        }
    }
}

pub(crate) async fn slot_position(control: &Control, config: &ConnectorConfig) -> Result<SlotPosition, ControlError> {
    let state = preflight::slot_state(control, &config.slot).await?;
    let confirmed = state.map_or(Lsn::ZERO, |state| state.confirmed_flush);
    let is_new = preflight::slot_made_at(control, &config.source()).await? == Some(confirmed);
    let mut first_transaction = control.next_transaction().await?;
    if is_new {
        // The transaction that recorded the slot's position began after the slot was created.
        let query = "select d.xmin::text::int8 from pg_description d join pg_publication p on p.oid = d.objoid
            where d.classoid = 'pg_publication'::regclass and p.pubname = $1";
        if let Some(row) = control.client().query_opt(query, &[&config.publication]).await? {
            let recorded_by = row.try_get::<_, i64>(0)? as u32;
            first_transaction = widen(recorded_by, first_transaction.cast_unsigned()).cast_signed();
        }
    }
    Ok(SlotPosition { confirmed, is_new, is_pending: false, first_transaction })
}

/// The name of the connector's progress. A replication connection reports the system id without any further privilege.
async fn source_name(control: &Control, config: &ConnectorConfig) -> Result<SourceName, ReplicationError> {
    let (server, _) = connect(control.url(), &config.slot).await?;
    Ok(SourceName { system_id: server.system_id, slot: config.slot.clone() })
}

async fn keep_evicting(control: &Control, leadership: Option<&Leadership>) -> ! {
    let Some(leadership) = leadership else { std::future::pending::<!>().await };
    loop {
        leadership.evict_predecessors(control).await;
        tokio::time::sleep(EVICTION_INTERVAL).await;
    }
}

pub(crate) async fn is_standby(control: &Control) -> Result<bool, ControlError> {
    Ok(control.client().query_one("select pg_is_in_recovery()", &[]).await?.try_get(0)?)
}
