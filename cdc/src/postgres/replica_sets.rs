//! The table in which a replica set of brokers records its leader: one row per set, written by compare-and-swap.
//!
//! Each call is a single round trip. A member that freezes therefore holds no lock that could block an election, and a
//! connection pooler may stand in between.

use std::time::{Duration, Instant};

use thiserror::Error;
use tokio::sync::Mutex;
use tokio_postgres::SimpleQueryRow;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_util::task::AbortOnDropHandle;

use super::control::{Control, ControlError, ask};
use super::quoting::literal;
use super::url::PostgresUrl;

/// The statements name the schema, so that members with different search paths cannot use different tables.
pub(crate) const REPLICA_SET_TABLE: &str = "pillion_replica_sets";

/// Members may run this concurrently. Default privileges are revoked, because the document contains a secret.
pub(crate) const CREATE: &str = "DO $$ DECLARE reader text; BEGIN
    IF to_regclass('public.pillion_replica_sets') IS NOT NULL THEN RETURN; END IF;
    SET LOCAL lock_timeout = '2s';
    CREATE TABLE public.pillion_replica_sets (name text PRIMARY KEY, version int8 NOT NULL, system_id int8 NOT NULL,
        timeline int8 NOT NULL, document text NOT NULL);
    FOR reader IN SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(relacl) WHERE oid = 'public.pillion_replica_sets'::regclass AND grantee <> relowner
    LOOP EXECUTE 'REVOKE ALL ON public.pillion_replica_sets FROM ' || reader; END LOOP;
    EXCEPTION WHEN duplicate_table OR duplicate_object OR unique_violation THEN NULL;
    END $$";

/// [`ServerHistory`], with a NULL timeline if the server accepts no writes. The WAL functions are avoided, because
/// Aurora refuses them without `wal_level=logical`. A promotion records the new timeline as the end of recovery, and the
/// next checkpoint moves it from there into its own record, so they must be read in this order.
const SERVER: &str = "(SELECT
    system_identifier # (SELECT oid::int8 FROM pg_database WHERE datname = current_database()) AS system_id,
    CASE WHEN NOT pg_is_in_recovery() AND current_setting('transaction_read_only') = 'off'
        THEN greatest((pg_control_recovery()).min_recovery_end_timeline, (pg_control_checkpoint()).timeline_id)::int8
    END AS timeline
    FROM pg_control_system()) server";

/// A server does not notice that the client of a waiting statement has left, so such statements would pile up.
const LOCK_TIMEOUT: &str = "set_config('lock_timeout', '2s', true)";

/// Makes the commit of the current transaction synchronous, and lets the warning about a cancelled wait through.
const SYNCHRONOUS: &str =
    "set_config('synchronous_commit', 'on', true) || set_config('client_min_messages', 'warning', true)";

const PRIVILEGES: &str = "The role in --cluster needs CREATE on the schema public until pillion_replica_sets exists; \
    SELECT, INSERT and UPDATE on that table; and EXECUTE on pg_control_system(), pg_control_checkpoint() and \
    pg_control_recovery()";

/// Whether the table exists, whether it has a unique index, and the number of the application's tables beside it.
const SCHEMA: &str = "SELECT id IS NOT NULL, EXISTS (SELECT FROM pg_index WHERE indrelid = id AND indisunique),
    (SELECT count(*) FROM pg_class WHERE relnamespace = to_regnamespace('public') AND relkind IN ('r', 'p')
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = pg_class.tableoid AND objid = pg_class.oid AND deptype = 'e'))
    FROM to_regclass('public.pillion_replica_sets') id";

/// The time for which no table must have been created or dropped, before a lost table is created again.
const RESTORE_DELAY: Duration = Duration::from_secs(15);

/// A PostgreSQL database and its history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerHistory {
    /// The server's system identifier combined with the database's OID. Physical replicas and backups have the same.
    /// Another database of the server does not, or members that name different ones could each elect a leader.
    pub system_id: i64,
    /// The timeline, which every promotion and point-in-time recovery raises.
    pub timeline: u32,
}

/// A replica set's row. It has no `Debug`, because its document contains a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct ReplicaSetRow {
    /// The value that a swap compares.
    pub version: i64,
    /// The server on which the row was written.
    pub server: ServerHistory,
    /// Text that only the brokers interpret.
    pub document: String,
}

