//! The identity of a polled database: the name of its progress record, and a lock that keeps a second poller waiting.

use std::time::Duration;

use pillion_trace_context::causes;
use tokio_util::task::AbortOnDropHandle;

use super::window::Origin;
use crate::config::{ConnectorConfig, SourceMode};
use crate::postgres::profile::HOLD_LOCK;
use crate::postgres::quoting::literal;
use crate::postgres::server;
use crate::postgres::{Client, Control, ControlError, Leadership, Lsn, ServerIdentity, SlotPosition, ask};
use crate::progress::{Progress, SourceName};
use crate::publish::{Cluster, KafkaCluster, PublishError};
use crate::source::ReplicationError;

const SYSTEM_ID: &str = "SELECT system_identifier FROM pg_control_system()";

/// How often the lock's transaction is replaced, so that it does not look like a forgotten one.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// Stands in for a slot, which has one reader at a time: an advisory lock, which any role may take, on a standby too.
///
/// It is a transaction-level lock on a connection of its own. A pooler in transaction mode keeps an open transaction on
/// one server connection, and would leave a session-level lock behind in its pool. The transaction holds no snapshot.
/// Exactly-once delivery does not depend on the lock, but on fencing in the cluster.
pub(super) struct NameLock(AbortOnDropHandle<ReplicationError>);

impl NameLock {
    /// # Errors
    /// [`ReplicationError::SlotBusy`] while another connector has the name.
    pub(super) async fn take(
        control: Control,
        name: &str,
        leadership: Option<&Leadership>,
    ) -> Result<NameLock, ReplicationError> {
        if let Some(leadership) = leadership {
            leadership.evict_predecessors(&control).await;
        }
        let (name, epoch) =
            (name.to_owned(), leadership.map_or_else(|| "true".to_owned(), Leadership::transaction_lock));
        try_lock(&control, "BEGIN ISOLATION LEVEL READ COMMITTED", &name, &epoch).await?;
        Ok(NameLock(AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                tokio::time::sleep(RENEWAL_INTERVAL).await;
                if let Err(error) = try_lock(&control, "COMMIT AND CHAIN", &name, &epoch).await {
                    return error;
                }
            }
        }))))
    }

    /// Completes when the lock is lost. Must not be called again after that.
    pub(super) async fn lost(&mut self) -> ReplicationError {
        (&mut self.0).await.unwrap_or_else(|error| ReplicationError::Lost(error.into()))
    }
}

/// `epoch` is an expression that is evaluated together with the lock.
async fn try_lock(control: &Control, begin: &str, name: &str, epoch: &str) -> Result<(), ReplicationError> {
    let query = format!("{begin}; {HOLD_LOCK} SELECT pg_try_advisory_xact_lock({}), {epoch}", lock(name));
    let rows = ask(control.client(), &query).await.map_err(|error| ReplicationError::Lost(error.into()))?;
    if rows.first().and_then(|row| row.get(0)) == Some("t") {
        return Ok(());
    }
    // A pooler discards a server connection whose client leaves inside a transaction.
    let _ = control.client().batch_execute("ROLLBACK").await;
    Err(ReplicationError::SlotBusy { reason: format!("another connector polls this database as {name}") })
}

/// The name for a database of a server in which another database has the `shared` name.
pub(crate) fn qualified(shared: &SourceName, database: u32) -> SourceName {
    SourceName { system_id: format!("{}.{database}", shared.system_id), slot: shared.slot.clone() }
}

/// Whether `progress` was written for another database.
pub(crate) fn is_of_other(progress: Option<&Progress>, database: u32) -> bool {
    progress.and_then(Origin::of).is_some_and(|origin| origin.database != database)
}

/// The name under which a polled database's progress is stored. Databases of one server may use the same `slot.name`:
/// the first to store progress keeps the `shared` name, and the others get a [`qualified`] one.
///
/// # Errors
/// When the cluster cannot be read.
pub(crate) async fn choose_name(
    cluster: &impl Cluster,
    shared: &SourceName,
    database: u32,
) -> Result<SourceName, PublishError> {
    let own = qualified(shared, database);
    let is_own = cluster.stored_progress(&own).await?.is_some()
        || is_of_other(cluster.stored_progress(shared).await?.as_ref(), database);
    Ok(if is_own { own } else { shared.clone() })
}

