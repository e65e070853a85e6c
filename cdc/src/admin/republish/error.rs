//! Why rows are not published again, and where to go on.

use pillion_trace_context::causes;
use thiserror::Error;

use crate::postgres::{ControlError, Lsn};
use crate::publish::PublishError;
use crate::router::{LayoutError, TopicRouteError};
use crate::source::stored::NoRowTime;
use crate::source::stored::TableError;

/// Nothing was published, or not everything.
#[derive(Debug, Error)]
pub enum RepublishError {
    /// The database.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// A connector is at work.
    #[error(
        "a connector is running as {slot}, {holder}. Stop that connector first; otherwise events with the same key would arrive out of order"
    )]
    Running {
        /// The slot, or the name under which rows are polled.
        slot: String,
        /// Who.
        holder: String,
    },
    /// The event is in none of the tables.
    #[error("event {id} is not in any outbox table; it may have been pruned. Pass a later event or a time to --from")]
    NoEvent {
        /// Its id.
        id: String,
    },
    /// Positions mean nothing to a table.
    #[error(
        "finding rows by WAL position {lsn} requires the extension pg_walinspect (PostgreSQL 15 or later). Run CREATE EXTENSION pg_walinspect and GRANT pg_read_server_files to the role, or pass --from a time or the id of the first missing event (`pillion outbox status` shows the last published one)"
    )]
    NoWalInspect {
        /// The position.
        lsn: Lsn,
    },
    /// The log from there on is not there any more, or not for us.
    #[error(
        "the WAL from position {lsn} cannot be read ({reason}). Pass --from a time or the id of the first missing event (`pillion outbox status` shows the last published one)"
    )]
    NoWal {
        /// The position.
        lsn: Lsn,
        /// The server's words.
        reason: String,
    },
    /// Rows without a time.
    #[error(transparent)]
    NoRowTime(#[from] NoRowTime),
    /// The topic rule.
    #[error(transparent)]
    TopicRoute(#[from] TopicRouteError),
    /// A table is no outbox.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// A row no record can be made of, or whose record the cluster refuses; or a table whose rows cannot be read.
    #[error("{}", row_message(.id))]
    Row {
        /// Its id, as far as it can be read; empty for a whole table.
        id: String,
        /// Why.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The cluster.
    #[error("{}. Events from {from} onward may not have been stored. Resume with --from {from}, or, with several tables, run the same command again", causes::text(.source))]
    Publish {
        /// The first event that is not acknowledged.
        from: String,
        /// Why.
        source: PublishError,
    },
    /// The cluster, before anything was sent.
    #[error(transparent)]
    Cluster(PublishError),
}

impl From<tokio_postgres::Error> for RepublishError {
    fn from(error: tokio_postgres::Error) -> RepublishError {
        RepublishError::Control(error.into())
    }
}

impl From<TableError> for RepublishError {
    fn from(error: TableError) -> RepublishError {
        match error {
            TableError::Control(error) => RepublishError::Control(error),
            other => RepublishError::Row { id: String::new(), source: other.into() },
        }
    }
}

fn row_message(id: &str) -> String {
    match id {
        "" => "an outbox table cannot be read".to_owned(),
        _ => format!(
            "event {id} cannot be published (earlier events were published; set on.error=skip to skip such rows)"
        ),
    }
}
