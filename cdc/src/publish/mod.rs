//! Where records go, behind traits: a Kafka cluster through our client, or a recorder that can fail (tests).
//!
//! Last stage of the connector. Records are sent one by one and committed together, with the [`Progress`] they amount
//! to; what that means is the publisher's: a transaction, or nothing beyond each record's acknowledgement.
//!
//! Invariant: an acknowledgement is `Ok` only once the record is as durable as the cluster makes it (acks=all), an
//! outcome only once readers of committed records see what was committed; records sent to one partition through one
//! [`Publisher`] are stored in that order.

mod kafka;
#[cfg(test)]
pub(crate) mod scripted;

use std::collections::BTreeSet;
use std::error::Error;
use std::future::Future;
use std::sync::Arc;

use thiserror::Error;

use crate::progress::{Progress, SourceName};
use crate::router::OutboxEvent;

pub(crate) use kafka::republished;
pub(crate) use kafka::{KafkaCluster, creation::create_topic, predecessor, progress_topic, topic_rules};
pub use kafka::{authorship, inspection};

/// Where a record was stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delivered {
    /// The partition.
    pub partition: i32,
    /// Its offset there.
    pub offset: i64,
}

/// What of one record is wanted, beside what becomes of its commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Asked {
    /// Nothing more.
    Nothing,
    /// Its acknowledgement. It may go with others, and comes once they have been flushed.
    Fate,
    /// The same, and that it is handed over by itself: an error of sending is its own.
    Alone,
}

