//! The messages that table capture needs in full: a table's description and its changes.
//!
//! An outbox connector reads the same bytes as a [`Message`], which has no room for the rows of updates and deletes.

use super::message::{Cell, Message, Operation, Relation};

/// Any decoded message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decoded {
    /// A message that concerns no table.
    Message(Message),
    Table(TableMessage),
}

/// A message about tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TableMessage {
    /// Sent before a table's first change, and again after its definition has changed.
    Relation(DescribedRelation),
    /// An insert, update or delete.
    Change { relation_id: u32, change: Change },
    /// One statement that emptied these tables: a [`Change::Truncate`] for each.
    Truncate { relation_ids: Vec<u32> },
}

/// A table as it was when the changes that follow were written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DescribedRelation {
    pub(crate) relation: Relation,
    pub(crate) replica_identity: ReplicaIdentity,
    /// For each column, whether it is part of the replica identity. With [`ReplicaIdentity::Full`], all are.
    pub(crate) key_flags: Vec<bool>,
}

/// The columns of the old row that the WAL has for an update or delete (`pg_class.relreplident`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicaIdentity {
    /// The primary key, if there is one.
    Default,
    Nothing,
    Full,
    /// The columns of a unique index.
    Index,
}

impl ReplicaIdentity {
    /// Parses the letter of `relreplident`.
    pub(crate) fn from_code(code: u8) -> Option<ReplicaIdentity> {
        match code {
            b'd' => Some(ReplicaIdentity::Default),
            b'n' => Some(ReplicaIdentity::Nothing),
            b'f' => Some(ReplicaIdentity::Full),
            b'i' => Some(ReplicaIdentity::Index),
            _ => None,
        }
    }
}

/// One change of one table. A row has one cell for each column of the table's latest [`DescribedRelation`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    Insert {
        new: Vec<Cell>,
    },
    Update {
        /// Sent with `REPLICA IDENTITY FULL`, and otherwise only if the identity changed or has a TOASTed value.
        old: Option<OldRow>,
        /// TOASTed values that the update did not change are [`Cell::Unchanged`].
        new: Vec<Cell>,
    },
    Delete {
        old: OldRow,
    },
    Truncate,
}

/// The row before an update or delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OldRow {
    /// Whether only the replica identity's columns have their values. The others are then [`Cell::Null`].
    pub(crate) is_key_only: bool,
    pub(crate) cells: Vec<Cell>,
}

impl Change {
    /// The SQL command's name.
    pub(crate) fn command(&self) -> &'static str {
        match self {
            Change::Insert { .. } => "INSERT",
            Change::Update { .. } => "UPDATE",
            Change::Delete { .. } => "DELETE",
            Change::Truncate => "TRUNCATE",
        }
    }

    /// The old and the new row, as far as the change has them.
    pub(crate) fn rows_mut(&mut self) -> impl Iterator<Item = &mut Vec<Cell>> {
        let (old, new) = match self {
            Change::Insert { new } => (None, Some(new)),
            Change::Update { old, new } => (old.as_mut(), Some(new)),
            Change::Delete { old } => (Some(old), None),
            Change::Truncate => (None, None),
        };
        old.map(|old| &mut old.cells).into_iter().chain(new)
    }
}

impl From<Decoded> for Message {
    /// Drops what an outbox does not need.
    fn from(decoded: Decoded) -> Message {
        let (operation, relation_ids) = match decoded {
            Decoded::Message(message) => return message,
            Decoded::Table(TableMessage::Relation(described)) => return Message::Relation(described.relation),
            Decoded::Table(TableMessage::Truncate { relation_ids }) => (Operation::Truncate, relation_ids),
            Decoded::Table(TableMessage::Change { relation_id, change }) => match change {
                Change::Insert { new } => return Message::Insert { relation_id, row: new },
                Change::Update { .. } => (Operation::Update, vec![relation_id]),
                Change::Delete { .. } => (Operation::Delete, vec![relation_id]),
                Change::Truncate => (Operation::Truncate, vec![relation_id]),
            },
        };
        Message::Other { operation, relation_ids }
    }
}