/// A failed call of a [`ReplicaSetTable`]. The message contains neither a password nor a document.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct ReplicaSetTableError(String);

/// One set's row in `public.pillion_replica_sets`. It connects on demand, and again after a call has failed or was dropped.
pub struct ReplicaSetTable {
    url: PostgresUrl,
    name: String,
    awaits_standbys: bool,
    connection: Mutex<Connection>,
}

#[derive(Default)]
struct Connection {
    idle: Option<Control>,
    /// The last row that the synchronous standbys are known to have.
    replicated: Option<ReplicaSetRow>,
    /// While a lost row waits for a restore: the number of other tables, and the time at which it last changed.
    restore: Option<(u64, Instant)>,
    /// An attempt outlives the call that began it. Otherwise a first host that does not respond would use up every
    /// call's deadline, and the next host would never be tried.
    attempt: Option<AbortOnDropHandle<Result<Control, ControlError>>>,
}

impl ReplicaSetTable {
    /// The row of the set `name`. Nothing is connected or created yet.
    pub fn new(url: PostgresUrl, name: &str) -> ReplicaSetTable {
        ReplicaSetTable { url, name: name.to_owned(), awaits_standbys: false, connection: Mutex::default() }
    }

    /// Makes [`read`](Self::read) return a row only once the synchronous standbys have it. A swap becomes visible without
    /// them if its wait is cancelled or the server restarts, and a failover would then undo it.
    #[must_use]
    pub fn awaiting_standbys(self) -> ReplicaSetTable {
        ReplicaSetTable { awaits_standbys: true, ..self }
    }

