//! The messages of Postgres' `pgoutput` plugin, protocol version 1, decoded from bytes: no I/O, no clock.
//!
//! Between the replication session (which hands over each CopyData payload) and the router (which sees rows).
//! Format: PostgreSQL documentation, "Logical Replication Message Formats". Invariant: bytes from outside never
//! panic, never choose an allocation's size, and a message is taken only when all of its bytes are accounted for.

mod budget;
mod change;
mod decode;
mod message;

#[cfg(test)]
mod tests;

pub(crate) use budget::{Needed, RowBudget};
pub(crate) use change::{Change, Decoded, DescribedRelation, OldRow, ReplicaIdentity, TableMessage};
pub use decode::{DecodeError, decode};
pub(crate) use decode::{POSTGRES_EPOCH_MICROS, decode_with};
pub use message::{Cell, Column, Message, Operation, Relation};
