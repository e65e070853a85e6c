//! Examines the old replication slot, and replaces it.

use std::time::Duration;

use super::error::{RecoveryError, Result};
use super::{Attempt, probe, room};
use crate::backoff::Backoff;
use crate::postgres::profile::SLOT_PEEK;
use crate::postgres::quoting::{array, identifier, literal};
use crate::postgres::walsender::Walsender;
use crate::postgres::{Lsn, ServerIdentity, server};
use crate::preflight;
use crate::progress::anchor::Sample;
use crate::progress::{self, Choices, Overlap, StartError};
use crate::publish::progress_topic::Stored;
use crate::source::replication::recovery::sample;

/// The time after which the status names the transaction that delays the new slot.
const SLOW_SLOT: Duration = Duration::from_secs(2);
/// A connector that keeps failing holds its slot for a moment at each attempt.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
/// The year 2000, from which the replication protocol counts.
const POSTGRES_EPOCH_MS: i64 = 946_684_800_000;

/// The reason for which the slot does not continue where the progress ends.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Cause {
    #[error("an earlier recovery is unfinished")]
    Unfinished,
    #[error("database system {is} has replaced {was}")]
    Replaced { was: String, is: String },
    #[error("the server failed over or was restored")]
    Rewound,
    #[error("the server is on a later timeline, and does not report where that began")]
    UnknownFork,
    #[error("the server was restored, and has other rows at published positions")]
    Diverged,
    #[error("replication slot {0} does not exist or is invalidated")]
    Lost(String),
    #[error("PostgreSQL cannot decode replication slot {slot}: {reason}")]
    Unreadable { slot: String, reason: String },
    #[error("replication slot {0} is ahead of this cluster's topics")]
    Ahead(String),
}

/// A temporary slot, which lasts as long as its connection.
pub(super) struct NewSlot {
    connection: Walsender,
    name: String,
    pub(super) snapshot: String,
    /// Its `lsn` is the slot's position.
    pub(super) sample: Sample,
}

impl Cause {
    /// `None` if there is no gap. `tables` are the OIDs of the outbox.
    pub(super) async fn of(
        attempt: &Attempt<'_>,
        server: &ServerIdentity,
        stored: Option<&Stored>,
        has_slot: bool,
        tables: &[u32],
    ) -> Result<Option<Self>> {
        let (progress, name) = (stored.map(|it| &it.progress), attempt.name(&server.system_id));
        let cause = match progress::check(server, &name, progress, Choices::default()) {
            _ if progress.is_some_and(|it| it.is_recovering()) => Self::Unfinished,
            Err(StartError::System { was, is, .. }) => Self::Replaced { was, is },
            Err(StartError::Timeline { was, .. })
                if server.hides_fork_from(was) && progress.is_some_and(|it| it.commit_lsn < server.flush_lsn) =>
            {
                Self::UnknownFork
            }
            Err(StartError::Timeline { .. } | StartError::ServerBehind { .. }) => Self::Rewound,
            _ if !has_slot => Self::Lost(name.slot),
            Err(_) => Self::Ahead(name.slot),
            Ok(_) if !becomes_free(attempt).await => return Ok(None),
            Ok(_) if let Some(reason) = probe::decoding_error(attempt).await? => {
                Self::Unreadable { slot: name.slot, reason }
            }
            Ok(_) => match stored {
                Some(stored) if has_diverged(attempt, server, stored, tables).await? => Self::Diverged,
                _ => return Ok(None),
            },
        };
        if !becomes_free(attempt).await {
            return Err(RecoveryError::Interrupted(format!(
                "{cause}, but another client is using the slot; stop it first"
            )));
        }
        Ok(Some(cause))
    }
}

impl NewSlot {
    pub(super) async fn create(attempt @ Attempt { connector, control, .. }: &Attempt<'_>) -> Result<Self> {
        room::require(attempt).await?;
        // The slot waits for every transaction that has written by now.
        let before = sample(control).await?;
        let (_, mut connection) = server::connect(control.url(), &connector.slot).await?;
        let name = format!("pillion_snapshot_{:016x}", rand::random::<u64>());
        let create = format!("CREATE_REPLICATION_SLOT {name} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT");
        let created = tokio::select! {
            created = connection.command(&create) => created?,
            Err(error) = name_blockers(attempt) => return Err(error),
        };
        let (Some(Ok(lsn)), Some(snapshot)) = (created.get(1).map(|it| it.parse::<Lsn>()), created.get(2).cloned())
        else {
            return Err(RecoveryError::Refused(
                "the server created a slot without a position and a snapshot".to_owned(),
            ));
        };
        Ok(Self { connection, name, snapshot, sample: Sample { lsn: lsn.as_u64(), ..before } })
    }

