//! Membership and leadership of a replica set, as a pure state machine.
//!
//! One member leads every log, and an [`Arbiter`] decides which, by compare-and-swap on one [`Row`]. This is
//! primary-backup replication with an external configuration master, as in Vertical Paxos and PacificA. No safety rule
//! depends on a clock:
//!
//! - A row is *settled* once its whole in-sync set has stored it.
//! - A leader's commits await every member of the last settled in-sync set and of any that it has proposed since.
//! - The in-sync set does not shrink below the floor, and only its members are elected cleanly.
//! - Every leadership takes a new epoch.
//! - A new leader serves only when its row is settled and every awaited follower has the end of every log.
//! - A row that the arbiter may have rolled back permits no change until enough members have handed in their copies.
//! - A member's disk may have gone back while it was down. Until a leader has verified its logs, it compares them with
//!   the other members' before it leads, and drops no member from the in-sync set.
//! - A new directory and a new fence are accepted only from a notice in this member's own database.

mod arbiter;
mod command;
mod election;
mod event;
mod facts;
mod integrity;
mod leadership;
mod machine;
mod notices;
mod peers;
mod recovery;
mod register;
mod row;
mod status;
#[cfg(test)]
mod tests;

pub use arbiter::{Arbiter, ArbiterError, ArbiterFuture, ArbiterReading, ArbiterRow, ArbiterServer, SwapOutcome};
pub(crate) use command::{Command, CommandError};
pub(crate) use event::{Action, Donor, Event, Follower, FollowerProgress, Settings};
pub(crate) use integrity::Standing;
pub(crate) use machine::Machine;
pub(crate) use notices::{document_field, listed_members, with_document_field};
pub(crate) use row::{Address, Member, NodeId, Row, Saved, Secret};
pub(crate) use status::{ArbiterState, Role, Status, View};
