//! One look: a transaction, its snapshot, and what that sees beside what was seen before.

use std::time::Duration;

use tokio::time::Instant;

use super::poller::{Poller, Stopped, refused};
use super::polling_columns;
use super::window::{AHEAD_MAX, Origin, Seen, Window};
use crate::postgres::quoting::literal;
use crate::postgres::{Control, ControlError, ask};
use crate::source::ReplicationError;
use crate::source::stored::{self, Table, TransactionIds, parse_snapshot};

/// The server writes its log to disk by itself within three times `wal_writer_delay`, 0.6 s unless it is set higher.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);
const FLUSH_INTERVAL: Duration = Duration::from_millis(10);
/// After this wait, an empty transaction is committed to make the server flush.
const FLUSH_REQUEST_DELAY: Duration = Duration::from_millis(300);
/// Changes when the server restarts, is promoted or is replaced, none of which need close a connection to a pooler.
const INSTANCE: &str = "extract(epoch FROM pg_postmaster_start_time()) || ' ' || pg_is_in_recovery()";

/// What a look's snapshot sees.
pub(crate) enum Found {
    /// Rows that were not seen before, or none.
    Rows(bool, Seen),
    /// More transactions above the horizon than are kept.
    TooMany,
}

/// What a look found: one snapshot.
pub(crate) struct Look {
    pub(super) text: String,
    /// The oldest transaction that is still open, or the next one.
    pub(super) horizon: u64,
    /// The next transaction.
    pub(crate) next: u64,
    pub(super) is_standby: bool,
    /// The OID of the database.
    pub(super) database: u32,
    /// The server's clock, in microseconds since the Unix epoch.
    pub(crate) time_micros: i64,
    /// The tables, once they are asked for.
    pub(crate) tables: Vec<Table>,
}

/// More is seen than can be kept.
pub(crate) fn too_many(look: &Look) -> Stopped {
    refused(format!(
        "transaction {} has been open while more than {AHEAD_MAX} others committed. End that transaction (see pg_stat_activity.backend_xid)",
        look.horizon
    ))
}

/// The value of [`INSTANCE`].
pub(super) async fn instance(control: &Control) -> Result<String, ControlError> {
    Ok(control.client().query_one(&format!("SELECT {INSTANCE}"), &[]).await?.try_get(0)?)
}

impl Poller {
    /// Opens the transaction of one look, with the snapshot that another session has exported if its name is given, and
    /// describes the tables.
    pub(crate) async fn look_with(&self, exported: Option<&str>) -> Result<Look, Stopped> {
        let mut look = self.look(exported).await?;
        self.describe(&mut look).await?;
        Ok(look)
    }

    pub(super) async fn look(&self, exported: Option<&str>) -> Result<Look, Stopped> {
        let query = format!(
            "{} SELECT pg_current_snapshot()::text, pg_is_in_recovery(),
                (extract(epoch FROM clock_timestamp()) * 1000000)::int8,
                (SELECT oid FROM pg_database WHERE datname = current_database()), {INSTANCE}",
            stored::begin(exported)
        );
        let rows = ask(self.control.client(), &query).await?;
        let row =
            rows.first().ok_or_else(|| refused("the server returned no row for the snapshot query".to_owned()))?;
        let text = row.get(0).unwrap_or_default().to_owned();
        let (horizon, next) = parse_snapshot(&text)?;
        let is_standby = row.get(1) == Some("t");
        let time_micros = row.get(2).and_then(|text| text.parse().ok()).unwrap_or(0);
        let database = row.get(3).and_then(|text| text.parse().ok()).unwrap_or(0);
        if self.instance.as_deref().is_some_and(|instance| Some(instance) != row.get(4)) {
            return Err(Stopped::Error(ReplicationError::Lost(
                "the server was restarted, promoted or replaced".into(),
            )));
        }
        Ok(Look { text, horizon, next, is_standby, database, time_micros, tables: Vec::new() })
    }

    pub(crate) async fn end_look(&self) -> Result<(), Stopped> {
        self.control.client().batch_execute("COMMIT").await.map_err(ControlError::from)?;
        Ok(())
    }

    pub(super) async fn describe(&self, look: &mut Look) -> Result<(), Stopped> {
        look.tables = self.reader.lock().await.open(self.control.client()).await?;
        let mut failures = look.tables.iter().flat_map(|table| polling_columns(&table.catalog, &self.options));
        failures.next().map_or(Ok(()), |failure| Err(refused(failure.to_string())))
    }

