//! Which rows of an outbox table the connector has moved past, as an SQL condition. Prune and audit share it.
//!
//! # Replication
//! 1. Take the horizon: `pg_snapshot_xmin`, the oldest transaction that may still be running. Every row that is
//!    visible and whose transaction precedes the horizon was committed before now. (A row's transaction may be a
//!    subtransaction; its number is higher than its parent's, so it precedes the horizon only if the parent does.)
//! 2. After that, read the WAL insert position: every commit of step 1 lies before it.
//! 3. Wait until the slot is confirmed up to there. The slot is never confirmed beyond what is published, so now all rows
//!    of step 1 are.
//!
//! # Polling
//! The progress record names the last window of rows that was begun, and whether it was published to its end
//! ([`crate::source::polling::window`]). That is exact for each row, and nothing has to be waited for. Rows of a window that is
//! published in part are not covered until it is complete.
//!
//! Transaction ids are compared as Postgres does, modulo 2^32; a row that two billion transactions followed may be taken
//! for a younger one, and is not covered.

use std::time::Duration;

use thiserror::Error;
use tokio::time::Instant;

use crate::config::ConnectorConfig;
use crate::postgres::{Control, ControlError, Lsn};
use crate::preflight::{self, CheckFailure};
use crate::progress::Progress;
use crate::publish::inspection;
use crate::source::polling::identity;
use crate::source::polling::window::Window;
use crate::source::stored::NoRowTime;
use crate::source::stored::{TransactionIds, parse_snapshot};

#[cfg(test)]
mod tests;

/// How often the slot's position is asked for.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Nothing was removed, or not everything.
#[derive(Debug, Error)]
pub enum PruneError {
    /// The database.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// There is no slot to say what is published.
    #[error(
        "replication slot {0} does not exist, so it is unknown which rows are published. Check slot.name, or run `pillion setup --apply` (without a project, `pillion outbox init`)"
    )]
    NoSlot(String),
    /// The slot will never say it.
    #[error(
        "replication slot {0} is invalidated, so it is unknown which rows are published. Run `pillion doctor` for the recovery steps"
    )]
    SlotLost(String),
    /// The slot's position says nothing of these tables.
    #[error("the slot does not show which rows of these tables are published, so nothing was removed: {0}")]
    NotReplicated(Box<CheckFailure>),
    /// The connector did not catch up.
    #[error(
        "the connector did not catch up within {} s, so nothing was removed: slot {slot} is confirmed up to {confirmed}, {bytes} bytes short of {needed}. Check that the connector is running with `pillion outbox status`",
        waited.as_secs()
    )]
    Behind {
        /// The slot.
        slot: String,
        /// Its position.
        confirmed: Lsn,
        /// Where it must be.
        needed: Lsn,
        /// What lies between.
        bytes: u64,
        /// How long was waited.
        waited: Duration,
    },
    /// A table whose rows have no time.
    #[error(transparent)]
    NoRowTime(#[from] NoRowTime),
    /// The cluster, which says what is published of a polled table, cannot be asked.
    #[error(
        "the progress record cannot be read ({0}), so nothing was removed. With source.mode=polling, only that record shows which rows are published. Check bootstrap.servers"
    )]
    Cluster(String),
    /// A polled table of which nothing was published.
    #[error(
        "topic {topic} has no progress record, so it is unknown which rows are published and nothing was removed. Check that the connector has run with this slot.name and these brokers"
    )]
    NoProgress {
        /// The topic.
        topic: String,
    },
    /// A progress record that is not of this database as it is now.
    #[error(
        "the progress record is {0}, so nothing was removed. Start the connector or run `pillion doctor` for the recovery steps"
    )]
    OtherHistory(&'static str),
}

impl From<tokio_postgres::Error> for PruneError {
    fn from(error: tokio_postgres::Error) -> PruneError {
        PruneError::Control(error.into())
    }
}

/// The rows that the committed progress covers. It says nothing of row filters, or of rows older than the slot.
#[derive(Debug, Clone)]
pub(crate) struct Coverage {
    /// Rows whose transaction precedes this one, modulo 2^32.
    horizon: i64,
    /// And of which this SQL is true, where the table is polled.
    seen: Option<String>,
}

impl Coverage {
    /// SQL: whether the row is covered. Never NULL.
    pub(crate) fn condition(&self) -> String {
        let precedes = precedes(self.horizon);
        self.seen.as_ref().map_or_else(|| precedes.clone(), |seen| format!("({precedes} and coalesce({seen}, false))"))
    }

    /// The transaction that every covered row precedes.
    pub(crate) fn horizon(&self) -> i64 {
        self.horizon
    }

