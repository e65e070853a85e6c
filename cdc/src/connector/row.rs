//! Which row is meant, for messages, spans and the queue.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::postgres::Lsn;

/// A row's unique position: LSNs alone are not unique, for all rows of a transaction share its commit's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowPosition {
    /// The table, schema-qualified, or `pg_logical_emit_message`.
    pub table: Arc<str>,
    /// Where the commit record of its transaction starts.
    pub commit_lsn: Lsn,
    /// Which outbox row of its transaction it is, from 1. With `capture=tables`, every change and message counts.
    pub ordinal: u64,
    /// The event's id as text, if it could be read.
    pub id: Option<Bytes>,
}

/// Starts the id of a row that a table's snapshot has read. PostgreSQL's text cannot contain it.
const SNAPSHOT_ID_PREFIX: &[u8] = b"\0snapshot";

impl RowPosition {
    /// The same position for a row of a snapshot's chunk. Each session reads the row again at another position, and
    /// recognises it by `digest`.
    pub(super) fn of_snapshot_row(&self, digest: u64) -> RowPosition {
        RowPosition { id: Some([SNAPSHOT_ID_PREFIX, &digest.to_be_bytes()].concat().into()), ..self.clone() }
    }

    pub(super) fn is_snapshot_row(&self) -> bool {
        self.id.as_ref().is_some_and(|id| id.starts_with(SNAPSHOT_ID_PREFIX))
    }
}

/// Identifies a table's change in the progress record, whatever the connector's options are.
#[derive(Debug, Clone)]
pub(super) struct ChangeId {
    pub(super) command: &'static str,
    /// The relation's name in the stream.
    pub(super) table: Arc<str>,
    pub(super) lsn: Lsn,
}

impl ChangeId {
    pub(super) fn to_bytes(&self) -> Bytes {
        format!("{} {} at {}", self.command, self.table, self.lsn).into()
    }
}

impl fmt::Display for RowPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_snapshot_row() {
            return write!(f, "a row in the snapshot of {}", self.table);
        }
        write!(f, "row {} of the transaction at {} in {}", self.ordinal, self.commit_lsn, self.table)?;
        match &self.id {
            Some(id) => write!(f, " (id {})", String::from_utf8_lossy(&id[..id.len().min(100)])),
            None => Ok(()),
        }
    }
}