    /// How the look's rows tell their transactions.
    pub(crate) fn ids(&self, look: &Look) -> TransactionIds {
        TransactionIds::new(self.options.transaction_column.as_deref(), look.next)
    }

    /// The same under the setting that was in effect when `window` was read first.
    pub(super) fn ids_of(&self, window: &Window, look: &Look) -> TransactionIds {
        let of_origin = |origin: &Origin| TransactionIds::new(origin.column.as_deref(), look.next);
        window.origin.as_ref().map_or_else(|| self.ids(look), of_origin)
    }

    /// The origin of a window that `look` reads, without its digest.
    pub(crate) fn origin(&self, look: &Look) -> Origin {
        Origin {
            database: look.database,
            timeline: self.timeline,
            tables: look.tables.iter().map(|table| table.relation.id).collect(),
            digest: super::window::Digest::default(),
            column: self.options.transaction_column.clone(),
        }
    }

    /// What the look's snapshot sees beside what was seen before.
    pub(crate) async fn find(&self, seen: &Seen, look: &Look) -> Result<Found, Stopped> {
        let (client, ids) = (self.control.client(), self.ids(look));
        let (mut latest, mut is_any) = (None, false);
        for table in &look.tables {
            let known = ids.one_of(seen.ahead.iter().copied());
            let query = format!(
                "SELECT max({}), coalesce(bool_or(NOT {known}), false) FROM {} WHERE {}",
                ids.value(),
                table.quoted(),
                ids.at_least(seen.horizon)
            );
            for row in ask(client, &query).await? {
                latest = latest.max(row.get(0).and_then(|text| text.parse::<u64>().ok()));
                is_any |= row.get(1) == Some("t");
            }
        }
        let latest = latest.unwrap_or(0);
        let mut ahead = seen.ahead.clone();
        if is_any && latest >= look.horizon {
            for table in &look.tables {
                let query = format!(
                    "SELECT DISTINCT {} FROM {} WHERE {} LIMIT {}",
                    ids.value(),
                    table.quoted(),
                    ids.at_least(look.horizon.max(seen.horizon)),
                    AHEAD_MAX + 1
                );
                let rows = ask(client, &query).await?;
                ahead.extend(rows.iter().filter_map(|row| row.get(0)?.parse::<u64>().ok()));
            }
        }
        let after = seen.next(look.horizon, latest, ahead);
        Ok(if after.ahead.len() <= AHEAD_MAX { Found::Rows(is_any, after) } else { Found::TooMany })
    }

    /// Waits until no crash can take back what the snapshot sees: a transaction that does not wait for the disk
    /// (`synchronous_commit=off`) is seen before its commit is written there, and its id may then be given out again.
    pub(super) async fn until_flushed(&self) -> Result<(), Stopped> {
        if !self.knows_flush {
            return Ok(());
        }
        let client = self.control.client();
        let rows = ask(client, "SELECT pg_current_wal_insert_lsn()").await?;
        let inserted = rows.first().and_then(|row| row.get(0)).unwrap_or("0/0").to_owned();
        // At a page boundary, as after a WAL switch, the insert position is past the page header, which is at most 40
        // bytes and shorter than any record with a header. The flush position stays before it until more is written.
        let query = format!(
            "SELECT {}::pg_lsn - flushed <= CASE (flushed - '0/0') % current_setting('wal_block_size')::int WHEN 0 THEN 40 ELSE 0 END
             FROM pg_current_wal_flush_lsn() flushed",
            literal(&inserted)
        );
        let (deadline, mut request_at) = (Instant::now() + FLUSH_TIMEOUT, Some(Instant::now() + FLUSH_REQUEST_DELAY));
        while ask(client, &query).await?.first().and_then(|row| row.get(0)) != Some("t") {
            if Instant::now() > deadline {
                let reason = format!("the server has not flushed its WAL up to {inserted}");
                return Err(Stopped::Error(ReplicationError::Lost(reason.into())));
            }
            if request_at.take_if(|at| Instant::now() >= *at).is_some() {
                // On a quiet server, WAL of an open or rolled-back transaction stays unflushed until something commits.
                Control::connect(self.control.url())
                    .await?
                    .client()
                    .batch_execute("SELECT pg_current_xact_id()")
                    .await
                    .map_err(ControlError::from)?;
            }
            tokio::time::sleep(FLUSH_INTERVAL).await;
        }
        Ok(())
    }
}
