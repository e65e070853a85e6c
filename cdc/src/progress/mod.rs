//! How far a connector has published, kept in the cluster it publishes to: written in the same transaction as the
//! records it speaks of, so that both are there or neither is.
//!
//! A replication slot alone cannot say it: Postgres may forget a slot's newest position in a crash, and the slot is told
//! only after the records are stored. So each transaction carries a [`Progress`], a new session begins where the last
//! committed one ends, and [`start`] refuses to begin where the two contradict each other.
//!
//! Invariant: a slot is never confirmed beyond a committed progress record.

pub(crate) mod anchor;
pub(crate) mod copy_name;
pub(crate) mod delta;
pub(crate) mod gap;
pub(crate) mod headers;
mod keys;
pub(crate) mod mark;
mod overlap;
pub(crate) mod owner;
pub(crate) mod publication_times;
mod reading;
mod record;
pub(crate) mod recreated_slot;
mod start;

#[cfg(test)]
mod tests;

use bytes::Bytes;

use crate::postgres::{Lsn, ServerIdentity};

pub use overlap::Divergence;
pub(crate) use overlap::Overlap;
pub(crate) use reading::{ReadingError, read};
pub(crate) use record::encode;
pub use start::StartError;
pub(crate) use start::{Choices, RESTORE_GUIDE, check, repair_advice};

pub(crate) const TOPIC_PREFIX: &str = "__pillion-progress-";
/// Starts [`Progress::snapshot`] in the progress of a table connector.
const TABLES_PREFIX: &str = "tables:";
/// [`Progress::snapshot`] while a recovery is unfinished.
pub(crate) const RECOVERING: &str = "recovering";
/// A PostgreSQL system id has 19 digits, and an OID at most 10.
const SYSTEM_ID_DIGITS_MIN: usize = 15;

/// Whose progress it is: one replication slot of one database cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SourceName {
    /// The database cluster's unique identifier (IDENTIFY_SYSTEM).
    pub system_id: String,
    /// The replication slot.
    pub slot: String,
}

impl SourceName {
    /// The producer's name in the cluster: who has the slot fences whoever had it before.
    pub fn transactional_id(&self) -> String {
        format!("pillion-{}-{}", self.system_id, self.slot)
    }

    /// The topic that holds its progress. Each slot has one of its own: an open transaction of another slot's would
    /// keep our last record from readers of committed ones.
    pub fn progress_topic(&self) -> String {
        format!("{TOPIC_PREFIX}{}-{}", self.system_id, self.slot)
    }

    /// The database system whose progress `topic` holds, if it is another one's under this slot's name.
    pub(crate) fn other_system<'t>(&self, topic: &'t str) -> Option<&'t str> {
        let (system_id, slot) = topic.strip_prefix(TOPIC_PREFIX)?.split_once('-')?;
        (slot == self.slot && system_id != self.system_id).then_some(system_id)
    }

    /// Whether a topic is named like the progress topic of any connector, with any `progress.topic.prefix`.
    #[must_use]
    pub fn is_progress_topic(topic: &str) -> bool {
        let mut slots = topic.match_indices('-').map(|(hyphen, _)| &topic[hyphen + 1..]);
        topic.starts_with(TOPIC_PREFIX) || slots.any(|slot| system_id_of(topic, slot).is_some())
    }
}

/// The system id, with its database OID if it has one, of a topic named `<any prefix><system id>-<slot>`.
pub(crate) fn system_id_of<'t>(topic: &'t str, slot: &str) -> Option<&'t str> {
    let without_digits = |text: &'t str| text.trim_end_matches(|character: char| character.is_ascii_digit());
    let name = topic.strip_suffix(slot)?.strip_suffix('-')?;
    let without_oid = without_digits(name).strip_suffix('.');
    [Some(name), without_oid].into_iter().flatten().find_map(|text| {
        let prefix = without_digits(text);
        (text.len() - prefix.len() >= SYSTEM_ID_DIGITS_MIN).then(|| &name[prefix.len()..])
    })
}