    /// What a slot will cover once it has caught up with the present; see [`caught_up`](Self::caught_up).
    pub(crate) async fn present(control: &Control) -> Result<Coverage, ControlError> {
        let query = "select pg_snapshot_xmin(pg_current_snapshot())::text::int8";
        Ok(Coverage { horizon: control.client().query_one(query, &[]).await?.try_get(0)?, seen: None })
    }

    /// Waits up to `wait` until the slot has passed everything committed so far.
    ///
    /// # Errors
    /// [`PruneError::Behind`] if it does not.
    pub(crate) async fn caught_up(control: &Control, slot: &str, wait: Duration) -> Result<Coverage, PruneError> {
        let coverage = Coverage::present(control).await?;
        // Taking a transaction id makes the server write and flush a commit record after the position, so that the slot
        // gets there on a quiet server too.
        let query = "select case when pg_is_in_recovery() then pg_last_wal_replay_lsn()
            when pg_current_xact_id() is not null then pg_current_wal_insert_lsn() end::text";
        let text: String = control.client().query_one(&control.for_server(query), &[]).await?.try_get(0)?;
        let needed: Lsn = text.parse().map_err(|_| ControlError::Answer(text))?;
        let deadline = Instant::now() + wait;
        loop {
            let confirmed = confirmed(control, slot).await?;
            if confirmed >= needed {
                return Ok(coverage);
            }
            if Instant::now() >= deadline {
                let (slot, bytes) = (slot.to_owned(), needed.bytes_since(confirmed));
                return Err(PruneError::Behind { slot, confirmed, needed, bytes, waited: wait });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// What the progress record of a polled database covers.
    pub(crate) async fn polled(control: &Control, config: &ConnectorConfig) -> Result<Coverage, PruneError> {
        let source = identity::source_name(control, config).await?.map_err(PruneError::Cluster)?;
        let progress = inspection::progress(config, &source).await.map_err(PruneError::Cluster)?;
        let progress =
            progress.ok_or_else(|| PruneError::NoProgress { topic: config.kafka.progress_topic(&source) })?;
        if progress.timeline != identity::identify(control).await?.timeline {
            return Err(PruneError::OtherHistory("from another timeline of the database"));
        }
        Coverage::of_progress(control, config, &progress).await
    }

    /// The same for a progress record that has been read.
    pub(crate) async fn of_progress(
        control: &Control,
        config: &ConnectorConfig,
        progress: &Progress,
    ) -> Result<Coverage, PruneError> {
        let snapshot: String =
            control.client().query_one("select pg_current_snapshot()::text", &[]).await?.try_get(0)?;
        let (_, next) = parse_snapshot(&snapshot)?;
        let seen = seen(progress, next, config.source_options.polling_transaction_column.as_deref())?;
        // Seen from `next`, later transactions would look like those of long ago; the horizon excludes them.
        Ok(Coverage { horizon: i64::try_from(next).map_err(|_| ControlError::Answer(snapshot))?, seen: Some(seen) })
    }
}

/// SQL: whether a row's transaction precedes `horizon`, modulo 2^32.
pub(crate) fn precedes(horizon: i64) -> String {
    xid_precedes("xmin", horizon)
}

/// As [`precedes`], for any SQL expression of type `xid`.
pub(crate) fn xid_precedes(xid: &str, horizon: i64) -> String {
    format!("(({xid})::text::int8 - {} + 6442450944) % 4294967296 < 2147483648", horizon.rem_euclid(1 << 32))
}

/// The position of a slot that can be read from.
pub(crate) async fn confirmed(control: &Control, slot: &str) -> Result<Lsn, PruneError> {
    let state = preflight::slot_state(control, slot).await?.ok_or_else(|| PruneError::NoSlot(slot.to_owned()))?;
    if state.is_lost() { Err(PruneError::SlotLost(slot.to_owned())) } else { Ok(state.confirmed_flush) }
}

/// Which rows `progress` says are published, seen from the next transaction's id. Pure.
fn seen(progress: &Progress, next: u64, column: Option<&str>) -> Result<String, PruneError> {
    let window = progress.snapshot.as_deref().and_then(|text| Window::parse(text).ok());
    let window = window.ok_or(PruneError::OtherHistory("not from a polling connector"))?;
    let seen = if progress.end_lsn > window.position() { &window.after } else { &window.before };
    if seen.horizon > next {
        return Err(PruneError::OtherHistory(
            "ahead of the database, which was restored or lost commits in a failover",
        ));
    }
    let column = window.origin.as_ref().map_or(column, |origin| origin.column.as_deref());
    Ok(seen.condition(&TransactionIds::new(column, next)))
}
