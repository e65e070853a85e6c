//! The errors that end a connector, and the reasons for which one of its sessions ends.

use std::error::Error;
use std::sync::Arc;

use thiserror::Error;

use super::row::RowPosition;
use crate::config::ConfigError;
use crate::preflight::CheckFailure;
use crate::progress::{Divergence, StartError};
use crate::publish::PublishError;
use crate::router::LayoutError;
use crate::source::ReplicationError;

/// Why a connector cannot go on. Whatever may pass by itself is waited for instead.
#[derive(Debug, Error)]
pub enum ConnectorError {
    /// The configuration.
    #[error("invalid connector configuration: {}", list(.0))]
    Config(Vec<ConfigError>),
    /// The database is not set up for it.
    #[error("the database is not ready: {}", list(.0))]
    Checks(Vec<CheckFailure>),
    /// PostgreSQL refuses permanently, or a table connector has an error that no other variant describes.
    #[error(transparent)]
    Postgres(Box<dyn Error + Send + Sync>),
    /// The broker says no for good.
    #[error("records cannot be published{}", at(.position.as_ref()))]
    Broker {
        /// The row it was about, or of a batch the first.
        position: Option<RowPosition>,
        /// Why.
        #[source]
        reason: PublishError,
    },
    /// The connector may have published logical messages before, and `message.prefix` is not set.
    #[error(
        "the service seems to send events as logical messages, which are published only if message.prefix is set. Set message.prefix = \"outbox\" for this connector to publish them, or \"none\" to ignore them"
    )]
    MessageChoice,
    /// A table of the publication does not look like an outbox. Rows from before it changed are published.
    #[error(transparent)]
    Table(#[from] LayoutError),
    /// A row of which no record can be made, or whose record the broker refuses. The rows before it are published.
    #[error(
        "{position} cannot be published: {}. {}",
        pillion_trace_context::causes::text(.reason.as_ref()),
        advice(.position, .reason.is::<ReadFromTable>())
    )]
    Row {
        /// Which.
        position: RowPosition,
        /// Why.
        reason: Box<dyn Error + Send + Sync>,
    },
    /// An UPDATE or TRUNCATE, and `table.op.invalid.behavior` is `fatal`.
    #[error(
        "{operation} on outbox table {table} stopped the connector because table.op.invalid.behavior is fatal. Publish inserts only (ALTER PUBLICATION … SET (publish = 'insert'))"
    )]
    InvalidOperation {
        /// The table.
        table: Arc<str>,
        /// The SQL command.
        operation: &'static str,
    },
    /// Slot, server and progress contradict each other.
    #[error("{0}")]
    Start(StartError),
    /// The slot sends other rows than were published from the same positions.
    #[error(
        "{0}. If the tables or message.prefix were just changed, run once more with the previous settings. Otherwise the database was restored and its history has diverged: run `pillion recover`, which names the events that it lost. (A start with --accept-timeline or accept.timeline=true resumes from the slot's position, and may repeat events.)"
    )]
    OtherHistory(Divergence),
    /// Its thread could not be started, or broke off.
    #[error("the connector's thread {0}")]
    Thread(String),
    /// Postgres sent what it never should.
    #[error("unexpected message from PostgreSQL: {0}")]
    Protocol(String),
}

/// Not as its source: it is said in the error's own text.
impl From<StartError> for ConnectorError {
    fn from(error: StartError) -> ConnectorError {
        ConnectorError::Start(error)
    }
}

impl ConnectorError {
    /// An error that has no variant of its own. Its text gives the cause and the fix.
    pub(super) fn other(error: impl Into<Box<dyn Error + Send + Sync>>) -> ConnectorError {
        ConnectorError::Postgres(error.into())
    }

    /// Replaces advice that applies only to an outbox.
    pub(super) fn for_tables(self) -> ConnectorError {
        let text = match &self {
            ConnectorError::Start(error) => error.for_tables(),
            ConnectorError::OtherHistory(divergence) => Some(format!(
                "{divergence}. If publication.name was just changed, run once more with the previous one. Otherwise the database was restored and its history has diverged: run `pillion recover`, or start once with --accept-timeline or accept.timeline=true, to resume from the slot's position. The tables are then resynchronized. If the status reports a table as stale instead, run `pillion cdc resync`"
            )),
            _ => None,
        };
        text.map_or(self, ConnectorError::other)
    }
}

/// The reason for a row of a snapshot or a poll. An update would take such a row out of its place.
#[derive(Debug, Error)]
#[error("{0}")]
pub(super) struct ReadFromTable(pub(super) String);

fn advice(position: &RowPosition, is_read_from_table: bool) -> String {
    const SETTINGS: &str = "Change the setting that rejects the row, or set on.error=dead-letter to move such rows to the dead-letter topic";
    if position.is_snapshot_row() {
        return format!("{SETTINGS}. You can also correct the row, because the snapshot reads it again");
    }
    let Some(id) = &position.id else { return SETTINGS.to_owned() };
    let is_plain =
        |id: &&str| id.len() <= 100 && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
    let id = str::from_utf8(id).ok().filter(is_plain).unwrap_or("ID");
    if is_read_from_table {
        return format!(
            "Later events wait for it. Do not update the row, because a snapshot or a poll would lose its place. Change the \
             setting that rejects it, or run `pillion outbox give-up {id}`, and then replay its dead letter with a correction"
        );
    }
    format!("Later events wait for it. Correct the row with UPDATE, or run `pillion outbox give-up {id}`")
}

fn at(position: Option<&RowPosition>) -> String {
    position.map_or_else(String::new, |position| format!(", starting at {position}"))
}

fn list<E: Error>(errors: &[E]) -> String {
    let lines: Vec<String> =
        errors.iter().map(|error| format!("\n  - {}", pillion_trace_context::causes::text(error))).collect();
    lines.concat()
}

/// Why streaming ended.
pub(super) enum Ended {
    /// It was asked to.
    Cancelled,
    /// The session is over.
    Session(ReplicationError),
    /// A record was not delivered; everything in flight is in doubt.
    Publisher(PublishError),
    /// The broker refuses one row for good, and what was sent with it has to be sent again.
    Refused(RowPosition, PublishError),
    /// It cannot go on at all.
    Fatal(ConnectorError),
}