/// The name under which the connector of `config` stores its progress, for commands beside it. The inner error says why
/// the cluster, which decides it for a polled database, cannot be read.
///
/// # Errors
/// When the database cannot be read.
pub(crate) async fn source_name(
    control: &Control,
    config: &ConnectorConfig,
) -> Result<Result<SourceName, String>, ControlError> {
    let shared = SourceName { system_id: system_id(control, config).await?, slot: config.slot.clone() };
    if config.source_options.mode != SourceMode::Polling {
        return Ok(Ok(shared));
    }
    let name = choose_name(&KafkaCluster::new(config), &shared, database(control).await?).await;
    Ok(name.map_err(|error| causes::text(&error)))
}

/// The system id in the name of the connector's progress.
pub(crate) async fn system_id(control: &Control, config: &ConnectorConfig) -> Result<String, ControlError> {
    match config.source_options.mode {
        SourceMode::Polling => Ok(identify(control).await?.system_id),
        _ => streamed_system_id(control, &config.slot).await,
    }
}

/// The system id of a connector that streams. If the server refuses the SQL function, a replication connection reports it.
pub(crate) async fn streamed_system_id(control: &Control, slot: &str) -> Result<String, ControlError> {
    if let Some(system_id) = allowed(control, SYSTEM_ID).await? {
        return Ok(system_id);
    }
    match server::connect(control.url(), slot).await {
        Ok((server, _)) => Ok(server.system_id),
        Err(error) => Err(ControlError::Refused {
            url: control.url().to_string(),
            reason: format!(
                "{}. The role needs a replication connection, or EXECUTE on pg_control_system()",
                causes::text(&error)
            ),
        }),
    }
}

/// The OID of the current database.
pub(crate) async fn database(control: &Control) -> Result<u32, ControlError> {
    let query = "select oid from pg_database where datname = current_database()";
    Ok(control.client().query_one(query, &[]).await?.try_get(0)?)
}

/// Who has the name, for a message.
pub(crate) async fn holder(client: &Client, name: &str) -> Result<Option<String>, ControlError> {
    // The two halves of the lock's number, as pg_locks has it (PostgreSQL documentation, 54.12).
    let query = format!(
        "SELECT coalesce(a.application_name, '') || ' (process ' || l.pid || coalesce(' from ' || host(a.client_addr), '') || ')'
         FROM pg_locks l LEFT JOIN pg_stat_activity a ON a.pid = l.pid
         WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND l.granted
           AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
           AND (l.classid::int8 << 32) | l.objid::int8 = {}",
        lock(name)
    );
    Ok(ask(client, &query).await?.first().and_then(|row| row.get(0)).map(str::to_owned))
}

/// The lock's number, as SQL.
fn lock(name: &str) -> String {
    format!("hashtextextended({}, 0)", literal(&format!("pillion polling {name}")))
}

/// Which server answers. Where the role may not ask for the system identifier, the database's object id stands for it:
/// it survives restarts and failovers, and tells databases of one server apart, not servers.
pub(crate) async fn identify(control: &Control) -> Result<ServerIdentity, ControlError> {
    let system_id = match allowed(control, SYSTEM_ID).await? {
        Some(system_id) => system_id,
        None => format!("database-{}", database(control).await?),
    };
    // A standby has no log of its own to name; its control file says which timeline it follows.
    let timeline = match allowed(control, "SELECT pg_walfile_name(pg_current_wal_lsn())").await? {
        Some(file) => file.get(..8).and_then(|timeline| u32::from_str_radix(timeline, 16).ok()),
        None => {
            let query = "SELECT greatest(timeline_id, min_recovery_end_timeline) FROM pg_control_checkpoint(), pg_control_recovery()";
            allowed(control, query).await?.and_then(|id| id.parse().ok())
        }
    };
    // Whether the server fell behind what was published is told by its transaction ids instead.
    let flush_lsn = Lsn::new(u64::MAX);
    // And whether anything was published before, only the progress record says.
    let slot = SlotPosition { confirmed: Lsn::ZERO, is_new: true, ..SlotPosition::default() };
    Ok(ServerIdentity { system_id, timeline: timeline.unwrap_or(0), ancestors: None, flush_lsn, slot })
}

/// Whether the server can be asked how far its log is written to disk. A standby has only what is, and some
/// Postgres-like services do not say.
pub(super) async fn knows_flush(control: &Control) -> Result<bool, ControlError> {
    let query = "SELECT pg_current_wal_insert_lsn(), pg_current_wal_flush_lsn()";
    Ok(allowed(control, query).await?.is_some())
}

/// The answer's only value; `None` where the server refuses the question.
async fn allowed(control: &Control, query: &str) -> Result<Option<String>, ControlError> {
    match ask(control.client(), query).await {
        Ok(rows) => Ok(rows.first().and_then(|row| row.get(0)).map(str::to_owned)),
        Err(ControlError::Query(error)) if error.as_db_error().is_some() => Ok(None),
        Err(error) => Err(error),
    }
}
