//! The reasons for which a recovery needs a person's consent.

use serde::{Serialize, Serializer};

/// A reason not to recover unattended. A person accepts the doubts of a plan, and any other doubt stops its execution.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    /// The broker is empty, or the connector has never published to it.
    #[error(
        "this cluster has no progress of the connector, so every row that its topics lack counts as unpublished (if the database was restored from another deployment's dump, stop pillion and run `pillion setup --from-dump`; for a new database, run `pillion setup --apply`, or `pillion outbox init --apply` without a project; after a lost volume, prefer `pillion restore`)"
    )]
    NoProgress,
    /// The progress is a poller's or an earlier release's.
    #[error("the progress does not say which rows of the table were published")]
    NoAnchor,
    /// The server lacks published commits, and was not merely promoted.
    #[error("the database has gone further back in time than a failover explains")]
    Rewound,
    /// The broker that a restore has replaced may have pruned rows of the gap.
    #[error("the backup is older than outbox.retention.ms, so later rows may be pruned")]
    OldBackup,
    /// Neither transaction ids nor times bound the gap.
    #[error(
        "the rows may have new transaction ids and have no created_at of type timestamptz, so every row that the topics lack counts as unpublished"
    )]
    NoTimes,
    /// Only times that the service has chosen bound the gap.
    #[error("the application sets created_at, so a backdated row in the gap would be missed")]
    ServiceTimes,
    /// Events were published, but none of their rows is recorded.
    #[error("no published row is known that would show whether the table is complete")]
    NoWitness,
    /// An interrupted recovery had doubts.
    #[error("a person began this recovery")]
    BegunByPerson,
    /// The table does not have every event.
    #[error("the service emits logical messages, and those in the gap are in no table")]
    Messages,
    /// The table has lacked a published event's row.
    #[error("outbox rows have been deleted soon after their insertion, and such events in the gap are in no table")]
    DeletedRows,
    /// Several recoveries have followed each other.
    #[error("something keeps removing the slot before the connector can stream")]
    RepeatedLoss,
    /// Another broker may have published the rows of the gap.
    #[error("the slot was recreated, or this broker is a stale copy of one that has read from it")]
    StaleBroker,
    /// A table connector's server has another system identifier.
    #[error(
        "if this database is a clone or is unrelated, the resynchronization deletes the other database's rows from the topics. Renamed columns are not followed to another server, so the settings must name each excluded or masked column as it is called now"
    )]
    ReplacedTables,
    /// The database has lost commits, and their events cannot all be listed, for this reason.
    #[error(
        "subscriptions may deliver events that the database has lost, which cannot all be identified because {0} (see --undone-since in docs/failover.md#if-pillion-cannot-list-the-undone-events)"
    )]
    UnclearLosses(String),
    /// The events since this time lack their rows, but the server does not report where the loss begins.
    #[error(
        "the events since {0} count as undone only because their rows are missing. If the service has deleted some of those rows itself, give `pillion recover` the time at which the loss began with --undone-since"
    )]
    UnprovenLosses(String),
    /// This table lacks the row with this id.
    #[error("{0} lacks published event {1}, so rows are being deleted, or this is a clone or a restored database")]
    MissingWitness(String, String),
    /// The configured address has changed from the first to the second.
    #[error("the database was at {0} and is now at {1}, so it may be a clone")]
    Moved(String, String),
}

impl Doubt {
    /// Whether a row may stay in the table unpublished. The other doubts concern repeats, or events that have no row.
    pub(super) fn may_skip_rows(&self) -> bool {
        use Doubt::{
            BegunByPerson, Messages, Moved, NoProgress, NoWitness, OldBackup, RepeatedLoss, StaleBroker, UnclearLosses,
            UnprovenLosses,
        };
        !matches!(
            self,
            BegunByPerson
                | Messages
                | Moved(..)
                | NoProgress
                | NoWitness
                | OldBackup
                | RepeatedLoss
                | StaleBroker
                | UnclearLosses(_)
                | UnprovenLosses(_)
        )
    }
}

impl Serialize for Doubt {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