/// How far the outbox has been published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// The database cluster that the positions belong to.
    pub system_id: String,
    /// Its timeline: positions of another one may name other rows.
    pub timeline: u32,
    /// The transaction of the last row published, by where its commit record starts; zero when there was none.
    pub commit_lsn: Lsn,
    /// How many rows and messages of that transaction are published; the rest of it is not, unless it ends before
    /// `end_lsn`.
    pub ordinal: u64,
    /// Everything that was committed before this position is published: what the slot may be told.
    pub end_lsn: Lsn,
    /// The id of the last row published, as text, to recognise it by.
    pub last_event_id: Option<Bytes>,
    /// The snapshot (`pg_snapshot`) in which the rows that were there before the slot are read, until they are
    /// published; or which rows a polling connector has seen; or, with `capture=tables`, the state of the tables' snapshots.
    pub snapshot: Option<String>,
}

impl Progress {
    /// Everything that was committed before `end_lsn` on this server, whatever it was.
    pub(crate) fn up_to(server: &ServerIdentity, end_lsn: Lsn) -> Progress {
        Progress {
            system_id: server.system_id.clone(),
            timeline: server.timeline,
            commit_lsn: Lsn::ZERO,
            ordinal: 0,
            end_lsn,
            last_event_id: None,
            snapshot: None,
        }
    }

    /// The progress while a gap is being filled. Every slot is ahead of it, so no release streams from it unasked.
    pub(crate) fn recovering(server: &ServerIdentity) -> Progress {
        Progress { ordinal: 1, snapshot: Some(RECOVERING.to_owned()), ..Progress::up_to(server, Lsn::new(1)) }
    }

    pub(crate) fn is_recovering(&self) -> bool {
        self.snapshot.as_deref() == Some(RECOVERING)
    }

    /// The state of the tables' snapshots, if a table connector wrote this progress. It is empty until there is one.
    pub(crate) fn table_state(&self) -> Option<&str> {
        self.snapshot.as_deref()?.strip_prefix(TABLES_PREFIX)
    }

    /// Marks the progress as a table connector's, with this state of its snapshots.
    pub(crate) fn set_table_state(&mut self, state: &str) {
        self.snapshot = Some([TABLES_PREFIX, state].concat());
    }

    /// Whether the last rows were read from an outbox table, and so have no position in the WAL.
    pub(crate) fn is_read_from_table(&self) -> bool {
        self.snapshot.is_some() && self.table_state().is_none()
    }

    /// The latest position of a slot that has everything unpublished. A snapshot's rows are one byte before the slot.
    pub(crate) fn slot_limit(&self) -> Lsn {
        Lsn::new(self.end_lsn.as_u64().saturating_add(self.is_read_from_table().into()))
    }

    /// Whether row `ordinal` (from 1) of the transaction whose commit record starts at `commit_lsn` is published.
    pub fn covers(&self, commit_lsn: Lsn, ordinal: u64) -> bool {
        commit_lsn < self.end_lsn || (commit_lsn, ordinal) <= (self.commit_lsn, self.ordinal)
    }

    /// Whether it ends in the middle of a transaction.
    pub fn is_partial(&self) -> bool {
        self.commit_lsn >= self.end_lsn
    }
}

/// How far everything sent reaches, and what is to be told once it is committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reached {
    /// What is published once it is committed.
    pub(crate) progress: Progress,
    /// When the last transaction of it was committed, in microseconds since the Unix epoch; 0 if that is not known.
    pub(crate) commit_time_micros: i64,
    /// Postgres transactions that ended in it.
    pub(crate) transactions: u64,
    /// Rows in it.
    pub(crate) rows: u64,
    /// Those of them that became dead letters, and that were left out: counted here, for a unit may be sent many times.
    pub(crate) dead_letters: u64,
    pub(crate) skipped: u64,
}