/// A record was not stored, or a cluster not reached.
#[derive(Debug, Error)]
pub enum PublishError {
    /// Worth another try, with a new [`Publisher`].
    #[error("the broker is unavailable")]
    Unavailable(#[source] Box<dyn Error + Send + Sync>),
    /// This record will never be taken: too large, refused by a rule of its topic.
    #[error("the broker rejected the record")]
    RecordRefused(#[source] Box<dyn Error + Send + Sync>),
    /// Some record of a transaction will never be taken, and the transaction is given up; which record it is only its
    /// acknowledgement tells.
    #[error("the broker rejected a record in the transaction")]
    TransactionRefused(#[source] Box<dyn Error + Send + Sync>),
    /// Nothing will be taken before someone changes something: not authorized, a topic that cannot be made.
    #[error("non-retriable error")]
    Refused(#[source] Box<dyn Error + Send + Sync>),
}

/// The cause of a refused record whose topic is one too many.
#[derive(Debug, Error)]
#[error("topic {topic} cannot be created: {reason}")]
pub(crate) struct NoRoom {
    topic: String,
    reason: String,
}

impl PublishError {
    /// Its kind, as spans and metrics name it (`error.type`).
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            PublishError::Unavailable(_) => "unavailable",
            PublishError::RecordRefused(_) => "record_refused",
            PublishError::TransactionRefused(_) => "transaction_refused",
            PublishError::Refused(_) => "refused",
        }
    }
}

/// A way to a cluster.
pub trait Cluster: Send + Sync {
    /// Its connections.
    type Publisher: Publisher;

    /// Connects, and takes over from whoever published from `source` before: nothing of theirs is stored any more once
    /// this returns. Takes as long as the cluster's time-outs allow.
    ///
    /// # Errors
    /// [`PublishError`].
    fn connect(&self, source: &SourceName) -> impl Future<Output = Result<Self::Publisher, PublishError>> + Send;

    /// Reads the last committed progress of `source` without fencing its producer or creating a topic. Returns `None`
    /// if there is none.
    ///
    /// # Errors
    /// [`PublishError`].
    fn stored_progress(
        &self,
        _source: &SourceName,
    ) -> impl Future<Output = Result<Option<Progress>, PublishError>> + Send {
        async { Ok(None) }
    }

    /// Takes the error that has ended a publisher, before the next one connects.
    fn note_failure(&self, _error: &PublishError) {}
}

/// A connection to a cluster.
pub trait Publisher: Send + Sync {
    /// What becomes of one record. Dropping it does not take the record back.
    type Acknowledgement: Future<Output = Result<Delivered, PublishError>> + Send + Unpin;
    /// What becomes of a commit.
    type Outcome: Future<Output = Result<(), PublishError>> + Send + Unpin;

    /// The last progress committed before this publisher was made; `None` where there is none.
    fn progress(&self) -> Option<&Progress>;

    /// The PostgreSQL commit time of the latest progress's last row, in microseconds since the Unix epoch, if it is stored.
    fn commit_time(&self) -> Option<i64> {
        None
    }

    /// Sets the commit time that is stored with the next progress.
    fn set_commit_time(&mut self, _micros: Option<i64>) {}

    /// Where there is no progress: another database system that has published here under the slot's name.
    fn other_system(&self) -> Option<&str> {
        None
    }

    /// The size ([`OutboxEvent::size`]) at which records should be committed so that a slow cluster completes the commit
    /// in time; `None` while there is no need. It changes with the outcomes of commits.
    fn commit_bytes_max(&mut self) -> Option<usize> {
        None
    }

    /// Names the topics that are compacted before their first record, unless the settings choose another retention for them.
    fn set_compactable_topics(&mut self, _topics: BTreeSet<String>) {}

    /// Makes the topic if it is missing.
    ///
    /// # Errors
    /// [`PublishError`].
    fn ensure_topic(&mut self, topic: &str) -> impl Future<Output = Result<(), PublishError>> + Send;

    /// The current id of each topic, after creating those that are missing. It is `None` if the topic cannot be created
    /// or the cluster reports no id. While no topic has changed, this is one request.
    ///
    /// # Errors
    /// [`PublishError`].
    fn topic_ids(
        &mut self,
        topics: &[Arc<str>],
    ) -> impl Future<Output = Result<Vec<Option<u128>>, PublishError>> + Send {
        std::future::ready(Ok(vec![None; topics.len()]))
    }

    /// The client, if the publisher writes to a Kafka cluster.
    fn client(&self) -> Option<&pillion_client::Client> {
        None
    }

    /// The number of partitions of a topic that exists.
    ///
    /// # Errors
    /// [`PublishError`].
    fn partition_count(&mut self, _topic: &str) -> impl Future<Output = Result<usize, PublishError>> + Send {
        async { Ok(1) }
    }

    /// Why the event's topic, which exists, is sure to refuse it; `None` also where that cannot be told. May ask the
    /// cluster.
    fn foreseen_refusal(&mut self, _event: &OutboxEvent) -> impl Future<Output = Option<String>> + Send {
        async { None }
    }

    /// Queues a record, waiting while too many are queued. Its acknowledgement is given where it is wanted, and where
    /// the commit's outcome does not stand for it.
    ///
    /// # Errors
    /// [`PublishError`] when it is refused before it was queued.
    fn send(
        &mut self,
        event: OutboxEvent,
        asked: Asked,
    ) -> impl Future<Output = Result<Option<Self::Acknowledgement>, PublishError>> + Send;

    /// Has what was sent on its way: a publisher may gather records until this is called, or a commit. Dropped halfway,
    /// this as well as sending may have lost any of what was sent since the last commit: abort then.
    ///
    /// # Errors
    /// [`PublishError`].
    fn flush(&mut self) -> impl Future<Output = Result<(), PublishError>> + Send;

    /// Commits what was sent since the last commit, together with `progress`. What is sent next belongs to the next
    /// commit, and may be sent at once; commits come true in their order.
    ///
    /// # Errors
    /// [`PublishError`] when it fails before it was begun.
    fn commit(&mut self, progress: &Progress) -> impl Future<Output = Result<Self::Outcome, PublishError>> + Send;

    /// Gives up what was sent since the last commit, as far as that can be.
    fn abort(&mut self);

    /// Gives up what is still queued and closes the connections.
    fn close(self) -> impl Future<Output = ()> + Send;
}