    /// Checks that the role may create or write the row, without changing anything.
    ///
    /// # Errors
    /// When it may not, or the server cannot be reached.
    pub async fn check_privileges(&self) -> Result<(), ReplicaSetTableError> {
        let query = format!(
            "SELECT coalesce(has_table_privilege(id, 'INSERT') AND has_table_privilege(id, 'UPDATE'),
                has_schema_privilege('public', 'CREATE')) FROM to_regclass('public.{REPLICA_SET_TABLE}') id"
        );
        let rows = ask(self.take_connection().await?.client(), &query).await.map_err(|error| self.explain(&error))?;
        match rows.first().and_then(|row| row.get(0)) {
            Some("t") => Ok(()),
            _ => Err(ReplicaSetTableError(format!("the membership record cannot be written. {PRIVILEGES}"))),
        }
    }

    /// Reads the row together with the identity of the server. A missing table counts as a missing row.
    ///
    /// # Errors
    /// When the server cannot be reached, refuses the query, or is a standby or read-only.
    pub async fn read(&self) -> Result<(ServerHistory, Option<ReplicaSetRow>), ReplicaSetTableError> {
        let control = self.take_connection().await?;
        // A row security policy must cause an error instead of hiding the row.
        let query = format!(
            "SELECT {LOCK_TIMEOUT}, set_config('row_security', 'off', true);
             SELECT server.*, version, stored.system_id, stored.timeline, document
             FROM {SERVER} LEFT JOIN public.{REPLICA_SET_TABLE} stored ON name = {}",
            literal(&self.name)
        );
        let mut rows = ask(control.client(), &query).await;
        if has_state(&rows, &SqlState::UNDEFINED_TABLE) {
            rows = ask(control.client(), &format!("SELECT server.*, NULL, NULL, NULL, NULL FROM {SERVER}")).await;
        }
        let rows = rows.map_err(|error| self.explain(&error))?;
        let Some((row, server)) = rows.last().and_then(|row| Some((row, history(row, 0)?))) else {
            let reason =
                "the server is a standby or read-only. Name the primary in --cluster, or list every host there";
            return Err(ReplicaSetTableError(reason.to_owned()));
        };
        let stored = row.get(2).map(|version| {
            let stored = || {
                let (version, server) = (version.parse().ok()?, history(row, 3)?);
                Some(ReplicaSetRow { version, server, document: row.get(5)?.to_owned() })
            };
            let reason =
                "the membership record is damaged. Delete it from pillion_replica_sets, so that the members restore it";
            stored().ok_or_else(|| ReplicaSetTableError(reason.to_owned()))
        });
        let stored = stored.transpose()?;
        if stored.is_some() {
            self.connection.lock().await.restore = None;
        }
        // Otherwise the caller's state would alternate between a missing row and the reason that it cannot be inserted.
        let is_waiting = self.connection.lock().await.restore.is_some();
        let control = if is_waiting { self.check_no_restore(control).await? } else { control };
        if self.awaits_standbys && stored.is_some() && self.connection.lock().await.replicated != stored {
            // Locking the row writes WAL, so this commit waits for the standbys to have everything before it.
            let barrier = format!(
                "SELECT {LOCK_TIMEOUT}, {SYNCHRONOUS};
                 SELECT FROM public.{REPLICA_SET_TABLE} WHERE name = {} FOR NO KEY UPDATE",
                literal(&self.name)
            );
            ask(control.client(), &barrier).await.map_err(|error| self.explain(&error))?;
        }
        self.release(control, stored.as_ref()).await?;
        Ok((server, stored))
    }

    /// Writes `row` with a synchronous commit, if the server is `row.server` and the stored version is
    /// `expected_version`. `None` expects no row, and creates the table if it is missing. Returns whether it was written.
    ///
    /// # Errors
    /// When the outcome is unknown: the row may have been written, or may still be.
    pub async fn swap(&self, expected_version: Option<i64>, row: &ReplicaSetRow) -> Result<bool, ReplicaSetTableError> {
        let control = self.take_connection().await?;
        let ReplicaSetRow { version, server: ServerHistory { system_id, timeline }, document } = row;
        // These settings last until the statement's own transaction has committed.
        let condition = format!(
            "FROM {SERVER} WHERE server.system_id = {system_id} AND server.timeline = {timeline}
             AND {LOCK_TIMEOUT} || {SYNCHRONOUS} IS NOT NULL"
        );
        let statement = match expected_version {
            Some(expected) => format!(
                "UPDATE public.{REPLICA_SET_TABLE} SET version = {version}, system_id = server.system_id,
                 timeline = server.timeline, document = $2 {condition} AND name = $1 AND version = {expected}"
            ),
            None => format!(
                "INSERT INTO public.{REPLICA_SET_TABLE} (name, version, system_id, timeline, document)
                 SELECT $1, {version}, server.*, $2 {condition} ON CONFLICT (name) DO NOTHING"
            ),
        };
        if expected_version.is_none() {
            self.create(&control).await?;
        }
        self.write(control, &statement, &[&self.name, document], row).await
    }

    /// Inserts a row that the database has lost, like [`swap`](Self::swap), unless that could break a restore.
    ///
    /// # Errors
    /// As `swap`, and while a restore may be about to create or fill the table. [`read`](Self::read) then fails likewise.
    pub async fn reinsert(&self, row: &ReplicaSetRow) -> Result<bool, ReplicaSetTableError> {
        let control = self.check_no_restore(self.take_connection().await?).await?;
        self.release(control, None).await?;
        let is_written = self.swap(None, row).await?;
        self.connection.lock().await.restore = None;
        Ok(is_written)
    }

    /// Replaces only the document, with a synchronous commit, if the row equals `stored`. The server may be another one
    /// than `stored.server`. Returns whether it was written.
    ///
    /// # Errors
    /// As [`swap`](Self::swap).
    pub async fn amend(&self, stored: &ReplicaSetRow, document: String) -> Result<bool, ReplicaSetTableError> {
        let ReplicaSetRow { version, server: ServerHistory { system_id, timeline }, .. } = stored;
        let statement = format!(
            "UPDATE public.{REPLICA_SET_TABLE} SET document = $2 WHERE name = $1 AND version = {version}
             AND system_id = {system_id} AND timeline = {timeline} AND document = $3
             AND {LOCK_TIMEOUT} || {SYNCHRONOUS} IS NOT NULL"
        );
        let (control, row) = (self.take_connection().await?, ReplicaSetRow { document, ..*stored });
        self.write(control, &statement, &[&self.name, &row.document, &stored.document], &row).await
    }

    /// Creates the table if it is missing.
    ///
    /// # Errors
    /// When the server cannot be reached, or refuses.
    pub async fn create_table(&self) -> Result<(), ReplicaSetTableError> {
        let control = self.take_connection().await?;
        self.create(&control).await?;
        self.release(control, None).await
    }

    async fn create(&self, control: &Control) -> Result<(), ReplicaSetTableError> {
        control.client().batch_execute(CREATE).await.map_err(|error| self.explain(&error.into()))
    }

    /// Runs a statement that writes `row` or nothing. A document must be a parameter, so that it appears neither in
    /// `pg_stat_activity` nor beside an error in the server's log.
    async fn write(
        &self,
        control: Control,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
        row: &ReplicaSetRow,
    ) -> Result<bool, ReplicaSetTableError> {
        let count = control.client().execute(statement, parameters).await.map_err(ControlError::from);
        // With a stricter default isolation level, the loser of a race gets this error.
        let is_written = !has_state(&count, &SqlState::T_R_SERIALIZATION_FAILURE)
            && count.map_err(|error| self.explain(&error))? == 1;
        self.release(control, is_written.then_some(row)).await?;
        Ok(is_written)
    }

    /// Returns the connection if a lost row may be inserted. A restore fails if the table exists before it creates it,
    /// or has a row before it adds the primary key. A restore in one transaction shows no table until it has ended.
    async fn check_no_restore(&self, control: Control) -> Result<Control, ReplicaSetTableError> {
        let rows = ask(control.client(), SCHEMA).await.map_err(|error| self.explain(&error))?;
        let column = |index| rows.first().and_then(|row| row.get(index));
        let others = column(2).and_then(|count| count.parse().ok()).unwrap_or(0);
        let mut connection = self.connection.lock().await;
        let unchanged = connection.restore.filter(|(count, _)| *count == others);
        let (_, changed_at) = *connection.restore.insert(unchanged.unwrap_or((others, Instant::now())));
        let reason = match (column(0), column(1)) {
            (_, Some("t")) => return Ok(control),
            (Some("t"), _) => {
                "pillion_replica_sets has no primary key, so the members wait for a restore to finish. If none \
                is running, drop the table and run `pillion cluster repair`"
                    .to_owned()
            }
            _ if others == 0 => "the schema public has no tables, so the members wait for a restore to create \
                pillion_replica_sets. If none is planned, run `pillion cluster repair`"
                .to_owned(),
            _ if changed_at.elapsed() < RESTORE_DELAY => format!(
                "pillion_replica_sets is missing, so the members wait for a restore to create it, until no table has been \
                 created or dropped for {RESTORE_DELAY:?}. To create it now, run `pillion cluster repair`"
            ),
            _ => return Ok(control),
        };
        connection.idle = Some(control);
        Err(ReplicaSetTableError(reason))
    }

    /// Keeps the connection of a call that has written or read `row`, unless its commit skipped the standbys.
    async fn release(&self, control: Control, row: Option<&ReplicaSetRow>) -> Result<(), ReplicaSetTableError> {
        if control.has_unreplicated_commit() {
            let reason = "the wait for a synchronous standby was cancelled. Check synchronous_standby_names";
            return Err(ReplicaSetTableError(reason.to_owned()));
        }
        let mut connection = self.connection.lock().await;
        (connection.idle, connection.replicated) = (Some(control), row.cloned());
        Ok(())
    }

    /// The caller returns the connection only after a success, so one that hangs or leads to a standby is closed.
    async fn take_connection(&self) -> Result<Control, ReplicaSetTableError> {
        let mut connection = self.connection.lock().await;
        if let Some(control) = connection.idle.take() {
            return Ok(control);
        }
        let connect = || {
            let url = self.url.clone();
            AbortOnDropHandle::new(tokio::spawn(async move { Control::connect(&url).await }))
        };
        let outcome = connection.attempt.get_or_insert_with(connect).await;
        connection.attempt = None;
        outcome.map_err(|error| ReplicaSetTableError(error.to_string()))?.map_err(|error| self.explain(&error))
    }

    fn explain(&self, error: &ControlError) -> ReplicaSetTableError {
        ReplicaSetTableError(match error.sql_state() {
            Some(&SqlState::INSUFFICIENT_PRIVILEGE) => format!("{}. {PRIVILEGES}", error.safe_message()),
            _ => error.safe_message().replace("postgres.url", "cluster.postgres"),
        })
    }
}

/// The system identifier in `column`, and the timeline in the next one.
fn history(row: &SimpleQueryRow, column: usize) -> Option<ServerHistory> {
    Some(ServerHistory { system_id: row.get(column)?.parse().ok()?, timeline: row.get(column + 1)?.parse().ok()? })
}

fn has_state<T>(outcome: &Result<T, ControlError>, state: &SqlState) -> bool {
    matches!(outcome, Err(error) if error.sql_state() == Some(state))
}