    /// Copies it to the connector's slot.
    pub(super) async fn keep(&mut self, Attempt { connector, control, .. }: &Attempt<'_>) -> Result<()> {
        let (from, to) = (literal(&self.name), literal(&connector.slot));
        self.connection.command(&format!("SELECT pg_copy_logical_replication_slot({from}, {to}, false)")).await?;
        Ok(crate::setup::enable_failover(control.url(), &connector.slot).await?)
    }
}

/// Drops the connector's slot if it exists.
pub(super) async fn remove(attempt @ Attempt { connector, control, .. }: &Attempt<'_>) -> Result<()> {
    // The server may not have noticed the end of a probe yet. If the slot stays in use, the statement reports that.
    becomes_free(attempt).await;
    Ok(control.slots().await?.drop_slot(&connector.slot).await?)
}

pub(super) async fn becomes_free(Attempt { connector, control, .. }: &Attempt<'_>) -> bool {
    tokio::time::timeout(RELEASE_TIMEOUT, preflight::until_slot_is_free(control, &connector.slot)).await.is_ok()
}

/// Makes the comparison of [`Overlap`] without consuming the slot.
async fn has_diverged(attempt: &Attempt<'_>, server: &ServerIdentity, stored: &Stored, tables: &[u32]) -> Result<bool> {
    let (progress, confirmed) = (&stored.progress, server.slot.confirmed);
    if progress.timeline != server.timeline
        || Overlap::of(progress, None, confirmed).is_none()
        || !becomes_free(attempt).await
    {
        return Ok(false);
    }
    let (last, end) = (progress.commit_lsn.as_u64(), progress.end_lsn.as_u64());
    let field =
        |at: u8, bytes: u8| format!("('x' || encode(substr(data, {at}, {bytes}), 'hex'))::bit({})::int8", 8 * bytes);
    let is = |kind: char| format!("FILTER (WHERE get_byte(data, 0) = ascii('{kind}'))");
    let query = format!(
        "{SLOT_PEEK} SELECT bool_or(begins > {last} AND begins < {end} AND has_rows)
             OR {awaits_last} AND bool_or(begins = {last} AND time_ms = {time_ms}) IS NOT TRUE
         FROM (SELECT min({}) {begin} AS begins, min({}) {begin} / 1000 + {POSTGRES_EPOCH_MS} AS time_ms,
                 bool_or({} = ANY ('{}')) {} AS has_rows
             FROM pg_logical_slot_peek_binary_changes({}, '{}', NULL, 'proto_version', '1', 'publication_names', {}, 'messages', 'true')
             GROUP BY xid::text) transactions",
        field(2, 8),
        field(10, 8),
        field(2, 4),
        array(tables.iter().copied()),
        is('I'),
        literal(&attempt.connector.slot),
        Lsn::new(end.max(last + 1)),
        literal(&identifier(&attempt.connector.publication)),
        begin = is('B'),
        awaits_last = progress.commit_lsn >= confirmed,
        time_ms = stored.commit_time_ms().map_or("time_ms".to_owned(), |it| it.to_string()),
    );
    Ok(attempt.control.slots().await?.value(&query).await?.as_deref() == Some("t"))
}

async fn name_blockers(Attempt { connector, control, .. }: &Attempt<'_>) -> Result<!> {
    let query = "select coalesce((select format('process %s of database %s', pid, datname) from pg_stat_activity
        where backend_xid is not null order by age(backend_xid) desc limit 1), 'an entry of pg_prepared_xacts')";
    let mut backoff = Backoff::default();
    loop {
        tokio::time::sleep(SLOW_SLOT).await;
        let blocker: String = control.client().query_one(query, &[]).await?.try_get(0)?;
        let reason = format!("the recovery's new slot waits for the transaction of {blocker}");
        if backoff.should_log(&reason) {
            tracing::warn!("{reason}");
        }
        connector.status.set_error(&reason);
    }
}
