//! The identity of a server, as its replication connection reports it.

use std::sync::Once;
use std::time::Duration;

use pillion_trace_context::causes;

use super::lsn::Lsn;
use super::url::PostgresUrl;
use super::walsender::{Walsender, WalsenderError};

/// Returns a row if the server or the database has become read-only. `ALTER DATABASE` does not change an existing session.
/// A standby is read on purpose, and a setting of the role or of the connection says nothing about the server.
pub(crate) const IS_READ_ONLY: &str = "SELECT FROM pg_settings WHERE name = 'default_transaction_read_only'
    AND NOT pg_is_in_recovery() AND source NOT IN ('user', 'database user', 'client', 'session')
    AND (setting::bool OR EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) entry
        WHERE setrole = 0 AND datname = current_database() AND entry ~* '^default_transaction_read_only=(on|t|y|1)'))";

/// For each step up to the server's acceptance of START_REPLICATION. Starting can take long when the slot's position
/// lies far behind.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

/// Which server answers, and how far its log reaches (IDENTIFY_SYSTEM).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerIdentity {
    /// The cluster's unique identifier.
    pub(crate) system_id: String,
    /// Its timeline: one more after each failover.
    pub(crate) timeline: u32,
    /// The timelines it descends from, each with the position at which it was left (TIMELINE_HISTORY); `None` where
    /// positions are not those of the log. The list is empty on the first timeline, and if the server refuses that command.
    pub(crate) ancestors: Option<Vec<(u32, Lsn)>>,
    /// How far its log is flushed.
    pub(crate) flush_lsn: Lsn,
    /// Where the slot stood when the session took it.
    pub(crate) slot: SlotPosition,
}

impl ServerIdentity {
    /// Whether the server may descend from `timeline`, but does not report where it has left it.
    pub(crate) fn hides_fork_from(&self, timeline: u32) -> bool {
        timeline < self.timeline && self.ancestors.as_ref().is_some_and(Vec::is_empty)
    }
}

/// A replication slot, as its new owner found it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct SlotPosition {
    /// What it was told last (`confirmed_flush_lsn`): the stream begins behind it.
    pub(crate) confirmed: Lsn,
    /// Whether it stands where it was made, by someone who noted it down: nothing can have been taken from it.
    pub(crate) is_new: bool,
    /// Whether it is still to be made, once it is written down that the rows before it come first
    /// ([`crate::source::snapshot`]); `confirmed` is then where they begin.
    pub(crate) is_pending: bool,
    /// A transaction id, with its epoch, such that this and every later transaction commits after `confirmed`.
    pub(crate) first_transaction: i64,
}

/// Connects and asks who answers; nothing is streamed yet, and the slot is not taken.
///
/// # Errors
/// [`WalsenderError`] says whether another attempt may succeed.
pub(crate) async fn connect(url: &PostgresUrl, slot: &str) -> Result<(ServerIdentity, Walsender), WalsenderError> {
    let mut walsender = in_time(Walsender::connect(url, slot)).await?;
    Ok((in_time(identify(&mut walsender)).await?, walsender))
}

/// Fails if `step` takes longer than [`OPEN_TIMEOUT`].
pub(crate) async fn in_time<T>(step: impl Future<Output = Result<T, WalsenderError>>) -> Result<T, WalsenderError> {
    tokio::time::timeout(OPEN_TIMEOUT, step).await.map_err(|elapsed| WalsenderError::Lost(elapsed.into()))?
}

pub(crate) async fn identify(walsender: &mut Walsender) -> Result<ServerIdentity, WalsenderError> {
    let answer = walsender.command("IDENTIFY_SYSTEM").await?;
    let read = || Some((answer.first()?.clone(), answer.get(1)?.parse().ok()?, answer.get(2)?.parse().ok()?));
    let Some((system_id, timeline, flush_lsn)) = read() else {
        return Err(WalsenderError::Lost(
            format!("the server returned an unexpected identification: {answer:?}").into(),
        ));
    };
    // The first timeline has no history file.
    let ancestors = Some(match timeline {
        0 | 1 => Vec::new(),
        _ => match walsender.command(&format!("TIMELINE_HISTORY {timeline}")).await {
            Ok(file) => ancestors(file.get(1).map_or("", String::as_str)),
            // A provider may refuse the command, and a copy may lack the file. Such a server still responds.
            Err(error) => {
                walsender.command("IDENTIFY_SYSTEM").await?;
                static LOGGED: Once = Once::new();
                LOGGED.call_once(|| {
                    let reason = causes::text(&error);
                    tracing::warn!(reason, "the server does not report its timeline history, so a failover is checked against the outbox table");
                });
                Vec::new()
            }
        },
    });
    Ok(ServerIdentity { system_id, timeline, ancestors, flush_lsn, slot: SlotPosition::default() })
}

/// A history file's lines: a timeline, the position at which it was left, and why.
fn ancestors(history: &str) -> Vec<(u32, Lsn)> {
    let ancestor = |line: &str| {
        let mut fields = line.split_whitespace();
        Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
    };
    history.lines().filter_map(ancestor).collect()
}
