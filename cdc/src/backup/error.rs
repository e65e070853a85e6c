//! The errors of copying and rewinding a slot.

use std::time::Duration;

use pillion_trace_context::causes;
use thiserror::Error;
use tokio_postgres::error::SqlState;

use crate::postgres::ControlError;

/// A slot could not be copied or rewound. Each message is complete without its sources.
#[derive(Debug, Error)]
pub enum SlotCopyError {
    /// This process does not hold the slot.
    #[error(
        "this process is not streaming from slot {0}, so it does not change the slot's copies. Check the connector's status"
    )]
    NotStreaming(String),
    /// The name is not one that this slot's copies have.
    #[error("{0} is not a name for a backup's copy of this connector's slot")]
    NotACopy(String),
    /// `max_replication_slots` is reached.
    #[error(
        "PostgreSQL has no free replication slot, and a connector whose slot is copied needs three in all. Raise max_replication_slots and restart PostgreSQL, or drop an unused slot"
    )]
    NoFreeSlot,
    /// Another process streams from the slot.
    #[error(
        "slot {slot} is in use by {holder}, so the original pillion may still be running. Stop it first; if its machine is down, PostgreSQL releases the slot after wal_sender_timeout. To rehearse a restore, start without --resume-after-restore"
    )]
    Active {
        /// The slot.
        slot: String,
        /// The session that holds it.
        holder: String,
    },
    /// Another process polls the outbox under the connector's name.
    #[error(
        "{holder} is polling the outbox as {name}, so the original pillion may still be running. Stop it first; if its machine is down, end that process with pg_terminate_backend. To rehearse a restore, start without --resume-after-restore (resume.after.restore)"
    )]
    Polled {
        /// The connector's `slot.name`.
        name: String,
        /// The session that holds the poller's lock.
        holder: String,
    },
    /// The URL leads to another server or database than at the time of the backup.
    #[error(
        "slot {slot} cannot be rewound because {reason}. Check postgres.url. If it is correct, add --adopt-slot, and then repair the topics as in docs/backups.md#restore-an-older-backup"
    )]
    OtherServer {
        /// The slot.
        slot: String,
        /// The difference.
        reason: String,
    },
    /// The restored broker cannot be read.
    #[error("the connector's progress cannot be read from the restored broker: {0}")]
    Broker(String),
    /// A connection or a statement failed.
    #[error("a request to PostgreSQL failed: {0}. Run `pillion doctor` to check the database")]
    Postgres(String),
    /// The time limit has passed.
    #[error("the operation on the replication slot did not finish within {} s. Check PostgreSQL's load and try again", .0.as_secs())]
    TimedOut(Duration),
}

impl From<ControlError> for SlotCopyError {
    fn from(error: ControlError) -> Self {
        match error {
            ControlError::Query(error) => error.into(),
            error => SlotCopyError::Postgres(causes::text(&error)),
        }
    }
}

impl From<tokio_postgres::Error> for SlotCopyError {
    fn from(error: tokio_postgres::Error) -> Self {
        match error.code() {
            Some(&SqlState::CONFIGURATION_LIMIT_EXCEEDED) => SlotCopyError::NoFreeSlot,
            _ => SlotCopyError::Postgres(causes::text(&error)),
        }
    }
}

pub(super) async fn within<T>(
    limit: Duration,
    operation: impl Future<Output = Result<T, SlotCopyError>>,
) -> Result<T, SlotCopyError> {
    tokio::time::timeout(limit, operation).await.unwrap_or(Err(SlotCopyError::TimedOut(limit)))
}
